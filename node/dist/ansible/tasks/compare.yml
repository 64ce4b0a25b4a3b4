# Compares the inventory with the machines and the cluster map, and changes nothing. It sets `members` to
# the nodes of the map, and to an empty list only if there has never been a cluster.
- delegate_to: localhost
  become: false
  run_once: true
  check_mode: false
  vars:
    node_states: "{{ server_names | map('extract', hostvars, ['found', 'nodes']) | list | combine }}"
    has_map: "{{ node_states.values() | selectattr('has_map') | list | length > 0 }}"
  block:
    - name: Read the cluster map
      command: "{{ kho }} cluster map --json"
      when: has_map
      register: cluster_map
      changed_when: false

    - name: Keep its nodes
      set_fact:
        members: "{{ (cluster_map.stdout | from_json).nodes if has_map else [] }}"

    - name: Find those that the inventory lacks
      set_fact:
        unlisted: "{{ members | map(attribute='name') | difference(node_states | list) }}"

    - name: Compare the inventory with the machines and the map
      fail: {msg: "{{ problems }}"}
      when: problems | length > 0
      vars:
        problems: "{{ lookup('template', 'machine-problems.j2').splitlines() | map('trim') | select | list }}"
