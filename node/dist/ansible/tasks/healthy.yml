# Waits up to five minutes, because a new job needs up to one for its first report.
- delegate_to: localhost
  become: false
  run_once: true
  block:
    - name: Wait until the cluster is healthy
      command: "{{ kho }} status --deadline 10s"
      register: status
      until: status.rc == 0
      retries: 60
      delay: 5
      changed_when: false

    - name: Show the status
      debug: {var: status.stdout_lines}
