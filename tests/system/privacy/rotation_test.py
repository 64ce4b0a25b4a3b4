"""While clients check every result, the nodes of a cluster encrypt their existing data one by one,
and then rotate their master keys. No operation fails, and the old keys are no longer needed."""

import glob
import os
import secrets
import signal

import pytest

from harness import BIN, KHO, Program, run, say, wait_for

MARKER = secrets.token_urlsafe(16).replace("-", "_")


def stats(members, node):
    return members.status()[node.name].get("stats") or {}


def key_file(node):
    return node.data + ".key"


def has_marker(node):
    for name in glob.glob(node.data + "/shard-*/segment-*"):
        try:
            with open(name, "rb") as file:
                if MARKER.encode() in file.read():
                    return True
        except FileNotFoundError:
            pass
    return False


def await_writes(members, node):
    before = stats(members, node).get("commits", 0)
    wait_for("the load writes to the node", lambda: stats(members, node).get("commits", 0) > before + 20)


@pytest.mark.guard
def test_nodes_encrypt_their_data_and_rotate_their_keys_under_load(clusters):
    nodes = [clusters.member(name, shards=2 if name == "a" else 1) for name in "abc"]
    members = clusters.of(nodes, "old")
    members.kho("collection", "create", "load")
    members.kho("put", "old", "name", MARKER)
    load = Program(os.path.join(BIN, "system_load"), "--cluster", members.cluster, "--collection",
                   "load", "--threads", "1")

    say("each node encrypts its existing data while it serves")
    for node in nodes:
        wait_for("the unencrypted files contain the value", lambda: has_marker(node))
        run(KHO, "key", "add", key_file(node))
        node.signal(signal.SIGTERM)
        assert node.wait() == 0, "the node stops cleanly"
        node.options = ("--key-file", key_file(node), "--encrypt-existing")
        await_writes(members, node.start())
    for node in nodes:
        wait_for("all files are encrypted", lambda: stats(members, node).get("plaintext_files") == 0,
                 within=120)
        assert stats(members, node)["encrypted"] and not has_marker(node), "no file contains the value"

    say("each node rotates its master key")
    for node in nodes:
        new, old = run(KHO, "key", "add", key_file(node), "--json").json()["keys"]
        assert stats(members, node)["key_id"] == int(old["id"], 16), "the status shows the old key"
        node.signal(signal.SIGHUP)
        wait_for("no file needs the old key", lambda: (now := stats(members, node)).get("key_id") ==
                 int(new["id"], 16) and now["old_key_files"] == 0)
        run(KHO, "key", "rm", key_file(node), old["id"], "--yes")
        await_writes(members, node)
    result = load.stop().json()
    assert result["operations"] > 0 and result["failures"] == 0, "no operation has failed: %s" % result

    say("after a crash, the new keys alone open all data")
    for node in nodes:
        node.end()
        node.options = node.options[:-1]
        node.start()
    assert members.kho("get", "old", "name").out.decode() == MARKER, "the old record is intact"
    members.kho("repair")
    members.kho("verify", "--deep")
