"""Large compressible values are unchanged by put, get, list, export and repair, and are stored
compressed on every node."""

import json
import random
from pathlib import Path

import pytest

from harness import await_replicas, path, say

pytestmark = pytest.mark.unsanitized

WORDS = ["Nguyễn", "Trần", "Hà Nội", "phường", "quận", "hồ sơ", "đúng", "đủ", "sạch", "sống"]
SIZES = [7999, 8000, 65535, 65536, 65537, 700000, 1 << 20, (16 << 20) - 1, 16 << 20]


def text(generator, size):
    words = generator.choices(["%s %d" % (word, n) for word in WORDS for n in range(1000)], k=size // 8 + 1)
    return " ".join(words).encode()[:size - 1].decode(errors="ignore").encode().ljust(size, b".")


@pytest.fixture(scope="module")
def values():
    generator = random.Random(8)
    values = {"text-%d" % size: text(generator, size) for size in SIZES}
    values["noise"] = generator.randbytes(300000)
    # Text with incompressible bytes in the middle, so that some chunks are stored uncompressed.
    values["mixed"] = text(generator, 500000) + generator.randbytes(300000) + text(generator, 200000)
    return values


def put_all(cluster, values):
    for key, value in values.items():
        Path(path("value")).write_bytes(value)
        cluster.kho("put", "records", key, "@" + path("value"))


def check_all_records(cluster, values, when):
    for key, value in values.items():
        assert cluster.kho("get", "records", key).out == value, "%s is intact %s" % (key, when)
        length = cluster.kho("stat", "records", key, "--json").json()["length"]
        assert length == len(value), "the length of %s %s: %d" % (key, when, length)


def holds(cluster, name, needle):
    for segment in cluster.segments(name):
        with open(segment, "rb") as file:
            if needle in file.read():
                return True
    return False


@pytest.mark.slow
def test_every_node_stores_text_compressed_and_random_bytes_uncompressed(clusters, values):
    cluster = clusters.local(secure=False)
    put_all(cluster, values)
    check_all_records(cluster, values, "after the put")
    await_replicas(cluster)
    for node in cluster.names:
        for each in ("text-700000", "text-%d" % (16 << 20)):
            assert not holds(cluster, node, values[each][100000:100400]), \
                "%s is compressed on node %s" % (each, node)
        assert holds(cluster, node, values["noise"][1000:1400]), \
            "random bytes are uncompressed on node %s" % node
        assert holds(cluster, node, values["mixed"][650000:650400]), \
            "random bytes between text are uncompressed on node %s" % node


@pytest.mark.slow
def test_values_survive_a_repair_and_a_crash_of_all_nodes(cluster, values):
    generator = random.Random(9)
    put_all(cluster, values)

    say("repair copies missed values to a node, which then serves them with either other node")
    cluster.kill("b")
    missed = {"new-%d" % size: text(generator, size) for size in (9000, 200000, 3 << 20)}
    put_all(cluster, missed)
    values = {**values, **missed}
    cluster.start("b")
    cluster.kho("repair", within=120)
    cluster.kho("verify")
    for down in ("a", "c"):
        cluster.kill(down)
        check_all_records(cluster, values, "without " + down)
        cluster.start(down)

    say("nothing is lost when all nodes are killed")
    cluster.kill(*cluster.names)
    cluster.start(*cluster.names)
    check_all_records(cluster, values, "after a crash")


@pytest.mark.slow
def test_values_survive_an_export_and_an_import(cluster):
    generator = random.Random(10)
    cluster.kho("collection", "create", "lines")
    cluster.kho("collection", "create", "again")
    lines = {"line-%d" % size: json.dumps({"id": "line-%d" % size, "text": text(generator, size).decode()},
                                          ensure_ascii=False)
             for size in (9000, 70000, 400000, 5 << 20)}
    with open(path("lines.jsonl"), "w", encoding="utf-8") as file:
        file.write("\n".join(lines.values()) + "\n")
    cluster.kho("import", "lines", path("lines.jsonl"), "--create", within=120)
    cluster.kho("export", "lines", path("out.jsonl"), within=120)
    cluster.kho("import", "again", path("out.jsonl"), within=120)
    for key, line in lines.items():
        assert cluster.kho("get", "again", key).out == line.encode(), "%s is unchanged" % key
