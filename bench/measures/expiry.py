"""The cost of the hourly expiry."""

from measures import Row, cost, load


def measure_expiry(bench):
    """A repeated pass with nothing due, with 400,000 records over 100,000."""
    records, passes = bench.scaled(100_000), []
    with bench.cluster() as nodes:
        nodes.kho("collection", "create", "people", "--separator", "/", "--retention", "5y", "--yes")
        for first, count in (0, records), (records, 3 * records):
            load(nodes, "people", count, first)
            nodes.kho("expire")
            passes.append(cost(nodes, "expire"))
    yield Row("expiry.cpu", passes[1].total_cpu_s, "s", passes[0].total_cpu_s, "a quarter", at_most=1.25)
