"""The playbooks suit ansible-core 2.19, which Debian 13 has. Unlike that of the other tests, it rejects a condition that is
not a boolean, and turns an empty template into None. No command runs: pretended_action.py responds to the tasks."""

import json
import os
import shutil
from pathlib import Path

import pytest

from harness import ROOT, path, run

BOOKS = Path(ROOT, "node/dist/ansible")
PLAYBOOK = os.environ.get("KHO_TOOLS", ROOT + "/build-tools") + "/python/bin/ansible-playbook"
pytestmark = [pytest.mark.slow, pytest.mark.unsanitized, pytest.mark.timeout(1200),
              pytest.mark.skipif(not os.path.exists(PLAYBOOK), reason="it needs tests/lib/install-deps --full")]

SERVERS = {f"srv{i}": {"ansible_host": f"127.0.0.{i}", "kho_zone": f"z{i}", "kho_disks": {1: "/dev/absent"}} for i in (1, 2, 3)}
INVENTORY = {
    "all": {"vars": {"kho_admin": "lan", "kho_packages": ".", "kho_memory": "1G", "kho_shards": 1}},
    "servers": {"hosts": SERVERS},
    "etcd": {"hosts": dict.fromkeys(SERVERS)},
    "agents": {"hosts": {"ops": {"kho_jobs": ["repair"]},
                         "vault": {"kho_jobs": ["backup", "audit"], "kho_offsite": {"to": "far:copies", "lock_days": 90}}}},
}


@pytest.fixture(autouse=True)
def admins_directory():
    shutil.copytree(BOOKS / "example", path(), dirs_exist_ok=True)
    Path(path("inventory.yml")).write_text(json.dumps(INVENTORY))
    Path(path("offsite.conf")).write_text("[encrypted]\n")

    os.makedirs(path("pki/etcd"))
    for name in "kho-1-linux-x86_64.tar.gz", "etcd", "rclone", "pki/ca.pem", "pki/etcd/ca.pem":
        Path(path(name)).write_text("anything")

    os.mkdir(path("actions"))
    for action in "command", "copy", "file", "shell", "systemd", "template", "user":
        shutil.copy(Path(__file__).with_name("pretended_action.py"), path(f"actions/{action}.py"))


@pytest.mark.parametrize("book, last_task", [
    ("site.yml", "Show the status"),
    ("upgrade.yml", "Remove the unpacked files"),
    ("policy.yml", "Show what has changed"),
    ("rescue.yml", "Install the key of the backups"),
])
def test_a_playbook_runs_to_its_end(book, last_task):
    # Without ssh, an action that has no stand-in fails instead of changing a machine.
    environment = {"HOME": path(), "LC_ALL": "C.UTF-8", "ANSIBLE_ACTION_PLUGINS": path("actions"),
                   "ANSIBLE_SSH_EXECUTABLE": shutil.which("false")}
    result = run(PLAYBOOK, str(BOOKS / book), "-e", "etcd_crl='echo /dev/null'", environment=environment, within=1100)
    assert f"TASK [{last_task}]" in result.text
