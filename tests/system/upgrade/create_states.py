"""Lets release 0.4.0 write the states of erased_in_copy_test.py. It runs once, with KHO_BIN naming that release."""

import json
import os
import time
from pathlib import Path

import pytest

from certs import CA
from erased_in_copy_test import FATES, KEY, STATES, Site
from harness import KHO, path, run


def erase_in_copy(site, new):
    site.restore("cases", "--as", "trial")
    site.erase("trial", "p1")


def move(*commands):
    def create(site, new):
        site.rename("cases", "cases-old")
        for name, key in ("cases", "p1"), ("trial", "p2"):
            site.restore("cases", "--point", "1", "--as", name)
            site.erase(name, key)
        site.rename("trial", "trial-2")
        for command in commands:
            site.kho(*command.split())
    return create


def mirror(site, new):
    target = new()
    for name in "one", "two":
        site.restore("cases", "--as", name)
    site.erase("one", "p2")
    site.mirror_to(target)
    site.erase("cases", "p1")
    site.mirror_to(target, "cases")
    assert target.keys("two") == ["p1", "p2", "p3"]


def outlive(had_ledger):
    def create(site, new):
        if had_ledger:
            site.let_erase("cases")
        for name in "one", "two":
            site.restore("cases", "--as", name)
        site.let_erase("one")
        site.kho("collection", "drop", "cases", "--permanent", "--yes")
    return create


BACK_UP = "backup create %s --key-file backup.keys"
CREATORS = {
    "copy": erase_in_copy, "moved": move(), "mirrored": mirror,
    "moved-renamed": move(*FATES["renamed"]), "moved-dropped": move(*FATES["dropped"]),
    "moved-undropped": move(*FATES["undropped"]), "moved-merged": move(*FATES["merged"], BACK_UP % "elsewhere"),
    "moved-aside": move("collection rename cases attempt --yes"),
    "moved-trashed": move("collection drop cases --yes"),
    "moved-deleted": move("collection drop cases --permanent --yes"),
    "moved-held": move("collection drop cases --yes", "hold add appeal cases-old p1"),
    "moved-granted": move("grant add dpo cases erase --purpose requests --until 1y", BACK_UP % "backup"),
    "outlived": outlive(False), "outlived-ledger": outlive(True),
}


@pytest.mark.parametrize("name", CREATORS)
def test_create_state(clusters, name):
    def new():
        sites.append(Site(clusters, "abcd"[len(sites)], "127.0.4.1:17704" if name == "outlived" else None).create())
        return sites[-1]

    assert run(KHO, "version", "--json").json()["version"] == "0.4.0" and not (STATES / (name + ".tar.xz")).exists()
    ca, sites = CA(lifetime="30y"), []
    for principal in "node/a", "node/b", "node/c", "node/d", "admin/lan", "service/dpo":
        ca.issue(*principal.split("/"), lifetime="20y")
    run(KHO, "key", "add", KEY[1])

    site = new()
    site.kho("collection", "create", "cases")
    for key in "p1", "p2", "p3":
        site.kho("put", "cases", key, "value")
    site.back_up()
    CREATORS[name](site, new)

    os.mkdir(path("kept"))
    for one in sites:
        one.node.stop()
        run("cp", "-a", "--sparse=always", one.node.data, f"kept/{one.node.name}.data")
        run("cp", "-a", one.node.key_file, f"kept/{one.node.name}.key")
    files = [file for file in ("pki", "backup", "elsewhere", "receipts", KEY[1]) if os.path.exists(path(file))]
    run("cp", "-a", *files, "kept")
    Path(path("kept/facts.json")).write_text(json.dumps({
        "time": time.time(), "nodes": [one.node.name for one in sites], "address": site.node.address}))
    STATES.mkdir(exist_ok=True)
    run("tar", "--create", "--xz", "--sparse", "--owner=0", "--group=0", "--file", str(STATES / (name + ".tar.xz")),
        "-C", "kept", *sorted(os.listdir(path("kept"))))
