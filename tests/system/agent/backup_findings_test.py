"""The backup job reports damage as soon as it sees any, starts a new chain, and remembers each finding until its point
has passed a check. No regular check is due in these tests."""

import glob
import os
import signal
import urllib.request
from pathlib import Path

import pytest

from alarm_test import PATIENCE, Site
from copies import check_equal, mark_checked, records
from harness import KHO, STATUS, path, run, say, wait_for


@pytest.fixture
def site(clusters):
    return Site(clusters)


def flip_a_bit(file):
    """Changes the file in place, so that a running job never finds it truncated."""
    byte = file.read_bytes()[-20]
    with file.open("r+b") as point:
        point.seek(-20, os.SEEK_END)
        point.write(bytes([byte ^ 1]))


def empty(file):
    file.write_bytes(b"")


def make_unreadable(file):
    """Like a bad sector, this fails every read with an error of the system."""
    file.unlink()
    file.mkdir()


def write_chain(site):
    """Writes the points 1 to 3 of the collection, each with a block after the first encrypted chunk."""
    for number in range(3):
        site.kho("put", "records", "large/%d" % number, "-", stdin=os.urandom(200000))
        site.back_up()
    mark_checked(path("backup"))


def findings():
    result = run(KHO, "backup", "status", path("backup"), "--json", expect=None)
    assert result.json()["alarms"] == [] and result.code == (8 if result.json()["findings"] else 0)
    return [one["subject"] for one in result.json()["findings"]]


def lapse(site):
    problems = site.kho(*STATUS, "--json", expect=None).json()["problems"]
    lapses = [one for one in problems if one["code"] == "check_lapsed"]
    return " ".join("%s %s" % (one["message"], one.get("command")) for one in lapses)


@pytest.mark.slow
@pytest.mark.parametrize("harm, harmed, named", [
    (flip_a_bit, "records.000003.incremental", None),
    (empty, "records.000003.incremental", None),
    (make_unreadable, "records.000002.incremental", None),
    (Path.unlink, "records.000002.incremental", "records.000003.incremental"),
    (empty, "kho.policy.000001.full", None)])
def test_damage_is_named_and_starts_a_new_chain(site, harm, harmed, named):
    named = named or harmed
    write_chain(site)
    harm(Path(path("backup", harmed)))
    with site.after_a_round():
        assert named in site.job.log() and named in lapse(site) and findings() == [named]
    assert not site.job.events("backups_checked")
    assert len(glob.glob(path("backup", harmed.split(".0")[0] + ".*.full"))) == 2

    if harmed.startswith("records"):
        assert "Only other collections" in run(KHO, "backup", "status", path("backup"), "kho.policy").text
        site.kho("restore", *site.backup, "records", "--as", "copy", "--yes")
        check_equal(records(site.cluster, "copy"), records(site.cluster, "records"), "the new chain is whole")


@pytest.mark.slow
@pytest.mark.parametrize("command, options", [("backup verify", ()), ("restore", ("records", "--as", "copy", "--yes"))])
def test_damage_that_a_command_finds_reaches_the_job(site, command, options):
    write_chain(site)
    run(KHO, "key", "add", path("other.keys"))
    point = Path(path("backup", "records.000002.incremental"))
    with site.after_a_round():
        say("the admin's wrong key is no damage")
        assert site.kho(*command.split(), path("backup"), "--key-file", path("other.keys"), *options, expect=None).code != 0
        assert findings() == []

        flip_a_bit(point)
        site.kho(*command.split(), *site.backup, *options, expect=5)
        assert findings() == [point.name]
        wait_for("a new chain", lambda: len(glob.glob(path("backup", "records.*.full"))) == 2, PATIENCE)
        wait_for("the report", lambda: point.name in lapse(site), PATIENCE)


def test_a_damaged_block_of_a_ledger_is_found_at_once_and_can_be_set_aside(site):
    """Such a point makes every restore of its collection fail, even from a later chain."""
    write_chain(site)
    site.kho("erase", "records", "large/0", "--receipt", path("receipts"))
    site.back_up()
    with site.after_a_round():
        assert findings() == []

    # These entries reach beyond the encrypted chunk that has the header.
    site.kho("erase", "records", "large/1", *("absent/%d" % number for number in range(4000)), "--accept-absent",
             "--receipt", path("receipts"))
    site.back_up()
    point = max(Path(path("backup")).glob("kho.erased.*.incremental"))
    flip_a_bit(point)
    run(KHO, "backup", "ls", *site.backup)
    with site.after_a_round():
        assert findings() == [point.name] and point.name in lapse(site)
        assert "kho backup status" in lapse(site)
        assert point.name in run(KHO, "backup", "status", path("backup"), "records", expect=8).text
    assert not site.job.events("backups_checked")

    say("the new chain has all erasures")
    new_chain = max(point.parent.glob("kho.erased.*.full"))
    assert new_chain > point
    for file in point.parent.glob("kho.erased.*.incremental"):
        if point <= file < new_chain:
            file.rename(path(file.name))
    with site.after_a_round():
        assert findings() == [] and not lapse(site)
    site.kho("restore", *site.backup, "records", "--point", "3", "--as", "copy", "--yes")
    assert set(records(site.cluster, "copy")) == {"large/2"}


def test_each_finding_lasts_until_its_own_point_is_repaired(site):
    def repair(file):
        flip_a_bit(file)
        site.job.process.send_signal(signal.SIGHUP)
        wait_for("the end of the finding", lambda: file.name not in findings(), PATIENCE)

    site.create("people")
    write_chain(site)
    first, second, third = (Path(path("backup", name)) for name in (
        "people.000001.full", "records.000002.incremental", "records.000003.incremental"))
    for file in first, second, third:
        flip_a_bit(file)
    with site.after_a_round():
        assert findings() == [first.name, second.name] and first.name + " and 1 more" in lapse(site)

    say("a restart ends neither a finding nor its waiver")
    site.kho("waiver", "add", "job/check")
    with site.after_a_round():
        assert findings() == [first.name, second.name] and not lapse(site)
        repair(first)
        assert second.name in lapse(site)
        repair(second)
        assert third.name in lapse(site)
        repair(third)
        assert not lapse(site)


def test_a_finding_reaches_the_admin_although_its_report_is_denied(site):
    write_chain(site)
    flip_a_bit(Path(path("backup", "records.000001.full")))
    site.kho("grant", "rm", "backup", "kho.health")
    with site.after_a_round():
        assert findings() == ["records.000001.full"] and not lapse(site)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
                "http://%s/metrics" % site.address, timeout=PATIENCE) as page:
            assert b'kho_backup_finding_info{kind="damage",subject="records.000001.full",id="1"} 1' in page.read()

        site.grant("kho.health", "write")
        wait_for("the report", lambda: "records.000001.full" in lapse(site), PATIENCE)
