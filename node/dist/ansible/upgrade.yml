# Installs the packages or the archive in kho_packages on one server at a time, and then on the machines of
# the jobs and the gateways. It stops at the first failure.
- import_playbook: check.yml

- name: Check the admin's tools
  hosts: localhost
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  tasks:
    - name: Ask the nodes for their state
      command: "{{ kho }} status --json --no-probe"
      register: nodes_state
      changed_when: false
      failed_when: false

    - name: Refuse tools that cannot manage every node
      fail:
        msg: >-
          This machine's kho does not work with the release of every node. Install the kho-tools of the oldest
          node here, run this playbook again, and upgrade this machine last.
      when: nodes_state.stdout is search('"(match_releases|upgrade_node)"')

- name: Find the machines that respond
  hosts: all
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  tasks:
    - import_tasks: tasks/inspect.yml
    - import_tasks: tasks/installable.yml
    - name: Find the servers with a node that does not run
      group_by: {key: stopped}
      when: found.nodes.values() | rejectattr('runs') | list | length > 0
      changed_when: false

# After a failed upgrade, no other server can be restarted until the failed one runs again.
- name: Upgrade the servers
  hosts: "{{ groups.stopped | default([]) + ['servers'] }}"
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - meta: end_host
      when: is_down
    # A node could otherwise start with the new version at an unknown time.
    - import_tasks: tasks/ok-to-stop.yml
    - import_tasks: tasks/install.yml
    - import_tasks: tasks/restart.yml

- name: Upgrade the jobs and the gateways
  hosts: all:!servers
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - meta: end_host
      when: is_down
    - import_tasks: tasks/install.yml
    - name: Restart the jobs and the gateways
      command: systemctl restart {{ enabled_units | map('quote') | join(' ') }}
      when: enabled_units | length > 0

- name: Report
  hosts: all
  gather_facts: false
  tasks:
    - import_tasks: tasks/skipped.yml
