"""What the routine work on erasures costs with four times the erasures and records."""

import contextlib
import os
import subprocess
import time
from pathlib import Path
from unittest import mock

from measures import RECORDS_PER_CITIZEN, Cost, Row, admin_certs, cost, load, peak_bytes, read_bytes, thread_seconds

RUNS = 3  # The cheapest counts, because the nodes also work in the background.
SETTLE_S = 1  # A feed repeats the changes of its last moments.


def erase(nodes, *citizens):
    nodes.kho("erase", "people", "--group", *map(str, citizens), "--receipt", f"{nodes.scratch}/receipts")
    nodes.kho("repair")  # A replica that lags would fail `kho verify`.
    time.sleep(SETTLE_S)


def records_read(*clusters):
    return sum(stats["reads"] for nodes in clusters for stats in nodes.stats())


@contextlib.contextmanager
def job(nodes, *words):
    """Runs a job, and yields its process id and a function that waits for a text in its log."""
    def await_log(text):
        if not any(text in line for line in process.stderr):
            raise RuntimeError(f"the job {words[0]} has ended")

    with subprocess.Popen([f"{nodes.programs}/kho-agent", *words, "--cluster", nodes.cluster, "--certs",
                           admin_certs(nodes)], stderr=subprocess.PIPE, text=True) as process:
        try:
            yield process.pid, await_log
        finally:
            process.terminate()


def backup_round(nodes, backup, event):
    """Returns the cost of a backup job from its start until it logs the event."""
    before = nodes.cpu_seconds()
    with job(nodes, "backup", *backup, "--interval", "1s") as (pid, await_log):
        await_log(event)
        threads = thread_seconds(pid).values()
        return Cost(sum(threads), max(threads), peak_bytes(pid), read_bytes(pid), b"", nodes.cpu_seconds() - before)


def costs(bench, erased):
    """Yields the name, the Cost and the records read of each step, after `erased` citizens of three times as many."""
    with (bench.cluster() as main, bench.cluster() as spare,
          mock.patch.dict(os.environ, CACHE_DIRECTORY=f"{main.scratch}/cache")):
        backup = f"{main.scratch}/backup", "--key-file", f"{main.scratch}/backup.keys"
        to = "--to", spare.cluster, "--to-certs", admin_certs(spare)
        file = Path(main.scratch, "one.jsonl")
        file.write_text('{"id": "new/0"}\n')
        main.kho("key", "add", backup[2])
        main.kho("status")
        load(main, "people", 3 * erased * RECORDS_PER_CITIZEN)
        erase(main, *range(erased))
        main.kho("backup", "create", *backup)
        main.kho("mirror", "sync", *to)
        citizens = iter(range(erased, 3 * erased))
        checked = Path(backup[0], "checked")
        checked.touch()

        def check():
            checked.unlink()
            return backup_round(main, backup, "read all points")

        def measured(step):
            before = records_read(main, spare)
            return step(), records_read(main, spare) - before

        for name, step in {
            "small import": lambda: cost(main, "import", "people", file),
            "verify": lambda: cost(main, "verify"),
            "restore's plan": lambda: cost(main, "restore", *backup, "people", "--take-over", "--plan"),
            "backup's round": lambda: backup_round(main, backup, "up to date"),
            "backup's check": check,
            "mirrored erasure": lambda: cost(main, "mirror", "sync", *to),
        }.items():
            step()  # The first run builds the index, or stores the mark.
            if name in ("small import", "mirrored erasure"):  # These follow a bulk load, which the nodes then sort.
                main.compacted_stats()
                spare.compacted_stats()
            if name == "mirrored erasure":  # Its index gets the earlier steps' entries only with the next erasure.
                erase(main, next(citizens))
                step()
            runs = []
            for _ in range(RUNS):
                erase(main, next(citizens))
                runs.append(measured(step))
            cheapest, reads = min(runs, key=lambda run: run[0].total_cpu_s)
            cheapest.read_bytes = sum(run[0].read_bytes for run in runs) // RUNS  # The index's pages split at random.
            yield name, cheapest, reads
        # A mirror applies the first erasure at once, and leaves the second to the promotion.
        with job(main, "mirror", *to):
            for _ in range(2):
                erase(main, next(citizens), "nobody", "--accept-absent")
                time.sleep(3)
        yield "failover", *measured(lambda: cost(spare, "mirror", "promote", "--no-rules", "--accept-lost-source", "--yes"))


def measure_ledger(bench):
    """An import, verify, a restore's plan, the backup job, a mirror and a failover after one more erasure.

    The backup job has no goal: its check verifies every file, and its round reads the alarm's census.
    A restore's plan misses its goal, because it must read all saved entries: an admin can remove those in the cluster.
    """
    erased, over = max(bench.scaled(1000), 20), "a quarter"
    for (name, small, few), (_, large, many) in zip(list(costs(bench, erased)), list(costs(bench, 4 * erased))):
        goal = None if name.startswith("backup") else 1.25
        yield Row(f"{name}: CPU with the nodes'", large.total_cpu_s, "s", small.total_cpu_s, over, at_most=goal)
        yield Row(f"{name}: own CPU", large.cpu_s, "s", small.cpu_s, over, at_most=goal)
        yield Row(f"{name}: memory", large.peak_bytes, "B", small.peak_bytes, over, at_most=goal)
        yield Row(f"{name}: bytes read", large.read_bytes, "B", small.read_bytes, over, at_most=goal)
        yield Row(f"{name}: nodes' reads", many, "records", few, over, at_most=goal)
