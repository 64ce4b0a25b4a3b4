"""The daemon of repairs: a node that was away is whole again soon after its return, though the daemon
is killed in the middle of its work; of two daemons one works, and the other takes over; unreachable
nodes are waited for, and SIGTERM ends it in order."""

import json
import signal
import subprocess
import time

from harness import FOLDER, KHO, Cluster, check, done, path, say, wait_for

cluster = Cluster(collection="records")
COUNT = 60000


class Daemon:
    daemons = []

    def __init__(self, *options):
        self.log_path = path("watch%d.log" % len(self.daemons))
        with open(self.log_path, "wb") as log:
            self.process = subprocess.Popen(
                [KHO, "--dir", cluster.dir, "repair", "--watch", "--json", *options],
                stdin=subprocess.DEVNULL, stdout=log, stderr=subprocess.STDOUT, cwd=FOLDER)
        self.daemons.append(self)

    def lines(self):
        with open(self.log_path) as log:
            return [json.loads(line) for line in log.read().splitlines(keepends=True)
                    if line.endswith("\n")]

    def events(self):
        return [line["event"] for line in self.lines()]

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.send_signal(signal.SIGTERM)
        check(self.process.wait(10) == 0, "a daemon leaves in order: %s" % self.lines())
        check(self.events()[-1] == "stopped", "and says so: %s" % self.lines())


def write(generation):
    with open(path("lines.txt"), "w") as file:
        for number in range(COUNT):
            file.write("line %d of generation %d\n" % (number, generation))
    cluster.kho("import", "records", "lines.txt")


def whole():
    ended = cluster.kho("verify", "--json", expect=None)
    return ended.code == 0


def end_daemons():
    for daemon in Daemon.daemons:
        if daemon.process.poll() is None:
            daemon.kill()


try:
    say("two daemons: the second stands by")
    first = Daemon("--pace", "1M")
    wait_for("the first one watches", lambda: "watching" in first.events())
    time.sleep(1)
    second = Daemon("--pace", "none")
    wait_for("the second one stands by", lambda: "stands_by" in second.events())

    say("a node was away; the daemon that brings it what it missed is killed")
    write(1)
    cluster.kill("b")
    write(2)
    wait_for("it is noticed", lambda: "node_away" in first.events())
    cluster.start("b")
    wait_for("a repair begins", lambda: "repair_begins" in first.events())
    wait_for("something is copied", lambda: cluster.status()["b"]["stats"]["written"] > 0)
    check("repair_ended" not in first.events(), "it is still at work: %s" % first.lines())
    first.kill()
    killed = time.monotonic()
    wait_for("the second one takes over", lambda: "takes_over" in second.events())
    say("after %.1f s" % (time.monotonic() - killed))
    wait_for("all replicas are equal", whole)
    wait_for("it says so", lambda: "repair_ended" in second.events())
    ended = [line for line in second.lines() if line["event"] == "repair_ended"][0]
    check(0 < ended["records_copied"] < COUNT, "it went on where the first one was: %s" % ended)

    say("one alone: whole again soon after its return")
    cluster.kill("c")
    write(3)
    cluster.start("c")
    returned = time.monotonic()
    wait_for("all replicas are equal", whole, 60)  # a busy machine takes its time
    say("after %.1f s" % (time.monotonic() - returned))

    say("nothing to do, nothing to say")
    wait_for("the repair is at its end", lambda: second.events().count("repair_begins") <=
             second.events().count("repair_ended"))
    time.sleep(1)
    said = len(second.lines())
    time.sleep(8)
    check(len(second.lines()) == said, "no line without a reason: %s" % second.lines()[said:])

    say("no node answers, then all do")
    cluster.kill("a", "b", "c")
    wait_for("it is told", lambda: second.events().count("node_away") >= 3)
    third = Daemon()
    wait_for("a new one waits for the cluster", lambda: "no_cluster" in third.events())
    cluster.start("a", "b", "c")
    wait_for("it has found it", lambda: "watching" in third.events())
    # The lease went with the nodes: whoever asks first works, and the other one stands by.
    wait_for("who was there goes on", lambda: second.events().count("node_back") >= 3 or
             second.events().count("stands_by") == 2)
    third.stop()
    second.stop()
    cluster.kho("repair")
    cluster.kho("verify")
finally:
    end_daemons()
done()
