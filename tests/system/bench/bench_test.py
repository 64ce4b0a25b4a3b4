"""Every kho-bench workload, run at a tiny size on its own three nodes, succeeds, reports its
results and leaves nothing behind."""

import json
import os
import re
from pathlib import Path

import pytest

from harness import BIN, KHO, Program, path, run, start_subprocess, wait_for

BENCH = os.path.join(BIN, "kho-bench")
# A shorter run could complete no record if the disk stalls for half a second.
COMMON = ["--local", "3", "--seconds", "1.5", "--warmup", "0.1"]
SPEED = ["rate", "bandwidth", "p50", "p99", "p999", "max", "cpu.nodes", "cpu.client", "cpu.total"]
MUST_BE_ZERO = ["errors", "missing", "wrong", "lost", "rate.failed", "unfinished"]


@pytest.fixture(autouse=True)
def temporary_directory(sandbox):
    os.environ["TMPDIR"] = path("tmp")
    os.mkdir(path("tmp"))


def load(*args):
    report = path("report.json")
    result = run(BENCH, *args, *COMMON, "--interval", "0.5", "--json", report, within=120)
    with open(report, encoding="utf-8") as file:
        root = json.load(file)
    assert root["ok"] is True, "the run succeeded: %s" % root
    assert not os.listdir(path("tmp")), "nothing is left behind: %s" % os.listdir(path("tmp"))
    rows = {row["name"]: row["value"] for row in root["rows"]}
    for name in SPEED:
        assert rows.get(name, 0) > 0, "%s is positive in %s" % (name, rows)
    for name in MUST_BE_ZERO:
        assert rows.get(name) == 0, "%s is zero in %s" % (name, rows)
    assert rows["p50"] <= rows["p99"] <= rows["p999"] <= rows["max"], \
        "the percentiles are in ascending order: %s" % rows
    times = [0] + [point["time"] for point in root["series"]]
    records = sum(point["rate"] * (point["time"] - start)
                  for point, start in zip(root["series"], times))
    assert times[-1] == 1.5 and abs(records - rows["records"]) <= 0.01 * records, \
        "the time series covers the records of all clients: %s" % root
    text = result.out.decode()
    assert (text.startswith("Measuring ") and "3 new nodes" in text and "\nSummary\n" in text and
            len(re.findall(r"^ +\d\.\d ", text, re.M)) == len(root["series"])), \
        "the text has a heading, a line per interval and a summary: %s" % result
    return rows


@pytest.mark.slow
def test_puts_continue_after_a_node_is_killed():
    def running_nodes():
        directories = list(Path(path("tmp")).glob("*/c/data"))
        status = directories and run(KHO, "--dir", str(directories[0].parents[1]), "local", "status", "--json", expect=None)
        return status and [node["name"] for node in status.json().get("nodes", []) if node["pid"]]

    bench = Program(BENCH, "put", "--kill", "--batch", "1", "--inflight", "1", "--warmup", "3", "--seconds", "2",
                    "--json", path("kill.json"))
    wait_for("all nodes run", lambda: running_nodes() == ["a", "b", "c"])
    wait_for("node c is killed", lambda: running_nodes() == ["a", "b"])
    bench.wait(within=120)
    report = json.loads(Path(path("kill.json")).read_bytes())
    assert report["ok"] and report["series"][-1]["rate"] > 0, "two nodes serve the puts: %s" % report


@pytest.mark.slow
def test_local_nodes_have_room_for_the_audit_entries_of_a_national_run():
    def limits():
        directories = list(Path(path("tmp")).glob("*/c/data"))
        status = directories and run(KHO, "--dir", str(directories[0].parents[1]), "status", "--json", "--no-probe", expect=None)
        return status and [node["stats"]["audit_limit_bytes"] for node in status.json().get("nodes", []) if node.get("stats")]

    bench = start_subprocess([BENCH, "put", "--batch", "1", "--rate", "10", "--seconds", "10m"])
    try:
        assert min(wait_for("a node responds", limits)) > 100_000_000 * 110
    finally:
        bench.terminate()
        bench.wait()


@pytest.mark.slow
def test_kill_spares_a_running_cluster():
    assert "never kills a node of a running cluster" in run(BENCH, "put", "--kill", "--cluster", "127.0.0.1:1", expect=2).text


@pytest.mark.slow
def test_put_reads_acknowledged_records_back():
    rows = load("put")
    assert rows["read_back"] > 0, "acknowledged records were read back: %s" % rows


@pytest.mark.slow
def test_busy_machine_causes_a_warning():
    for _ in range(os.cpu_count()):
        start_subprocess(["sh", "-c", "while :; do :; done"])
    result = run(BENCH, "put", "--rate", "100", "--batch", "1", *COMMON, "--html", path("page.html"), within=120)
    assert "of the processor" in result.text and "of the processor" in Path(path("page.html")).read_text(encoding="utf-8")


@pytest.mark.slow
def test_get_loads_its_records_first():
    rows = load("get", "--records", "5000")
    assert rows["preload.rate"] > 0, "records were loaded first: %s" % rows


@pytest.mark.slow
def test_scans_have_rows_of_their_own():
    rows = load("mixed", "--workload", "e", "--records", "2000", "--inflight", "8")
    assert rows["scan.rate"] > 0 and rows["scan.p50"] > 0, "scans have rows of their own: %s" % rows


@pytest.mark.parametrize("command", [
    "put --batch 1 --inflight 64 --records 500 --value 100..2000",
    "put --conditional --batch 16 --records 500",
    "put --records 1000 --distribution skewed --batch 64",
    "put --objects --value 3M --incompressible",
    "get --objects --value 100..3M --records 8 --clients 2 --interface relay",
    "append --batch 16 --incompressible",
    "append --batch 1 --pack 64",
    "get --records 1000 --distribution skewed",
    "get --records 1000 --batch 1 --inflight 64",
    "get --records 1000 --distribution latest --clients 2",
    *("mixed --workload %s --records 2000" % letter for letter in "abcdf"),
    "mixed --workload f --records 300 --batch 4 --clients 3",
])
@pytest.mark.slow
def test_workload_succeeds_and_reports_its_results(command):
    load(*command.split())


@pytest.mark.slow
def test_churn_measures_membership_changes_under_load():
    report = path("churn.json")
    result = run(BENCH, "churn", "--records", "2000", "--rate", "200", "--seconds", "1",
                 "--outage", "1", "--check", "--json", report, expect=None, within=240)
    with open(report, encoding="utf-8") as file:
        root = json.load(file)
    assert root["ok"] is True, "the run succeeded: %s" % root
    assert not os.listdir(path("tmp")), "nothing is left behind: %s" % os.listdir(path("tmp"))
    rows = {row["name"]: row["value"] for row in root["rows"]}
    # With so few records the replacement misses its target, unless a busy disk has slowed the puts.
    assert ("replace.rate is" in result.text) == (rows["replace.rate"] < 0.7 * rows["put.rate"]), \
        "--check names the result that misses its target: %s" % result
    assert result.code == ("should be at" in result.text), str(result)
    for name in ("drain", "replace", "repair"):
        assert rows["steady.%s.p99" % name] > 0 and rows["%s.p99.ratio" % name] >= 0, \
            "%s is reported together with its baseline: %s" % (name, rows)
    for name in ("drain.bytes", "replace.bytes", "outage.seconds", "verify.seconds", "replace.rate",
                 "replace.loaded.rate", "p99.ratio"):
        assert rows[name] > 0, "%s is positive in %s" % (name, rows)
    assert rows["errors"] == 0 and rows["wrong"] == 0, "all records were correct: %s" % rows
    assert rows["read_back"] == 2000, "every record was read back at the end: %s" % rows


@pytest.mark.parametrize("replicas", [1, 3])
@pytest.mark.slow
def test_national_finds_all_citizens_after_it_has_killed_and_restarted_a_node(replicas):
    result = run(BENCH, "national", "--citizens", "3000", "--local", str(replicas), "--json", "-",
                 within=120)
    rows = {row["name"]: row["value"] for row in result.json()["rows"]}
    assert rows["replicas"] == replicas, str(result)
    for name in ("load.population", "verify", "readback.population", "restarted.verify", "restarted.population"):
        assert rows[name + ".records"] == 3000, "%s covers all citizens: %s" % (name, rows)
    for name in ("disk.per_record", "load.rate", "cpu.per_replica", "restart.per_record"):
        assert rows[name] > 0, "%s is positive in %s" % (name, rows)


@pytest.mark.slow
def test_feed_reports_its_rate_and_its_delay():
    result = run(BENCH, "feed", "--records", "2000", "--rate", "200", "--seconds", "0.5", "--json", "-", within=120)
    rows = {row["name"]: row["value"] for row in result.json()["rows"]}
    assert all(rows[name] > 0 for name in ("catch_up.rate", "get.rate", "delivery.p99")), str(result)
    assert not os.listdir(path("tmp")), "nothing is left behind: %s" % os.listdir(path("tmp"))


@pytest.mark.slow
def test_service_runs_the_load_on_secured_nodes_while_a_crowd_connects():
    result = run(BENCH, "get", "--connect", "5", "--records", "500",
                 "--seconds", "1", "--warmup", "0", "--json", "-", within=120)
    rows = {row["name"]: row["value"] for row in result.json()["rows"]}
    assert (result.json()["security"] == "service" and rows["rate"] > 0 and rows["connect.rate"] > 0 and
            rows["connect.failed"] == 0), "all clients were served: %s" % result


@pytest.mark.slow
def test_open_loop_keeps_to_its_rate_and_writes_a_histogram():
    histogram = path("latency.hgrm")
    rows = load("put", "--rate", "2000", "--batch", "1", "--histogram", histogram)
    assert rows["rate"] < 2400 and rows["rate.intended"] == 2000, \
        "the rate does not exceed the requested rate: %s" % rows
    with open(histogram, encoding="utf-8") as file:
        assert "#[Max " in file.read(), "the distribution is written"


@pytest.mark.slow
def test_open_loop_counts_waiting_time_as_latency():
    rows = load("put", "--rate", "1e8", "--batch", "64", "--inflight", "4", "--fixed")
    assert rows["delayed"] > 0 and rows["never_started"] > 0 and rows["p99"] > 100e3, \
        "the latency of delayed calls includes their waiting time: %s" % rows


@pytest.mark.slow
def test_search_for_an_impossible_rate_fails_and_writes_its_page():
    result = run(BENCH, "get", "--records", "500", "--batch", "16", "--find-rate", "max<1us",
                 "--seconds", "0.3", "--warmup", "0", "--local", "1", "--html", path("page.html"),
                 "--json", "-", expect=1, within=120)
    assert "NO RATE" in result.text and all(trial["failure"] for trial in result.json()["trials"]), \
        "every trial missed the target: %s" % result
    with open(path("page.html"), encoding="utf-8") as file:
        page = file.read()
    assert "NO RATE" in page and "Latency of each trial" in page and "nan" not in page, \
        "the page has the summary and the chart of the trials: %s" % page


@pytest.mark.slow
def test_run_on_an_existing_cluster_checks_the_records_of_an_earlier_run(clusters):
    cluster = clusters.local(None)
    seeds, os.environ["KHO_CERTS"] = cluster.seeds(), cluster.admin
    existing = ["--cluster", seeds, "--seconds", "0.3", "--warmup", "0", "--records", "1000"]
    run(BENCH, "get", *existing, "--keep")
    os.environ["KHO_CLUSTER"] = seeds
    result = run(BENCH, "get", *existing[2:], "--loaded", "--percent", "10", "--json", "-")
    del os.environ["KHO_CLUSTER"]
    assert result.json()["ok"] is True, "standard output contains only the report: %s" % result
    rows = {row["name"]: row["value"] for row in result.json()["rows"]}
    assert ("RUNNING CLUSTER at " + seeds in result.text and rows["cpu.nodes"] > 0 and
            rows["memory.rss"] > 0), "the nodes of KHO_CLUSTER report their usage: %s" % result
    assert abs(rows["rate.intended"] / rows["capacity"] - 0.1) < 0.001, \
        "the rate is a tenth of the capacity: %s" % rows
    result = run(BENCH, "get", *existing, expect=1)
    assert "'bench.load' already exists" in result.text, \
        "the collection of another run is not reused: %s" % result
    run(BENCH, "put", *existing, "--collection", "bench.mine")
    result = run(BENCH, "get", *existing, "--loaded", "--seed", "2", expect=1)
    assert "differed from what was written" in result.text, \
        "values from another seed are reported: %s" % result
    result = run(BENCH, "get", "--cluster", seeds, "--records", "2000", "--loaded", expect=1)
    assert "but it holds 1000" in result.text, "missing records are reported: %s" % result


def test_invalid_options_are_refused_before_the_run():
    run(BENCH, "put", "--batch", "0", expect=2)
    run(BENCH, "put", "--conditional", "--records", "10", expect=2)
    result = run(BENCH, "put", "--html", path("missing", "page.html"), expect=1)
    assert "cannot write" in result.text and not result.out, "the run does not start: %s" % result
    run(BENCH, "help", "get")


def test_page_has_charts_and_is_refused_without_gnuplot():
    # A chart needs a completed call, so the run outlasts a stall of the machine.
    command = (BENCH, "put", "--batch", "1", "--rate", "100", "--local", "3", "--seconds", "5", "--warmup", "0",
               "--interval", "0.5", "--html", path("page.html"))
    result = run("env", "PATH=" + BIN, *command, expect=1)
    assert "needs gnuplot" in result.text and not result.out, "the run does not start: %s" % result
    run(*command, within=120)
    rate, latency, *_ = re.findall("<svg.*?</svg>", Path(path("page.html")).read_text(encoding="utf-8"), re.S)
    assert "Records per second" in rate and "Latency of a call" in latency and "p99" in latency
