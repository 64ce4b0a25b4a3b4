"""The order of writes does not depend on the clocks of nodes or clients.

The wall clocks of one, two or all nodes jump forward and back by an hour or by ten years, while the
nodes run and while they are down. The clients' clocks jump too. Every operation is checked:
versions must increase, and deletes must stay deleted.

Settings for --set: jumps=200, seed=N, json=FILE.

A preloaded library (clock_shift.c) shifts the clocks by replacing the C library's time functions.
"""

import os
import random
import struct
import time
from unittest import mock

import pytest

from certs import CA, tls_context
from harness import STATUS, connect, hello, path, receive, say
from history import OUTAGE_ERRORS, Story
from members import free_ports
from preloading import clock_from

SECOND = 10 ** 9
HOUR = 3600 * SECOND
YEARS = 3652 * 24 * HOUR
JUMPS = {"hour_ahead": HOUR, "hour_back": -HOUR, "years_ahead": YEARS, "years_back": -YEARS,
         "to_now": 0}


class Clock:
    """The wall clock of one process, shifted by the offset that is stored in a file."""

    def __init__(self, name):
        self.file = path("clock-" + name)
        self.offset_ns = 0
        self.move(0)
        self.environment = clock_from(self.file)

    def move(self, offset_ns):
        self.offset_ns = offset_ns
        flags = os.O_WRONLY | os.O_CREAT
        file = os.open(self.file, flags, 0o644)
        os.pwrite(file, struct.pack("=q", offset_ns), 0)
        os.close(file)


def node_time_ms(member):
    """Returns the wall time in the node's HELLO (wire.h), in milliseconds."""
    connection = tls_context(os.environ["KHO_CERTS"]).wrap_socket(connect(member.port))
    connection.sendall(hello())
    response = receive(connection, 128)
    connection.close()
    assert response is not None and len(response) == 128, "node %s responds to HELLO" % member.name
    return struct.unpack_from("<Q", response, 88)[0]


def check_node_clock(member, clock):
    """Checks that the node uses the shifted clock. Otherwise the jump would test nothing."""
    error_ms = node_time_ms(member) - time.time() * 1000 - clock.offset_ns / 1e6
    assert abs(error_ms) < 60000, \
        "node %s follows the shifted clock, but differs by %d ms" % (member.name, error_ms)


def secured_cluster(clusters, clocks):
    """Returns a cluster whose certificates and grants stay valid across all jumps."""
    issuer = Clock("issuer")
    issuer.move(-YEARS - 24 * HOUR)
    with mock.patch.dict(os.environ, issuer.environment):
        ca = CA(lifetime="22y")
        admin, service = ca.issue("admin", "tester", "21y"), ca.issue("service", "application", "21y")
        certs = {name: ca.issue("node", name, "21y") for name in clocks}
    os.environ["KHO_CERTS"] = admin
    members = clusters.of([
        clusters.member(name, "127.0.0.1:%d" % port, environment=clocks[name].environment, shards=2, certs=certs[name])
        for name, port in zip(clocks, free_ports(3))])
    members.kho("collection", "create", "others")
    members.service, members.admitted = service, {"records", "others"}
    for collection in members.admitted:
        members.grant("application", collection, "list,write", until="11y")
    return members


def test_versions_lead_only_as_far_as_most_clocks_did(clusters):
    """One clock is ten years ahead throughout, and the other two are an hour ahead for a while."""
    clocks = {name: Clock(name) for name in "abc"}
    members = secured_cluster(clusters, clocks)
    clocks["a"].move(YEARS)
    for jump_ns in (0, HOUR):
        clocks["b"].move(jump_ns)
        clocks["c"].move(jump_ns)
        time.sleep(0.2)
        during_ms = members.kho("--json", "put", "others", "key", "v").json()["written_ms"]
        assert abs(during_ms - time.time() * 1000 - jump_ns / 1e6) < 15000, "the version has the majority's time"
        clocks["b"].move(0)
        clocks["c"].move(0)
        for member in members:
            member.kill()
            member.start()
        after_ms = members.kho("--json", "put", "others", "key", "w").json()["written_ms"]
        assert during_ms <= after_ms < time.time() * 1000 + jump_ns / 1e6 + 15000, \
            "a crash adds only the lead of the promise mark"


@pytest.mark.slow
def test_the_order_of_writes_does_not_depend_on_clocks(clusters, settings):
    opts = settings(jumps=20, seed=1, json="")
    random.seed(opts.seed)
    clocks = {name: Clock(name) for name in "abc"}
    members = secured_cluster(clusters, clocks)
    client_clock = Clock("client")
    # A node whose clock is more than a day behind the others refuses versions that are based on their
    # time (R6).
    story = Story("clock", members, opts.seed, opts.json, allowed=OUTAGE_ERRORS | {"ETOOFAR"})
    story.expect_faults("one_node", "two_nodes", "all_nodes", "while_running", "while_down",
                        "client_jump", *JUMPS)

    say("all clocks jump ten years ahead and back: new keys get the current time, and existing keys "
        "can be overwritten")
    for name, clock in clocks.items():
        clock.move(YEARS)
    time.sleep(0.2)
    written = members.kho("--json", "put", "others", "of the future", "v").json()["written_ms"]
    assert abs(written - time.time() * 1000 - YEARS / 1e6) < 60000, \
        "the version has the shifted time: %d" % written
    for name, clock in clocks.items():
        clock.move(0)
    time.sleep(0.2)
    later = members.kho("--json", "put", "others", "of the future", "w").json()["written_ms"]
    assert later >= written, "a version never goes back: %d after %d" % (later, written)
    assert members.kho("get", "others", "of the future").out == b"w", "the later write is read"
    now = members.kho("--json", "put", "others", "of now", "v").json()["written_ms"]
    assert abs(now - time.time() * 1000) < 60000, "a new key gets the current time: %d" % now
    members.kho("del", "others", "of the future")
    members.kho("get", "others", "of the future", expect=1)

    load = story.load(rate=1500, deadline=3000, environment=client_clock.environment)

    for jump in range(opts.jumps):
        # The first jumps cover every kind of jump and every number of nodes.
        kind = list(JUMPS)[jump % len(JUMPS)]
        count = (1, 1, 2, 3)[jump % 4]
        moved = random.sample(members.members, count)
        story.wait_for_progress(load, 100)
        while_down = random.random() < 0.4 or jump == 3
        for member in moved:
            if while_down:
                member.kill()
            clocks[member.name].move(JUMPS[kind])
            if while_down:
                member.start(serving=False)
        for member in moved:
            if while_down:
                member.wait_serving()
            check_node_clock(member, clocks[member.name])
        story.fired(kind, count)
        story.fired(("one_node", "two_nodes", "all_nodes")[count - 1])
        story.fired("while_down" if while_down else "while_running")
        if jump % 5 == 2:
            client_clock.move(random.choice(list(JUMPS.values())))
            story.fired("client_jump")
        time.sleep(random.random() * 0.5)

    for clock in clocks.values():
        clock.move(0)
    # The clients continue normally once the clocks are correct.
    story.wait_for_progress(load, 500)
    # Versions may stay ahead, but no further than a clock has been (R15).
    written = members.kho("--json", "put", "others", "after the faults", "v").json()["written_ms"]
    lead_ms = written - time.time() * 1000
    assert -60000 < lead_ms < YEARS / 1e6 + 60000, \
        "a new key's version leads by at most the largest jump: %d ms" % lead_ms
    story.verify()


@pytest.mark.parametrize("moved, restarted, hours", [
    ("abc", "abc", 7), ("abc", "abc", 72), ("abc", "a", 72), ("abc", "", 72), ("ab", "ab", 72), ("ab", "a", 72),
    ("a", "a", 72)])
@pytest.mark.slow
def test_status_is_healthy_only_if_a_service_can_write(clusters, moved, restarted, hours):
    """Nodes restart and give promises while their clocks are ahead. Then the clocks are corrected."""
    clocks = {name: Clock(name) for name in "abc"}
    nodes = {name: clusters.member(name, environment=clocks[name].environment) for name in "abc"}
    cluster = clusters.of(list(nodes.values()), partitions=16)

    def put(key):
        return cluster.kho("--json", "put", "records", key, "v", expect=None)

    def judge(stage):
        """The status makes no probe, so the service gets no help from an admin's write."""
        status = cluster.kho(*STATUS, "--json", expect=None).json()
        results = [put("old"), put(stage)]
        say("%s: %s, lead %d ms, puts %s" % (stage, status["health"], status["version_lead_ms"],
                                            [result.code for result in results]))
        assert status["health"] != "healthy" or all(result.code == 0 for result in results), \
            "%s: a service can write to a healthy cluster: %s, %s" % (stage, *results)
        return status

    assert judge("before")["version_lead_ms"] == 0
    for name in moved:
        clocks[name].move(hours * HOUR)
    assert judge("ahead")["health"] == ("healthy" if moved == "abc" else "degraded")
    for name in restarted:
        nodes[name].kill()
        nodes[name].start()
    judge("restarted")
    for name in moved:
        clocks[name].move(0)
    judge("corrected")
    status = judge("settled")

    say("status shows the lead that a new record gets")
    lead_ms = put("new").json()["written_ms"] - time.time() * 1000
    assert status["version_lead_ms"] > lead_ms - 120000
    if restarted == "abc":
        assert status["health"] == "healthy" and abs(status["version_lead_ms"] - hours * 3600000) < 120000
        assert "Warning: New versions are up to" in cluster.kho(*STATUS).text
    assert status["health"] == "healthy"
    say("the cluster tolerates a failure, as the verdict promises")
    nodes["c"].kill()
    assert put("old").code == 0 and put("without c").code == 0


def test_status_is_not_healthy_if_clocks_that_agree_end_a_grant_early(clusters):
    clock = Clock("all")
    cluster = clusters.loopback(environment=clock.environment)
    cluster.grant(cluster.SERVICE, "records", "list,write", until="1d")
    clock.move(72 * HOUR)
    assert cluster.kho("--json", "put", "records", "key", "v", expect=None).json()["code"] == "EDENIED"
    assert cluster.kho(*STATUS, "--json", expect=8).json()["next"]["code"] == "clock_ahead"
    clock.move(0)
    cluster.kho("put", "records", "key", "v")
    cluster.kho(*STATUS, expect=0)


def test_a_fast_clock_ends_no_grace_period_of_the_sweep(clusters):
    cluster = clusters.loopback()
    cluster.kho("collection", "create", "scans", "--objects")
    for value in "ab":
        cluster.kho("put", "scans", "1/scan", value * 20000)
    clock = Clock("sweep")
    clock.move(24 * HOUR)
    with mock.patch.dict(os.environ, clock.environment):
        assert cluster.kho("sweep", "--json").json()["deleted"] == 0
        assert cluster.kho("sweep", "--json", "--grace", "1s").json()["deleted"] == 1
