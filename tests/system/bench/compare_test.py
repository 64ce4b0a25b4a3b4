"""bench/compare runs all its cases on kho and Redis, writes a report with a result for each, and leaves
no processes or files behind. It fails if Redis loses records or returns other bytes. The test is
skipped without redis-server."""

import json
import os
import shutil
from pathlib import Path

from harness import BIN, Program, check, done, path, say, skip

REDIS = shutil.which("redis-server")
if not REDIS:
    skip("redis-server is missing; run tests/lib/install-deps --compare")

ROOT = Path(__file__).resolve().parents[3]
scratch, report = path("scratch"), Path(path("report"))
os.mkdir(scratch)


def compare(*args, expect=0, **environment):
    result = Program(str(ROOT / "bench/compare"), "--quick", "--no-install", "--build", os.path.dirname(BIN),
                     "--out", str(report), *args,
                     environment=dict(environment, TMPDIR=scratch)).wait(expect, within=280)
    check(os.listdir(scratch) == [], "nothing is left behind")
    for process in Path("/proc").glob("[0-9]*"):
        try:
            check(scratch not in os.readlink(process / "cwd") + (process / "cmdline").read_text(errors="replace"),
                  "process %s has ended" % process.name)
        except OSError:
            pass
    return result


for fault, options in (("evicts records", "--maxmemory 3mb --maxmemory-policy allkeys-random"),
                       ("returns keys as values", "--rename-command GET '' --rename-command ECHO GET")):
    say("a Redis that %s fails the run" % fault)
    wrapper = Path(path("redis-server"))
    wrapper.write_text('#!/bin/sh\nexec %s "$@" %s\n' % (REDIS, options))
    wrapper.chmod(0o755)
    result = compare("--only", "redis", "--cases", "put.512", expect=1,
                     PATH="%s:%s" % (wrapper.parent, os.environ["PATH"]))
    check("were missing or differed" in result.text and not report.exists(), "the check failed: %s" % result)

say("a short run of kho and Redis covers all cases")
results = compare("--only", "kho,redis", "--json").json()
check(results == json.loads((report / "report.json").read_bytes()), "--json prints the report")
check(list(results["systems"]) == ["kho", "redis"], "systems: %s" % list(results["systems"]))
for name, system in results["systems"].items():
    check(len(system["cases"]) == 6, "%s has all cases" % name)
    for case, candidates in system["cases"].items():
        (rows,) = candidates.values()
        for row in ("rate", "p50", "p99", "cpu.nodes", "cpu.client", "memory.rss", "disk"):
            check(rows[row][0] > 0, "%s has %s of %s" % (name, row, case))
        check(case.startswith("get") or rows["read_back"][0] > 0, "%s read back in %s" % (name, case))
check("put.1.fastest" in results["result"], "the report has a result")
page = (report / "index.html").read_text(encoding="utf-8")
check("http://" not in page and "https://" not in page, "the page loads no external resources")
done()
