"""The cases, and the compared systems with the fastest known settings for each case. Both are in the
order of the report. This file also has everything that the report says about a system."""

from dataclasses import dataclass, field

from logs import BookKeeper, Kafka
from stores import Cassandra, Etcd, PostgreSQL, Redis

READ_RECORDS = 10240
SATURATED, CONDITIONAL = "put.saturated", "conditional.64"
KILLS = KILL_REPLICA, KILL_LEADER = "kill.replica", "kill.leader"
PRODUCTION, PLAIN = "kho-secured", "kho"

CASES = {
    "put.1": "puts, 1 in flight",
    "put.64": "puts, 64 in flight",
    CONDITIONAL: "conditional puts, 64 in flight",
    "get.64": "gets, 64 in flight",
    SATURATED: "puts, saturated",
    KILL_REPLICA: "a replica is killed",
    KILL_LEADER: "the leader is killed",
}

PROMOTION_NOTE = ("*PostgreSQL has no failover of its own. Here the benchmark promotes a standby at once, so a real "
                  "pause is longer by the time that an admin or a failover manager needs to react.")


@dataclass(frozen=True)
class System:
    name: str  # for --only and report.json
    label: str
    colour: str  # The peers' colours are Okabe and Ito's, which suit any colour vision.
    durable_on: str  # the copies that are on stable storage when a write is acknowledged
    guarantees: str
    method: str
    cases: dict  # per case, a list of candidates for the generator's options; the fastest counts
    cluster: type = None  # None for kho, because kho-bench starts its nodes
    warmup_seconds: int = 0  # the longest warm-up of the system's JVMs
    priming: str = ""  # the options that make the most requests per second, on the code paths that are measured
    variants: dict = field(default_factory=dict)  # what a case adds to the label
    # Why the system can beat kho, by "MEASURE CASE" or, for any case, by "MEASURE".
    advantages: dict = field(default_factory=dict)

    @property
    def is_peer(self):
        return self.cluster is not None

    @property
    def reads_by_key(self):
        return "get.64" in self.cases

    def label_in(self, case):
        return f"{self.label}, {self.variants[case]}" if case in self.variants else self.label


def shape(inflight: int, batch: int = 1) -> str:
    return f"--inflight {inflight} --batch {batch}"


def _store_cases(shapes_of_64, saturated=None, kills=()):
    """Returns the cases of a peer that reads by key. Each shape with 64 records is a candidate in each such case."""
    return {"put.1": [shape(1)], "put.64": shapes_of_64,
            CONDITIONAL: [f"{calls} --conditional yes" for calls in shapes_of_64],
            "get.64": [f"{calls} --records {READ_RECORDS}" for calls in shapes_of_64],
            **({SATURATED: [saturated]} if saturated else {}), **{case: [shape(1)] for case in kills}}


# --- kho ------------------------------------------------------------------------------------------


def _kho_cases(security, **more):
    cases = {"put.1": f"put {shape(1)}", "put.64": f"put {shape(64)}", CONDITIONAL: f"put {shape(64)} --conditional",
             "get.64": f"get {shape(64)} --records {READ_RECORDS}", SATURATED: f"put {shape(16, 1024)}", **more}
    return {case: [f"{options} {security}"] for case, options in cases.items()}


_KHO_PRODUCTION = System(
    PRODUCTION, "kho, production", "#0b4f8a", "2 of 3",
    "All connections use mutual TLS. The nodes check the grant of the client, which is a service. They audit each "
    "access, encrypt their disks, and have segments of the default size. Writes are direct and synced. Gets query "
    "a majority and are linearizable. There is no leader.",
    "One libkho client makes the calls. With up to 64 in flight, each has one record, and the library combines "
    "them into messages.",
    _kho_cases("--secure", **{KILL_REPLICA: f"put {shape(1)} --kill"}))

_KHO_PLAIN = System(
    PLAIN, "kho, no TLS", "#93bade", "2 of 3",
    "This is the same without TLS, grants, audit and encryption, which the peers do not have here either.",
    "The calls are the same.", _kho_cases("--insecure"))

# --- Stores that read by key ----------------------------------------------------------------------

_ONE_SERVER = "The peer reads from the memory of one server. kho queries a majority, so that a get is never stale."
_NO_PADDING = ("kho writes directly to the disk, so it pads each commit to whole sectors, until compaction removes "
               "the padding. The peer's files are written through the page cache.")
_NO_POLLING = "The peer sleeps between requests. kho's nodes poll briefly, to lower the latency."
_COMMON_ADVANTAGES = {"disk put.1": _NO_PADDING, "cpu put.1": _NO_POLLING}
_ONE_SERVER_READS = {f"{measure} get.64": _ONE_SERVER for measure in ("rate", "p99", "cpu")}

# These also prime PostgreSQL, because they create the WAL files that later runs reuse.
_BULK_INSERTS = f"{shape(4, 1024)} --arrays yes"

_POSTGRESQL = System(
    "postgresql", "PostgreSQL", "#009e73", "2 of 3",
    "A commit waits until the primary and either of two standbys have synced the WAL (synchronous_standby_names = "
    "'ANY 1 (…)'). Gets query only the primary. PostgreSQL has no failover of its own: if the primary dies, writes "
    "stop until an admin or a further program promotes a standby.",
    "The client is libpq, and statements are prepared. A put is an INSERT with ON CONFLICT DO UPDATE, and a conditional "
    "put has DO NOTHING. With 64 in flight, the records travel in one or two transactions, which is far faster than a "
    "transaction each, but needs an application that collects its requests. bench/compare --matched measures "
    "independent calls. The keys ascend, which is the best case for a B-tree. No checkpoint falls into a run.",
    _store_cases([f"{calls} --arrays yes" for calls in (shape(1, 64), shape(2, 32))], _BULK_INSERTS, KILLS),
    PostgreSQL, 30, _BULK_INSERTS, {KILL_REPLICA: "standby", KILL_LEADER: "primary*"},
    {**_COMMON_ADVANTAGES, **_ONE_SERVER_READS})

_CASSANDRA = System(
    "cassandra", "Cassandra", "#56b4e9", "2 of 3",
    "With commitlog_sync: batch and QUORUM, two of three nodes have synced a put. Cassandra is usually run with a "
    "sync every 10 s, and is faster then. There is no leader. Plain puts are ordered by their clocks, so only "
    "lightweight transactions are linearizable. Gets use QUORUM, which is cheaper than the linearizable SERIAL.",
    "Statements are prepared and asynchronous. A conditional put is IF NOT EXISTS with Paxos v2, and saturated puts "
    "are unlogged batches. Each node has a heap of 2 GiB and trie memtables. Cassandra is designed for far more "
    "cores than three nodes get here.",
    _store_cases([shape(64)], shape(32, 64), [KILL_REPLICA]),
    Cassandra, 600, shape(64),
    advantages={**_COMMON_ADVANTAGES, "disk": "Cassandra compresses chunks of 16 KiB. kho compresses smaller blocks, and "
                "stores a hash and a version per record."})

_ETCD = System(
    "etcd", "etcd", "#cc79a7", "2 of 3",
    "A put is acknowledged when a majority has synced its Raft log. Gets are linearizable. etcd also keeps every "
    "revision and a total order of all writes. It elects a new leader after the default timeout of 1 s.",
    "Calls go to the leader over gRPC. A conditional put is a transaction.",
    _store_cases([shape(64)], kills=[KILL_LEADER]),
    Etcd, 15, shape(64), {KILL_LEADER: "leader"}, _COMMON_ADVANTAGES)

_REDIS = System(
    "redis", "Redis", "#d55e00", "2 of 3",
    "With appendfsync always, the primary syncs its log before it responds. WAIT 1 then waits for one replica, "
    "which in Redis 7.0 has synced too, although the documentation does not promise it. Gets query only the "
    "primary. A failover can lose acknowledged writes, so no node is killed.",
    "Commands are pipelined, as libkho combines calls. Each pipeline of SETs ends with one WAIT.",
    _store_cases([shape(1, 64), shape(2, 32), shape(4, 16)]),
    Redis, 9, shape(64), advantages={**_COMMON_ADVANTAGES, **_ONE_SERVER_READS})

# --- Replicated logs ------------------------------------------------------------------------------

_NO_INDEX = ("A log appends a whole batch and keeps no index by key. kho checks, versions and indexes every "
             "record on every replica.")
_NO_HEADERS = ("A log compresses large batches, and stores little beside them. kho compresses small blocks, so "
               "that it can read one record quickly, and stores a hash, a version and an index entry per record.")
_LOG_ADVANTAGES = {**_COMMON_ADVANTAGES, f"disk {SATURATED}": _NO_HEADERS,
                   **{f"{measure} {SATURATED}": _NO_INDEX for measure in ("rate", "p99", "cpu")}}


def _kafka(inflight, linger_ms, batch_kib):
    return f"--inflight {inflight} --linger.ms {linger_ms} --batch.size {batch_kib << 10}"


_KAFKA = System(
    "kafka", "Kafka", "#e69f00", "3 of 3",
    "With flush.messages=1 and acks=all, the leader and then both followers call fsync before a batch is "
    "acknowledged. Kafka is usually run without fsync, and is faster then. It keeps records in order, "
    "but cannot read one by its key.",
    "One idempotent producer writes keyed records with LZ4 to one partition. Three partitions were "
    "no faster on a machine with two cores. When saturated, it has eight times as many records in flight as kho.",
    {"put.1": [_kafka(1, 0, 64)], "put.64": [_kafka(64, 0, 64)], SATURATED: [f"{_kafka(131072, 10, 2048)} --feeder yes"]},
    Kafka, 240, _kafka(1, 0, 64), advantages=_LOG_ADVANTAGES)

_BOOKKEEPER = System(
    "bookkeeper", "BookKeeper", "#777777", "2 of 3",
    "The client sends each entry to three servers, and two must have synced it to their journals. A ledger "
    "has one writer, and is read by position, not by key.",
    "One client writes to one ledger, with the V2 protocol and CRC32C. An entry is one record, but when saturated, "
    "the application compresses 1,024 records into one entry with LZ4.",
    {"put.1": [shape(1)], "put.64": [shape(64)], SATURATED: [f"{shape(16, 1024)} --feeder yes"]},
    BookKeeper, 240, shape(1), advantages=_LOG_ADVANTAGES)

SYSTEMS = {system.name: system for system in (
    _KHO_PRODUCTION, _KHO_PLAIN, _POSTGRESQL, _CASSANDRA, _ETCD, _REDIS, _KAFKA, _BOOKKEEPER)}
