# Installs the Debian packages.
- name: Copy the packages
  copy:
    src: "{{ lookup('fileglob', package_dir ~ '/' ~ item ~ '_*.deb') }}"
    dest: /var/cache/kho/{{ item }}.deb
    mode: "644"
  loop: "{{ packages }}"
  changed_when: false # The installation reports a change, unless it is refused.

- name: Unpack the new node
  shell: rm -rf /var/cache/kho/new && dpkg-deb --extract /var/cache/kho/kho-node.deb /var/cache/kho/new
  when: "'kho-node' in packages"
  changed_when: false

- import_tasks: new-node.yml
  vars: {new_node: /var/cache/kho/new/usr/bin/kho-node}

- name: Install the packages
  shell: |
    set -e
    rm -rf new
    set -- apt-get install --yes --no-install-recommends --option Dpkg::Options::=--force-confold \
        --option DPkg::Lock::Timeout=300 openssl e2fsprogs ./{{ packages | join('.deb ./') }}.deb
    "$@" || { apt-get update; "$@"; }
  args: {chdir: /var/cache/kho}
  # needrestart would restart the nodes without asking whether the cluster can spare them.
  environment: {DEBIAN_FRONTEND: noninteractive, NEEDRESTART_SUSPEND: "1", LC_ALL: C}
  register: installation
  changed_when: "'Setting up' in installation.stdout"
