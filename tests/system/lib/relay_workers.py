"""Starts and examines the workers of a host relay. They are clients of the Python binding."""

import contextlib
import os
import re
import socket
import subprocess
import sys
from pathlib import Path

import pytest

import raw_objects
from harness import KHO, run, start_subprocess


def program(code, before=""):
    """Returns a command that runs `before`, connects `client`, and runs `code`."""
    return sys.executable, "-c", f"import kho, os, signal\n{before}\nclient = kho.connect(deadline_ms=60000)\n" + code


def relay_of(client):
    return client.counters()["relay.pid"]


def has_fallen_back(client):
    counters = client.counters()
    assert ("relay.pid" in counters) != counters["relay.not_shared"]
    return counters["relay.not_shared"] == 1


def start_worker(before="", wrapper=()):
    """Starts a worker that lives until the test ends, and returns its relay's pid."""
    code = "print(client.counters()['relay.pid'], flush=True)\nsignal.pause()"
    worker = start_subprocess([*wrapper, *program(code, before)], stdout=subprocess.PIPE)
    with worker.stdout:
        return int(worker.stdout.readline())


def error_of(call, *args, **options):
    with pytest.raises(raw_objects.binding().Error) as raised:
        call(*args, **options)
    return raised.value


def socket_name(pid):
    """Returns the abstract address on which a relay listens."""
    targets = set()
    for fd in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # The relay closes other descriptors meanwhile.
            targets.add(os.readlink(fd))
    rows = (line.split() for line in Path(f"/proc/{pid}/net/unix").read_text().splitlines())
    name, = {row[7] for row in rows if f"socket:[{row[6]}]" in targets and row[7:]}
    return "\0" + name[1:]


def is_free(name):
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as probe:
        return probe.connect_ex(name) != 0


def install_other_release(source, target):
    """Replaces `target` as a package does, with a copy of `source` that has another release's number."""
    series = re.search(rb"\d+\.\d+\.", run(KHO, "--version").out)[0]
    content = Path(source).read_bytes()
    assert series in content
    new = Path(f"{target}.new")
    new.write_bytes(content.replace(series, b"9" + series[1:]))
    new.chmod(0o755)
    new.rename(target)
