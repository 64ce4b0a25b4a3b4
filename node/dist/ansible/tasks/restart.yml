# Restarts one server's nodes if the cluster can do without them, and waits until they have caught up.
- name: Check that the cluster can do without this server
  command: "{{ kho }} node ok-to-stop {{ nodes | map(attribute='name') | join(' ') }} --machine"
  register: ok_to_stop
  until: ok_to_stop.rc == 0
  retries: 3
  changed_when: false
  delegate_to: localhost
  become: false

- name: Restart the nodes
  command: systemctl restart {{ nodes | map(attribute='name') | map('regex_replace', '^', 'kho-node@') | join(' ') }}
  when: not kho_reboot | default(false) | bool

- name: Reboot the server
  reboot: {reboot_timeout: 1800}
  when: kho_reboot | default(false) | bool

# A large node needs some minutes to read its index.
- name: Copy the writes that the nodes have missed
  command: "{{ kho }} repair"
  register: repair
  until: repair.rc != 3
  retries: 180
  changed_when: false
  delegate_to: localhost
  become: false
