# It asks no machine, because one that is lost or hostile would not tell.
- name: Revoke the certificates of the jobs and gateways that the inventory lacks
  command: "{{ access }} retire"
  args: {stdin: "{{ all_holders | to_json }}"}
  register: retirement
  changed_when: "'revoked the key' in retirement.stdout"
  delegate_to: localhost
  become: false
  run_once: true
