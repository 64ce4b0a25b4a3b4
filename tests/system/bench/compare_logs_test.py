"""The load generator that bench/compare uses for Kafka and BookKeeper reads back a sample, and fails if
the log has lost or changed an acknowledged record. A fake log stands in for them, so nothing is
downloaded. The test is skipped without a JDK."""

import json
import os
import shutil
from pathlib import Path

import pytest

from harness import Program, path, run

HERE = Path(__file__).resolve().parent


@pytest.fixture(scope="module")
def load():
    """Compiles the fake log, and returns a function that runs the load generator on it."""
    if not shutil.which("javac"):
        pytest.skip("javac is missing; run tests/lib/install-deps --java")
    Program("javac", "-J-XX:TieredStopAtLevel=1", "-d", path("classes"), "-sourcepath",
            str(HERE.parents[2] / "bench/peers/java"), str(HERE / "FaultyLog.java")).wait()
    Path(path("records")).write_bytes(os.urandom(7 * 316))
    command = ("java", "-XX:TieredStopAtLevel=1", "-cp", path("classes"), "FaultyLog", path("records"))
    script = b"--fault %s --inflight 4 --batch 64 --warmup 0 --seconds 0.1\ndelete\n"
    return lambda fault, expect: run(*command, expect=expect, stdin=script % fault)


def test_sound_log_passes(load):
    rows = json.loads(load(b"none", 0).out.splitlines()[2])
    assert 0 < rows["read_back"] <= min(rows["stored"], 20000), "a bounded sample was read back: %s" % rows


@pytest.mark.parametrize("fault, message", [
    (b"missing", "is missing or differs"), (b"corrupt", "is missing or differs"),
    (b"truncated", "were acknowledged")])
def test_faulty_log_fails(load, fault, message):
    result = load(fault, 1)
    assert message in result.text and b"rate" not in result.out, "the check failed: %s" % result
