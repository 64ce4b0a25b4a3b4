# Checks the inventory and the policy file, and contacts no machine. The other playbooks start with it.
- name: Check the inventory
  # With injected facts, any machine could choose its own roles, and commands that run beside the CA's key.
  # This is not a task, because --limit, --tags and --start-at-task would skip that.
  hosts: >-
    {{ 'localhost' if not lookup('config', 'INJECT_FACTS_AS_VARS') else
       undef(hint='Change to the directory with inventory.yml, and set inject_facts_as_vars = false in its ansible.cfg') }}
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  check_mode: false
  tasks:
    - name: Check that Ansible has read an inventory
      fail: {msg: "No machine is listed. Change to the directory with inventory.yml, or correct its syntax."}
      when: groups.all | length == 0

    - name: Check the settings
      fail: {msg: "{{ problems }}"}
      when: problems | length > 0
      vars:
        problems: "{{ lookup('template', 'inventory-problems.j2').splitlines() | map('trim') | select | list }}"

    # The playbooks use kho_admin's certificate, so the one in the environment must not decide.
    - name: Check the placement
      command: env -u KHO_CERTS kho cluster init --plan --no-probe {{ init_arguments }}
      changed_when: false

    # The command reads the whole file, and exits with 2 if it is invalid, before it finds no node.
    - name: Check the policy file
      command: kho policy apply {{ cluster_dir | quote }}/policy.conf --plan --cluster 127.0.0.1:1 --deadline 1ms
      register: parsed
      changed_when: false
      failed_when: parsed.rc == 2
