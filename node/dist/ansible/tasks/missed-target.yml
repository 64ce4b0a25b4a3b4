# Fails if retire.yml could not reach a mirror's target. Every later run tries again.
- name: Report the revocations that a mirror's target lacks
  fail: {msg: "{{ retirement.stderr }}"}
  when: retirement.rc | default(0) == 3
  run_once: true
