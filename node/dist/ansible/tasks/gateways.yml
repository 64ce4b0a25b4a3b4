# Runs the S3 gateways of kho_gateways, and stops the others.

# A running gateway reloads these files by itself.
- name: Install the access keys and the HTTPS certificates
  copy:
    src: "{{ item[0].source }}/{{ item[1] }}"
    dest: "{{ item[0].certs }}/{{ item[1] }}"
    group: "{{ item[0].group }}"
    mode: "640"
  loop: "{{ gateways | subelements('files') }}"
  loop_control: {label: "{{ item[0].name }} {{ item[1] }}"}
  diff: false

- name: Keep a copy of the access keys, which reveals those that an admin deletes on this machine
  copy: {src: "{{ item.source }}/access-keys", dest: "{{ item.certs }}/access-keys.deployed", mode: "600"}
  loop: "{{ gateways }}"
  loop_control: {label: "{{ item.name }}"}
  diff: false

- name: Configure the gateways
  template: {src: kho-s3.conf.j2, dest: "/etc/kho/kho-s3-{{ item.name }}.conf", mode: "644"}
  loop: "{{ gateways }}"
  loop_control: {label: "{{ item.name }}"}
  register: gateway_settings

- name: Start the gateways, and restart those whose settings have changed
  systemd:
    name: kho-s3@{{ item.name }}
    enabled: true
    state: "{{ 'restarted' if gateway_settings.results[index] is changed else 'started' }}"
  loop: "{{ gateways }}"
  loop_control: {label: "{{ item.name }}", index_var: index}
  throttle: 1

- name: Stop the gateways that the inventory no longer lists
  systemd: {name: "kho-s3@{{ item }}", enabled: false, state: stopped}
  loop: "{{ found.gateways | reject('in', gateways | map(attribute='name') | list) | list }}"
