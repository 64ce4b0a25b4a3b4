"""A node whose log reads as zeros after a clean stop or a crash does not vote until it is repaired,
and `kho status` says so. A node whose manifest, map or identity file is zeroed does not start."""

import glob
import os
import struct

from harness import NODE, STATUS, Cluster, check, done, path, run, say, wait_for

cluster = Cluster(shards=2)
KEYS = ["key-%d" % number for number in range(40)]


def write_all(value):
    with open(path("in.jsonl"), "w") as file:
        file.writelines('{"id":"%s","value":"%s"}\n' % (key, value) for key in KEYS)
    cluster.kho("import", "records", "in.jsonl")


def zero(name, offset):
    with open(name, "r+b") as file:
        used = len(file.read().rstrip(b"\0"))
        file.seek(offset)
        file.write(bytes(max(0, used - offset)))


def shard_files(pattern):
    return glob.glob(os.path.join(cluster.data("a"), "shard-*", pattern))


def checkpoints_follow():
    """Returns True if the checkpoints of a's shards have reached their durable sequences."""
    total = 0
    for name in shard_files("manifest"):
        with open(name, "rb") as file:
            total += struct.unpack_from("<Q", file.read()[-4096:], 24)[0]
    return total >= acknowledged


for how, offset in (("stop", 0), ("kill", 4096)):
    say("c lags; after a %s, the segments of a are zeros from offset %d on" % (how, offset))
    write_all("old")
    cluster.stop("c")
    write_all(how)
    if how == "kill":
        acknowledged = cluster.status()["a"]["stats"]["durable_sequence"]
        wait_for("the checkpoints", checkpoints_follow)
    getattr(cluster, how)("a")
    for segment in shard_files("segment-" + "?" * 16):
        zero(segment, offset)
    cluster.start("a", "c")
    check(cluster.status(expect=8)["a"]["stats"]["damage_markers"] == 2,
          "both shards of a are damaged")
    cluster.stop("b")
    cluster.kho("--deadline", "1s", "get", "records", KEYS[0], expect=3)
    cluster.start("b")
    cluster.kho("repair")
    cluster.kho(*STATUS)
    cluster.stop("b")
    cluster.kho("export", "records", path("out.jsonl"))
    with open(path("out.jsonl")) as file:
        check(file.read().count(how) == len(KEYS), "a and c have every new value")
    cluster.start("b")

say("files without which a node does not start")
cluster.stop("a")
for name in ("shard-001/manifest", "shard-001/map", "node"):
    full = os.path.join(cluster.data("a"), name)
    with open(full, "rb") as file:
        saved = file.read()
    zero(full, 0)
    result = run(NODE, "run", cluster.data("a"), "--listen", "127.0.0.1:0",
                 expect=4 if name == "node" else 1)
    check(os.path.basename(name) in result.text, "the error names %s: %s" % (name, result))
    with open(full, "wb") as file:
        file.write(saved)
done()
