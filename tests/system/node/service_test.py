"""A node and the repair daemon behave as services: they reload their configuration and notify the
watchdog, and the node logs its version, each map change and its recovery once for all shards."""

import json
import os
import signal
import socket
import subprocess

from harness import BIN, KHO, check, cleanups, done, path, run, say, wait_for
from members import Member, Members, free_ports


def write(name, text):
    with open(path(name), "w") as file:
        file.write(text)


class Manager:
    """Receives the notifications of a service, as systemd does."""

    def __init__(self, name):
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.bind(path(name))
        self.socket.setblocking(False)
        self.environment = {"NOTIFY_SOCKET": path(name), "WATCHDOG_USEC": "1000000"}
        self.received = []

    def count(self, state):
        try:
            while True:
                self.received.append(self.socket.recv(200))
        except BlockingIOError:
            return sum(state in one for one in self.received)

    def await_watchdog(self, times):
        goal = self.count(b"WATCHDOG=1") + times
        wait_for("watchdog notifications", lambda: self.count(b"WATCHDOG=1") >= goal, 90)


def await_log(text):
    # A manager that does not read would make the node log warnings.
    wait_for("the node to log: " + text,
             lambda: manager.count(b"") >= 0 and text in node.log(), 90)


def reload_node(text, expected):
    write("node.conf", text)
    node.signal(signal.SIGHUP)
    await_log(expected)


def put(expect):
    members.kho("put", "records", "key", "value", expect=expect)


say("the version and map changes")
manager = Manager("node.notify")
write("node.conf", "")
environment = {"LD_PRELOAD": os.path.join(os.path.dirname(BIN), "lib", "libshard_hang.so"),
               "KHO_HANG_SPIN": path("spin"), "KHO_HANG_SLEEP": path("sleep"),
               "ASAN_OPTIONS": os.environ.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0",
               **manager.environment}
node = Member("a", "127.0.0.1:%d" % free_ports(1)[0], shards=2, environment=environment,
              options=("--config", path("node.conf"), "--scrub-days", "3"))
members = Members([node], collection="drafts")
check(" info kho-node 0." in node.log().splitlines()[0], "the first line has the version")
members.kho("collection", "rename", "drafts", "records")
await_log("info cluster map updated to epoch 3: collection 'drafts' renamed to 'records'")
check(node.log().count("cluster map updated") == 3, "each map is logged once")

say("the node reloads its configuration")
put(0)
reload_node("reserve = 16T\nmemory = 2G\nscrub-days = 5\n",
            "warning restart the node to change memory from 1.0 GiB to 2.0 GiB\n")
check("changed reserve from 1.0 GiB to 16.0 TiB\n" in node.log(),
      "the command line still overrides the file")
wait_for("both shards to apply the reserve", lambda: node.log().count("full to its reserve") == 2)
reload_node("reserve = 1M\nlog-level = loud\n", "old settings stay in effect")
check(members.kho("put", "records", "key", "value", "--json", expect=None).json()["code"] ==
      "ENOSPACE", "an invalid file changes nothing")
reload_node("reserve = 1M\n", "info the node is healthy again")
check(node.log().count("healthy again") == 1 and
      node.log().split("healthy again")[0].count("has free space again") == 2,
      "the node is healthy once both shards are")
put(0)

say("the repair daemon reloads its configuration")
missing = run(KHO, "repair", "--watch", "--config", path("repair.conf"), expect=2)
check("repair.conf: No such file" in missing.text, "a missing file is an error: %s" % missing)
daemon_manager = Manager("repair.notify")
write("repair.conf", "# a comment\nKHO_REPAIR=\"--json --interval 7s\"\n")
write("kho.conf", "cluster = %s\n" % members.cluster)
with open(path("daemon.log"), "wb") as output:
    daemon = subprocess.Popen([KHO, "repair", "--watch", "--config", path("repair.conf")],
                              stdin=subprocess.DEVNULL, stdout=output,
                              env=dict(os.environ, KHO_CONFIG=path("kho.conf"),
                                       **daemon_manager.environment))
cleanups.append(daemon.kill)


def await_event(name):
    def messages():
        with open(path("daemon.log")) as log:
            lines = [json.loads(line) for line in log if line.endswith("\n")]
        return [line["message"] for line in lines if line["event"] == name]
    return wait_for("the daemon to log " + name, messages, 90)[0]


check("every 7.0 s" in await_event("watching"), "the options of both files are used")
write("repair.conf", "KHO_CLUSTER=127.0.0.1:1\nKHO_REPAIR=--json --interval 1s --max-rate 1M\n")
daemon.send_signal(signal.SIGHUP)
check(await_event("reloaded").endswith("--max-rate from unset to 1M, --interval from 7s to 1s"),
      "the changes are logged")
check("--cluster from" in await_event("restart_needed"), "another cluster needs a restart")
write("repair.conf", "KHO_REPAIR=--log-level loud\n")
daemon.send_signal(signal.SIGHUP)
await_event("reload_failed")  # still in JSON
check(daemon_manager.count(b"READY=1") == 1 and daemon_manager.count(b"WATCHDOG=1") > 0,
      "the daemon notifies systemd")
daemon.terminate()
check(daemon.wait(60) == 0, "the daemon stops cleanly")

say("a shard that waits for the disk does not trigger the watchdog")
write("sleep", "")
wait_for("a shard to hang", lambda: os.path.getsize(path("sleep")) > 0, 90)
manager.await_watchdog(8)
os.remove(path("sleep"))
check("spinning" not in node.log(), "the shard is not reported as spinning")

say("a spinning shard triggers it")
write("spin", "")
await_log("is spinning")
# The main thread handles a signal only after the check that logged the line.
reload_node("reserve = 2M\n", "to 2.0 MiB")
notified = manager.count(b"WATCHDOG=1")
try:
    node.process.wait(1)  # four intervals of the watchdog
except subprocess.TimeoutExpired:
    pass
check(manager.count(b"WATCHDOG=1") == notified, "the notifications have stopped")
os.remove(path("spin"))
manager.await_watchdog(1)

say("the log's level and format")
reload_node("log-format = json\nlog-level = warning\n", "log-format from text to json")
members.kho("collection", "create", "quiet")
with open(path("node.conf"), "wb") as file:
    file.write(b"\"\\\xff = 1\n")
node.signal(signal.SIGHUP)
await_log("is not an option")
lines = [json.loads(line) for line in node.log()[node.log().index('{"time"'):].splitlines()]
check(any(line["level"] == "error" and '""\\?" is not an option' in line["message"]
          for line in lines), "quotes and invalid UTF-8 are escaped")
check("quiet" not in node.log(), "info lines are no longer logged")
done()
