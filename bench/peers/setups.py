"""Finds a peer's best set-up for a case of matched.py.

A set-up changes how the calls reach the peer, but never their size or their number in flight. The search
has stages. Each stage adds each of its choices to the fastest set-up so far, and probes that briefly. A probe
is noisy, so the fastest few are measured in every round, and the one with the highest median counts."""

import functools
import itertools
import statistics
from typing import NamedTuple

FINALISTS = 2
POOL_SIZES = (1, 2, 4, 8, 16, 32, 64)
VALKEY_POOL_SIZES = (1, 2, 4, 16)


class Setup(NamedTuple):
    options: str  # of the load generator
    words: str  # for the tables

    def plus(self, choice: "Setup") -> "Setup":
        return Setup(f"{self.options} {choice.options}".strip(), ", ".join(filter(None, (self.words, choice.words))))


type Stages = list[list[Setup]]


def _pools(inflight):
    """Yields each way to spread the calls over connections."""
    for size in (size for size in POOL_SIZES if size <= inflight):
        pool = Setup(f"--connections {size}", "1 connection" if size == 1 else f"{size} connections")
        if size == inflight:
            yield pool
        else:
            yield pool.plus(Setup("", "pipelined"))
            yield pool.plus(Setup("--chain yes", "pipelined, chained"))


def postgresql_stages(inflight: int, batch: int, reads: bool, workers: int = 1, has_pgbouncer: bool = False) -> Stages:
    """Returns the stages for PostgreSQL, if each of the workers has `inflight` calls in flight. postgresql/main.c
    describes the options."""
    stages = [list(_pools(inflight)) if workers == 1 else [Setup(f"--connections {inflight}", f"{workers} threads")]]
    if batch > 1:
        stages.append([Setup("--arrays yes", "arrays")])

    # A bitmap scan sorts and prefetches its pages, and an index scan starts sooner.
    if reads and batch > 1:
        stages.append([Setup("--enable_bitmapscan off", "index scans"), Setup("--enable_indexscan off", "bitmap scans")])

    # A connection waits for each commit, even in a pipeline. Only the commits of several connections share a sync.
    if not reads and workers * inflight > 1:
        stages.append([Setup(f"--commit_delay {delay_us}", "`commit_delay`") for delay_us in (200, 1000, 3000)])

    # Fewer sessions switch less, but each call passes through another process.
    if has_pgbouncer and workers > 1:
        stages.append([Setup(f"--pgbouncer {size}", f"pgbouncer with {size} sessions") for size in (workers // 4, workers)])
    return stages


def valkey_stages(inflight: int, replicates: bool, workers: int = 1) -> Stages:
    """Returns the stages for Valkey. `replicates` says whether the calls wait for a replica."""
    sizes = [size for size in VALKEY_POOL_SIZES if size <= inflight]
    pools = [pool for pool in _pools(inflight) if pool.options in [f"--connections {size}" for size in sizes]]
    if workers > 1:
        pools = [Setup(f"--connections {inflight}", f"{workers} threads")]
    if not replicates:
        return [pools]

    # WAITAOF alone is fast only if other connections are busy too. valkey/session.h has the reason.
    busy = [pool for size, pool in zip(sizes, pools) if size * workers > 2]
    return [[*(pool.plus(Setup("--wait yes", "`WAIT` first")) for pool in pools), *busy]]


def select(stages, options):
    """Returns the set-ups that the stages can yield, and whose options are among these."""
    first, *later = stages
    combinations = itertools.product(first, *([Setup("", ""), *choices] for choices in later))
    return [setup for choices in combinations if (setup := functools.reduce(Setup.plus, choices)).options in options]


def search(stages, probe):
    """Returns the rate of each set-up that was tried, with the fastest first. `probe` measures a set-up's rate."""
    rates, best = {}, Setup("", "")
    for choices in stages:
        rates.update({setup: probe(setup) for setup in map(best.plus, choices)})
        best = max(rates, key=rates.get)
    return dict(sorted(rates.items(), key=lambda entry: -entry[1]))


def winner(rounds):
    """Returns the set-up with the highest median. `rounds` has a list of rates per set-up."""
    return max(rounds, key=lambda setup: statistics.median(rounds[setup]))
