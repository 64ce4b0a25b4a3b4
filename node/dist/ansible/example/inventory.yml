# The machines of one cluster. The guide deploy.md describes all settings.
all:
  vars:
    ansible_user: root           # or a user who may use sudo
    kho_admin: lan               # the name in your own certificate
    kho_packages: /srv/packages  # the directory with the packages, on this machine
    kho_memory: 4G               # per node
    kho_shards: 1                # per node: one per 100 million keys; permanent

# Each disk becomes one node. Disk 2 of srv1 is the node srv1-2, on port 7702.
servers:
  hosts:
    srv1: {ansible_host: 10.0.0.1, kho_zone: hanoi, kho_disks: {1: /dev/sdb, 2: /dev/sdc}}
    srv2: {ansible_host: 10.0.0.2, kho_zone: danang, kho_disks: {1: /dev/sdb, 2: /dev/sdc}}
    srv3: {ansible_host: 10.0.0.3, kho_zone: hcm, kho_disks: {1: /dev/sdb, 2: /dev/sdc}}

# With etcd, you can revoke a certificate while any one server is down.
etcd:
  hosts: {srv1: {}, srv2: {}, srv3: {}}

# Run no job on this machine, which has the CA. The repair job has an admin's key, so keep the backups
# and the audit archive away from it.
agents:
  vars:
    # The backup job raises an alarm if a collection shrinks by this much (default: 20%).
    kho_job_options: {backup: {alarm-threshold: {people: 1%, queue-*: exempt}}}
  hosts:
    ops: {ansible_host: 10.0.0.6, kho_jobs: [repair, monitor, receipts]}
    vault: {ansible_host: 10.0.0.7, kho_jobs: [backup, audit]}
