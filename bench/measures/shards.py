"""The CPU time of bulk work in a cluster with many shards."""

import random
import shutil
from pathlib import Path

from measures import Row, admin_certs, process_cost
from script import run_load


def cpu_us(nodes, *command):
    """Returns the CPU time of a command and of the nodes. Unlike cost(), it works while a node is unusable."""
    before = nodes.cpu_seconds()
    own = process_cost(f"{nodes.programs}/kho", "--dir", f"{nodes.scratch}/nodes", *command).cpu_s
    return (own + nodes.cpu_seconds() - before) * 1e6


def bulk_commands(nodes, records):
    """Copies new records in several ways, and returns the cpu_us() of each."""
    name, file = f"people{records}", Path(nodes.scratch, f"{records}.jsonl")
    with file.open("w", encoding="utf-8") as out:
        out.writelines(
            f'{{"id":"{n:012}","name":"Nguyễn Thị Hương","born":{1930 + n % 90},"phone":"+849{random.randrange(10**8):08}",'
            f'"address":{{"house":{n % 997},"ward":"phường Thụy Khuê","province":"Hà Nội"}},'
            f'"cards":["citizen","health"],"verified":true,"face":"{random.randbytes(40).hex()}"}}\n' for n in range(records))
    nodes.kho("collection", "create", name)
    costs = {command[0]: cpu_us(nodes, *command) for command in (
        ("import", name, file), ("export", name, f"{file}.kho"), ("backup", "create", f"{file}.d", name, "--unencrypted"),
        ("restore", f"{file}.d", name, "--as", f"{name}-restored", "--yes"))}
    nodes.kho("local", "kill", "c")
    shutil.rmtree(f"{nodes.scratch}/nodes/c/data")
    nodes.kho("local", "start", "c")
    costs["rebuild"] = cpu_us(nodes, "node", "replace", "c", "c", nodes.cluster.split(",")[2], "--max-rate", "unlimited")
    return costs


def bulk_costs(bench, count, shards):
    """Each command runs with few and with many records. The difference excludes its fixed costs,
    such as a handshake with every shard, which do not matter for billions of records."""
    few = bench.scaled(30_000)
    many = 20 * few
    with bench.cluster("--nodes", count, "--shards", shards, "--memory", "2G") as nodes:
        nodes.kho("collection", "create", "empty")
        nodes.kho("backup", "create", f"{nodes.scratch}/empty", "empty", "--unencrypted")  # This creates kho.health.
        small, large = bulk_commands(nodes, few), bulk_commands(nodes, many)
        rebuilt = 2 * many * 3 / count  # one node's share of the imported and the restored records
        costs = {work: (large[work] - small[work]) / (rebuilt if work == "rebuild" else many - few) for work in large}
        for load, *keys in ("put",), ("get", "--records", 100_000):
            rows = run_load(f"{bench.programs}/kho-bench", load, *keys, "--cluster", nodes.cluster, "--audit",
                            "--certs", admin_certs(nodes), "--batch", 1024, "--inflight", 64,
                            "--warmup", 4, "--seconds", 4, "--interval", 4)
            # The calls end in bursts, so their mean latency gives a more precise rate than their count.
            rate = 64 * 1024 / (rows["mean"] / 1e6)
            costs[load] = (rows["cpu.client"] + rows["cpu.nodes"]) * rows["rate"] / rate
    return costs


def measure_many_shards(bench):
    """The CPU time per record of bulk work on 24 nodes of 16 shards, over that on 3 nodes of one.
    It needs 16 GB of disk and 8 GB of memory, so it runs only if you name it."""
    baseline = bulk_costs(bench, 3, 1)
    for work, value in bulk_costs(bench, 24, 16).items():
        yield Row(f"many-shards.{work}", value, "us/record", baseline[work], "3 x 1")


measure_many_shards.only_by_name = True
