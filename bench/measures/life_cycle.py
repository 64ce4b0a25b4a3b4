"""Whether a large collection equals its source after all the jobs that copy or delete its records."""

import itertools
import os
import random
import shutil
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from measures import RECORDS_PER_CITIZEN, Row, cost
from measures.backup import backup_words
from script import ROOT

SHARDS = 2
MEMORY_PER_KEY = 64  # the bytes that the sizing guide gives for such groups, with a margin
CITIZENS_PER_IMPORT = 20_000
LOAD_PAUSE_S = 0.2
LIFETIME_S = 10
UNTHROTTLED = "--max-rate", "unlimited"
# The records are short and come from a template, because it is their number that strains the jobs.
CITIZEN = b"".join(b'{"id":"@/%d","citizen":@,"year":%d}\n' % (n, 1930 + n) for n in range(RECORDS_PER_CITIZEN))


def text_of(citizen):
    return CITIZEN.replace(b"@", b"%d" % citizen)


def check(condition, failure):
    if not condition:
        raise RuntimeError(failure)


def digest(batches):
    """Returns the number of the lines in all batches, and a hash that ignores their order."""
    count = total = 0
    for lines in batches:
        count, total = count + len(lines), total + sum(map(hash, lines))
    return count, total


def exported_digest(nodes, collection):
    """An export wraps a value whose id is not its key, so the digest covers the keys too."""
    with subprocess.Popen([f"{nodes.programs}/kho", "--dir", f"{nodes.scratch}/nodes", "export", collection, "-",
                           "--format", "jsonl"], stdout=subprocess.PIPE, bufsize=1 << 20) as process:
        result = digest(iter(lambda: process.stdout.readlines(1 << 20), []))
    check(process.returncode == 0, f"the export of {collection} exited with code {process.returncode}")
    return result


def import_citizens(nodes, count):
    """Returns the CPU time of the imports and the nodes."""
    file, cpu_s = Path(nodes.scratch, "load.jsonl"), 0
    for first in range(0, count, CITIZENS_PER_IMPORT):
        file.write_bytes(b"".join(map(text_of, range(first, min(first + CITIZENS_PER_IMPORT, count)))))
        cpu_s += cost(nodes, "import", "people", file, "--no-compare").total_cpu_s
    return cpu_s


def connect_service(nodes):
    os.environ["KHO_LIBRARY"] = f"{nodes.programs}/../lib/libkho.so.1"
    sys.path.insert(0, f"{ROOT}/client/bindings/python/src")
    import kho
    pki = f"{nodes.scratch}/nodes/pki"
    nodes.kho("cert", "issue", "service", "load", "--ca", pki)
    nodes.kho("grant", "add", "load", "people", "read,write", "--purpose", "test", "--until", "30d")
    return kho.connect(nodes.cluster, certs=f"{pki}/service/load", purpose="test", deadline_ms=60_000)


class LightLoad:
    """A service that checks and overwrites random records of some citizens. It pauses while you hold `lock`."""

    def __init__(self, client, citizens):
        self.client, self.citizens = client, citizens
        self.changed = {}  # the current lines of each citizen that it has written
        self.lock, self.stopping = threading.Lock(), threading.Event()

    def lines_of(self, citizen):
        return self.changed.get(citizen) or text_of(citizen).splitlines(keepends=True)

    def run(self):
        """Returns the duration of each get with its put."""
        durations = []
        while not self.stopping.wait(LOAD_PAUSE_S):
            with self.lock:
                citizen, number = random.choice(self.citizens), random.randrange(RECORDS_PER_CITIZEN)
                key, lines, began = b"%d/%d" % (citizen, number), self.lines_of(citizen), time.monotonic()
                check(self.client.get("people", key) == lines[number].rstrip(), f"the load has read a wrong {key}")
                lines[number] = b'{"id":"%s","write":%d}\n' % (key, len(durations))
                self.client.put("people", key, lines[number].rstrip())
                self.changed[citizen] = lines
                durations.append(time.monotonic() - began)
        return durations


def run_jobs(nodes, load, erased, restored):
    """Yields the name and the Cost of each job. `erased` has three lists of citizens, and `restored` is one citizen."""
    def erase(citizens):
        return cost(nodes, "erase", "people", "--group", *citizens, "--receipt", f"{nodes.scratch}/receipts")

    def source_digest():
        return digest(map(load.lines_of, itertools.chain(load.citizens, [restored])))

    def compare(collection, expected):
        found = exported_digest(nodes, collection)
        check(found == expected, f"{collection} has the count and hash {found}, but its source has {expected}")

    backup, expiring = backup_words(nodes), load.citizens[::200]
    for citizen in expiring:
        load.client.put("people", f"{citizen}/permit", "{}", expires=time.time() + LIFETIME_S)
    expired_at = time.time() + LIFETIME_S + 2
    yield "erase", erase(erased[0])
    yield "backup", cost(nodes, "backup", "create", *backup)
    erase(erased[1])
    time.sleep(max(0, expired_at - time.time()))
    yield "expiry", cost(nodes, "expire", *UNTHROTTLED)
    yield "expiry_again", cost(nodes, "expire", *UNTHROTTLED)

    nodes.kho("local", "kill", "c")
    shutil.rmtree(f"{nodes.scratch}/nodes/c/data")
    nodes.kho("local", "up")
    nodes.kho("node", "readmit", "c")
    yield "rebuild", cost(nodes, "repair", *UNTHROTTLED)
    with load.lock:
        yield "repair_again", cost(nodes, "repair")  # The service may have written without the new node.
        yield "verify", cost(nodes, "verify")

    nodes.kho("del", "people", *(f"{restored}/{n}" for n in range(1, RECORDS_PER_CITIZEN)))
    nodes.kho("put", "people", f"{restored}/0", "{}")
    yield "restore_citizen", cost(nodes, "restore", *backup, restored, "--group", "--yes")
    with load.lock:
        yield "incremental", cost(nodes, "backup", "create", *backup)
        saved = source_digest()
    erase(erased[2])  # The backup has no deletions for these, so only the ledger keeps them out.
    yield "restore", cost(nodes, "restore", *backup, "--as", "copy", "--yes")
    compare("copy", saved)
    with load.lock:
        compare("people", source_digest())


def measure_life_cycle(bench):
    """30 million short records in groups go through erasures, a backup, expiry, a rebuild, the restore of a citizen
    and a full restore, unthrottled and beside a light load. Fails unless the collection and its restored copy equal
    the source. The times include the nodes'.
    Needs tests/lib/install-deps --bindings, and about 12 GB of memory and 25 GB of disk."""
    count = max(bench.scaled(30_000_000) // RECORDS_PER_CITIZEN, 10)
    records, share = count * RECORDS_PER_CITIZEN, max(count // 3000, 1)
    restored, *others = random.sample(range(count), count)
    erased = [others[n * share:(n + 1) * share] for n in range(3)]
    memory = f"{SHARDS * 600 + 2 * records * MEMORY_PER_KEY // 2**20}M"
    with bench.cluster("--shards", SHARDS, "--memory", memory, "--segment-size", "256M") as nodes:
        nodes.kho("collection", "create", "people", "--separator", "/", "--expiry", "on")
        nodes.kho("status")  # This creates kho.health.
        with connect_service(nodes) as client, ThreadPoolExecutor() as pool:
            yield Row("cycle.import", import_citizens(nodes, count), "CPU s")
            load = LightLoad(client, others[3 * share:])
            running = pool.submit(load.run)
            try:
                for name, taken in run_jobs(nodes, load, erased, restored):
                    yield Row(f"cycle.{name}", taken.total_cpu_s, "CPU s")
                    yield Row(f"cycle.{name}.memory", taken.peak_bytes / 1e6, "MB")
                    yield Row(f"cycle.{name}.disk", taken.nodes_read_bytes / 1e6, "MB read")
                    if running.done():  # It has failed.
                        break
            finally:
                load.stopping.set()
            yield Row("cycle.load.writes", len(running.result()), "records")
            yield Row("cycle.load.slowest", max(running.result()), "s")
    yield Row("cycle.equal", records - 3 * share * RECORDS_PER_CITIZEN, "records")


measure_life_cycle.only_by_name = True
