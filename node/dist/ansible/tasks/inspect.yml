# Sets `found` to what the machine already has, and refuses a machine of another CA. It changes nothing.
- name: Inspect the machine
  command:
    argv: [python3, "-", "{{ parties | to_json }}"]
    stdin: "{{ lookup('file', 'files/inspect.py') }}"
  register: inspection
  changed_when: false
  check_mode: false

- name: Keep the findings
  set_fact:
    found: "{{ inspection.stdout | kho_findings(parties) }}"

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
