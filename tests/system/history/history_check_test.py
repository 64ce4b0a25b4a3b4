"""kho-history-check accepts a linearizable history, detects each violation that is inserted into
it, and rejects files that are not histories. A test that fails keeps its history."""

import os
import re
import shutil
import struct
from pathlib import Path

import pytest

from harness import BIN, ROOT, path, run

CHECK = os.path.join(BIN, "kho-history-check")
PUT, DEL, APPEND, GET, STAT, LIST = 1, 2, 3, 4, 5, 6
BEGUN, DONE, REFUSED, IN_DOUBT, WRONG = range(5)
ENOTFOUND, EDAMAGED = -1001, -1005
MS = 1000000


class History:
    """Builds a history in the format of history_file.h. Times are in milliseconds."""

    def __init__(self):
        self.lines, self.ops = [], 0

    def line(self, op, at, verb, outcome, key, value=0, version=0, status=0):
        # A fake content hash is enough, as long as the value determines it.
        self.lines.append(struct.pack(
            "<QQQQQIiIBBBB24s", op, at * MS, 0 if verb == STAT and outcome else value, value * 7919,
            version, 1 if version else 0, status, 1, verb, outcome, len(key), 0, key))

    def begin(self, at, verb, key, value=0):
        self.ops += 1
        self.line(self.ops, at, verb, BEGUN, key, value)
        return self.ops

    def op(self, started, ended, verb, key, value=0, version=0, outcome=DONE, end_key=None):
        read = verb >= GET
        op = self.begin(started, verb, key, 0 if read else value)
        status = ENOTFOUND if read and outcome == DONE and value == 0 else 0
        self.line(op, ended, verb, outcome, end_key or key, value, version, status)
        return op

    def end(self, op, ended, verb, key, outcome, value=0, version=0):
        self.line(op, ended, verb, outcome, key, value, version)

    def damaged(self, started, ended, key):
        self.line(self.begin(started, GET, key), ended, GET, REFUSED, key, status=EDAMAGED)

    def write(self, name="h"):
        with open(path(name), "wb") as file:
            file.write(b"khoH" + struct.pack("<I", 1) + b"".join(self.lines))
        return path(name)


def valid_history():
    """Returns a valid history with two keys, appends, a write in doubt that takes effect later, and
    one that never does."""
    h = History()
    h.op(10, 20, PUT, b"a", 1, 100)
    h.op(12, 30, GET, b"a", 1, 100)
    h.op(31, 32, STAT, b"a", 1, 100)
    h.op(40, 60, PUT, b"a", 2, 200)
    h.op(41, 59, GET, b"a", 1, 100)
    h.op(42, 59, GET, b"a", 2, 200)
    h.op(70, 80, DEL, b"a", 0, 300)
    h.op(81, 82, GET, b"a")
    doubt = h.begin(90, PUT, b"a", 3)
    h.end(doubt, 95, PUT, b"a", IN_DOUBT, 3)
    h.op(96, 97, GET, b"a")
    h.op(100, 110, GET, b"a", 3, 400)
    h.end(doubt, 120, PUT, b"a", DONE, 3, 400)
    h.begin(130, PUT, b"a", 4)
    h.op(10, 20, PUT, b"b", 5, 100)
    h.op(21, 22, PUT, b"b", 6, 0, REFUSED)
    h.op(25, 26, GET, b"b", 5, 100)
    h.op(10, 20, APPEND, b"", 7, 100, DONE, b"0123456789abcdef")
    h.op(30, 40, GET, b"0123456789abcdef", 7, 100)
    h.begin(30, APPEND, b"", 8)
    h.op(50, 60, LIST, b"fedcba9876543210", 8, 150)
    h.op(500, 501, GET, b"a", 3, 400)
    h.damaged(131, 135, b"a")
    return h


def run_checker(h, code, *args):
    ended = run(CHECK, "--json", *args, h.write(), expect=None)
    os.unlink(path("h"))
    assert ended.code == code, "expected exit code %d: %s" % (code, ended)
    return ended


def test_a_valid_history_passes():
    totals = run_checker(valid_history(), 0, "--read-back").json()
    assert totals["operations"] == 21 and totals["keys"] == 4 == totals["keys_judged"]
    assert totals["damaged"] == 1 and totals["failed_reads"] == 1
    assert totals["violations"] == 0 == totals["gave_up"]
    assert totals["acknowledged"] == 6 and totals["refused"] == 1 and totals["in_doubt"] == 2
    assert totals["read_back"] == 3


def test_the_histories_of_two_processes_are_merged():
    one, two = History(), History()
    one.op(10, 20, PUT, b"k", 1 << 40, 100)
    two.op(30, 40, GET, b"k", 1 << 40, 100)
    ended = run(CHECK, one.write("one"), two.write("two"))
    ended = run(CHECK, path("two"), expect=1)
    assert "no write of this key" in ended.text, str(ended)


FAULTS = {
    "an acknowledged record is gone": lambda h: h.op(200, 210, GET, b"b"),
    "an appended record is gone": lambda h: h.op(200, 210, GET, b"0123456789abcdef"),
    "an older value comes back": lambda h: h.op(200, 210, GET, b"a", 2, 200),
    "a deleted record comes back": lambda h: h.op(83, 84, GET, b"a", 2, 200),
    "a stat is stale": lambda h: h.op(200, 210, STAT, b"a", 1, 100),
    "a listing leaves a record out": lambda h: h.op(200, 210, LIST, b"b"),
    "a value that no client wrote": lambda h: h.op(200, 210, GET, b"b", 99, 500),
    "a value of another key": lambda h: h.op(200, 210, GET, b"b", 3, 500),
    "bytes that are not a valid value": lambda h: h.op(200, 210, GET, b"b", 0, 0, WRONG),
    "a value before it was written": lambda h: h.op(5, 6, GET, b"b", 5, 100),
    "a write that was refused": lambda h: h.op(200, 210, GET, b"b", 6, 200),
    "a version that goes back": lambda h: h.op(200, 210, PUT, b"b", 10, 50),
    "one version with two values": lambda h: h.op(15, 210, PUT, b"b", 10, 100),
    "a new and then an old value, while a write is in flight": lambda h: (
        h.op(200, 290, PUT, b"b", 10, 150), h.op(210, 220, GET, b"b", 10, 150),
        h.op(230, 240, GET, b"b", 5, 100)),
    "a new and then an old value, with a write in doubt": lambda h: (
        h.begin(200, PUT, b"b", 10), h.op(210, 220, GET, b"b", 10, 150),
        h.op(230, 240, GET, b"b", 5, 150)),
    "a damaged read after every write has completed": lambda h: h.damaged(200, 210, b"b"),
    "an append without a key": lambda h: h.op(200, 210, APPEND, b"", 11, 100),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_a_violation_is_detected(fault):
    history = valid_history()
    FAULTS[fault](history)
    ended = run_checker(history, 1)
    assert "VIOLATION" in ended.text and ended.json()["violations"] >= 1, str(ended)


def test_a_stale_read_is_detected_at_each_position_of_a_long_history():
    found = 0
    for broken in range(0, 60):
        h = History()
        for number in range(1, 61):
            at = number * 100
            h.op(at, at + 80, PUT, b"k", number, number)
            h.op(at + 10, at + 130, PUT, b"k", 1000 + number, 0, IN_DOUBT)
            h.op(at + 85, at + 95, GET, b"k",
                 number if number - 1 != broken or broken == 0 else number - 1, 0)
        found += run_checker(h, 1 if broken else 0).code
    assert found == 59, "found %d" % found


def test_a_key_that_was_never_read_back_is_reported():
    h = valid_history()
    h.op(600, 610, PUT, b"c", 20, 100)
    run_checker(h, 0)
    assert "not read back" in run_checker(h, 1, "--read-back").text, "the missing read is reported"


@pytest.mark.slow
def test_a_search_that_exceeds_its_limit_does_not_pass():
    h = History()
    for number in range(1, 17000):  # The checker searches at most 16,384 operations per key.
        h.op(number * 10, number * 10 + 5, PUT, b"k", number, number)
    ended = run_checker(h, 3)
    assert ended.json()["gave_up"] == 1 and ended.json()["keys_judged"] == 0, str(ended)


@pytest.mark.parametrize("content", [
    pytest.param(b"", id="empty"),
    pytest.param(b"khoH", id="short header"),
    pytest.param(b"khoX" + bytes(84), id="wrong magic"),
    pytest.param(b"khoH" + struct.pack("<I", 2) + bytes(80), id="unknown version"),
    pytest.param(b"khoH" + struct.pack("<I", 1) + bytes(80), id="invalid line")])
def test_a_file_that_is_not_a_history_is_rejected(content):
    with open(path("h"), "wb") as file:
        file.write(content)
    run(CHECK, path("h"), expect=2)


def test_invalid_arguments_are_rejected():
    valid_history().write()
    run(CHECK, path("absent"), expect=2)
    run(CHECK, expect=2)
    run(CHECK, "--odd", path("h"), expect=2)


def test_the_partial_last_line_of_a_killed_client_is_ignored():
    content = valid_history()
    content.write()
    with open(path("h"), "ab") as file:
        file.write(bytes(79))
    assert run(CHECK, "--json", path("h")).json()["operations"] == 21, "the partial line is ignored"


FAILING_TEST = """
import os, shutil
from harness import history_path, run
from history import CHECK

def test_fails():
    run(CHECK, shutil.copy(os.environ["HISTORY"], history_path(1)))
"""


def test_a_history_outlasts_the_sandbox_of_a_failed_test():
    history = valid_history()
    FAULTS["an acknowledged record is gone"](history)
    Path(path("failing_test.py")).write_text(FAILING_TEST)
    report = run(ROOT + "/tests/system/run", "-p", "conftest", "-p", "no:cacheprovider", path("failing_test.py"), expect=1,
                 environment={"PYTHONPATH": ROOT + "/tests", "HISTORY": history.write()}).text

    kept = Path(re.search(r"kept histories -+\n(.*)", report).group(1))
    try:
        assert kept.read_bytes() == Path(path("h")).read_bytes()
    finally:
        shutil.rmtree(kept.parent)
