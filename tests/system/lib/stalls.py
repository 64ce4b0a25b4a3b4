"""Suspends one replica now and then, as a busy machine might (tests/system/run --stall).

That exposes a test which expects a write on all replicas as soon as a quorum has acknowledged it.
"""

import contextlib
import os
import random
import re
import signal
import threading
import time
from pathlib import Path

from harness import sandboxes, say

STALL_SECONDS = 2.5  # longer than a command waits for the last replica, but shorter than a call's deadline
GAP_SECONDS_MAX = 5
QUORUM = 2

stall_lock = threading.RLock()  # While a test holds it, no node stalls.


def replicas():
    """Returns the pid and the data directory of each node that may stall. Some of them may have exited.
    The first node is spared, because it is usually the map authority, for which no quorum can stand in."""
    found = []
    for sandbox in list(sandboxes):
        started = [(node.process.pid, node.data) for node in sandbox.nodes if node.process is not None]
        if len(started) > QUORUM:
            found += started[1:]

        for cluster in sandbox.clusters:
            for name in cluster.names[1:]:
                pid_file = Path(cluster.dir, name, "pid")
                with contextlib.suppress(FileNotFoundError, ValueError):
                    if pid_file.is_file():  # A test may have put a pipe there.
                        found.append((int(pid_file.read_bytes()), cluster.data(name)))
    return found


def stop_signals(pid):
    """Returns how many times a process was told to stop, up to 2. A stopped process keeps a further SIGSTOP pending."""
    status = Path("/proc/%d/status" % pid).read_bytes()
    pending = int(re.search(rb"ShdPnd:\s(\w+)", status)[1], 16)
    return (b"State:\tT" in status) + (pending >> (signal.SIGSTOP - 1) & 1)


def stall(pid, data, ended):
    """Suspends a node for STALL_SECONDS. If the test itself pauses or resumes the node, its signal prevails."""
    is_the_node = os.fsencode(data) in Path("/proc/%d/cmdline" % pid).read_bytes()
    if not is_the_node or stop_signals(pid) > 0:
        return

    say("%s: the node in %s stalls" % (time.strftime("%T"), data))
    os.kill(pid, signal.SIGSTOP)
    end = time.monotonic() + STALL_SECONDS
    while not ended.wait(0.05) and time.monotonic() < end and stop_signals(pid) == 1:
        pass

    if stop_signals(pid) < 2:
        os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def stalling_replicas():
    """While the context is open, the nodes of all sandboxes stall at random, but only one at a time."""
    ended, chance = threading.Event(), random.Random()

    def keep_stalling():
        while not ended.wait(chance.uniform(0, GAP_SECONDS_MAX)):
            with stall_lock, contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The node may exit.
                if candidates := replicas():
                    stall(*chance.choice(candidates), ended)

    thread = threading.Thread(target=keep_stalling, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
