"""An acknowledged record survives a SIGKILL of nodes at any moment.

In each cycle, one, two or all three nodes are killed under load and restarted. Clients are killed
too. Every operation of every client is checked, and every record is read back.

Settings for --set: cycles=1000, seed=N, rate=N, shards=N, json=FILE.
"""

import random
import time

import pytest

from harness import say
from history import Story


@pytest.mark.parametrize("io_engine", ["uring", pytest.param("posix", marks=pytest.mark.slow)], indirect=True)
def test_acknowledged_records_survive_kills(io_engine, clusters, settings):
    opts = settings(cycles=6, seed=1, rate=3000, shards=2, json="")
    random.seed(opts.seed)
    members = clusters.loopback(shards=opts.shards)
    story = Story("kill_cycles", members, opts.seed, opts.json)
    story.expect_faults("kill_one", "kill_two", "kill_all", "kill_restarting", "kill_client")

    load = story.load(rate=opts.rate)
    story.wait_for_progress(load)
    for cycle in range(opts.cycles):
        # The first cycles cover every number of nodes.
        roll = random.random()
        count = cycle % 3 + 1 if cycle < 6 else 1 if roll < 0.6 else 2 if roll < 0.8 else 3
        story.wait_for_progress(load, 20)
        time.sleep(random.random() * 0.4)
        dying = random.sample(members.members, count)
        for member in dying:
            member.process.kill()
        for member in dying:
            member.process.wait()
        story.fired("kill_" + ("one", "two", "all")[count - 1])
        if cycle % 5 == 4:
            load.kill()
            story.fired("kill_client")
            load = story.load(rate=opts.rate)
        if random.random() < 0.3:
            time.sleep(random.random() * 0.5)  # let the other nodes run without them
        for member in dying:
            member.start(serving=False)
        # Sometimes a node is killed again during its recovery.
        if cycle % 4 == 3:
            time.sleep(random.random() * 0.03)
            dying[0].kill()
            story.fired("kill_restarting")
            dying[0].start(serving=False)
        for member in dying:
            member.wait_serving()
        if cycle % 100 == 99:
            say("%d cycles" % (cycle + 1))
    story.wait_for_progress(load)
    load.stop()
    story.fired("cycles", opts.cycles)
    story.verify()
