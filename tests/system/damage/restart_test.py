"""A restart forgets nothing: a node waits for the writes of its predecessor, and one that runs on a copy does not
outvote a slow replica."""

import fcntl
import glob
import os
import shutil
import signal
import threading
import time

import pytest

from harness import STATUS, Manager, await_replicas, path, wait_for


def unconfirmed(cluster):
    nodes = cluster.kho(*STATUS, "--json", expect=None).json()["nodes"]
    return {node["name"] for node in nodes if node["stats"]["unconfirmed"]}


@pytest.mark.parametrize("kind", ["segment", "audit"])
def test_a_node_locks_its_logs_and_waits_for_such_locks(clusters, kind):
    cluster = clusters.loopback()
    node = cluster.members[0]
    cluster.kho("put", "records", "key", "value")
    await_replicas(cluster)
    pattern = os.path.join(node.data, "shard-*", kind + "-" + "?" * 16)
    name = min(wait_for("the node to create the file", lambda: glob.glob(pattern)))
    manager = Manager("notify")
    node.environment["NOTIFY_SOCKET"] = manager.environment["NOTIFY_SOCKET"]

    with open(name, "rb") as file:
        with pytest.raises(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        fcntl.flock(file, fcntl.LOCK_SH)  # It outlasts the process, like the lock of a write in flight.
        node.end()
        starts = node.log().count("serving on")
        node.start(serving=False)
        wait_for("the node to name the file", lambda: name + " is still locked: waiting" in node.log())
        wait_for("a message to systemd", lambda: manager.count(b"EXTEND_TIMEOUT_USEC=60000000\nSTATUS=waiting"))
        assert node.log().count("serving on") == starts
    wait_for("the node to serve", lambda: node.log().count("serving on") > starts)


def test_a_new_node_is_confirmed(clusters):
    assert not unconfirmed(clusters.local(shards=2))
    cluster = clusters.loopback()
    assert not unconfirmed(cluster)
    cluster.kho("node", "add", "d", clusters.member("d").start().address)
    assert not unconfirmed(cluster)


def test_a_copy_does_not_outvote_a_slow_replica(clusters):
    cluster = clusters.loopback()
    keeper, forgetful, absent = cluster.members
    cluster.kho("put", "records", "key", "old")
    await_replicas(cluster)
    forgetful.stop()
    shutil.copytree(forgetful.data, path("copy"))
    forgetful.start()
    absent.stop()
    cluster.kho("put", "records", "key", "new")
    forgetful.stop()
    shutil.rmtree(forgetful.data)
    shutil.move(path("copy"), forgetful.data)
    forgetful.start()
    absent.start()

    # On a busy machine, the pause may last so long that the replica rightly counts as down.
    begun = time.monotonic()
    keeper.signal(signal.SIGSTOP)
    threading.Timer(0.4, keeper.signal, [signal.SIGCONT]).start()
    value = cluster.kho("get", "records", "key").text.strip()
    assert value == "new" or time.monotonic() - begun >= 2

    def status():
        return " ".join(cluster.kho(*STATUS, expect=None).text.split())

    assert unconfirmed(cluster) >= {forgetful.name, absent.name}
    assert "'kho repair' ends that" in status()
    absent.stop()
    assert "once each missing node is back or replaced" in status()
    absent.start()
    cluster.kho("repair")
    assert not unconfirmed(cluster)
    assert "unconfirmed" not in status()
