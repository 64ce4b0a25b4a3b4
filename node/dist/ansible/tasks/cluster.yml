# Creates the cluster, or adds the new nodes to it.
- delegate_to: localhost
  become: false
  run_once: true
  block:
    - name: Write the admin's kho.conf
      copy:
        dest: "{{ cluster_dir }}/kho.conf"
        mode: "644"
        content: |
          # Ansible overwrites this file. To use it, set KHO_CONFIG to its path.
          cluster = {{ seeds }}
          certs = {{ kho_pki | default('pki') }}/admin/{{ kho_admin }}

    - name: Create the cluster
      command: "{{ kho }} cluster init {{ init_arguments }} --out {{ cluster_dir | quote }}/kho.map"
      when: members | length == 0

    # The command also resumes a join that was interrupted.
    - name: Add the new nodes, and move data to them
      command: >-
        {{ kho }} node add --zone {{ item[0] }}
        {% for node in item[1] %} {{ node.name }} {{ node.address | quote }} {% endfor %}
      when: adding is defined and members | length > 0
      loop: "{{ all_nodes | rejectattr('name', 'in', joined) | groupby('zone') | map('list') | list }}"
      loop_control: {label: "{{ item[0] }}"}
      vars:
        joined: "{{ members | rejectattr('state', 'eq', 'joining') | map(attribute='name') | list }}"
