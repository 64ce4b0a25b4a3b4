# Creates the cluster, or admits its new nodes and disks.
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
          {% if etcd_names %}
          etcd = {{ etcd_endpoints }}
          {% for option, file in etcd_admin_files.items() %}
          {{ option }} = {{ kho_pki | default('pki') }}/{{ file }}
          {% endfor %}
          {% endif %}

    - name: Create the cluster
      command: "{{ admin_command }} cluster init {{ init_arguments }} --out {{ cluster_dir | quote }}/kho.map"
      when: members | length == 0

    - name: Admit the new disks
      command: "{{ kho }} node readmit {{ item | quote }}"
      loop: "{{ replacing | default([]) }}"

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

    - name: Read the id of the new cluster
      command: "{{ kho }} cluster map --json"
      when: members | length == 0
      register: first_map
      changed_when: false

    # The files of the jobs and gateways name it, so that a restore into a new cluster restarts them.
    - name: Keep the id of the cluster
      set_fact:
        cluster_id: "{{ ((cluster_map if members else first_map).stdout | from_json).cluster | string }}"
