"""`kho undo` reverts the selected writes and no others, and lists the keys of which it is not sure (R17)."""

import json
import glob
import os
import re
import shlex
import shutil
import signal
import time

import pytest

import raw_objects
from guide import blocks
from harness import BIN, Program, await_replicas, moment, path, run, wait_for
from office import KEY_FILE, Office, outwait, store
from passing_time import DAY, Clock

# Python cannot load an instrumented libkho.
pytestmark = pytest.mark.unsanitized

USAGE, NO_TARGET, PARTIAL, DENIED = 2, 7, 8, 10


@pytest.fixture
def office(clusters):
    return Office(clusters)


def good(keys):
    return dict.fromkeys(keys.split(), "good")


def spoil(office, keys):
    return office.tax.put_batch("people", dict.fromkeys(keys.split(), "bad"))[-1]


def test_the_writes_of_another_service_stay_and_the_undo_can_be_undone(office):
    office.begin(good("twice deleted corrected removed between lost-between lost-before lost-delete other"))
    office.civil.put("people", "lost-before", "civil")
    office.civil.delete("people", "lost-delete")
    office.since = moment()
    spoil(office, "twice junk corrected removed between lost-between lost-before lost-delete")
    office.civil.put_batch("people", {"between": "civil", "corrected": "civil", "other": "civil"})
    office.back_up()
    office.civil.put("people", "lost-between", "civil")
    office.civil.delete("people", "removed")
    spoil(office, "twice between lost-between")
    office.tax.delete("people", "deleted")
    office.end()
    outcomes = {"twice": "reverted", "between": "reverted", "deleted": "undeleted", "junk": "deleted",
                "corrected": "later", "removed": "later", "lost-between": "unsaved", "lost-before": "unsaved",
                "lost-delete": "unsaved"}
    damaged, files = office.people(), sorted(os.listdir(path("backups")))
    assert office.undo("--plan", expect=PARTIAL) == outcomes
    assert "--archive" in office.kho(*office.words(writer=None), "--accept-gaps", "--plan", expect=USAGE).text
    assert "2  reverted" in office.kho(*office.words(), expect=USAGE).text, "it shows its plan, and asks"
    assert (office.people(), sorted(os.listdir(path("backups")))) == (damaged, files)

    text = office.kho(*office.words(), "--yes", expect=PARTIAL).text
    assert office.people() == {**good("twice deleted"), "between": "civil", "corrected": "civil", "other": "civil",
                               "lost-between": "bad", "lost-before": "bad", "lost-delete": "bad"}
    office.collect()
    office.undo(expect=PARTIAL)
    assert (office.counts, office.summary["first_write_ms"]) == ({"same": 4, "later": 2, "unsaved": 3}, 0)

    office.end()
    words, repaired = office.words(), office.people()
    for _ in range(2):
        office.since, office.until, admin = re.search("--since '(.*)' --until '(.*)' --admin (.*)", text).groups()
        office.undo(writer=("--admin", admin))
        assert office.people() == damaged
        office.end()
        text = office.kho(*words, "--yes", expect=PARTIAL).text
        assert office.people() == repaired, "the first command works again"
        office.end()


def test_another_value_with_the_same_hash_is_reverted(office):
    """XXH3 multiplies the two halves of each word, after mixing it with a known secret. One half can thus be made zero."""
    secret = bytes.fromhex("b8fe6c3923a44bbe7c01812cf721ad1c")

    def value(first, second):
        return secret[:4] + first + bytes(56) + secret[8:12] + second + bytes(248)

    right, wrong = value(b"Binh", b"Lan "), value(b"Lan ", b"Binh")
    office.begin({"1/owner": right, "2/owner": right})
    office.tax.put_batch("people", {"1/owner": wrong, "2/owner": right})
    assert len({one["hash"] for one in map(json.loads, office.kho("ls", "people", "--json").out.splitlines())}) == 1
    office.end()
    assert office.undo() == {"1/owner": "reverted", "2/owner": "same"}
    assert office.civil.get("people", "1/owner") == right


def test_every_key_with_a_later_write_is_listed_and_the_guide_restores_them(office):
    later = [b"1/a", b"--yes", b"100% sure ", b"two\nlines\0", "Huế".encode(), bytes(range(16)),
             b"00010203-0405-0607-0809-0a0b0c0d0e0f", b" 1/a"]
    keys = later + [b"%d/b" % number for number in range(5)]
    office.begin(dict.fromkeys(keys, "good"))
    office.tax.put_batch("people", dict.fromkeys(keys, "bad"))
    office.civil.put_batch("people", dict.fromkeys(later, "still bad"))
    office.end()
    assert sorted(office.undo("--plan").values()) == ["later"] * 8 + ["reverted"] * 5
    with open(path("undo.txt"), "wb") as file:
        file.write(office.kho(*office.words(), "--yes").out)

    extract, restore = blocks("restore.md", "Check the keys with later writes")
    run("sh", "-c", extract)
    words = [{"/srv/backup": "backups", "14:05": office.since}.get(word, word) for word in shlex.split(restore)[1:]]
    office.kho(*words, "--take-over", "--yes", expect=USAGE)
    assert "restored 8 records" in office.kho(*words, "1/a", "--yes").text
    assert [office.civil.get("people", key) for key in keys] == [b"good"] * 13
    os.truncate(path("keys.txt"), 0)
    assert "has no keys" in office.kho(*words, "--yes", expect=USAGE).text


def test_a_period_needs_no_archive_and_spans_chains_and_names(office):
    office.begin(good("before during after deleted"))
    office.civil.put("people", "before", "civil")
    office.since = moment()
    spoil(office, "after junk")
    office.civil.put("people", "during", "civil")
    office.tax.delete("people", "deleted")
    office.back_up("--full")
    spoil(office, "before")
    office.until = moment()
    office.civil.put("people", "after", "civil")
    office.kho("collection", "rename", "people", "citizens")
    assert office.undo(name="citizens", writer=None, expect=PARTIAL)["after"] == "undated"
    office.kho("collection", "rename", "citizens", "people")
    assert office.people() == {**good("during deleted"), "before": "civil", "after": "civil"}


def test_a_missing_point_brings_back_no_outdated_value(office):
    office.begin({"key": "outdated"})
    office.civil.put("people", "key", "good")
    moment()
    office.back_up()
    office.since = moment()
    spoil(office, "key")
    office.back_up("--full")
    office.end()
    os.remove(path("backups", "people.000002.incremental"))
    result = office.kho(*office.words(writer=None), "--yes", expect=None)
    assert office.people() == {"key": "bad"} and "point 2, which is missing" in result.text


def test_a_rewrite_is_no_write_and_one_node_may_be_away(office):
    office.begin(good("by-tax by-civil hidden"))
    office.cluster.stop("c")
    for client, key in (office.tax, "by-tax"), (office.civil, "by-civil"), (office.tax, "hidden"):
        client.put("people", key, key, timeout=5)
    time.sleep(5)  # The clients give up sending these writes to the node.
    office.cluster.start("c")
    office.cluster.stop("b")
    for service, key in ("tax", "by-civil"), ("civil", "by-tax"), ("civil", "hidden"):
        office.kho("get", "people", key, "--certs", os.path.join(office.cluster.ca, "service", service))
    outwait(spoil(office, "hidden"))
    office.end()
    # The rewrite could have completed a write that only the absent node has logged.
    assert office.undo(expect=PARTIAL) == {"by-tax": "reverted", "hidden": "gap"}
    office.cluster.start("b")
    await_replicas(office)
    office.collect()
    office.undo()
    assert office.people() == {**good("by-tax hidden"), "by-civil": "by-civil"}


@pytest.mark.slow
@pytest.mark.parametrize("cause", ("lag", "crash", "unaudited", "truncated"))
def test_a_gap_in_the_archive_leaves_the_key_alone(one_day, office, cause):
    office.begin(good("early late"))
    spoil(office, "early")
    office.end()
    shutil.copytree(path("audit"), path("outdated"))
    if cause == "crash":
        office.civil.get("people", "early")
        await_replicas(office)
        office.kho("verify", "--deep")
        office.cluster.kill("b", "c")
        office.cluster.start("b", "c")
    if cause == "unaudited":
        office.kho("collection", "set", "people", "--audit", "off", "--yes")
        office.civil.put("people", "late", "civil")
        office.kho("collection", "set", "people", "--audit", "on")
    office.kho("put", "people", "late", "bad", "--certs", os.path.join(office.cluster.ca, "service", "tax"))
    outwait(raw_objects.connect(office.cluster).stat("people", "late"))
    office.end()
    if cause == "lag":
        shutil.copytree(path("outdated"), path("audit"), dirs_exist_ok=True)
    if cause == "truncated":
        volume = max(glob.glob(path("audit", "*.log")))
        os.truncate(volume, os.path.getsize(volume) - 1)
    assert office.undo(expect=PARTIAL) == {"early": "reverted" if cause in ("lag", "crash") else "gap", "late": "gap"}
    assert office.people()["late"] == "bad"
    if cause == "lag":
        assert office.undo("--accept-gaps", expect=PARTIAL)["late"] == "gap", "its writer is unknown"


def test_a_point_ends_a_gap_for_the_unchanged_keys_and_the_admin_can_accept_the_rest(office):
    office.begin(good("unchanged deleted hidden overwritten unknown"))
    office.kho("collection", "set", "people", "--audit", "off", "--yes")
    office.civil.put_batch("people", dict.fromkeys(("hidden", "overwritten", "unknown"), "civil"))
    office.kho("collection", "set", "people", "--audit", "on")
    spoil(office, "overwritten")
    moment()
    office.back_up()
    spoil(office, "unchanged hidden overwritten junk")
    office.back_up("--full")
    office.tax.delete("people", "deleted")
    office.end()
    assert office.undo(expect=PARTIAL) == {"unchanged": "reverted", "deleted": "undeleted", "junk": "deleted",
                                           "hidden": "gap", "overwritten": "gap", "unknown": "gap"}
    office.undo("--accept-gaps", expect=PARTIAL)
    assert office.counts == {"same": 3, "reverted": 2, "gap": 1}
    assert office.people() == {**good("unchanged deleted overwritten"), "hidden": "civil", "unknown": "civil"}


@pytest.mark.slow
@pytest.mark.parametrize("collected_while_off", (True, False))
def test_auditing_that_is_off_for_the_whole_period_is_a_gap(office, collected_while_off):
    office.collect()
    office.kho("collection", "set", "people", "--audit", "off", "--yes")
    office.begin(good("a"))
    moment()
    spoil(office, "a")

    # The version follows the period so closely that it may be ahead (R17.7).
    until_ms = (office.tax.stat("people", "a").version.counter >> 20) - 1
    office.until = time.strftime(f"%Y-%m-%dT%H:%M:%S.{until_ms % 1000:03}Z", time.gmtime(until_ms // 1000))
    if collected_while_off:
        office.collect()
        assert office.undo(expect=PARTIAL) == {"a": "undated"}

    office.kho("collection", "set", "people", "--audit", "on")
    office.collect()
    assert office.undo(expect=PARTIAL) == {"a": "undated"}


def test_a_point_ends_the_gaps_of_two_crashes(office):
    office.begin(good("a"))
    await_replicas(office)
    for node in "bc":
        office.cluster.kill(node)
        office.cluster.start(node)
    office.kho("verify", "--deep")
    office.end()
    office.back_up()
    spoil(office, "a")
    office.end()

    # Auditing that is off only after the period adds no gap.
    moment()
    office.kho("collection", "set", "people", "--audit", "off", "--yes")
    office.kho("collection", "set", "people", "--audit", "on")
    office.collect()
    assert office.undo() == {"a": "reverted"}


def test_objects_return_after_the_sweep(office):
    store(office.civil, "1/replaced", "good")
    store(office.civil, "1/small", "good", raw_objects.SMALL)
    raw_objects.put(office.civil, "scans", "2/deleted", raw_objects.content("good", 40000), parts=2)
    store(office.civil, "3/erased", "good")
    office.begin(good("unused"))
    for name in "1/replaced", "1/small", "4/junk":
        store(office.tax, name, "bad")
    for name in "2/deleted", "3/erased":
        office.tax.delete_object("scans", name)
    office.civil.erase_groups("scans", ["3"])
    office.until = moment()
    office.kho("sweep", "--grace", "0s")
    assert raw_objects.examine(office.civil, "scans")[1] == set(), "the old chunks are gone"
    office.collect()
    assert office.undo(name="scans") == {"1/replaced": "reverted", "1/small": "reverted", "2/deleted": "undeleted",
                                         "4/junk": "deleted"}
    office.kho("sweep", "--grace", "0s")
    assert raw_objects.examine(office.civil, "scans") == (good("1/replaced 1/small 2/deleted"), set())
    office.undo(name="scans")
    assert office.counts == {"same": 4, "erased": 1}


def test_nothing_erased_or_expired_returns(office):
    office.kho("collection", "set", "people", "--retention", "30d", "--expiry", "on", "--yes")
    expires = int(time.time()) + 2
    office.civil.put("people", "session", "good", expires=expires)
    office.begin(good("1/a 2/a 3/a kept"))
    office.tax.delete_batch("people", ["1/a", "session"])
    office.civil.erase_groups("people", ["1", "2", "3"])
    spoil(office, "3/a kept")
    time.sleep(max(0, expires + 1 - time.time()))
    office.end()
    office.undo(writer=None)
    assert (office.people(), office.counts) == (good("kept"), {"erased": 3, "expired": 1, "reverted": 1})

    office.civil.put("people", "1/a", "good")  # A service has stored the erased value again.
    assert office.undo(writer=None, expect=PARTIAL)["1/a"] == "suppressed"


def test_a_reverted_record_gets_no_expiry_time_but_its_own(office):
    """Any other would delete the record although it was updated since, or the retention was extended."""
    office.kho("collection", "set", "people", "--retention", "30d", "--expiry", "on", "--yes")
    expires = int(time.time()) + 90 * DAY
    office.civil.put("people", "permit", "good", expires=expires)
    office.begin(good("name"))
    spoil(office, "name permit")
    office.end()
    office.undo()
    office.civil.update("people", "name", lambda _: "newer")
    assert [office.civil.stat("people", key).expires for key in ("name", "permit")] == [None, expires]


@pytest.mark.slow
def test_reverted_and_restored_records_keep_their_age(office):
    """They end when their originals would have, whatever the retention is by then, and also in a copy."""
    def expire(name, retention):
        office.kho("collection", "set", name, "--retention", "%ds" % retention, "--yes")
        office.kho("expire", name)
        return {json.loads(line)["key"] for line in office.kho("ls", name, "--json").out.splitlines()}

    office.kho("collection", "set", "people", "--retention", "30d", "--yes")
    office.civil.put_batch("people", good("reverted undeleted restored"))
    store(office.civil, "reverted", "good")
    store(office.civil, "restored", "good")
    outwait(office.civil.stat("people", "restored"))
    born = time.time()
    office.back_up()
    time.sleep(4)

    office.civil.put("people", "restored", "bad")
    store(office.civil, "restored", "bad")
    for name in "people", "scans":
        office.kho("restore", "backups", name, "restored", "--point", "1", *KEY_FILE, "--yes")
    office.since = moment()
    spoil(office, "reverted")
    office.tax.delete("people", "undeleted")
    store(office.tax, "reverted", "bad")
    office.end()
    assert office.undo() == {"reverted": "reverted", "undeleted": "undeleted"}
    assert office.undo(name="scans") == {"reverted": "reverted"}

    # The sweep writes the heads back, and the next undo brings back a value that was itself reverted.
    touched = office.civil.stat("scans", "reverted").version
    office.kho("sweep", "scans", "--grace", "0s")
    assert office.civil.stat("scans", "reverted").version > touched
    office.back_up()
    office.since = moment()
    spoil(office, "reverted")
    office.end()
    assert office.undo() == {"reverted": "reverted"}
    office.back_up()
    office.kho("restore", "backups", "people", "--as", "copy", *KEY_FILE, "--yes")

    for name in "people", "copy", "scans":
        assert {"reverted", "restored"} <= expire(name, time.time() - born + 600)
        assert expire(name, time.time() - born - 2) == set()


def test_no_record_returns_after_the_end_of_its_retention(office):
    restore = "restore", "backups", "people", "a", "--point", "1", *KEY_FILE, "--yes"
    office.begin(good("a"))
    office.tax.delete("people", "a")
    office.end()
    office.kho("collection", "set", "people", "--retention", "1s", "--yes")
    time.sleep(1)
    assert office.undo() == {"a": "expired"}
    assert "its retention or expiry time has passed" in office.kho(*restore, expect=1).text
    assert office.people() == {}
    office.kho("collection", "set", "people", "--retention", "30d", "--yes")
    office.kho(*restore)
    assert office.people() == good("a")


def paused_undo(office, keys):
    """Deletes the keys, and returns their undo, which is stopped just after its first writes."""
    office.begin(dict.fromkeys(keys, "good"))
    office.tax.delete_batch("people", keys)
    office.end()
    undo = office.cluster.kho_background(*office.words(), "--yes", "--deadline", "2m")
    while undo.running() and not any(office.civil.stat_batch("people", keys[::40])):
        undo.process.send_signal(signal.SIGCONT)
        time.sleep(0.01)
        undo.process.send_signal(signal.SIGSTOP)
    return undo


@pytest.mark.parametrize("number", (signal.SIGINT, signal.SIGKILL))
@pytest.mark.slow
def test_an_interrupted_undo_continues_in_little_memory(office, number):
    keys = ["%d/a" % number for number in range(6000)]
    undo = paused_undo(office, keys)
    undo.process.send_signal(number)
    undo.process.send_signal(signal.SIGCONT)
    result = undo.wait(expect=None)
    assert result.code != 0 and ("run the same command again" in result.text) == (number == signal.SIGINT)
    office.undo("--memory", "256K")
    assert office.counts.keys() == {"same", "undeleted"} and sum(office.counts.values()) == len(keys)
    assert office.people() == dict.fromkeys(keys, "good")


def test_writes_and_erasures_during_the_undo_prevail(office):
    keys = ["%d/a" % number for number in range(6000)]
    office.begin(dict.fromkeys(keys, "good"))
    office.tax.delete_batch("people", keys)
    office.end()
    # Without a mutation, this program only stops itself, just before its first writes.
    undo = Program(f"{BIN}/kho-mutated", "--dir", office.cluster.dir, *office.words(), "--yes", "--deadline", "2m",
                   environment={"KHO_STOP": "AFTER_ADMISSION"})
    assert os.waitid(os.P_PID, undo.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT).si_code == os.CLD_STOPPED
    erased, written = keys[::200], keys[1::20]
    office.civil.erase_groups("people", [key.split("/")[0] for key in erased])
    office.civil.put_batch("people", dict.fromkeys(written, "civil"))
    undo.process.send_signal(signal.SIGCONT)
    undo.wait()
    assert office.people() == dict.fromkeys(set(keys) - set(erased), "good") | dict.fromkeys(written, "civil")


@pytest.mark.parametrize("new_chain", (False, True))
@pytest.mark.slow
def test_purged_deletions_return_if_a_point_has_them(clusters, new_chain):
    clock = Clock()
    office = Office(clusters)
    office.begin(good("saved unsaved"))
    office.tax.delete("people", "saved")
    office.back_up()
    office.tax.delete("people", "unsaved")
    if new_chain:
        office.back_up("--full")
    office.end()
    if new_chain:
        office.back_up()
    # The recompaction removes the deleted values, which would keep their tombstones (R7).
    office.kho("erase", "people", "other", "--accept-absent", "--now", "--receipt", "receipts")
    await_replicas(office)
    wait_for("the receipt", lambda: office.kho("receipt", "advance", "receipts", "--now", expect=None).code == 0)
    office.cluster.stop(*"abc")
    clock.step(3 * DAY)
    office.cluster.start(*"abc")
    wait_for("the purge", lambda: office.kho("repair", "--json").json()["tombstones_purged"])
    assert "back it up first" in office.kho(*office.words(), "--plan", expect=None).text
    office.back_up()
    plan = office.kho("restore", "backups", "people", "--at", office.until, "--take-over", "--plan", *KEY_FILE,
                      expect=0 if new_chain else PARTIAL)
    assert ("so those records return" in plan.text) != new_chain
    if new_chain:
        assert office.undo() == {"saved": "undeleted", "unsaved": "undeleted"}
    else:
        assert office.undo(expect=PARTIAL) == {"saved": "undeleted"} and office.summary["deletions_lost"]
    assert office.kho("get", "people", "saved").out.strip() == b"good"


def test_it_refuses_what_it_cannot_undo(office):
    early = moment()
    office.begin(good("1/a"))
    spoil(office, "1/a")
    office.kho("hold", "add", "case", "people")
    office.end()
    office.undo(name=raw_objects.holds(office.cluster)["case"], expect=USAGE)
    office.kho(*office.words(), "--yes", "--certs", os.path.join(office.cluster.ca, "service", "tax"), expect=DENIED)
    for moving_end in (), ("--until", "2999-01-01"), ("--until", "0s"):
        office.kho("undo", "backups", "people", "--since", office.since, *moving_end, "--yes", expect=USAGE)
    office.kho(*(early if word == office.since else word for word in office.words()), "--yes", expect=NO_TARGET)
    office.kho("cluster", "fence", "--yes")
    office.undo(expect=USAGE)
    office.kho("cluster", "unfence", "--yes")
    office.back_up()
    office.kho("restore", "backups", "people", "--take-over", "--yes", "--key-file", "backup.keys")
    office.undo(expect=NO_TARGET)
    assert office.people() == {"1/a": "bad"}
