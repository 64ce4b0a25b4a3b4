# Gives etcd_holder a new key and a certificate for etcd, in the directory etcd_certs.
- name: Create the private key for etcd, and the request
  shell: |
    set -e
    groupadd --system --force kho-etcd-certs
    install -d -m 750 -g kho-etcd-certs {{ etcd_certs }}
    cd {{ etcd_certs }}
    cat >ca.pem
    openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=etcd -keyout key.new
  args: {stdin: "{{ lookup('file', pki ~ '/etcd/ca.pem') }}"}
  register: etcd_request

- name: Issue the certificate for etcd
  command: "{{ etcd_ca }} issue {{ etcd_holder | quote }}"
  args: {stdin: "{{ etcd_request.stdout | kho_text }}"}
  register: etcd_certificate
  delegate_to: localhost
  become: false

- name: Install the certificate for etcd
  shell: |
    set -e
    cat >cert.new
    chgrp kho-etcd-certs ca.pem key.new cert.new
    chmod 640 ca.pem key.new cert.new
    sync ca.pem key.new cert.new
    mv key.new key.pem
    mv cert.new cert.pem
    sync .
  args: {chdir: "{{ etcd_certs }}", stdin: "{{ etcd_certificate.stdout }}"}
