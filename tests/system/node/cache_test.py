"""A node serves hot records from memory, although they are scattered among more records than its cache can hold."""

import json
import random

import pytest

from clusters import issue
from harness import say
from raw_objects import connect

pytestmark = pytest.mark.unsanitized

MEMORY = 144 << 20
RECORDS, HOT = 250000, 10000


def key(number):
    return "%012d" % number


def value(number):
    return json.dumps({"id": key(number), "note": ("%08x" % number) * 33})


def stats(cluster):
    return cluster.status()["a"]["stats"]


def get_all(client, numbers):
    for at in range(0, len(numbers), 16):
        batch = numbers[at:at + 16]
        records = client.get_batch("people", [key(number) for number in batch])
        assert [record.value.decode() for record in records] == [value(number) for number in batch]


@pytest.mark.slow
def test_scattered_hot_records_stay_in_memory_during_an_export(clusters):
    cluster = clusters.loopback("a", options=("--memory", str(MEMORY), "--recluster-rate", "0", "--scrub-days", "0"))
    lines = "".join(value(number) + "\n" for number in range(RECORDS))
    cluster.kho("import", "people", "-", "--format", "jsonl", "--create", stdin=lines.encode(), within=300)
    cluster.kho("grant", "add", "portal", "people", "read", "--purpose", "lookup", "--until", "1y")
    client = connect(cluster, issue("service", "portal"))

    rng = random.Random(1)
    hot = rng.sample(range(RECORDS), HOT)

    def disk_reads_of_a_round():
        before = stats(cluster)["disk_reads"]
        rng.shuffle(hot)
        get_all(client, hot)
        return stats(cluster)["disk_reads"] - before

    rounds = [disk_reads_of_a_round() for _ in range(6)]
    say("disk reads per round: %s" % rounds)
    assert rounds[0] > HOT / 2, "the data does not fit into the cache"
    assert rounds[-1] <= HOT / 10

    cluster.kho("export", "people", "people.kho", within=300)
    assert disk_reads_of_a_round() <= HOT / 10, "the export has left the hot records in the cache"

    now = stats(cluster)
    assert now["cache_record_hits"] > HOT
    assert HOT * 300 / 2 < now["cache_record_bytes"] < now["cache_bytes"]
    assert max(now["memory_bytes"], now["resident_bytes"]) <= MEMORY
