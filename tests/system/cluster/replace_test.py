"""With --auto-replace, the repair daemon replaces nodes that stay down. The replicas of the first
node go to the standby node, and those of the second to the remaining nodes. The third cannot be
removed, because too few nodes would remain. A restarted daemon restarts its timer."""

import json
import os
import signal
import subprocess
import time

from harness import KHO, TEST_DIR, check, done, path, run, say, wait_for
from members import Member, free_ports, loopback

REPLACE_AFTER_SECONDS = 6
cluster = loopback("abcd")
standby = Member("standby", "127.0.0.1:%d" % free_ports(1)[0]).start()
members = {member.name: member for member in cluster}
with open(path("lines.txt"), "w") as file:
    for number in range(20000):
        file.write("line %d of what must survive\n" % number)
cluster.kho("import", "records", "lines.txt")
cluster.kho("repair")


class Daemon:
    def __init__(self, name, target=cluster, standbys=(standby,), max_rate="unlimited"):
        self.log_path = path(name)
        with open(self.log_path, "wb") as log:
            self.process = subprocess.Popen(
                [KHO, "--cluster", target.cluster, "repair", "--watch", "--json", "--max-rate",
                 max_rate, "--interval", "1s", "--auto-replace", "%ds" % REPLACE_AFTER_SECONDS,
                 "--standby", ",".join(standby.address for standby in standbys)],
                stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT, cwd=TEST_DIR)

    def lines(self, event=None):
        with open(self.log_path) as log:
            lines = [json.loads(line) for line in log.read().splitlines(keepends=True)
                     if line.endswith("\n")]
        return [line for line in lines if event in (None, line["event"])]


def check_healthy(*names):
    """Checks that the map has exactly these nodes, and that all replicas are equal."""
    check(sorted(cluster.status(expect=0)) == sorted(names), "the nodes are %s" % (names,))
    cluster.kho("verify")


daemon = Daemon("first.log")
try:
    say("a node dies, and the standby replaces it after the timeout")
    wait_for("the daemon is watching", lambda: daemon.lines("watching"))
    check(not daemon.lines("standby_unreachable") and not daemon.lines("standby_in_use"),
          "the standby is usable")
    members["d"].kill()
    died = time.monotonic()
    wait_for("the daemon starts to replace the node",
             lambda: daemon.lines("auto_replace_started"))
    took = time.monotonic() - died
    check(took >= REPLACE_AFTER_SECONDS - 2.5, "the daemon waited for the timeout: %.1f s" % took)
    event = wait_for("the node is replaced", lambda: daemon.lines("auto_replace_ended"), 60)[0]
    check(event["code"] == "OK" and event["replacement"] == "d-2",
          "the standby replaced the node: %s" % event)
    check_healthy("a", "b", "c", "d-2")

    say("another node dies and the daemon is restarted, which restarts the timer")
    standby.kill()
    wait_for("the daemon reports the unreachable node",
             lambda: len(daemon.lines("node_unreachable")) == 2)
    # after SIGKILL, the next daemon would wait for the lease
    daemon.process.send_signal(signal.SIGTERM)
    check(daemon.process.wait(10) == 0, "the daemon shuts down cleanly")
    check(len(daemon.lines("auto_replace_started")) == 1,
          "the second node is not replaced yet: %s" % daemon.lines())
    started = time.monotonic()
    daemon = Daemon("second.log")
    wait_for("the daemon reports that its standby is unreachable",
             lambda: daemon.lines("standby_unreachable"))
    wait_for("the daemon starts to replace the node",
             lambda: daemon.lines("auto_replace_started"), 60)
    took = time.monotonic() - started
    check(took >= REPLACE_AFTER_SECONDS,
          "the new daemon waited for the full timeout: %.1f s" % took)
    event = wait_for("the node's replicas are moved",
                     lambda: daemon.lines("auto_replace_ended"), 60)[0]
    check(event["code"] == "OK" and event["replacement"] == "",
          "the remaining nodes took the replicas: %s" % event)
    check_healthy("a", "b", "c")

    say("a third node dies, but three replicas need three nodes")
    members["c"].kill()
    event = wait_for("the daemon tries to replace the node",
                     lambda: len(daemon.lines("auto_replace_ended")) == 2, 60)
    event = daemon.lines("auto_replace_ended")[1]
    check(event["code"] != "OK" and "--standby" in event["message"],
          "the error names the remedy: %s" % event)
    members["c"].start()
    wait_for("the daemon reports that the node is back", lambda: daemon.lines("node_reachable"))
    cluster.kho("repair")
    check_healthy("a", "b", "c")
    daemon.process.send_signal(signal.SIGTERM)
    check(daemon.process.wait(10) == 0, "the daemon shuts down cleanly")

    say("a removed node works as a seed, although its map is outdated")
    fresh = [Member(name, "127.0.0.1:%d" % free_ports(1)[0]).start() for name in ("x", "y")]
    cluster.kho("node", "replace", "c", "x", fresh[0].address)
    cluster.kho("node", "add", "y", fresh[1].address)
    cluster.kho("collection", "create", "later")
    cluster.kho("put", "later", "k", "v")
    for args in (("node", "reweight", "y", "50"), ("verify", "later"), ("repair", "later"),
                 ("ls", "later", "--keys"), ("export", "later", "--format", "lines"),
                 ("import", "later", path("map"), "--format", "lines", "--encoding", "binary"),
                 ("collection", "drop", "later", "--yes")):
        run(KHO, "--cluster", members["c"].address, *args)

    say("a standby that dies during its backfill is replaced by the next standby")
    other = loopback("klmn")
    standbys = [Member(name, "127.0.0.1:%d" % free_ports(1)[0]).start() for name in ("s1", "s2")]
    with open(path("noise"), "w") as file:
        for number in range(4000):
            file.write("%d %s\n" % (number, os.urandom(100).hex()))
    other.kho("import", "records", "noise", "--format", "lines")
    other.kho("repair")
    daemon = Daemon("third.log", other, standbys, "50K")
    wait_for("the daemon is watching", lambda: daemon.lines("watching"))
    other.members[3].kill()
    wait_for("the standby is in the map", lambda: "n-2" in other.status(), 60)
    standbys[0].kill()
    dead = {other.members[3].address, standbys[0].address}
    wait_for("both dead nodes have left the map", lambda: not dead & {
        "%s:%d" % (node["address"], node["port"]) for node in other.status().values()}, 120)
    wait_for("all replicas are equal", lambda: other.kho("verify", expect=None).code == 0, 60)
    check(len(other.status(expect=0)) == 4, "the second standby is in the map: %s" % daemon.lines())
    daemon.process.send_signal(signal.SIGTERM)
    check(daemon.process.wait(10) == 0, "the daemon shuts down cleanly")
finally:
    if daemon.process.poll() is None:
        daemon.process.kill()
        daemon.process.wait()
done()
