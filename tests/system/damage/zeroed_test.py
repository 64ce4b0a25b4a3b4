"""A node whose log reads as zeros after a clean stop or a crash does not vote until it is repaired,
and `kho status` says so. A node whose manifest, map or identity file is zeroed does not start."""

import glob
import os
import struct

import pytest

from harness import NODE, STATUS, await_replicas, path, run, wait_for

pytestmark = pytest.mark.quick

KEYS = ["key-%d" % number for number in range(40)]


def write_all(cluster, value):
    with open(path("in.jsonl"), "w") as file:
        file.writelines('{"id":"%s","value":"%s"}\n' % (key, value) for key in KEYS)
    cluster.kho("import", "records", "in.jsonl", "--yes")


def zero(name, offset):
    with open(name, "r+b") as file:
        used = len(file.read().rstrip(b"\0"))
        file.seek(offset)
        file.write(bytes(max(0, used - offset)))


def shard_files(cluster, pattern):
    return glob.glob(os.path.join(cluster.data("a"), "shard-*", pattern))


def checkpoints_follow(cluster, acknowledged):
    """Returns True if the checkpoints of a's shards have reached their durable sequences."""
    total = 0
    for name in shard_files(cluster, "manifest"):
        with open(name, "rb") as file:
            total += struct.unpack_from("<Q", file.read()[-4096:], 24)[0]
    return total >= acknowledged


@pytest.mark.parametrize("how, offset", [("stop", 0), ("kill", 4096)])
@pytest.mark.lengthy
def test_a_node_with_a_zeroed_log_does_not_vote_until_it_is_repaired(clusters, how, offset):
    """Node c lags, and the segments of node a are zeros from the offset on."""
    cluster = clusters.local(shards=2)
    write_all(cluster, "old")
    cluster.stop("c")
    write_all(cluster, how)
    if how == "kill":
        acknowledged = cluster.status()["a"]["stats"]["durable_sequence"]
        wait_for("the checkpoints", lambda: checkpoints_follow(cluster, acknowledged))
    getattr(cluster, how)("a")
    for segment in shard_files(cluster, "segment-" + "?" * 16):
        zero(segment, offset)
    cluster.start("a", "c")
    assert cluster.status(expect=8)["a"]["stats"]["damage_markers"] == 2, \
        "both shards of a are damaged"
    cluster.stop("b")
    cluster.kho("--deadline", "1s", "get", "records", KEYS[0], expect=3)
    cluster.start("b")
    cluster.kho("repair")
    cluster.kho(*STATUS)
    cluster.stop("b")
    cluster.kho("export", "records", path("out.jsonl"))
    with open(path("out.jsonl")) as file:
        assert file.read().count(how) == len(KEYS), "a and c have every new value"
    cluster.start("b")


@pytest.mark.parametrize("name, code", [("shard-001/manifest", 1), ("shard-001/map", 1), ("node", 4)])
def test_a_node_with_a_zeroed_metadata_file_does_not_start(clusters, name, code):
    cluster = clusters.local(shards=2)
    write_all(cluster, "old")
    await_replicas(cluster)
    cluster.stop("a")
    zero(os.path.join(cluster.data("a"), name), 0)
    result = run(NODE, "run", cluster.data("a"), "--listen", "127.0.0.1:0", *cluster.security("a"), expect=code)
    assert os.path.basename(name) in result.text, "the error names %s: %s" % (name, result)
