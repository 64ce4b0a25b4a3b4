"""No writer of old values revives a record whose erasure comes at the worst moment, unless its guard has one of the
bugs in tests/mutation/command_bugs.h (R14.11). Nor does a legal hold keep such a record (R14.7)."""

import itertools
import os
import signal
from pathlib import Path

import pytest

from harness import BIN, KHO, Program, moment, path, run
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


def stopped(office, words, stop, mutation=""):
    """Runs a command up to the moment `stop`."""
    program = Program(f"{BIN}/kho-mutated", "--dir", office.cluster.dir, "--deadline", "2m", *words,
                      environment={"KHO_STOP": stop, "KHO_MUTATION": mutation})
    event = os.waitid(os.P_PID, program.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
    assert event.si_code == os.CLD_STOPPED, program.wait(expect=None)
    return program


def revives(office, writer, is_new, stop, mutation):
    citizen = str(next(citizens))
    program = stopped(office, prepare(office, writer, citizen + "/a", is_new), stop, mutation)
    office.civil.erase_groups("people", [citizen], accept_absent=True)
    program.process.send_signal(signal.SIGCONT)
    assert program.wait(expect=None).code in (0, 1, 8)
    return citizen + "/a" in office.people()


@pytest.mark.slow
@pytest.mark.parametrize("writer, is_new, stop, mutation", (
    ("import", True, "BEFORE_ADMISSION", "ledger_read_once"),
    ("import", True, "AFTER_ADMISSION", "placeholder_omitted"),
    ("restore", True, "BEFORE_ADMISSION", "ledger_read_once"),
    ("restore", True, "AFTER_ADMISSION", "placeholder_omitted"),
    ("restore", False, "AFTER_ADMISSION", "any_tombstone_accepted"),
    ("undo", False, "AFTER_ADMISSION", "any_tombstone_accepted")))
def test_only_a_mutated_guard_revives_a_record(office, writer, is_new, stop, mutation):
    assert not revives(office, writer, is_new, stop, "")
    assert revives(office, writer, is_new, stop, mutation)


@pytest.mark.parametrize("options", ((), ("--reinstate",)))
def test_an_import_never_stores_a_new_key_after_the_erasure_of_its_group(office, options):
    """It would not help to delete the key afterwards, because the import may be killed first."""
    citizen = str(next(citizens))
    program = stopped(office, (*prepare(office, "import", citizen + "/a", True), *options), "AFTER_ADMISSION")
    office.civil.erase_groups("people", [citizen], accept_absent=True)
    program.process.send_signal(signal.SIGCONT)
    assert citizen + "/a is left out" in program.wait(expect=8).text
    office.collect()
    answer = run(KHO, "audit", "who", "audit", "people", citizen + "/a", "--json").json()
    assert not any("wrote" in row["actions"] for row in answer["accesses"] if row["collection"] == "people")


@pytest.mark.parametrize("stop, whole", (("AFTER_COPY", False), ("BEFORE_SEAL", False), ("BEFORE_SEAL", True)))
def test_a_hold_fails_if_its_record_is_erased_before_the_seal(office, stop, whole):
    erased, other = str(next(citizens)), str(next(citizens))
    office.civil.put_batch("people", {erased + "/a": "old", other + "/a": "old"})
    before = office.kho("cluster", "map", "--json").json()["collections"]
    program = stopped(office, ("hold", "add", "case", "people", *(() if whole else ("--group", erased, other))), stop)
    office.civil.erase_groups("people", [erased])
    program.process.send_signal(signal.SIGCONT)
    assert "were erased while they were copied" in " ".join(program.wait(expect=6).text.split())
    assert office.kho("cluster", "map", "--json").json()["collections"] == before, "not even the trash has the copy"


def test_a_hold_ignores_the_erasure_of_other_records(office):
    erased, held = str(next(citizens)), str(next(citizens))
    office.civil.put_batch("people", {erased + "/a": "old", held + "/a": "old"})
    program = stopped(office, ("hold", "add", "case", "people", "--group", held), "BEFORE_SEAL")
    office.civil.erase_groups("people", [erased])
    program.process.send_signal(signal.SIGCONT)
    assert "holds 1 record" in program.wait().text
