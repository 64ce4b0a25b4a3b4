# Fails if a node or a mirror's target has missed a withdrawal of access. So does every later run, until it
# has arrived. Each run tries a target again, and the repair daemon updates a node when it is back.
- name: Report the withdrawals that have not arrived everywhere
  fail: {msg: "{{ missed | unique | join('\n') }}"}
  when: missed | length > 0
  run_once: true
  vars:
    missed: >-
      {{ [retirement | default({}), policy | default({})]
         | selectattr('rc', 'defined') | selectattr('rc', 'eq', 3) | map(attribute='stderr') | list }}
