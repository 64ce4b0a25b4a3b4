# Applies only policy.conf and the grants of the jobs, and revokes the certificates of removed jobs and
# gateways. It also works while a machine is down.
- import_playbook: check.yml

# With --limit, Ansible would skip the play that applies the policy, or some members of etcd.
- name: Check the selection
  hosts: all:localhost
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Refuse to look at only a part of the cluster
      fail: {msg: "This playbook must see all machines, so run it without --limit."}
      when: ansible_limit is defined
      run_once: true

# This comes first, because a key for etcd can block map changes. No machine may prevent those by failing here.
- name: Withdraw access to etcd
  hosts: all
  gather_facts: false
  ignore_errors: true
  ignore_unreachable: true
  tasks:
    - meta: end_play
      when: (cluster_dir ~ '/etcd-holders.json') is not exists

    # Only site.yml can remove a member without risking the quorum.
    - name: Revoke the certificates for etcd of the jobs that the inventory lacks
      command: "{{ etcd_ca }} review member"
      args: {stdin: "{{ groups.all | map('extract', hostvars, 'installed_for_etcd') | list | combine | to_json }}"}
      register: etcd_review
      changed_when: false
      delegate_to: localhost
      run_once: true

    - import_tasks: tasks/etcd-revocations.yml
      when: inventory_hostname in etcd_names
      become: true

    - name: Keep the outcome
      set_fact:
        is_down: "{{ true if etcd_revocations is unreachable else false }}"
        etcd_failed: "{{ true if etcd_review is failed or etcd_revocations is reachable and etcd_revocations is failed else false }}"

- name: Apply the policy
  hosts: localhost
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  tasks:
    # The revocations come first, because a refused policy ends the run.
    - import_tasks: tasks/retire.yml
    - import_tasks: tasks/policy.yml
    - block:
        - import_tasks: tasks/undelivered.yml

        - name: Report a failure to withdraw access to etcd
          fail: {msg: "etcd may still accept revoked certificates. Correct the error above, and run this playbook again."}
          when: groups.all | map('extract', hostvars, 'etcd_failed') | select('defined') | select | list | length > 0
      always:
        # Ansible would skip an import here after a task with run_once has failed.
        - include_tasks: tasks/skipped.yml
