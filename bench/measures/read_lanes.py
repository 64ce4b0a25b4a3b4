"""How well the mirror, exports, expiry and deep verification divide their work among lanes."""

import os

from measures import Row, admin_certs, cost, load

LANES = 16
NODES = "--shards", LANES, "--memory", "3G"


def compare(bench, name, records, run, busiest=None, total=None):
    """Yields the rows of a job. run(programs, *options) returns its Cost."""
    whole = run(bench.before, *(("--lanes", 1) if bench.before == bench.programs else ())).cpu_s * 1e6 / records
    divided = run(bench.programs, "--lanes", LANES)
    yield Row(f"{name}.busiest", divided.busiest_thread_s * 1e6 / records, "us/record", whole, "undivided", at_most=busiest)
    yield Row(f"{name}.total", divided.cpu_s * 1e6 / records, "us/record", whole, "undivided", at_most=total)
    yield Row(f"{name}.nodes", divided.nodes_cpu_s * 1e6 / records, "us/record")
    yield Row(f"{name}.memory", divided.peak_bytes / 1e6, "MB")


def measure_mirror_lanes(bench):
    """A mirror's first copy of 2 million records with 16 lanes, over the undivided job."""
    def sync(programs, *options):
        with bench.cluster(*NODES) as spare:
            return cost(nodes, "mirror", "sync", "people", "--to", spare.cluster, "--to-certs", admin_certs(spare),
                        "--deadline", "1m", *options, programs=programs)

    records = bench.scaled(2_000_000)
    with bench.cluster(*NODES) as nodes:
        load(nodes, "people", records)
        yield from compare(bench, "mirror", records, sync, busiest=0.1, total=1.4)


def measure_read_lanes(bench):
    """An export, a full expiry pass and a deep verification of a million records with 16 lanes, over the undivided jobs."""
    records = bench.scaled(1_000_000)
    with bench.cluster(*NODES) as nodes:
        nodes.kho("collection", "create", "people", "--separator", "/", "--retention", "5y", "--yes")
        load(nodes, "people", records)
        for name, *args in (("export", os.devnull, "--format", "jsonl"), ("expire", "--max-rate", "unlimited"),
                            ("verify", "--deep", "--max-rate", "unlimited")):
            yield from compare(bench, name, records,
                               lambda programs, *options: cost(nodes, name, "people", *args, *options, programs=programs))
