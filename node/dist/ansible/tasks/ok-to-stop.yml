# Fails unless the cluster can do without this server. If a server that does not respond explains that, this one only
# leaves the play, unless it already has packages that its nodes do not run.
- name: Check that the cluster can do without this server
  command: "{{ kho }} node ok-to-stop {{ nodes | map(attribute='name') | join(' ') }} --machine"
  register: ok_to_stop
  until: ok_to_stop is succeeded
  retries: 3
  changed_when: false
  failed_when: ok_to_stop.rc not in ([0, 3] if lacks_server and installation is undefined else [0])
  delegate_to: localhost
  become: false

- meta: end_host
  when: ok_to_stop.rc | default(0) != 0
