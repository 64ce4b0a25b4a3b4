# Runs the jobs of kho_jobs, and stops the others.
- name: Create the key of the backups
  command: kho key add {{ cluster_dir | quote }}/backup.keys
  when: "'backup' in jobs and (cluster_dir ~ '/backup.keys') is not exists"
  delegate_to: localhost
  become: false
  throttle: 1

- name: Install the key of the backups
  copy: {src: "{{ cluster_dir }}/backup.keys", dest: /etc/kho/backup.keys, mode: "600"}
  when: "'backup' in jobs"
  diff: false
  register: backup_key

# Only its owner can read a receipt, so this job has a permanent user.
- name: Create the owner of the receipts
  user: {name: kho-receipts, system: true, home: /srv/receipts, create_home: false}
  when: "'receipts' in jobs"

- name: Create the directory of the receipts
  file: {path: /srv/receipts, state: directory, owner: kho-receipts, mode: "700"}
  when: "'receipts' in jobs"

- name: Configure the jobs
  template: {src: kho-job.conf.j2, dest: "/etc/kho/kho-{{ item }}.conf", mode: "644"}
  loop: "{{ jobs }}"
  register: configuration

- name: Create the directories for the units' settings
  file: {path: "/etc/systemd/system/kho-agent@{{ item }}.service.d", state: directory, mode: "755"}
  loop: "{{ jobs }}"

- name: Let the jobs read their keys
  template:
    src: job-unit.conf.j2
    dest: /etc/systemd/system/kho-agent@{{ item }}.service.d/ansible.conf
    mode: "644"
  loop: "{{ jobs }}"
  register: units

# The files 'head' and 'maps' have the id of their cluster at offset 8. If they disagree, the archive is damaged, which
# the job reports. 'head' moves last, so that an interrupted run can continue.
- name: Set aside the audit archive of a lost cluster
  shell: |
    set -e
    cd {{ kho_job_options.audit.arguments | default(job_defaults.audit.arguments) | quote }} && [ -f head ] || exit 0
    id=$(od -v -A n -t x1 -j 8 -N 16 head | tr -d ' ')
    [ "$id" != {{ cluster_id }} ] || exit 0
    cmp -s -i 8 -n 16 head maps || cmp -s -i 8 -n 16 head "cluster-$id/maps" || exit 0
    systemctl stop kho-agent@audit
    mkdir -p "cluster-$id"
    find . -maxdepth 1 -type f ! -name head -exec mv -t "cluster-$id" {} +
    mv -v head "cluster-$id"
  when: "'audit' in jobs"
  register: archive
  changed_when: archive.stdout != ''

- name: Start the jobs, and restart those whose settings have changed
  systemd:
    name: kho-agent@{{ item }}
    enabled: true
    daemon_reload: "{{ units is changed }}"
    state: "{{ 'restarted' if item in outdated or item == 'backup' and backup_key is changed else 'started' }}"
  loop: "{{ jobs }}"
  vars:
    outdated: "{{ (configuration.results + units.results) | select('changed') | map(attribute='item') | list }}"

- name: Stop the jobs that the inventory no longer lists
  systemd: {name: "kho-agent@{{ item }}", enabled: false, state: stopped}
  loop: "{{ found.jobs | select('in', job_defaults) | reject('in', jobs) | list }}"
