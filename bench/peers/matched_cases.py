"""The cases of matched.py: each load for kho, and the same load for each peer that can take it."""

import shutil
from dataclasses import dataclass, replace

import setups
from logs import SecuredBookKeeper, SecuredKafka
from setups import Setup, Stages
from stores import LonePostgreSQL, LoneValkey, SecuredPostgreSQL, UncachedPostgreSQL, Valkey
from systems import PRODUCTION, READ_RECORDS, SYSTEMS, System, shape

KHO = SYSTEMS[PRODUCTION]
POSTGRESQL = replace(SYSTEMS["postgresql"], cluster=SecuredPostgreSQL)
LONE_POSTGRESQL = replace(POSTGRESQL, name="postgresql-alone", cluster=LonePostgreSQL)
UNCACHED = replace(POSTGRESQL, name="postgresql-uncached", cluster=UncachedPostgreSQL)
VALKEY = replace(SYSTEMS["redis"], name="valkey", label="Valkey", cluster=Valkey, warmup_seconds=0, priming=shape(1, 64))
LONE_VALKEY = replace(VALKEY, name="valkey-alone", cluster=LoneValkey)
BOOKKEEPER = replace(SYSTEMS["bookkeeper"], cluster=SecuredBookKeeper)
KAFKA = replace(SYSTEMS["kafka"], cluster=SecuredKafka)
PEERS = BOOKKEEPER, KAFKA, POSTGRESQL, VALKEY, LONE_POSTGRESQL, LONE_VALKEY, UNCACHED

PACK, WORKERS, SINGLES, POPULAR_RECORDS, UNCACHED_RECORDS = 1024, 32, 64, 100_000, 1 << 20
HAS_PGBOUNCER = shutil.which("pgbouncer") is not None
SATURATED = "saturated"  # This case has no peer.


@dataclass(frozen=True)
class Rival:
    """A peer in one case."""
    system: System
    options: str  # of its load generator, to which a set-up adds its own
    stages: Stages  # of the search for that set-up


@dataclass(frozen=True)
class Case:
    title: str
    ours: str  # the command of kho-bench, with its options
    rivals: tuple[Rival, ...]
    records_per_value: int = 1  # in kho
    warmup_factor: int = 1  # for the rounds of all systems
    resembles: str = ""  # a case whose best set-ups probably suit this one too


def _on_stores(title: str, command: str, inflight: int, batch: int, workers: int = 1, ours: str = "", theirs: str = "") -> Case:
    calls, reads = shape(inflight, batch) + f" --clients {workers}" * (workers > 1), command == "get"
    options = f"{calls} {theirs}".strip()
    return Case(title, f"{command} {calls} {ours}",
                (Rival(POSTGRESQL, options, setups.postgresql_stages(inflight, batch, reads, workers, HAS_PGBOUNCER)),
                 Rival(VALKEY, options, setups.valkey_stages(inflight, not reads, workers))))


def _puts(title: str, inflight: int, batch: int, workers: int = 1) -> Case:
    return _on_stores(title, "put", inflight, batch, workers)


def _overwrites(title: str, inflight: int, batch: int, keys: str) -> Case:
    return _on_stores(title, "put", inflight, batch, ours=f"--records {keys}", theirs=f"--keys {keys}")


def _gets(title: str, inflight: int, batch: int, workers: int = 1, records: str = str(READ_RECORDS)) -> Case:
    return _on_stores(title, "get", inflight, batch, workers, f"--records {records}", f"--records {records} --keep yes")


def _through(interface: str, case: Case) -> Case:
    """A worker process of a service uses the blocking client, which costs more than libuv."""
    return replace(case, ours=f"{case.ours} --interface {interface}")


def _alone(resembles: str, case: Case) -> Case:
    postgresql, valkey = case.rivals
    return replace(case, ours=f"{case.ours} --local 1", resembles=resembles,
                   rivals=(replace(postgresql, system=LONE_POSTGRESQL),
                           replace(valkey, system=LONE_VALKEY, stages=setups.valkey_stages(SINGLES, replicates=False))))


def _popular_overwrites(title: str, inflight: int, batch: int) -> Case:
    """PostgreSQL's client must drop a batch's repeated keys, and only arrays can then vary in length."""
    case = _overwrites(title, inflight, batch, f"{POPULAR_RECORDS} --distribution skewed")
    postgresql, valkey = case.rivals
    pools = [pool.plus(Setup("--arrays yes", "arrays")) for pool in postgresql.stages[0]]
    return replace(case, rivals=(replace(postgresql, stages=[pools]), valkey))


def _uncached_gets(title: str, distribution: str) -> Case:
    """Both sides get a long warm-up, so that their caches hold what the distribution prefers. Valkey cannot hold more than
    its memory."""
    case = _gets(title, 16, 4, records=f"{UNCACHED_RECORDS} --distribution {distribution}")
    return replace(case, ours=f"{case.ours} --memory {UncachedPostgreSQL.MEMORY_MIB}M", warmup_factor=8,
                   rivals=(replace(case.rivals[0], system=UNCACHED),))


def _bookkeeper(calls: str, words: str) -> Rival:
    return Rival(BOOKKEEPER, calls, [[Setup("--feeder yes", words), Setup("--feeder no", words)]])


def _kafka(calls: str, words: str, *batches_kib: int) -> Rival:
    """The producer collects records into batches, and compresses those."""
    return Rival(KAFKA, f"{calls} --feeder yes --linger.ms 1", [[Setup(f"--batch.size {kib << 10}", words) for kib in batches_kib]])


# An event has no natural key, so in the appends each system chooses its name.
CASES = {
    "put.relay": _through("relay", _puts(f"Puts, {WORKERS} processes with a host relay", 1, 1, WORKERS)),
    "get.relay": _through("relay", _gets(f"Cached gets, {WORKERS} processes with a host relay", 1, 1, WORKERS)),
    "put.workers": _through("blocking", _puts(f"Puts, {WORKERS} processes with 1 call each", 1, 1, WORKERS)),
    "get.workers": _through("blocking", _gets(f"Cached gets, {WORKERS} processes with 1 call each", 1, 1, WORKERS)),
    "get.lone": _through("blocking", _gets("Cached gets, 1 process with 1 call", 1, 1)),
    "put.single": _puts("Puts, 64 asynchronous calls of 1, one client", SINGLES, 1),
    "put": _puts("Puts, 1 call of 64", 1, 64),
    "overwrite": _overwrites("Overwrites, 1 call of 64", 1, 64, str(READ_RECORDS)),
    "overwrite.skewed": _popular_overwrites("Zipfian overwrites, 8 calls of 256", 8, 256),
    "get.single": _gets("Cached gets, 64 asynchronous calls of 1, one client", SINGLES, 1),
    "get": _gets("Cached gets, 2 calls of 32", 2, 32),
    "put.alone": _alone("put.single", _puts("Puts on one node alone, 64 asynchronous calls of 1", SINGLES, 1)),
    "get.alone": _alone("get.single", _gets("Cached gets on one node alone, 64 asynchronous calls of 1", SINGLES, 1)),
    "get.uncached": _uncached_gets("Uniform gets beyond the cache, 16 calls of 4", "uniform"),
    "get.skewed": _uncached_gets("Skewed gets beyond the cache, 16 calls of 4", "skewed"),
    "append.single": Case("Appends, 1,024 calls of 1 event", f"append {shape(PACK)}",
                          (_bookkeeper(shape(PACK), "an event per entry"), _kafka(shape(PACK), "an event per record", 32, 512))),
    "append.packed": Case("Appends, 16 packs of 1,024 events", f"append {shape(16)} --pack {PACK}",
                          (_bookkeeper(shape(16, PACK), "a pack per entry"), _kafka(shape(16, PACK), "a pack per record", 512, 2048)),
                          records_per_value=PACK),
    "append": Case("Appends, 16 calls of 1,024 records", f"append {shape(16, PACK)}",
                   (_bookkeeper(shape(16, PACK), "1,024 events packed per entry"),
                    _kafka(shape(16 * PACK), "an event per record", 512, 2048))),
}
