# Applies only policy.conf and the grants of the jobs, and revokes the certificates of removed jobs and
# gateways. It also works while a machine is down.
- import_playbook: check.yml

- name: Apply the policy
  hosts: localhost
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  tasks:
    # Both fail if a node has missed their change, which must not keep the other from running.
    - block:
        - import_tasks: tasks/policy.yml
      always:
        - import_tasks: tasks/retire.yml
        - import_tasks: tasks/missed-target.yml
