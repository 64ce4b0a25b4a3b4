"""Two of five nodes have slow clocks, so they lower the fence of a feed's first round (R9.6). A
consumer that is killed afterwards still gets the deletes of the records that it has applied,
although their ballots are below the first fence."""

import functools
import json
import os
import signal
import struct
import subprocess
import time

import pytest

from copies import check_equal, load, records
from harness import AGENT, KHO, Program, path, start_subprocess, wait_for
from preloading import clock_ahead

SLOW_S = 5  # Beyond LOGICAL_LEAD_MIN_MS, the logical clocks would correct the difference (R15).
COUNTER_TIME_BITS = 20


@pytest.fixture
def source(clusters):
    """The cluster with the slow clocks, and its empty collection `people`."""
    slow = clock_ahead(seconds=-SLOW_S)
    members = [clusters.member(name, environment=slow if name in "de" else None) for name in "abcde"]
    return clusters.of(members, "people", partitions=64)


def load_large(source):
    """Writes records that fit into one page of a feed. A quarter of them is more than a pipe holds."""
    lines = "".join(json.dumps({"id": "k/%d" % number, "text": "x" * 8000}) + "\n" for number in range(200))
    source.kho("import", "people", "-", "--format", "jsonl", "--key", "id", "--no-compare", stdin=lines.encode())


def start_feed(source, *options):
    return start_subprocess([KHO, "--cluster", source.cluster, "feed", "people", "--cursor", path("cursor"),
                             "--follow", *options], stdout=subprocess.PIPE, env={**os.environ, **source.as_service()})


def check_fence_is_lowered(cursor_hex):
    """Checks the counter above which a resumed feed delivers deletes. On a slow machine, the
    deletes may come too late to show a fault."""
    after, fence = struct.unpack("<QQ", bytes.fromhex(cursor_hex[:32]))
    assert 0 < (after or fence) >> COUNTER_TIME_BITS < (time.time() - SLOW_S) * 1000


def delete_and_wait(source, keys):
    """Deletes the keys, and waits until the fence of a new listing is above those deletes. The admin
    does that, because a service would rewrite the deletes above the third replica's fence."""
    source.kho("--certs", os.environ["KHO_CERTS"], "del", "people", *keys)
    time.sleep(SLOW_S + 1)


def check_deletes_after_a_kill(source, feed, *options):
    """Kills the feed while it waits to print the rest of a page, and deletes what it has printed."""
    printed = {json.loads(feed.stdout.readline())["key"] for _ in range(50)}
    feed.kill()
    feed.wait()
    with open(path("cursor")) as file:
        check_fence_is_lowered(file.read())
    delete_and_wait(source, printed)
    resumed = source.kho("feed", "people", "--cursor", path("cursor"), *options).out.splitlines()
    assert {change["key"] for change in map(json.loads, resumed) if change["deleted"]} == printed


def test_feed_that_is_killed_in_its_first_round(source):
    load_large(source)
    check_deletes_after_a_kill(source, start_feed(source))


@pytest.mark.slow
def test_feed_that_is_killed_after_an_empty_first_round(source):
    """The page that lowers the fence also ends the round, because a part has no survey."""
    feed = start_feed(source, "--part", "1/2")
    wait_for("the first cursor", lambda: os.path.exists(path("cursor")))
    time.sleep(1)  # The end of an empty round prints nothing to wait for.
    feed.send_signal(signal.SIGSTOP)
    load_large(source)
    feed.send_signal(signal.SIGCONT)
    check_deletes_after_a_kill(source, feed, "--part", "1/2")


@pytest.mark.slow
def test_mirror_that_is_killed_in_its_first_round(source, clusters):
    target = clusters.local(None, "target")
    target.kho = functools.partial(target.kho, "--certs", target.admin)  # KHO_CERTS is the source's
    load(source, "people", range(20000), "first")
    options = "--cluster", source.cluster, "people", "--to", target.seeds(), "--to-certs", target.admin
    mirror = Program(AGENT, "mirror", *options)

    def staging_name():
        text = target.kho("cluster", "map", "--json").text
        return next((word for word in text.split('"') if word.startswith("kho.mirror.")), None)

    staging = wait_for("the new copy", staging_name)
    copied = wait_for("its first records",
                      lambda: target.kho("ls", staging, "--limit", "100", "--json").out.splitlines())
    mirror.process.kill()
    mirror.wait(expect=-signal.SIGKILL)
    check_fence_is_lowered(target.kho("get", "kho.mirror", "state/" + staging.split(".")[-1]).json()["cursor"])
    delete_and_wait(source, [json.loads(line)["key"] for line in copied])
    Program(KHO, "mirror", "sync", *options).wait()
    check_equal(records(target, "people"), records(source, "people"), "the copy equals the source")
