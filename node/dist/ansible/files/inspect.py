"""Prints what a machine already has, as JSON, and changes nothing. The arguments list its parties, and the
nodes whose disks are being replaced."""

import glob
import hashlib
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys

BACKUP_KEYS = "/etc/kho/backup.keys"
ETCD_SETTINGS = "/etc/systemd/system/etcd.service.d/kho.conf"
# The playbooks run these programs, which a minimal system may lack.
PROGRAMS = "cmp", "find", "mkfs.ext4", "openssl", "runuser", "setpriv", "useradd"


def run(*args):
    return subprocess.run(["env", *args], capture_output=True, text=True, check=False)


def read(path):
    return pathlib.Path(path).read_text(encoding="utf-8", errors="replace").strip() if os.path.exists(path) else ""


def enabled_instances(unit):
    return [path.split("@")[1].removesuffix(".service")
            for path in glob.glob(f"/etc/systemd/system/*.wants/{unit}@*.service")]


def disk_state(device, mount_point):
    if os.path.ismount(mount_point):
        return "mounted"
    if run("findmnt", "--fstab", mount_point).returncode == 0:
        return "unmounted"
    return device_state(device)


def device_state(device):
    if not pathlib.Path(device).is_block_device():
        return "missing"
    try:
        os.close(os.open(device, os.O_RDONLY | os.O_EXCL))  # This fails if the kernel uses the device.
    except OSError:
        return "used"
    # The exit code 2 means that blkid has found neither a file system nor a partition table.
    return "blank" if run("blkid", "--probe", "--no-part-details", device).returncode == 2 else "used"


def node_state(node):
    home = "/var/lib/kho/" + node["name"]
    # A dead disk may still be mounted, and any access to it may hang.
    replaced = node["name"] in sys.argv[2].split() and device_state(node["device"]) == "blank"
    return {"disk": "blank" if replaced else disk_state(node["device"], home),
            "runs": run("systemctl", "is-active", "kho-node@" + node["name"]).returncode == 0,
            "device": os.path.realpath(node["device"]),
            "has_data": not replaced and os.path.exists(home + "/data/node"),
            "has_map": not replaced and bool(glob.glob(home + "/data/shard-*/map"))}


def access_keys(path):
    """Returns a hash of each key's name and secret."""
    return {hashlib.sha256(" ".join(line.split()).encode()).hexdigest()
            for line in read(path).splitlines() if line.strip()[:1] not in ("", "#")}


def backup_keys():
    """Returns a hash of each key of the backups."""
    return [hashlib.sha256(key.lower().encode()).hexdigest()
            for key in re.findall(r"(?m)^\s*([0-9A-Fa-f]{64})\s*$", read(BACKUP_KEYS))]


def deleted_access_keys(party):
    path = party["certs"] + "/access-keys"
    return [party["name"] + " " + key for key in access_keys(path + ".deployed") - access_keys(path)]


def has_etcd():
    return os.path.exists("/usr/bin/etcd") or run("systemctl", "cat", "etcd").returncode == 0


def etcd_members():
    """Returns the members of the playbook's etcd, or "" if this machine does not have its data."""
    setting = re.search("ETCD_INITIAL_CLUSTER=(.*)", read(ETCD_SETTINGS))
    # A member that has lost its data creates member/snap again before it refuses to start.
    return setting[1] if setting and glob.glob("/var/lib/etcd/kho/member/wal/*.wal") else ""


parties = json.loads(sys.argv[1])
print(json.dumps({
    "boot_id": read("/proc/sys/kernel/random/boot_id"),
    "packages": [name for name in ("kho-tools", "kho-node")
                 if run("dpkg-query", "-Wf", "${db:Status-Status}", name).stdout == "installed"],
    "has_archive": os.path.exists("/usr/lib/kho/FILES"),
    "has_whole_archive": os.path.exists("/usr/lib/kho/VERSION"),
    "is_debian": "ID=debian" in read("/etc/os-release").split(),
    "has_apt": bool(shutil.which("apt-get")),
    "missing_programs": [name for name in PROGRAMS if not shutil.which(name)],
    "keys": [name for name in ("master-key", "backup.keys") if os.path.exists("/etc/kho/" + name)],
    "backup_keys": backup_keys(),
    "roots": {os.path.dirname(path): read(path) for path in glob.glob("/etc/kho/certs/*/ca.pem")},
    "valid_certs": [party["certs"] for party in parties
                    if run("kho", "cert", "show", party["certs"]).returncode == 0],
    "certificates": [read(party["certs"] + "/cert.pem") for party in parties],
    "etcd_certificate": read("/etc/kho/etcd/cert.pem"),
    "etcd_members": etcd_members(),
    "has_copied_etcd": "/kho-etcd" in read("/etc/systemd/system/etcd.service"),
    "has_other_etcd": has_etcd() and not os.path.exists(ETCD_SETTINGS),
    "jobs": enabled_instances("kho-agent"),
    "gateways": enabled_instances("kho-s3"),
    "deleted_access_keys": [key for party in parties for key in deleted_access_keys(party)],
    "nodes": {party["name"]: node_state(party) for party in parties if party["role"] == "node"},
}))
