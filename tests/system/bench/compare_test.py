"""bench/compare runs all its cases on kho and PostgreSQL, writes a report with a result for each, and
leaves no processes or files behind. It fails if Redis loses records or returns other bytes. The tests
are skipped without these servers, libpq or Maven."""

import json
import os
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from harness import BIN, ROOT, Program, path

REDIS = shutil.which("redis-server")
DATABASES = Path(os.environ.get("KHO_TOOLS") or ROOT + "/build-tools", "databases")
pytestmark = [pytest.mark.slow, pytest.mark.skipif(
    not (REDIS and shutil.which("mvn") and DATABASES.exists() and shutil.which("pg_config")),
    reason="a peer is missing; run tests/lib/install-deps --compare")]


@pytest.fixture(scope="session", autouse=True)
def downloaded():
    """Maven may download the client. The scope makes it run before this file leaves the machine's network."""
    with tempfile.TemporaryDirectory() as target:
        subprocess.run(["mvn", "--batch-mode", "--quiet", "--file", ROOT + "/bench/peers/java/pom.xml",
                        "--activate-profiles", "redis", "-Dkho.target=" + target, "dependency:copy-dependencies"], check=True)


def compare(*args, matched=False, expect=0, **environment):
    # PostgreSQL's user cannot enter the test's own directory.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as scratch:
        os.chmod(scratch, 0o711)
        mode = ["--matched", "--rounds", "1", "--seconds", "1", "--jvm-warmup", "0"] if matched else ["--quick"]
        result = Program(ROOT + "/bench/compare", "--no-install", "--build", os.path.dirname(BIN), *mode,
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


@pytest.mark.parametrize("options, message", [
    pytest.param("--rename-command DBSIZE '' --rename-command LASTSAVE DBSIZE", "were acknowledged", id="miscounts"),
    pytest.param("--rename-command GET '' --rename-command ECHO GET", "is missing or differs", id="returns keys as values"),
])
def test_faulty_redis_fails_the_run(options, message):
    wrapper = Path(path("redis-server"))
    wrapper.write_text('#!/bin/sh\nexec %s "$@" %s\n' % (REDIS, options))
    wrapper.chmod(0o755)
    result = compare("--only", "redis", "--cases", "put.64", expect=1,
                     PATH="%s:%s" % (wrapper.parent, os.environ["PATH"]))
    assert message in result.text and not os.path.exists(path("report")), "the check failed: %s" % result


def test_failed_peer_leaves_the_results_of_the_others():
    wrapper = Path(path("broken", "mvn"))
    wrapper.parent.mkdir()
    wrapper.symlink_to("/bin/false")
    result = compare("--only", "kho,redis", "--cases", "put.1", "--out", path("partial"), expect=1,
                     PATH="%s:%s" % (wrapper.parent, os.environ["PATH"]))
    saved = json.loads(Path(path("partial", "report.json")).read_bytes())
    assert saved["systems"]["kho"]["cases"] and saved["failures"] == ["Redis, start and warm-up"], str(result)
    assert "these steps failed: Redis" in Path(path("partial", "index.html")).read_text(encoding="utf-8")


def test_short_run_of_kho_and_postgresql_covers_all_cases():
    report = Path(path("report"))
    # A variable that names a real server must have no effect.
    results = compare("--only", "kho-secured,postgresql", "--json", PGHOSTADDR="127.0.0.9").json()
    assert results == json.loads((report / "report.json").read_bytes()), "--json prints the report"
    cases = ["put.1", "put.64", "conditional.64", "get.64", "put.saturated", "kill.replica"]
    assert {name: list(system["cases"]) for name, system in results["systems"].items()} == {
        "kho-secured": cases, "postgresql": cases + ["kill.leader"]}
    for name, system in results["systems"].items():
        for case, candidates in system["cases"].items():
            for rows in candidates.values():
                for row in ("rate", "p50", "p99", "max", *(() if case.startswith("kill") else ("disk",))):
                    assert rows[row][0] > 0, "%s has %s of %s" % (name, row, case)
                assert case.startswith("kill") or {"cpu.nodes", "cpu.client"} <= set(rows)
                assert case.startswith("get") or rows["read_back"][0] > 0, "%s read back in %s" % (name, case)
    page = (report / "index.html").read_text(encoding="utf-8")
    assert "src=" not in page and 'href="http' not in page, "the page loads no external resources"


def test_matched_run_writes_after_workers_have_read_a_larger_table():
    cases = compare("--cases", "get.workers,get.relay,put", "--seconds", "0.1", "--json", matched=True).json()["cases"]
    for peer in "PostgreSQL", "Valkey":
        assert [row["peers"][peer]["setup"].startswith("32 threads") for row in cases.values()] == [True, True, False]


def test_matched_run_overwrites_and_reads_over_tls():
    cases = compare("--cases", "overwrite,get", "--json", matched=True).json()["cases"]
    assert cases == json.loads(Path(path("report", "matched.json")).read_bytes())["cases"]
    assert list(cases) == ["overwrite", "get"]
    assert all(row["rounds"] == [row["kho"]] and row["kho"] > 0 for row in cases.values()), str(cases)

    peers = [peer for row in cases.values() for peer in row["peers"].values()]
    assert [len(peer["probes"]) for peer in peers] == [2, 1, 6, 2]
    for peer in peers:
        finalists = list(peer["probes"])[:2]
        assert list(peer["probes"].values()) == sorted(peer["probes"].values(), reverse=True)
        assert list(peer["rounds"]) == finalists
        assert [peer["rate"]] == peer["rounds"][peer["options"]] == max(peer["rounds"][options] for options in finalists)


def test_matched_run_ends_after_the_round_that_exceeds_its_minutes():
    report = compare("--cases", "overwrite.skewed,put.alone", "--rounds", "3", "--minutes", "0.01", "--seconds", "0.5", "--json",
                     matched=True).json()
    assert report["rounds"] == 1 and list(report["versions"]) == ["PostgreSQL", "Valkey"]
    assert [len(row["rounds"]) for row in report["cases"].values()] == [1, 1]
    assert len(report["cases"]["put.alone"]["peers"]["PostgreSQL"]["probes"]) == 3
