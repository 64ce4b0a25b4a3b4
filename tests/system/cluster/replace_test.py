"""With --auto-replace, the repair daemon replaces nodes that stay down. The replicas of the first
node go to the standby node, and those of the second to the remaining nodes. The third cannot be
removed, because too few nodes would remain. A restarted daemon restarts its timer."""

import json
import os
import signal
import subprocess
import time

import pytest

from harness import AGENT, KHO, await_replicas, path, run, say, start_subprocess, wait_for

pytestmark = pytest.mark.unsanitized

REPLACE_AFTER_SECONDS = 6


class Daemon:
    def __init__(self, name, target, standbys, max_rate="unlimited"):
        self.log_path = path(name)
        with open(self.log_path, "wb") as log:
            self.process = start_subprocess(
                [AGENT, "--cluster", target.cluster, "repair", "--json", "--max-rate",
                 max_rate, "--interval", "1s", "--auto-replace", "%ds" % REPLACE_AFTER_SECONDS,
                 "--standby", ",".join(standby.address for standby in standbys)],
                stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT, cwd=path())

    def lines(self, event=None):
        with open(self.log_path) as log:
            lines = [json.loads(line) for line in log.read().splitlines(keepends=True)
                     if line.endswith("\n")]
        return [line for line in lines if event in (None, line["event"])]


def check_healthy(cluster, *names):
    """Checks that the map has exactly these nodes, and that all replicas are equal."""
    assert sorted(cluster.status(expect=0)) == sorted(names), "the nodes are %s" % (names,)
    cluster.kho("verify")


def test_dead_nodes_are_replaced_while_enough_nodes_remain(clusters):
    cluster = clusters.loopback("abcd")
    standby = clusters.member("standby").start()
    members = {member.name: member for member in cluster}
    with open(path("lines.txt"), "w") as file:
        for number in range(20000):
            file.write("line %d of what must survive\n" % number)
    cluster.kho("import", "records", "lines.txt", "--format", "lines")
    await_replicas(cluster)
    daemon = Daemon("first.log", cluster, [standby])

    say("a node dies, and the standby replaces it after the timeout")
    wait_for("the daemon is watching", lambda: daemon.lines("watching"))
    assert not daemon.lines("standby_unreachable") and not daemon.lines("standby_in_use"), \
        "the standby is usable"
    members["d"].kill()
    died = time.monotonic()
    wait_for("the daemon starts to replace the node",
             lambda: daemon.lines("auto_replace_started"))
    took = time.monotonic() - died
    assert took >= REPLACE_AFTER_SECONDS - 2.5, "the daemon waited for the timeout: %.1f s" % took
    event = wait_for("the node is replaced", lambda: daemon.lines("auto_replace_ended"), 60)[0]
    assert event["code"] == "OK" and event["replacement"] == "standby", \
        "the standby replaced the node: %s" % event
    check_healthy(cluster, "a", "b", "c", "standby")

    say("another node dies and the daemon is restarted, which restarts the timer")
    standby.kill()
    wait_for("the daemon reports the unreachable node",
             lambda: len(daemon.lines("node_unreachable")) == 2)
    # after SIGKILL, the next daemon would wait for the lease
    daemon.process.send_signal(signal.SIGTERM)
    assert daemon.process.wait(60) == 0, "the daemon shuts down cleanly"
    assert len(daemon.lines("auto_replace_started")) == 1, \
        "the second node is not replaced yet: %s" % daemon.lines()
    started = time.monotonic()
    daemon = Daemon("second.log", cluster, [standby])
    wait_for("the daemon reports that its standby is unreachable",
             lambda: daemon.lines("standby_unreachable"))
    wait_for("the daemon starts to replace the node",
             lambda: daemon.lines("auto_replace_started"), 60)
    took = time.monotonic() - started
    assert took >= REPLACE_AFTER_SECONDS, "the new daemon waited for the full timeout: %.1f s" % took
    event = wait_for("the node's replicas are moved",
                     lambda: daemon.lines("auto_replace_ended"), 60)[0]
    assert event["code"] == "OK" and event["replacement"] == "", \
        "the remaining nodes took the replicas: %s" % event
    check_healthy(cluster, "a", "b", "c")

    say("a third node dies, but three replicas need three nodes")
    members["c"].kill()
    event = wait_for("the daemon tries to replace the node",
                     lambda: len(daemon.lines("auto_replace_ended")) == 2, 60)
    event = daemon.lines("auto_replace_ended")[1]
    assert event["code"] != "OK" and "--standby" in event["message"], \
        "the error names the remedy: %s" % event
    members["c"].start()
    wait_for("the daemon reports that the node is back", lambda: daemon.lines("node_reachable"))
    await_replicas(cluster)
    wait_for("the next repair replaces the report of the failed attempt",
             lambda: cluster.kho("status", "--json", expect=None).json()["jobs"]["repair"]["state"] != "failed", 60)
    check_healthy(cluster, "a", "b", "c")
    daemon.process.send_signal(signal.SIGTERM)
    assert daemon.process.wait(60) == 0, "the daemon shuts down cleanly"


@pytest.mark.slow
@pytest.mark.parametrize("returns", [True, False])
def test_only_a_dead_node_is_removed_with_uncollected_audit_entries(clusters, monkeypatch, returns):
    run(KHO, "ca", "create", "pki", "--admin", "lan", "--node", "a,b,c,d")
    run(KHO, "cert", "issue", "auditor", "main", "--ca", "pki")
    monkeypatch.setenv("KHO_CERTS", path("pki", "admin", "lan"))
    a, b, c, standby = (clusters.member(name, certs=path("pki", "node", name)) for name in "abcd")
    cluster = clusters.of([a, b, c], "records", partitions=16)
    cluster.kho("auditor", "add", "main")
    for number in range(16):
        cluster.kho("put", "records", str(number), "-", stdin=os.urandom(64 << 10))

    daemon = Daemon("daemon.log", cluster, [standby.start()], "256K")
    wait_for("the daemon is watching", lambda: daemon.lines("watching"))
    c.kill()
    wait_for("the daemon starts to replace the node", lambda: daemon.lines("auto_replace_started"), 60)
    if returns:
        # The pause keeps the replacement from ending before a slow node has started.
        daemon.process.send_signal(signal.SIGSTOP)
        c.start()
        daemon.process.send_signal(signal.SIGCONT)

    event = wait_for("the replacement ends", lambda: daemon.lines("auto_replace_ended"), 120)[0]
    assert event["code"] == ("EAUDIT" if returns else "OK"), event
    daemon.process.send_signal(signal.SIGTERM)
    assert daemon.process.wait(60) == 0, "the daemon shuts down cleanly"

    if returns:
        assert "kho node rm c" in event["message"] and "c" in cluster.status(), event
        cluster.kho("audit", "collect", "audit", "--certs", "pki/auditor/main")
        cluster.kho("node", "rm", "c")
    assert set(cluster.status()) == set("abd")


@pytest.mark.slow
def test_a_removed_node_works_as_a_seed_although_its_map_is_outdated(clusters):
    cluster = clusters.loopback()
    members = {member.name: member for member in cluster}
    with open(path("lines.txt"), "w") as file:
        for number in range(20000):
            file.write("line %d of what must survive\n" % number)
    cluster.kho("import", "records", "lines.txt", "--format", "lines")
    fresh = [clusters.member(name).start() for name in ("x", "y")]
    cluster.kho("node", "replace", "c", "x", fresh[0].address)
    cluster.kho("node", "add", "y", fresh[1].address)
    cluster.kho("collection", "create", "later")
    cluster.kho("put", "later", "k", "v")
    for args in (("node", "set-weight", "y", "50"), ("repair", "later"), ("verify", "later"),
                 ("ls", "later", "--keys"), ("export", "later", "--format", "lines"),
                 ("import", "later", path("map"), "--format", "lines", "--encoding", "binary"),
                 ("collection", "drop", "later", "--yes")):
        run(KHO, "--cluster", members["c"].address, *args)


@pytest.mark.slow
def test_a_standby_that_dies_during_its_backfill_is_replaced_by_the_next(clusters):
    cluster = clusters.loopback("klmn")
    standbys = [clusters.member(name).start() for name in ("s1", "s2")]
    with open(path("noise"), "w") as file:
        for number in range(4000):
            file.write("%d %s\n" % (number, os.urandom(100).hex()))
    cluster.kho("import", "records", "noise", "--format", "lines")
    await_replicas(cluster)
    daemon = Daemon("daemon.log", cluster, standbys, "50K")
    wait_for("the daemon is watching", lambda: daemon.lines("watching"))
    cluster.members[3].kill()
    wait_for("the standby is in the map", lambda: "s1" in cluster.status(), 60)
    standbys[0].kill()
    dead = {cluster.members[3].address, standbys[0].address}
    wait_for("both dead nodes have left the map", lambda: not dead & {
        "%s:%d" % (node["address"], node["port"]) for node in cluster.status().values()}, 120)
    await_replicas(cluster, repair=False, within=60)
    assert len(cluster.status(expect=0)) == 4, "the second standby is in the map: %s" % daemon.lines()
    daemon.process.send_signal(signal.SIGTERM)
    assert daemon.process.wait(60) == 0, "the daemon shuts down cleanly"
