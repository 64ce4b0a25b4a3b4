# Restarts the nodes of one server at a time, and stops at the first failure. With -e kho_reboot=true, it
# reboots the servers instead.
- import_playbook: check.yml

- name: Check the selection
  hosts: all:localhost
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Refuse to restart no server
      fail: {msg: "This playbook restarts only servers, and --limit selects none. Restart a job or a gateway with systemctl."}
      when: server_names | intersect(ansible_play_hosts) | length == 0
      run_once: true

- name: Find the machines that respond
  hosts: servers
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  tasks:
    - import_tasks: tasks/inspect.yml

- name: Restart the servers
  hosts: servers
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - meta: end_host
      when: is_down
    - import_tasks: tasks/restart.yml

- name: Report
  hosts: all
  gather_facts: false
  tasks:
    - import_tasks: tasks/skipped.yml
