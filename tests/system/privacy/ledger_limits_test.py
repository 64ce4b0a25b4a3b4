"""An erasure stays done, and stays possible, with a hostile eraser, a full index, a node that is away, and a
name that is used again."""

import json
import os
import pathlib
import re

import pytest

from copies import collections, records, refused
from decoder import Decoder
from harness import AGENT, Program, await_replicas, path, say, wait_for


@pytest.fixture
def cluster(clusters):
    cluster = clusters.local(collection=None)
    cluster.kho("collection", "create", "people", "--separator", "/")
    cluster.grant("application", "people", "list,write,erase")
    for key in "1/name", "2/name":
        cluster.kho("put", "people", key, "marker-" + key[0])
    return cluster


def erase(cluster, *args, collection="people", **options):
    return cluster.kho("erase", collection, *args, "--receipt", "receipts", "--certs", cluster.service, **options)


def drop(cluster, *options):
    cluster.kho("collection", "drop", "people", "--yes", *options)


def rows(keys):
    return "".join(json.dumps({"id": key}) + "\n" for key in keys).encode()


def import_both(cluster):
    cluster.kho("import", "people", "-", "--format", "jsonl", "--skip-erased", stdin=rows(("1/name", "2/name")))
    return set(records(cluster, "people"))


def small(clusters):
    """Returns a cluster of one node with the least memory."""
    cluster = clusters.of([clusters.member("a", options=("--memory", "109M"))], "people", partitions=64)
    cluster.kho("collection", "set", "people", "--audit", "off")
    cluster.grant("application", "people", "list,write,erase")
    return cluster


@pytest.mark.unsanitized
@pytest.mark.slow
def test_an_eraser_cannot_fill_the_index_with_entries_or_tombstones(clusters):
    cluster = small(clusters)
    cluster.kho("collection", "create", "orders")
    cluster.grant("application", "orders", "write,erase")
    codes = []
    for first in range(0, 40 * 4096, 4096):  # The index has room for about 120,000 keys.
        result = erase(cluster, *map(str, range(first, first + 4096)), "--accept-absent", "--json", "--deadline", "60s",
                       expect=None)
        codes.append(result.code)
        if result.code != 0:
            refused(result, "EQUOTA", "ask an admin")
    assert codes[0] == 0 and codes[-1] != 0
    cluster.kho("import", "orders", "-", "--format", "jsonl", stdin=rows(["new", *map(str, range(10000))]))
    erase(cluster, "new", collection="orders")
    cluster.kho("erase", "people", "more", "--accept-absent", "--receipt", "receipts")


@pytest.mark.unsanitized
@pytest.mark.slow
def test_an_erasure_works_with_a_full_index(clusters):
    cluster = small(clusters)
    cluster.kho("put", "people", "lan", "value")
    pathlib.Path(path("keys")).write_text("".join("%d\n" % number for number in range(3000000)))
    full = cluster.kho("import", "people", "keys", "--format", "lines", "--no-compare", expect=6, within=300)
    assert "memory limit" in full.text
    keys = ["absent-%d" % number for number in range(4000)]
    receipt, = erase(cluster, "lan", *keys, "--accept-absent", "--json", "--deadline", "60s").json()["receipts"]
    assert receipt["key_count"] == 4001
    cluster.kho("get", "people", "lan", expect=1)


def test_a_name_finds_its_ledger_after_the_trash_was_emptied(cluster):
    erase(cluster, "1", "--group")
    drop(cluster)
    cluster.kho("trash", "empty", "--yes")
    cluster.kho("collection", "create", "people", "--separator", "/")
    assert import_both(cluster) == {"2/name"}

    say("the ledger also applies to a collection that is renamed to the name")
    cluster.kho("collection", "create", "older", "--copy-of", "people")
    cluster.kho("erase", "people", "2/name", "--receipt", "receipts")
    for key in "2/name", "3/name":
        cluster.kho("put", "older", key, "old")
    drop(cluster, "--permanent")
    cluster.kho("collection", "rename", "older", "people", "--erase-again")
    assert import_both(cluster) == {"3/name"}

    say("it follows its collection through a rename, and still checks an admin's import under the name")
    cluster.kho("collection", "rename", "people", "citizens")
    cluster.kho("collection", "drop", "citizens", "--yes")
    cluster.kho("collection", "create", "people", "--copy-of", "citizens")
    assert import_both(cluster) == set()


@pytest.mark.slow
def test_a_node_that_misses_a_take_over_erases_its_values_later(clusters):
    nodes = [clusters.member(name, options=("--erasure-period", "1s")) for name in "abc"]
    cluster = clusters.of(nodes, "people")

    def on_disk():
        try:
            return set(Decoder(nodes[2].data, nodes[2].key_file).search(re.compile(rb"marker-\d")))
        except (AssertionError, FileNotFoundError):  # A recompaction has changed the files meanwhile.
            return None

    cluster.kho("erase", "people", "1", "--receipt", "receipts", "--accept-absent")
    await_replicas(cluster)
    wait_for("the receipt", lambda: cluster.kho("receipt", "advance", "receipts", "--now", expect=None).code == 0)
    cluster.kho("collection", "create", "older", "--copy-of", "people")
    for key in "1", "2":
        cluster.kho("put", "older", key, "marker-" + key)
    await_replicas(cluster)
    # The later request names no collection of the data set, but must not skip this sealed segment.
    cluster.kho("collection", "create", "filler")
    for key in "12345":
        cluster.kho("put", "filler", key, "-", stdin=os.urandom(8 << 20))
    wait_for("a sealed segment", lambda: cluster.status()["c"]["stats"]["sealed_bytes"])
    nodes[2].kill()
    text = cluster.kho("collection", "rename", "older", "people", "--take-over", "--erase-again", expect=8).text
    assert "until the repair daemon has reached it" in text
    nodes[2].start()
    assert on_disk() == {b"marker-1", b"marker-2"}
    daemon = Program(AGENT, "repair", "--cluster", cluster.cluster, "--interval", "1s")
    wait_for("the recompaction", lambda: on_disk() == {b"marker-2"}, 90)
    wait_for("the request's end", lambda: cluster.kho("stat", "kho.health", "recompaction", expect=None).code == 1)
    daemon.stop()


@pytest.mark.slow
def test_a_dropped_collection_has_the_same_checks_of_groups(cluster):
    cluster.kho("put", "people", "A/name", "unrelated")
    drop(cluster)
    receipts = erase(cluster, "412f0000-0000-4000-8000-000000000000", "--group", "--accept-absent", "--json").json()["receipts"]
    assert [(one["group_count"], one["key_count"]) for one in receipts] == [(1, 0), (0, 1)], "the UUID's bytes begin with 'A/'"
    assert "add --group" in erase(cluster, "1", expect=1).text
    assert "add --group" in erase(cluster, "0/absent", "1/", "--accept-absent").text, "each key is checked"


@pytest.mark.slow
def test_a_copy_does_not_return_without_room_for_its_ledger(cluster):
    erase(cluster, "1/name")
    drop(cluster)
    cluster.kho("collection", "create", "people", "--separator", "/")
    listed = cluster.kho("collection", "ls", "--all", "--json").json()["collections"]
    policy = cluster.kho("policy", "export").out.decode().replace("[end]\n", "")
    pathlib.Path(path("policy")).write_text(policy + "".join(
        "\n[collection c%d]\n" % number for number in range(1024 - len(listed))) + "[end]\n")
    cluster.kho("policy", "apply", "policy")
    undrop = "collection", "undrop", "people", "--as", "beside"
    refused(cluster.kho(*undrop, "--json", expect=None), "ETOOLARGE", "ledger")
    assert "beside" not in collections(cluster)
    cluster.kho("collection", "drop", "c0", "--permanent", "--yes")
    assert "warning" not in cluster.kho(*undrop).text


@pytest.mark.slow
def test_a_hold_in_a_later_batch_says_what_is_already_erased(cluster):
    cluster.kho("hold", "add", "case", "people", "2/name")
    groups = "--group", "1", *("x%d" % number for number in range(255)), "2"
    erase(cluster, *groups, expect=1)
    assert set(records(cluster, "people")) == {"1/name", "2/name"}

    text = erase(cluster, *groups, "--accept-absent", expect=6).text
    assert "the first 256 groups are already erased" in text
    assert set(records(cluster, "people")) == {"2/name"}
