"""A node and the repair daemon behave as services: they reload their configuration and notify the
watchdog, and the node logs its version, each map change and its recovery once for all shards."""

import json
import os
import signal
import subprocess

import pytest

from harness import AGENT, Manager, path, run, start_subprocess, wait_for
from preloading import preloaded


def write(name, text):
    with open(path(name), "w") as file:
        file.write(text)


def await_log(node, manager, text):
    # A manager that does not read would make the node log warnings.
    wait_for("the node to log: " + text,
             lambda: manager.count(b"") >= 0 and text in node.log(), 90)


def reload_node(node, manager, text, expected):
    write("node.conf", text)
    node.signal(signal.SIGHUP)
    await_log(node, manager, expected)


def await_event(name):
    def messages():
        with open(path("daemon.log")) as log:
            lines = [json.loads(line) for line in log if line.endswith("\n")]
        return [line["message"] for line in lines if line["event"] == name]
    return wait_for("the daemon to log " + name, messages, 90)[0]


@pytest.fixture
def manager():
    return Manager("node.notify")


@pytest.fixture
def node(clusters, manager):
    """A node with two shards that has not started. The files `spin` and `sleep` make a shard hang."""
    write("node.conf", "")
    environment = {**preloaded("libshard_hang.so"),
                   "KHO_HANG_SPIN": path("spin"), "KHO_HANG_SLEEP": path("sleep"),
                   **manager.environment}
    return clusters.member("a", shards=2, environment=environment,
                           options=("--config", path("node.conf"), "--scrub-days", "3"))


@pytest.fixture
def members(clusters, node):
    return clusters.of([node])


def test_node_logs_its_version_and_each_map_once(clusters, node, manager):
    members = clusters.of([node], collection="drafts")
    assert " info kho-node 0." in node.log().splitlines()[0], "the first line has the version"
    members.kho("collection", "rename", "drafts", "records")
    await_log(node, manager, "info cluster map updated to epoch 4: collection 'drafts' renamed to 'records'")
    assert node.log().count("cluster map updated") == 4, "each map is logged once"


def test_node_reloads_its_configuration(members, node, manager):
    members.kho("put", "records", "key", "value")
    reload_node(node, manager, "reserve = 16T\nmemory = 2G\nscrub-days = 5\n",
                "warning restart the node to change memory from 1.0 GiB to 2.0 GiB\n")
    assert "changed reserve from 1.0 GiB to 16.0 TiB\n" in node.log(), \
        "the command line still overrides the file"
    wait_for("both shards to apply the reserve", lambda: node.log().count("full to its reserve") == 2)
    reload_node(node, manager, "reserve = 1M\nlog-level = loud\n", "old settings stay in effect")
    assert members.kho("put", "records", "key", "value", "--json", expect=None).json()["code"] == "ENOSPACE", \
        "an invalid file changes nothing"
    reload_node(node, manager, "reserve = 1M\n", "info the node is healthy again")
    assert (node.log().count("healthy again") == 1 and
            node.log().split("healthy again")[0].count("has free space again") == 2), \
        "the node is healthy once both shards are"
    members.kho("put", "records", "key", "value")


def test_repair_daemon_needs_its_configuration_file():
    missing = run(AGENT, "repair", "--config", path("repair.conf"), expect=2)
    assert "repair.conf: No such file" in missing.text, "a missing file is an error: %s" % missing


def test_repair_daemon_reloads_its_configuration(members):
    daemon_manager = Manager("repair.notify")
    write("repair.conf", "# a comment\njson = yes\ninterval = 7s\n")
    write("kho.conf", "cluster = %s\n" % members.cluster)
    with open(path("daemon.log"), "wb") as output:
        daemon = start_subprocess([AGENT, "repair", "--config", path("repair.conf"), "--deadline", "10s"],
                                  stdin=subprocess.DEVNULL, stdout=output,
                                  env=dict(os.environ, KHO_CONFIG=path("kho.conf"),
                                           **daemon_manager.environment))
    assert "every 7.0 s" in await_event("watching"), "the options of both files are used"
    write("repair.conf", "cluster = 127.0.0.1:1\njson = yes\ninterval = 1s\nmax-rate = 1M\ndeadline = 9s\n")
    daemon.send_signal(signal.SIGHUP)
    assert await_event("reloaded").endswith("--max-rate from unset to 1M, --interval from 7s to 1s"), \
        "the changes are logged"
    assert "--cluster from" in await_event("restart_needed"), "another cluster needs a restart"
    assert "line 5: deadline has no effect, because the command line sets" in await_event("config_ignored")
    write("repair.conf", "log-level = loud\n")
    daemon.send_signal(signal.SIGHUP)
    await_event("reload_failed")  # still in JSON
    assert daemon_manager.count(b"READY=1") == 1 and daemon_manager.count(b"WATCHDOG=1") > 0, \
        "the daemon notifies systemd"
    daemon.terminate()
    assert daemon.wait(60) == 0, "the daemon stops cleanly"


def test_shard_that_waits_for_the_disk_does_not_trigger_the_watchdog(io_engine, members, node, manager):
    write("sleep", "")
    wait_for("a shard to hang", lambda: os.path.getsize(path("sleep")) > 0, 90)
    manager.await_watchdog(8)
    os.remove(path("sleep"))
    assert "spinning" not in node.log(), "the shard is not reported as spinning"


@pytest.mark.slow
def test_spinning_shard_triggers_the_watchdog(io_engine, members, node, manager):
    write("spin", "")
    await_log(node, manager, "is spinning")
    # The main thread handles a signal only after the check that logged the line.
    reload_node(node, manager, "reserve = 2M\n", "to 2.0 MiB")
    notified = manager.count(b"WATCHDOG=1")
    try:
        node.process.wait(1)  # four intervals of the watchdog
    except subprocess.TimeoutExpired:
        pass
    assert manager.count(b"WATCHDOG=1") == notified, "the notifications have stopped"
    os.remove(path("spin"))
    manager.await_watchdog(1)


def test_reload_changes_the_log_level_and_format(members, node, manager):
    reload_node(node, manager, "log-format = json\nlog-level = warning\n", "log-format from text to json")
    with open(path("node.conf"), "wb") as file:
        file.write(b"\"\\\xff = 1\n")
    node.signal(signal.SIGHUP)
    await_log(node, manager, "unknown option")
    # A reload sets the level after it has logged its line, so only the next reload proves that.
    members.kho("collection", "create", "quiet")
    lines = [json.loads(line) for line in node.log()[node.log().index('{"time"'):].splitlines()]
    assert any(line["level"] == "error" and "unknown option '\"\\?'" in line["message"] for line in lines), \
        "quotes and invalid UTF-8 are escaped"
    assert "quiet" not in node.log(), "info lines are no longer logged"
