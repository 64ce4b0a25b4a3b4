# Waits up to five minutes, because a new job needs up to one for its first report.
- delegate_to: localhost
  become: false
  run_once: true
  block:
    # A second repair beside the daemon's would copy the records twice.
    - name: Wait until the repair daemon has filled the new disks
      command: "{{ kho }} status --json --no-probe --deadline 10s"
      when: replacing is defined
      register: filling
      until: >-
        (filling.stdout | from_json).jobs.repair.stale | default(true) or 'damaged' not in
        (filling.stdout | from_json).nodes | selectattr('name', 'in', replacing) | map(attribute='conditions') | flatten
      retries: 17280  # three days
      delay: 15
      changed_when: false
      failed_when: false

    - name: Wait until the cluster is healthy
      command: "{{ kho }} status --deadline 10s"
      register: status
      until: status is succeeded
      failed_when: status.rc not in ([0, 8] if skipped else [0])
      retries: 60
      delay: 5
      changed_when: false

    - name: Show the status
      debug: {var: status.stdout_lines}
