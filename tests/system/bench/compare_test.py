"""bench/compare runs all its cases on kho and Redis, writes a report with a result for each, and leaves
no processes or files behind. It fails if Redis loses records or returns other bytes. The test is
skipped without redis-server."""

import json
import os
import shutil
from pathlib import Path

import pytest

from harness import BIN, ROOT, Program, path

REDIS = shutil.which("redis-server")
pytestmark = pytest.mark.skipif(
    not REDIS, reason="redis-server is missing; run tests/lib/install-deps --compare")


def compare(*args, expect=0, **environment):
    scratch = path("scratch")
    os.mkdir(scratch)
    result = Program(ROOT + "/bench/compare", "--quick", "--no-install", "--build", os.path.dirname(BIN),
                     "--out", path("report"), *args,
                     environment=dict(environment, TMPDIR=scratch)).wait(expect, within=280)
    assert os.listdir(scratch) == [], "nothing is left behind"
    for process in Path("/proc").glob("[0-9]*"):
        try:
            assert scratch not in os.readlink(process / "cwd") + (process / "cmdline").read_text(errors="replace"), \
                "process %s has ended" % process.name
        except OSError:
            pass
    return result


@pytest.mark.parametrize("options", [
    pytest.param("--maxmemory 3mb --maxmemory-policy allkeys-random", id="evicts records"),
    pytest.param("--rename-command GET '' --rename-command ECHO GET", id="returns keys as values"),
])
def test_faulty_redis_fails_the_run(options):
    wrapper = Path(path("redis-server"))
    wrapper.write_text('#!/bin/sh\nexec %s "$@" %s\n' % (REDIS, options))
    wrapper.chmod(0o755)
    result = compare("--only", "redis", "--cases", "put.512", expect=1,
                     PATH="%s:%s" % (wrapper.parent, os.environ["PATH"]))
    assert "were missing or differed" in result.text and not os.path.exists(path("report")), \
        "the check failed: %s" % result


def test_short_run_of_kho_and_redis_covers_all_cases():
    report = Path(path("report"))
    results = compare("--only", "kho,redis", "--json").json()
    assert results == json.loads((report / "report.json").read_bytes()), "--json prints the report"
    assert list(results["systems"]) == ["kho", "redis"], "systems: %s" % list(results["systems"])
    for name, system in results["systems"].items():
        assert len(system["cases"]) == 6, "%s has all cases" % name
        for case, candidates in system["cases"].items():
            (rows,) = candidates.values()
            for row in ("rate", "p50", "p99", "cpu.nodes", "cpu.client", "memory.rss", "disk"):
                assert rows[row][0] > 0, "%s has %s of %s" % (name, row, case)
            assert case.startswith("get") or rows["read_back"][0] > 0, "%s read back in %s" % (name, case)
    assert "put.1.fastest" in results["result"], "the report has a result"
    page = (report / "index.html").read_text(encoding="utf-8")
    assert "http://" not in page and "https://" not in page, "the page loads no external resources"
