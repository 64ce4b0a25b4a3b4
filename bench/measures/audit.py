"""The costs of the audit archive and of the receipts. The archives come from audit_bench, which is built with the
tests, and GNU time reports the memory of a search."""

import contextlib
import os
import shutil
import subprocess
import time
from pathlib import Path

from measures import Row, admin_certs, load, process_cost, thread_seconds
from script import scratch_directory

SHARE = 16  # The collector's cluster has this fraction of 384 shards and of 50,000 reads per second.
ROUNDS = 5
EXIT_OPEN = 11


def require_running(process):
    if process.poll() is not None:
        raise RuntimeError(f"{' '.join(process.args)} exited with code {process.returncode}")


@contextlib.contextmanager
def job(nodes, *args):
    """Runs a job of kho-agent, and yields its process."""
    command = [f"{nodes.programs}/kho-agent", *args, "--cluster", nodes.cluster]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            yield process
            require_running(process)
        finally:
            process.terminate()


def await_rounds(process, directory, count):
    """Waits until a job has stored its rotation this many times."""
    def stamp():
        with contextlib.suppress(FileNotFoundError):
            return os.stat(f"{directory}/checked").st_mtime_ns

    for _ in range(count):
        before = stamp()
        while stamp() == before:
            require_running(process)
            time.sleep(0.05)


def measure_collector(bench):
    """The collector's busiest thread with 24 busy shards, times 16. Its idle cost is included."""
    seconds = bench.scaled(20)
    with bench.cluster("--shards", "8") as nodes:
        pki, archive = f"{nodes.scratch}/nodes/pki", f"{nodes.scratch}/archive"
        gets = (f"{bench.programs}/kho-bench", "get", "--cluster", nodes.cluster, "--certs", admin_certs(nodes),
                "--records", 2000, "--batch", 1, "--warmup", "0s", "--rate", 50_000 // SHARE)
        process_cost(*gets, "--seconds", "1s", "--keep", "--audit")
        process_cost(f"{bench.programs}/kho", "cert", "issue", "auditor", "bench", "--ca", pki)
        with job(nodes, "audit", archive, "--certs", f"{pki}/auditor/bench") as collector:
            time.sleep(7)  # The start and the first commit are not measured.
            before = thread_seconds(collector.pid)
            process_cost(*gets, "--seconds", f"{seconds}s", "--loaded")
            time.sleep(3)  # The last blocks arrive with the next poll.
            busiest = max(used - before.get(thread, 0) for thread, used in thread_seconds(collector.pid).items())
    yield Row("collector.busiest_thread", busiest / seconds * SHARE, "cores", at_most=0.25)


@contextlib.contextmanager
def generated(bench, days, gets_per_day, keys_per_request, *options):
    """Yields the directory of a new archive."""
    with scratch_directory() as scratch:
        process_cost(f"{bench.programs}/audit_bench", f"{scratch}/site", days, gets_per_day, keys_per_request, *options)
        yield Path(scratch, "site", "archive")


def measure_archive_size(bench):
    """The closed volumes and their indexes, compressed over uncompressed."""
    def size(*workload):
        with generated(bench, 1, *workload) as archive:
            return sum(index.stat().st_size + index.with_suffix(".log").stat().st_size
                       for index in archive.glob("*.idx"))

    for name, gets, batch in ("single", 26_000, 1), ("batched", 520_000, 100):
        workload = bench.scaled(gets), batch
        yield Row(f"archive.{name}_gets", size(*workload), "bytes", size(*workload, "--uncompressed"), "uncompressed",
                  at_most=0.5)


def measure_audit_search(bench):
    """Searches for a key and a group beside a mirror and backups, with 400 days in the archive over 100."""
    def search(*args):
        return process_cost(*args, expect=8)  # A generated archive has never caught up with a node.

    def costs(days):
        with generated(bench, days, 520, 1) as archive:
            for name, target in ("key", ["0/id"]), ("group", ["--group", "0"]):
                who = f"{bench.programs}/kho", "audit", "who", archive, "people", *target
                day = "--since", "2026-01-01 UTC", "--until", "2026-01-01 UTC"
                yield f"search.{name}.day_cpu", min(search(*who, *day).cpu_s for _ in range(ROUNDS)), "s"
                search("time", "--quiet", "--format=%M", f"--output={archive}/peak", *who)  # It is too brief to sample.
                yield f"search.{name}.memory", int((archive / "peak").read_text()) * 1024, "bytes"

    days = bench.scaled(100)
    for (_, small, _), (name, large, unit) in zip(list(costs(days)), list(costs(4 * days))):
        yield Row(name, large, unit, small, "a quarter", at_most=1.25)


def measure_receipts(bench):
    """A round of the receipts job, with 1,000 complete receipts over 250."""
    count, rounds = bench.scaled(250), []
    with bench.cluster() as nodes:
        directory = Path(nodes.scratch, "receipts")
        load(nodes, "people", 100)
        nodes.kho("erase", "people", "0", "--group", "--receipt", directory, "--now")
        receipt, = directory.glob("*.receipt")
        with job(nodes, "receipts", str(directory), "--interval", "500ms", "--certs", admin_certs(nodes)) as process:
            verify = f"{bench.programs}/kho", "receipt", "verify", receipt, "--certs", admin_certs(nodes)
            while subprocess.run(verify, capture_output=True).returncode == EXIT_OPEN:
                await_rounds(process, directory, 1)
            process_cost(*verify)
            for first, end in (1, count), (count, 4 * count):
                for number in range(first, end):
                    shutil.copy(receipt, directory / f"{number}.receipt")
                await_rounds(process, directory, 3)
                before = sum(thread_seconds(process.pid).values())
                await_rounds(process, directory, ROUNDS)
                rounds.append((sum(thread_seconds(process.pid).values()) - before) / ROUNDS)
    yield Row("receipts.cpu", rounds[1], "s", rounds[0], "a quarter", at_most=1.25)
