"""A node that hangs for a long time and then processes old requests does not undo newer writes.

Under load, SIGSTOP pauses one node, two nodes, or a client process, which later continue. Every
operation is checked.

Settings for --set: seconds=65, rounds=N, seed=N, json=FILE.

`seconds` sets how long a single node stays paused. stopped_test.py covers what a caller sees
meanwhile.
"""

import random
import signal
import time

import pytest

from harness import say
from history import Story

pytestmark = [pytest.mark.slow, pytest.mark.unsanitized]


def pause(load, processes, seconds):
    """Pauses the processes for `seconds`, then resumes them one by one. Returns the number of
    history lines that the load added during the pause."""
    for process in processes:
        process.send_signal(signal.SIGSTOP)
    before = load.lines()
    time.sleep(seconds)
    progress = load.lines() - before
    for process in processes:
        with open("/proc/%d/stat" % process.pid) as stat:
            assert stat.read().rsplit(") ", 1)[1].startswith("T"), "the process stayed paused"
        process.send_signal(signal.SIGCONT)
        time.sleep(random.random() * 0.2)
    return progress


def test_a_process_that_resumes_does_not_undo_newer_writes(clusters, settings):
    opts = settings(seconds=6, rounds=1, seed=1, json="")
    random.seed(opts.seed)
    members = clusters.loopback(shards=2)
    story = Story("pause", members, opts.seed, opts.json)
    story.expect_faults("stop_one", "stop_two", "stop_client", "stop_and_kill")
    loads = [story.load(rate=1000, deadline=3000) for _ in range(2)]

    for _ in range(opts.rounds):
        for load in loads:
            story.wait_for_progress(load)
        one = random.choice(members.members)
        say("node %s hangs for %d s" % (one.name, opts.seconds))
        assert pause(loads[0], [one.process], opts.seconds) > 100 * opts.seconds, \
            "the other nodes serve the load"
        story.fired("stop_one")
        story.fired("stopped_seconds", opts.seconds)
        story.wait_for_progress(loads[0])

        say("two nodes hang")
        pause(loads[0], [member.process for member in random.sample(members.members, 2)], 5)
        story.fired("stop_two")
        story.wait_for_progress(loads[0])

        say("a client process hangs beyond its deadlines")
        assert pause(loads[0], [loads[1].process], 4) > 100, "the other client process makes progress"
        story.fired("stop_client")
        story.wait_for_progress(loads[1])

        say("one node hangs while the others are killed and restarted")
        one = random.choice(members.members)
        one.signal(signal.SIGSTOP)
        time.sleep(1)
        for member in members:
            if member is not one:
                member.kill()
                member.start()
                time.sleep(0.3)
        one.signal(signal.SIGCONT)
        story.fired("stop_and_kill")
        story.wait_for_progress(loads[0])
    story.verify()
