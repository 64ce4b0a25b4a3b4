# Restarts one server's nodes if the cluster can do without them, and waits until they have caught up.
- vars:
    node_names: "{{ nodes | map(attribute='name') | list }}"
  block:
    - import_tasks: ok-to-stop.yml

    - name: Restart the nodes
      command: systemctl restart {{ node_names | map('regex_replace', '^', 'kho-node@') | join(' ') }}
      when: not kho_reboot | default(false) | bool

    - name: Reboot the server
      reboot: {reboot_timeout: 1800}
      when: kho_reboot | default(false) | bool

    # A large node needs some minutes to read its index.
    - name: Wait for the nodes
      command: "{{ kho }} status --json --no-probe"
      register: restarted
      until: restarted is succeeded
      retries: 180
      changed_when: false
      failed_when: >-
        node_names | difference((restarted.stdout | from_json).nodes | default([], true)
                                | selectattr('reachable') | map(attribute='name') | list) | length > 0
      delegate_to: localhost
      become: false

    # The exit code 3 means that a node is unreachable.
    - name: Copy the writes that the nodes have missed
      command: "{{ kho }} repair"
      register: repair
      until: repair is succeeded or repair.rc != 3
      retries: 180
      changed_when: false
      failed_when: repair.rc not in ([0, 3] if lacks_server or 'stopped' in group_names else [0])
      delegate_to: localhost
      become: false
