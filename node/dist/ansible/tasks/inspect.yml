# Sets `found` to what the machine already has, and refuses a machine of another CA. It changes nothing.
# A machine that does not respond leaves the play.
- name: Inspect the machine
  command:
    argv: [python3, "-", "{{ parties | to_json }}", "{{ replacing | default([]) | join(' ') }}"]
    stdin: "{{ lookup('file', 'files/inspect.py') }}"
  register: inspection
  changed_when: false
  check_mode: false
  ignore_unreachable: true
  any_errors_fatal: false
  ignore_errors: true  # The next task then fails, and ends the run for all machines.

- name: Keep the findings
  set_fact:
    is_down: "{{ true if inspection is unreachable else false }}"
    found: "{{ {} if inspection is unreachable else inspection.stdout | kho_findings(parties) }}"

- name: Refuse to work without several servers
  fail: {msg: "{{ skipped | join(', ') }} do not respond. Bring them back, or remove lost servers from the inventory."}
  when: skipped | intersect(server_names) | length > 1
  run_once: true

- meta: end_host
  when: is_down

# During a rotation of the CA, the two files have only one root in common.
- name: Refuse a machine that trusts another CA
  fail:
    msg: >-
      {{ inventory_hostname }} belongs to a cluster whose CA is not in {{ pki }}. Correct its address,
      or restore that directory from your copy.
  when: found.roots | length > 0 and theirs | intersect(ours) | length == 0
  vars:
    root: "(?s)-----BEGIN.*?-----END"
    theirs: "{{ found.roots.values() | join | regex_findall(root) }}"
    ours: "{{ lookup('file', pki ~ '/ca.pem') | regex_findall(root) if (pki ~ '/ca.pem') is file else [] }}"
