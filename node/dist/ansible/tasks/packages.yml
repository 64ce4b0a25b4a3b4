# Installs the packages, also over newer ones. That restarts no service.
- name: Create a directory for the packages
  file: {path: /var/cache/kho, state: directory, mode: "755"}

- name: Copy the packages
  copy:
    src: "{{ lookup('fileglob', package_dir ~ '/' ~ item ~ '_*.deb') }}"
    dest: /var/cache/kho/{{ item }}.deb
    mode: "644"
  loop: "{{ packages }}"

- name: Refuse a node that cannot use the protocol, the settings or the data
  shell: |
    set -e
    command -v kho-node >/dev/null || exit 0
    trap 'rm -r /var/cache/kho/new' EXIT
    dpkg-deb --extract /var/cache/kho/kho-node.deb /var/cache/kho/new
    old=$(kho-node --version) new=$(/var/cache/kho/new/usr/bin/kho-node --version)
    [ "${old#*(}" = "${new#*(}" ] || { echo "$new cannot replace $old; see upgrade.md" >&2; exit 1; }
    for name in {{ found.nodes | dict2items | selectattr('value.has_data') | map(attribute='key') | join(' ') }}; do
        runuser -u kho -- /var/cache/kho/new/usr/bin/kho-node check --config /etc/kho/kho-node-$name.conf
    done
  when: "'kho-node' in packages"
  changed_when: false

- name: Install the packages
  shell: |
    set -e
    set -- apt-get install --yes --allow-downgrades --no-install-recommends --option Dpkg::Options::=--force-confold \
        --option DPkg::Lock::Timeout=300 openssl e2fsprogs ./{{ packages | join('.deb ./') }}.deb
    "$@" || { apt-get update; "$@"; }
  args: {chdir: /var/cache/kho}
  # needrestart would restart the nodes without asking whether the cluster can spare them.
  environment: {DEBIAN_FRONTEND: noninteractive, NEEDRESTART_SUSPEND: "1", LC_ALL: C}
  register: installation
  changed_when: "'Setting up' in installation.stdout"
