"""The cost of rebuilding a node while an admin does other work."""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor

from measures import Row, cost, load

REPAIR_S = 40  # The rate is limited so that a rebuild takes about this long, and all grants fall into it.
RECORD_BYTES = 400


def rebuild(nodes, records, grants):
    """Empties node c, rebuilds it while it adds the grants at even distances, and returns the Cost."""
    nodes.kho("local", "down")  # This also empties the caches of the other nodes.
    shutil.rmtree(f"{nodes.scratch}/nodes/c/data")
    nodes.kho("local", "up")
    nodes.kho("node", "readmit", "c")
    with ThreadPoolExecutor() as pool:
        repair = pool.submit(cost, nodes, "repair", "--max-rate", records * RECORD_BYTES // REPAIR_S)
        for number in range(1, grants + 1):
            while not repair.done() and nodes.stats()[2]["records"] < records * number / (grants + 3):
                time.sleep(1)
            nodes.kho("grant", "add", f"service-{number}", "people", "read", "--purpose", "test", "--until", "30d")
            if repair.done() and repair.result():
                raise RuntimeError("the rebuild has ended before the last grant; use a less busy machine")
        return repair.result()


def measure_rebuild(bench):
    """The bytes that the rebuild of a node with 300,000 records reads with ten grants added meanwhile, over none."""
    records = bench.scaled(300_000)
    with bench.cluster() as nodes:
        load(nodes, "people", records)
        nodes.compacted_stats()  # A backfill misses the records that compaction moves meanwhile.
        quiet, changed = (rebuild(nodes, records, grants) for grants in (0, 10))
    yield Row("rebuild.read", changed.nodes_read_bytes, "bytes", quiet.nodes_read_bytes, "no grants", at_most=1.2)
