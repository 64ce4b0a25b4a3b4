"""No writer of old values revives a record whose erasure comes at the worst moment, unless its guard has one of the
bugs in tests/mutation/command_bugs.h (R14.11)."""

import itertools
import os
import signal
from pathlib import Path

import pytest

from harness import BIN, Program, moment, path
from office import KEY_FILE, Office

pytestmark = pytest.mark.unsanitized

citizens = itertools.count()


@pytest.fixture(scope="module")
def office(clusters):
    office = Office(clusters)
    office.keys = KEY_FILE[0], path(KEY_FILE[1])
    office.kho("collection", "create", "elsewhere", "--copy-of", "people")
    return office


def prepare(office, writer, key, is_new):
    """Returns the command that writes the key, which has a tombstone unless it is new."""
    source = "elsewhere" if is_new else "people"
    office.kho("put", source, key, "old")
    if writer != "import":
        office.kho("backup", "create", "backups", source, *office.keys)
    since = moment() if writer == "undo" else None
    office.kho("del", source, key)
    if writer == "undo":
        return "undo", "backups", "people", "--since", since, "--until", moment(), *office.keys, "--yes"
    if writer == "restore":
        return "restore", "backups", source, key, "--as", "people", *office.keys, "--yes"
    Path(path("input.jsonl")).write_text('{"id": "%s"}\n' % key)
    return "import", "people", "input.jsonl"


def revives(office, writer, is_new, stop, mutation):
    citizen = str(next(citizens))
    program = Program(f"{BIN}/kho-mutated", "--dir", office.cluster.dir, "--deadline", "2m",
                      *prepare(office, writer, citizen + "/a", is_new),
                      environment={"KHO_STOP": stop, "KHO_MUTATION": mutation})
    event = os.waitid(os.P_PID, program.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    assert event.si_code == os.CLD_STOPPED, program.wait(expect=None)
    office.civil.erase_groups("people", [citizen], accept_absent=True)
    program.process.send_signal(signal.SIGCONT)
    assert program.wait(expect=None).code in (0, 1, 8)
    return citizen + "/a" in office.people()


@pytest.mark.parametrize("writer, is_new, stop, mutation", (
    ("import", True, "BEFORE_ADMISSION", "ledger_read_once"),
    ("import", True, "AFTER_ADMISSION", "nothing_taken_back"),
    ("restore", True, "BEFORE_ADMISSION", "ledger_read_once"),
    ("restore", True, "AFTER_ADMISSION", "placeholder_omitted"),
    ("restore", False, "AFTER_ADMISSION", "any_tombstone_accepted"),
    ("undo", False, "AFTER_ADMISSION", "any_tombstone_accepted")))
def test_only_a_mutated_guard_revives_a_record(office, writer, is_new, stop, mutation):
    assert not revives(office, writer, is_new, stop, "")
    assert revives(office, writer, is_new, stop, mutation)
