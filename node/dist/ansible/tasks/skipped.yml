# Fails if the playbook has left something undone, so it must be the last task.
- name: Name what was skipped
  fail: {msg: "{{ lines }}"}
  when: lines | length > 0
  run_once: true
  vars:
    # Since ansible-core 2.19, a template without any output gives None.
    lines: "{{ (lookup('template', 'skipped.j2') or '').splitlines() | map('trim') | select | list }}"
