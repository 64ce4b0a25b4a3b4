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

from harness import STATUS, await_replicas, path, wait_for


def test_a_node_locks_its_log_and_waits_for_such_locks(clusters):
    cluster = clusters.loopback()
    node = cluster.members[0]
    cluster.kho("put", "records", "key", "value")
    await_replicas(cluster)
    segment = min(glob.glob(os.path.join(node.data, "shard-*", "segment-" + "?" * 16)))

    with open(segment, "rb") as file:
        with pytest.raises(BlockingIOError):
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        fcntl.flock(file, fcntl.LOCK_SH)  # It outlasts the process, like the lock of a write in flight.
        node.end()
        starts = node.log().count("serving on")
        node.start(serving=False)
        wait_for("the node to name the file", lambda: segment + " is still locked: waiting" in node.log())
        assert node.log().count("serving on") == starts
    wait_for("the node to serve", lambda: node.log().count("serving on") > starts)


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

    def unconfirmed():
        nodes = cluster.kho(*STATUS, "--json", expect=None).json()["nodes"]
        return {node["name"] for node in nodes if node["stats"]["unconfirmed"]}

    assert unconfirmed() >= {forgetful.name, absent.name}
    cluster.kho("repair")
    assert not unconfirmed()
