"""A mirror ends up equal to its source although it and nodes of both clusters are killed. It refuses
what it does not own, and the runbook's failover and failback work.

Settings for --set: records=N (the size of the collection), kills=N (the rounds of kills).
"""

import random
import signal

import pytest

from copies import check_equal, collections, delete, jobs, load, records, refused
from harness import AGENT, Program, say, wait_for
import copies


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
    return main.kho_background("mirror", "people", *to(spare), *args)


def kill(program):
    assert program.running(), "the mirror has kept running"
    program.process.kill()
    program.wait(expect=-signal.SIGKILL)


def wait_until_equal(main, spare, what):
    expected = records(main, "people")
    assert expected, "the source can be read"
    wait_for(what, lambda: records(spare, "people") == expected, 60)


def test_the_source_itself_and_a_foreign_collection_are_refused(main, spare):
    refused(main.kho("mirror", "people", *to(main), "--json", expect=2), "EUSAGE", "another cluster")
    spare.kho("collection", "create", "people")
    refused(main.kho("mirror", "people", *to(spare), "--json", expect=6),
            "ECOLLECTIONEXISTS", "not a mirror")
    refused(spare.kho("mirror", "people", "--promote", "--json", expect=7),
            "ENOCOLLECTION", "no complete mirror")
    assert records(spare, "people") == {} and list(collections(spare)) == ["people"], \
        "the target is unchanged"
    spare.kho("collection", "drop", "people", "--yes")


@pytest.mark.guard
def test_the_copy_converges_although_the_mirror_and_nodes_are_killed(main, spare, opts):
    mirror = start_mirror(main, spare)
    wait_for("a collection in the target", lambda: collections(spare))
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
    assert list(collections(spare)) == ["people"], "no staging collection remains"
    copy = copies.settings(spare, "people")
    assert copy["separator"] == "/" and not copy["expiry"] and not copy["retention_s"], \
        "the copy expires nothing"
    for cluster, role in (main, "source"), (spare, "target"):
        wait_for("the lag in the status of the " + role, lambda: [
            job for job in jobs(cluster)["mirrors"] if (job["role"], job["filling"]) == (role, False)])
    assert "the remote copy of people" in main.kho("status", expect=None).text, \
        "kho status shows the lag"


def test_the_mirror_waits_for_a_target_that_is_down(main, spare, mirror):
    spare.kill("a", "b")
    delete(main, "people", range(10))
    spare.start("a", "b")
    wait_until_equal(main, spare, "the deletions arrive")


def test_a_second_mirror_and_a_promotion_are_refused_while_the_mirror_runs(main, spare, mirror):
    second = start_mirror(main, spare, "--json")
    promotion = spare.kho_background("mirror", "people", "--promote", "--json")
    refused(second.wait(expect=6), "EBUSY", "another mirror is running")
    refused(promotion.wait(expect=6), "EBUSY", "stop it first")
    assert mirror.running()


def test_the_mirror_follows_when_its_source_or_its_copy_is_replaced(main, spare, mirror):
    say("if the source is replaced, a new copy takes over the name")
    main.kho("collection", "create", "next", "--separator", "/")
    main.kho("collection", "set", "next", "--expiry", "on", "--retention", "5y")
    load(main, "next", range(100, 400), "replaced")
    main.kho("collection", "rename", "next", "people", "--take-over")
    wait_until_equal(main, spare, "the copy equals the new source")

    say("a copy that is dropped is made again, even if the source does not change")
    spare.kho("collection", "drop", "people", "--yes")
    wait_until_equal(main, spare, "the new copy equals the source")

    say("a collection that takes over the copy's name is left alone, and the copy misses nothing")
    spare.kho("collection", "create", "foreign", "--separator", "/")
    load(spare, "foreign", range(390, 400), "foreign")
    foreign, own = records(spare, "foreign"), "people.%d" % collections(spare)["people"]["id"]
    spare.kho("collection", "rename", "foreign", "people", "--take-over")
    for number in range(390, 400):
        delete(main, "people", [number])
    assert "not a mirror" in mirror.wait(expect=6).text, "the mirror says why it stops"
    check_equal(records(spare, "people"), foreign, "the foreign collection is unchanged")
    spare.kho("collection", "rename", own, "people", "--take-over")
    mirror = start_mirror(main, spare)
    wait_until_equal(main, spare, "the copy gets the deletions")


def test_takeover_failover_and_failback(main, spare, mirror):
    say("a mirror that has hung is replaced, and stops when it wakes")
    mirror.process.send_signal(signal.SIGSTOP)
    load(main, "people", range(5), "meanwhile")
    main.kho("mirror", "people", *to(spare), "--once", "--deadline", "1s")
    mirrored = records(main, "people")
    check_equal(records(spare, "people"), mirrored, "--once has caught up")
    mirror.process.send_signal(signal.SIGCONT)
    assert "taken over" in mirror.wait(expect=6).text, "the old mirror says why it stops"

    say("failover: the promotion needs only the target, and the old mirror cannot resume")
    main.kho("put", "people", "unmirrored", "lost")
    source_settings = copies.settings(main, "people")
    main.kill(*main.names)
    spare.kho("mirror", "people", "--promote")
    assert copies.settings(spare, "people") == source_settings, \
        "the promoted copy has the source's settings"
    assert jobs(spare)["mirrors"] == [], "the target no longer reports a lag"
    spare.kho("put", "people", "k/100", "changed", "--if-version", mirrored["k/100"][3])
    delete(spare, "people", range(101, 110))
    main.start(*main.names)
    refused(main.kho("mirror", "people", *to(spare), "--json", expect=6),
            "ECOLLECTIONEXISTS", "not a mirror")

    say("failback: the old source is replaced, and keeps its unmirrored write under another name")
    old = "people.%d" % collections(main)["people"]["id"]
    spare.kho("mirror", "people", *to(main), "--once", "--take-over")
    mirror = spare.kho_background("mirror", "people", *to(main))
    load(spare, "people", range(400, 420), "last")
    wait_for("the last writes arrive", lambda: "k/419" in records(main, "people"))
    mirror.stop()
    spare.kho("mirror", "people", *to(main), "--once")
    main.kho("mirror", "people", "--promote")
    check_equal(records(main, "people"), records(spare, "people"), "the main site has all records")
    assert copies.settings(main, "people") == source_settings, "the main site has its settings back"
    assert main.kho("get", old, "unmirrored").out == b"lost", "the unmirrored write can be recovered"
    spare.kho("mirror", "people", "--forget")
    assert jobs(spare)["mirrors"] == [], "the spare site no longer reports a lag"
    main.kho("put", "people", "home", "again")
    main.kho("mirror", "people", *to(spare), "--once", "--take-over")
    check_equal(records(spare, "people"), records(main, "people"), "the spare site is a mirror again")

    say("a promoted copy is audited even if the source is not")
    main.kho("collection", "set", "people", "--audit", "off")
    main.kho("mirror", "people", *to(spare), "--once")
    spare.kho("mirror", "people", "--promote")
    promoted = collections(spare)["people"]
    assert promoted["audit"], "the settings are safe: %s" % promoted
