"""Repeatedly overwritten records use little more disk space than their latest values. A node that
is killed during compaction loses nothing."""

import glob
import os
import signal

import pytest

from harness import STATUS, say, wait_for

MIB = 1 << 20
KEYS, ROUNDS = 12, 16
# The log's current and next segment, an open cold one, and a file that is kept for reuse. On a disk that is half free, the
# segment before the current one stays too, as long as more than a tenth of it is live.
FILES_MAX = 5


@pytest.mark.slow
def test_compaction_frees_space_and_survives_a_kill(clusters):
    node = clusters.member("one", options=("--compact-rate", "1G", "--reserve", "64M"))
    kho = clusters.of([node]).kho
    values = {}

    def put(number):
        values[number] = os.urandom(MIB)
        kho("put", "records", "key-%d" % number, "-", stdin=values[number])

    def files():
        return len(glob.glob(os.path.join(node.data, "**", "segment-*"), recursive=True))

    def check_all():
        for number, value in values.items():
            assert kho("get", "records", "key-%d" % number).out == value, "key %d is intact" % number

    def stats():
        return kho(*STATUS, "--json").json()["nodes"][0]["stats"]

    say("%d MiB of %d MiB are overwritten" % (KEYS * (ROUNDS - 1), KEYS * ROUNDS))
    for number in range(KEYS):
        put(number)
    for round_number in range(1, ROUNDS):
        for number in range(1, KEYS):  # key 0 is written once
            put(number)
        if round_number == ROUNDS // 2:
            node.signal(signal.SIGKILL)
            node.wait()
            node.start()
            check_all()
    wait_for("only a few segment files remain", lambda: files() <= FILES_MAX)
    wait_for("the statistics count compacted segments", lambda: stats()["compacted_segments"] > 0)
    assert stats()["zeroed_bytes"] > 0 and stats()["commit_bytes"] > 0, \
        "the statistics count the written bytes"
    check_all()

    say("the data is the same after a restart")
    node.signal(signal.SIGTERM)
    assert node.wait() == 0, "the node shuts down cleanly"
    node.start()
    check_all()
    assert stats()["damage_markers"] == 0, "no damage is reported"
    wait_for("there are still only a few segment files", lambda: files() <= FILES_MAX)
