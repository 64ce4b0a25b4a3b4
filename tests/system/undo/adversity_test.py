"""Wrong clocks, restarts, races and typing errors never make a recovery give a wrong answer (R14.15, R17)."""

import datetime
import os
import re
import resource
import signal
import subprocess
import time

import pytest

import raw_objects
from harness import KHO, await_replicas, moment, path, run, wait_for
from office import KEY_FILE, store
from passing_time import HOUR, Job
from preloading import clock_ahead
from undo_test import PARTIAL, USAGE, good, office, spoil  # noqa: F401 (a fixture)

# Python cannot load an instrumented libkho.
pytestmark = pytest.mark.unsanitized

IF_NEWER = 3
IN_DOUBT = 4
REPLICAS_DIFFER = 5


def with_clock(office, ahead_s, *words, **options):
    return run(KHO, "--dir", office.cluster.dir, *words, **options, environment=clock_ahead(seconds=ahead_s))


def test_a_slow_clock_or_a_misspelt_service_is_no_success(office):
    office.begin(good("a"))
    time.sleep(4)
    spoil(office, "a")
    office.end()
    assert "behind" in with_clock(office, -4, *office.words(), "--yes", expect=USAGE).text
    assert "'taxx'" in office.kho(*office.words(writer=("--service", "taxx")), "--yes", expect=USAGE).text
    assert "no admin 'tax'" in office.kho(*office.words(writer=("--admin", "tax")), "--plan", expect=USAGE).text
    assert office.undo(writer=("--service", "civil")) == {}
    office.undo("people", "--plan")
    assert office.counts == {"reverted": 1}, "a collection that is named twice counts once"
    office.kho("grant", "rm", "tax", "people")
    office.kho("grant", "rm", "tax", "scans")
    assert office.undo() == {"a": "reverted"}


@pytest.mark.parametrize("is_open", (True, False))
@pytest.mark.slow
def test_a_period_has_the_versions_that_a_restart_has_put_ahead(office, is_open):
    office.begin(good("a"))
    office.cluster.kill(*"abc")
    office.cluster.start(*"abc")
    office.civil.get("people", "a")
    time.sleep(1)  # The gap of the crash ends before the next point.
    office.back_up()
    office.since = moment()
    spoil(office, "a")
    office.end()
    if not is_open:
        assert office.undo("--plan", writer=None, expect=None) in ({"a": "undated"}, {"a": "reverted"})
    Job("audit", "audit", path("audit"), "--dir", office.cluster.dir, "--certs", office.auditor).start()
    office.kho("undo", "backups", "people", "--since", office.since, "--service", "tax", "--archive", "audit",
               *KEY_FILE, "--yes", *(() if is_open else ("--until", office.until)))
    assert office.people() == good("a")


def test_a_version_that_is_far_ahead_is_no_success(office, monkeypatch):
    office.begin(good("ahead twice plain"))
    version = office.civil.stat("people", "ahead").version
    spoil(office, "twice plain")
    office.back_up()
    monkeypatch.setattr("kho._native.IF_VERSION", IF_NEWER)
    for key in "ahead", "twice":
        raw_objects.connect(office.cluster).put("people", key, "bad",
                                                if_version=type(version)(version.counter + (HOUR * 1000 << 20), 0))
    office.end()
    for outcome in "reverted", "same":
        assert office.undo(writer=None, expect=PARTIAL) == {"plain": outcome, "ahead": "undated", "twice": "undated"}
    assert office.summary["undated"] == 2 and office.summary["assumed_later"] == 0
    text = with_clock(office, 2 * HOUR, *office.words(writer=None), "--yes", expect=PARTIAL).text
    assert "leaves out 2 keys" in text and text.count("warning") == 1 and "undated" not in text, \
        "a lead that has passed without a trace is not ignored silently"


@pytest.mark.slow
def test_a_record_returns_after_a_wrong_expiry_time_has_deleted_it(office):
    office.kho("collection", "set", "people", "--expiry", "on", "--yes")
    office.begin(good("once twice by-civil before"))
    for client, key in ((office.tax, "once"), (office.tax, "twice"), (office.tax, "by-civil"),
                        (office.civil, "by-civil"), (office.civil, "before")):
        client.put("people", key, "brief", expires=int(time.time()) - 5)
    assert office.kho("expire", "--json").json()["expired"] == 4
    office.back_up()
    spoil(office, "twice before")
    office.end()
    assert office.undo() == {"once": "undeleted", "twice": "reverted", "by-civil": "later", "before": "deleted"}
    assert office.people() == good("once twice")


@pytest.mark.parametrize("name, count", (("people", 3000), ("scans", 60)))
@pytest.mark.slow
def test_a_delete_prevails_at_any_moment_of_an_undelete(office, name, count):
    keys, deleted = ["%d/a" % number for number in range(count)], set()
    for key in keys if name == "scans" else ():
        store(office.civil, key, "good", raw_objects.SMALL)
    office.begin(dict.fromkeys(keys, "good"))
    office.tax.delete_batch(name, keys)
    office.end()
    undo = office.cluster.kho_background(*office.words(name), "--yes", "--deadline", "2m")
    while undo.running() and not any(office.civil.stat_batch(name, keys[::count // 60])):
        undo.process.send_signal(signal.SIGCONT)
        time.sleep(0.005)
        undo.process.send_signal(signal.SIGSTOP)
    for step in range(60):
        if undo.running():
            office.civil.delete_batch(name, keys[step::60])
            deleted.update(keys[step::60])
        undo.process.send_signal(signal.SIGCONT)
        time.sleep(0.001)
        undo.process.send_signal(signal.SIGSTOP)
    undo.process.send_signal(signal.SIGCONT)
    undo.wait()
    assert getattr(office, name)() == dict.fromkeys(set(keys) - deleted, "good")


@pytest.mark.parametrize("before_s, after_s", ((0, -60), (HOUR, 0)))
@pytest.mark.slow
def test_the_clock_of_the_backups_does_not_decide_which_erasures_are_trusted(office, before_s, after_s):
    office.begin(good("1/a 2/a"))
    office.civil.erase_groups("people", ["1"])
    with_clock(office, before_s, "backup", "create", "backups", *KEY_FILE)
    time.sleep(2)
    stolen = time.time()
    office.tax.erase_groups("people", ["2"])
    with_clock(office, after_s, "backup", "create", "backups", *KEY_FILE)
    text = office.kho("restore", "backups", "people", "--point", "1", "--take-over", "--distrust-erasures-after", "2",
                      *KEY_FILE, "--yes").text
    office.kho("collection", "reopen", "people", "--yes")
    assert office.people() == good("2/a")
    since = "".join(re.search(r"erasure since (\S+ \S+) (\S+) \(", text).groups())
    assert datetime.datetime.fromisoformat(since).timestamp() < stolen


@pytest.mark.slow
def test_an_undo_with_an_earlier_start_corrects_the_previous_ones(office):
    office.begin(good("a b"))
    starts = [office.since]
    for value in "bad", "worse":
        office.tax.put_batch("people", dict.fromkeys(("a", "b", "junk"), value))
        office.back_up()
        starts.append(moment())
    spoil(office, "a b junk")
    office.end()
    for office.since in starts[2], starts[1]:
        office.undo()
        moment()  # The archive must be complete beyond the writes of this undo.
        office.collect()
    assert set(office.people().values()) == {"bad"}
    office.kho("put", "people", "b", "corrected")
    office.collect()
    office.since = starts[0]
    assert office.undo() == {"a": "reverted", "b": "later", "junk": "deleted"}
    assert office.people() == {"a": "good", "b": "corrected"}


def test_a_write_with_a_version_from_before_the_period_is_reported(office, monkeypatch):
    admin = raw_objects.connect(office.cluster, office.cluster.issue("admin", "minh"))
    office.begin(good("a b"))
    monkeypatch.setattr("kho._native.IF_VERSION", IF_NEWER)
    for client, key in (office.tax, "a"), (admin, "b"):
        version = office.civil.stat("people", key).version
        client.put("people", key, "bad", if_version=type(version)(version.counter + 1, 0))
    office.end()
    for writer in ("--service", "tax"), ("--admin", "minh"):
        assert office.undo(writer=writer, expect=PARTIAL) == {} and office.summary["writes_missed"]


@pytest.mark.slow
def test_an_upload_that_was_aborted_is_no_later_write(office):
    names = ["%d/a" % number for number in range(30)]
    for name in names:
        store(office.civil, name, "good", 40000)
    office.begin(good("unused"))
    office.tax.delete_batch("scans", names)
    office.kho("sweep", "--grace", "0s")
    office.end()
    undo = office.cluster.kho_background(*office.words("scans"), "--yes", "--json", "--deadline", "2m")
    while undo.running():
        undo.process.send_signal(signal.SIGSTOP)
        keys = {record.key for page in office.civil.list("scans") for record in page}
        for marker in keys & {key[:-14] for key in keys}:  # These uploads have their chunk.
            if marker.partition(b"/\xff")[0] not in keys:
                office.civil.delete("scans", marker)
        undo.process.send_signal(signal.SIGCONT)
        time.sleep(0.002)
    assert '"later":0' in undo.wait(expect=None).text.replace(" ", "")


@pytest.mark.slow
def test_an_expiry_after_the_period_is_undone(office):
    office.kho("collection", "set", "people", "--expiry", "on", "--yes")
    office.begin(good("a later"))
    office.tax.put("people", "a", "brief", expires=int(time.time()) - 5)
    spoil(office, "later")
    office.until = moment()
    office.tax.put("people", "later", "intended", expires=int(time.time()) - 5)
    assert office.kho("expire", "--json").json()["expired"] == 2
    moment()
    office.collect()
    assert office.undo() == {"a": "undeleted", "later": "later"}


@pytest.mark.slow
def test_a_write_that_only_one_replica_has_is_reported_and_then_undone(office):
    cluster = office.cluster
    office.begin(good("a"))
    await_replicas(office)  # If c lacked the record, a read would rewrite it, and defeat the write in doubt.
    # The second node can promise the ballot, but cannot store the value.
    cluster.stop("c")
    resource.prlimit(cluster.pid("b"), resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))
    office.kho("put", "people", "a", "-", "--deadline", "4s", stdin=os.urandom(2 << 20), expect=IN_DOUBT)
    office.until = moment()
    cluster.stop("a")
    cluster.kill("b")
    cluster.start("b", "c")
    assert office.undo(writer=None, expect=PARTIAL) == {} and office.summary["unsettled"]
    cluster.start("a")
    office.kho("verify", "people", expect=REPLICAS_DIFFER)
    # The undo's repair normally completes the write. If the first node is slow, it defeats the write instead, by
    # rewriting the record of the other two (R8.7). No replica may then have the write any longer.
    if outcomes := office.undo(writer=None):
        assert outcomes == {"a": "reverted"}
    else:
        office.kho("verify", "people")
    office.kho("repair")
    assert office.kho("get", "people", "a").out.strip() == b"good"


@pytest.mark.parametrize("options", ((), ("--no-compare",)))
@pytest.mark.slow
def test_a_killed_import_has_stored_nothing_that_was_erased_meanwhile(office, options):
    with subprocess.Popen([KHO, "--dir", office.cluster.dir, "import", "people", "-", "--format", "jsonl", *options],
                          stdin=subprocess.PIPE, bufsize=0) as process:
        process.stdin.write(b'{"id": "1/a"}\n{"id": "2/a"}\n')
        wait_for("the first records", lambda: len(office.people()) == 2)
        office.civil.erase_groups("people", ["2"])
        office.civil.put("people", "2/a", "new")
        process.stdin.write(b'{"id": "2/b"}\n{"id": "3/a"}\n')
        wait_for("the last record", lambda: "3/a" in office.people())
        process.kill()
    assert office.people().keys() == {"1/a", "2/a", "3/a"}


@pytest.mark.parametrize("command", ("import", "restore"))
@pytest.mark.slow
def test_an_erasure_prevails_at_any_moment_of_a_writer(office, command):
    keys, erased = ["%d/a" % number for number in range(200)], set()
    if command == "import":
        with open(path("people.jsonl"), "w") as file:
            file.writelines('{"id": "%s"}\n' % key for key in keys)
        office.civil.delete_batch("people", keys)
        words = "import", "people", "people.jsonl", "--rate", "1000"
    else:
        office.begin(dict.fromkeys(keys, "good"))
        office.tax.delete_batch("people", keys)
        words = "restore", "backups", "people", *keys, *KEY_FILE, "--yes"
    writer = office.cluster.kho_background(*words, "--deadline", "2m")
    step = 0
    while writer.running():
        writer.process.send_signal(signal.SIGSTOP)
        present = {key for key, record in zip(keys, office.civil.stat_batch("people", keys)) if record}
        assert not present & erased
        if present and step < 10:
            office.civil.erase_groups("people", [key[:-2] for key in keys[step::20]], accept_absent=True)
            erased.update(keys[step::20])
            step += 1
        writer.process.send_signal(signal.SIGCONT)
        time.sleep(0.01)
    assert office.people().keys() == set(keys) - erased


def reinstate(office, rows):
    with open(path("again.jsonl"), "wb") as file:
        file.write(rows)
    office.kho("import", "people", "again.jsonl", "--reinstate")


def test_an_import_reports_what_an_earlier_one_has_stored_after_an_erasure(office):
    words = "import", "people", "-", "--format", "jsonl"
    office.civil.erase_groups("people", ["1", "2", "3"], accept_absent=True)
    reinstate(office, b'{"id": "1/a"}\n{"id": "2/a", "registered": "again"}\n')
    text = office.kho(*words, stdin=b"".join(b'{"id": "%d/a"}\n' % n for n in (1, 2, 3, 4)), expect=PARTIAL).text
    assert re.findall(r"\S+(?= was erased, but)", text) == ["1/a"] and "left out 3" in text
    assert office.people().keys() == {"1/a", "2/a", "4/a"}


@pytest.mark.slow
def test_no_other_failure_of_an_import_hides_a_record_that_has_survived_its_erasure(office):
    words, keys = ("import", "people", "-", "--format", "jsonl"), [f"1/{n}" for n in range(25)]
    records = "".join(f'{{"id": "{key}"}}\n' for key in keys).encode()
    office.civil.erase_groups("people", ["1"], accept_absent=True)
    reinstate(office, records)
    text = office.kho(*words, "--accept-malformed", stdin=b'{"no": "id"}\n' * 25 + records, expect=6).text
    assert sorted(re.findall(r"\S+(?= was erased, but)", text)) == sorted(keys) and "not listed" in text


@pytest.mark.slow
def test_no_expiry_time_hides_a_record_that_has_survived_its_erasure(office):
    office.kho("collection", "set", "people", "--expiry", "on", "--yes")
    office.civil.put("people", "1/a", "brief", expires=int(time.time()) + 3600)
    office.kho("export", "people", path("people.kho"))
    office.civil.erase_groups("people", ["1"])
    words = "import", "people", path("people.kho")
    office.kho(*words, "--reinstate", "--no-expiry")
    assert "1/a was erased, but" in office.kho(*words, expect=PARTIAL).text


@pytest.mark.slow
def test_an_import_is_undone(office):
    certs = office.cluster.issue("service", "loader")
    office.cluster.grant("loader", "people", "list,write")
    office.begin(good("1/a"))
    office.kho("import", "people", "-", "--format", "jsonl", "--yes", "--certs", certs,
               stdin=b'{"id": "1/a"}\n{"id": "2/a"}\n')
    office.end()
    assert office.undo(writer=("--service", "loader")) == {"1/a": "reverted", "2/a": "deleted"}


def test_the_next_backup_removes_the_partial_files_of_reserved_collections(office):
    office.begin(good("a"))
    names = {name.rsplit(".", 2)[0] for name in os.listdir(path("backups")) if name.startswith("kho.")}
    run("touch", *(path("backups", name + ".000009.incremental.part") for name in (*names, "kho.hold.case")))
    office.back_up()
    assert not [name for name in os.listdir(path("backups")) if name.endswith(".part")]
