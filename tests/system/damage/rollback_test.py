"""Somebody returns a node's machine to a snapshot, or clones it. kho notices, and loses or revives no record."""

import shutil

import pytest

from harness import STATUS, path, say, wait_for


def copy_directory(node):
    node.stop()
    shutil.copytree(node.data, path("copy"))
    node.start()


def run_on_the_copy(node):
    node.stop()
    shutil.rmtree(node.data)
    shutil.move(path("copy"), node.data)
    node.start()


@pytest.mark.guard
def test_a_rolled_back_node_is_refused_and_its_salvage_revives_no_erased_record(clusters):
    cluster = clusters.loopback()
    cluster.kho("collection", "create", "single", "--replicas", "1")
    with open(path("lines"), "w") as file:
        file.writelines("%d\n" % number for number in range(1, 61))
    cluster.kho("import", "single", "lines", "--format", "lines")
    copy_directory(cluster.members[2])
    cluster.kho("erase", "single", *["lines:%d" % number for number in range(31, 61)], "--receipt", "receipts", "--now")
    wait_for("a complete receipt",
             lambda: cluster.kho("receipt", "advance", "receipts", expect=None).code == 0)
    cluster.kho("receipt", "advance", "receipts")
    cluster.kho("repair")
    run_on_the_copy(cluster.members[2])

    say("the node is refused")
    assert "accept-loss" in cluster.kho("repair", expect=5).text
    problems = cluster.kho(*STATUS, "--json", expect=None).json()["problems"]
    assert [(one["code"], one["node"]) for one in problems] == [("node_rolled_back", "c")]
    result = cluster.kho("receipt", "advance", "receipts", expect=None)
    assert result.code != 0 and "node c runs on a snapshot" in result.text, result

    say("the salvage keeps the node's records, except for the erased ones")
    cluster.kho("cluster", "accept-loss", "--yes")
    cluster.kho(*STATUS)
    cluster.kho("export", "single", path("out.txt"))
    with open(path("out.txt")) as file:
        assert sorted(map(int, file)) == list(range(1, 31))


def test_set_address_refuses_a_clone_while_the_original_responds(clusters):
    cluster = clusters.loopback()
    original = cluster.members[2]
    copy_directory(original)
    clone = clusters.member("clone")
    clone.data, clone.security = path("copy"), original.security
    clone.start()
    result = cluster.kho("node", "set-address", "c", clone.address, expect=None)
    assert result.code != 0 and "is a clone" in result.text, result
    assert cluster.kho("cluster", "map", "--json").json()["nodes"][2]["port"] == original.port

    say("another address of the same process is no clone")
    cluster.kho("node", "set-address", "c", "localhost:%d" % original.port)
