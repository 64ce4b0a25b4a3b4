# Makes root on the machines of the backups an admin, so that a restore or an undo can run where the backups are.
# The key stays in memory and lasts three days. The next run of site.yml revokes it, because the inventory lacks it.
- import_playbook: check.yml

- name: Find the machines of the backups
  hosts: all:localhost
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Refuse to lend a key to no machine
      fail: {msg: "No selected machine has backup in its kho_jobs. Add that job to the machine with the backups, and omit --limit."}
      when: "'backup' not in agent_names | intersect(ansible_play_hosts) | map('extract', hostvars, 'jobs') | flatten"
      run_once: true

- name: Lend an admin's key to the machines of the backups
  hosts: agents
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  tasks:
    - meta: end_host
      when: "'backup' not in jobs"
    - import_tasks: tasks/inspect.yml
    - import_tasks: tasks/backup-keys.yml
    - name: Choose a name that has never been revoked
      set_fact:
        rescuer: "rescue-{{ now(true, '%Y%m%d-%H%M%S') }}"

    - vars:
        parties: [{role: admin, name: "{{ rescuer }}", certs: /run/kho-rescue, group: root, lifetime: 3d}]
        etcd_holder: "{{ inventory_hostname }} rescue"
        etcd_certs: /run/kho-rescue/etcd
      block:
        - import_tasks: tasks/certificates.yml
        - import_tasks: tasks/etcd-certificate.yml
          when: etcd_names | length > 0

        - name: Write /run/kho-rescue/kho.conf
          copy:
            dest: /run/kho-rescue/kho.conf
            mode: "600"
            content: |
              cluster = {{ seeds }}
              certs = /run/kho-rescue
              {{ lookup('template', 'etcd-client.conf.j2') if etcd_names else '' }}

        - name: Install the key of the backups
          copy: {src: "{{ cluster_dir }}/backup.keys", dest: /etc/kho/backup.keys, mode: "600"}
          diff: false

- name: Report
  hosts: agents
  gather_facts: false
  tasks:
    - import_tasks: tasks/skipped.yml
