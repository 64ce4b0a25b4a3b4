# Ends a playbook with what it has left undone.
- name: Name what was skipped
  debug: {msg: "{{ lines }}"}
  when: lines | length > 0
  run_once: true
  vars:
    lines: "{{ lookup('template', 'skipped.j2').splitlines() | map('trim') | select | list }}"
