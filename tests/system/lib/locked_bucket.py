"""A MinIO server with the bucket of node/doc/backup.md, and the playbook's program that copies to it."""

import os
import re
import shutil
import subprocess
import textwrap
from pathlib import Path

import pytest

from guide import GUIDES, blocks
from harness import ROOT, path, run, start_subprocess, wait_for
from members import free_ports
from system_python import SYSTEM_PYTHON

TOOLS = os.environ.get("KHO_TOOLS", ROOT + "/build-tools") + "/minio/bin"
PROGRAM = ROOT + "/node/dist/ansible/files/offsite.py"
BUCKET = "locked:kho-offsite"


def start():
    """Creates the bucket with the guide's commands, and points rclone and mc at it. Both use the server's root
    account, so only the lock protects the objects."""
    if not shutil.which("rclone") or not os.path.exists(TOOLS + "/minio"):
        pytest.skip("rclone or MinIO is missing; install micromamba, and run tests/lib/install-deps --ci")
    address, console = ("127.0.0.1:%d" % port for port in free_ports(2))
    settings = re.search(r"```ini\n(.*?)```", Path(GUIDES, "backup.md").read_text(encoding="utf-8"), re.S)[1]
    settings = textwrap.dedent(settings).replace("PASSWORD", "A" * 64)
    Path(path("offsite.conf")).write_text(re.sub("https://.*", "http://" + address, settings))
    os.environ.update(PATH=TOOLS + os.pathsep + os.environ["PATH"], HOME=path(), RCLONE_CONFIG=path("offsite.conf"),
                      MC_HOST_store="http://ACCESS_KEY:SECRET_KEY@" + address, MINIO_UPDATE="off", MINIO_BROWSER="off",
                      MINIO_ROOT_USER="ACCESS_KEY", MINIO_ROOT_PASSWORD="SECRET_KEY")
    start_subprocess(["minio", "server", "minio", "--address", address, "--console-address", console], stdout=subprocess.DEVNULL)
    wait_for("MinIO serves", lambda: run("mc", "ls", "store", expect=None, within=180).code == 0, 180)
    run("bash", "-ec", blocks("backup.md", "Ask for a bucket")[0], within=180)


def offsite(*args, **options):
    return run(SYSTEM_PYTHON, PROGRAM, *args, within=180, **options).text
