"""The guide's commands erase a person in a cluster and in its mirror, whether or not the mirror has
repeated the deletion. What was written after the erasure is kept."""

import glob
import os
import re

import pytest

from copies import check_equal, records, refused
from decoder import Decoder
from guide import blocks
from harness import BIN, Program, path, say, wait_for

pytestmark = [pytest.mark.unsanitized, pytest.mark.guard]

MARKER = re.compile(rb"marker-\w+")
SLOT, PROGRESS = 452, 224  # the statements of one shard in a receipt, and the last of them


def follow(heading, cluster, certs, **options):
    environment = {"PATH": BIN + os.pathsep + os.environ["PATH"], "KHO_CLUSTER": cluster.seeds(),
                   "KHO_CERTS": certs}
    commands = blocks("erasure.md", heading)[0]
    return Program("bash", "-ec", commands, environment=environment).wait(**options)


def mirror(main, spare):
    main.kho("mirror", "citizens", "--once", "--to", spare.seeds(), "--to-certs", spare.admin)


def complete(cluster, directory):
    wait_for("complete receipts in " + directory,
             lambda: cluster.kho("receipt", "check", directory, "--now", expect=None).code == 0)


def in_mirror(decoders):
    return set().union(*(decoder.search(MARKER) for decoder in decoders))


@pytest.fixture
def main(clusters):
    main = clusters.local(None, "main", service=False)
    os.symlink(main.ca, path("pki"))
    main.kho("collection", "create", "citizens", "--separator", "/")
    for key, value in ("001099012345/name", "a"), ("001099012345/tax", "b"), ("2/name", "c"), ("3/name", "d"):
        main.kho("put", "citizens", key, "marker-" + value)
    follow("Get the right to erase", main, main.admin)
    return main


@pytest.fixture
def spare(clusters, main):
    """A mirror of `main`."""
    spare = clusters.local(None, "spare", service=False)
    mirror(main, spare)
    return spare


def test_receipts_repeat_an_erasure_in_the_mirror(main, spare):
    decoders = [Decoder(spare.data(name), spare.key_file(name)) for name in spare.names]

    say("the mirror repeats one erasure, and is stopped during another")
    follow("Erase a person's records", main, "pki/service/dpo")
    main.kho("put", "citizens", "001099012345/tax", "marker-new")
    mirror(main, spare)
    assert "001099012345/name" not in records(spare, "citizens"), "the mirror has repeated the deletion"
    text = main.kho("erase", "citizens", "2/name", "--receipt", "receipts", "--certs", "pki/service/dpo").text
    assert re.search(r"--online .*--certs pki/service/dpo", text), "the next command is complete: " + text
    assert re.search(r"written before .* UTC", text), "the time names its zone: " + text
    text = main.kho("receipt", "check", "receipts", "--now", "--certs", "pki/service/dpo", expect=10).text
    assert "use --online" in text, "the officer learns what to do instead of --now: " + text
    complete(main, "receipts")
    follow("Follow a receipt until it is complete", main, "pki/service/dpo")
    assert "001099012345/tax" in follow("Verify a receipt offline", main, "none").text, "the keys are shown"
    assert in_mirror(decoders) == {b"marker-" + x for x in b"a b c d new".split()}, \
        "the mirror's disks have all"

    say("a receipt that only one node has signed could have any keys, and erases nothing")
    with open(glob.glob(path("receipts", "*"))[0], "rb") as file, open(path("forged"), "wb") as forged:
        original, others = file.read(), len(main.names) - 1
        forged.write(original[:-others * SLOT - PROGRESS] + bytes(others * SLOT + PROGRESS))
    refused(spare.kho("erase", "citizens", "--from-receipt", "forged", "--ca", "pki/ca.pem", "--receipt", "x",
                      "--json", expect=5), "ERECEIPT", "too few nodes have signed")

    say("one command erases both in the target")
    assert "a newer record of 1 key" in follow("Erase in a mirror", spare, spare.admin).text, "one is kept"
    complete(spare, "mirror-receipts")
    assert in_mirror(decoders) == {b"marker-d", b"marker-new"}, "only the live records are left"
    main.kho("put", "citizens", "2/name", "again")
    mirror(main, spare)
    check_equal(records(spare, "citizens"), records(main, "citizens"), "the mirror continues")

    say("the receipt of a repeated erasure is not repeated again")
    spare.kho("collection", "create", "copy", "--separator", "/")
    text = spare.kho("erase", "copy", "--from-receipt", "mirror-receipts", "--source", "citizens",
                     "--receipt", "x").text
    assert "repeats another erasure" in text, "the versions of a repeated erasure are not used: " + text


def test_unverified_name_of_a_dropped_collection_selects_nothing_unless_its_id_is_confirmed(main, spare):
    main.kho("collection", "create", "drafts")
    main.kho("erase", "drafts", "3/name", "--receipt", "drafts")
    main.kho("collection", "drop", "drafts", "--yes")
    text = main.kho("receipt", "check", "drafts", "--online", "--certs", "pki/service/dpo", expect=10).text
    assert "ask an admin" in text and "grant add" not in text, "the officer gets a remedy that works: " + text
    receipt, = main.kho("receipt", "check", "drafts", "--online", "--json", expect=None).json()["receipts"]
    assert (receipt["collection"], receipt["claimed_name"]) == (None, "drafts"), "no name: %s" % receipt
    text = main.kho("receipt", "check", "drafts", expect=None).text
    assert "in 'drafts'" not in text and "cannot be verified" in text, "the name is only a claim: " + text
    repeat = ("erase", "citizens", "--from-receipt", "drafts", "--source", "drafts", "--ca", "pki/ca.pem",
              "--receipt", "x")
    assert "--dropped" in spare.kho(*repeat, expect=2).text, "the warning names the remedy"
    assert "3/name" in records(spare, "citizens"), "nothing was deleted"
    spare.kho(*repeat, "--dropped", str(receipt["collection_id"]))
    assert "3/name" not in records(spare, "citizens"), "the confirmed receipt is used"


def test_group_is_also_erased_where_only_the_copy_has_its_keys(main, spare):
    """The receipt is still open when it is repeated."""
    main.kho("put", "citizens", "5/kept", "old")
    spare.kho("collection", "create", "copy", "--separator", "/")
    spare.kho("put", "copy", "5/name", "older")
    main.kho("erase", "citizens", "5", "/empty-group", "--group", "--receipt", "fifth")
    main.kho("put", "citizens", "5/kept", "new")
    spare.kho("put", "copy", "5/address", "newer")
    repeat = ("--from-receipt", "fifth", "--source", "citizens", "--ca", "pki/ca.pem", "--receipt", "x")
    spare.kho("erase", "copy", *repeat)
    assert set(records(spare, "copy")) == {"5/address"}, "only the newer record is left"
    assert "a newer record of 1 key" in main.kho("erase", "citizens", *repeat).text, \
        "no tombstone counts as kept"
    assert "5/kept" in records(main, "citizens"), "the original keeps its newer record"


def test_erasure_that_matches_nothing_does_not_claim_a_deletion(main):
    def erase(*args, **options):
        return " ".join(main.kho("erase", *args, "--receipt", "receipts", **options).text.split())

    assert "no record was deleted" in erase("citizens", "001099012354", "--group"), "a mistyped group"
    assert "If the keys had records" in erase("citizens", "001099012345"), "a group without --group"
    assert len(records(main, "citizens")) == 4, "nothing was deleted"
    assert "no record was deleted" not in erase("citizens", "001099012345", "--group"), "a group matches"
    main.kho("collection", "create", "plain")
    assert "Replace a whole collection" in erase("plain", "1", "--group", expect=2), "the remedy is named"


def test_uuid_that_contains_the_separator_does_not_select_the_group_before_it(main):
    main.kho("put", "citizens", "A/name", "unrelated")
    for uuid, groups in ("412f0000-0000-4000-8000-000000000000", 1), ("41300000-0000-4000-8000-000000000000", 2):
        receipt, = main.kho("erase", "citizens", uuid, "--group", "--receipt", "x",
                            "--json").json()["receipts"]
        assert (receipt["group_count"], receipt["key_count"]) == (groups, 0), "no other group: %s" % receipt
