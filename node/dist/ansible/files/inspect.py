"""Prints what a machine already has, as JSON, and changes nothing. The argument lists its parties."""

import glob
import hashlib
import json
import os
import pathlib
import subprocess
import sys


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
    return {"disk": disk_state(node["device"], home),
            "device": os.path.realpath(node["device"]),
            "has_data": os.path.exists(home + "/data/node"),
            "has_map": bool(glob.glob(home + "/data/shard-*/map"))}


def access_keys(path):
    """Returns a hash of each key's name and secret."""
    return {hashlib.sha256(" ".join(line.split()).encode()).hexdigest()
            for line in read(path).splitlines() if line.strip()[:1] not in ("", "#")}


def deleted_access_keys(party):
    path = party["certs"] + "/access-keys"
    return [party["name"] + " " + key for key in access_keys(path + ".deployed") - access_keys(path)]


parties = json.loads(sys.argv[1])
print(json.dumps({
    "boot_id": read("/proc/sys/kernel/random/boot_id"),
    "packages": [name for name in ("kho-tools", "kho-node")
                 if run("dpkg-query", "-Wf", "${db:Status-Status}", name).stdout == "installed"],
    "keys": [name for name in ("master-key", "backup.keys") if os.path.exists("/etc/kho/" + name)],
    "roots": {os.path.dirname(path): read(path) for path in glob.glob("/etc/kho/certs/*/ca.pem")},
    "valid_certs": [party["certs"] for party in parties
                    if run("kho", "cert", "show", party["certs"]).returncode == 0],
    "certificates": [read(party["certs"] + "/cert.pem") for party in parties],
    "jobs": enabled_instances("kho-agent"),
    "gateways": enabled_instances("kho-s3"),
    "deleted_access_keys": [key for party in parties for key in deleted_access_keys(party)],
    "nodes": {party["name"]: node_state(party) for party in parties if party["role"] == "node"},
}))
