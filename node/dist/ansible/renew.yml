# Gives the admin, the nodes, the jobs and the gateways new keys and certificates. It restarts nothing. After
# the certificates have expired, the revocations cannot be read, so it needs -e expired=true.
- import_playbook: check.yml

- name: Renew the certificates
  hosts: all
  gather_facts: false
  environment: {KHO_CONFIG: /dev/null}
  become: true
  any_errors_fatal: true
  vars: {renewing: true}
  tasks:
    - import_tasks: tasks/inspect.yml
    - name: Refuse a machine that is not deployed
      fail: {msg: "{{ inventory_hostname }} has no certificates yet. Run site.yml or add-server.yml."}
      when: found.roots | length == 0 and parties | length > 0
    - import_tasks: tasks/certificates.yml

    - name: Start the programs that could not start with an expired certificate
      command: systemctl start {{ enabled_units | map('quote') | join(' ') }}
      when: expired | default(false) | bool and enabled_units | length > 0

    - name: Sign the cluster map with the new certificate
      command: "{{ kho }} cluster sign"
      register: signed
      until: signed.rc == 0
      retries: 5
      delegate_to: localhost
      become: false
      run_once: true

    - name: Make sure that the source refuses the mirrors' new keys for their targets
      command: "{{ access }} confine"
      changed_when: false
      delegate_to: localhost
      become: false
      run_once: true

    - name: Start the mirrors, which have refused to run with a key that the source accepted
      command: systemctl start kho-agent@mirror
      when: expired | default(false) | bool and 'mirror' in found.jobs
    - import_tasks: tasks/skipped.yml
