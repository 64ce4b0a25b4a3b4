# Does what site.yml does, and also adds the inventory's new servers and disks to the cluster. It
# accepts an inventory that lacks a lost server, so that a new one can take its place.
- import_playbook: site.yml
  vars: {adding: true}
