# Installs or upgrades the packages. That restarts no service.
- name: Create a directory for the packages
  file: {path: /var/cache/kho, state: directory, mode: "755"}

- name: Copy the packages
  copy:
    src: "{{ lookup('fileglob', package_dir ~ '/' ~ item ~ '_*.deb') }}"
    dest: /var/cache/kho/{{ item }}.deb
    mode: "644"
  loop: "{{ packages }}"

- name: Refuse a node with another protocol or data format
  shell: |
    set -e
    command -v kho-node >/dev/null || exit 0
    dpkg-deb --extract /var/cache/kho/kho-node.deb /var/cache/kho/new
    old=$(kho-node --version) new=$(/var/cache/kho/new/usr/bin/kho-node --version)
    rm -r /var/cache/kho/new
    [ "${old#*(}" = "${new#*(}" ] || { echo "$new cannot replace $old; see upgrade.md" >&2; exit 1; }
  when: "'kho-node' in packages"
  changed_when: false

- name: Install the packages
  shell: |
    set -e
    set -- apt-get install --yes --no-install-recommends --option Dpkg::Options::=--force-confold \
        --option DPkg::Lock::Timeout=300 openssl e2fsprogs ./{{ packages | join('.deb ./') }}.deb
    "$@" || { apt-get update; "$@"; }
  args: {chdir: /var/cache/kho}
  # needrestart would restart the nodes without asking whether the cluster can spare them.
  environment: {DEBIAN_FRONTEND: noninteractive, NEEDRESTART_SUSPEND: "1", LC_ALL: C}
  register: installation
  changed_when: "'Setting up' in installation.stdout"
