"""A benchmark on a cluster that holds real data uses only its own collections, refuses before it
writes, and removes what it has created, even if it is interrupted. Every command has --help."""

import glob
import json
import os
import re
import signal
from pathlib import Path

import pytest

from harness import BIN, KHO, NODE, STATUS, Program, path, run, say, wait_for

pytestmark = pytest.mark.unsanitized

BENCH = os.path.join(BIN, "kho-bench")
SHORT = ["--seconds", "1", "--warmup", "0", "--records", "100"]
NATIONAL = ["national", "--citizens", "1200", "--identities"]
TRICKLE = ["put", "--warmup", "0", "--rate", "20", "--batch", "1"]


@pytest.fixture
def cluster(clusters):
    cluster = clusters.local("population")
    cluster.kho("put", "population", "001", "a real citizen")
    return cluster


@pytest.fixture
def target(cluster):
    return ["--cluster", cluster.seeds(), "--certs", cluster.admin]


def collections(cluster):
    rows = cluster.kho("collection", "ls", "--json").json()["collections"]
    return sorted(row["name"] for row in rows)


def expect_collections(cluster, *names):
    """Checks that the real data is intact, and that only these collections exist beside it."""
    assert collections(cluster) == sorted(["population", *names])
    assert cluster.kho("get", "population", "001").out.rstrip() == b"a real citizen", "the record is intact"


def epoch(cluster):
    return cluster.kho(*STATUS, "--json").json()["epoch"]


def read_until(pipe, text):
    lines = []
    for line in pipe:
        if text in line:
            return
        lines.append(line)
    pytest.fail("the benchmark did not print %r, but %r" % (text, b"".join(lines)))


@pytest.mark.slow
def test_run_succeeds_beside_real_data_and_leaves_nothing_behind(cluster, target):
    report = run(BENCH, *NATIONAL, *target, "--json", "-", within=120).json()
    assert any(row["name"] == "cpu.nodes" and row["value"] > 0 for row in report["rows"]), \
        "the nodes of a running cluster report their CPU time: %s" % report
    result = run(BENCH, "put", *target, *SHORT)
    assert "per stored copy in all collections" in result.text, str(result)
    expect_collections(cluster)


@pytest.mark.slow
def test_kept_collection_and_real_data_survive_later_and_refused_runs(cluster, target):
    say("--keep leaves the collection, and a run that did not create it does not drop it")
    run(BENCH, "get", *target, *SHORT, "--collection", "bench.eid", "--keep")
    run(BENCH, "get", *target, *SHORT, "--collection", "bench.eid", "--loaded")
    expect_collections(cluster, "bench.eid")

    say("a refused run does not change the cluster")
    before = epoch(cluster)
    for args, code, text in (
            ([*NATIONAL, *target], 1, "'bench.eid' already exists"),
            (["national", *target], 2, "give --citizens"),
            (["put", *target, "--collection", "population"], 2, "start with 'bench.'"),
            (["mixed", *target, "--collection", "population", "--loaded"], 2, "start with 'bench.'"),
            (["get", *target, "--loaded"], 1, "'bench.load', which does not exist"),
            (["put", *target, "--records", "100000000", "--value", "16777216"], 1, "of disk space"),
            (["put", *target, "--records", "20000000", "--value", "40"], 1, "of index memory")):
        result = run(BENCH, *args, expect=code, within=300)
        assert text in result.text and "drop population" not in result.text, str(result)
    assert epoch(cluster) == before, "no collection was created or dropped"

    say("an interrupted run cleans up")
    running = Program(BENCH, "put", *target, "--seconds", "200", "--rate", "100", "--batch", "1")
    wait_for("the benchmark's collection", lambda: "bench.load" in collections(cluster))
    running.process.send_signal(signal.SIGINT)
    running.wait(expect=1)
    expect_collections(cluster, "bench.eid")


@pytest.mark.slow
def test_run_of_unknown_size_stops_at_half_of_the_free_memory(clusters):
    small = clusters.loopback("a", options=("--memory", "92M"), secure=False)  # TLS needs more memory.
    small.kho("collection", "drop", "records", "--permanent", "--yes")
    address = small.cluster
    result = run(BENCH, "append", "--cluster", address, "--seconds", "200", "--rate", "20000",
                 "--value", "40", expect=1, within=120)
    assert "stopped: the run has used" in result.text and "of index memory" in result.text, str(result)
    assert collections(small) == [], "it has cleaned up"


@pytest.mark.slow
def test_fills_stop_if_another_run_takes_the_free_memory(clusters):
    small = clusters.loopback("a", options=("--memory", "96M"), secure=False)
    target = ["--cluster", small.cluster]

    say("two fills, each of which fits, are held up")
    national = Program(BENCH, "national", *target, "--citizens", "30000", "--batch", "1", "--inflight", "1",
                       "--json", path("national.json"))
    read_until(national.process.stderr, b"load.population")
    national.process.send_signal(signal.SIGSTOP)
    load = Program(BENCH, "get", *target, "--records", "30000", "--value", "40", "--rate", "10", "--seconds", "1h")
    children = Path("/proc/{0}/task/{0}/children".format(load.process.pid))
    read_until(load.process.stdout, b"Security")
    wait_for("the client process", children.read_text)
    os.kill(int(children.read_text()), signal.SIGSTOP)

    say("a third run takes half of the memory, and neither fill continues to its end")
    run(BENCH, "append", *target, "--collection", "bench.other", "--keep", "--seconds", "200", "--rate", "40000",
        "--value", "40", expect=1, within=120)
    national.process.send_signal(signal.SIGCONT)
    for running in (load, national):
        result = running.wait(expect=1)
        assert "stopped: the run has used" in result.text, str(result)
    rows = {row["name"]: row["value"] for row in json.loads(Path(path("national.json")).read_bytes())["rows"]}
    assert rows["load.population.records"] < 30000, rows


def test_dir_that_names_a_real_local_cluster_neither_uses_nor_stops_it(cluster, target):
    files = sorted(os.listdir(cluster.dir))
    result = Program(BENCH, "put", *SHORT, "--dir", cluster.dir,
                     environment={"KHO_CLUSTER": target[1]}).wait()
    assert "does not use KHO_CLUSTER" in result.text, str(result)
    assert sorted(os.listdir(cluster.dir)) == files, "the directory holds what it held before"
    expect_collections(cluster)


@pytest.mark.slow
def test_keep_leaves_the_data_of_local_nodes():
    result = run(BENCH, "put", *SHORT, "--dir", path("kept"), "--keep")
    kept = path("kept", *os.listdir(path("kept")))
    assert "kho local up --dir " + kept in result.text and os.path.isdir(kept + "/a/data"), str(result)


def test_relayed_workers_share_one_relay_or_fail(host_relays, cluster, target):
    relayed = BENCH, "put", *target, "--interface", "relay", "--clients", "4", "--inflight", "1", "--batch", "1", "--warmup", "0"
    limited = run("prlimit", "--cpu=3600", *relayed, "--seconds", "0.1", expect=1)
    assert "a worker had no host relay" in limited.text

    running = Program(*relayed, "--seconds", "1h")
    read_until(running.process.stdout, b"time s")
    running.process.stdout.readline()  # The first second has passed.
    assert len(host_relays.pids()) == 1
    running.process.terminate()
    running.wait(expect=None)


@pytest.mark.slow
def test_local_node_that_dies_is_named():
    running = Program(BENCH, *TRICKLE, "--seconds", "200", "--dir", path("dying"))
    read_until(running.process.stdout, b"time s")
    with open(glob.glob(path("dying", "*", "b", "pid"))[0], encoding="ascii") as file:
        os.kill(int(file.read()), signal.SIGKILL)
    result = running.wait(expect=1)
    assert "node b does not respond" in result.text and "majority" not in result.text, str(result)


@pytest.mark.slow
def test_dead_node_of_a_running_cluster_is_named(cluster, target):
    cluster.kill("c")
    running = Program(BENCH, *TRICKLE, *target, "--seconds", "5")
    read_until(running.process.stderr, b"node c does not respond")
    running.process.terminate()
    running.wait(expect=1)
    for command in (["get", *SHORT], ["mixed", *SHORT], NATIONAL):
        result = run(BENCH, *command, *target, expect=1)
        assert "node c does not respond; nothing was written" in result.text, str(result)


@pytest.mark.parametrize("command", ["national", "put", "churn", "feed", "engine"])
def test_command_does_not_start_if_it_could_not_write_its_report(command):
    for target in (path("missing", "report.json"), path()):
        result = run(BENCH, command, "--json", target, expect=1)
        assert "choose another file for --json" in result.text and not result.out, str(result)


@pytest.mark.parametrize("option", ["--help", "-h"])
def test_every_command_has_help(option):
    for command in ("national", "put", "append", "get", "mixed", "churn", "feed", "engine"):
        for args in ([command, option], [command, "--json", "-", option], ["help", command]):
            result = run(BENCH, *args)
            assert re.match(r"Usage: kho-bench %s " % command, result.out.decode()), str(result)
    for command in ("init", "run"):
        assert b"kho-node " + command.encode() in run(NODE, command, option).out, command
    assert b"kho get" in run(KHO, "get", option).out, "kho get " + option
