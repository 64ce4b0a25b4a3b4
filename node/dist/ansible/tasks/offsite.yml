# Copies the backups and the audit archive to the bucket of kho_offsite, or stops doing so.
- when: offsite_jobs | length > 0
  block:
    - name: Install Debian's rclone
      shell: apt-get update; apt-get install --yes --option DPkg::Lock::Timeout=300 rclone ca-certificates
      args: {creates: /usr/bin/rclone}
      environment: {DEBIAN_FRONTEND: noninteractive, NEEDRESTART_SUSPEND: "1"}
      when: not uses_archive

    - name: Remove the copied rclone, which would hide that of Debian
      shell: find . -maxdepth 1 -name rclone -lname kho-rclone -delete && rm kho-rclone
      args: {chdir: /usr/local/bin, removes: kho-rclone}
      when: not uses_archive

    # The name tells the copy from an rclone that the admin has installed.
    - name: Copy rclone
      copy: {src: "{{ package_dir }}/rclone", dest: /usr/local/bin/kho-rclone, mode: "755"}
      when: uses_archive

    - name: Give the copy its usual name
      file: {src: kho-rclone, dest: /usr/local/bin/rclone, state: link, force: true}
      when: uses_archive

    - name: Install the bucket's access key
      copy: {src: "{{ cluster_dir }}/offsite.conf", dest: /etc/kho/offsite.conf, mode: "600"}
      diff: false

    - name: Check that the bucket can be reached, and keeps earlier versions
      command: rclone --config /etc/kho/offsite.conf backend versioning {{ kho_offsite.to }}
      environment: {PATH: "/usr/local/bin:/usr/bin"}  # As in the units. RHEL's sudo omits the first directory.
      register: versioning
      changed_when: false
      failed_when: "'Enabled' not in versioning.stdout"

    - name: Configure the off-site copies
      template: {src: "offsite.{{ item.1 }}.j2", dest: "/etc/systemd/system/kho-offsite-{{ item | join('.') }}", mode: "644"}
      loop: "{{ offsite_jobs | product(['service', 'timer']) | list }}"

    - name: Let the copies use the directories as their jobs do
      shell: |
        set -e
        install -d -m 755 kho-offsite-{{ item }}.service.d
        ln -s ../kho-agent@{{ item }}.service.d/directory.conf kho-offsite-{{ item }}.service.d
      args: {chdir: /etc/systemd/system, creates: "kho-offsite-{{ item }}.service.d/directory.conf"}
      loop: "{{ offsite_jobs }}"

    - name: Start their timers
      systemd: {name: "kho-offsite-{{ item }}.timer", enabled: true, state: started, daemon_reload: true}
      loop: "{{ offsite_jobs }}"

- name: End the off-site copies that the inventory no longer lists
  shell: |
    set -e
    systemctl disable --now kho-offsite-{{ item }}.timer kho-offsite-{{ item }}.service
    job={{ item }}
    {{ as_job }} rm -f {{ job_directories[item] | quote }}/offsite
    rm -rf /etc/systemd/system/kho-offsite-{{ item }}.service.d {{ '' if offsite_jobs else '/etc/kho/offsite.conf' }}
    rm /etc/systemd/system/kho-offsite-{{ item }}.service /etc/systemd/system/kho-offsite-{{ item }}.timer
  args: {removes: "/etc/systemd/system/kho-offsite-{{ item }}.timer"}
  loop: "{{ ['backup', 'audit'] | reject('in', offsite_jobs) | list }}"
