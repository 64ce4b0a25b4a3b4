"""A secured cluster goes from 1 to 3 and from 3 to 5 replicas under load, and its collections follow.

Settings for --set: seed=N, rate=N, json=FILE.
"""

import subprocess

import pytest

from harness import KHO, await_replicas, path, start_subprocess, wait_for
from history import Story

pytestmark = pytest.mark.unsanitized


def cluster_map(members):
    return members.kho("cluster", "map", "--json").json()


def counts(members):
    """Returns the replica count of each collection."""
    return {one["name"]: one["replicas"] for one in cluster_map(members)["collections"]}


def add_nodes(clusters, members, names):
    for name in names:
        node = clusters.member(name).start()
        members.kho("node", "add", node.name, node.address, within=120)
        members.members.append(node)


def begin_and_kill(members, replicas):
    """Kills the command while it copies, so that the map keeps both placements."""
    process = start_subprocess([KHO, "--cluster", members.cluster, "cluster", "set-replicas", str(replicas),
                                "--max-rate", "1K"], stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    wait_for("the new map", lambda: cluster_map(members)["replicas"] == replicas, 60)
    process.kill()
    process.communicate()
    assert cluster_map(members)["partitions_rebalancing"] == 64


@pytest.mark.slow
def test_no_call_fails_while_the_count_rises(clusters, settings):
    opts = settings(seed=1, rate=300, json="")
    members = clusters.of([clusters.member("a")], partitions=64)
    story = Story("replicas", members, opts.seed, opts.json, allowed={"ENOTAPPLIED", "EUNDECIDABLE"},
                  value_max=2000)
    load = story.load(rate=opts.rate, patient=1)
    story.wait_for_progress(load)
    for old, new, names in (1, 3, "bc"), (3, 5, "de"):
        add_nodes(clusters, members, names)
        begin_and_kill(members, new)
        story.wait_for_progress(load)
        members.kho("cluster", "set-replicas", str(old))
        assert (counts(members)["records"], cluster_map(members)["partitions_rebalancing"]) == (old, 0)
        story.wait_for_progress(load)
        begin_and_kill(members, new)
        story.wait_for_progress(load)
        result = members.kho("cluster", "set-replicas", str(new), "--json", within=300).json()
        assert result["changed"] and result["records_copied"] > 0
        assert (counts(members)["records"], cluster_map(members)["partitions_rebalancing"]) == (new, 0)
        story.wait_for_progress(load)
    load.stop()
    members.cluster = story.cluster = ",".join(member.address for member in members)
    story.verify(with_each_node_down=False)
    for member in members.members[:2]:
        member.kill()
    story.read_back()
    story.check_history()


@pytest.mark.slow
def test_holds_ledgers_and_the_trash_follow(clusters):
    members = clusters.of([clusters.member(name) for name in "abc"], partitions=64)
    for name, options in ("cache", ["--replicas", "1"]), ("old", ["--replicas", "3"]):
        members.kho("collection", "create", name, *options)
    for collection, key in ("records", "held"), ("records", "erased"), ("cache", "k"), ("old", "k"):
        members.kho("put", collection, key, "value")
    hold = members.kho("hold", "add", "case-1", "records", "held", "--json").json()["copy"]
    members.kho("collection", "drop", "old", "--yes")
    members.grant(members.SERVICE, "records", "list,write,erase")
    with open(path("policy"), "w") as file:
        file.write(members.kho("policy", "export").out.decode())

    result = members.kho("cluster", "set-replicas", "5", expect=6)
    assert "5 replicas need at least 5 nodes that are not draining; add nodes" in result.text
    result = members.kho("cluster", "set-replicas", "1", expect=6)
    assert "the replica count cannot be lowered from 3 to 1" in result.text
    members.kho("cluster", "set-replicas", "8", expect=2)

    add_nodes(clusters, members, "de")
    await_replicas(members)
    before = counts(members)
    plan = members.kho("cluster", "set-replicas", "5", "--plan", "--json").json()
    assert (plan["partitions"], plan["replicas"], plan["at_risk"]) == (64, 128, 0)
    assert counts(members) == before
    result = members.kho("cluster", "set-replicas", "5", "--json", within=120).json()
    assert result["records_copied"] == plan["records"]
    assert counts(members) == {name: 1 if name == "cache" else 5 for name in before}
    assert hold in before and {"kho.trash", "kho.erased"} <= {name.rsplit(".", 1)[0] for name in before}
    assert not members.kho("cluster", "set-replicas", "5", "--json").json()["changed"]
    members.kho("verify")

    epoch = cluster_map(members)["epoch"]
    members.kho("policy", "apply", path("policy"), "--yes")
    assert cluster_map(members)["epoch"] == epoch, "the policy from before the change is still in force"
    members.kho("collection", "undrop", "old")
    for member in members.members[1:3]:
        member.kill()
    assert members.kho("get", "old", "k").text.strip() == "value"
    assert members.kho("get", hold, "held").text.strip() == "value"
