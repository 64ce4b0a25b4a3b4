"""Whether work on a collection reads and writes only that collection's share of the nodes' disks."""

import os
import time
from pathlib import Path

from measures import Row, cost, load

RECORDS_PER_MB = 3333


def load_beside_objects(bench, nodes, object_mb):
    """Writes records in slices of 1 MB, each followed by an object, and waits until compaction has ended."""
    file = Path(nodes.scratch, "object")
    nodes.kho("collection", "create", "scans", "--objects")
    for number in range(bench.scaled(200)):
        load(nodes, "people", RECORDS_PER_MB, first=number * RECORDS_PER_MB)
        if object_mb:
            file.write_bytes(os.urandom(object_mb * 10**6))
            nodes.kho("put", "scans", number, f"@{file}")
    nodes.compacted_stats()


def export_mb(nodes):
    return cost(nodes, "export", "people", f"{nodes.scratch}/people.kho").nodes_read_bytes / 1e6


def measure_beside_objects(bench):
    """The bytes that an export and an erasure cost in 200 MB of records beside 5 GB of objects.
    It needs 20 GB of disk, so it runs only if you name it."""
    production = "--memory", "1G", "--segment-size", "256M"
    with bench.cluster(*production) as nodes:
        load_beside_objects(bench, nodes, 0)
        alone = export_mb(nodes)
    with bench.cluster(*production) as nodes:
        load_beside_objects(bench, nodes, 25)
        yield Row("beside-objects.export", export_mb(nodes), "MB", alone, "no objects")
        before = nodes.stats()
        nodes.kho("erase", "people", "7/0", "--receipt", f"{nodes.scratch}/receipts", "--now")
        while any(stats["erasure_pending_bytes"] for stats in nodes.stats()):
            time.sleep(1)
        recompacted = max(new["compaction_read_bytes"] - old["compaction_read_bytes"]
                          for old, new in zip(before, nodes.stats()))
    yield Row("beside-objects.erasure", recompacted / 1e6, "MB per node")


measure_beside_objects.only_by_name = True


def measure_object_bytes(bench):
    """The bytes written per byte and copy of objects that arrive with pauses, and read per byte downloaded."""
    def upload(names):
        for name in names:
            nodes.kho("put", "scans", name, f"@{file}")
            time.sleep(1.2)
        return sum(nodes.disk_bytes("write")) / 1e6

    with bench.cluster() as nodes:
        file, names = Path(nodes.scratch, "object"), range(8, 8 + bench.scaled(16))
        megabytes = file.write_bytes(os.urandom(8 << 20)) * len(names) / 1e6
        nodes.kho("collection", "create", "scans", "--objects")
        before = upload(range(names.start))  # The first segments are prepared before the load is known.
        yield Row("object-bytes.written", upload(names) - before, "MB", 3 * megabytes, "stored")
        read = sum(cost(nodes, "get", "scans", name).nodes_read_bytes for name in names)
    yield Row("object-bytes.read", read / 1e6, "MB", megabytes, "returned")
