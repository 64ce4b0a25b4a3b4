"""A node whose data directory was lost and reinitialised is refused, with a message that names
`node readmit`. After it is readmitted and repaired, it holds the records again."""

import shutil

import pytest

from harness import NODE, STATUS, await_replicas, path, run, say

pytestmark = pytest.mark.quick


@pytest.mark.lengthy
def test_a_wiped_node_votes_only_after_it_is_readmitted_and_repaired(clusters):
    cluster = clusters.local(collection=None)
    with open(path("lines.txt"), "w") as file:
        for number in range(3000):
            file.write("line %d of what must survive\n" % number)
    cluster.kho("import", "records", "lines.txt", "--format", "lines", "--create")
    await_replicas(cluster)
    incarnation = cluster.status(expect=0)["b"]["incarnation"]

    say("b's data directory is replaced by an empty one")
    cluster.stop("b")
    shutil.move(cluster.data("b"), path("old"))
    created = run(NODE, "init", cluster.data("b"), "--segment-size", "32M", "--json").json()
    assert created["incarnation"] != incarnation, "a new data directory has a new incarnation"
    cluster.kho("local", "start", "b", expect=None)
    result = cluster.kho(*STATUS, expect=8)
    assert "node readmit" in " ".join(result.text.split()), "status names the remedy: %s" % result
    result = cluster.kho("repair", expect=None)
    assert result.code != 0, "repair does not mistake the node for its old incarnation: %s" % result
    assert cluster.kho("get", "records", "lines.txt:7").out == b"line 6 of what must survive", \
        "the other two serve"

    say("the reinitialised node does not count for a quorum")
    cluster.kill("a")
    for key in ("lines.txt:1", "no such key"):
        result = cluster.kho("get", "records", key, expect=3, within=20)
    cluster.start("a")

    say("a readmitted node does not vote while it is empty")
    cluster.kho("node", "readmit", "unknown", expect=7)
    cluster.kho("node", "readmit", "b")
    assert cluster.status(expect=8)["b"]["incarnation"] == created["incarnation"], \
        "the map names the new incarnation"
    cluster.kill("a")
    result = cluster.kho("--deadline", "4s", "get", "records", "lines.txt:1", expect=None, within=20)
    assert result.code != 1 and (result.code != 0 or result.out == b"line 0 of what must survive"), \
        "the empty replica never causes a false 'not found': %s" % result
    cluster.start("a")

    say("the node is repaired")
    cluster.kho("repair", within=120)
    cluster.kho("verify")
    cluster.kho(*STATUS)
    cluster.kill("a")
    cluster.kho("export", "records", path("out.txt"), within=60)
    with open(path("lines.txt"), "rb") as before, open(path("out.txt"), "rb") as after:
        assert sorted(before.read().splitlines()) == sorted(after.read().splitlines()), \
            "b and c together hold every record"
    cluster.start("a")

    say("the old data directory is not readmitted, because it may hold deleted records")
    cluster.stop("b")
    shutil.move(cluster.data("b"), path("new"))
    shutil.move(path("old"), cluster.data("b"))
    cluster.kho("local", "start", "b", expect=None)
    result = cluster.kho("node", "readmit", "b", expect=None)
    assert result.code != 0 and "kho-node init" in result.text, \
        "readmit names the remedy: %s" % result
    cluster.stop("b")
    shutil.rmtree(cluster.data("b"))
    shutil.move(path("new"), cluster.data("b"))
    cluster.start("b")
    cluster.kho("repair")
    cluster.kho("verify")
