# Applies the policy. The command refuses a change that would delete records, or undo a withdrawal.
- delegate_to: localhost
  become: false
  run_once: true
  block:
    - name: Add the jobs' grants to the policy
      template: {src: policy.conf.j2, dest: "{{ cluster_dir }}/policy-applied.conf", mode: "644"}

    - name: Retire the jobs that the inventory lacks, whose grants the next command would protect
      command: "{{ kho }} grant rm kho-{{ item }} kho.health"
      loop: "{{ job_rights | reject('in', all_jobs) | list }}"
      changed_when: false
      failed_when: false

    - name: Apply the policy
      command: "{{ access }} apply {{ cluster_dir | quote }}/policy-applied.conf"
      register: policy
      failed_when: policy.rc not in [0, 3]
      changed_when: "'nothing to change' not in policy.stdout_lines"

    - name: Show what has changed
      debug: {var: policy.stdout_lines}
      when: policy is changed or policy.stdout_lines | length > 1
