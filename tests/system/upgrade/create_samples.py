"""Creates the samples of this version, which samples_test.py reads. Run it once for each release that
changes the format of a backup, an audit archive or a receipt, and commit the new directory:

    tests/system/run tests/system/upgrade/create_samples.py

The certificates expire within minutes, so the samples also show that nothing depends on their validity.
"""

import os
import pathlib
import shutil

from certs import CA
from harness import KHO, path, run, wait_for


def test_create_samples(clusters):
    target = pathlib.Path(__file__).parent / "samples" / run(KHO, "version", "--json").json()["version"]
    assert not target.exists(), "the samples of a release never change"
    ca = CA(lifetime="3min")
    node, auditor, service, os.environ["KHO_CERTS"] = (ca.issue(*who, lifetime="2min") for who in (
        ("node", "a"), ("auditor", "main"), ("service", "registry"), ("admin", "lan")))
    cluster = clusters.of([clusters.member("a", certs=node)], "people", partitions=16)
    kho = cluster.kho
    os.mkdir(path("sample"))
    shutil.copy(ca.roots, path("sample"))
    kho("key", "add", "sample/backup.keys")
    back_up = ("backup", "create", "sample/backup", "--key-file", "sample/backup.keys")

    kho("auditor", "add", "main")
    cluster.grant("registry", "people", "list,write")
    kho("collection", "create", "scans", "--objects")
    kho("put", "scans", "passport", "-", stdin=b"page" * 10000)
    for key in "kept", "changed", "deleted", "erased":
        kho("put", "people", key, "first", "--certs", service)
    kho("get", "people", "kept", "--certs", service, "--actor", "clerk-7")
    kho("hold", "add", "case-1", "people", "kept")
    kho(*back_up)
    kho("put", "people", "changed", "second")
    kho("del", "people", "deleted")
    kho("erase", "people", "erased", "--receipt", "sample/receipts", "--now")
    wait_for("a complete receipt", lambda: kho("receipt", "advance", "sample/receipts", expect=None).code == 0, 60)
    kho(*back_up)
    kho("audit", "collect", "sample/audit", "--certs", auditor)
    shutil.copytree(path("sample"), target)
