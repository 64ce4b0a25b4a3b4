"""A legal hold is a copy that nobody changes, that does not expire, and that stops the erasure of its
records, while the source stays in use."""

import json
import time

import pytest

from copies import records, refused
from harness import say, wait_for

UUID = "0b0e8a5c-3f0e-4c55-9d53-0a2f6f1f7c11"


@pytest.fixture
def cluster(clusters):
    cluster = clusters.local(collection=None)
    cluster.kho("collection", "create", "citizens", "--separator", "/", "--expiry", "on")
    cluster.admit("citizens")
    for key in "1/name", "1/address", "11/name", "2/name":
        cluster.kho("put", "citizens", key, "of " + key)
    return cluster


def add(cluster, *args):
    return cluster.kho("hold", "add", *args, "--json").json()


def holds(cluster):
    return [(row["case"], row["collection"], row["complete"], row["records"])
            for row in cluster.kho("hold", "ls", "--json").json()["holds"]]


def status(cluster):
    return cluster.kho("status", "--json", "--no-probe", "--deadline", "20s", expect=None).json()


def service(cluster, name, collection, rights, purpose):
    certs = cluster.issue("service", name)
    cluster.kho("grant", "add", name, collection, rights, "--purpose", purpose, "--until", "1y")
    return "--certs", certs


def test_a_hold_preserves_a_citizen_until_it_is_released(cluster):
    officer = service(cluster, "dpo", "citizens", "erase", "erasure")
    erase = "erase", "citizens", "--receipt", "receipts", "--json", *officer
    before = records(cluster, "citizens")
    copy = add(cluster, "2026-117", "citizens", "--group", "1")["copy"]
    assert records(cluster, copy) == {key: before[key] for key in ("1/name", "1/address")}
    assert holds(cluster) == [("2026-117", "citizens", True, 2)]
    assert status(cluster)["security"]["erasure"]["holds"] == 1
    assert "2026-117" not in str(status(cluster)), "the monitor serves this object to anybody"
    assert "legal hold '%s' placed" % copy in cluster.log("a")

    say("the source stays writable, and reading the copy needs a grant")
    cluster.kho("put", "citizens", "1/name", "changed")
    cluster.kho("del", "citizens", "1/address")
    for certs in ("--certs", cluster.service), officer:
        refused(cluster.kho("get", copy, "1/name", "--json", *certs, expect=10), "EDENIED")
    court = service(cluster, "court", copy, "read", "trial")
    assert cluster.kho("get", copy, "1/name", *court).out == b"of 1/name"

    say("an erasure names the case, and deletes nothing")
    refused(cluster.kho(*erase, "2/name", "1/address", expect=6), "EHELD", "'2026-117'", "'1/address'")
    refused(cluster.kho(*erase, "--group", "2", "1", expect=6), "EHELD", "'2026-117'", "group '1'")
    assert set(records(cluster, "citizens")) == {"1/name", "11/name", "2/name"}
    erased = cluster.kho("erase", "citizens", "--group", "11", "--receipt", "receipts", *officer)
    assert "excludes: legal holds" in erased.text
    refused(cluster.kho("erase", copy, "1/name", "--receipt", "receipts", "--json", expect=2), "EUSAGE")

    say("a release needs confirmation, and erasures then reach the copy")
    assert "can then be erased" in cluster.kho("hold", "release", "2026-117", expect=2).text
    assert len(holds(cluster)) == 1
    cluster.kho("hold", "release", "2026-117", "--yes")
    assert holds(cluster) == [] and "legal hold '%s' released" % copy in cluster.log("a")
    trashed, = [row["name"] for row in cluster.kho("cluster", "map", "--json").json()["collections"]
                if row["name"].startswith("kho.trash.")]
    cluster.kho("get", trashed, "1/name", *court, expect=10)
    cluster.kho(*erase, "1/name")
    assert set(records(cluster, trashed)) == {"1/address"}
    assert cluster.kho("collection", "undrop", copy, "--yes", expect=None).code != 0
    assert holds(cluster) == []
    assert add(cluster, "2026-117", trashed)["records"] == 1, "what is left can be held again"


def test_a_likely_typo_adds_no_hold(cluster):
    cluster.kho("collection", "create", "flat")
    for args, code, words in ((("c", "citizens", "1/name", "3/name"), "ENOTFOUND", "'3/name'"),
                              (("c", "citizens", "1"), "ENOTFOUND", "--group"),
                              (("c", "citizens", "--group", "3"), "ENOTFOUND", "group of '3'"),
                              (("c", "citizens", "--group"), "EUSAGE", "needs a key"),
                              (("c", "flat", "--group", "1"), "EUSAGE", "no separator"),
                              (("c", "citizen"), "ENOCOLLECTION", "citizen"),
                              (("Lê An", "citizens"), "EUSAGE", "invalid case id")):
        refused(cluster.kho("hold", "add", *args, "--json", expect=None), code, words)
    refused(cluster.kho("hold", "add", "c", "citizens", "--json", "--certs", cluster.service, expect=10),
            "EDENIED")
    refused(cluster.kho("hold", "release", "c", "--yes", "--json", expect=None), "ENOCOLLECTION")
    assert holds(cluster) == []


@pytest.mark.slow
def test_a_case_grows_and_is_released_in_parts(cluster):
    cluster.kho("collection", "create", "permits")
    cluster.kho("put", "permits", UUID, "binary key")
    add(cluster, "a", "citizens", "1/name", "1/name")
    add(cluster, "a", "citizens", "--group", "2", "1/name", "1")
    add(cluster, "a", "permits", UUID)
    cluster.kho("del", "citizens", "11/name")
    assert add(cluster, "b", "citizens")["records"] == 3
    cluster.kho("collection", "rename", "citizens", "people")
    assert holds(cluster) == [("a", "people", True, 1), ("a", "people", True, 3), ("a", "permits", True, 1),
                              ("b", "people", True, 3)]
    cluster.kho("hold", "release", "a", "people", "--yes")
    cluster.kho("collection", "drop", "permits", "--yes")
    assert holds(cluster) == [("a", None, True, 1), ("b", "people", True, 3)]


def test_nothing_expires_in_a_hold(cluster):
    cluster.kho("put", "citizens", "3/visa", "short", "--expires", "1s")
    before = records(cluster, "citizens")
    copy = add(cluster, "c", "citizens")["copy"]
    cluster.kho("collection", "set", "citizens", "--retention", "1s", "--yes")
    time.sleep(2)
    cluster.kho("expire")
    assert records(cluster, "citizens") == {} and records(cluster, copy) == before
    assert cluster.kho("get", copy, "3/visa").out == b"short"


def test_a_grant_for_backups_reaches_the_hold_while_it_lasts(cluster):
    keeper = service(cluster, "keeper", "citizens", "list", "backup")
    added = add(cluster, "c", "citizens", "2/name")
    assert added["inherited_by"] == ["keeper"]
    assert cluster.kho("ls", added["copy"], *keeper).out.split()[-1] == b"2/name"
    cluster.kho("ls", added["copy"], "--certs", cluster.service, expect=10)
    cluster.kho("grant", "rm", "keeper", "citizens")
    cluster.kho("ls", added["copy"], *keeper, expect=10)


@pytest.mark.slow
def test_an_interrupted_hold_shows_in_the_status_until_it_is_repeated(cluster):
    rows = "".join(json.dumps({"id": "9/%d" % i, "text": "%x" % hash(str(i)) * 20}) + "\n" for i in range(2000))
    cluster.kho("import", "citizens", "-", "--format", "jsonl", "--key", "id", stdin=rows.encode())
    adding = cluster.kho_background("hold", "add", "c", "citizens", "--max-rate", "64K")
    wait_for("the copy", lambda: holds(cluster))
    adding.end()
    assert [row[:3] for row in holds(cluster)] == [("c", "citizens", False)]
    assert [problem["code"] for problem in status(cluster)["problems"]] == ["hold_incomplete"]
    cluster.kho("erase", "citizens", "2/name", "--receipt", "receipts")  # The hold does not count yet.
    assert "2/name" not in records(cluster, add(cluster, "c", "citizens")["copy"])
    assert holds(cluster) == [("c", "citizens", True, 2003)]
    assert status(cluster)["problems"] == []
