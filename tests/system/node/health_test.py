"""A node with a wrong clock shows in `kho status`, in its own log and in the repair daemon's. No
signal ends a node or the daemon silently. A node warns if it is configured with more memory or disk
than the machine has."""

import ctypes
import json
import os
import signal
import struct
import subprocess

import pytest

from harness import AGENT, STATUS, Node, add_cleanup, fail, path, say, start_subprocess, wait_for
from preloading import clock_from

IGNORED = (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGALRM)
SILENT = (signal.SIGPIPE, signal.SIGXFSZ)
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
UP = ("up", [])


def shift_clock(seconds):
    file = os.open(path("clock"), os.O_WRONLY | os.O_CREAT, 0o644)
    os.pwrite(file, struct.pack("=q", seconds * 10 ** 9), 0)
    os.close(file)


def events(name, fact):
    with open(path("daemon.log")) as log:
        lines = [json.loads(line) for line in log if line.endswith("\n")]
    return [line[fact] for line in lines if line["event"] == name]


def conditions(members, expect):
    nodes = members.kho(*STATUS, "--json", expect=expect).json()["nodes"]
    return {node["name"]: (node["state"], node["conditions"]) for node in nodes}


def ptrace(request, thread):
    return ctypes.CDLL(None).ptrace(request, thread, None, None) == 0


def shard_thread(node):
    tasks = "/proc/%d/task/" % node.process.pid
    for thread in os.listdir(tasks):
        with open(tasks + thread + "/comm") as name:
            if name.read() == "kho shard 0\n":
                return int(thread)
    return fail("the node has no thread for shard 0")


def start_daemon(members):
    with open(path("daemon.log"), "wb") as output:
        return start_subprocess([AGENT, "--cluster", members.cluster, "repair", "--json"],
                                stdin=subprocess.DEVNULL, stdout=output)


def test_blocked_shard_thread_is_logged(clusters):
    """A tracer simulates a hung file system."""
    blocked, = clusters.loopback("a")
    traced = shard_thread(blocked)
    if not ptrace(PTRACE_SEIZE, traced):
        pytest.skip("this machine does not allow ptrace")
    add_cleanup(lambda: ptrace(PTRACE_DETACH, traced), before_processes=True)
    assert ptrace(PTRACE_INTERRUPT, traced), "the thread is stopped"
    wait_for("the node logs the blocked thread",
             lambda: "warning shard 0 is stalled" in blocked.log())
    assert ptrace(PTRACE_DETACH, traced), "the thread continues"
    wait_for("the node logs the end", lambda: "info shard 0 is no longer stalled" in blocked.log())


def test_wrong_clock_is_reported_until_it_is_corrected(clusters):
    say("a node starts with a clock that is two days behind")
    shift_clock(-2 * 86400)
    shifted = clock_from(path("clock"))
    # A new certificate would not be valid yet on that clock.
    a, b, c = (clusters.member(name, environment=shifted if name == "c" else None, secure=False)
               for name in "abc")
    members = clusters.of([a, b, c])
    daemon = start_daemon(members)
    found = conditions(members, expect=8)
    assert found == {"a": UP, "b": UP, "c": ("clock behind", ["clock_behind"])}, str(found)
    text = members.kho(*STATUS, expect=8).text
    assert "Node c: clock behind: synchronise it (" in text, "the text has the skew: " + text
    wait_for("the node logs it",
             lambda: "warning the clock is behind the cluster's time by 48 h" in c.log())
    wait_for("the daemon logs it", lambda: events("condition_started", "condition") == ["clock_behind"])

    say("the clock is corrected")
    shift_clock(0)
    assert conditions(members, expect=0) == {"a": UP, "b": UP, "c": UP}, "all nodes are up"
    wait_for("the node logs it", lambda: "info the clock is no longer behind" in c.log())
    wait_for("the daemon logs it", lambda: events("condition_ended", "condition") == ["clock_behind"])
    wait_for("the daemon logs that the node is healthy", lambda: events("node_healthy", "node"))
    assert c.log().count("the clock is") == 2 and "the clock is" not in a.log() + b.log(), "one line each"
    daemon.terminate()
    assert daemon.wait(20) == 0, "the daemon stops cleanly"


def test_node_and_daemon_survive_and_log_other_signals(clusters):
    members = clusters.loopback(secure=False)  # A secured node does not ignore SIGHUP.
    a, daemon = members.members[0], start_daemon(members)
    wait_for("the daemon has started", lambda: events("watching", "event"))
    for number in IGNORED + SILENT + (signal.SIGRTMIN + 1,):
        a.signal(number)
        daemon.send_signal(number)
    names = sorted([number.name for number in IGNORED] + ["signal %d" % (signal.SIGRTMIN + 1)])
    wait_for("the node logs them",
             lambda: all("warning %s ignored" % name in a.log() for name in names))
    wait_for("the daemon reloads on SIGHUP", lambda: events("reloaded", "event"))
    names.remove("SIGHUP")
    wait_for("the daemon logs the others", lambda: sorted(events("signal_ignored", "signal")) == names)
    members.kho(*STATUS, expect=0)
    daemon.terminate()
    assert daemon.wait(20) == 0, "the daemon stops cleanly"


def test_fatal_signal_is_logged():
    b = Node("b").start()
    b.signal(signal.SIGABRT)
    assert b.wait() == -signal.SIGABRT, "the signal ends the node"
    assert b.log().endswith("fatal: terminated by SIGABRT\n"), "its last line names the signal"


def test_node_warns_if_the_machine_lacks_memory_or_disk():
    a = Node("a").start()
    assert "--memory is" not in a.log(), "the default memory fits"
    log = Node("greedy", "--memory", "16T", "--reserve", "16T").start().log()
    assert "warning --memory is 16777216 MiB, but " in log, "the node warns about memory"
    assert "is too small" in log and "16777312 MiB are needed" in log, "the node warns about the volume"
