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

    # An alarm of the backups stands until an admin releases it, which may be weeks after a theft. It says nothing
    # about the deployment, so it is only shown. So is an overload, for which this run may be the remedy.
    - name: Wait until the cluster is healthy
      command: "{{ kho }} status --json --deadline 10s"
      register: health
      until: health is succeeded
      failed_when:
        - health.rc not in ([0, 8] if skipped else [0])
        - >-
          health.rc != 8 or
          (health.stdout | from_json).problems | map(attribute='code')
          | reject('in', ['backup_alarm', 'cpu_overloaded', 'disk_overloaded']) | list | length > 0
      retries: "{{ health_retries | default(60) }}"
      delay: 5
      changed_when: false
      ignore_errors: true
      no_log: true  # The next tasks show the status in a form that people can read.

    - name: Read the status
      command: "{{ kho }} status --deadline 10s"
      register: status
      changed_when: false
      failed_when: health is failed

    - name: Show the status
      debug: {var: status.stdout_lines}
