"""Nodes that die for good, and the daemon that was told to give them up after a while: the first one's
share goes to the spare node, the second one's to those that are left; the third one can't be given up,
since too few would be left. A daemon that was started anew begins to count anew."""

import json
import os
import signal
import subprocess
import time

from harness import FOLDER, KHO, check, done, path, run, say, wait_for
from members import Member, free_ports, loopback

AFTER = 6
cluster = loopback("abcd")
spare = Member("spare", "127.0.0.1:%d" % free_ports(1)[0]).start()
members = {member.name: member for member in cluster}
with open(path("lines.txt"), "w") as file:
    for number in range(20000):
        file.write("line %d of what must survive\n" % number)
cluster.kho("import", "records", "lines.txt")
cluster.kho("repair")


class Daemon:
    def __init__(self, name, of=cluster, spares=(spare,), pace="none"):
        self.log_path = path(name)
        with open(self.log_path, "wb") as log:
            self.process = subprocess.Popen(
                [KHO, "--cluster", of.cluster, "repair", "--watch", "--json", "--pace", pace,
                 "--every", "1s", "--auto-replace", "%ds" % AFTER,
                 "--spare", ",".join(spare.address for spare in spares)],
                stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT, cwd=FOLDER)

    def lines(self, event=None):
        with open(self.log_path) as log:
            lines = [json.loads(line) for line in log.read().splitlines(keepends=True)
                     if line.endswith("\n")]
        return [line for line in lines if event in (None, line["event"])]


def whole(*names):
    """The map has these nodes, and all their replicas are equal."""
    check(sorted(cluster.status(expect=0)) == sorted(names), "the nodes are %s" % (names,))
    cluster.kho("verify")


daemon = Daemon("first.log")
try:
    say("one dies: the spare node takes its place, not before its time")
    wait_for("the daemon watches", lambda: daemon.lines("watching"))
    check(not daemon.lines("spare_away") and not daemon.lines("spare_taken"), "the spare is one")
    members["d"].kill()
    died = time.monotonic()
    wait_for("it is given up", lambda: daemon.lines("gives_up"))
    took = time.monotonic() - died
    check(took >= AFTER - 2.5, "not at once: %.1f s" % took)
    ended = wait_for("it is replaced", lambda: daemon.lines("given_up"), 60)[0]
    check(ended["status"] == "ok" and ended["by"] == "d-2", "by the spare: %s" % ended)
    whole("a", "b", "c", "d-2")

    say("another dies, and the daemon leaves: the next one begins to count anew")
    spare.kill()
    wait_for("it is noticed", lambda: len(daemon.lines("node_away")) == 2)
    daemon.process.send_signal(signal.SIGTERM)  # killed, it would keep the next one waiting
    check(daemon.process.wait(10) == 0, "the daemon leaves in order")
    check(len(daemon.lines("gives_up")) == 1, "not yet: %s" % daemon.lines())
    begun = time.monotonic()
    daemon = Daemon("second.log")
    wait_for("its spare is no use", lambda: daemon.lines("spare_away"))
    wait_for("it is given up", lambda: daemon.lines("gives_up"), 60)
    took = time.monotonic() - begun
    check(took >= AFTER, "its own time: %.1f s" % took)
    ended = wait_for("its share is moved", lambda: daemon.lines("given_up"), 60)[0]
    check(ended["status"] == "ok" and ended["by"] == "", "to the others: %s" % ended)
    whole("a", "b", "c")

    say("a third one: three replicas need three nodes")
    members["c"].kill()
    ended = wait_for("it is tried", lambda: len(daemon.lines("given_up")) == 2, 60)
    ended = daemon.lines("given_up")[1]
    check(ended["status"] != "ok" and "--spare" in ended["text"], "it says what to do: %s" % ended)
    members["c"].start()
    wait_for("it is back", lambda: daemon.lines("node_back"))
    cluster.kho("repair")
    whole("a", "b", "c")
    daemon.process.send_signal(signal.SIGTERM)
    check(daemon.process.wait(10) == 0, "the daemon leaves in order")

    say("a node that has left gives out its old map, and what came since is found")
    fresh = [Member(name, "127.0.0.1:%d" % free_ports(1)[0]).start() for name in ("x", "y")]
    cluster.kho("node", "replace", "c", "x", fresh[0].address)
    cluster.kho("node", "add", "y", fresh[1].address)
    cluster.kho("collection", "create", "later")
    cluster.kho("put", "later", "k", "v")
    for words in (("node", "reweight", "y", "50"), ("verify", "later"), ("repair", "later"),
                  ("ls", "later", "--keys"), ("export", "later", "--format", "lines"),
                  ("import", "later", path("map"), "--format", "lines", "--encoding", "binary"),
                  ("collection", "drop", "later", "--yes")):
        run(KHO, "--cluster", members["c"].address, *words)

    say("a spare that dies while it is filled gives its place to the next one")
    other = loopback("klmn")
    spares = [Member(name, "127.0.0.1:%d" % free_ports(1)[0]).start() for name in ("s1", "s2")]
    with open(path("noise"), "w") as file:
        for number in range(4000):
            file.write("%d %s\n" % (number, os.urandom(100).hex()))
    other.kho("import", "records", "noise", "--format", "lines")
    other.kho("repair")
    daemon = Daemon("third.log", other, spares, "50K")
    wait_for("the daemon watches", lambda: daemon.lines("watching"))
    other.members[3].kill()
    wait_for("the spare is in the map", lambda: "n-2" in other.status(), 60)
    spares[0].kill()
    dead = {other.members[3].address, spares[0].address}
    wait_for("both have left", lambda: not dead & {
        "%s:%d" % (node["address"], node["port"]) for node in other.status().values()}, 120)
    wait_for("all is whole", lambda: other.kho("verify", expect=None).code == 0, 60)
    check(len(other.status(expect=0)) == 4, "the second spare is there: %s" % daemon.lines())
    daemon.process.send_signal(signal.SIGTERM)
    check(daemon.process.wait(10) == 0, "the daemon leaves in order")
finally:
    if daemon.process.poll() is None:
        daemon.process.kill()
        daemon.process.wait()
done()
