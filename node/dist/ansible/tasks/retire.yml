# It asks no machine, because one that is lost or hostile would not tell. The exit code 3 means that only a node or a
# mirror's target was missed. That must not stop the work, so undelivered.yml reports it last.
- name: Revoke the certificates of the jobs and gateways that the inventory lacks
  command: "{{ access }} retire"
  args: {stdin: "{{ all_holders | to_json }}"}
  register: retirement
  changed_when: "'revoked the key' in retirement.stdout"
  failed_when: retirement.rc not in [0, 3]
  delegate_to: localhost
  become: false
  run_once: true
