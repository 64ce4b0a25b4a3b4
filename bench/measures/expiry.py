"""The cost of the hourly expiry."""

import statistics
import time

from measures import Row, cost, load

ROUNDS = 5
FEED_LAG_S = 0.3  # A pass reads the latest writes before the previous one again.


def repeated_pass(nodes, writes):
    """Returns the median CPU time of a pass that follows another one, and `writes` overwrites."""
    def once():
        load(nodes, "people", writes)
        time.sleep(FEED_LAG_S)
        return cost(nodes, "expire", "--max-rate", "unlimited").total_cpu_s

    return statistics.median(once() for _ in range(ROUNDS))


def measure_expiry(bench):
    """A repeated pass with nothing due, with 400,000 records over 100,000. It follows no writes, or 10,000."""
    records, passes = bench.scaled(100_000), []
    with bench.cluster("--memory", f"{512 + 4 * records * 50 // 2**20}M") as nodes:
        nodes.kho("collection", "create", "people", "--separator", "/", "--retention", "5y", "--yes")
        for first, count in (0, records), (records, 3 * records):
            load(nodes, "people", count, first)
            nodes.compacted_stats()  # The hourly pass does not follow a bulk load.
            full = cost(nodes, "expire", "--max-rate", "unlimited")
            passes.append([repeated_pass(nodes, writes) for writes in (0, records // 10)])
    yield Row("expiry.full", full.total_cpu_s * 1e6 / (4 * records), "us/record")
    for name, few, many in zip(("expiry.idle", "expiry.writes"), *passes):
        yield Row(name, many, "s", few, "a quarter", at_most=1.25)
