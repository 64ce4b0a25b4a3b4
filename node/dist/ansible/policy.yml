# Applies only policy.conf and the grants of the jobs. It also works while a machine is down.
- import_playbook: check.yml

- name: Apply the policy
  hosts: localhost
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  tasks:
    - import_tasks: tasks/policy.yml
