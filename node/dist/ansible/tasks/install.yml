# Installs the version in kho_packages. That restarts no service.
- name: Create a directory for the installation
  file: {path: /var/cache/kho, state: directory, mode: "755"}

- import_tasks: packages.yml
  when: not uses_archive

- import_tasks: archive.yml
  when: uses_archive
