# Fails unless the cluster can do without this server. If a server that does not respond explains that, this one only
# leaves the play, unless it already has packages that its nodes do not run.
# Clients get five minutes to reconnect to a restarted node. Any other refusal counts from the fourth attempt on.
- name: Check that the cluster can do without this server
  command: "{{ kho }} node ok-to-stop {{ nodes | map(attribute='name') | join(' ') }} --machine --json"
  register: ok_to_stop
  until: >-
    (ok_to_stop.stdout | default('{}', true) | from_json).handshakes_behind | default(none) is none
    and (ok_to_stop is succeeded or ok_to_stop.attempts >= 4)
  retries: 70
  delay: 5
  changed_when: false
  failed_when: ok_to_stop.rc not in ([0, 3] if lacks_server and installation is undefined else [0])
  delegate_to: localhost
  become: false

- meta: end_host
  when: ok_to_stop.rc | default(0) != 0
