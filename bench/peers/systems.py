"""The compared systems, in the order of the report, with the fastest known settings for each case."""

import subprocess

from ceph import Ceph
from servers import Etcd, Library, Redis

READ_RECORDS = 50000

# The name of each case, and its label in tables and charts.
CASES = {
    "put.1": "writes, 1 in flight",
    "put.64": "writes, 64 in flight",
    "put.512": "writes, 512 in flight",
    "put.batch": "writes in batches, 2,048 records in flight",
    "get.64": "reads, 64 in flight",
}
LAST_PUT = "put.batch"  # memory and disk are measured here, because it stores the most records


def _first_line(*argv):
    done = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, check=False)
    return done.stdout.decode().splitlines()[0] if done.stdout else ""


def _package_version(package):
    return _first_line("dpkg-query", "-W", "-f", "${Version}\n", package)


def _shape(connections, flight, batch):
    return ["--connections", str(connections), "--inflight", str(flight), "--batch", str(batch)]


class System:
    """One system. `family` is its name for --only, `copies` its number of replicas and `durable` its
    guarantees. It is skipped if a program in `needs` is missing. `cases` holds the generator's options."""

    def __init__(self, name, label, family, copies, durable, method, cases, server=None, needs=(),
                 options=(), version=lambda: ""):
        self.name, self.label, self.family, self.copies = name, label, family, copies
        self.durable, self.method, self.cases, self.server = durable, method, cases, server
        self.needs, self.options, self.version = needs, list(options), version


_KHO = System(
    "kho", "kho", "kho", 3,
    "A write is acknowledged when 2 of 3 nodes have it on stable storage (direct, synced writes; no "
    "node's page cache counts). Reads query a majority and are linearizable.",
    "One libkho client. The cases with 64 and 512 in flight use single-record calls, which the library "
    "combines into messages. The batch case uses 8 calls of 256 records.",
    {
        "put.1": ["put", "--batch", "1", "--inflight", "1"],
        "put.64": ["put", "--batch", "1", "--inflight", "64"],
        "put.512": ["put", "--batch", "1", "--inflight", "512"],
        "put.batch": ["put", "--batch", "256", "--inflight", "8"],
        "get.64": ["get", "--batch", "1", "--inflight", "64", "--records", str(READ_RECORDS)],
    })

_REDIS_CASES = {
    "put.1": _shape(1, 1, 1),
    "put.64": _shape(2, 1, 32),
    "put.512": _shape(8, 1, 64),
    "put.batch": _shape(8, 1, 256),
    "get.64": _shape(2, 1, 32) + ["--records", str(READ_RECORDS)],
}
_REDIS_METHOD = (
    "One thread pipelines Redis commands, as libkho combines calls. For 64 in flight, 2 connections each send "
    "32 SETs and one WAIT, or 32 GETs (64 connections with one SET each take twice as long). For 512, "
    "8 connections send 64 SETs each, and for batches 256 each. Latency is measured per pipeline. "
    "The result of every WAIT is checked.")


def _redis(replicas):
    cases = dict(_REDIS_CASES)
    if replicas == 2:
        del cases["get.64"]  # the same reads as with WAIT 1
    return System(
        "redis.wait%d" % replicas, "Redis, WAIT %d" % replicas, "redis", 3,
        "appendfsync always: the primary flushes its log before it responds; WAIT %d then waits until %s "
        "acknowledged, which Redis 7.0 does after flushing, too (that is how it behaves; its "
        "documentation promises only that replicas received it). So %d of 3 copies are on stable "
        "storage. Replication has no majority: after a failover acknowledged writes may be lost. Reads "
        "query only the primary."
        % (replicas, "a replica has" if replicas == 1 else "both replicas have", replicas + 1),
        _REDIS_METHOD, cases, server=Redis, needs=["redis-server"],
        options=["redis_load", "--replicas", str(replicas)],
        version=lambda: _package_version("redis-server"))


_ETCD = System(
    "etcd", "etcd", "etcd", 3,
    "Raft: a write is acknowledged when 2 of 3 members have it in their flushed logs. Reads are "
    "linearizable: the leader queries a majority first. It also keeps every revision and a total order of "
    "all writes, which the others don't.",
    "etcd's own gRPC protocol (HTTP/2 streams, no JSON gateway), all calls to the leader. "
    "64 in flight are 2 connections with 32 streams, 512 are 16 with 32; batches are 16 transactions of "
    "128 puts (etcd's default limit) on 4 connections.",
    {
        "put.1": _shape(1, 1, 1),
        "put.64": _shape(2, 32, 1),
        "put.512": _shape(16, 32, 1),
        "put.batch": _shape(4, 4, 128),
        "get.64": _shape(2, 32, 1) + ["--records", str(READ_RECORDS)],
    },
    server=Etcd, needs=["etcd"], options=["etcd_load"],
    version=lambda: _package_version("etcd-server"))

_ROCKSDB = System(
    "rocksdb", "RocksDB", "rocksdb", 1,
    "A library in the caller's process, with sync on every write: its log is flushed before the call "
    "returns. It has one copy and no network, so it shows a lower bound on the work "
    "and offers weaker guarantees.",
    "RocksDB's C API with LZ4, bloom filters and a block cache of 256 MB. Each request in flight has its own "
    "thread. The batch case uses 4 threads with write batches of 512.",
    {
        "put.1": _shape(1, 1, 1),
        "put.64": _shape(64, 1, 1),
        "put.512": _shape(512, 1, 1),
        "put.batch": _shape(4, 1, 512),
        "get.64": _shape(64, 1, 1) + ["--records", str(READ_RECORDS)],
    },
    server=Library, options=["rocksdb_load"],
    version=lambda: _package_version("librocksdb-dev"))

_CEPH = System(
    "ceph", "Ceph RADOS", "ceph", 3,
    "A write is acknowledged when all 3 OSDs have committed it to stable storage, which is more than a "
    "majority. Reads query only the primary. It is made for larger objects, and for disks of its own.",
    "Asynchronous librados calls, with one object per record. The cluster has a monitor and three OSDs with BlueStore in files that "
    "were written beforehand, 32 placement groups, no authentication. RADOS cannot batch across objects, so "
    "the batch case is 2,048 single writes in flight. Disk space is what BlueStore allocated for the objects.",
    {
        "put.1": _shape(1, 1, 1),
        "put.64": _shape(1, 64, 1),
        "put.512": _shape(1, 512, 1),
        "put.batch": _shape(1, 2048, 1),
        "get.64": _shape(1, 64, 1) + ["--records", str(READ_RECORDS)],
    },
    server=Ceph, needs=["ceph-osd", "ceph-mon", "ceph", "monmaptool"], options=["rados_load"],
    version=lambda: _package_version("ceph-osd"))

SYSTEMS = [_KHO, _redis(1), _redis(2), _ETCD, _CEPH, _ROCKSDB]
