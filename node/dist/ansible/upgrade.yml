# Installs the packages in kho_packages on one server at a time, and then on the machines of the jobs and
# the gateways. It stops at the first failure.
- import_playbook: check.yml

- name: Upgrade the servers
  hosts: servers
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - import_tasks: tasks/packages.yml
    - import_tasks: tasks/restart.yml

- name: Upgrade the jobs and the gateways
  hosts: all:!servers
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - import_tasks: tasks/packages.yml
    - name: Restart the jobs and the gateways
      command: systemctl try-restart kho-agent@*.service kho-s3@*.service
