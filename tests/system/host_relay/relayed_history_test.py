"""Calls through host relays stay linearizable while those are killed and stopped, and when their
workers fall back to clients of their own.

Two processes share one relay, and compete for their keys with a third that has its own clients.

Settings for --set: rounds=N, seed=N, json=FILE.
"""

import random
import signal
import time

from history import Story


def test_history_is_linearizable_through_killed_and_stopped_relays(clusters, host_relays, settings):
    opts = settings(rounds=6, seed=1, json="")
    random.seed(opts.seed)
    story = Story("host relay", clusters.loopback(), opts.seed, opts.json, hidden_percent=3)
    story.expect_faults("kill", "stop", "stop_and_kill", "fallback")
    relayed = [story.load(rate=1500, deadline=20000, threads=4) for _ in range(2)]
    story.load(rate=300, deadline=20000, clients=1, environment={"KHO_RELAY": "off"})

    def progress():
        for load in relayed:
            story.wait_for_progress(load, lines=100 + random.randrange(100))

    for number in range(opts.rounds):
        progress()
        story.fired("kill", host_relays.kill())

        # A quarter of the calls have deadlines that pass during the stop.
        progress()
        stopped = host_relays.signal(signal.SIGSTOP)
        time.sleep(0.35)
        host_relays.signal(signal.SIGKILL if number % 3 == 2 else signal.SIGCONT)
        story.fired("stop_and_kill" if number % 3 == 2 else "stop", stopped)

    # The loads can progress only by a fallback. The relay then resumes with the calls that it had.
    progress()
    story.fired("fallback", host_relays.signal(signal.SIGSTOP))
    progress()
    progress()
    host_relays.signal(signal.SIGCONT)

    progress()
    story.verify(with_each_node_down=False)
