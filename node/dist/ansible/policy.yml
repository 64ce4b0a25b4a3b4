# Applies only policy.conf and the grants of the jobs, and revokes the certificates of removed jobs and
# gateways. It also works while a machine is down.
- import_playbook: check.yml

- name: Apply the policy
  hosts: localhost
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  tasks:
    # A refused policy must not prevent the revocations.
    - block:
        - import_tasks: tasks/policy.yml
      always:
        - import_tasks: tasks/retire.yml
        - import_tasks: tasks/undelivered.yml
