"""A command that goes on without some records exits with 8, and a job says so in the status."""

import os
from types import SimpleNamespace

from copies import collections, confined, delete, fenced, forge_entry, load, promote, records
from harness import AGENT, Program, moment, path, say, wait_for
from identity_test import mirror
from raw_objects import connect
from restore_test import DIR, KEY, ca, erase, new, old  # noqa: F401 (fixtures)


def status(cluster):
    return cluster.kho("status", "--no-probe", "--json", expect=None).text


def test_live_records_that_an_entry_keeps_out_of_a_copy(old, new, ca):
    spare = new()
    erase(old, "k/9")
    old.back_up()
    client = connect(SimpleNamespace(seeds=lambda: old.node.address), old.certs("admin/lan")[1])
    forge_entry(client, "people", "k/1", client.stat("people", "k/1").version)
    assert "keeps 1 live record out" in old.kho("restore", DIR, "people", "--as", "copy", *KEY, expect=8).text
    old.kho("collection", "drop", "copy", "--permanent", "--yes")

    say("each run of the mirror says so, although only the first one meets the record")
    for _ in range(2):
        assert "keeps 1 record of people out" in mirror(old, spare, expect=8).text
    assert "k/1" not in records(spare, "people")
    assert "out of people" in promote(spare, old, "--accept-grants", "--plan", expect=8).text
    job = Program(AGENT, *old.words("mirror", "--to", spare.node.address, *confined(old, ca.issue("admin", "mirror"))))
    load(old, "people", [20], "new")
    wait_for("the job", lambda: "k/20" in records(spare, "people"))
    assert "keeps 1 record of people out" in job.stop().text
    assert "The mirror of people is incomplete (the ledger keeps" in status(old)

    say("the record is written again")
    old.kho("put", "people", "k/1", "again")
    mirror(old, spare)
    assert "is incomplete" not in status(old)
    promote(spare, old, "--accept-grants", "--plan")


def test_a_collection_without_a_backup_since_it_moved_or_replaced_another(old, new):
    spare = new()
    old.back_up()
    old.create("unmirrored")
    mirror(old, spare, "people")
    assert "unmirrored has no complete copy" in promote(spare, old, "--accept-grants", "--yes", expect=8).text
    assert collections(spare)["people"]["state"] == "live"
    spare.create("other")
    with fenced(old):
        spare.back_up("other", "--accept-new")
    assert "no backup since it moved" in new().kho("restore", DIR, *KEY, "--yes", expect=8).text

    old.restore("people", "--take-over")
    assert "no backup since it replaced" in old.kho("restore", DIR, "people", "--as", "copy", *KEY, expect=8).text
    old.restore("people", "--as", "chosen", "--point", "1")


def test_the_grants_that_a_restore_leaves_out_are_named(old):
    old.back_up()
    old.kho("grant", "rm", "tax", "people")
    old.restore("people", "--take-over")
    old.restore("people", "--as", "trial", "--point", "1")
    old.grant("tax", "people", "read")
    old.back_up("people")

    say("only the trash keeps the grants of a dropped collection")
    old.kho("collection", "drop", "people", "--yes")
    old.restore("people", "--point", "1")
    assert old.reads("people") == 0
    old.kho("collection", "drop", "people", "--permanent", "--yes")
    old.kho("trash", "empty", "--yes")
    for options in ("--plan",), ("--yes",):
        text = " ".join(old.kho("restore", DIR, "people", *KEY, *options, expect=8).text.split())
        assert "people does not get the saved grant to tax for 'work'" in text
    assert (old.reads("people"), len(records(old, "people"))) == (10, 10)


def test_records_whose_erasure_only_another_cluster_has_distrusted(old, new):
    old.back_up()
    erase(old, "k/1")
    old.back_up()
    other = new()
    other.restore()
    old.restore("people", "--take-over", "--distrust-erasures-after", "1")
    old.back_up()
    text = other.kho("restore", DIR, "people", "--as", "copy", *KEY, "--yes", expect=8).text
    assert "erasures of copy that this cluster still applies" in " ".join(text.split())
    assert "k/1" in records(old, "people").keys() - records(other, "copy").keys()


def test_deletions_that_no_point_has(old):
    old.back_up()
    delete(old, "people", [1])
    at = moment()

    # Without the key of the first point, the second one cannot continue its chain.
    os.rename(path(KEY[1]), path("first.keys"))
    old.kho("key", "add", KEY[1])
    old.back_up("--full", "--accept-new")
    with open(path(KEY[1]), "a") as keys, open(path("first.keys")) as first:
        keys.write(first.read())
    text = old.kho("restore", DIR, "people", "--at", at, "--as", "copy", *KEY, expect=8).text
    assert "has the deletions between the points 1 and 2" in text and "k/1" in records(old, "copy")


def test_csv_headers_that_a_job_may_not_read(old, new):
    spare = new()
    old.kho("import", "people", "-", "--format", "csv", stdin=b"id,name\n1,An\n")
    assert "were not backed up" in old.back_up(expect=8).text
    mirror(old, spare, who="service/backup", expect=8)
    for job in "backup", "mirror":
        assert "The %s of people is incomplete (the job needs the right 'read' on kho.imports" % job in status(old)

    old.grant("backup", "kho.imports", "read", "backup")
    old.back_up()
    mirror(old, spare, who="service/backup")
    assert "is incomplete" not in status(old)
