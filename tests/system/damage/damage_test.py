"""A bit flipped on one replica's disk never reaches a reader. Another replica serves the read,
status and verify report the corruption, and repair fixes it."""

import os
import random

import pytest

from harness import await_replicas, flip_bit, path, say

pytestmark = pytest.mark.quick

# Random values are incompressible, so their bytes can be found on disk.
VALUES = {"record-%d" % number: random.Random(number).randbytes(3000 + 500 * number)
          for number in range(6)}


@pytest.fixture
def cluster(clusters):
    """A cluster in which every node stores VALUES in plaintext."""
    cluster = clusters.local(secure=False)
    for key, value in VALUES.items():
        with open(path("value"), "wb") as file:
            file.write(value)
        cluster.kho("put", "records", key, "@" + path("value"))
    await_replicas(cluster)
    return cluster


def check_all_records(cluster, text):
    for key, value in VALUES.items():
        assert cluster.kho("get", "records", key, within=30).out == value, \
            "%s has the correct value %s" % (key, text)


def flip(cluster, name, key):
    count = flip_bit(cluster.segments(name), VALUES[key][1000:1400])
    assert count >= 1, "the value of %s is in a segment of node %s" % (key, name)


def damaged(node):
    return node["code"] == "OK" and (
        node["stats"]["damage_markers"] > 0 or node["stats"]["suspect"] > 0 or
        node["stats"]["damaged_values"] > 0)


def repair_and_check(cluster, text):
    cluster.kho("repair", within=120)
    cluster.kho("verify")
    status = cluster.status(expect=0)
    assert not any(damaged(node) for node in status.values()), \
        "no damage is left %s: %s" % (text, status)


def read_until_detected(cluster, name):
    """Reads until the node detects the corruption. The client reads the value from only one
    replica, so several passes may be needed."""
    for _ in range(50):
        if damaged(cluster.status()[name]):
            return
        check_all_records(cluster, "while waiting for %s to detect the corruption" % name)


def test_flipped_bits_are_detected_and_repaired(cluster):
    say("a read detects corruption on a running node")
    cluster.stop("b")
    cluster.start("b")  # the restart empties the cache
    flip(cluster, "b", "record-1")
    for down in ("a", "c"):
        cluster.kill(down)
        check_all_records(cluster, "with a bit flipped on b and %s down" % down)
        cluster.start(down)
    read_until_detected(cluster, "b")
    status = cluster.status(expect=8)
    assert damaged(status["b"]) and not damaged(status["a"]) and not damaged(status["c"]), \
        "status reports damage only on b: %s" % status
    repair_and_check(cluster, "after the first repair")

    say("a read detects corruption after a restart that loaded keys and versions from footers")
    cluster.stop("b")
    flip(cluster, "b", "record-3")
    cluster.start("b")
    check_all_records(cluster, "while b has a corrupt block in its log")
    read_until_detected(cluster, "b")
    assert damaged(cluster.status(expect=8)["b"]), "status reports the damage"
    verify = cluster.kho("verify", "--json", expect=5).json()
    assert not verify["equal"], "verify reports the damage: %s" % verify
    check_all_records(cluster, "after verify")
    # After a restart with the damage marker set, b responds "unknown" for the record's partition, but
    # still serves other partitions.
    cluster.stop("b")
    cluster.start("b")
    cluster.kill("a")
    cluster.kho("--deadline", "4s", "get", "records", "record-3", expect=3, within=20)
    cluster.kho("get", "records", "no such key", expect=1, within=20)
    cluster.start("a")
    repair_and_check(cluster, "after the second repair")

    say("a repaired replica serves reads while the others cannot")
    cluster.stop("c")
    cluster.start("c")  # c knows its versions, and detects corrupt values only by reading them
    flip(cluster, "c", "record-1")
    flip(cluster, "c", "record-3")
    cluster.kill("a")
    check_all_records(cluster, "from the repaired node b, while c is damaged and a is down")
    cluster.start("a")
    repair_and_check(cluster, "after the third repair")


@pytest.mark.lengthy
def test_records_survive_if_each_node_in_turn_loses_a_part_of_its_log(cluster):
    for name, change in (("a", lambda file: os.truncate(file, os.path.getsize(file) // 2 + 512)),
                         ("b", lambda file: os.truncate(file, 5000)),
                         ("c", os.unlink)):
        cluster.stop(name)
        change(cluster.segments(name)[0])
        cluster.start(name)
        check_all_records(cluster, "while node %s lacks a part of its log" % name)
        cluster.kho("put", "records", "after-" + name, "written beside damage")
        repair_and_check(cluster, "after the repair of " + name)
    check_all_records(cluster, "at the end")
