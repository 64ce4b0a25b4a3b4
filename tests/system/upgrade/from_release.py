"""A cluster of the last release is upgraded to this tree, as node/doc/upgrade.md describes.

pytest runs this file only if it is named. tests/upgrade builds the release, and names it in KHO_RELEASE.
"""

import contextlib
import glob
import json
import os
import shutil
import types

import pytest

import copies
from disks import enter_mount_namespace
from harness import BIN, ROOT, STATUS, moment, path, say, wait_for
from passing_time import Job
from tour import Tour
from two_versions import Crowd, FollowedLoad, Load, Site, SmallSite, Version, certs, start_jobs

PRESENT = Version(BIN, ROOT)


@pytest.fixture
def release():
    build = f"{ROOT}/build-{os.environ['KHO_RELEASE']}"
    release = Version(build + "/bin", build + "/source")
    assert release.number == os.environ["KHO_RELEASE"] != PRESENT.number
    return release


def check_jobs(site, tool, spare, jobs, name):
    """The running jobs back up, mirror and audit a new collection."""
    tool("collection", "create", name)
    tool("put", name, "key", "value")
    wait_for("the mirror's copy", lambda: spare.kho("get", name, "key", expect=None).code == 0, 120)
    wait_for("the backup", lambda: glob.glob(name + ".*.full", root_dir=path("backup")), 120)
    wait_for("the audit entry", lambda: '"lan"' in tool(
        "audit", "who", path("audit"), name, "key", "--json", expect=None).text, 120)
    assert [job.name for job in jobs.values() if not job.running()] == []


def roll(site, meanwhile):
    """Upgrades one node after the other, with the tools of the release."""
    for node in site.nodes:
        site.install(node, PRESENT.node, meanwhile)
        meanwhile()
        versions = {one.name: (PRESENT if one.program == PRESENT.node else site.older).number for one in site.nodes}
        status = site.status()
        assert {one["name"]: one["version"] for one in status["nodes"]} == versions
        assert any(one["code"] == "versions_mixed" for one in status["warnings"]) == (node is not site.nodes[-1])


def test_an_upgrade_fails_no_call(clusters, release):
    """The old library and gateway run throughout."""
    site = Site(clusters, release, PRESENT)
    spare_node = site.member("m")
    spare = site.form([spare_node], "other")
    load, jobs = Load(site), start_jobs(site, spare)
    load.advance()

    roll(site, load.advance)
    check_jobs(site, site.old, spare, jobs, "new-nodes")
    for name in "registry", "gateway":
        assert f"service {name} ({release.number})" in site.warnings()["libraries_old"]
    spare_node.stop()
    spare_node.program = PRESENT.node
    spare_node.start()

    say("the old jobs and services work with what the new tools write")
    site.next("grant", "add", "registry", "new-nodes", "list", "--purpose", "test", "--until", "1y")
    site.next("collection", "create", "drafts")
    site.next("collection", "rename", "drafts", "notes")  # The map now has a row for a former name.
    site.next("put", "scans", "new-object", "-", stdin=b"page" * 10000)
    site.next("erase", "new-nodes", "key", "--receipt", path("receipts"), "--now")
    wait_for("a complete receipt", lambda: site.next("receipt", "advance", "receipts", expect=None).code == 0, 120)
    check_jobs(site, site.next, spare, jobs, "new-tools")
    assert site.old("get", "scans", "new-object").out == b"page" * 10000
    site.old("get", "new-nodes", "key", *certs("service", "registry"), expect=1)

    say("the old tools work with that map too, and keep its former names")
    check_jobs(site, site.old, spare, jobs, "old-tools")
    with open(path("policy"), "wb") as file:
        file.write(site.old("policy", "export").out)
    assert site.old("policy", "apply", "policy", "--json").json()["changes"] == 0
    site.old("restore", *site.backup, "old-tools", "--as", "trial", "--yes")
    assert site.old("get", "trial", "key").out == b"value"
    site.old("collection", "drop", "trial", "--permanent", "--yes")
    assert "--copy-of notes" in site.next("collection", "create", "drafts", expect=6).text

    say("the new jobs continue the work of the old ones")
    for job in jobs.values():
        job.stop()
        job.program = PRESENT.agent
        job.start()
    check_jobs(site, site.next, spare, jobs, "new-jobs")
    load.advance()
    load.stop()
    for job in jobs.values():
        job.stop()
    for command in ("backup", "verify", *site.backup), ("audit", "verify", "audit"), ("receipt", "verify", "receipts"):
        site.next(*command)
    site.repair(site.next)
    site.next("verify", "--deep")

    # The old binding also connects afresh, with its own library and with the new one.
    for version in release, PRESENT:
        assert load.get("registry", "people", "library/0", KHO_LIBRARY=version.library).code == 0


def is_refusal(result, release):
    series, text = release.number.rpartition(".")[0], " ".join(result.text.split())
    assert f"runs kho {series}" in text and f"{PRESENT.number}, so upgrade the nodes first" in text, str(result)
    return result.code > 0


def test_new_tools_refuse_the_nodes_of_the_release(clusters, release):
    site = Site(clusters, release, PRESENT)
    for command in ("get", "people", "key"), ("repair",), STATUS:
        assert is_refusal(site.next(*command, "--deadline", "1h", expect=None), release)

    say("a half-upgraded cluster is refused too, instead of being reported as unavailable")
    site.install(site.nodes[0], PRESENT.node)
    assert [one["code"] for one in site.status(site.next)["problems"]] == ["release_mismatch"]
    assert is_refusal(site.next("node", "ok-to-stop", "b", expect=None), release)

    say("once most nodes are upgraded, the status names the last one")
    site.install(site.nodes[1], PRESENT.node)
    assert is_refusal(site.next("repair", expect=None), release)
    problem, = (one for one in site.status(site.next)["problems"] if one["code"] == "node_error")
    assert problem["message"].startswith("Node c: it runs kho") and problem["advice"] == "upgrade_node"

    say("an old node gets no place in the map")
    site.install(site.nodes[2], PRESENT.node)
    stranger, before = site.member("d").start(), site.next("cluster", "map", "--json").json()
    for command in ("node", "add", "d"), ("node", "replace", "c", "d"), ("cluster", "init"):
        assert is_refusal(site.next(*command, stranger.address, expect=None), release)
    site.nodes[2].stop()
    site.clusters.member("c", site.nodes[2].address, certs=certs("node", "c")[1], data=path("empty"), program=release.node).start()
    assert is_refusal(site.next("node", "readmit", "c", expect=None), release)
    assert site.next("cluster", "map", "--json").json()["nodes"] == before["nodes"]


def age(site):
    """Overwrites, deletes and erases small records in two collections, and returns the values that must remain."""
    old, expected = types.SimpleNamespace(kho=site.old), {}
    for name, compression in ("register", "lz4"), ("history", "zstd"):
        site.old("collection", "create", name, "--compression", compression, "--keep-deletes", "30d")
        site.old("feed", name, "--cursor", name + ".start")
        for step in 1, 2, 5:
            numbers = range(0, 6000, step)
            copies.load(old, name, numbers, step)
            expected |= {(name, "k/%d" % number): step for number in numbers}
        site.old("backup", "create", *site.backup, name)

        deleted, erased = range(3, 6000, 7), range(4, 6000, 700)
        copies.delete(old, name, deleted)
        site.old("erase", name, *("k/%d" % number for number in erased), "--receipt", path("receipts"), "--now")
        for number in *deleted, *erased:
            del expected[name, "k/%d" % number]
    wait_for("the receipts", lambda: site.old("receipt", "advance", "receipts", expect=None).code == 0, 120)
    return expected


def changes_of(tool):
    """Returns every record and tombstone of the two collections, with its version."""
    changes = {}
    for name in "register", "history":
        shutil.copy(path(name + ".start"), path("cursor"))
        lines = tool("feed", name, "--cursor", "cursor").out.splitlines()
        changes |= {(name, change["key"]): change for change in map(json.loads, lines)}
    return changes


@pytest.mark.slow
def test_aged_nodes_keep_every_record(clusters, release):
    """The new nodes also compact the segments that the old ones have written, beside a consumer of the feed and all jobs."""
    def wait_for_compaction():
        load.advance(100)
        wait_for("a compaction on each node",
                 lambda: all(node["stats"]["compacted_segments"] > 0 for node in site.status()["nodes"]), 300)

    enter_mount_namespace()
    site = SmallSite(clusters, release, PRESENT)
    spare, running_backup = site.form([site.member("m")], "other"), (path("running"), *site.backup[1:])
    jobs = start_jobs(site, spare, running_backup)
    load = FollowedLoad(site, release)
    expected = age(site)
    wait_for_compaction()
    before = changes_of(site.old)

    roll(site, load.advance)
    wait_for_compaction()
    load.program.stop()
    site.repair(site.next)
    site.next("verify", "--deep")

    after = changes_of(site.next)
    assert after == before and len(after) == 2 * 6000
    assert {key: json.loads(change["value"])["tag"] for key, change in after.items() if "value" in change} == expected

    say("the mirror and the backups have every record too")
    new = types.SimpleNamespace(kho=site.next)
    moment()
    assert [job.name for job in jobs.values() if not job.running()] == []
    jobs["backup"].stop()
    site.next("backup", "create", *running_backup)
    for name in "people", "register", "history":
        records = copies.records(new, name)
        wait_for("the mirror's copy", lambda: copies.records(spare, name) == records, 120)
        site.next("restore", *running_backup, name, "--as", name + "-restored", "--yes")
        copies.check_equal(copies.records(new, name + "-restored"), records, "all is restored")

    say("the erasures still apply to the backup from before them")
    site.next("restore", *site.backup, "register", "--point", "1", "--as", "earlier", "--yes")
    restored = copies.records(new, "earlier")
    assert restored.keys() == {"k/%d" % number for number in range(6000) if number % 700 != 4}


def test_old_tools_manage_new_nodes(clusters, release):
    Tour(clusters, tools=release.bin).take()


@pytest.mark.slow
def test_an_upgrade_during_an_overload_fails_no_call_of_other_services(clusters, release):
    site = Site(clusters, release, PRESENT)
    load = Load(site)
    start_jobs(site, site.form([site.member("m")], "other"))
    crowd = Crowd(site)
    crowd.offer(3)
    wait_for("the overload", crowd.is_overloading, 120)

    roll(site, load.advance)
    wait_for("the continuing overload", crowd.is_overloading, 120)

    crowd.offer(0.5)
    wait_for("the recovery", crowd.is_served, 120)
    crowd.program.wait()
    load.stop()
    site.repair(site.next)
    site.next("verify", "--deep")


@pytest.mark.slow
def test_a_full_backup_survives_an_upgrade(clusters, release):
    """The nodes and the job change their version in the middle of one point. A low rate keeps the old job from
    finishing it. The records that change meanwhile include some that the point already has."""
    def saved_bytes():
        with contextlib.suppress(FileNotFoundError):  # The job renames its files.
            return sum(map(os.path.getsize, glob.glob(path("backup", "people.*"))))
        return 0

    site = Site(clusters, release, PRESENT)
    old = types.SimpleNamespace(kho=site.old)
    lines = (json.dumps({"id": "k/%d" % number, "text": os.urandom(50000).hex()}) for number in range(600))
    site.old("import", "people", "-", "--format", "jsonl", "--key", "id", "--no-compare", stdin="\n".join(lines).encode())
    moment()
    options = *site.backup, "--cluster", site.cluster.cluster, "--lanes", "2"
    job = Job("old", "backup", *options, "--max-rate", "500K", program=release.agent).start()
    wait_for("some progress", lambda: saved_bytes() > 5 * 10 ** 6, 120)
    job.stop()
    assert glob.glob(path("backup", "people.000000.piece.*")) and not glob.glob(path("backup", "people.*.full"))
    copies.delete(old, "people", range(1, 600, 20))
    copies.load(old, "people", range(11, 700, 20), "later")

    roll(site, lambda: None)
    job = Job("new", "backup", *options).start()
    wait_for("the point", lambda: os.path.exists(path("backup", "people.000001.full")), 120)
    job.stop()
    site.next("backup", "create", *site.backup)
    site.next("backup", "verify", *site.backup)
    site.next("restore", *site.backup, "people", "--as", "restored", "--yes")
    copies.check_equal(copies.records(old, "restored"), copies.records(old, "people"), "all is restored")
