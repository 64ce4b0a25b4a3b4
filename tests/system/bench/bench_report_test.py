"""kho-bench reports what has happened on a running cluster: lost updates, refused writes, the time
until Ctrl-C, and the cluster as it is. Runs that declare a shared collection cause no alarm."""

import datetime
import html
import json
import os
import re
import signal
import time
from pathlib import Path

import pytest

from harness import BIN, Program, path, run, say

pytestmark = pytest.mark.unsanitized

BENCH = os.path.join(BIN, "kho-bench")
TIMING = ["--warmup", "0", "--interval", "0.2"]
UNIFORM = ["--distribution", "uniform", *TIMING]
LOAD = ["--records", "2000", *UNIFORM]


@pytest.fixture
def cluster(clusters):
    return clusters.local(None)


def bench(cluster, *args, report="report.json"):
    return Program(BENCH, *args, "--cluster", cluster.seeds(), "--certs", cluster.admin, "--json", path(report))


def read_report(name="report.json"):
    report = json.loads(Path(path(name)).read_bytes())
    return report, {row["name"]: row["value"] for row in report["rows"]}


def await_points(running, count, column="rate"):
    """Reads the time series until that many of its lines have a positive value in the column."""
    index = {"rate": 1, "errors": 5}[column]
    for line in running.process.stdout:
        count -= bool(re.match(rb" +\d+\.\d ", line)) and line.split()[index] != b"0"
        if count == 0:
            return
    pytest.fail("the run has ended early: %s" % running.wait(expect=None))


def press_ctrl_c(running):
    """Signals all processes of the command, as a terminal does, and returns its result."""
    pid = running.process.pid
    # The parent comes last, because its clients exit once it has the signal.
    for each in [*map(int, Path("/proc/%d/task/%d/children" % (pid, pid)).read_text().split()), pid]:
        os.kill(each, signal.SIGINT)
    result = running.wait(expect=1)
    assert "\nSummary\n" in result.text and "stopped by SIGINT" in result.text, str(result)
    return result


def test_interrupted_runs_report_lost_updates_and_nothing_else(cluster):
    say("an earlier run updates every record with its first eight calls, and the result is exported")
    running = bench(cluster, "put", *TIMING, "--records", "2000", "--distribution", "sequential", "--batch", "250",
                    "--inflight", "8", "--seconds", "1h", "--audit", "--keep")
    await_points(running, 1)
    press_ctrl_c(running)
    cluster.kho("export", "bench.load", path("original.kho"))

    say("two load machines overwrite the same few records, and neither raises an alarm")
    shared = ["mixed", *UNIFORM, "--records", "20", "--loaded", "--shared", "--clients", "2", "--rate", "200",
              "--seconds", "1h"]
    machines = {name: bench(cluster, *shared, report=name) for name in ("first.json", "second.json")}
    for running in machines.values():
        await_points(running, 5)
    for name, running in machines.items():
        result = press_ctrl_c(running)
        report, rows = read_report(name)
        assert [rows[row] for row in ("errors", "missing", "wrong", "lost", "unfinished")] == [0] * 5, str(result)
        assert "no errors" in result.text and "Unchecked" in result.text and report["settings"]["shared"], str(result)
        assert "Read back  %d of %d sampled writes" % (rows["sampled"], rows["sampled"]) in result.text, str(result)

        say("the summary covers the time until Ctrl-C")
        assert report["interrupted"] and not report["ok"] and rows["seconds"] == report["series"][-1]["time"] < 3600
        assert rows["rate"] * rows["seconds"] == pytest.approx(rows["records"], rel=1e-4) and rows["p999"] > 0, rows

    say("the report describes the cluster, whose collection is audited although this run has no --audit")
    version = run(BENCH, "version").out.decode().split()[1]
    assert report["version"] == version and report["audit"] is True, report
    assert (report["cluster"]["nodes"], report["cluster"]["replicas"], report["cluster"]["versions"]) == (3, 3, [version])
    times = [datetime.datetime.fromisoformat(text) for text in (report["started"], report["series"][0]["at"], report["finished"])]
    assert times == sorted(times) and times[-1] <= datetime.datetime.now(datetime.timezone.utc), times

    say("an import undoes the updates of eight clients, by storing those of the earlier run again")
    running = bench(cluster, "mixed", *LOAD, "--loaded", "--clients", "8", "--rate", "200", "--seconds", "1h")
    await_points(running, 5)
    cluster.kho("import", "bench.load", path("original.kho"), "--no-compare", expect=None)
    result = press_ctrl_c(running)
    assert read_report()[1]["lost"] > 0 and "FAILED" in result.text and "were LOST" in result.text, str(result)


@pytest.mark.slow
def test_wrong_records_and_hanging_calls_are_reported(cluster):
    bench(cluster, "get", *LOAD, "--seconds", "0.1", "--rate", "10", "--keep").wait()

    say("scans start anywhere, so they come across one wrong record")
    cluster.kho("put", "bench.load", "rec:000000001234", "wrong")
    running = bench(cluster, "mixed", *LOAD, "--loaded", "--workload", "e", "--inflight", "2", "--seconds", "1m")
    await_points(running, 1, "errors")
    press_ctrl_c(running)
    assert read_report()[1]["wrong"] > 0

    say("--audit cannot make a run on an unaudited collection look audited")
    result = bench(cluster, "get", *LOAD, "--loaded", "--audit").wait(expect=1)
    assert "kho collection set bench.load --audit on" in result.text and read_report()[0]["audit"] is False, str(result)

    say("a run whose calls hang still ends after Ctrl-C, and does not claim to have checked them")
    running = bench(cluster, "put", *UNIFORM, "--records", "100", "--loaded", "--batch", "1", "--inflight", "1",
                    "--seconds", "1h")
    await_points(running, 1)
    cluster.pause("b", "c")
    result = press_ctrl_c(running)
    for name in "bc":
        cluster.signal(name, signal.SIGCONT)
    rows = read_report()[1]
    assert "no errors" not in result.text and "INCOMPLETE" in result.text and rows["unfinished"] == 1, str(result)
    assert rows["sampled"] > 0 and "Read back  0 of %d sampled writes" % rows["sampled"] in result.text, str(result)


@pytest.mark.slow
def test_closed_loop_reports_a_stall_that_outlasts_the_window(cluster):
    stall_seconds = 3
    running = bench(cluster, "put", *LOAD, "--batch", "1", "--inflight", "1", "--seconds", "1h")
    await_points(running, 1)
    cluster.pause("a", "b", "c")
    assert any(re.match(rb" +\d+\.\d +0 ", line) for line in running.process.stdout), "an interval has no records"

    say("the window ends while the call hangs, and the nodes continue only later")
    running.process.send_signal(signal.SIGINT)
    assert any(b"stopping" in line for line in running.process.stderr)
    time.sleep(stall_seconds)
    for name in "abc":
        cluster.signal(name, signal.SIGCONT)
    running.wait(expect=1)

    report, rows = read_report()
    assert rows["max"] >= stall_seconds * 1e6, "the latencies include the stall: %s" % rows
    assert report["series"][-1]["rate"] == 0, "the rate omits the late call: %s" % report["series"]


@pytest.mark.slow
def test_national_ends_after_a_signal_although_its_calls_hang(cluster):
    running = bench(cluster, "national", "--citizens", "1000000", "--batch", "1", "--inflight", "1", "--keep")
    assert any(b"load.population" in line for line in running.process.stderr)
    cluster.pause("a", "b", "c")
    time.sleep(1)
    running.process.send_signal(signal.SIGINT)
    result = running.wait(expect=1)
    for name in "abc":
        cluster.signal(name, signal.SIGCONT)

    report, rows = read_report()
    assert "stopping;" in result.text and "stopped by SIGINT" in result.text and report["interrupted"], str(result)
    assert rows["load.population.records"] > 0, rows
    assert rows["load.population.failed"] == 0, "the run did not wait for the deadline of its call: %s" % rows


def test_objects_are_checked_and_the_reports_repeat_every_message(cluster):
    objects = ["--objects", "--value", "1100K", "--warmup", "0", "--seconds", "0.1"]
    result = bench(cluster, "put", *objects, "--keep", "--html", path("page.html")).wait()
    report, rows = read_report()
    assert rows["read_back"] == rows["sampled"] > 0, rows

    say("the page and the JSON have what the terminal has shown, up to the cleanup")
    shown = re.findall(r"^kho-bench: .*", result.text, re.M)
    page = Path(path("page.html")).read_text(encoding="utf-8")
    assert shown == report["messages"] == [html.unescape(line) for line in re.findall(r"<p class='message'>(.*)</p>", page)]
    assert "kept the collection" in shown[-1]

    say("the command line sees the same object, and one more byte fails a later run")
    original = cluster.kho("get", "bench.load", "rec:000000000000").out
    assert len(original) == 1100 << 10
    reading = ["get", *objects, "--loaded", "--records", "1"]
    bench(cluster, *reading).wait()
    Path(path("longer")).write_bytes(original + b"x")
    cluster.kho("put", "bench.load", "rec:000000000000", "@" + path("longer"))
    bench(cluster, *reading).wait(expect=1)
    assert any("1 differed" in line for line in read_report()[0]["messages"])


def test_rates_count_only_stored_records(cluster):
    cluster.kho("collection", "create", "bench.load", "--quota", "64K")
    running = bench(cluster, "put", "--loaded", "--first-key", "1", "--batch", "4", "--rate", "2000", "--warmup", "0",
                    "--interval", "0.2", "--seconds", "1h")
    await_points(running, 3, "errors")
    result = press_ctrl_c(running)

    report, rows = read_report()
    stored = len(cluster.kho("ls", "bench.load").out.splitlines())
    assert 0 < rows["records"] <= rows["acknowledged"] <= stored, "only stored records count: %s" % rows
    assert rows["rate.failed"] > 0 and "records/s FAILED" in result.text, str(result)
    assert rows["read_back"] == rows["sampled"] > 0, "the check runs after failures too: %s" % rows
    assert "\n  Read back  " in result.text and "INCOMPLETE" not in result.text, str(result)

    starts = [0] + [point["time"] for point in report["series"]]
    in_series = sum(point["rate"] * (point["time"] - start) for point, start in zip(report["series"], starts))
    assert in_series == pytest.approx(rows["records"], abs=1), "the time series counts the same records"
