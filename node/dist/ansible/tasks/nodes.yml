# Starts one node per disk. compare.yml has refused a member of the cluster that lacks its data directory
# or its master key, so only new nodes and those of replace-disk.yml get new ones.
- name: Create the master key
  shell: |
    set -e
    kho key add /etc/kho/master-key.new
    chgrp kho /etc/kho/master-key.new
    chmod 640 /etc/kho/master-key.new
    mv --no-clobber /etc/kho/master-key.new /etc/kho/master-key
    sync /etc/kho
  when: uses_key_file and 'master-key' not in found['keys']

- name: Configure the nodes
  template:
    src: kho-node.conf.j2
    dest: /etc/kho/kho-node-{{ item.name }}.conf
    mode: "644"
    validate: kho-node check --config-only --config %s
  loop: "{{ nodes }}"
  loop_control: {label: "{{ item.name }}"}
  register: configuration

- when: dead_nodes | length > 0
  vars:
    blank_nodes: "{{ found.nodes | dict2items | selectattr('value.disk', 'eq', 'blank') | map(attribute='key') | list }}"
    dead_nodes: "{{ replacing | default([]) | intersect(blank_nodes) }}"
  block:
    - name: Read the state of the nodes
      command: "{{ kho }} status --json --deadline 10s"
      register: before_swap
      changed_when: false
      failed_when: false
      delegate_to: localhost
      become: false

    # After a reboot, the blank disk may have the device name that kho_disks gives to a healthy node.
    - name: Refuse to replace a disk that works
      fail: {msg: "{{ working | join(', ') }} is healthy. Check the name and kho_disks. To replace it anyway, stop it first."}
      when: working | length > 0
      vars:
        working: >-
          {{ (before_swap.stdout | from_json).nodes | default([], true) | selectattr('name', 'in', dead_nodes)
             | selectattr('reachable') | rejectattr('conditions') | map(attribute='name') | list }}

    - name: Check that the cluster can do without the dead disks
      command: "{{ kho }} node ok-to-stop {{ replacing | join(' ') }}"
      changed_when: false
      delegate_to: localhost
      become: false

    - name: Stop their nodes, and unmount them
      shell: |
        set -e
        for name in {{ dead_nodes | join(' ') }}; do
            systemctl stop kho-node@$name
            if grep -q " /var/lib/kho/$name " /proc/mounts; then umount --lazy --no-canonicalize /var/lib/kho/$name; fi
            sed -i "\,[[:space:]]/var/lib/kho/$name[[:space:]],d" /etc/fstab
        done
        systemctl daemon-reload

# The names of devices can change at a reboot, so /etc/fstab has the UUID.
- name: Format and mount the blank disks
  shell: |
    set -e
    uuid=$(cat /proc/sys/kernel/random/uuid) home=/var/lib/kho/{{ item.name }}
    mkfs.ext4 -q -m 0 -U "$uuid" {{ item.device | quote }}
    mkdir -p -m 755 /var/lib/kho "$home"
    printf '\nUUID=%s %s ext4 noatime,nofail 0 2\n' "$uuid" "$home" >>/etc/fstab
    mount {{ item.device | quote }} "$home" -o noatime
    systemctl daemon-reload
  when: found.nodes[item.name].disk == 'blank'
  loop: "{{ nodes }}"
  loop_control: {label: "{{ item.name }}"}

- name: Check the machine, and initialise the new data directories
  shell: |
    set -e
    home=/var/lib/kho/{{ item.name }}
    install -d -o kho -g kho -m 700 "$home"
    runuser -u kho -- kho-node check --config /etc/kho/kho-node-{{ item.name }}.conf --shards {{ kho_shards }}
    runuser -u kho -- kho-node init "$home/data" --shards {{ kho_shards }}
  when: not found.nodes[item.name].has_data
  loop: "{{ nodes }}"
  loop_control: {label: "{{ item.name }}"}

- name: Start the nodes
  systemd: {name: "kho-node@{{ item.name }}", enabled: true, state: started}
  loop: "{{ nodes }}"
  loop_control: {label: "{{ item.name }}"}

- name: Reload the nodes whose settings have changed
  command: systemctl reload kho-node@{{ item.name }}
  when: configuration.results[index] is changed and found.nodes[item.name].has_data
  loop: "{{ nodes }}"
  loop_control: {label: "{{ item.name }}", index_var: index}
