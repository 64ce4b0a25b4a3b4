# What the playbooks derive from the inventory. The admin's settings start with kho_, and these do not.
ansible_pipelining: true
ansible_python_interpreter: /usr/bin/python3

# --- The admin's machine ---

cluster_dir: "{{ ansible_inventory_sources[0] | dirname }}"
pki: "{{ [cluster_dir, kho_pki | default('pki')] | path_join }}"
package_dir: "{{ [cluster_dir, kho_packages] | path_join }}"
offers_packages: "{{ query('fileglob', package_dir ~ '/kho-*_*.deb') | length > 0 }}"
archives: "{{ query('fileglob', package_dir ~ '/kho-*-linux-*.tar.gz') }}"
kho: "{{ admin_command }} {{ etcd_options | map('quote') | join(' ') }}"
admin_command: "kho --cluster {{ seeds | quote }} --certs {{ pki | quote }}/admin/{{ kho_admin }}"
access: "{{ [ansible_playbook_python, '-B', playbook_dir ~ '/access.py', access_settings | to_json] | map('quote') | join(' ') }}"
access_settings:
  cluster_dir: "{{ cluster_dir }}"
  pki: "{{ pki }}"
  admin: "{{ kho_admin | string }}"
  seeds: "{{ seeds | string }}"
  targets: "{{ agent_names | map('extract', hostvars, 'mirror_targets') | flatten }}"
  etcd: "{{ agent_names | map('extract', hostvars, 'target_etcd') | list | combine({seeds: etcd_endpoints}) }}"
  etcd_credentials: "{{ etcd_credentials }}"
  reissue: "{{ reissue | default('') | string }}"
  forget_target: "{{ forget_target | default('') | string }}"
  start_over: "{{ start_over | default(false) | bool }}"

# --- The cluster ---

server_names: "{{ groups.servers | default([]) }}"
agent_names: "{{ groups.agents | default([]) }}"
gateway_names: "{{ groups.gateways | default([]) }}"
all_nodes: "{{ server_names | map('extract', hostvars, 'nodes') | flatten }}"
# The machines that did not respond to inspect.yml.
skipped: "{{ groups.all | map('extract', hostvars, 'name_if_down') | select | list }}"
lacks_server: "{{ skipped | intersect(server_names) | length > 0 }}"
present_nodes: "{{ all_nodes | rejectattr('server', 'in', skipped) | list }}"
all_jobs: "{{ agent_names | map('extract', hostvars, 'jobs') | flatten }}"
all_holders: "{{ groups.all | map('extract', hostvars, 'holders') | flatten }}"
seeds: "{{ server_names | map('extract', hostvars, ['nodes', 0, 'address']) | join(',') }}"
init_arguments: >-
  {{ all_nodes | map(attribute='address') | map('quote') | join(' ') }}
  --names {{ all_nodes | map(attribute='name') | join(',') }}
  --zones {{ all_nodes | map(attribute='zone') | join(',') }}
  {{ kho_init_options | default('') }}

# --- etcd ---

etcd_names: "{{ groups.etcd | default([]) | sort }}"
etcd_is_lost: "{{ etcd_lost | default(false) | bool and etcd_names | length > 0 }}"
etcd_members: "{% for host in etcd_names %}{{ host }}={{ hostvars[host].etcd_url }}:2380{{ '' if loop.last else ',' }}{% endfor %}"
etcd_endpoints: "{{ etcd_names | map('extract', hostvars, 'etcd_endpoint') | join(',') }}"
etcd_ca: >-
  {{ [ansible_playbook_python, '-B', playbook_dir ~ '/etcd_ca.py', pki ~ '/etcd', cluster_dir ~ '/etcd-holders.json']
     | map('quote') | join(' ') }}
# This command prints the path of the site's revocation list.
etcd_crl: >-
  {{ etcd_ca }} refuse
  {% for host in agent_names if hostvars[host].etcd_jobs == ['mirror'] %}{{ (host ~ ' jobs') | quote }} {% endfor %}
etcd_admin_files: {etcd-ca: etcd/ca.pem, etcd-cert: etcd/admin/cert.pem, etcd-key: etcd/admin/key.pem}
etcd_credentials: "{{ etcd_admin_files.items() | map('join', '=' ~ pki ~ '/') | map('regex_replace', '^', '--') | list }}"
etcd_options: "{{ ['--etcd', etcd_endpoints] + etcd_credentials if etcd_names else [] }}"

etcd_url: "https://{{ '[' ~ ip ~ ']' if ':' in ip else ip }}"
etcd_endpoint: "{{ etcd_url }}:2379"
etcd_certs: /etc/kho/etcd
target_etcd: "{{ {kho_job_options.mirror.to: kho_job_options.mirror['to-etcd'] | default('')} if 'mirror' in jobs else {} }}"
# Any certificate for etcd can block map changes, so a monitor gets one only beside an admin's key.
etcd_jobs: >-
  {{ (['repair', 'monitor'] if 'repair' in jobs and etcd_names else []) +
     (['mirror'] if target_etcd.values() | select | list else []) }}
etcd_holder: >-
  {{ inventory_hostname ~ ' member ' ~ ip if inventory_hostname in etcd_names else
     inventory_hostname ~ ' jobs' if etcd_jobs else '' }}
installed_for_etcd: "{{ {etcd_holder: found.etcd_certificate | default('')} if etcd_holder else {} }}"

# --- One machine ---

name_if_down: "{{ inventory_hostname if is_down | default(false) else '' }}"
ip: "{{ kho_address | default(ansible_host) }}"
packages: "{{ ['kho-tools', 'kho-node'] if nodes else ['kho-tools'] }}"
# A machine keeps its kind of installation. If both kinds are offered, a new one gets the packages only on Debian.
uses_archive: >-
  {{ found.has_archive or
     not found.packages and archives | length > 0 and not (offers_packages and found.is_debian and found.has_apt) }}
# This is false after a switch between the packages and the archive.
has_fitting_etcd: "{{ found.has_copied_etcd == (uses_archive | bool) }}"
is_installed: "{{ found.has_whole_archive or packages | difference(found.packages) | length == 0 }}"
nodes: >-
  {%- set result = [] -%}
  {%- for number, device in (kho_disks | default({})).items() -%}
    {%- set name = inventory_hostname ~ '-' ~ number -%}
    {%- set host = '[' ~ ip ~ ']' if ':' in ip else ip -%}
    {%- set _ = result.append({
          'name': name, 'server': inventory_hostname, 'zone': kho_zone | string, 'device': device,
          'ip': ip, 'port': 7700 + number | int, 'address': host ~ ':' ~ (7700 + number | int),
          'role': 'node', 'certs': '/etc/kho/certs/node-' ~ name, 'group': 'kho'}) -%}
  {%- endfor -%}
  {{ result }}
jobs: "{{ kho_jobs | default([]) }}"
mirror_targets: "{{ [kho_job_options.mirror.to] if 'mirror' in jobs else [] }}"
gateways: >-
  {%- set result = [] -%}
  {%- for name, options in (kho_gateways | default({})).items() -%}
    {%- set _ = result.append({
          'name': name, 'options': options or {}, 'source': cluster_dir ~ '/gateways/' ~ name,
          'files': ['access-keys'] + ([] if (options or {}).insecure | default(false) else ['https.pem', 'https.key']),
          'role': 'service', 'certs': '/etc/kho/certs/s3-' ~ name, 'group': 'kho-s3-' ~ name ~ '-certs'}) -%}
  {%- endfor -%}
  {{ result }}
enabled_units: >-
  {{ nodes | map(attribute='name') | map('regex_replace', '^', 'kho-node@') | list +
     found.jobs | map('regex_replace', '^', 'kho-agent@') | list +
     found.gateways | map('regex_replace', '^', 'kho-s3@') | list }}
node_options: "{{ kho_node_options | default({}) }}"
uses_key_file: "{{ node_options | select('match', 'key-') | list | length == 0 }}"

# The certificates of this machine.
parties: "{{ nodes + gateways + job_parties | selectattr('job', 'in', jobs) | list }}"
holders: >-
  {%- set result = [] -%}
  {%- for party in parties -%}
    {%- set _ = result.append([inventory_hostname, party.role, party.name] | join(' ')) -%}
  {%- endfor -%}
  {{ result }}
installed_certificates: "{{ dict(holders | zip_longest(found.certificates | default([]), fillvalue='')) }}"
# A recovery skips the jobs until the restore has brought back the revocations. Only nodes get certificates before that.
certified_parties: "{{ nodes if 'jobs' in ansible_skip_tags else parties }}"
job_parties:
  - {job: repair, role: admin, name: "repair-{{ inventory_hostname }}",
     certs: /etc/kho/certs/repair, group: kho-repair-certs}
  - {job: monitor, role: monitor, name: "{{ inventory_hostname }}",
     certs: /etc/kho/certs/monitor, group: kho-monitor-certs}
  - {job: backup, role: service, name: kho-backup,
     certs: /etc/kho/certs/backup, group: kho-backup-certs}
  - {job: audit, role: auditor, name: "{{ inventory_hostname }}",
     certs: /etc/kho/certs/audit, group: kho-audit-certs}
  - {job: receipts, role: service, name: kho-receipts,
     certs: /etc/kho/certs/receipts, group: kho-receipts-certs}
  - {job: mirror, role: service, name: kho-mirror,
     certs: /etc/kho/certs/mirror, group: kho-mirror-certs}
  - {job: mirror, role: admin, name: "mirror-{{ inventory_hostname }}",
     certs: /etc/kho/certs/mirror-target, group: kho-mirror-certs}

# --- The jobs ---

job_defaults:
  repair: {}
  monitor: {}
  backup: {arguments: /var/lib/kho-backup, key-credential: backup-keys,
           interval: 5m, full-every: 7d, verify-every: 7d, retention: 30d}
  audit: {arguments: /var/lib/kho-audit, accept-empty: true}  # files/job-directory has checked the mount.
  receipts: {arguments: /srv/receipts}
  mirror: {to-certs: /etc/kho/certs/mirror-target}

# The right that a job needs on each of the admin's collections.
job_rights: {backup: list, receipts: null, mirror: list}
# The jobs also write their reports, and a backup or a mirror copies the headers of imported CSV files.
reserved_rights:
  kho.health: {backup: write, receipts: write, mirror: write}
  kho.imports: {backup: read, mirror: read}

offsite_jobs: "{{ ['backup', 'audit'] | select('in', jobs) | list if kho_offsite is defined else [] }}"
offsite_remote: "{{ kho_offsite.to }}/{{ inventory_hostname }}"

job_directories:
  backup: "{{ (kho_job_options.backup.arguments | default(job_defaults.backup.arguments)).split() | first }}"
  audit: "{{ kho_job_options.audit.arguments | default(job_defaults.audit.arguments) }}"
  receipts: "{{ kho_job_options.receipts.arguments | default(job_defaults.receipts.arguments) }}"

# A NAS may deny root everything. This prefix runs a command as the user that job-directory has chosen for the
# job $job, or else as root. The capability lets the command pass through /var/lib/private.
as_job: >-
  setpriv --inh-caps +dac_override --ambient-caps +dac_override
  $(sed -n 's/^User=/--reuid /p' /etc/systemd/system/kho-agent@$job.service.d/directory.conf 2>/dev/null)
