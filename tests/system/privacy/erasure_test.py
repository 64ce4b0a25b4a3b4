"""A receipt is never complete while a file of an encrypted node holds an erased value, although the
values were overwritten, compacted and rebalanced, and a node was away. It completes once that node
has returned, and all other records are intact. A removed node is erased first, or is listed as lost.
"""

import glob
import json
import os
import random
import re

import pytest

from copies import check_equal, records, refused
from decoder import Decoder
from harness import AGENT, KHO, Program, await_replicas, path, run, say, wait_for

pytestmark = pytest.mark.unsanitized

OPEN, INVALID, UNAVAILABLE = 11, 5, 3
MARKER = re.compile(rb"marker:\d+/\w+:\d")
PEOPLE, ERASED = range(100, 140), [str(person) for person in range(111, 131)]
FIELDS = {"name": 2, "address": 20, "photo": 1000}  # the photo is compressed by its writer
OFFICER = "--certs", "pki/service/dpo"


def new_node(clusters, name):
    node = clusters.member(name, certs=path("pki", "node", name), options=("--compact-rate", "1G"))
    node.decoder = Decoder(node.data, node.key_file)
    return node


def marker(person, field, generation):
    return "marker:%s/%s:%d" % (person, field, generation)


def write(cluster, generation):
    rows = [{"id": "%d/%s" % (person, field), "text": marker(person, field, generation) * repeats}
            for person in PEOPLE for field, repeats in FIELDS.items()]
    cluster.kho("import", "citizens", "-", "--format", "jsonl", "--key", "id", "--no-compare",
                stdin="".join(json.dumps(row) + "\n" for row in rows).encode())


def markers(people, generations):
    return {marker(person, field, generation).encode()
            for person in people for field in FIELDS for generation in generations}


def on_disk(cluster, *names):
    decoders = {node.name: node.decoder for node in cluster}
    return set().union(*(decoders[name].search(MARKER) for name in names))


def add_node(clusters, cluster, name):
    node = new_node(clusters, name).start()
    cluster.kho("node", "add", name, node.address, "--max-rate", "1G", "--json")
    cluster.members.append(node)
    return node


def waits(cluster, *args):
    """Advances the receipts, and returns what they wait for, by node."""
    result = cluster.kho("receipt", "advance", "receipts", "--json", *args, expect=None)
    waiting = {node["name"]: node["waiting_for"] for receipt in result.json()["receipts"]
               for node in receipt["nodes"] if node["waiting_for"] != "nothing"}
    assert result.code == (OPEN if waiting else 0), "the exit code matches the state: %s" % result
    return waiting


def after_recompactions(cluster):
    wait_for("the end of the recompactions", lambda: "recompaction" not in waits(cluster, "--now").values())
    waiting = waits(cluster)
    say("  waiting for: %s" % waiting)
    return waiting


@pytest.fixture
def cluster(clusters):
    """Three encrypted nodes. The service dpo may only erase in the collection `citizens`."""
    run(KHO, "ca", "create", "pki", "--admin", "lan", "--node", "a,b,c,d,e")
    run(KHO, "cert", "issue", "service", "dpo", "--ca", "pki")
    cluster = clusters.of([new_node(clusters, name) for name in "abc"], "filler",
                          prefix=("env", "KHO_CERTS=pki/admin/lan"), partitions=16)
    cluster.kho("collection", "create", "citizens", "--separator", "/", "--compression", "zstd")
    cluster.kho("grant", "add", "dpo", "citizens", "erase", "--purpose", "test", "--until", "1d")
    return cluster


def test_receipt_completes_only_when_no_file_holds_an_erased_value(clusters, cluster):
    c = cluster.members[2]
    say("markers are written, compacted, overwritten and rebalanced")
    write(cluster, 1)
    assert on_disk(cluster, *"abc") == markers(PEOPLE, (1,)), "the decoder finds the markers"
    for _ in range(5):
        cluster.kho("put", "filler", "scan", "-", stdin=random.randbytes(8 << 20))
    cluster.kho("del", "filler", "scan")
    wait_for("a compaction on every node",
             lambda: all(node["stats"]["compacted_segments"] for node in cluster.status().values()))
    write(cluster, 2)
    add_node(clusters, cluster, "d")
    write(cluster, 3)
    erased, kept = markers(ERASED, (1, 2, 3)), markers(set(map(str, PEOPLE)) - set(ERASED), (3,))
    assert erased | kept <= on_disk(cluster, *"abcd"), "the decoder finds every version before the erasure"
    expected = {key: row for key, row in records(cluster, "citizens").items() if key[:3] not in ERASED}

    say("a missing right stops the erasure before it deletes")
    erase = ("erase", "citizens", "--keys-from", "-", "--group", "--receipt", "receipts", "--json", *OFFICER)
    groups = "\r\n".join(ERASED).encode()
    refused(cluster.kho(*erase, "--now", stdin=groups, expect=10), "EDENIED", "role admin")
    refused(cluster.kho("erase", "filler", "x", "--receipt", "receipts", "--json", *OFFICER, expect=10),
            "EDENIED", "the right 'erase'")
    assert len(records(cluster, "citizens")) == len(PEOPLE) * len(FIELDS), "nothing was deleted"

    say("a service with only the right to erase erases twenty people while a node is away")
    c.kill()
    receipt, = cluster.kho(*erase, stdin=groups).json()["receipts"]
    assert (receipt["state"], receipt["key_count"]) == ("open", 60), "an open receipt: %s" % receipt
    assert os.stat(path(receipt["file"])).st_mode & 0o777 == 0o600, "only its owner can read it"
    assert erased & on_disk(cluster, "c"), "the absent node still has the values"
    c.start()
    waiting = after_recompactions(cluster)
    # A service cannot copy a tombstone to a replica that has refused its ballot, so others may wait too.
    assert "c" in waiting and set(waiting.values()) == {"deletion"}, "the returned node is waited for"
    assert not erased & on_disk(cluster, *(set("abd") - set(waiting))), \
        "the nodes that have finished have none"

    say("the receipt completes after a repair, and no file holds a marker")
    cluster.kho("repair")
    assert not after_recompactions(cluster), "the receipt is complete"
    found = on_disk(cluster, *"abcd")
    assert not erased & found, "no erased marker is left, but: %s" % (erased & found)
    assert kept <= found, "the decoder still finds the other records"
    check_equal(records(cluster, "citizens"), expected, "every other record is intact")
    cluster.kho("verify", "--deep")

    say("it is verified with the CA's certificate alone, and an edit or another CA makes it invalid")
    offline = (KHO, "receipt", "verify", "--ca", "pki/ca.pem")
    text = run(*offline, "receipts", "--show-keys").text
    assert ": complete" in text and "123/photo" in text, "the receipt lists its keys: " + text
    with open(glob.glob(path("receipts", "*"))[0], "rb") as file, open(path("edited"), "wb") as edited:
        edited.write(file.read().replace(b"123/photo", b"123/phone"))
    refused(run(*offline, "edited", "receipts", "--json", expect=INVALID), "ERECEIPT", "other keys")
    run(KHO, "ca", "create", "other", "--admin", "local")
    refused(run(KHO, "receipt", "verify", "receipts", "--ca", "other/ca.pem", "--json", expect=INVALID),
            "ERECEIPT", "not signed by an admin")

    say("a node is erased before it is removed")
    cluster.kho("node", "drain", "d", "--max-rate", "1G")
    assert on_disk(cluster, "d"), "a drained node still has records"
    removal = cluster.kho("node", "rm", "d").text
    assert not on_disk(cluster, "d"), "the removed node has no record"
    assert "audit log" in removal and "destroyed" not in removal, "only its log is missed: " + removal


@pytest.mark.slow
def test_node_is_not_removed_before_its_audit_log_is_collected(clusters, cluster):
    run(KHO, "cert", "issue", "auditor", "main", "--ca", "pki")
    for auditor in "former", "main":
        cluster.kho("auditor", "add", auditor)
    for name in "de":
        add_node(clusters, cluster, name)
    write(cluster, 1)
    cluster.kho("auditor", "rm", "former")  # The blocks that are kept for it do not count.
    cluster.kho("node", "drain", "d", "e", "--max-rate", "1G")
    refused(cluster.kho("node", "rm", "d", "--json", expect=UNAVAILABLE), "EAUDIT",
            "node d is not removed, because its audit log has not been collected")
    assert set(cluster.status()) == set("abcde") and on_disk(cluster, "d"), "nothing has changed"

    say("one collection is enough, although the removal itself is logged")
    archive = "audit", "--certs", "pki/auditor/main"
    cluster.kho("audit", "collect", *archive)
    assert "node c still holds partitions" in cluster.kho("node", "rm", "d", "c", expect=None).text
    assert set(cluster.status()) == set("abcde") and on_disk(cluster, "d"), "a refusal removes no node"
    cluster.kho("node", "rm", "d")
    assert set(cluster.status()) == set("abce") and not on_disk(cluster, "d")

    say("a running collector gets the whole log")
    collector = Program(AGENT, "--cluster", cluster.cluster, "audit", *archive)
    removal = cluster.kho("node", "rm", "e").text
    collector.stop()
    assert set(cluster.status()) == set("abc") and "audit log" not in removal, removal


@pytest.mark.slow
def test_cancelled_join_leaves_neither_records_nor_audit_entries_behind(clusters, cluster):
    run(KHO, "cert", "issue", "auditor", "main", "--ca", "pki")
    cluster.kho("auditor", "add", "main")
    for number in range(16):
        cluster.kho("put", "filler", str(number), "-", stdin=random.randbytes(1 << 20))

    def new_states():
        nodes = cluster.kho("cluster", "map", "--json").json()["nodes"]
        return [node["state"] for node in nodes if node["name"] in ("d", "e")]

    def have_records():
        return d.decoder.search(MARKER) or e.decoder.search(MARKER)

    d, e = (new_node(clusters, name).start() for name in "de")
    addition = Program(KHO, "node", "add", "d", d.address, "e", e.address, "--max-rate", "1K",
                       "--cluster", cluster.cluster, "--certs", "pki/admin/lan")
    wait_for("the join", lambda: new_states() == ["joining"] * 2)
    addition.process.kill()
    write(cluster, 1)
    wait_for("records on a joining node", have_records)

    refused(cluster.kho("node", "rm", "d", "e", "--json", expect=UNAVAILABLE), "EAUDIT", "has not been collected")
    assert set(new_states()) == {"draining"}, "no cancellation waits for the auditor"
    cluster.kho("audit", "collect", "audit", "--certs", "pki/auditor/main")
    assert "destroyed" not in cluster.kho("node", "rm", "d", "e").text
    assert not new_states() and not have_records()
    assert "kho node drain" in cluster.kho("node", "rm", "c", expect=None).text, "a node with partitions stays"
    assert len(records(cluster, "citizens")) == len(PEOPLE) * len(FIELDS)


@pytest.mark.slow
def test_lost_data_directory_keeps_receipts_open_until_it_is_destroyed(clusters, cluster):
    write(cluster, 1)
    e = add_node(clusters, cluster, "e")
    cluster.kho("node", "drain", "e", "--max-rate", "1G")
    e.kill()
    assert "kho node destroyed e" in cluster.kho("node", "rm", "e").text, "the removal warns"
    many = ["%d/name" % person for person in range(1000, 5097)]
    cluster.kho("import", "citizens", "-", "--format", "jsonl", "--key", "id", "--no-compare",
                stdin="".join('{"id": "9/%d"}\n' % number for number in range(3100)).encode())
    parts = cluster.kho("erase", "citizens", "9", "--group", "--receipt", "receipts",
                        "--json").json()["receipts"]
    assert [part["part"] for part in parts] == [1, 2] and sum(part["key_count"] for part in parts) == 3100, \
        "a large group is erased in two parts: %s" % parts
    assert cluster.kho("erase", "citizens", *many, "--accept-absent", "--receipt", "receipts", "--json").json()["open"] == 2, \
        "4,097 keys get two receipts"
    await_replicas(cluster)  # An erasure leaves out a replica that stalls for seconds.
    assert after_recompactions(cluster) == {"e": "lost_directory"}, "only the lost directory is waited for"
    cluster.kho("node", "destroyed", "e", "--yes")
    assert not waits(cluster, *OFFICER), "all receipts are complete"
