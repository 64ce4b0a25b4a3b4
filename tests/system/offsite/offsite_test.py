"""Every off-site copy is complete and locked, whatever happens to the directory and the bucket meanwhile.
ransomware_test.py copies the files of real jobs."""

import collections
import datetime
import gzip
import hashlib
import json
import os
import re
import shutil
import struct
import time
from pathlib import Path

import pytest

import locked_bucket
from guide import GUIDES
from harness import moment, path, run, say
from locked_bucket import BUCKET, offsite
from power_cuts import at_risk
from system_python import SYSTEM_PYTHON

REMOTE = BUCKET + "/files"
POINT = "people.000001.full", "people.000001.piece.0", "people.000001.index.0"
ACCEPT = "--accept-changed-locks"
NO_MARGIN = ACCEPT + "=0"
BACKDATING_STEP = datetime.timedelta(milliseconds=2)
pytestmark = [pytest.mark.unsanitized, pytest.mark.timeout(900)]


@pytest.fixture(autouse=True)
def bucket():
    locked_bucket.start()
    os.mkdir(path("files"))
    os.environ["RCLONE_S3_LIST_CHUNK"] = "2"  # A real listing has many pages.


def create(*names):
    for name in names:
        Path(path("files", name)).write_text(name)


def copy(lock_days="90", **options):
    return offsite("copy", "files", REMOTE, lock_days, **options)


def fetched(until=None, lock_days="90", *options):
    shutil.rmtree(path("fetched"), ignore_errors=True)
    offsite("fetch", REMOTE, "fetched", until or moment(), lock_days, *options)
    return {file.name: file.read_text() for file in Path(path("fetched")).iterdir()}


def uploads():
    versions = run("mc", "ls", "--versions", "--json", "store/kho-offsite/files/").out.splitlines()
    counts = collections.Counter(json.loads(version)["key"] for version in versions)
    return [counts[name] for name in POINT]


def before_each_upload(command):
    """Returns an environment in which a shell command precedes each 'rclone copy'."""
    wrapper = Path(path("rclone"))
    wrapper.write_text(f'#!/bin/sh\ncase "$*" in *" copy "*) {command};; esac\nexec "{shutil.which("rclone")}" "$@"\n')
    wrapper.chmod(0o700)
    return {"PATH": path() + os.pathsep + os.environ["PATH"]}


@pytest.mark.slow
def test_only_finished_points_and_complete_copies_count():
    create("lock-readers", "people.000000.piece.0", "people.000002.piece.0", "people.000002.incremental.part")
    assert "has no backups" in copy(expect=1)
    assert "no complete copy" in offsite("fetch", REMOTE, "fetched", moment(), "90", expect=1)
    create(*POINT)
    copy()
    report = Path(path("files/offsite")).read_text()
    create("people.000002.incremental", "people.000003.incremental")
    copy(expect=1, environment=before_each_upload("rm -f files/people.000002.incremental"))
    assert fetched() == {name: name for name in POINT}
    assert Path(path("files/offsite")).read_text() == report
    assert "Fetch into a new directory" in offsite("fetch", REMOTE, "files", moment(), "90", expect=1)
    assert "less than 91 days" in offsite("fetch", REMOTE, "new", moment(), "91", expect=1)
    run("mc", "mb", "store/plain")
    assert "no object lock" in offsite("copy", "files", "locked:plain/files", "90", expect=1)
    assert "no object lock" in copy(lock_days="91", expect=1)
    run("rclone", "rcat", REMOTE + "/manifest.gz", stdin=gzip.compress(b"1 ../outside"))
    assert "Give an earlier time" in offsite("fetch", REMOTE, "new", moment(), "90", expect=1)
    run("mc", "retention", "set", "--default", "governance", "90d", "store/kho-offsite")
    assert "no object lock" in copy(expect=1)


@pytest.mark.slow
def test_junk_is_replaced_and_locks_are_renewed():
    create("lock-readers", *POINT)
    copy()
    copy()
    assert uploads() == [1, 1, 1]
    run("rclone", "rcat", f"{REMOTE}/{POINT[0]}", stdin=b"x" * len(POINT[0]))
    copy()
    assert uploads() == [3, 1, 1]
    copy(lock_days="0")
    assert uploads() == [4, 2, 2]
    before = moment()
    run("rclone", "delete", REMOTE)
    assert fetched(before) == {name: name for name in POINT}
    copy()
    assert fetched() == {name: name for name in POINT}


@pytest.mark.slow
def test_an_archive_is_copied_as_its_head_describes_it():
    create("maps", "1.log", "2.log", "2.idx", "3.log", "4.log", "5.log")
    head = struct.pack("<32xII", 2, 4)
    Path(path("files/head")).write_bytes(head)
    copy(environment=before_each_upload("for name in head maps 3.log 4.log; do echo more >>files/$name; done"))
    assert fetched() == {"head": head.decode(), **{name: name for name in ("maps", "2.log", "2.idx", "3.log", "4.log")}}
    assert b"2.log" not in run("rclone", "cat", REMOTE).out

    say("a new password applies to the finished volumes too")
    copy()
    os.environ["RCLONE_CRYPT_PASSWORD"] = "B" * 64
    offsite("fetch", REMOTE, "new", moment(), "90", expect=1)
    copy()
    assert fetched()["2.log"] == "2.log"

    say("junk that cannot be decrypted is skipped, even after the locks were extended")
    forge_file("2.log.bin")
    set_locks("365d", "--recursive", "--versions")
    assert fetched(moment(), "90", NO_MARGIN)["2.log"] == "2.log"


@pytest.mark.slow
def test_the_guides_rights_suffice_and_cannot_shorten_a_lock():
    def use_key(name):
        row = re.search(rf"\| For \w+ {name}.*", Path(GUIDES, "backup.md").read_text(encoding="utf-8"))[0]
        statement = {"Effect": "Allow", "Action": re.findall(r"s3:\w+", row), "Resource": ["arn:aws:s3:::*"]}
        Path(path("rights")).write_text(json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        run("mc", "admin", "user", "svcacct", "add", "store", "ACCESS_KEY", "--access-key", name, "--secret-key", "SECRET_KEY",
            "--policy", "rights", within=180)
        os.environ["RCLONE_S3_ACCESS_KEY_ID"] = name

    create("lock-readers", *POINT)
    use_key("copies")
    copy()
    tomorrow = time.strftime("%FT%TZ", time.gmtime(time.time() + 86400))
    assert "AccessDenied" in run("rclone", "rcat", REMOTE + "/junk", "--s3-no-check-bucket", "--header",
                                 "X-Amz-Object-Lock-Mode: COMPLIANCE", "--header", "X-Amz-Object-Lock-Retain-Until-Date: " + tomorrow,
                                 stdin=b"junk", expect=1, within=180).text
    use_key("recovery")
    assert fetched() == {name: name for name in POINT}


def date_of(name):
    listed = json.loads(run("mc", "ls", "--json", "store/kho-offsite/files/" + name, within=180).out)
    return datetime.datetime.fromisoformat(listed["lastModified"])


def just_after(date):
    """Returns an environment in which rclone backdates its uploads."""
    return {"RCLONE_HEADER": "X-Minio-Source-Mtime: " + (date + BACKDATING_STEP).isoformat()}


def forge_file(name):
    run("rclone", "rcat", f"{REMOTE}/{name}", stdin=b"x" * len(name), environment=just_after(date_of(name)), within=180)


def forge_copy(date, name):
    """Makes a flawless copy with one forged file, as root on the backup machine can, and backdates it."""
    shutil.copytree(path("files"), path("forged"), dirs_exist_ok=True)
    Path(path("forged", name)).write_text("forged")
    offsite("copy", "forged", REMOTE, "30", environment=just_after(date))


def set_locks(period, *scope):
    run("mc", "retention", "set", *scope, "compliance", period, "store/kho-offsite", within=180)


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("strace"), reason="it needs strace")
def test_a_fetched_copy_survives_a_power_cut():
    create("lock-readers", *POINT)
    copy()
    risks = at_risk(SYSTEM_PYTHON, locked_bucket.PROGRAM, "fetch", REMOTE, "fetched", moment(), "90", within=600)

    # A repeated fetch replaces a file that was torn by an earlier power cut.
    assert [name for name, risk in risks if name.startswith("fetched") and risk != "torn"] == []


@pytest.mark.slow
def test_changed_locks_neither_block_a_fetch_nor_admit_a_forgery():
    genuine = {name: name for name in (*POINT, "people.000002.incremental")}
    create("lock-readers", *POINT)
    copy()

    say("a copy reuses files from before the period was shortened")
    set_locks("30d", "--default")
    create("people.000002.incremental")
    copy("30")
    ended, before = date_of("manifest.gz"), moment()
    copy("30")
    forge_copy(ended, "people.000003.incremental")
    forge_file(POINT[0])
    assert fetched(before, "30") == genuine

    say("all locks are extended, including those of the forgeries")
    set_locks("365d", "--recursive", "--versions")
    assert "add " + ACCEPT in offsite("fetch", REMOTE, "new", before, "30", expect=1)
    offsite("fetch", REMOTE, "new", before, "366", expect=1)
    assert fetched(before, "30", NO_MARGIN) == genuine


@pytest.mark.slow
def test_a_forgery_after_the_last_copy_cannot_replace_a_point():
    create("lock-readers", *POINT)
    copy()
    ended, before = date_of("manifest.gz"), moment()
    set_locks("30d", "--default")
    forge_copy(ended, POINT[0])
    run("mc", "legalhold", "set", "--recursive", "--versions", "store/kho-offsite", within=180)
    assert fetched(before) == {name: name for name in POINT}

    set_locks("365d", "--recursive", "--versions")
    assert fetched(before, "90", ACCEPT) == fetched(before, "90", NO_MARGIN) == {name: name for name in POINT}

    say("a second forgery has the very same date")
    run("rclone", "rcat", REMOTE + "/manifest.gz", stdin=b"junk", environment=just_after(ended), within=180)
    assert "the same date" in offsite("fetch", REMOTE, "new", before, "90", ACCEPT, expect=1)


def forge_manifest(date, previous=None):
    """Stores a backdated copy with one forged point, which claims that `previous` is the date of its predecessor."""
    name = "people.000009.full"
    details = gzip.compress(json.dumps({"previous": previous and (previous + BACKDATING_STEP).isoformat(),
                                        "sha256": {name: hashlib.sha256(b"forged").hexdigest()}}).encode())
    files = {name: b"forged", f"checksums-{hashlib.sha256(details).hexdigest()}.gz": details}
    files["manifest.gz"] = gzip.compress("".join(f"{len(data)} {file}\n" for file, data in files.items()).encode())

    directory = Path(path(f"forged-{date.timestamp()}"))
    directory.mkdir()
    for file, data in files.items():
        (directory / file).write_bytes(data)
    run("rclone", "copy", str(directory), REMOTE, "--no-check-dest", environment=just_after(date), within=180)


@pytest.mark.slow
def test_flawless_forgeries_after_the_last_copy_are_left_out():
    """The second forgery confirms the first, and the locks of both are extended."""
    now = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0)

    def ago(hours):
        return now - datetime.timedelta(hours=hours)

    create("lock-readers")
    points = ["people.00000%d.full" % number for number in range(1, 5)]
    for point, hours in zip(points, (40, 30, 6, 4)):
        create(point)
        copy(environment=just_after(ago(hours)))
    forge_manifest(ago(3), previous=ago(4))
    forge_manifest(ago(1), previous=ago(3))
    set_locks("365d", "--recursive", "--versions")

    before = ago(2).isoformat()
    assert "left out the newer copies" in offsite("fetch", REMOTE, "new", before, "90", ACCEPT)
    assert sorted(os.listdir(path("new"))) == points[:2]
    assert sorted(fetched(before, "90", ACCEPT + "=3")) == points[:3]
    assert "still worked" in offsite("fetch", REMOTE, "new", ago(-30).isoformat(), "90", ACCEPT, expect=1)


@pytest.mark.slow
def test_a_forgery_cannot_confirm_one_that_is_dated_before_the_first_copy():
    create("lock-readers", *POINT)
    copy()
    ancient, before = date_of("manifest.gz") - datetime.timedelta(hours=1), moment()
    copy()
    forge_manifest(date_of("manifest.gz"), previous=ancient)
    forge_manifest(ancient)
    set_locks("365d", "--recursive", "--versions")
    assert "can be trusted" in offsite("fetch", REMOTE, "new", before, "90", ACCEPT, expect=1)


@pytest.mark.slow
def test_a_forgery_cannot_make_a_fetch_return_an_outdated_copy():
    old = datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0) - datetime.timedelta(days=9)
    forge_manifest(old)  # This one stands for a genuine copy of that age.
    create("lock-readers", *POINT)
    copy()
    ended, before = date_of("manifest.gz"), moment()
    forge_manifest(ended + datetime.timedelta(hours=1), previous=old)
    set_locks("365d", "--recursive", "--versions")
    assert "can be trusted" in offsite("fetch", REMOTE, "new", before, "90", ACCEPT, expect=1)


@pytest.mark.slow
def test_a_forgery_after_the_extension_is_exposed_by_its_lock():
    create("lock-readers", *POINT)
    copy()
    ended, before = date_of("manifest.gz"), moment()
    set_locks("365d", "--recursive", "--versions")
    forge_manifest(ended, previous=ended - BACKDATING_STEP)
    assert fetched(before, "90", ACCEPT) == fetched(before, "90", NO_MARGIN) == {name: name for name in POINT}


@pytest.mark.slow
def test_a_failed_download_does_not_discard_the_manifest_that_exposes_a_forgery():
    create("lock-readers", *POINT)
    copy()
    ended, before = date_of("manifest.gz"), moment()
    copy()
    forge_manifest(ended, previous=ended - BACKDATING_STEP)
    set_locks("365d", "--recursive", "--versions")

    fails_once = before_each_upload("if mkdir failed 2>/dev/null; then exit 5; fi")
    assert "can be repeated" in offsite("fetch", REMOTE, "new", before, "90", ACCEPT, environment=fails_once, expect=1)


@pytest.mark.slow
def test_a_copy_in_the_released_format_with_checksums_is_fetched():
    """The helper spells out the format of 0.3.0, so it must not follow later changes of the script."""
    forge_manifest(datetime.datetime.now(datetime.timezone.utc).replace(microsecond=0))
    assert fetched() == {"people.000009.full": "forged"}


@pytest.mark.slow
def test_a_copy_without_checksums_needs_locks_or_versions_that_agree():
    create(*POINT)
    for _ in range(2):
        run("rclone", "copy", "files", REMOTE, "--no-check-dest", within=180)
    run("rclone", "rcat", REMOTE + "/manifest.gz", stdin=gzip.compress("".join(f"{len(name)} {name}\n" for name in POINT).encode()))
    before = moment()
    forge_file(POINT[0])
    assert fetched(before) == {name: name for name in POINT}

    set_locks("365d", "--recursive", "--versions")
    assert "lacks 1 of 3 files" in offsite("fetch", REMOTE, "new", before, "90", ACCEPT, expect=1)
    assert set(os.listdir(path("new"))) == set(POINT[1:])
