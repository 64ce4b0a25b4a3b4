# Makes sure that the admin's backup.keys can replace the machine's. It changes nothing.
- name: Refuse to remove a key of the backups
  fail:
    msg: >-
      /etc/kho/backup.keys on {{ inventory_hostname }} has a key that {{ file }} lacks, and backups may need it.
      Compare the files with 'kho key ls', and copy that key's line into yours. If no backup needs the key any more,
      remove it on {{ inventory_hostname }} too.
  when: # Ansible reads the file for any condition that mentions `known`, so that one comes last.
    - "'backup' in jobs and file is exists"
    - found.backup_keys | difference(known) | length > 0
  vars:
    file: "{{ cluster_dir }}/backup.keys"
    known: "{{ lookup('file', file).splitlines() | map('trim') | map('lower') | map('hash', 'sha256') | list }}"
