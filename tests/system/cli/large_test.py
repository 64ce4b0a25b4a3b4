"""Large compressible values are unchanged by put, get, list, export and repair, and are stored
compressed on every node."""

import json
import random

from harness import Cluster, check, done, path, say

random.seed(8)
WORDS = ["Nguyễn", "Trần", "Hà Nội", "phường", "quận", "hồ sơ", "đúng", "đủ", "sạch", "sống"]


def text(size):
    words = [random.choice(WORDS) + " %d" % random.randrange(1000) for _ in range(size // 8 + 1)]
    return " ".join(words).encode()[:size - 1].decode(errors="ignore").encode().ljust(size, b".")


SIZES = [7999, 8000, 65535, 65536, 65537, 700000, 1 << 20, (16 << 20) - 1, 16 << 20]
VALUES = {"text-%d" % size: text(size) for size in SIZES}
VALUES["noise"] = random.randbytes(300000)
# Text with incompressible bytes in the middle, so that some chunks are stored uncompressed.
VALUES["mixed"] = text(500000) + random.randbytes(300000) + text(200000)
cluster = Cluster()


def put(key):
    with open(path("value"), "wb") as file:
        file.write(VALUES[key])
    cluster.kho("put", "records", key, "@" + path("value"))


def check_all_records(when):
    for key, value in VALUES.items():
        check(cluster.kho("get", "records", key).out == value, "%s is intact %s" % (key, when))
        length = cluster.kho("stat", "records", key, "--json").json()["length"]
        check(length == len(value), "the length of %s %s: %d" % (key, when, length))


def holds(name, needle):
    for segment in cluster.segments(name):
        with open(segment, "rb") as file:
            if needle in file.read():
                return True
    return False


say("values are read back")
for each in VALUES:
    put(each)
check_all_records("after the put")

say("every node stores text compressed and random bytes uncompressed")
for node in cluster.names:
    for each in ("text-700000", "text-%d" % (16 << 20)):
        check(not holds(node, VALUES[each][100000:100400]),
              "%s is compressed on node %s" % (each, node))
    check(holds(node, VALUES["noise"][1000:1400]),
          "random bytes are uncompressed on node %s" % node)
    check(holds(node, VALUES["mixed"][650000:650400]),
          "random bytes between text are uncompressed on node %s" % node)

say("repair copies missed values to a node, which then serves them with either other node")
cluster.kill("b")
for size in (9000, 200000, 3 << 20):
    VALUES["new-%d" % size] = text(size)
    put("new-%d" % size)
cluster.start("b")
cluster.kho("repair", within=120)
cluster.kho("verify")
for down in ("a", "c"):
    cluster.kill(down)
    check_all_records("without " + down)
    cluster.start(down)

say("the values survive an export and an import")
cluster.kho("collection", "create", "lines")
cluster.kho("collection", "create", "again")
LINES = {"line-%d" % size: json.dumps({"id": "line-%d" % size, "text": text(size).decode()},
                                      ensure_ascii=False)
         for size in (9000, 70000, 400000, 5 << 20)}
with open(path("lines.jsonl"), "w") as file:
    file.write("\n".join(LINES.values()) + "\n")
cluster.kho("import", "lines", path("lines.jsonl"), "--create", within=120)
cluster.kho("export", "lines", path("out.jsonl"), within=120)
cluster.kho("import", "again", path("out.jsonl"), within=120)
for key, line in LINES.items():
    check(cluster.kho("get", "again", key).out == line.encode(), "%s is unchanged" % key)

say("nothing is lost when all nodes are killed")
cluster.kill(*cluster.names)
cluster.start(*cluster.names)
check_all_records("after a crash")
cluster.check_sanitizer_logs()
done()
