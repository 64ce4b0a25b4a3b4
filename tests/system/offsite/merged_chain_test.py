"""The off-site copy follows a chain whose old points are merged, and each of its states can be restored."""

import os

import pytest

import locked_bucket
from copies import check_equal, records
from harness import KHO, moment, path, run
from locked_bucket import BUCKET
from passing_time import HOUR, Clock

REMOTE = BUCKET + "/backup"
pytestmark = [pytest.mark.unsanitized, pytest.mark.timeout(900)]


def offsite(*args):
    """Runs the program with the real time, which the bucket has too."""
    locked_bucket.offsite(*args, environment={"LD_PRELOAD": ""})


@pytest.mark.slow
def test_copies_from_before_and_after_a_merge(clusters):
    locked_bucket.start()
    clock = Clock()
    cluster = clusters.of([clusters.member("a")], partitions=64)
    run(KHO, "key", "add", "keys")
    for number in range(66):
        cluster.kho("put", "records", "k%d" % number, "v")
        cluster.kho("backup", "create", "backup", "--key-file", "keys")
    offsite("copy", "backup", REMOTE, "90")
    unmerged = moment()

    clock.step(25 * HOUR)
    cluster.kho("backup", "prune", "backup", "--key-file", "keys", "--retention", "1d")
    offsite("copy", "backup", REMOTE, "90")
    for name, time, count in ("unmerged", unmerged, 66), ("merged", moment(), 2):
        offsite("fetch", REMOTE, name, time, "90")
        assert sum(file.startswith("records.") and file.endswith("l") for file in os.listdir(path(name))) == count
        cluster.kho("restore", name, "--key-file", "keys", "records", "--as", name)
        check_equal(records(cluster, name), records(cluster, "records"), "the copy has all records")
