"""Whether reading a whole collection slows down as it grows."""

import os
import time

from measures import Row, cost, load

SCAN_MEMORY = 1 << 30  # the default, which is meant for a shard of 100 million records


def read_all(nodes, collection, memory):
    """Returns the CPU time, the nodes' disk reads and the elapsed time of a scan and of a full backup."""
    figures = {}
    for job, command in (("scan", ("export", collection, os.devnull, "--format", "records", "--memory", memory)),
                         ("scan.backup", ("backup", "create", f"{nodes.scratch}/{collection}", collection, "--unencrypted"))):
        began = time.monotonic()
        taken = cost(nodes, *command)
        figures[job] = taken.total_cpu_s, taken.nodes_read_bytes, time.monotonic() - began
    return figures


def per_record(bench, records, memory):
    """Works like read_all() for a new cluster, without the costs of an empty collection."""
    with bench.cluster("--memory", f"{512 + records * 60 // 2**20}M", "--segment-size", "256M") as nodes:
        load(nodes, "empty", 0)
        fixed = read_all(nodes, "empty", memory)
        load(nodes, "people", records)
        return {job: [max(full - empty, full / 10) / records for full, empty in zip(figures, fixed[job])]
                for job, figures in read_all(nodes, "people", memory).items()}


def measure_scan(bench):
    """The rates of a scan and a full backup of 5 million freshly loaded records, over those of 3 % as many.
    The scan's memory shrinks with the data. --size 20 is the real case, and needs 80 GB of disk and 19 GB of memory."""
    records = bench.scaled(5_000_000)
    memory = min(SCAN_MEMORY, SCAN_MEMORY * records // 100_000_000)
    few, many = per_record(bench, max(1, records * 3 // 100), memory), per_record(bench, records, memory)
    for job, (cpu_s, read_bytes, elapsed_s) in many.items():
        yield Row(f"{job}.rate", 1 / cpu_s, "per CPU s", 1 / few[job][0], "3 %", at_least=0.6)
        yield Row(f"{job}.read", read_bytes, "bytes/record", few[job][1], "3 %")
        yield Row(f"{job}.elapsed", 1 / elapsed_s, "records/s", 1 / few[job][2], "3 %")
