"""`kho status` does not wait for its deadline while a node cannot write its audit log."""

import os
import time

import pytest

from disks import disk, enter_mount_namespace, freeze
from harness import KHO, path, run

pytestmark = pytest.mark.unsanitized

AUDIT_WINDOW = 0.1


def test_status_does_not_wait_for_a_frozen_audit_log(io_engine, clusters):
    enter_mount_namespace()
    mount = disk("a", 200 << 20)
    run(KHO, "ca", "create", "pki", "--admin", "lan", "--node", "a,b,c")
    nodes = [clusters.member(name, certs=path("pki", "node", name), options=("--reserve", "0"),
                             data=os.path.join(mount, "data") if name == "a" else None) for name in "abc"]
    cluster = clusters.of(nodes, prefix=("env", "KHO_CERTS=pki/admin/lan"), partitions=16)
    cluster.kho("status", "--deadline", "10s")  # It creates the probe's collection.

    thaw = freeze(mount)
    cluster.kho("put", "records", "key", "value")
    time.sleep(2 * AUDIT_WINDOW)
    if not cluster.status()["a"]["reachable"]:
        assert io_engine == "uring", "only the workers of the posix engine wait for the disk"
        pytest.skip("this kernel blocks the node's thread in a frozen file system")
    status = cluster.kho("status", "--json", "--deadline", "10m", expect=None, within=60).json()
    assert (status["quality"]["live"]["ok"] and status["collection_stats"] and
            status["security"]["principals"]), "the probe and the queries have succeeded: %s" % status
    thaw()
