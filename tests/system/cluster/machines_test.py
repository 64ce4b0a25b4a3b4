"""Servers with several disks: placement and the status know which nodes share a machine, and one
command adds, drains or removes all nodes of a machine."""

import os

import pytest

from harness import KHO, STATUS, Program, wait_for
from history import Story
from members import free_ports
import network

UNLIMITED = ("--max-rate", "unlimited")


def disk(clusters, name):
    """Returns the node of a disk such as a2, which is on the machine srv-a."""
    return clusters.member(name, options=("--machine", "srv-" + name[0]))


def servers(clusters, names, **options):
    return clusters.of([disk(clusters, name) for name in names.split()], partitions=64, **options)


def status(cluster, expect=0):
    return cluster.kho(*STATUS, "--json", expect=expect).json()


def held(cluster):
    return {node["name"]: node["partitions"] for node in cluster.kho("cluster", "map", "--json").json()["nodes"]}


def add(cluster, *members, options=(), expect=0):
    words = [word for member in members for word in (member.name, member.address)]
    return cluster.kho("node", "add", *words, *options, *UNLIMITED, "--json", expect=expect, within=120)


def test_second_disk_without_zone_shares_the_load_of_its_machine(clusters):
    cluster = servers(clusters, "a1 b1 c1", zones=("hanoi", "hue", "saigon"))
    cluster.kho("put", "records", "key", "value")
    second = disk(clusters, "a2").start()
    add(cluster, second)
    assert held(cluster) == {"a1": 32, "a2": 32, "b1": 64, "c1": 64}
    report = status(cluster)
    assert (report["machines"], report["zones"], report["partitions_sharing_machine"]) == (3, 3, 0)
    assert report["availability"]["machine_failures_tolerated"] == 1
    for word in "srv-a", "a2":
        assert cluster.kho("node", "ok-to-stop", "--machine", word, "--json").json()["nodes"] == ["a1", "a2"]
    cluster.kho("node", "ok-to-stop", "--machine", "srv-a", "srv-b", expect=3)
    assert "srv-z" in cluster.kho("node", "ok-to-stop", "--machine", "srv-z", expect=None).text
    second.kill()
    cluster.members[0].kill()
    assert cluster.kho("get", "records", "key").out == b"value"


def test_too_few_machines_are_degraded_until_the_advice_is_followed(clusters):
    cluster = servers(clusters, "a1 a2 b1", zones="xyz")
    report = status(cluster, expect=None)
    assert report["health"] == "degraded" and report["partitions_sharing_machine"] == 64
    assert [problem["code"] for problem in report["problems"]] == ["machine_shared"]
    assert report["next"]["advice"] == "add_machine"
    assert [report["availability"][unit + "_failures_tolerated"] for unit in ("node", "machine", "zone")] == [1, 0, 0]
    cluster.kho("node", "ok-to-stop", "--machine", "srv-a", expect=3)
    add(cluster, disk(clusters, "c1").start())
    assert status(cluster)["partitions_sharing_machine"] == 0


def test_disk_that_moves_to_another_machine_is_noticed(clusters):
    cluster = servers(clusters, "a1 b1 c1 d1")
    moved = cluster.members[3]
    moved.stop()
    moved.options = ("--machine", "srv-a")
    moved.start()
    assert status(cluster, expect=None)["next"]["command"].startswith("kho cluster rebalance --")
    cluster.kho("cluster", "rebalance", *UNLIMITED)
    status(cluster)
    assert held(cluster) == {"a1": 32, "d1": 32, "b1": 64, "c1": 64}


def test_one_machine_is_healthy_but_warns_unless_it_is_a_trial(clusters):
    network.need()
    machine = network.Machine("server")
    for host, warns in ("127.0.0.1", False), (machine.host, True):
        prefix = machine.prefix if warns else ()
        report = status(clusters.of([clusters.member("n%d" % port, "%s:%d" % (host, port), prefix=prefix)
                                     for port in free_ports(3)], partitions=64))
        assert ("one_machine" in [warning["code"] for warning in report["warnings"]]) == warns
        assert (report["machines"], report["availability"]["machine_failures_tolerated"]) == (1, 0)
        assert report["availability"]["zone_failures_tolerated"] == (0 if warns else 1)


@pytest.mark.slow
def test_server_is_added_and_the_one_with_the_authority_is_lost(clusters):
    """Both changes take one round, and no call fails unless a competing write hides its outcome."""
    cluster = servers(clusters, "a1 a2 b1 b2 c1 c2")
    # Competing clients can hide the verdicts of each other's writes (R8.5). Each change of the map makes
    # that likelier, and in so light a load, a single write can exceed the usual 1 %.
    story = Story("machines", cluster, allowed={"EUNDECIDABLE"}, hidden_percent=10)
    load = story.load(rate=50, patient=1, deadline=30000)  # On a busy machine, a contested call takes seconds.
    story.wait_for_progress(load, 50)
    new = [disk(clusters, name) for name in ("d1", "d2")]
    new[0].start()
    assert "node d2" in add(cluster, *new, expect=None).text and "d1" not in held(cluster), "all or nothing"
    new[1].start()
    assert add(cluster, *new, options=("--plan",)).json()["replicas"] == 48
    assert add(cluster, *new).json()["rounds"] == 1
    assert add(cluster, *new).json()["changed"] is False
    assert set(held(cluster).values()) == {24}

    for member in cluster.members[:2]:
        member.kill()
    cluster.members = cluster.members[2:] + new
    drain = ("node", "drain", "--machine", "srv-a", *UNLIMITED, "--json")
    assert "same command with --force" in cluster.kho(*drain, expect=None, within=60).text
    assert cluster.kho(*drain, "--force", "--plan").json()["replicas"] == 48
    assert cluster.kho(*drain, "--force", within=120).json()["rounds"] == 1
    cluster.kho("node", "rm", "--machine", "srv-a", within=60)
    assert held(cluster) == dict.fromkeys(("b1", "b2", "c1", "c2", "d1", "d2"), 32)
    story.wait_for_progress(load, 50)
    story.verify(with_each_node_down=False)


@pytest.mark.slow
def test_drain_of_one_dead_disk_names_the_other(clusters):
    cluster = servers(clusters, "a1 b1 c1 d1 d2", zones="xyzzz")
    cluster.kho("put", "records", "key", "value")
    for member in cluster.members[3:]:
        member.kill()
    assert "'kho node drain d2'" in cluster.kho("node", "drain", "d1", *UNLIMITED, expect=3, within=60).text
    assert "no node D2" in cluster.kho("node", "drain", "d1", "D2", expect=None).text
    cluster.kho("node", "drain", "d1", "d2", *UNLIMITED, within=60)
    cluster.kho("node", "rm", "d1", "d2", within=60)
    assert held(cluster) == {"a1": 64, "b1": 64, "c1": 64}
    assert cluster.kho("get", "records", "key").out == b"value"


@pytest.mark.parametrize("names", ["a1 a2 a3 a4 b1 c1 d1", "b1 c1 d1 a1 a2 a3 a4"])
@pytest.mark.slow
def test_dead_server_with_most_nodes_is_drained(clusters, names):
    """The first node is the map authority."""
    cluster = servers(clusters, names)
    cluster.kho("put", "records", "key", "value")
    for member in cluster.members:
        if member.name.startswith("a"):
            member.kill()
    cluster.kho("put", "records", "later", "value")
    drain = ("node", "drain", "--machine", "srv-a", *UNLIMITED)
    assert "same command with --force" in cluster.kho(*drain, "--deadline", "3s", expect=None, within=60).text
    cluster.kho(*drain, "--force", within=120)
    cluster.kho("node", "rm", "--machine", "srv-a", "--force", within=60)
    assert held(cluster) == {"b1": 64, "c1": 64, "d1": 64}
    assert [cluster.kho("get", "records", key).out for key in ("key", "later")] == [b"value"] * 2
    cluster.kho("verify")


@pytest.mark.slow
def test_clones_of_one_image_are_selected_by_their_addresses(clusters):
    hosts = {"a1": 1, "a2": 1, "b1": 2, "c1": 3}
    cluster = clusters.of([clusters.member(name, "127.0.0.%d:%d" % (host, port), options=("--machine", "clone"))
                           for (name, host), port in zip(hosts.items(), free_ports(4))], partitions=64)
    for word in "127.0.0.1", "a2":
        answer = cluster.kho("node", "ok-to-stop", "--machine", word, "--json", expect=None).json()
        assert answer["nodes"] == ["a1", "a2"]
    answer = cluster.kho("node", "ok-to-stop", "--machine", "a1", "--json", expect=None).json()
    assert answer["nodes"] == ["a2", "a1"], "a removal takes the named node last, so that it can be repeated"


@pytest.mark.slow
def test_node_with_the_given_address_is_selected_last(clusters):
    """A removal that fails halfway can be repeated only while the address is still in the map."""
    hosts = {"a1": 1, "a2": 2, "b1": 3, "c1": 4}
    cluster = clusters.of([clusters.member(name, "127.0.0.%d:%d" % (host, port), options=("--machine", name[0]))
                           for (name, host), port in zip(hosts.items(), free_ports(4))], partitions=64)
    answer = cluster.kho("node", "ok-to-stop", "--machine", "127.0.0.1", "--json", expect=None).json()
    assert answer["nodes"] == ["a2", "a1"]


def test_a_collection_with_fewer_replicas_survives_a_zone(clusters):
    cluster = clusters.of([clusters.member(name) for name in "abcde"], partitions=16, replicas=5)
    cluster.kho("collection", "create", "notes", "--replicas", "3")
    rows = "".join('{"id": "key%d"}\n' % number for number in range(100)).encode()
    cluster.kho("import", "notes", "-", "--format", "jsonl", stdin=rows)

    # Every node is in every row, so these zones cannot be put right.
    for name, zone in zip("abcde", "xxyyz"):
        cluster.kho("node", "set-zone", name, zone, *UNLIMITED)
    report = status(cluster, expect=None)
    assert report["health"] == "degraded"
    assert [problem["code"] for problem in report["problems"]] == ["collection_shares_zone"]
    refusal = cluster.kho("collection", "create", "drafts", "--replicas", "3", expect=None)
    assert refusal.code != 0 and "add a node to the smallest zone" in refusal.text

    # A restore does not wait for another node.
    cluster.kho("backup", "create", "backup", "notes", "--unencrypted")
    cluster.kho("restore", "backup", "notes", "--as", "trial", "--yes")
    assert len(cluster.kho("export", "trial", "--format", "jsonl").out.splitlines()) == 100

    add(cluster, clusters.member("f").start(), options=("--zone", "z"))
    assert status(cluster)["availability"]["zone_failures_tolerated"] == 1
    cluster.kho("collection", "create", "drafts", "--replicas", "3")

    # The drain needs two rounds, and must not wait for its dead node.
    cluster.members[3].kill()
    cluster.kho("node", "drain", "d", *UNLIMITED)
    assert status(cluster, expect=None)["availability"]["zone_failures_tolerated"] == 1
    for member in cluster.members[:2]:
        member.kill()
    assert len(cluster.kho("export", "notes", "--format", "jsonl").out.splitlines()) == 100


def test_a_drain_during_a_round_leaves_no_records_behind(clusters):
    """The only node that can take the dead one's place in a row is the one that is just leaving that row."""
    cluster = clusters.of([clusters.member(name) for name in "abcde"], partitions=32, replicas=5)
    cluster.kho("collection", "create", "notes", "--replicas", "3")
    rows = "".join('{"id": "key%d", "text": "%s"}\n' % (number, os.urandom(4000).hex()) for number in range(300))
    cluster.kho("import", "notes", "-", "--format", "jsonl", stdin=rows.encode())

    joining = clusters.member("f").start()
    adding = Program(KHO, "--cluster", cluster.cluster, "node", "add", "f", joining.address, "--max-rate", "64K")
    wait_for("the round has begun", lambda: "f" in held(cluster))
    adding.end()
    cluster.members[4].kill()
    cluster.kho("node", "drain", "e", *UNLIMITED)
    cluster.kho("node", "rm", "e")

    # A record beyond the three replicas would be out of every erasure's reach.
    cluster.kho("repair")
    nodes = cluster.status().values()
    stored_bytes = sum(node["stats"]["value_bytes"] for node in nodes)
    assert round(stored_bytes / len(rows), 1) == 3
