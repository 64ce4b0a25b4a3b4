"""Work that needs only keys makes the nodes read no large values, and a restart of the repair daemon repeats no work.
The kernel counts what the node reads, so the test directory must be on a disk."""

import random
import re

import pytest

from gateway import Gateway
from harness import PROBE, moment, path, say, wait_for
from passing_time import MINUTE, Clock, Job

pytestmark = pytest.mark.unsanitized

KIB, MIB = 1 << 10, 1 << 20
KEY_BYTES = 12 * KIB  # Two reads of a key, and the padding of a disk with large sectors.
slow = pytest.mark.slow


def read_bytes(node):
    with open("/proc/%d/io" % node.process.pid) as counters:
        return int(re.search(r"^read_bytes: (\d+)", counters.read(), re.MULTILINE)[1])


def sweep_ended_ms(cluster):
    record = cluster.kho("get", "kho.health", "job/repair", expect=None)
    return record.json()["sweep_at_ms"] if record.code == 0 else 0


def run_daemon(cluster, clock):
    before_ms = sweep_ended_ms(cluster)
    job = Job("repair-%d" % random.getrandbits(32), "repair", "--cluster", cluster.cluster).start()
    wait_for("an expiry pass", lambda: job.events("expiry_ended"))

    def has_swept():
        clock.step(MINUTE)  # An idle daemon renews its record once per minute.
        return sweep_ended_ms(cluster) > before_ms

    wait_for("a sweep", has_swept)
    job.stop()


def list_bucket(cluster, count):
    gateway = Gateway(cluster)
    assert gateway.s3.list_objects_v2(Bucket="scans")["KeyCount"] == count
    gateway.stop()


@pytest.mark.parametrize("size, count, secure", [
    (MIB, 12, True),
    pytest.param(MIB, 12, False, marks=slow),  # Without encryption, a key has a hash instead of a tag.
    pytest.param(20 * KIB, 100, True, marks=slow),
    pytest.param(100 * KIB, 40, True, marks=slow),
    pytest.param(16 * MIB, 3, True, marks=slow)])
def test_keys_cost_no_values(clusters, size, count, secure):
    clock = Clock()
    node = clusters.member("a", secure=secure, options=("--busy-poll-us", "0", "--recluster-rate", "0"))
    cluster = clusters.of([node], partitions=16)
    cluster.kho(*PROBE, expect=None)  # This creates kho.health.
    cluster.kho("collection", "create", "invoices", "--retention", "10y", "--separator", "/")
    cluster.kho("collection", "create", "scans", "--objects")
    for number in range(count):
        for collection in "invoices", "scans":
            cluster.kho("put", collection, "2027/%d" % number, "-", stdin=random.randbytes(size))
    moment()

    def cost(work, *args, **options):
        before = read_bytes(node)
        work(*args, **options)
        return read_bytes(node) - before

    if cost(cluster.kho, "get", "invoices", "2027/0") < size:
        pytest.skip("the kernel does not count the reads of this file system")

    def check(what, keys, work, *args):
        read = cost(work, *args)
        say("%s: %d bytes, %.2f %% of the values" % (what, read, 100 * read / (count * size)))
        assert read <= keys * KEY_BYTES, what
        return read

    records = count * (1 + -(-size // MIB))  # The objects' heads and chunks.
    for keys, *command in [(1, "stat", "invoices", "2027/0"),
                           (count, "ls", "invoices", "--keys"),
                           (count, "ls", "invoices", "--group", "2027", "--keys"),
                           (records, "ls", "scans"),
                           (count, "expire", "--plan"),
                           (records, "sweep"),
                           (0, "repair"),
                           (0, "verify")]:
        check(" ".join(command), keys, cluster.kho, *command)

    first, second = (check("a start of the daemon", count + records, run_daemon, cluster, clock) for _ in range(2))
    assert second < first / 2, "only the daemon's own records are read again"
    if secure:
        cluster.grant(cluster.SERVICE, "scans", "list")
        check("the gateway's listing", records, list_bucket, cluster, count)
        check("the erasure of a group", 2 * count, cluster.kho, "erase", "invoices", "--group", "2027", "--receipt",
              path("receipts"))
