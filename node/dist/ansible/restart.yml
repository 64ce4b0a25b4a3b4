# Restarts the nodes of one server at a time, and stops at the first failure. With -e kho_reboot=true, it
# reboots the servers instead.
- import_playbook: check.yml

- name: Restart the servers
  hosts: servers
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - import_tasks: tasks/restart.yml
