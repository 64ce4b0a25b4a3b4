"""If two of three data directories are lost or damaged, an admin who does only what `kho status`
says gets three copies of every surviving record back."""

import os
import shutil

import pytest

from harness import STATUS, await_replicas, path, say

LINES = sorted('{"id":"key-%d"}' % number for number in range(200))


def zero_log(member):
    for segment in member.segments():
        with open(segment, "r+b") as file:
            used = len(file.read().rstrip(b"\0"))
            file.seek(4096)
            file.write(bytes(max(0, used - 4096)))


def follow(cluster, nodes, step):
    """Does what the next step says, after checking that the text says the same as the JSON."""
    say("%s: %s" % (step["advice"], step["command"]))
    printed = " ".join(cluster.kho(*STATUS, expect=None).text.split())
    assert step["message"] in printed and (step["command"] or "") in printed, printed
    if step["command"] is not None:
        words = step["command"].split()[1:]
        cluster.kho(*words, *(["--yes"] if "accept-loss" in words else []), within=120)
        return
    assert step["advice"] == "start_all" and "kho-node init" in step["message"], printed
    member = nodes[step["node"]]
    if not os.path.exists(member.data):
        member.init_data_dir()
    member.start()


# Node a is the map authority.
@pytest.mark.parametrize("lost, damaged", [
    ("ab", ""), ("", "ab"), ("c", "a"), *(pytest.param(*case, marks=pytest.mark.slow) for case in (("bc", ""), ("a", "b")))])
def test_status_leads_from_one_copy_to_three(clusters, lost, damaged):
    nodes = {name: clusters.member(name) for name in "abc"}
    cluster = clusters.of(list(nodes.values()), partitions=16)
    cluster.kho("import", "records", "-", "--format", "jsonl", stdin="\n".join(LINES).encode())
    cluster.kho("status", "--deadline", "10s")
    await_replicas(cluster)
    for name in lost + damaged:
        nodes[name].stop()
        if name in lost:
            shutil.rmtree(nodes[name].data)
        else:
            zero_log(nodes[name])

    followed = []
    while (status := cluster.kho(*STATUS, "--json", expect=None).json())["health"] != "healthy":
        assert status["next"] not in followed, "each step makes progress: %s" % followed
        followed.append(status["next"])
        follow(cluster, nodes, status["next"])

    assert followed[-1]["advice"] == "accept_loss", "the admin was told of the possible loss"
    counts = {node["stats"]["records"] for node in status["nodes"]}
    assert len(counts) == 1 and min(counts) >= len(LINES), "each node has all records: %s" % counts
    cluster.kho("verify", "--deep")
    survivor, = set(nodes) - set(lost + damaged)
    nodes[survivor].kill()
    cluster.kho("export", "records", path("out.jsonl"))
    with open(path("out.jsonl"), encoding="utf-8") as file:
        assert sorted(file.read().splitlines()) == LINES, "the new copies serve every record"
    cluster.kho("put", "records", "key-0", "a service can write again")
