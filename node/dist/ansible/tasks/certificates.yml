# Issues the certificates that are missing, invalid or another holder's, or all of them if `renewing` is set.
# Each private key is created on the machine that uses it, and only a request travels to the CA.
- delegate_to: localhost
  become: false
  run_once: true
  block:
    - name: Refuse to replace a revoked certificate
      command: "{{ access }} review {{ 'optional' if expired | default(false) | bool else 'required' if created else 'absent' }}"
      args: {stdin: "{{ groups.all | map('extract', hostvars, 'installed_certificates') | list | combine | to_json }}"}
      register: reissued
      changed_when: false
      vars:
        created: "{{ members is undefined or members | length > 0 }}"

    - name: Create the CA
      command: kho ca create {{ pki | quote }} {{ '--passphrase' if lookup('env', 'KHO_CA_PASSPHRASE') else '' }}
      when: (pki ~ '/ca.pem') is not exists

    - name: Issue the admin's certificate
      command: >-
        kho cert issue admin {{ kho_admin }} --ca {{ pki | quote }}
        {{ '--renew' if exists else '--passphrase' if lookup('env', 'KHO_PASSPHRASE') else '' }}
      when: renewing is defined or not exists
      vars:
        exists: "{{ (pki ~ '/admin/' ~ kho_admin ~ '/cert.pem') is exists }}"

- name: Choose the certificates to issue
  set_fact:
    needed: >-
      {%- set result = [] -%}
      {%- for party, holder in parties | zip(holders)
            if party in certified_parties and
               (renewing is defined or party.certs not in found.valid_certs or holder in reissued.stdout_lines) -%}
        {%- set _ = result.append(party) -%}
      {%- endfor -%}
      {{ result }}

- name: Create the private keys and the requests
  shell: |
    set -e
    groupadd --system --force {{ item.group }}
    install -d -m 755 /etc/kho/certs
    install -d -m 750 -g {{ item.group }} {{ item.certs }}
    openssl req -new -newkey ed25519 -noenc -subj /CN={{ item.name }} -keyout {{ item.certs }}/key.new
  loop: "{{ needed }}"
  loop_control: {label: "{{ item.role }} {{ item.name }}"}
  register: requests

# The role and the name come from the inventory. The request supplies only its key.
- name: Issue the certificates
  command: "{{ access }} issue {{ inventory_hostname }} {{ item.role }} {{ item.name }} {{ item.lifetime | default('') }}"
  args: {stdin: "{{ requests.results[index].stdout | kho_text }}"}
  loop: "{{ needed }}"
  loop_control: {label: "{{ item.role }} {{ item.name }}", index_var: index}
  register: certificates
  delegate_to: localhost
  become: false

- name: Install the retired roots, whose signatures the audit archive and the receipts still have
  copy: {src: "{{ pki }}/ca.old.pem", dest: "{{ item.certs }}/ca.old.pem", mode: "644"}
  loop: "{{ certified_parties if ('audit' in jobs or 'receipts' in jobs) and (pki ~ '/ca.old.pem') is exists else [] }}"
  loop_control: {label: "{{ item.role }} {{ item.name }}"}

- name: Install the CA's certificate
  copy: {src: "{{ pki }}/ca.pem", dest: "{{ item.certs }}/ca.pem", mode: "644"}
  when: found.roots[item.certs] | default('') != lookup('file', pki ~ '/ca.pem')
  loop: "{{ certified_parties }}"
  loop_control: {label: "{{ item.role }} {{ item.name }}"}

# A running program keeps its old certificate until both new files are there.
- name: Install the certificates
  shell: |
    set -e
    cat >cert.new
    chgrp {{ item.item.group }} key.new cert.new
    chmod 640 key.new cert.new
    sync key.new cert.new
    mv key.new key.pem
    mv cert.new cert.pem
    sync .
    kho cert show .
  args: {chdir: "{{ item.item.certs }}", stdin: "{{ item.stdout }}"}
  loop: "{{ certificates.results }}"
  loop_control: {label: "{{ item.item.role }} {{ item.item.name }}"}
