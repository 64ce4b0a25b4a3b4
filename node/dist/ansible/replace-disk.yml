# Does what site.yml does, and also rebuilds the nodes of -e node=NAME,... on the blank disks that have replaced
# their dead ones. They keep their names and their ports.
- import_playbook: site.yml
  vars:
    replacing: "{{ (node | mandatory('Name the node, as in -e node=srv2-1')).split(',') }}"
