"""The scripts of the playbooks run on the Python of a server or of Ansible, and not on that of the tests."""

import functools
import os
import subprocess
import sys

import pytest

SYSTEM_PYTHON = "/usr/bin/python3" if os.path.exists("/usr/bin/python3") else sys.executable


@functools.lru_cache
def has_module(name):
    return subprocess.run([SYSTEM_PYTHON, "-c", "import " + name], stderr=subprocess.DEVNULL, check=False).returncode == 0


def need_cryptography():
    if not has_module("cryptography"):
        pytest.skip("the system's Python lacks cryptography; run tests/lib/install-deps --ci")
