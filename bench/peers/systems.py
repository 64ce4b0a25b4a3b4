"""The cases, and the compared systems with the fastest known settings for each case. Both are in the
order of the report. This file also has everything that the report says about a system."""

from dataclasses import dataclass, field, replace

from logs import BookKeeper, Kafka
from servers import Etcd, Redis

COPIES = 3  # of each record, in every system
READ_RECORDS = 50000
SATURATED = "put.saturated"

CASES = {
    "put.1": "writes, 1 in flight",
    "put.64": "writes, 64 in flight",
    "put.512": "writes, 512 in flight",
    "put.batch": "writes in batches, 2,048 in flight",
    SATURATED: "writes, saturated",
    "get.64": "reads, 64 in flight",
}


@dataclass(frozen=True)
class System:
    name: str  # for --only and report.json
    label: str
    colour: str  # The peers' colours are Okabe and Ito's, which suit any colour vision.
    durable_on: str  # the copies that are on stable storage when a write is acknowledged
    guarantees: str
    method: str
    cases: dict  # per case, a list of candidates for the generator's options; the fastest counts
    generator: str = ""  # the program in the build directory; a log has its own
    server: type = None  # None for kho, because kho-bench starts its nodes
    needs: tuple = ()  # programs without which the system is skipped
    package: str = ""  # the Debian package that has the system's version
    priming: str = ""  # for a log, the options that make the most requests per second
    # Why the system can beat kho, by "MEASURE CASE" or, for any case, by "MEASURE".
    advantages: dict = field(default_factory=dict)

    @property
    def is_peer(self):
        return self.server is not None


def _without(cases, *names):
    return {case: candidates for case, candidates in cases.items() if case not in names}


def _with_options(cases, options):
    return {case: [f"{one} {options}" for one in candidates] for case, candidates in cases.items()}


def _shape(connections, flight, batch):
    return [f"--connections {connections} --inflight {flight} --batch {batch}"]


def _reads(connections, flight, batch):
    return [f"{one} --records {READ_RECORDS}" for one in _shape(connections, flight, batch)]


# --- kho ------------------------------------------------------------------------------------------

_KHO_CASES = {
    "put.1": ["put --batch 1 --inflight 1"],
    "put.64": ["put --batch 1 --inflight 64"],
    "put.512": ["put --batch 1 --inflight 512"],
    "put.batch": ["put --batch 256 --inflight 8"],
    SATURATED: ["put --batch 1024 --inflight 16"],
    "get.64": [f"get --batch 1 --inflight 64 --records {READ_RECORDS}"],
}

_KHO = System(
    "kho", "kho", "#0b4f8a", "2 of 3",
    "There is no TLS, as for the peers. Nodes use direct, synced writes, and check "
    "and index each record on receipt. Reads by key query a majority and are linearizable.",
    "One libkho client makes the calls. With up to 512 in flight, each has one record, and the library "
    "combines them into messages.",
    _with_options(_KHO_CASES, "--insecure"), generator="kho-bench")

_KHO_SECURED = replace(
    _KHO, method="", name="kho-secured", label="kho, secured", colour="#93bade",
    guarantees="All connections use mutual TLS. The nodes check the client's grant, audit and encrypt.",
    cases=_with_options(_without(_KHO_CASES, "put.512"), "--secure"))

# --- Replicated logs ------------------------------------------------------------------------------

_NO_INDEX = ("A log appends a whole batch and keeps no index by key. kho checks, versions and indexes every "
             "record on every replica.")
_NO_HEADERS = ("A log compresses large batches, and stores little beside them. kho compresses small blocks, so "
               "that it can read one record quickly, and stores a hash, a version and an index entry per record.")
_NO_PADDING = ("These systems append to a file through the page cache. kho writes directly to the disk, so it "
               "pads each commit to whole sectors, until compaction removes the padding.")


def _kafka(flight, linger_ms, batch_kib):
    chained = " --chained yes" if linger_ms == 0 else ""
    return f"--inflight {flight} --linger.ms {linger_ms} --batch.size {batch_kib << 10}{chained}"


_KAFKA = System(
    "kafka", "Kafka", "#e69f00", "3 of 3",
    "With flush.messages=1 and acks=all, the leader and then both followers call fsync before a batch is "
    "acknowledged. Kafka is usually run without fsync, and is faster then. It keeps records in order, "
    "but cannot read one by its key.",
    "One idempotent Java producer writes keyed records with LZ4 to one partition. Three partitions were "
    "no faster on a machine with two cores.",
    {
        "put.1": [_kafka(1, 0, 64)],
        "put.64": [_kafka(64, 0, 64)],
        "put.512": [_kafka(512, 0, 64)],
        "put.batch": [_kafka(2048, 0, 128)],
        SATURATED: [_kafka(32768, 5, 512), _kafka(65536, 5, 1024), _kafka(131072, 10, 2048)],
    },
    server=Kafka, needs=("javac", "mvn"), priming=f"{_kafka(1, 0, 64)} --sync no",
    advantages={"rate": _NO_INDEX, "cpu": _NO_INDEX, "disk": _NO_HEADERS, "disk put.1": _NO_PADDING})

_BOOKKEEPER = System(
    "bookkeeper", "BookKeeper", "#009e73", "2 of 3",
    "The client sends each entry to three bookies, and two must have synced it to their journals. A ledger "
    "has one writer, and is read by position, not by key.",
    "One Java client writes one entry per record to one ledger, with the V2 protocol and CRC32C.",
    {
        "put.1": ["--inflight 1 --chained yes"],
        "put.64": ["--inflight 64 --chained yes"],
        "put.512": ["--inflight 512 --chained yes"],
        "put.batch": ["--inflight 2048 --chained yes"],
        SATURATED: ["--inflight 16384 --chained yes"],
    },
    server=BookKeeper, needs=("javac", "mvn"), priming="--inflight 1 --chained yes",
    advantages={"disk put.1": _NO_PADDING})

_PACKED = ("If the application packs many records into one entry, the bookies do no work per record, and "
           "cannot find or return a single one. kho checks, versions and indexes each record on every replica.")

_BOOKKEEPER_PACKED = replace(
    _BOOKKEEPER, name="bookkeeper-packed", label="BookKeeper, packed", colour="#7fcfb4",
    guarantees="The guarantees are BookKeeper's, but the servers see only whole batches.",
    method="The application compresses a batch of records into one entry with LZ4.",
    cases={"put.batch": ["--inflight 8 --batch 256"], SATURATED: ["--inflight 16 --batch 1024"]},
    advantages={"rate": _PACKED, "p99": _PACKED, "cpu": _PACKED, "disk": _NO_HEADERS})

# --- Key-value stores -----------------------------------------------------------------------------

_REDIS_CASES = {
    "put.1": _shape(1, 1, 1),
    "put.64": _shape(2, 1, 32),
    "put.512": _shape(8, 1, 64),
    "put.batch": _shape(8, 1, 256),
    SATURATED: _shape(16, 1, 1024),
    "get.64": _reads(2, 1, 32),
}
_PRIMARY_READS = "Redis reads from the memory of one server. kho queries a majority, so that a read is never stale."

_REDIS = System(
    "redis", "Redis", "#d55e00", "2 of 3",
    "With appendfsync always, the primary syncs its log before it responds. WAIT 1 then waits for one replica, "
    "which in Redis 7.0 has synced too, although the documentation does not promise it. A failover can "
    "lose acknowledged writes. Reads query only the primary.",
    "One thread pipelines commands, as libkho combines calls. Each pipeline of SETs ends with one WAIT, "
    "whose result is checked. Latency is measured per pipeline.",
    _with_options(_REDIS_CASES, "--replicas 1"),
    generator="redis_load", server=Redis, needs=("redis-server",), package="redis-server",
    advantages={"rate get.64": _PRIMARY_READS, "p99 get.64": _PRIMARY_READS, "cpu get.64": _PRIMARY_READS,
                "cpu put.1": "Redis sleeps between requests. kho's nodes poll briefly, to lower the latency.",
                "disk put.1": _NO_PADDING})

_REDIS_ALL = replace(
    _REDIS, name="redis-all", label="Redis, WAIT 2", colour="#eba673", durable_on="3 of 3",
    guarantees="This is the same as Redis, but a write waits for both replicas.", method="",
    cases=_with_options(_without(_REDIS_CASES, SATURATED, "get.64"), "--replicas 2"))

_ETCD = System(
    "etcd", "etcd", "#cc79a7", "2 of 3",
    "A write is acknowledged when a majority has synced its Raft log. Reads are linearizable. etcd also "
    "keeps every revision and a total order of all writes.",
    "All calls go to the leader over gRPC. A batch is a transaction of 128 puts, which is etcd's default limit.",
    {
        "put.1": _shape(1, 1, 1),
        "put.64": _shape(2, 32, 1),
        "put.512": _shape(16, 32, 1),
        "put.batch": _shape(4, 4, 128),
        SATURATED: _shape(4, 32, 128),
        "get.64": _reads(2, 32, 1),
    },
    generator="etcd_load", server=Etcd, needs=("etcd",), package="etcd-server",
    advantages={"disk put.1": _NO_PADDING})

SYSTEMS = {system.name: system for system in (
    _KHO, _KHO_SECURED, _KAFKA, _BOOKKEEPER, _BOOKKEEPER_PACKED, _REDIS, _REDIS_ALL, _ETCD)}
