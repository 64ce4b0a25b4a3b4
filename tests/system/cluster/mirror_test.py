"""A mirror ends up equal to its source although it and nodes of both clusters are killed. It refuses
what it does not own. The two clusters have different CAs; failover_test.py has the policy.

Settings for --set: records=N (the size of the collection), kills=N (the rounds of kills).
"""

import random
import signal
import time

import pytest

from copies import check_equal, collections, delete, jobs, load, promote, records, refused
from harness import AGENT, PROBE, Program, say, wait_for
import copies

PROMOTE = "--no-rules", "--yes"


@pytest.fixture
def opts(settings):
    return settings(records=2000, kills=2)


@pytest.fixture
def main(clusters, opts):
    """The source cluster, with the collection `people`."""
    main = clusters.local(None, "main")
    main.kho("collection", "create", "people", "--separator", "/")
    main.kho("collection", "set", "people", "--expiry", "on", "--retention", "5y")
    load(main, "people", range(opts.records), "first")
    main.kho("put", "people", "permit", "granted", "--expires", "30d")
    return main


@pytest.fixture
def spare(clusters):
    """The empty target cluster."""
    return clusters.local(None, "spare")


@pytest.fixture
def mirror(main, spare):
    """A mirror that runs in kho-agent and has caught up."""
    mirror = Program(AGENT, "mirror", "people", "--dir", main.dir, *to(spare))
    wait_until_equal(main, spare, "the copy equals the source")
    return mirror


def to(cluster):
    return "--to", cluster.seeds(), "--to-certs", cluster.admin


def start_mirror(main, spare, *args):
    return main.agent("mirror", "people", *to(spare), *args)


def kill(program):
    assert program.running(), "the mirror has kept running"
    program.process.kill()
    program.wait(expect=-signal.SIGKILL)


def wait_until_equal(main, spare, what):
    expected = records(main, "people")
    assert expected, "the source can be read"
    wait_for(what, lambda: records(spare, "people") == expected, 60)


def test_the_source_itself_and_a_foreign_collection_are_refused(main, spare):
    refused(main.agent("mirror", "people", *to(main), "--json").wait(expect=2), "EUSAGE", "another cluster")
    spare.kho("collection", "create", "people")
    refused(main.agent("mirror", "people", *to(spare), "--json").wait(expect=6),
            "ECOLLECTIONEXISTS", "not a mirror")
    refused(spare.kho("mirror", "promote", "people", "--json", expect=7),
            "ENOCOLLECTION", "no complete mirror")
    assert records(spare, "people") == {} and list(collections(spare)) == ["people"], \
        "the target is unchanged"
    spare.kho("collection", "drop", "people", "--yes")


def test_the_copy_converges_although_the_mirror_and_nodes_are_killed(main, spare, opts):
    mirror = start_mirror(main, spare)
    wait_for("the mirror's state", lambda: "kho.mirror" in spare.kho("cluster", "map", "--json").text)
    for number in range(opts.kills):
        kill(mirror)
        mirror = start_mirror(main, spare)
        victims = [(cluster, random.choice(cluster.names)) for cluster in (main, spare)]
        first = random.randrange(opts.records)
        load(main, "people", range(first, first + 500), "before %d" % number)
        for cluster, name in victims:
            cluster.kill(name)
        load(main, "people", range(first + 250, first + 750), "after %d" % number)
        delete(main, "people", range(first + 200, first + 300))
        for cluster, name in victims:
            cluster.start(name)
    wait_until_equal(main, spare, "the copy equals the source")
    assert "kho.mirror." not in spare.kho("cluster", "map", "--json").text, "no staging collection remains"
    copy = copies.settings(spare, "people")
    assert copy == {**copies.settings(main, "people"), "state": "mirrored"}, "the copy has the settings"
    for cluster, role in (main, "source"), (spare, "target"):
        wait_for("the lag in the status of the " + role, lambda: [
            job for job in jobs(cluster)["mirrors"] if (job["role"], job["filling"]) == (role, False)])
    assert "the remote copy of people" in main.kho(*PROBE, expect=None).text, \
        "kho status shows the lag"


@pytest.mark.slow
def test_the_mirror_waits_for_a_target_that_is_down(main, spare, mirror):
    spare.kill("a", "b")
    delete(main, "people", range(10))
    spare.start("a", "b")
    wait_until_equal(main, spare, "the deletions arrive")


@pytest.mark.slow
def test_a_second_mirror_and_a_promotion_are_refused_while_the_mirror_runs(main, spare, mirror):
    second = start_mirror(main, spare, "--json")
    promotion = spare.kho_background("mirror", "promote", "people", "--json")
    refused(second.wait(expect=6), "EBUSY", "another mirror is running")
    refused(promotion.wait(expect=6), "EBUSY", "stop it first")
    assert mirror.running()


@pytest.mark.slow
def test_the_mirror_follows_when_its_source_or_its_copy_is_replaced(main, spare, mirror):
    say("if the source is replaced, a new copy takes over the name")
    main.kho("collection", "create", "next", "--copy-of", "people")
    main.kho("collection", "set", "next", "--expiry", "on", "--retention", "5y")
    load(main, "next", range(100, 400), "replaced")
    main.kho("collection", "rename", "next", "people", "--take-over")
    wait_until_equal(main, spare, "the copy equals the new source")

    say("a copy that is dropped is made again, even if the source does not change")
    spare.kho("collection", "drop", "people", "--yes")
    wait_until_equal(main, spare, "the new copy equals the source")

    say("a collection that takes over the copy's name is left alone, and the copy misses nothing")
    spare.kho("collection", "create", "foreign", "--copy-of", "people")
    load(spare, "foreign", range(390, 400), "foreign")
    foreign, own = records(spare, "foreign"), "kho.trash.%d" % collections(spare)["people"]["id"]
    spare.kho("collection", "rename", "foreign", "people", "--take-over")
    for number in range(390, 400):
        delete(main, "people", [number])
    assert "not a mirror" in mirror.wait(expect=6).text, "the mirror says why it stops"
    check_equal(records(spare, "people"), foreign, "the foreign collection is unchanged")
    spare.kho("collection", "undrop", own, "--take-over")
    mirror = start_mirror(main, spare)
    wait_until_equal(main, spare, "the copy gets the deletions")


@pytest.mark.slow
def test_takeover_failover_and_failback(main, spare, mirror):
    say("a mirror that has hung is replaced, and stops when it wakes")
    mirror.process.send_signal(signal.SIGSTOP)
    load(main, "people", range(5), "meanwhile")
    main.kho("mirror", "sync", "people", *to(spare), "--deadline", "1s")
    mirrored = records(main, "people")
    check_equal(records(spare, "people"), mirrored, "the mirror has caught up")
    mirror.process.send_signal(signal.SIGCONT)
    assert "taken over" in mirror.wait(expect=6).text, "the old mirror says why it stops"

    say("failover: the promotion needs only the target, and the old mirror cannot resume")
    main.kho("put", "people", "unmirrored", "lost")
    source_settings = copies.settings(main, "people")
    main.kill(*main.names)
    refused(spare.kho("mirror", "promote", "--yes", "--json", expect=None), "EUNSIGNED", "--no-rules")
    refused(spare.kho("mirror", "promote", *PROMOTE, "--json", expect=2), "EUSAGE", "if it is lost, add --accept-lost-source")
    spare.kho("mirror", "promote", "people", *PROMOTE, "--accept-lost-source")
    assert copies.settings(spare, "people") == source_settings, \
        "the promoted copy has the source's settings"
    assert jobs(spare)["mirrors"] == [], "the target no longer reports a lag"
    spare.kho("put", "people", "k/100", "changed", "--if-version", mirrored["k/100"][3])
    delete(spare, "people", range(101, 110))
    main.start(*main.names)
    refused(start_mirror(main, spare, "--json").wait(expect=6), "ECOLLECTIONEXISTS", "was promoted")
    refused(main.kho("mirror", "sync", "people", *to(spare), "--take-over", "--json", expect=6),
            "ECOLLECTIONEXISTS", "was promoted")

    say("failback: the old source is replaced, and keeps its unmirrored write in the trash")
    old = "kho.trash.%d" % collections(main)["people"]["id"]
    main.kho("cluster", "fence", "people", "--yes")
    spare.kho("mirror", "sync", "people", *to(main), "--take-over")
    mirror = spare.agent("mirror", "people", *to(main))
    load(spare, "people", range(400, 420), "last")
    wait_for("the last writes arrive", lambda: "k/419" in records(main, "people"))
    mirror.stop()
    spare.kho("cluster", "fence", "people", "--yes")
    spare.kho("mirror", "sync", "people", *to(main))
    main.kho("mirror", "promote", "people", *PROMOTE)
    check_equal(records(main, "people"), records(spare, "people"), "the main site has all records")
    assert copies.settings(main, "people") == source_settings, "the main site has its settings back"
    assert main.kho("get", old, "unmirrored").out == b"lost", "the unmirrored write can be recovered"
    spare.kho("mirror", "forget", "people")
    assert jobs(spare)["mirrors"] == [], "the spare site no longer reports a lag"
    main.kho("put", "people", "home", "again")
    main.kho("mirror", "sync", "people", *to(spare), "--take-over")
    check_equal(records(spare, "people"), records(main, "people"), "the spare site is a mirror again")


@pytest.mark.slow
def test_a_replaced_collection_of_the_old_source_cannot_take_over_the_promoted_one(main, spare):
    main.kho("collection", "create", "notes")
    main.kho("mirror", "sync", "notes", *to(spare))
    promote(spare, main, "notes", *PROMOTE)
    spare.kho("put", "notes", "late", "only in the spare site")

    main.kho("collection", "create", "restored", "--copy-of", "notes")
    main.kho("put", "restored", "early", "only in the main site")
    main.kho("collection", "rename", "restored", "notes", "--take-over", "--yes")
    refused(main.kho("mirror", "sync", "notes", *to(spare), "--take-over", "--json", expect=6),
            "ECOLLECTIONEXISTS", "is not fenced")
    assert spare.kho("get", "notes", "late").out == b"only in the spare site"

    say("after a failback, the same command makes the spare site a mirror again")
    main.kho("cluster", "fence", "notes", "--yes")
    spare.kho("mirror", "sync", "notes", *to(main), "--take-over")
    spare.kho("cluster", "fence", "notes", "--yes")
    spare.kho("mirror", "sync", "notes", *to(main))
    main.kho("mirror", "promote", "notes", *PROMOTE)
    main.kho("mirror", "sync", "notes", *to(spare), "--take-over")
    assert collections(spare)["notes"]["state"] == "mirrored"
    assert main.kho("get", "notes", "late").out == b"only in the spare site"


def test_a_drill_cannot_take_over_the_site_that_is_in_service(clusters):
    main, spare = clusters.loopback("a"), clusters.loopback("b")
    spare.kho("collection", "drop", "records", "--permanent", "--yes")
    main.kho("put", "records", "early", "mirrored")
    main.kho("mirror", "sync", "records", "--to", spare.cluster)
    promote(spare, main, *PROMOTE)

    say("the main site has had no write since the drill, so only a fence could tell that from a failover")
    swapped = "mirror", "sync", "records", "--to", main.cluster, "--take-over"
    refused(spare.kho(*swapped, "--json", expect=6), "ECOLLECTIONEXISTS", "may be in service")
    main.kho("put", "records", "later", "still writable")

    main.kho("cluster", "fence", "records", "--yes")
    spare.kho(*swapped)
    main.grant("application", "records", "list")  # The take-over has removed the grant that the copy lacked.
    assert set(records(main, "records")) == {"early"}

    say("the guide's commands take the take-over back")
    main.kho("collection", "undrop", "records", "--take-over", "--yes")
    promote(main, spare, "records", *PROMOTE)
    assert collections(main)["records"]["state"] == "live"
    assert set(records(main, "records")) == {"early", "later"}


@pytest.mark.slow
def test_one_mirror_follows_new_renamed_dropped_and_returning_collections(main, spare):
    def wait_for_copies(*names):
        def equal():
            found = {name: row["state"] for name, row in collections(spare).items() if "kho." not in name}
            return found == dict.fromkeys(names, "mirrored") and all(
                records(spare, name) == records(main, name) for name in names)
        wait_for("the copies %s" % (names,), equal, 60)

    mirror = main.agent("mirror", *to(spare))
    main.kho("collection", "create", "orders", "--copy-of", "people")
    load(main, "orders", range(7), "order")
    wait_for_copies("people", "orders")
    ids = {name: row["id"] for name, row in collections(spare).items()}

    say("a rename needs no new copy, even if two relatives swap their names while the mirror is stopped")
    mirror.stop()
    for old, new in ("people", "swapping"), ("orders", "people"), ("swapping", "orders"):
        main.kho("collection", "rename", old, new)
    main.kho("mirror", "sync", *to(spare))
    wait_for_copies("people", "orders")
    assert collections(spare)["people"]["id"] == ids["orders"]

    say("a mirror of one name keeps following its collection")
    main.kho("mirror", "sync", "people", *to(spare))
    main.kho("collection", "rename", "people", "sales")
    load(main, "sales", range(5, 9), "renamed")
    main.kho("mirror", "sync", "people", *to(spare))
    wait_for_copies("sales", "orders")

    say("a drop moves the copy to the trash, and an undrop brings a copy back")
    mirror = main.agent("mirror", *to(spare))
    main.kho("collection", "drop", "sales", "--yes")
    wait_for_copies("orders")
    assert len(records(spare, "kho.trash.%d" % ids["orders"])) == 9
    main.kho("collection", "undrop", "sales")
    wait_for_copies("sales", "orders")
    mirror.stop()


@pytest.mark.slow
def test_a_reinstalled_source_neither_drops_nor_replaces_the_copies(clusters, main, spare):
    main.kho("mirror", "sync", *to(spare))
    empty = clusters.local(None, "empty")
    empty.kho("mirror", "sync", *to(spare), expect=7)
    empty.kho("collection", "create", "people")
    refused(empty.kho("mirror", "sync", *to(spare), "--json", expect=6), "ECOLLECTIONEXISTS", "(0 records) is unrelated")
    assert "is empty" in empty.kho("mirror", "sync", *to(spare), "--take-over", "--same-people", "people", expect=6).text
    check_equal(records(spare, "people"), records(main, "people"), "the copy is unchanged")


@pytest.mark.slow
def test_a_collection_that_fails_does_not_hold_up_the_others(main, spare):
    main.kho("collection", "create", "secret")
    main.grant("mirror", "people", "list")
    main.kho("collection", "set", "people", "--quota", "1K", "--yes")
    result = main.kho("mirror", "sync", "secret", "people", *to(spare), "--json",
                      "--certs", main.issue("service", "mirror"), expect=10)
    refused(result, "EDENIED", "secret")
    check_equal(records(spare, "people"), records(main, "people"), "a copy may exceed its quota")
    assert "secret" not in collections(spare)


@pytest.mark.slow
def test_an_idle_mirror_adds_nothing_to_the_audit_logs(main, spare, mirror):
    def entries():
        return [node["stats"]["audit_entries"] for cluster in (main, spare) for node in cluster.status().values()]

    time.sleep(3)  # the feed repeats the changes of the last moments
    before = entries()
    time.sleep(6)
    # Each status counts the records of the one collection, which adds an entry.
    assert entries() == [count + 1 for count in before] and mirror.running()


@pytest.mark.slow
def test_many_shards_get_joined_pages_from_a_mirror_and_a_hold(main, clusters):
    wide = clusters.local(None, "wide", shards=12)
    for tag in "in disk order", "in a later round":
        lines = "".join('{"id":%d,"tag":"%s"}\n' % (number, tag) for number in range(20000))
        main.kho("import", "people", "-", "--format", "jsonl", "--no-compare", stdin=lines.encode())
        main.kho("del", "people", str(len(tag)))
        main.kho("mirror", "sync", "people", *to(wide), within=120)
        check_equal(records(wide, "people"), records(main, "people"), "the copy equals the source")
    wide.kho("import", "own", "-", "--format", "jsonl", "--create", stdin=lines.encode())
    assert wide.kho("hold", "add", "case", "own", "--json", within=120).json()["records"] == 20000
