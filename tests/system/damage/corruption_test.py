"""A reader never sees corrupt data.

Under load, random bits are flipped in the segment files of one running node: in values, headers,
footers and padding. The other replicas serve the reads. Reads and restarts detect the corruption,
and repair fixes it. Finally the node's data directory is reinitialised. Every operation is checked.

Settings for --set: rounds=50, flips=20, seed=N, json=FILE.
"""

import mmap
import os
import random
import shutil
import signal
import time

from harness import pause, say, wait_for
from history import OUTAGE_ERRORS, Story

BLOCK = 4096


def used_blocks(file):
    """Returns the offsets of the blocks that are not all zeros."""
    with open(file, "rb") as segment:
        content = segment.read()
    return [at for at in range(0, len(content), BLOCK) if content.count(0, at, at + BLOCK) < BLOCK]


def flip(story, file, at):
    """Flips one bit of a block. It bypasses the page cache, as the node does."""
    buffer = mmap.mmap(-1, BLOCK)
    segment = os.open(file, os.O_RDWR | os.O_DIRECT)
    assert os.preadv(segment, [buffer], at) == BLOCK, "a block is read"
    offset = random.randrange(BLOCK)
    buffer[offset] ^= 1 << random.randrange(8)
    assert os.pwritev(segment, [buffer], at) == BLOCK, "a block is written"
    os.close(segment)
    story.fired("flip")


def damaged(members, victim):
    stats = members.status()[victim.name].get("stats", {})
    return any(stats.get(name, 0) > 0 for name in ("damage_markers", "suspect", "damaged_values"))


def read_until_detected(story, victim):
    """Reads until the victim has detected corruption. Several passes may be needed, because the
    client chooses which replica returns the value."""
    for _ in range(10):
        if damaged(story.members, victim):
            story.fired("found")
            return
        story.read_back()


def test_a_reader_never_sees_corrupt_data(clusters, settings):
    opts = settings(rounds=2, flips=20, seed=1, json="")
    random.seed(opts.seed)
    members = clusters.loopback(shards=2)
    victim = random.choice(members.members)  # the other two nodes stay intact
    # A write in doubt may have reached only the victim, and its value may be corrupted there. Its key
    # is then unreadable until a repair discards that version. The checker requires such a write for
    # each read that fails with EDAMAGED.
    story = Story("corruption", members, opts.seed, opts.json, allowed=OUTAGE_ERRORS | {"EDAMAGED"})
    story.expect_faults("flip", "found", "restart", "repair")

    load = story.load(rate=2000)
    story.wait_for_progress(load, 4000)
    for number in range(opts.rounds):
        # Pause the node, so that it has no writes in flight while the blocks are changed.
        pause(victim.process.pid)
        time.sleep(0.2)
        blocks = [(file, at) for file in victim.segments() for at in used_blocks(file)]
        for file, at in random.sample(blocks, min(opts.flips, len(blocks))):
            flip(story, file, at)
        victim.signal(signal.SIGCONT)
        story.wait_for_progress(load, 500)
        if number % 2 == 0:
            victim.kill()
            victim.start()
            story.fired("restart")
            story.wait_for_progress(load, 500)
        load.stop()
        read_until_detected(story, victim)
        wait_for("a repair", lambda: members.kho("repair", expect=None, within=120).code == 0, 120)
        story.fired("repair")
        load = story.load(rate=2000)
        story.wait_for_progress(load, 1000)
    load.stop()
    story.read_back()

    say("node %s is reinitialised" % victim.name)
    victim.kill()
    shutil.rmtree(victim.data)
    victim.init_data_dir()
    victim.start()
    members.kho("node", "readmit", victim.name)
    story.verify()
