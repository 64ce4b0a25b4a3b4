"""The load generator that bench/compare uses for Kafka and BookKeeper reads back a sample, and fails if
the log has lost or changed an acknowledged record. A fake log stands in for them, so nothing is
downloaded. The test is skipped without a JDK."""

import json
import os
import shutil
from pathlib import Path

from harness import Program, check, done, path, say, skip

if not shutil.which("javac"):
    skip("javac is missing; run tests/lib/install-deps --java")

HERE = Path(__file__).resolve().parent
Program("javac", "-J-XX:TieredStopAtLevel=1", "-d", path("classes"), "-sourcepath",
        str(HERE.parents[2] / "bench/peers/java"), str(HERE / "FaultyLog.java")).wait()
Path(path("records")).write_bytes(os.urandom(7 * 316))


def load(fault, expect):
    return Program("java", "-XX:TieredStopAtLevel=1", "-cp", path("classes"), "FaultyLog", path("records")).wait(
        expect, stdin=b"--fault %s --inflight 4 --batch 64 --warmup 0 --seconds 0.1\ndelete\n" % fault)


say("a sound log passes")
rows = json.loads(load(b"none", 0).out.splitlines()[2])
check(0 < rows["read_back"] <= min(rows["stored"], 20000), "a bounded sample was read back: %s" % rows)

for fault, message in ((b"missing", "is missing or differs"), (b"corrupt", "is missing or differs"),
                       (b"truncated", "were acknowledged")):
    say("a log with %s entries fails" % fault.decode())
    result = load(fault, 1)
    check(message in result.text and b"rate" not in result.out, "the check failed: %s" % result)
done()
