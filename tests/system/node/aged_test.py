"""On a node whose disk is mostly taken by dead data, the commands and the warnings count that data as room."""

import os
import pathlib

import pytest

from disks import disk, enter_mount_namespace
from harness import BIN, STATUS, path, run, wait_for

MIB = 1 << 20
VALUE_BYTES = 4 * MIB
RESERVE = "--reserve", "96M", "--audit-max", "8M"


def small_cluster(clusters, size, shards):
    enter_mount_namespace()
    pathlib.Path(path("scan")).write_bytes(os.urandom(VALUE_BYTES))
    return clusters.loopback("a", data=os.path.join(disk("a", size), "data"), shards=shards, options=RESERVE)


def put(cluster, keys):
    for key in keys:
        cluster.kho("put", "records", str(key), "@scan", "--deadline", "60s", within=90)


def stats(cluster):
    return cluster.status()["a"]["stats"]


def disk_findings(cluster):
    status = cluster.kho(*STATUS, "--json", expect=None).json()
    return [one["code"] for one in status["problems"] + status["warnings"] if one["code"].startswith("disk_")]


@pytest.mark.slow
def test_a_restore_and_a_hold_fit_into_dead_data(clusters):
    cluster = small_cluster(clusters, 580 * MIB, shards=1)
    keys = range(42)
    put(cluster, keys)
    cluster.kho("backup", "create", "backup", "--unencrypted")
    put(cluster, [key for key in keys if key % 7 != 0])

    def has_aged():
        now = stats(cluster)
        return now["disk_free"] - now["disk_reserve"] < now["value_bytes"] and now["reclaimable_bytes"] > 96 * MIB

    wait_for("the free space to be less than a copy needs", has_aged)
    assert disk_findings(cluster) == []
    plan = "restore", "backup", "records", "--as", "trial", "--plan", "--json"
    cluster.kho(*plan)
    mutated = run(BIN + "/kho-mutated", "--cluster", cluster.cluster, *plan, expect=6,
                  environment={"KHO_MUTATION": "only_free_space_counts"})
    assert mutated.json()["code"] == "ENOSPACE"
    assert cluster.kho("hold", "add", "case", "records", "--json", within=120).json()["records"] == len(keys)

    # A third copy really does not fit.
    assert cluster.kho("hold", "add", "other", "records", "--json", expect=6).json()["code"] == "ENOSPACE"
