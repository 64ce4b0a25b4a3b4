"""Another program removes, truncates or replaces the files of running nodes. The nodes report that,
and save what they still have. Their other warnings reach `kho status` too."""

import glob
import os
import shutil
import signal
import tempfile

import pytest

from harness import STATUS, add_cleanup, await_replicas, path, pause, wait_for


def findings(members, code):
    status = members.kho(*STATUS, "--json", expect=None).json()
    return [one["message"] for one in status["problems"] + status["warnings"] if one["code"] == code]


def await_rescue(members, nodes):
    for node in nodes:
        wait_for("the warning", lambda: "another program has" in node.log())
    wait_for("the rescue", lambda: not findings(members, "files_lost"), 90)


def replace(file):
    """Puts a copy in the file's place, as a tool that restores or synchronises files does."""
    shutil.copy(file, path("copy"))
    os.rename(path("copy"), file)


@pytest.mark.slow
@pytest.mark.parametrize("harm, pattern", [(os.unlink, "*"),
                                           (replace, "segment-*[!w]")])
def test_the_records_survive_if_all_nodes_lose_their_files(clusters, harm, pattern):
    members = clusters.loopback()
    members.kho("put", "records", "before", "v")
    await_replicas(members)
    for node in members:
        pause(node.process.pid)  # Otherwise its rescue could remove a listed file.
        for file in glob.glob(os.path.join(node.data, "shard-000", pattern)):
            if not file.endswith(".new"):
                harm(file)
        node.signal(signal.SIGCONT)
    members.kho("put", "records", "after", "v")
    await_rescue(members, members)
    assert any("another program has" in text for text in findings(members, "node_warning"))
    for node in members:
        node.kill()
        node.start()
    for key in "before", "after":
        assert members.kho("get", "records", key).out == b"v"
    members.kho(*STATUS)


@pytest.mark.slow
def test_truncated_files_are_damage_that_a_repair_cures(clusters):
    members = clusters.loopback()
    a, _, c = members
    members.kho("put", "records", "k", "v")
    await_replicas(members)
    for file in glob.glob(os.path.join(c.data, "shard-000", "*[!w]")):
        os.truncate(file, 0)
    await_rescue(members, [c])
    assert findings(members, "damaged")
    members.repair()
    c.kill()
    c.start()
    a.kill()
    assert members.kho("get", "records", "k").out == b"v"


@pytest.mark.slow
def test_a_loss_is_reported_until_the_file_is_back(clusters):
    members = clusters.loopback(options=("--compact-rate", "0"))
    node = members.members[0]
    members.kho("put", "records", "k", "v")
    await_replicas(members)
    for name in node.segments()[0], "node", "node-key", "shard-000", node.data:
        file = os.path.join(node.data, name)
        os.rename(file, path("aside"))
        wait_for("the report of " + name, lambda: findings(members, "files_lost"))
        members.kho(*STATUS, expect=8)
        assert "node a" in members.kho("verify", "--deep", expect=5).text
        os.rename(path("aside"), file)
        wait_for("the end of the report", lambda: not findings(members, "files_lost"))
    members.kho("verify", "--deep")


def test_a_node_that_has_lost_files_is_neither_stopped_nor_relied_on(clusters):
    members = clusters.loopback()
    a, b, _ = members

    def ask(*args, expect):
        return members.kho("node", "ok-to-stop", *args, expect=expect)

    os.unlink(os.path.join(a.data, "node"))
    wait_for("the report", lambda: findings(members, "files_lost"))
    assert "node a has lost files" in ask("a", expect=3).text
    assert [node["safe_to_stop"] for node in members.kho(*STATUS, "--json", expect=8).json()["nodes"]] == [
        False, True, True]
    ask("a", "--accept-lost-files", expect=0)
    assert "only one intact copy" in ask("c", expect=0).text
    os.unlink(os.path.join(b.data, "node"))
    wait_for("the second report", lambda: members.status()["b"]["stats"]["files_lost"])
    ask("c", "--accept-lost-files", expect=3)


def test_the_warnings_of_a_start_reach_the_status(clusters):
    in_memory = tempfile.mkdtemp(dir="/dev/shm")
    add_cleanup(lambda: shutil.rmtree(in_memory))
    node = clusters.member("a", data=os.path.join(in_memory, "a"), options=("--reserve", "1M"))
    open(os.path.join(node.data, "shard-000", "notes\x1b"), "w").close()
    members = clusters.of([node, clusters.member("b"), clusters.member("c")])
    node.stop()
    with open(os.path.join(node.data, "shard-000", "segment-00000000000000ff"), "w") as stray:
        stray.write("not a segment")
    node.start()
    said = " ".join(findings(members, "node_warning"))
    assert "tmpfs" in said and "notes?" in said and "not in the manifest" in said
    assert "tmpfs" in members.kho(*STATUS, expect=None).text
