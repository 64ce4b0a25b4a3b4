# Issues the certificates that are missing or invalid, or all of them if `renewing` is set. Each private
# key is created on the machine that uses it, and only a request travels to the CA.
- delegate_to: localhost
  become: false
  run_once: true
  block:
    - name: Create the CA
      command: kho cert ca {{ pki | quote }}
      when: (pki ~ '/ca.pem') is not exists

    - name: Issue the admin's certificate
      command: kho cert issue admin {{ kho_admin }} --ca {{ pki | quote }} {{ '--renew' if exists else '' }}
      when: renewing is defined or not exists
      vars:
        exists: "{{ (pki ~ '/admin/' ~ kho_admin ~ '/cert.pem') is exists }}"

- name: Create the private keys and the requests
  shell: |
    set -e
    groupadd --system --force {{ item.group }}
    install -d -m 755 /etc/kho/certs
    install -d -m 750 -g {{ item.group }} {{ item.certs }}
    openssl req -new -newkey ed25519 -noenc -subj /CN={{ item.name }} -keyout {{ item.certs }}/key.new
  loop: "{{ parties if renewing is defined else parties | rejectattr('certs', 'in', found.valid_certs) | list }}"
  loop_control: {label: "{{ item.role }} {{ item.name }}"}
  register: requests

# Two machines with the same job share a directory of the CA, so they take turns.
- name: Issue the certificates
  shell: |
    set -e
    request=$(mktemp) party={{ item.item.role }}/{{ item.item.name }}
    trap 'rm "$request"' EXIT
    cat >"$request"
    kho cert issue {{ item.item.role }} {{ item.item.name }} --ca . --csr "$request" \
        $([ ! -e $party/cert.pem ] || echo --renew) >&2
    cat $party/cert.pem
  args: {chdir: "{{ pki }}", stdin: "{{ item.stdout }}"}
  loop: "{{ requests.results }}"
  loop_control: {label: "{{ item.item.role }} {{ item.item.name }}"}
  register: certificates
  delegate_to: localhost
  become: false
  throttle: 1

- name: Install the CA's certificate
  copy: {src: "{{ pki }}/ca.pem", dest: "{{ item.certs }}/ca.pem", mode: "644"}
  when: found.roots[item.certs] | default('') != lookup('file', pki ~ '/ca.pem')
  loop: "{{ parties }}"
  loop_control: {label: "{{ item.role }} {{ item.name }}"}

# A running program keeps its old certificate until both new files are there.
- name: Install the certificates
  shell: |
    set -e
    cat >cert.new
    chgrp {{ item.item.item.group }} key.new cert.new
    chmod 640 key.new cert.new
    sync key.new cert.new
    mv key.new key.pem
    mv cert.new cert.pem
    sync .
    kho cert show .
  args: {chdir: "{{ item.item.item.certs }}", stdin: "{{ item.stdout }}"}
  loop: "{{ certificates.results }}"
  loop_control: {label: "{{ item.item.item.role }} {{ item.item.item.name }}"}
