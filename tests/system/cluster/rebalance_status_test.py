"""`kho status --details` reports the progress of a rebalance and what blocks it.

The cases are: a throttled rebalance; the map authority is down; a second node is down; a node is
damaged; the value of a record is lost on all its replicas.
"""

import os
import random
import signal
import subprocess

import pytest

from harness import KHO, STATUS, Program, flip_bit, path, say, start_subprocess, wait_for


def noise(size, source=random):
    return source.randbytes(size).replace(b"\n", b" ").replace(b"\r", b" ")


# The first LOST records will be corrupted. Several are needed, because it is random which
# partitions move. Each is too large to share a block, where compression would store the pattern
# only once.
LOST, PATTERN = 10, noise(64, random.Random(4))


@pytest.fixture
def members(clusters):
    random.seed(5)
    # The test finds the values that it damages by their plaintext.
    members = clusters.loopback("abcd", secure=False)
    with open(path("lines.txt"), "wb") as file:
        for _ in range(LOST):
            file.write(noise(10000) + PATTERN + noise(10000) + b"\n")
        for _ in range(2000):
            file.write(random.randbytes(500).hex().encode() + b"\n")
    members.kho("import", "records", "lines.txt", "--format", "lines", "--encoding", "binary")
    return members


def why(members):
    """Returns the text and the JSON output. The two commands run concurrently, because each takes
    two samples one second apart. The text is joined into one line, because kho wraps it."""
    args = (KHO, "--cluster", members.cluster, "status", "--details", "--no-probe", "--deadline", "3s")
    both = Program(*args), Program(*args, "--json")
    text, report = [program.wait(expect=None) for program in both]
    return " ".join(text.text.split()), report.json().get("rebalancing", {})


def start_throttled(members, verb, max_rate):
    return start_subprocess([KHO, "--cluster", members.cluster, "node", verb, "d",
                             "--max-rate", max_rate],
                            stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def copying(members):
    text, report = why(members)
    return (text, report) if " per second" in text and "bytes_per_second" in report else None


@pytest.mark.slow
def test_status_reports_the_progress_and_the_nodes_that_block_it(members):
    a, _, _, d = members
    say("the rebalance makes progress")
    process = start_throttled(members, "drain", "256K")
    text, report = wait_for("something is copied", lambda: copying(members))
    assert 0 < report["bytes_per_second"] < 3 << 18, "the rate is near the limit: %s" % report
    assert 0 < report["seconds_left"] < 600 and "why" not in report, \
        "the remaining time is estimated: %s" % report
    assert 0 < report["bytes_left"] < report["bytes"], "some bytes remain to be copied: %s" % report
    assert "not blocked: copying " in text, text
    process.kill()
    process.wait()
    # Writes that were in flight may still complete.
    wait_for("nothing is copied", lambda: "nothing is being copied; run 'kho repair'" in why(members)[0])

    say("the map authority is down")
    a.kill()
    text, report = why(members)
    assert "cannot finish until node a, the map authority, responds" in text, text
    assert report["authority_unreachable"] == "a", \
        "the JSON output names the map authority: %s" % report

    say("a second node is down")
    d.kill()
    _, report = why(members)
    assert report["blocked_node"] in "ad" and report["partitions_blocked"] > 0, \
        "the blocking node is named: %s" % report
    assert report["why"].startswith("is unreachable, and too few other nodes hold"), \
        "the reason is given: %s" % report

    say("a node is damaged")
    segment = a.segments()[0]
    os.truncate(segment, os.path.getsize(segment) // 2 + 512)
    a.start()
    text, _ = why(members)
    assert ("blocked, first at partition " in text and
            ": node a is damaged in that partition, and too few other nodes hold the data" in text), \
        text
    d.start()
    members.kho("repair", "--max-rate", "unlimited", within=120)
    assert "rebalancing" not in members.kho(*STATUS, "--json", expect=0).json(), \
        "the rebalance is complete"


@pytest.mark.slow
def test_status_names_a_record_whose_value_is_lost(members):
    members.kho("node", "drain", "d", "--max-rate", "unlimited", within=120)
    members.repair()
    process = start_throttled(members, "undrain", "100K")
    wait_for("the rebalance has started", lambda: members.kho(
        "cluster", "map", "--json").json()["partitions_rebalancing"] > 0)
    process.kill()
    process.wait()
    for member in members:
        member.signal(signal.SIGTERM)
    for member in members:
        assert member.wait() == 0, "node %s shuts down cleanly" % member.name
        member.start(serving=False)  # the restart empties the cache
    for member in members:
        member.wait_serving()
    holders = [member.name for member in members if flip_bit(member.segments(), PATTERN) > 0]
    assert len(holders) >= 3, "the values were found on their replicas: %s" % holders
    for number in range(LOST):
        members.kho("get", "records", "lines.txt:%d" % (number + 1), expect=5)
    _, report = why(members)
    assert report["blocked_node"] in holders, "a node with a corrupt value is named: %s" % report
    assert ("has a record of records, written 20" in report["why"] and
            "whose value no reachable node has" in report["why"]), \
        "the lost record is described: %s" % report
