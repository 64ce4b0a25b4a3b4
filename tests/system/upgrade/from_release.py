"""A cluster of a real release is upgraded to this tree and rolled back, as node/doc/upgrade.md describes.

pytest runs this file only if it is named. tests/upgrade builds the releases, and lists them in KHO_RELEASES.
"""

import contextlib
import glob
import json
import os
import signal
import time
import types
from pathlib import Path

import pytest

import copies
from clusters import issue
from disks import enter_mount_namespace
from harness import BIN, PROBE, ROOT, moment, path, run, wait_for
from passing_time import Job
from preloading import clock_ahead
from released import is_at_least
from tour import Tour
from two_versions import Crowd, FollowedLoad, Load, Site, SmallSite, Version, certs, refuses, start_jobs

PRESENT = Version(BIN, ROOT)
RELEASES = os.environ["KHO_RELEASES"].split()


@pytest.fixture(params=RELEASES)
def release(request):
    build = f"{ROOT}/build-{request.param}"
    release = Version(build + "/bin", build + "/source")
    assert release.number == request.param != PRESENT.number
    return release


def check_jobs(site, spare, jobs, name):
    """The running jobs back up, mirror and audit a new collection."""
    site.next("collection", "create", name)
    site.next("put", name, "key", "value")
    wait_for("the mirror's copy", lambda: spare.kho("get", name, "key", expect=None).code == 0, 120)
    wait_for("the backup", lambda: glob.glob(name + ".*.full", root_dir=path("backup")), 120)
    wait_for("the audit entry", lambda: '"lan"' in site.old(
        "audit", "who", path("audit"), name, "key", "--json", expect=None).text, 120)
    assert [job.name for job in jobs.values() if not job.running()] == []


def restart_jobs(jobs, version):
    for job in jobs.values():
        job.stop()
        job.program = version.agent
        job.start()


def roll(site, load, version, repair):
    """Installs a version on one node after the other.

    The job `repair` pauses meanwhile, because it changes the map once a node has been away for some seconds. The
    library of 0.1.0 then gives the other nodes only 2 s to store that map, which a busy machine can exceed."""
    for node in site.nodes:
        repair.process.send_signal(signal.SIGSTOP)
        site.install(node, version.node, load.advance)
        repair.process.send_signal(signal.SIGCONT)
        load.advance()
        versions = {one.name: (PRESENT if one.program == PRESENT.node else site.older).number for one in site.nodes}
        status = site.status()
        assert {one["name"]: one["version"] for one in status["nodes"]} == versions
        assert any(one["code"] == "versions_mixed" for one in status["warnings"]) == (node is not site.nodes[-1])
        if site.older.number in versions.values():
            for feature in site.new_features():
                refuses(site.next, "feature", "enable", feature, "--yes")


def test_upgrade_rollback_and_features_fail_no_call(clusters, release):
    """The old library and gateway run throughout."""
    site = Site(clusters, release, PRESENT)
    spare = site.form([site.member("m")], "other")
    load, jobs = Load(site), start_jobs(site, spare)
    load.advance()

    roll(site, load, PRESENT, jobs["repair"])
    check_jobs(site, spare, jobs, "upgraded")
    for name in "registry", "gateway":
        assert f"service {name} ({release.number})" in site.warnings()["libraries_old"]

    # Whatever the new tools, jobs and nodes write must leave the way back open.
    restart_jobs(jobs, PRESENT)
    site.next("grant", "add", "registry", "upgraded", "list", "--purpose", "test", "--until", "1y")
    site.next("put", "scans", "new-object", "-", stdin=b"page" * 10000)
    site.next("erase", "upgraded", "key", "--receipt", path("receipts"), "--now")
    wait_for("a complete receipt", lambda: site.next("receipt", "advance", "receipts", expect=None).code == 0, 120)
    check_jobs(site, spare, jobs, "new-jobs")
    restart_jobs(jobs, release)
    roll(site, load, release, jobs["repair"])
    check_jobs(site, spare, jobs, "rolled-back")
    assert site.old("get", "scans", "new-object").out == b"page" * 10000
    site.old("get", "upgraded", "key", *certs("service", "registry"), expect=1)
    for job in jobs.values():
        job.stop()
    for command in ("backup", "verify", *site.backup), ("audit", "verify", "audit"), ("receipt", "verify", "receipts"):
        site.old(*command)

    roll(site, load, PRESENT, jobs["repair"])
    for feature in site.new_features():
        site.next("feature", "enable", feature, "--yes")
        load.advance()
    assert set(site.features().values()) <= {"on"}
    site.install(site.nodes[0], PRESENT.node, load.advance)
    load.stop()
    site.repair(site.next)
    site.next("verify", "--deep")

    # The old binding also connects afresh, with its own library and with the new one.
    for version in release, PRESENT:
        assert load.get("registry", "people", "library/0", KHO_LIBRARY=version.library).code == 0


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES[-1:], indirect=True)
def test_an_upgrade_and_a_rollback_during_an_overload_fail_no_call_of_other_services(clusters, release):
    site = Site(clusters, release, PRESENT)
    load, jobs = Load(site), start_jobs(site, site.form([site.member("m")], "other"))
    crowd = Crowd(site)
    crowd.offer(3)
    wait_for("the overload", crowd.is_overloading, 120)

    for version in PRESENT, release, PRESENT:
        roll(site, load, version, jobs["repair"])
        wait_for("the continuing overload", crowd.is_overloading, 120)

    crowd.offer(0.5)
    wait_for("the recovery", crowd.is_served, 120)
    crowd.program.wait()
    load.stop()
    site.repair(site.next)
    site.next("verify", "--deep")


@pytest.mark.slow
@pytest.mark.parametrize("library", ("old", "new"))
@pytest.mark.parametrize("release", RELEASES[-1:], indirect=True)
def test_aged_nodes_are_upgraded_and_rolled_back_beside_a_consumer(clusters, release, library):
    """Each version compacts the segments that the other has written."""
    def wait_for_compaction():
        def has_compacted():
            return all(node["stats"]["compacted_segments"] > 0 for node in site.status(site.next)["nodes"])

        load.advance(200)
        wait_for("a compaction on each node", has_compacted, 300)

    enter_mount_namespace()
    site = SmallSite(clusters, release, PRESENT)
    load = FollowedLoad(site, release if library == "old" else PRESENT)
    wait_for_compaction()

    for version in PRESENT, release:
        for node in site.nodes:
            site.install(node, version.node, load.advance)
        wait_for_compaction()

    load.program.stop()
    site.repair(site.old)
    site.old("verify", "--deep")


@pytest.mark.parametrize("release", [one for one in RELEASES if is_at_least(one, "0.3.0")], indirect=True)
def test_a_second_auditor_starts_on_old_nodes_that_have_freed_blocks(clusters, release):
    def collect(name):
        run(PRESENT.kho, "audit", "collect", path(name), "--certs", issue("auditor", name), "--cluster", cluster.cluster)

    def percent():
        return cluster.status()["a"]["stats"]["audit_percent"]

    cluster = clusters.of([clusters.member("a", options=("--audit-max", "4M"), program=release.node)], tool=release.kho)
    cluster.kho("auditor", "add", "main")
    while percent() < 20:
        cluster.kho("stat", "records", *map(str, range(10000)), expect=1)
    collect("main")
    wait_for("the freeing of the blocks", lambda: percent() < 5)

    cluster.kho("auditor", "add", "second")
    collect("second")


def test_a_kept_chain_survives_the_pruning_of_the_release(clusters, release):
    site = Site(clusters, release, PRESENT)
    old = types.SimpleNamespace(kho=site.old)
    backup = path("kept"), "lost", "--key-file", path("kept.keys")
    site.old("collection", "create", "lost")
    site.old("key", "add", path("kept.keys"))
    copies.load(old, "lost", range(100), "first")
    site.old("backup", "create", *backup)
    copies.delete(old, "lost", range(50))
    moment()
    site.old("backup", "create", *backup, "--full")
    job = Job("new", "backup", *backup, "--cluster", site.cluster.cluster).start()
    wait_for("the alarm", lambda: job.events("backup_alarm"), 120)
    job.stop()
    run(release.bin + "/kho", "backup", "prune", *backup, "--own-clock", "--retention", "30d",
        environment=clock_ahead(days=40))
    run("sh", "-ec", 'cd "$0"; for links in alarm.*.links; do cp -lf "$links"/* .; done', path("kept"))
    site.old("restore", *backup, "--point", "1", "--as", "found", "--yes")
    assert len(copies.records(old, "found")) == 100


@pytest.mark.parametrize("release", [one for one in RELEASES if is_at_least(one, "0.2.0")], indirect=True)
def test_the_backup_directory_changes_hands_with_an_alarm_a_finding_and_an_unfinished_check(clusters, release):
    def start(version, name):
        return Job(name, "backup", *backup, "--interval", "1s", "--cluster", site.cluster.cluster,
                   program=version.agent).start()

    def interrupt_check(version, name):
        """A pipe in place of an old point blocks the check."""
        (directory / "checked").unlink()
        old_point = directory / "lost.000002.full"
        old_point.rename(path("aside"))
        os.mkfifo(old_point)
        job = start(version, name)
        wait_for("a part of the check", lambda: copies.size(directory / "checking") > 17, 120)
        job.kill()
        os.rename(path("aside"), old_point)

    def take_over(version, name):
        site.old("put", "lost", name, "value")
        job = start(version, name)
        wait_for("a whole round", lambda: job.events("backups_checked") and job.events("backups_current"), 120)
        wait_for("a point", lambda: "same" in site.old("restore", *backup, name, "--plan", expect=None).text, 120)
        job.stop()
        assert job.events("backup_alarm") and not (directory / "checking").exists()
        assert site.old("get", "kho.health", "job/check").json()["code"] == "ECHECKSUM"
        assert "check_lapsed" in site.old(*PROBE, "--json", expect=None).text
        return site.next("backup", "status", backup[0], "--json", expect=8).json()

    site = Site(clusters, release, PRESENT)
    directory = Path(path("shared"))
    backup = str(directory), "lost", "--key-file", path("shared.keys")
    old = types.SimpleNamespace(kho=site.old)
    site.old("collection", "create", "lost")
    site.old("key", "add", backup[-1])
    site.old(*PROBE, expect=None)  # This creates kho.health.
    copies.load(old, "lost", range(100), "first")
    moment()  # Otherwise the last records could go into an incremental point, which would take the number 2.
    for _ in range(3):
        site.old("backup", "create", *backup, "--full")
    copies.delete(old, "lost", range(50))
    moment()
    site.old("backup", "create", *backup, "--full")
    os.truncate(directory / "lost.000003.full", copies.size(directory / "lost.000003.full") - 8)

    # The release has been killed before it could report its check.
    (directory / "checked").write_text("unreported\n")
    standing = take_over(PRESENT, "upgraded")
    assert [one["subject"] for one in standing["findings"]] == ["lost.000003.full"]

    interrupt_check(PRESENT, "interrupted-new")
    assert take_over(release, "rolled-back") == standing
    interrupt_check(release, "interrupted-old")
    assert take_over(PRESENT, "upgraded-again") == standing

    # Before 0.3.0, a release completes a check without saving what it finds, so this tree must repeat that check.
    # A later release leaves its finding to this tree.
    for file in directory / "checked", *directory.glob("finding.*"):
        file.unlink()
    time.sleep(1)  # The time of a check counts in seconds.
    job = start(release, "checked-by-release")
    wait_for("the release's check", lambda: job.events("backups_checked") and job.events("backups_current"), 120)
    job.stop()
    assert (directory / "checked").read_text() == ""
    if is_at_least(release.number, "0.3.0"):
        job = start(PRESENT, "inheriting")
        wait_for("a round", lambda: job.events("backups_current"), 120)
        job.stop()
        standing = site.next("backup", "status", backup[0], "--json", expect=8).json()
    else:
        standing = take_over(PRESENT, "rechecked")
    assert [one["subject"] for one in standing["findings"]] == ["lost.000003.full"]

    site.old("restore", *backup, "--as", "found", "--yes")
    assert copies.records(old, "found") == copies.records(old, "lost")


def test_old_tools_manage_new_nodes(clusters, release):
    Tour(clusters, tools=release.bin).take()


def test_new_tools_manage_old_nodes(clusters, release):
    Tour(clusters, nodes=release.bin).take()


@pytest.mark.slow
@pytest.mark.parametrize("story", ["old new", "old new old", "new old", "new old new"])
def test_full_backup_survives_an_upgrade_and_a_rollback(clusters, release, story):
    """The nodes and the job change their version in the middle of one point. A low rate keeps all but the last job from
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
    versions = [release if word == "old" else PRESENT for word in story.split()]
    for step, version in enumerate(versions, 1):
        for node in site.nodes:
            if node.program != version.node:
                site.install(node, version.node)
        options = "--cluster", site.cluster.cluster, *(("--lanes", "2") if version is PRESENT else ())
        if step == len(versions):
            job = Job("last", "backup", *site.backup, *options, program=version.agent).start()
            wait_for("the point", lambda: os.path.exists(path("backup", "people.000001.full")), 120)
            job.stop()
            break
        before = saved_bytes()
        job = Job("slow%d" % step, "backup", *site.backup, *options, "--max-rate", "500K", program=version.agent).start()
        wait_for("some progress", lambda: saved_bytes() > before + 5 * 10 ** 6, 120)
        job.stop()
        assert glob.glob(path("backup", "people.000000.piece.*")) and not glob.glob(path("backup", "people.*.full"))
        copies.delete(old, "people", range(step, 600, 20))
        copies.load(old, "people", range(10 + step, 700, 20), step)

    site.old("backup", "create", *site.backup)
    for name, tool in ("by-old", site.old), ("by-new", site.next):
        tool("backup", "verify", *site.backup)
        tool("restore", *site.backup, "people", "--as", name, "--yes")
        copies.check_equal(copies.records(old, name), copies.records(old, "people"), "all is restored")


def test_release_uses_points_that_were_written_in_lanes(clusters, release):
    """Whichever lanes had ended before a rollback, the release skips no record of the others."""
    site = Site(clusters, release, PRESENT)
    old = types.SimpleNamespace(kho=site.old)
    site.old("collection", "create", "wide")
    site.old("key", "add", path("lanes.keys"))
    copies.load(old, "wide", range(2000), "first")
    for number, lost in enumerate((None, (), (1,), (2,))):
        backup = path("lanes%d" % number), "wide", "--key-file", path("lanes.keys")
        site.next("backup", "create", *backup, "--lanes", "3")
        assert os.path.exists(backup[0] + "/wide.000001.piece.3")
        if lost is not None:
            copies.unfinish(backup[0], "wide", lost)
            job = Job("old", "backup", *backup, "--cluster", site.cluster.cluster, program=release.agent).start()
            wait_for("the point", lambda: os.path.exists(backup[0] + "/wide.000001.full"), 120)
            job.stop()
        copies.delete(old, "wide", [number])
        site.old("backup", "create", *backup)
        site.old("backup", "verify", *backup)
        site.old("restore", *backup, "--as", "copy%d" % number, "--yes")
        copies.check_equal(copies.records(old, "copy%d" % number), copies.records(old, "wide"), "all is restored")
