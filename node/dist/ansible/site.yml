# Creates the cluster, or makes it match the inventory and the policy file. It never upgrades a package,
# restarts a node or moves data. If it is interrupted, run it again.
- import_playbook: check.yml

- name: Deploy the cluster
  hosts: all
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  tasks:
    - name: Refuse to look at only a part of the cluster
      fail: {msg: "This playbook must see all machines, so run it without --limit."}
      when: ansible_limit is defined
      run_once: true
    # This comes first, so that no machine can prevent it by failing.
    - import_tasks: tasks/retire.yml
      when: (cluster_dir ~ '/kho.map') is exists and (pki ~ '/ca.pem') is exists and not etcd_is_lost
    - import_tasks: tasks/inspect.yml
    - import_tasks: tasks/installable.yml
    - import_tasks: tasks/compare.yml
    - import_tasks: tasks/backup-keys.yml
      when: inventory_hostname in agent_names
    - name: End a run with --check
      meta: end_play
      when: ansible_check_mode

    - import_tasks: tasks/install.yml
      when: not is_installed
    - import_tasks: tasks/certificates.yml
    - import_tasks: tasks/nodes.yml
      when: inventory_hostname in server_names
    # Without etcd, no node could be added.
    - include_tasks: tasks/etcd.yml
      when: etcd_is_lost
    - import_tasks: tasks/cluster.yml
    - include_tasks: tasks/etcd.yml
      when: not etcd_is_lost and groups.all | map('extract', hostvars, 'etcd_holder') | select | list | length > 0
    - name: Stop etcd where the inventory no longer lists it
      shell: systemctl disable --now etcd && rm -r /var/lib/etcd/kho
      when: found.etcd_members != '' and inventory_hostname not in etcd_names and etcd_action | default('') != 'postpone'
    - name: End here if a lost server has yet to be removed
      meta: end_play
      when: unlisted | length > 0

    # A new cluster has none of the earlier revocations yet.
    - import_tasks: tasks/retire.yml
      tags: jobs
    - import_tasks: tasks/policy.yml
      tags: jobs
    - import_tasks: tasks/jobs.yml
      when: inventory_hostname in agent_names
      tags: jobs
    - import_tasks: tasks/gateways.yml
      when: inventory_hostname in gateway_names
      tags: jobs
    - import_tasks: tasks/offsite.yml
      when: inventory_hostname in agent_names
      tags: jobs
    - block:
        - import_tasks: tasks/undelivered.yml
          tags: jobs
        - import_tasks: tasks/healthy.yml
          tags: jobs
      always:
        # Ansible would skip an import here after a task with run_once has failed.
        - include_tasks: tasks/skipped.yml
