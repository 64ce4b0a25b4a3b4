"""The commands for the settings of collections, conditional writes, groups and expiry."""

import json
import time

import pytest

from harness import KHO, await_replicas, path, run, say, wait_for

pytestmark = pytest.mark.quick


def settings_of(cluster, name):
    rows = cluster.kho("collection", "ls", "--json").json()["collections"]
    return next([row[member] for member in ("retention_s", "expiry", "keep_deletes_s")]
                for row in rows if row["name"] == name)


def keys(cluster, collection, *options):
    return sorted(cluster.kho("ls", collection, "--keys", *options).out.decode().split())


def stat(cluster, collection, key):
    return cluster.kho("stat", collection, key, "--json").json()


def repair_job(cluster):
    return cluster.kho("status", "--json", "--deadline", "30s", expect=None).json()["jobs"]["repair"] or {}


def create_collections(cluster):
    cluster.kho("collection", "create", "permits", "--separator", "/", "--retention", "5y",
                "--expiry", "on", "--keep-deletes", "7d")
    cluster.kho("collection", "create", "simple", "--separator", "/")
    for key in ("42", "42/a", "42/b", "421/a"):
        cluster.kho("put", "permits", key, "v")
    return cluster


@pytest.fixture(scope="module")
def cluster(clusters):
    return create_collections(clusters.local(None))


def test_two_replicas_have_conditional_writes(clusters):
    even = [clusters.member(name).start() for name in "xy"]
    kho = (KHO, "--cluster", even[0].address)
    run(KHO, "cluster", "init", "--replicas", "2", "--out", path("map"), *[member.address for member in even])
    run(*kho, "collection", "create", "pairs")
    for code in 0, 9:
        run(*kho, "put", "pairs", "k", "v", "--if-absent", expect=code)


def test_first_collection_is_created_while_a_node_is_down(clusters):
    cluster = clusters.local(None)
    cluster.kill("c")
    cluster.kho("collection", "create", "plain")
    cluster.kho("put", "plain", "k", "v")


def test_quota_refuses_puts_until_it_is_raised_or_removed(cluster):
    cluster.kho("collection", "create", "capped", "--quota", "1K")
    cluster.kho("put", "capped", "k", "v" * 1024)
    await_replicas(cluster)

    for _ in range(5):  # A replica that stalls leaves even a refused put in doubt.
        put = cluster.kho("put", "capped", "k", "v", "--json", expect=None)
        if put.json()["code"] != "EINDOUBT":
            break
    assert (put.code, put.json()["code"]) == (6, "EQUOTA"), "the put is refused"

    cluster.kho("collection", "set", "capped", "--quota", "0", expect=2)
    for size, expected in ("2G", 2 << 30), ("off", None):
        cluster.kho("collection", "set", "capped", "--quota", size)
        rows = cluster.kho("collection", "ls", "--json").json()["collections"]
        assert [row["quota_bytes"] for row in rows if row["name"] == "capped"] == [expected], \
            "--quota " + size
        cluster.kho("put", "capped", "k", "v")
    cluster.kho("collection", "drop", "capped", "--yes")


def test_settings_are_stored_changed_and_listed(clusters):
    cluster = clusters.local(None)
    cluster.kho("collection", "create", "permits", "--separator", "/", "--retention", "5y")
    assert settings_of(cluster, "permits") == [157788000, False, 86400], "the settings of the creation"
    assert (cluster.kho("put", "permits", "k", "v", "--expires", "1d", "--json", expect=2).json()["code"]
            == "ENOEXPIRY"), "expiry times are off"
    cluster.kho("collection", "set", "permits", "--expiry", "on", "--keep-deletes", "7d")
    assert cluster.kho("collection", "ls").text.splitlines()[1].split()[-3:] == ["5y", "on", "7d"], \
        "the table shows the settings"


@pytest.mark.parametrize("args", [
    ("collection", "set", "permits"),
    ("collection", "set", "permits", "--keep-deletes", "1h"),
    ("collection", "set", "permits", "--retention", "5"),
    ("put", "permits", "k", "v", "--if-version", "12"),
    ("put", "permits", "k", "v", "--if-version", "1-00000001", "--if-absent"),
    ("put", "permits", "k", "v", "--expires", "99y"),
    ("del", "permits", "k", "l", "--if-version", "1-00000001"),
], ids=" ".join)
def test_invalid_settings_and_conditions_are_usage_errors(cluster, args):
    assert cluster.kho(*args, "--json", expect=2).json()["code"] == "EUSAGE"


def test_only_true_conditions_write(cluster):
    first = cluster.kho("put", "permits", "k", "1", "--if-absent", "--json").json()["version"]
    assert first in cluster.kho("put", "permits", "k", "2", "--if-absent", expect=9).text, \
        "the current version"
    second = cluster.kho("put", "permits", "k", "3", "--if-version", first, "--json").json()["version"]
    refused = cluster.kho("del", "permits", "k", "--if-version", first, "--json", expect=9).json()
    assert ([refused[member] for member in ("code", "outcome", "version")]
            == ["ECHANGED", "not_applied", second]), "a false condition: %s" % refused
    assert cluster.kho("get", "permits", "k").out == b"3", "only the true conditions wrote"
    cluster.kho("del", "permits", "k", "--if-version", stat(cluster, "permits", "k")["version"])
    assert "no record" in cluster.kho("put", "permits", "k", "4", "--if-version", second, expect=9).text, \
        "the error says that the key is absent"


def test_group_has_the_keys_that_are_equal_up_to_the_separator(cluster):
    assert keys(cluster, "permits", "--group", "42") == ["42", "42/a", "42/b"], "the group of a placement key"
    assert keys(cluster, "permits", "--group", "42%31/z", "--escaped") == ["421/a"], \
        "the group of a whole key"


@pytest.mark.lengthy
def test_records_expire_by_the_settings_of_the_collection_that_holds_them(clusters):
    cluster = create_collections(clusters.local(None))
    cluster.kho("put", "permits", "deleted", "v")  # A tombstone must not count as a record.
    cluster.kho("del", "permits", "deleted")

    say("expiry times survive an export, and an import can drop them")
    cluster.kho("put", "permits", "soon", "v", "--expires", "1s")
    cluster.kho("put", "permits", "renewed", "v", "--expires", "1s")
    cluster.kho("put", "permits", "renewed", "v", "--expires", "30d")
    expires_ms = stat(cluster, "permits", "renewed")["expires_at_ms"]
    assert abs(expires_ms / 1000 - time.time() - 30 * 86400) < 3600, "the expiry time"
    assert "expires:" in cluster.kho("stat", "permits", "renewed").text, "stat shows it"
    cluster.kho("export", "permits", path("permits.kho"))
    cluster.kho("collection", "create", "copy", "--expiry", "on")
    cluster.kho("put", "copy", "renewed", "v")
    cluster.kho("import", "copy", path("permits.kho"), "--yes")
    assert stat(cluster, "copy", "renewed")["expires_at_ms"] == expires_ms, "the import restores it"
    assert "--no-expiry" in cluster.kho("import", "simple", path("permits.kho"), expect=2).text, "the remedy"
    cluster.kho("import", "simple", path("permits.kho"), "--no-expiry")
    assert keys(cluster, "simple") == keys(cluster, "permits"), "all records are imported"
    assert keys(cluster, "simple", "--group", "42") == ["42", "42/a", "42/b"], \
        "the group is imported"

    say("kho expire")
    wait_for("a record has expired",
             lambda: cluster.kho("expire", "permits", "--plan", "--json").json()["expired"] == 1)
    assert "soon" in keys(cluster, "permits"), "an expired record stays until it is deleted"
    counts = cluster.kho("expire", "permits", "--json").json()
    assert [counts[name] for name in ("collections", "records", "deleted")] == [1, 6, 1], str(counts)
    assert keys(cluster, "permits") == ["42", "42/a", "42/b", "421/a", "renewed"], "the other records stay"
    assert cluster.kho("expire", "simple", "--json").json()["collections"] == 0, "nothing can expire"
    cluster.kho("expire", "missing", expect=7)

    say("the repair daemon applies a retention, and reports it")
    cluster.kho("collection", "set", "permits", "--retention", "1s", "--expiry", "off", "--yes")
    wait_for("the records are older than the retention",
             lambda: cluster.kho("expire", "permits", "--plan", "--json").json()["expired"] == 5)
    repair_job(cluster)  # The first status creates the collection for the daemon's job record.
    daemon = cluster.agent("repair", "--json")
    wait_for("the status shows the pass",
             lambda: repair_job(cluster).get("records_expired") == 6)
    assert repair_job(cluster)["expiry_failures"] == 0, "no pass has failed"
    events = [json.loads(line) for line in daemon.stop().out.splitlines()]
    assert [event["deleted"] for event in events if event["event"] == "expiry_ended"] == [6], "the log"
    assert keys(cluster, "permits") == [] and len(keys(cluster, "copy")) == 5 and len(keys(cluster, "simple")) == 6, \
        "each collection follows its own settings"
