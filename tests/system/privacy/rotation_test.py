"""While clients check every result, the nodes of a cluster encrypt their existing data one by one,
and then rotate their master keys. No operation fails, and the old keys are no longer needed."""

import glob
import os
import secrets
import signal

from harness import BIN, KHO, STATUS, Node, Program, check, done, run, say, wait_for

nodes = [Node(name, shards=2 if name == "a" else 1).start() for name in "abc"]
addresses = ["127.0.0.1:%d" % node.port for node in nodes]
marker = secrets.token_urlsafe(16).replace("-", "_")


def kho(*args, **options):
    return run(KHO, "--cluster", ",".join(addresses), *args, **options)


def stats(node):
    rows = kho(*STATUS, "--json", expect=None).json()["nodes"]
    return rows[nodes.index(node)].get("stats") or {}


def key_file(node):
    return node.data + ".key"


def has_marker(node):
    for name in glob.glob(node.data + "/shard-*/segment-*"):
        try:
            with open(name, "rb") as file:
                if marker.encode() in file.read():
                    return True
        except FileNotFoundError:
            pass
    return False


def await_writes(node):
    before = stats(node).get("commits", 0)
    wait_for("the load writes to the node", lambda: stats(node).get("commits", 0) > before + 20)


run(KHO, "cluster", "init", *addresses)
for collection in "old", "load":
    kho("collection", "create", collection)
kho("put", "old", "name", marker)
load = Program(os.path.join(BIN, "system_load"), "--cluster", ",".join(addresses), "--collection",
               "load", "--threads", "1")

say("each node encrypts its existing data while it serves")
for node, address in zip(nodes, addresses):
    wait_for("the unencrypted files contain the value", lambda: has_marker(node))
    run(KHO, "key", "add", key_file(node))
    node.signal(signal.SIGTERM)
    check(node.wait() == 0, "the node stops cleanly")
    node.options = ("--listen", address, "--key-file", key_file(node), "--encrypt-existing")
    await_writes(node.start())
for node in nodes:
    wait_for("all files are encrypted", lambda: stats(node).get("plaintext_files") == 0, within=120)
    check(stats(node)["encrypted"] and not has_marker(node), "no file contains the value")

say("each node rotates its master key")
for node in nodes:
    new, old = run(KHO, "key", "add", key_file(node), "--json").json()["keys"]
    check(stats(node)["key_id"] == int(old["id"], 16), "the status shows the old key")
    node.signal(signal.SIGHUP)
    wait_for("no file needs the old key", lambda: (now := stats(node)).get("key_id") ==
             int(new["id"], 16) and now["old_key_files"] == 0)
    run(KHO, "key", "rm", key_file(node), old["id"], "--yes")
    await_writes(node)
result = load.stop().json()
check(result["operations"] > 0 and result["failures"] == 0, "no operation has failed: %s" % result)

say("after a crash, the new keys alone open all data")
for node in nodes:
    node.end()
    node.options = node.options[:-1]
    node.start()
check(kho("get", "old", "name").out.decode() == marker, "the old record is intact")
kho("repair")
kho("verify", "--deep")
done()
