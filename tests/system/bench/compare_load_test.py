"""The load generator that bench/compare uses for all peers fails if a store has lost or changed an
acknowledged record, and measures a pause in full. A fake table stands in for the peers, so nothing is
downloaded. The test is skipped without a JDK."""

import json
import os
import shutil
from pathlib import Path

import pytest

from harness import Program, path, run

pytestmark = pytest.mark.slow

HERE = Path(__file__).resolve().parent
SOURCES = HERE.parents[2] / "bench/peers/java"
PUTS, GETS = "--inflight 4 --batch 64", "--inflight 4 --batch 64 --records 640"


@pytest.fixture(scope="module")
def load():
    """Compiles the fake table, and returns a function that runs the load generator on it."""
    if not shutil.which("javac"):
        pytest.skip("javac is missing; run tests/lib/install-deps --compare")
    Program("javac", "-J-XX:TieredStopAtLevel=1", "-d", path("classes"), "-sourcepath", str(SOURCES),
            str(SOURCES / "Load.java"), str(HERE / "FaultyTable.java")).wait()
    Path(path("records")).write_bytes(os.urandom(7 * 316))
    command = ("java", "-XX:TieredStopAtLevel=1", "-cp", path("classes"), "Load", path("records"), "FaultyTable")
    return lambda fault, options, expect=0: run(
        *command, expect=expect, stdin=f"--fault {fault} {options} --warmup 0 --seconds 0.1\ndelete\n".encode())


def rows_of(result):
    return json.loads(result.out.splitlines()[2])


def test_puts_are_sampled(load):
    rows = rows_of(load("none", PUTS))
    assert 0 < rows["read_back"] <= min(rows["stored"], 4096), "a bounded sample was read back: %s" % rows


def test_gets_write_only_their_records(load):
    rows = rows_of(load("none", GETS))
    assert rows["stored"] == 640 and rows["records"] > 0


def test_pause_counts_from_the_first_attempt_even_beyond_the_window(load):
    # 100 attempts fail. Each takes 1 ms, and is repeated after 2 ms.
    assert rows_of(load("outage", "--retry yes"))["max"] >= 300_000


@pytest.mark.parametrize("fault, options, message", [
    ("missing", PUTS, "is missing or differs"), ("corrupt", PUTS, "is missing or differs"),
    ("missing", GETS, "a record is missing or differs"), ("corrupt", GETS, "a record is missing or differs"),
    ("truncated", PUTS, "were acknowledged"), ("outage", PUTS, "the server is down")])
def test_faulty_store_fails(load, fault, options, message):
    result = load(fault, options, expect=1)
    assert message in result.text and b"rate\"" not in result.out, "the check failed: %s" % result
