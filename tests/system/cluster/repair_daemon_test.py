"""The repair daemon repairs a node soon after it returns, even if the daemon is killed midway. If
two daemons run, one repairs and the other takes over when it dies. A daemon waits for unreachable
nodes, and shuts down cleanly on SIGTERM. It logs map changes and unavailable partitions, and
publishes its job record."""

import itertools
import json
import signal
import subprocess
import time

import pytest

from harness import AGENT, PROBE, await_replicas, path, say, start_subprocess, wait_for
from history import Story

pytestmark = pytest.mark.unsanitized

COUNT = 60000


class Daemon:
    numbers = itertools.count()

    def __init__(self, cluster, *options):
        self.log_path = path("daemon%d.log" % next(self.numbers))
        with open(self.log_path, "wb") as log:
            self.process = start_subprocess(
                [AGENT, "--dir", cluster.dir, "repair", "--json", *options],
                stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT, cwd=path())

    def lines(self):
        with open(self.log_path) as log:
            return [json.loads(line) for line in log.read().splitlines(keepends=True)
                    if line.endswith("\n")]

    def events(self):
        return [line["event"] for line in self.lines()]

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        assert self.process.wait(60) == 0, "the daemon shuts down cleanly: %s" % self.lines()
        assert self.events()[-1] == "stopped", "the daemon logs that it stopped: %s" % self.lines()


def write(cluster, generation):
    with open(path("lines.txt"), "w") as file:
        for number in range(COUNT):
            file.write("line %d of generation %d\n" % (number, generation))
    cluster.kho("import", "records", "lines.txt", "--format", "lines", "--yes")


def job(cluster):
    """Returns the repair daemon's job record, or an empty one."""
    result = cluster.kho("get", "kho.health", "job/repair", expect=None)
    return json.loads(result.out) if result.code == 0 else {}


def test_daemons_repair_take_over_and_outlast_an_outage(cluster):
    say("two daemons: the second stands by")
    first = Daemon(cluster, "--max-rate", "1M")
    wait_for("the first daemon is watching", lambda: "watching" in first.events())
    time.sleep(1)
    second = Daemon(cluster, "--max-rate", "unlimited")
    wait_for("the second daemon stands by", lambda: "standing_by" in second.events())

    assert first.lines()[0]["event"] == "started" and first.lines()[0]["version"], \
        "the first line has the version: %s" % first.lines()

    say("the daemon logs a map change, and publishes its job once the reserved collection exists")
    cluster.kho(*PROBE, expect=None)  # The probe creates kho.health.
    wait_for("the daemon logs the new collection",
             lambda: any("collection 'kho.health' created" in line["message"]
                         for line in first.lines() if line["event"] == "map_changed"))
    wait_for("the job is idle", lambda: job(cluster).get("state") == "idle")
    assert job(cluster)["holder"].endswith(":%d" % first.process.pid), "the job names its holder"

    say("a node was down, and the daemon that repairs it is killed")
    write(cluster, 1)
    cluster.kill("b")
    write(cluster, 2)
    wait_for("the daemon reports the unreachable node",
             lambda: "node_unreachable" in first.events())
    cluster.start("b")
    wait_for("a repair begins", lambda: "repair_started" in first.events())
    assert "partitions_unavailable" not in first.events(), "one lost node is not an error"
    wait_for("more is copied than the job's own reports",
             lambda: cluster.status()["b"]["stats"]["records_written"] > 100)
    # An earlier repair may have run while b was down.
    assert [event for event in first.events() if event in ("repair_started", "repair_ended")][-1] == "repair_started", \
        "the repair is still running: %s" % first.lines()
    first.kill()
    killed = time.monotonic()
    wait_for("the second daemon takes over", lambda: "taking_over" in second.events())
    say("after %.1f s" % (time.monotonic() - killed))
    await_replicas(cluster, repair=False, within=30)
    wait_for("the daemon logs the end of the repair", lambda: "repair_ended" in second.events())
    event = [line for line in second.lines() if line["event"] == "repair_ended"][0]
    assert 0 < event["records_copied"] < COUNT, \
        "the second daemon copied only the remaining records: %s" % event
    wait_for("the job shows the finished repair", lambda: job(cluster).get("finished_at_ms"))
    assert job(cluster)["holder"].endswith(":%d" % second.process.pid), "the job names its new holder"

    say("a single daemon repairs a node soon after it returns")
    earlier = len(second.lines())
    cluster.kill("c")
    write(cluster, 3)
    wait_for("the daemon misses the node", lambda: "node_unreachable" in second.events()[earlier:])
    cluster.start("c")
    returned = time.monotonic()
    await_replicas(cluster, repair=False, within=60)
    say("after %.1f s" % (time.monotonic() - returned))

    say("an idle daemon logs nothing")
    # A periodic repair can end before the check that notices the node's return.
    wait_for("the daemon logs the return", lambda: "node_reachable" in second.events()[earlier:])
    wait_for("the repair has finished", lambda: second.events().count("repair_started") <=
             second.events().count("repair_ended"))
    time.sleep(1)
    line_count = len(second.lines())
    time.sleep(8)
    assert len(second.lines()) == line_count, \
        "no new line is logged: %s" % second.lines()[line_count:]

    say("all nodes go down and return")
    cluster.kill("a", "b", "c")
    wait_for("the daemon reports the unreachable nodes",
             lambda: second.events().count("node_unreachable") >= 3)
    wait_for("the daemon reports the outage", lambda: "partitions_unavailable" in second.events())
    third = Daemon(cluster)
    quiet = Daemon(cluster, "--log-level", "warning")
    wait_for("a new daemon waits for the cluster", lambda: "no_cluster" in third.events())
    wait_for("a quiet daemon logs its warning", lambda: "no_cluster" in quiet.events())
    assert "started" not in quiet.events(), "--log-level warning hides info lines"
    quiet.kill()
    cluster.start("a", "b", "c")
    wait_for("the new daemon has connected", lambda: "watching" in third.events())
    # The lease was lost with the nodes. The first daemon to request it repairs, and the other
    # stands by.
    wait_for("the older daemon resumes or stands by",
             lambda: second.events().count("node_reachable") >= 3 or
             second.events().count("standing_by") == 2)
    wait_for("the outage has ended", lambda: "partitions_available" in second.events())
    third.stop()
    second.stop()
    codes = {"watching": "OK", "standing_by": "OK", "node_unreachable": "EUNAVAILABLE",
             "partitions_unavailable": "EUNAVAILABLE", "stopped": "OK"}
    for line in first.lines() + second.lines() + third.lines():
        assert line.get("code") and line["code"] == codes.get(line["event"], line["code"]), \
            "every event has a stable code: %s" % line
    cluster.kho("repair")
    cluster.kho("verify")


@pytest.mark.slow
def test_expiry_finishes_while_services_write_the_collection(clusters):
    members = clusters.loopback()
    members.kho("collection", "set", "records", "--expiry", "on", "--yes")
    for number in range(20):
        members.kho("put", "records", "permit%d" % number, "v", "--expires", "1s")
    story = Story("expiry", members, 1, "")
    load = story.load(rate=5000)
    story.wait_for_progress(load, lines=5000)
    wait_for("the records have expired", lambda: members.kho("expire", "--plan", "--json").json()["expired"] == 20)
    counts = members.kho("expire", "--json").json()
    assert counts["deleted"] == 20 < counts["records"] and counts["failed"] == 0, str(counts)
    story.wait_for_progress(load)
