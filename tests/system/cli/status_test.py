"""`kho status` gives the verdict, its reasons and a next step that works, on one screen. Its probe
reaches every node, and `kho node ok-to-stop` agrees with the quorums."""

import fcntl
import json
import os
import shutil
import signal
import struct
import subprocess
import termios

import pytest

from harness import KHO, Program, add_cleanup, await_replicas, path, run, say, wait_for
from members import free_ports

NAMES = ("hn1", "hn2", "dn1", "dn2", "hcm1")
ZONES = ("hanoi", "hanoi", "danang", "danang", "hcm")
PATIENT = ("--deadline", "30s")


def snapshot(members, *args, expect):
    return members.kho("status", "--json", *PATIENT, *args, expect=expect).json()


def screen(members, expect):
    """Returns the text of `kho status` as one line, after checking its size."""
    lines = members.kho("status", *PATIENT, expect=expect).out.decode().splitlines()
    prose = [line for line in lines if " --cluster " not in line]  # A command is never wrapped.
    assert len(lines) <= 24 and max(map(len, prose)) <= 80, "status fits one screen: %s" % lines
    return " ".join(" ".join(lines).split())


def problems(report):
    return [(problem["code"], problem["node"]) for problem in report["problems"]]


def follow(members, report):
    step = report["next"]["last_resort"] or report["next"]
    members.kho(*step["command"].split()[1:], within=120)


def wait_healthy(members):
    wait_for("the cluster is healthy",
             lambda: members.kho("status", *PATIENT, expect=None).code == 0, 60)


def start_cluster(clusters, auditor=True):
    """Without the auditor, the cluster has no kho.health until its first probe."""
    members = clusters.of([clusters.member(name, "127.0.0.1:%d" % port)
                           for name, port in zip(NAMES, free_ports(5))], zones=ZONES)
    if auditor:
        members.kho("auditor", "add", "main")
    members.kho("put", "records", "key", "value")
    await_replicas(members)
    return members


@pytest.fixture(scope="module")
def members(clusters):
    """A healthy cluster that has been probed."""
    members = start_cluster(clusters)
    wait_healthy(members)
    return members


def test_first_probe_cannot_run_without_the_map_authority_which_is_not_a_failure(clusters):
    members = start_cluster(clusters, auditor=False)
    hn1 = members.members[0]
    snapshot(members, "--no-probe", expect=0)
    hn1.kill()
    report = snapshot(members, expect=8)
    assert (report["quality"]["live"] == {"ok": None, "write_ms": None, "read_ms": None,
                                          "code": "EAUTHORITYUNREACHABLE"}), str(report["quality"])
    assert report["nodes"][0]["down_since_at_ms"] is None, "nobody saw hn1 stop"
    assert report["next"]["advice"] == "start_authority" and report["next"]["command"] is None, \
        str(report["next"])
    hn1.start()
    wait_healthy(members)


@pytest.mark.quick
@pytest.mark.lengthy
def test_only_probes_write_and_they_reach_every_node(clusters):
    members = start_cluster(clusters, auditor=False)
    say("--no-probe writes nothing")
    first = snapshot(members, "--no-probe", expect=0)
    assert first["quality"]["live"]["ok"] is None, "nothing was measured: %s" % first["quality"]
    members.kho("ls", "kho.health", expect=7)

    say("concurrent probes succeed, and reach every node")
    probers = [Program(KHO, "--cluster", members.cluster, "status", "--json", *PATIENT)
               for _ in range(4)]
    for prober in probers:
        report = prober.wait(expect=None).json()
        live = report["quality"]["live"]
        assert live["ok"] and live["write_ms"] > 0 and live["read_ms"] > 0, \
            "%s: %s" % (report["health"], live)
    before = {node["name"]: node["stats"]["records_written"] for node in first["nodes"]}
    wait_for("every node has stored probe keys", lambda: all(
        node.get("stats", {}).get("records_written", 0) > before[node["name"]] + 1
        for node in snapshot(members, expect=None)["nodes"]))
    wait_healthy(members)


@pytest.mark.quick
def test_healthy_cluster_is_described_on_one_screen(members):
    text = screen(members, 0)
    assert (text.startswith("HEALTHY ") and "tolerates the failure of any 1 node or any 1 zone" in text
            and all(" %s " % word in text for word in ("Correct", "Complete", "Clean", "Live"))), text


def test_scrub_age_is_shown_before_a_segment_is_sealed(members):
    """The scrub also checks the segment that is being written."""
    status = snapshot(members, expect=0)
    assert not any(node["stats"]["sealed_bytes"] for node in status["nodes"])
    assert status["quality"]["correct"]["scrub_age_seconds"] == max(node["stats"]["scrub_age"] for node in status["nodes"])
    assert "the oldest scrub was" in screen(members, 0)


@pytest.mark.quick
def test_reserved_collections_are_hidden_but_readable(members):
    report = snapshot(members, expect=0)
    assert (report["collections"] == 1 and
            [(one["name"], one["records"]) for one in report["collection_stats"]] == [("records", 1)]), \
        str(report["collection_stats"])
    assert "kho." not in members.kho("collection", "ls").text, "collection ls hides it"
    assert members.kho("get", "kho.health", "probe/0").out == b"probe", "it can be read"


@pytest.mark.quick
@pytest.mark.parametrize("args", [
    ("collection", "create", "kho.new"), ("collection", "drop", "kho.health", "--yes"),
    ("collection", "rename", "kho.health", "x"), ("put", "kho.health", "k", "v"),
    ("collection", "rename", "records", "kho.health", "--take-over"),
    ("del", "kho.health", "k"), ("append", "kho.health", "v"),
    ("import", "kho.health", "-", "--format", "lines"),
], ids=" ".join)
def test_reserved_collections_cannot_be_changed(members, args):
    assert "reserved" in members.kho(*args, expect=2).text


@pytest.mark.quick
def test_ok_to_stop_allows_one_zone_but_not_two(members):
    answer = members.kho("node", "ok-to-stop", "hn1", "hn2", "--json", *PATIENT).json()
    assert answer["ok_to_stop"] and answer["includes_authority"], str(answer)
    answer = members.kho("node", "ok-to-stop", "hn2", "hcm1", "--json", *PATIENT, expect=3).json()
    assert not answer["ok_to_stop"] and 0 < answer["partitions_lost"] < answer["partitions"], str(answer)
    members.kho("node", "ok-to-stop", "hn1", "unknown", expect=7)

    assert (members.kho("node", "ok-to-stop", "hn1", "--json", *PATIENT).json()["probed"] and
            not members.kho("node", "ok-to-stop", "hn1", "--json", *PATIENT, "--no-probe").json()["probed"]), \
        "ok-to-stop writes the probe unless it is told not to"


@pytest.mark.quick
def test_watch_keeps_the_verdict_on_a_small_terminal(members):
    master, terminal = os.openpty()
    add_cleanup(lambda: os.close(master))
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("4H", 8, 80, 0, 0))
    watcher = subprocess.Popen([KHO, "status", "--watch", *PATIENT], env=dict(os.environ, KHO_CLUSTER=members.cluster),
                               stdin=subprocess.DEVNULL, stdout=terminal, cwd=path())
    add_cleanup(watcher.kill)
    os.close(terminal)
    shown = b""
    while b"Ctrl-C" not in shown:
        shown += os.read(master, 4096)
    watcher.kill()
    watcher.wait()
    lines = shown.split(b"Ctrl-C")[0].split(b"\n")
    assert len(lines) == 8 and b"All records" in lines[0] and b"do not fit" in lines[-1], str(lines)


@pytest.mark.quick
@pytest.mark.lengthy
def test_failures_are_explained_and_the_suggested_commands_repair_them(clusters):
    members = start_cluster(clusters)
    hn1, hn2, dn1, _, hcm1 = members
    first = snapshot(members, "--no-probe", expect=0)
    wait_healthy(members)

    say("a node hangs while --watch runs")
    watcher = subprocess.Popen([KHO, "--cluster", members.cluster, "status", "--watch", "--json"],
                               stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
    add_cleanup(watcher.kill)
    wait_for("a healthy snapshot", lambda: json.loads(watcher.stdout.readline())["code"] == "OK", 60)
    hn2.signal(signal.SIGSTOP)
    wait_for("a snapshot with the hung node", lambda: problems(
        json.loads(watcher.stdout.readline())) == [("node_down", "hn2")], 60)
    wait_for("the watcher has recorded it", lambda: "hn2" in members.kho(
        "get", "kho.health", "nodes/down").json()["down"])
    watcher.kill()
    watcher.wait()

    say("the node dies")
    hn2.kill()
    report = snapshot(members, expect=8)
    assert report["health"] == "degraded" and report["quality"]["live"]["ok"], str(report["quality"])
    assert (report["problems"][0]["cause"] == "ECONNREFUSED" and
            first["taken_at_ms"] < report["problems"][0]["since_at_ms"] < report["taken_at_ms"]), \
        "an earlier snapshot has recorded when the node stopped: %s" % report["problems"]
    assert ([node["safe_to_stop"] for node in report["nodes"] if node["reachable"]] ==
            [True, False, False, False]), "only the other node of its zone may stop"
    text = screen(members, 8)
    for sentence in ("DEGRADED All records are readable and writable. Node hn2 has been down since ",
                     "50 % of the records have 2 of 3 working copies.",
                     "One more failure in zone danang or hcm would make some records unavailable.",
                     "Next: Start node hn2 on its machine. If that fails, see 'kho status --details'. "
                     "systemctl start kho-node@hn2"):
        assert sentence in text, "'%s' is missing: %s" % (sentence, text)
    assert "kho node replace" not in text, "the step that cannot be undone is among the details"
    assert "kho node replace hn2 hn2 " + hn2.address in members.kho("status", *PATIENT, "--details", expect=8).text

    say("a second node dies")
    hcm1.kill()
    text = screen(members, 3)
    assert (text.startswith("UNAVAILABLE 50 % of the records cannot be read or written.") and
            "kho node replace" not in text and "a test write failed" in text), text
    hcm1.start()

    say("the suggested commands bring back a lost node and a wiped one")
    shutil.rmtree(hn2.data)
    hn2.init_data_dir()
    hn2.start()
    follow(members, report)
    members.cluster = hn1.address
    dn1.kill()
    shutil.rmtree(dn1.data)
    dn1.init_data_dir()
    dn1.start()
    for code in ("node_wiped", "damaged"):
        report = snapshot(members, expect=8)
        assert problems(report) == [(code, "dn1")], str(report["problems"])
        follow(members, report)
    wait_healthy(members)


@pytest.mark.quick
def test_cluster_is_unavailable_if_no_node_responds():
    report = run(KHO, "--cluster", "127.0.0.1:%d" % free_ports(1)[0], "--deadline", "200ms", "status",
                 "--json", expect=3).json()
    assert ((report["health"], problems(report), report["nodes"]) ==
            ("unavailable", [("no_response", None)], [])), str(report)
