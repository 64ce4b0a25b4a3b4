"""Under mixed load, each node in turn is killed, stopped cleanly or paused, and then returns. No
operation fails or returns a wrong result; some are only slower."""

import os
import signal
import time

from harness import BIN, Cluster, Program, check, done, say

cluster = Cluster(None)
seeds = ",".join("127.0.0.1:%d" % cluster.port(name) for name in cluster.names)
SLOWEST = 9.5  # every call has the default deadline of ten seconds


def run_with_fault(text, fault, seconds):
    say(text)
    collection = fault.__name__
    cluster.kho("collection", "create", collection)
    load = Program(os.path.join(BIN, "system_load"), "--cluster", seeds, "--collection", collection)
    end = time.monotonic() + seconds - 1
    time.sleep(0.5)
    rounds = 0
    while time.monotonic() < end or rounds < 3:
        fault(cluster.names[rounds % 3])
        rounds += 1
        time.sleep(0.3)
    result = load.stop(within=90).json()
    say("  %s, %d rounds" % (result, rounds))
    check(result["operations"] > 100, "the load made progress during the faults: %s" % result)
    check(result["slowest"] < SLOWEST, "all calls completed before their deadline: %s" % result)


def kill(name):
    cluster.kill(name)
    time.sleep(0.4)
    cluster.start(name)


def restart(name):
    cluster.stop(name)
    cluster.start(name)


def hang(name):
    cluster.signal(name, signal.SIGSTOP)
    time.sleep(1)
    cluster.signal(name, signal.SIGCONT)


run_with_fault("each node is killed and comes back", kill, 12)
run_with_fault("each node is stopped cleanly and comes back", restart, 8)
run_with_fault("each node hangs for a second", hang, 8)
cluster.kho("repair", within=120)
cluster.kho("verify")
done()
