"""A restore by time gives each key its last saved state before that time, in each of its forms."""

import contextlib
import datetime
import os
import pty
import re
import subprocess
import time

import pytest

from copies import check_equal, delete, load, records, refused
from harness import KHO, Program, path, say, wait_for
from passing_time import HOUR, Clock
from preloading import clock_ahead
from restore_test import DIR, KEY, ca, erase, holds, new, old, points  # noqa: F401 (fixtures)

COUNTER_TIME_BITS = 20  # The rest of a version's counter is its date in milliseconds.


def moment():
    """Returns a time that is after all earlier writes, and before all later ones."""
    time.sleep(0.3)
    now = datetime.datetime.now(datetime.timezone.utc)
    time.sleep(0.3)
    return now.isoformat()


def test_each_form_takes_the_earlier_states_from_a_later_point(old, new):
    old.back_up()
    load(old, "people", (1, 2, 20), "good")
    delete(old, "people", [3])
    expected, at = records(old, "people"), moment()
    load(old, "people", (4, 21), "bad")
    delete(old, "people", [5])
    old.back_up()
    load(old, "people", [1], "bad")
    old.kho("hold", "add", "case", "people", "k/21")
    erase(old, "k/2")
    del expected["k/2"]
    old.create("younger")
    old.back_up()

    target = new()
    actions = target.restore("--at", at, expect=8)
    assert (actions["people"], actions["younger"]) == ("copy", "missing")
    check_equal(records(target, "people"), expected, "the cluster is restored, with the newest ledger")
    assert [set(records(target, hold)) for hold in holds(target)] == [{"k/21"}], "a later hold is whole"

    say("a later restart dates no write ahead, so no key is undated")
    old.node.stop()
    old.node.start()
    old.restore("people", "--at", at, "--as", "copy")
    check_equal(records(old, "copy"), expected, "the copy has the states of that time")
    assert old.restore("people", *("k/%d" % n for n in (1, 2, 3, 4, 5, 20, 21)), "--at", at, expect=1) == {
        "k/1": "overwrite", "k/2": "erased", "k/3": "absent", "k/4": "overwrite", "k/5": "add", "k/20": "same",
        "k/21": "absent"}
    assert b"good" in old.kho("get", "people", "k/1").out
    old.restore("people", "--at", at, "--take-over")
    check_equal(records(old, "people"), expected, "the collection is replaced")


def test_the_keys_that_are_dated_just_after_the_time_are_named(old):
    def undated(*words, expect):
        result = old.kho("restore", DIR, "people", *KEY, "--json", "--yes", *words, expect=expect)
        return result.json()["collections"][0]["undated"], re.findall(r"its key with --at '(.*?)'", result.err.decode())

    def write_ahead():
        """Returns a time after the writes and before their dates, or None if they have outlasted the lead of the restart."""
        load(old, "people", [1], "renews the lead")
        old.node.kill()
        old.node.start()
        written = [old.kho(*words, "--json").json() for words in (
            ("put", "people", "k/20", "dated ahead"), ("put", "people", "k/21", "dated ahead"), ("del", "people", "k/1"))]
        first_ms = min(int(result["version"].split("-")[0]) for result in written) >> COUNTER_TIME_BITS
        now = moment()
        return now if first_ms > datetime.datetime.fromisoformat(now).timestamp() * 1000 else None

    old.back_up()
    at = wait_for("writes that are dated ahead", write_ahead, 120)
    erase(old, "k/21")
    old.back_up()
    old.node.stop()  # The node remembers those dates.
    old.node.start()
    assert undated("--as", "copy", "--at", at, "--plan", expect=8)[0] == ["k/1", "k/20"]
    assert undated("k/2", "--at", at, expect=0) == ([], [])
    keys, (later,) = undated("k/2", "k/20", "--at", at, expect=8)
    assert keys == ["k/20"]

    say("the advised time has those writes")
    wait_for("that time", lambda: time.time() > datetime.datetime.fromisoformat(later).timestamp())
    moment()
    old.back_up()
    assert undated("--as", "copy", "--at", later, expect=0) == ([], [])
    check_equal(records(old, "copy"), records(old, "people"), "the copy is complete")


@pytest.mark.slow
def test_the_other_replicas_rule_out_undated_keys_while_a_node_is_away(clusters):
    cluster = clusters.loopback(secure=False)
    cluster.kho("backup", "create", DIR)
    at = moment()
    cluster.kho("put", "records", "k", "bad")
    cluster.kho("backup", "create", DIR)
    cluster.members[2].kill()
    cluster.kho("restore", DIR, "records", "--at", at, "--as", "copy")
    assert records(cluster, "copy") == {}


@pytest.mark.slow
@pytest.mark.parametrize("form", (("--take-over",), ("k/1", "k/2", "k/20")), ids=("collection", "keys"))
def test_the_writes_between_the_last_point_and_the_time_survive(old, form):
    old.back_up()
    load(old, "people", (1, 20), "good")
    delete(old, "people", [3])
    expected, at = records(old, "people", versions=False), moment()
    load(old, "people", [2], "bad")
    words, damaged, saved = ("restore", DIR, "people", *KEY, "--at", at, "--yes"), records(old, "people"), points()
    assert "first takes another point" in old.kho(*words, *form, "--plan").text
    assert "writes in between are not restored" in old.kho(*words, "--as", "copy", expect=8).text
    assert points() == saved

    say("if no point can be taken, nothing is discarded")
    os.remove(path(DIR, "lock"))
    os.mkdir(path(DIR, "lock"))
    assert "replace --at with --point 1" in old.kho(*words, *form, expect=6).text
    assert records(old, "people") == damaged
    os.rmdir(path(DIR, "lock"))

    assert "warning" not in old.kho(*words, *form).text
    check_equal(records(old, "people", versions=False), expected, "the collection is as it was at that time")


@contextlib.contextmanager
def take_over_at_its_prompt(cluster, at):
    """Yields the process and its keyboard."""
    keyboard, terminal = pty.openpty()
    with subprocess.Popen([KHO, *cluster.words("restore", DIR, "people", "--at", at, "--take-over", *KEY)],
                          cwd=path(), stdin=terminal, stderr=subprocess.PIPE) as restore:
        try:
            assert any(b"would go back" in line for line in restore.stderr)
            yield restore, keyboard
        finally:
            restore.kill()
            os.close(keyboard)
            os.close(terminal)


def test_the_writes_during_the_prompt_are_saved(old):
    old.back_up()
    with take_over_at_its_prompt(old, moment()) as (restore, keyboard):
        load(old, "people", [20], "born")
        os.write(keyboard, b"y\n")
        assert restore.wait(120) == 0
    assert old.restore("people", "k/20") == {"k/20": "add"}


def test_a_forgotten_prompt_ends(old):
    old.back_up()
    clock = Clock()
    with take_over_at_its_prompt(old, moment()) as (restore, _):
        wait_for("the end", lambda: clock.step(HOUR) or restore.poll() is not None, 60)
        assert restore.returncode == 2 and b"no answer" in restore.stderr.read()


def test_later_full_point_and_rename_hide_no_state_even_with_a_slow_clock(old, new):
    old.back_up()
    load(old, "people", [1], "good")
    delete(old, "people", [4])
    expected, at = records(old, "people"), moment()
    load(old, "people", [2], "bad")
    delete(old, "people", [3])
    old.back_up("--full", environment=clock_ahead(seconds=-1800))
    old.kho("collection", "rename", "people", "citizens")
    old.back_up()
    target = new()
    assert target.restore("--at", at, expect=8) == {"citizens": "copy"}  # It cannot ask the nodes about restarts.
    check_equal(records(target, "citizens"), expected, "both chains of the old name contribute")


def test_objects_keep_their_chunks(old):
    old.kho("collection", "create", "scans", "--objects")
    old.grant("backup", "scans", "list", "backup")
    good = {name: os.urandom(40000) for name in ("replaced", "deleted", "recent")}
    for name, data in good.items():
        if name == "recent":
            old.back_up()
        old.kho("put", "scans", name, "-", stdin=data)
    at = moment()
    for name in "replaced", "junk":
        old.kho("put", "scans", name, "-", stdin=os.urandom(50000))
    old.kho("del", "scans", "deleted")
    old.back_up()
    old.restore("scans", "--at", at, "--as", "copy")
    old.restore("scans", *good, "--at", at)
    for collection in "copy", "scans":
        assert {name: old.kho("get", collection, name).out for name in good} == good
    old.kho("get", "copy", "junk", expect=1)


@pytest.mark.slow
def test_interrupted_copy_is_not_continued_for_another_time(old):
    old.back_up()
    expected, at = records(old, "people"), moment()
    load(old, "people", range(30000), "bad")
    old.back_up()
    restore = Program(KHO, *old.words("restore", DIR, "people", "--as", "copy", *KEY, "--max-rate", "500K"))
    wait_for("the journal", lambda: "restore/" in old.kho("ls", "kho.health").text, 60)
    restore.process.kill()
    restore.wait(expect=None)
    old.restore("people", "--as", "copy", "--at", at)
    check_equal(records(old, "copy"), expected, "the later states are gone")


def test_time_is_shown_with_its_zone_and_must_be_covered(old):
    def plan(at, *words, **options):
        return old.kho("restore", DIR, "people", "--as", "copy", *KEY, "--plan", "--at", at, *words,
                       environment={"TZ": "ICT-7"}, **options)

    old.back_up()
    at = moment()
    old.back_up()
    old.back_up("--full")
    assert re.search(r"\+07:00 \(\d+ \w+ ago\)\.\nThis is not a snapshot across keys", plan(at).text)
    text = plan(at).text
    assert "Erased records stay erased" in text
    assert "that is dated before" in text
    assert plan(at, "--json").json()["at"].endswith(" +07:00")
    for text in "2020-01-31 14:05", "2020-01-31T07:05:00Z", "2020-01-31 07:05 UTC", "2020-01-31 02:05:00.000 -05:00":
        refused(plan(text, "--json", expect=7), "ENOCOLLECTION", "before 2020-01-31 14:05:00 +07:00")
    for text in "2020-02-30", "2020-01-31 14", "2999-01-01", "14:05 Hanoi", "2h", "":
        plan(text, expect=2)
    plan(at, "--point", "1", expect=2)

    say("a point that may have states of that time is not skipped")
    os.truncate(path(DIR, "people.000002.incremental"), 300)
    refused(plan(at, "--json", expect=5), "ECHECKSUM", "up to 1")
    os.remove(path(DIR, "people.000002.incremental"))
    refused(plan(at, "--json", expect=5), "EDAMAGED", "point 2, which is missing")
