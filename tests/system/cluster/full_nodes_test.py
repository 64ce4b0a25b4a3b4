"""Nothing runs past a full node, a trial restore fills none, and the status advises a weight for a small one."""

import os
import pathlib
import re

import pytest

from advice import findings, follow_status, snapshot
from disks import disk, enter_mount_namespace
from harness import await_replicas, path, wait_for

SMALL, LARGE = ("--memory", "109M"), ("--memory", "160M")


def key_room(cluster, name="a"):
    return cluster.status()[name]["stats"]["key_room"]


def import_people(cluster, numbers, **options):
    pathlib.Path(path("people.csv")).write_text("id,name\n" + "".join("%d/%d,x\n" % (n // 4, n) for n in numbers))
    return cluster.kho("import", "people", "people.csv", within=300, **options)


def test_a_full_index_stops_new_keys_but_no_hold_or_erasure(clusters):
    members = [clusters.member(name, options=SMALL if name == "a" else LARGE) for name in "abc"]
    cluster = clusters.of(members, partitions=16)
    cluster.kho("collection", "create", "people", "--separator", "/")
    import_people(cluster, range(8))
    stopped = import_people(cluster, range(2 * key_room(cluster)), expect=None)
    assert stopped.code != 0 and "memory" in stopped.text, "the placeholders are refused: %s" % stopped
    assert findings(snapshot(cluster)) == ["memory_full"]

    cluster.kho("repair", "--max-rate", "unlimited", within=120)
    cluster.kho("verify")
    cluster.kho("hold", "add", "case-1", "people", "--group", "0")
    cluster.kho("erase", "people", "1", "--group", "--receipt", "receipts", within=120)
    await_replicas(cluster)
    members[1].kill()
    hold, = cluster.kho("hold", "ls", "--json").json()["holds"]
    assert cluster.kho("get", hold["copy"], "0/3").out == cluster.kho("get", "people", "0/3").out
    cluster.kho("get", "people", "1/4", expect=1)


def test_a_trial_restore_stops_before_it_fills_a_node(clusters):
    cluster = clusters.of([clusters.member("a", options=SMALL)], partitions=16)
    cluster.kho("collection", "create", "people", "--audit", "off")
    count = key_room(cluster) // 8
    for day in range(5):  # Each point fits, so the plan can only warn.
        import_people(cluster, range(day * count, (day + 1) * count))
        cluster.kho("backup", "create", "backups", "--unencrypted")

    refused = cluster.kho("restore", "backups", "people", "--as", "trial", "--yes", expect=None, within=300)
    assert refused.code != 0 and re.search(r"would\s+fill\s+a\s+node", refused.text), refused
    assert findings(snapshot(cluster)) == [], "no node has refused a key"
    assert "trial" not in cluster.kho("collection", "ls", "--all").text, "the copy is gone"
    cluster.kho("put", "records", "k", "v")
    cluster.kho("restore", "backups", "people", "--as", "trial", "--point", "1", "--yes", within=300)


@pytest.mark.slow
def test_a_lower_weight_cures_a_small_disk(clusters):
    enter_mount_namespace()
    cluster = clusters.of([clusters.member(name, data=disk(name, size << 20) + "/data", options=("--reserve", "96M"))
                           for name, size in zip("abcd", (900, 900, 900, 300))], partitions=64)
    pathlib.Path(path("scan")).write_bytes(os.urandom(4 << 20))
    assert any(cluster.kho("put", "records", str(key), "@scan", expect=None).code != 0 for key in range(100))
    follow_status(cluster, "set_weight", "--max-rate", "unlimited")
    wait_for("a healthy cluster", lambda: snapshot(cluster)["health"] == "healthy", 60)
    cluster.kho("put", "records", "last", "@scan")
