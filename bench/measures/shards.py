"""The costs of bulk work and of small calls in a cluster with many shards, and the gain from sharing a client."""

import os
import random
import shutil
import time
from pathlib import Path

from measures import Row, admin_certs, process_cost
from script import run, run_load

IDLE_BYTES_PER_S = 4 << 20  # Idle nodes together write less than this.

# The arguments of kho-bench for each kind of small call.
SMALL_CALLS = {
    "get": "get --inflight 1 --batch 1 --records 10240",
    "put": "put --inflight 1 --batch 1",
    "append.64x1": "append --inflight 64 --batch 1",
    "append.8x256": "append --inflight 8 --batch 256",
}
SMALL_CALL_UNITS = {"rate": "records/s", "cpu.client": "us/record", "cpu.nodes": "us/record"}

CALLERS = 32  # threads, tasks or processes, each with one call in flight
HANDSHAKE_S = 0.003  # of CPU time, in a client and a node together


def sharded_cluster(bench, count, shards):
    return bench.cluster("--nodes", count, "--shards", shards, "--memory", "2G")


def audited_load(nodes, *arguments, seconds=4, warmup=4):
    """Runs kho-bench, and returns its rows by name. The warm-up must cover the handshakes with all shards, and fill the
    pool of keys for appends. There is only one interval, because each asks every shard for its statistics."""
    return run_load(f"{nodes.programs}/kho-bench", *arguments, "--cluster", nodes.cluster, "--audit",
                    "--certs", admin_certs(nodes), "--warmup", warmup, "--seconds", seconds, "--interval", seconds)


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
    with sharded_cluster(bench, count, shards) as nodes:
        nodes.kho("collection", "create", "empty")
        nodes.kho("backup", "create", f"{nodes.scratch}/empty", "empty", "--unencrypted")  # This creates kho.health.
        small, large = bulk_commands(nodes, few), bulk_commands(nodes, many)
        rebuilt = 2 * many * 3 / count  # one node's share of the imported and the restored records
        costs = {work: (large[work] - small[work]) / (rebuilt if work == "rebuild" else many - few) for work in large}
        for load, *keys in ("put",), ("get", "--records", 100_000):
            rows = audited_load(nodes, load, *keys, "--batch", 1024, "--inflight", 64)
            # The calls end in bursts, so their mean latency gives a more precise rate than their count.
            rate = 64 * 1024 / (rows["mean"] / 1e6)
            costs[load] = (rows["cpu.client"] + rows["cpu.nodes"]) * rows["rate"] / rate
    return costs


def await_segments(nodes):
    """Waits until new nodes have filled their first segments with zeros, which would slow down a load."""
    written = 0
    while (now := sum(nodes.disk_bytes("write"))) > written + IDLE_BYTES_PER_S:
        written = now
        time.sleep(1)


def small_call_costs(bench, count, shards):
    """Returns the rows of kho-bench for each of the SMALL_CALLS. They get a new cluster, because the compaction
    after bulk work would count as their CPU time."""
    with sharded_cluster(bench, count, shards) as nodes:
        await_segments(nodes)
        return {call: audited_load(nodes, *arguments.split(), seconds=4 * bench.size, warmup=12 * bench.size)
                for call, arguments in SMALL_CALLS.items()}


def small_call_rows(costs, baseline):
    for call in SMALL_CALLS:
        for row, unit in SMALL_CALL_UNITS.items():
            yield Row(f"small-calls.{call}.{row}", costs[call][row], unit, baseline[call][row], "3 x 1")


def measure_small_calls(bench):
    """The rate of one client's small calls, and their CPU time in the client and in the nodes, on 24 nodes of
    16 shards over 3 nodes of one: single gets and puts, one at a time; 64 single appends in flight; and
    appends in 8 calls of 256. This is the last part of many-shards, and needs as much disk and memory."""
    baseline = small_call_costs(bench, 3, 1)
    yield from small_call_rows(small_call_costs(bench, 24, 16), baseline)


def measure_many_shards(bench):
    """The CPU time per record of bulk work on 24 nodes of 16 shards, over that on 3 nodes of one, followed by
    small-calls. It needs 16 GB of disk and 8 GB of memory, so it runs only if you name it."""
    baseline = bulk_costs(bench, 3, 1)
    for work, value in bulk_costs(bench, 24, 16).items():
        yield Row(f"many-shards.{work}", value, "us/record", baseline[work], "3 x 1")

    yield from measure_small_calls(bench)


def thread_rate(bench, nodes, operation, clients):
    """Returns the calls per second of the threads, which run as a service, and share this many clients."""
    environment = dict(os.environ, KHO_CLUSTER=nodes.cluster, KHO_CERTS=f"{nodes.scratch}/nodes/pki/service/threads")
    return float(run(f"{nodes.programs}/thread_load", operation, "threads", CALLERS, clients, bench.size, 3 * bench.size,
                     env=environment))


def task_rate(bench, nodes, operation, clients, shards):
    """Returns the calls per second of the tasks. Each client is a process with an event loop."""
    shape = "--clients", clients, "--inflight", CALLERS // clients, "--batch", 1, "--records", 1024 * CALLERS

    # Gets have loaded their records, and so have made their handshakes. Puts make them in the warm-up.
    warmup = 1 + (operation == "put") * shards * clients * HANDSHAKE_S
    return audited_load(nodes, operation, *shape, seconds=3 * bench.size, warmup=warmup * bench.size)["rate"]


def sharing_rows(bench, count, shards):
    with sharded_cluster(bench, count, shards) as nodes:
        nodes.kho("collection", "create", "threads")
        nodes.kho("cert", "issue", "service", "threads", "--ca", f"{nodes.scratch}/nodes/pki")
        nodes.kho("grant", "add", "threads", "threads", "write", "--purpose", "benchmark", "--until", "1d")
        await_segments(nodes)

        for operation in "get", "put":
            name = f"shared-client.{count}x{shards}.{operation}"
            shared, own = (thread_rate(bench, nodes, operation, clients) for clients in (1, CALLERS))
            yield Row(f"{name}.threads", shared, "calls/s", own, "a client each")
            shared, own = (task_rate(bench, nodes, operation, clients, count * shards) for clients in (1, CALLERS))
            yield Row(f"{name}.tasks", shared, "calls/s", own, "a process each")


def measure_shared_client(bench):
    """The rate of single gets and puts from 32 callers that share one client, over that with a client per caller. The
    callers are threads that use the blocking API, or tasks on an event loop. The clusters have 3 nodes of one shard,
    and 12 nodes of 8 shards. It needs a quiet machine and 5 GB of disk, so it runs only if you name it."""
    yield from sharing_rows(bench, 3, 1)
    yield from sharing_rows(bench, 12, 8)


measure_shared_client.only_by_name = True
measure_small_calls.only_by_name = True
measure_many_shards.only_by_name = True
