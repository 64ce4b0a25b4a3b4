"""HEALTHY means that the next routine step is safe. If a step is not, kho says so, and names the real cause."""

import json
import os
import re
from pathlib import Path

import pytest

from advice import PATIENT
from clusters import issue
from etcd_cluster import EtcdCluster, b64, missing
from harness import AGENT, KHO, Program, path, run, say, wait_for
from preloading import preloaded

needs_etcd = pytest.mark.skipif(missing(), reason="etcd is not installed (Debian package etcd-server)")


def status(cluster, *options):
    return cluster.kho(*PATIENT, "--json", *options, expect=None, within=120).json()


def problems(cluster, *options):
    return [(one["code"], one["node"], one["advice"]) for one in status(cluster, *options)["problems"]]


def cluster_with_etcd(clusters):
    """Returns a cluster, its etcd member, and the encoded key of the map."""
    cluster, (etcd,) = clusters.loopback("a"), EtcdCluster("x").members
    key = b64("/kho/%s/map" % status(cluster)["cluster"])
    cluster.kho("cluster", "set-authority", "etcd", "--etcd", etcd.url)
    return cluster, etcd, key


@needs_etcd
def test_an_emptied_etcd_is_reported_even_to_a_client_that_cannot_reach_it(clusters):
    cluster, etcd, key = cluster_with_etcd(clusters)
    blocked = [("authority_blocked", None, "restore_etcd")]
    assert problems(cluster, "--etcd", etcd.url) == []
    etcd.call("kv/deleterange", key=key)
    assert problems(cluster, "--etcd", etcd.url) == blocked
    assert "authority_unchecked" in [one["code"] for one in status(cluster)["warnings"]]
    Program(AGENT, "repair", "--cluster", cluster.cluster, "--etcd", etcd.url)
    wait_for("the daemon's report", lambda: problems(cluster) == blocked, 60)
    cluster.kho("cluster", "set-authority", "etcd", "--force", "--etcd", etcd.url)
    wait_for("the cure", lambda: problems(cluster, "--etcd", etcd.url) == [], 60)


@needs_etcd
@pytest.mark.slow
def test_an_authority_that_can_be_read_but_refuses_changes_is_reported(clusters):
    cluster, etcd, key = cluster_with_etcd(clusters)
    for name in "root", "kho":
        etcd.call("auth/user/add", name=name, password="secret")
        etcd.call("auth/role/add", name=name)
        etcd.call("auth/user/grant", user=name, role=name)
    etcd.call("auth/role/grant", name="kho", perm={"permType": "READ", "key": key})
    etcd.call("auth/enable")
    with open(path("password"), "w") as file:
        file.write("secret")
    account = ("--etcd", etcd.url, "--etcd-user", "kho", "--etcd-password-file", path("password"))
    assert problems(cluster, *account) == [], "a read does not show the fault"
    Program(AGENT, "repair", "--cluster", cluster.cluster, "--interval", "1s", *account)
    wait_for("the report", lambda: problems(cluster) == [("authority_blocked", None, "check_authority")], 240)
    token = etcd.call("auth/authenticate", name="root", password="secret")["token"]
    etcd.call("auth/role/grant", token, name="kho", perm={"permType": "READWRITE", "key": key})
    wait_for("the cure", lambda: problems(cluster) == [], 240)


@needs_etcd
@pytest.mark.slow
def test_a_client_without_an_account_raises_no_alarm_beside_a_daemon_that_reports_nothing_on_etcd(clusters):
    cluster, etcd, _ = cluster_with_etcd(clusters)
    cluster.kho("repair", "--etcd", etcd.url)
    etcd.call("auth/user/add", name="root", password="secret")
    etcd.call("auth/role/add", name="root")
    etcd.call("auth/user/grant", user="root", role="root")
    etcd.call("auth/enable")
    assert problems(cluster, "--etcd", etcd.url) == [("authority_blocked", None, "check_authority")]
    Program(AGENT, "repair", "--cluster", cluster.cluster)
    wait_for("the daemon's report", lambda: problems(cluster, "--etcd", etcd.url) == [], 60)
    assert "authority_unchecked" in [one["code"] for one in status(cluster, "--etcd", etcd.url)["warnings"]]


def poor_disk(**settings):
    """Returns the environment of a program that runs with lib/preload/poor_disk.c."""
    return dict(preloaded("libpoor_disk.so"), **settings)


@pytest.mark.slow
def test_a_slow_disk_is_reported_and_not_relied_on_for_as_long_as_it_is_slow(clusters):
    slow = Path(path("slow"))
    cluster = clusters.of([clusters.member("a"), clusters.member("b"), clusters.member(
        "c", options=("--io-engine", "posix"), environment=poor_disk(KHO_DISK_SLOW=str(slow)))])

    def may_stop(name):
        answer = cluster.kho("node", "ok-to-stop", name, "--json", "--deadline", "30s", expect=None, within=120).json()
        return answer["ok_to_stop"], answer["slow_disks"]

    assert problems(cluster) == []
    slow.touch()
    wait_for("the report", lambda: problems(cluster) == [("disk_slow", "c", "check_slow_disk")], 180)
    wait_for("a put that waits for the slow replica", lambda: cluster.kho("put", "records", "k", "v").seconds > 1.5)
    wait_for("the refusal", lambda: may_stop("a") == (False, "c"), 180)
    assert may_stop("c") == (True, None)
    slow.unlink()
    assert may_stop("a") == (True, None) and problems(cluster) == [], "past delays alone raise no alarm"


@pytest.mark.slow
def test_a_slow_disk_that_the_quorum_needs_holds_up_neither_the_status_nor_a_replacement(clusters):
    slow = Path(path("slow"))
    _, dead, _ = cluster = clusters.of([clusters.member("a"), clusters.member("b"), clusters.member(
        "c", options=("--io-engine", "posix"), environment=poor_disk(KHO_DISK_SLOW=str(slow)))])
    assert problems(cluster) == []
    dead.stop()
    slow.touch()
    wait_for("the report", lambda: ("disk_slow", "c", "check_slow_disk") in problems(cluster), 240)
    before = cluster.status()["c"]["stats"]["commits"]
    status(cluster)
    assert cluster.status()["c"]["stats"]["commits"] - before < 15, "fewer probes do if each one waits"
    cluster.kho("node", "ok-to-stop", "b", "--deadline", "30s", within=120)
    slow.unlink()


def test_a_filling_volume_of_backups_is_a_warning_until_it_has_room_again(clusters):
    cluster = clusters.loopback("a")
    assert problems(cluster) == []
    for free_mb, expected in ("100", ["backups is 90 % full."]), ("110", []):
        run(KHO, "--cluster", cluster.cluster, "backup", "create", path("backups"), "--unencrypted",
            environment=poor_disk(KHO_DISK_FREE_MB=free_mb))
        report = status(cluster)
        assert report["health"] == "healthy"
        assert [one["message"].split("/")[-1] for one in report["warnings"]
                if one["code"] == "volume_filling"] == expected


@pytest.mark.slow
def test_no_move_begins_unless_its_receivers_have_disk_space(clusters):
    cluster = clusters.loopback("a")
    for key in range(16):
        cluster.kho("put", "records", str(key), "-", stdin=os.urandom(1 << 19))
    small = clusters.member("b", options=("--reserve", "500M"), environment=poor_disk(KHO_DISK_FREE_MB="501")).start()

    def refused(*command):
        epoch = cluster.status()["a"]["epoch"]
        answer = cluster.kho(*command, "--json", expect=None)
        assert answer.json()["code"] == "ENOSPACE" and cluster.status()["a"]["epoch"] == epoch
        return answer.json()["message"]

    everything = "node b would receive about 8.0 MiB, but has room for 1.0 MiB"
    assert everything in refused("node", "replace", "a", "b", small.address)
    assert "node b" in refused("node", "add", "b", small.address, "--weight", "1000")
    cluster.kho("node", "add", "b", small.address, "--weight", "1", "--accept-full", within=120)
    for command in "node drain a", "node drain a --plan", "node set-weight b 1000", "cluster set-replicas 2":
        assert "node b" in refused(*command.split())
    cluster.kho("node", "drain", "a", "--plan", "--accept-full")
    cluster.kho("node", "drain", "b", within=120)


def restart_with_free_space(cluster, node, free_mb):
    node.stop()
    node.environment["KHO_DISK_FREE_MB"] = str(free_mb)
    node.start()
    wait_for("the node's room", lambda: (cluster.status()[node.name]["stats"] or {}).get("disk_free") == free_mb << 20)


@pytest.mark.slow
def test_no_restore_begins_that_would_fill_a_cluster_in_use(clusters):
    node = clusters.member("a", options=("--reserve", "500M"), environment=poor_disk(KHO_DISK_FREE_MB="900"))
    cluster = clusters.of([node])
    for size in [1 << 18] * 4 + [2 << 20]:
        cluster.kho("put", "records", "key", "-", stdin=os.urandom(size))
        cluster.kho("backup", "create", "backup", "--unencrypted")
    cluster.kho("collection", "create", "scans", "--objects")
    for size in 2 << 20, 1:
        cluster.kho("put", "scans", "key", "-", stdin=os.urandom(size))
        cluster.kho("backup", "create", "objects", "scans", "--unencrypted")
    restart_with_free_space(cluster, node, 501)
    restore = "restore", "backup", "records", "--as", "trial"
    assert "has room for" not in cluster.kho(*restore, "--point", "1", "--plan").text
    assert "may not fit" in cluster.kho(*restore, "--point", "4", "--plan").text
    answer = cluster.kho(*restore, "--yes", "--json", expect=None).json()
    assert answer["code"] == "ENOSPACE" and "but has room for 1.0 MiB" in answer["message"]
    # The large object is not copied from a chain that replaces it.
    restore = "restore", "objects", "scans", "--as", "trial", "--plan"
    assert cluster.kho(*restore, "--point", "1", "--json", expect=None).json()["code"] == "ENOSPACE"
    assert "may not fit" in cluster.kho(*restore).text
    for name in "records", "scans":
        cluster.kho("collection", "drop", name, "--yes")
    assert "will probably fail" in cluster.kho("restore", "backup", "records", "--plan").text


def mirror_sync(source, target, **options):
    """Returns the last event."""
    result = source.kho("mirror", "sync", "people", "--to", target.cluster, "--json", within=120, **options)
    return json.loads(result.out.splitlines()[-1])


def test_a_mirror_copies_no_collection_and_no_hold_that_would_fill_the_disk(clusters):
    node = clusters.member("b", options=("--reserve", "500M"), environment=poor_disk(KHO_DISK_FREE_MB="900"))
    source, target = clusters.of([clusters.member("a")], "people"), clusters.of([node])
    source.kho("put", "people", "large", "-", stdin=os.urandom(2 << 20))

    for copied in "the collection", "the hold":
        restart_with_free_space(target, node, 501)
        answer = mirror_sync(source, target, expect=6)
        assert answer["code"] == "ENOSPACE" and "node b would receive about 2.0 MiB" in answer["message"], copied
        restart_with_free_space(target, node, 503)
        mirror_sync(source, target)
        source.kho("hold", "add", "case", "people")


@pytest.mark.slow
def test_a_first_copy_leaves_the_target_room_for_its_own_keys(clusters):
    node = clusters.member("b", options=("--memory", "110M"))
    source, target = (clusters.of([one], name, partitions=16) for one, name in [(clusters.member("a"), "people"), (node, "own")])
    count = target.status()["b"]["stats"]["key_room"] * 5 // 4
    rows = "".join('{"id":"%d"}\n' % key for key in range(count))
    source.kho("import", "people", "-", "--format", "jsonl", "--no-compare", stdin=rows.encode(), within=300)

    for _ in range(2):
        answer = mirror_sync(source, target, expect=6)
        assert answer["code"] == "EFULL" and "has stopped before it fills the target" in answer["message"]
        assert target.status()["b"]["stats"]["key_room"] > count // 20
    target.kho("put", "own", "key", "value")

    say("the copy continues once there is room")
    node.stop()
    node.options = "--memory", "256M"
    node.start()
    mirror_sync(source, target)
    assert target.kho("ls", "people", within=120).out.count(b"\n") >= count


def test_no_hold_begins_that_would_fill_a_node(clusters):
    node = clusters.member("a", options=("--reserve", "500M"), environment=poor_disk(KHO_DISK_FREE_MB="900"))
    cluster = clusters.of([node])
    cluster.kho("collection", "create", "scans", "--objects")
    for collection in "records", "scans":
        cluster.kho("put", collection, "large", "-", stdin=os.urandom(2 << 20))
    restart_with_free_space(cluster, node, 501)
    for collection in "records", "scans":
        answer = cluster.kho("hold", "add", "case", collection, "--json", expect=6).json()
        assert answer["code"] == "ENOSPACE" and "but has room for 1.0 MiB" in answer["message"]
    # Records that compress well do not lower the estimate for objects.
    restart_with_free_space(cluster, node, 900)
    cluster.kho("put", "records", "zeros", "-", stdin=bytes(12 << 20))
    restart_with_free_space(cluster, node, 501)
    assert cluster.kho("hold", "add", "case", "scans", "--json", expect=6).json()["code"] == "ENOSPACE"
    assert cluster.kho("hold", "ls", "--json").json()["holds"] == []
    restart_with_free_space(cluster, node, 900)
    cluster.kho("hold", "add", "case", "records")


@pytest.mark.slow
def test_a_hold_needs_memory_only_for_the_keys_that_are_not_deleted(clusters):
    cluster = clusters.of([clusters.member("a", options=("--memory", "110M"))], partitions=16)
    keys = [str(key) for key in range(cluster.status()["a"]["stats"]["key_room"] * 2 // 3)]
    rows = "".join('{"id":"%s"}\n' % key for key in keys)
    cluster.kho("import", "records", "-", "--format", "jsonl", "--no-compare", stdin=rows.encode(), within=300)
    add = "hold", "add", "case", "records", "--json"
    assert cluster.kho(*add, expect=6).json()["code"] == "EFULL"
    for first in range(10, len(keys), 10000):
        cluster.kho("del", "records", *keys[first:first + 10000], "--deadline", "60s", within=120)
    assert cluster.kho(*add, within=300).json()["records"] == 10


def test_a_hold_without_room_names_the_command_that_deletes_only_its_copy(clusters):
    node = clusters.member("a", options=("--reserve", "500M"), environment=poor_disk(KHO_DISK_FREE_MB="900"))
    cluster = clusters.of([node])
    cluster.kho("put", "records", "key", "value")
    add = "hold", "add", "case", "records", "key"
    restart_with_free_space(cluster, node, 490)
    wait_for("the shard to measure its disk", lambda: (cluster.status()["a"]["stats"] or {}).get("disk_low"))
    cluster.kho(*add)  # A small hold may use the reserve, until the repairs need the rest.
    restart_with_free_space(cluster, node, 240)
    wait_for("the shard to measure its disk", lambda: (cluster.status()["a"]["stats"] or {}).get("disk_low"))
    remedy = re.search(r"'kho (hold\s+release[^']*)'", cluster.kho(*add, expect=6).text)
    cluster.kho(*remedy[1].split(), "--yes")
    assert [hold["complete"] for hold in cluster.kho("hold", "ls", "--json").json()["holds"]] == [True]


def test_a_replacement_needs_no_more_room_than_the_records_take(clusters):
    cluster = clusters.loopback("a")
    for key in range(15):
        cluster.kho("put", "records", str(key), "-", stdin=os.urandom(1 << 19))
    tight = clusters.member("b", options=("--reserve", "500M"), environment=poor_disk(KHO_DISK_FREE_MB="508")).start()
    added = cluster.kho("node", "add", "b", tight.address, "--weight", "1000000", "--plan", "--json", expect=None)
    assert "has room for 7.2 MiB" in added.json()["message"]
    cluster.kho("node", "replace", "a", "b", tight.address, within=120)


@pytest.mark.slow
def test_the_full_receiver_of_another_move_does_not_block_a_replacement(clusters):
    _, _, dead = cluster = clusters.of([clusters.member(name) for name in "abc"], partitions=16)
    Path(path("keys.jsonl")).write_text("".join('{"id":"%d"}\n' % key for key in range(200)))
    cluster.kho("import", "records", path("keys.jsonl"), "--key", "id")
    full = clusters.member("d", options=("--reserve", "500M"), environment=poor_disk(KHO_DISK_FREE_MB="1")).start()
    standby = clusters.member("e").start()
    stuck = cluster.kho("node", "add", "d", full.address, "--accept-full", "--json", expect=None, within=120)
    assert stuck.json()["code"] == "ENOSPACE"
    dead.stop()
    Program(AGENT, "repair", "--cluster", cluster.cluster, "--interval", "1s", "--auto-replace", "6s",
            "--standby", standby.address)
    wait_for("the copies", lambda: (cluster.status().get("e", {}).get("stats") or {}).get("records", 0) > 100, 120)


@pytest.mark.slow
def test_no_move_begins_unless_its_receivers_have_memory(clusters):
    cluster = clusters.loopback("a")
    Path(path("keys.jsonl")).write_text("".join('{"id":"%d"}\n' % key for key in range(400000)))
    cluster.kho("import", "records", path("keys.jsonl"), "--key", "id", within=300)
    small = clusters.member("b", options=("--memory", "110M")).start()
    answer = cluster.kho("node", "replace", "a", "b", small.address, "--json", expect=None).json()
    assert answer["code"] == "EFULL" and "node b would receive 400,000 keys" in answer["message"]
    assert list(cluster.status()) == ["a"]


def test_swapped_disks_are_not_called_wiped(clusters):
    _, b, c = cluster = clusters.loopback()

    def swap():
        b.stop()
        c.stop()
        b.data, c.data = c.data, b.data
        b.security, c.security = (*b.security[:-1], c.security[-1]), (*c.security[:-1], b.security[-1])  # master keys
        b.start()
        c.start()

    swap()
    assert problems(cluster) == [("node_swapped", name, "mount_own_disk") for name in "bc"]
    text = cluster.kho(*PATIENT, expect=3).text
    assert "Node b runs on the data directory of node c." in text and "wiped" not in text and "readmit" not in text
    swap()
    assert problems(cluster) == []


def test_an_auditor_collects_from_a_node_that_has_missed_a_map(clusters):
    _, _, c = cluster = clusters.loopback()
    cluster.kho("auditor", "add", "main")
    collect = (KHO, "audit", "collect", path("archive"), "--certs", issue("auditor", "main"), "--cluster")
    for seed in cluster:
        c.stop()
        cluster.kho("collection", "create", "missed-" + seed.name)
        c.start()
        run(*collect, seed.address)


def test_a_write_to_the_copy_of_a_mirror_is_not_blamed_on_the_grant(clusters):
    source, target = clusters.loopback("a"), clusters.of([clusters.member("d")], "other")
    source.kho("mirror", "sync", "records", "--to", target.cluster)
    target.admit("records")
    text = target.kho("put", "records", "k", "v", expect=10).text
    assert "kho mirror promote" in text and "grant add" not in text
