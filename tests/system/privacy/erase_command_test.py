"""The guide's commands erase a person, also in the trash. The ledger keeps the records from coming back with
old contents or an import, and what was written after the erasure is kept."""

import glob
import json
import os
import re

import pytest

from copies import records
from decoder import Decoder
from guide import blocks
from harness import BIN, Program, await_replicas, path, say, wait_for

pytestmark = pytest.mark.unsanitized

OFFICER = "--certs", "pki/service/dpo"
MARKER = re.compile(rb"marker-\w+")


def follow(heading, cluster, certs, **options):
    environment = {"PATH": BIN + os.pathsep + os.environ["PATH"], "KHO_CLUSTER": cluster.seeds(),
                   "KHO_CERTS": certs}
    commands = blocks("erasure.md", heading)[0]
    return Program("bash", "-ec", commands, environment=environment).wait(**options)


def complete(cluster, directory):
    await_replicas(cluster)
    wait_for("complete receipts in " + directory,
             lambda: cluster.kho("receipt", "advance", directory, "--now", expect=None).code == 0)


def on_disk(cluster):
    return set().union(*(Decoder(cluster.data(name), cluster.key_file(name)).search(MARKER)
                         for name in cluster.names))


def service(cluster, name, rights):
    cluster.kho("cert", "issue", "service", name, "--ca", "pki")
    cluster.kho("grant", "add", name, "citizens", rights, "--purpose", "test", "--until", "1d")
    return "--certs", "pki/service/" + name


def ledger_of(cluster):
    cluster.kho("cluster", "map", "--out", "map")
    with open(path("map"), "rb") as file:
        name, = re.findall(rb"kho\.erased\.[0-9a-f]{16}", file.read())
    return name.decode()


@pytest.fixture
def main(clusters):
    main = clusters.local(None, "main", service=False)
    os.symlink(main.ca, path("pki"))
    main.kho("collection", "create", "citizens", "--separator", "/")
    for key, value in ("001099012345/name", "a"), ("001099012345/tax", "b"), ("2/name", "c"), ("3/name", "d"):
        main.kho("put", "citizens", key, "marker-" + value)
    follow("Get the right to erase", main, main.admin)
    return main


def test_one_receipt_covers_the_collection_and_its_predecessor(main):
    main.kho("collection", "create", "next", "--copy-of", "citizens")
    main.kho("put", "next", "001099012345/name", "marker-e")
    main.kho("collection", "rename", "next", "citizens", "--take-over", "--yes")

    say("the officer follows the guide")
    text = follow("Erase a person's records", main, "pki/service/dpo").text
    assert "also:     1 copy of the collection" in text, "the trash is covered: " + text
    assert "excludes: legal holds, other clusters, and backup files" in text, "the limits are stated: " + text
    main.kho("put", "citizens", "001099012345/tax", "marker-new")
    text = main.kho("erase", "citizens", "2/name", "--receipt", "receipts", *OFFICER).text
    assert re.search(r"kho receipt advance .*--certs pki/service/dpo", text), "the next command is complete: " + text
    assert re.search(r"written before .* UTC", text), "the time names its zone: " + text
    text = main.kho("receipt", "advance", "receipts", "--now", *OFFICER, expect=10).text
    assert "omit --now" in text, "the officer learns what to do instead of --now: " + text
    complete(main, "receipts")
    follow("Follow a receipt until it is complete", main, "pki/service/dpo")
    assert "001099012345/tax" in follow("Verify a receipt offline", main, "none").text, "the keys are shown"
    assert on_disk(main) == {b"marker-d", b"marker-new"}, "no disk has an erased value"
    for name in glob.glob(path("receipts", "*")):
        with open(name, "rb") as file:
            assert b"erasure-requests" not in file.read(), "a receipt contains no grant"


def test_take_over_brings_back_no_older_value_and_keeps_a_new_registration(main):
    main.kho("collection", "create", "old", "--copy-of", "citizens")
    for key in "001099012345/other", "2/name", "3/name":
        main.kho("put", "old", key, "marker-old" + key[0])
    main.kho("erase", "citizens", "001099012345", "--group", "--receipt", "receipts", *OFFICER)
    main.kho("erase", "citizens", "2/name", "--receipt", "receipts", *OFFICER)
    for name in "citizens", "old":
        main.kho("put", name, "001099012345/name", "marker-new")

    say("the ledger outlives a rename")
    main.kho("collection", "rename", "citizens", "people")
    main.kho("collection", "rename", "old", "people", "--take-over")
    assert set(records(main, "people")) == {"001099012345/name", "3/name"}, "only the older values are gone"
    complete(main, "receipts")
    wait_for("the end of the recompactions",
             lambda: not any(node["stats"]["erasure_pending_bytes"] for node in main.status().values()))
    assert on_disk(main) == {b"marker-d", b"marker-old3", b"marker-new"}, "the nodes have recompacted their files"


def copy_with_erasures(main):
    """Copies `citizens` to `next`. One person and one record are erased between the export and the import,
    which ignores that, as another tool would."""
    main.kho("export", "citizens", "citizens.kho")
    main.kho("collection", "create", "next", "--copy-of", "citizens")
    main.kho("erase", "citizens", "001099012345", "--group", "--receipt", "receipts", *OFFICER)
    main.kho("erase", "citizens", "2/name", "--receipt", "receipts", *OFFICER)
    main.kho("import", "next", "citizens.kho", "--reinstate")


@pytest.mark.slow
@pytest.mark.parametrize("drops", [0, 1, 2], ids=["in use", "in the trash", "deleted"])
def test_a_copy_brings_back_nobody_who_was_erased_after_its_export(main, drops):
    copy_with_erasures(main)
    for words in [("collection", "drop", "citizens"), ("trash", "empty")][:drops]:
        main.kho(*words, "--yes")

    rename = "collection", "rename", "next", "citizens", "--yes", *["--take-over"] * (drops == 0)
    text = " ".join(main.kho(*rename, expect=2).text.split())
    assert "would bring back 3 records" in text and "erased key: 2/name" in text, text
    assert len(records(main, "next")) == 4, "the refusal has changed nothing"

    assert "removed 3 records" in main.kho(*rename, "--erase-again").text
    assert set(records(main, "citizens")) == {"3/name"}
    complete(main, "receipts")
    wait_for("the recompaction", lambda: on_disk(main) == {b"marker-d"})


def test_a_copy_does_not_replace_a_new_registration_with_the_erased_value(main):
    copy_with_erasures(main)
    main.kho("put", "citizens", "2/name", "marker-new")
    take_over = "collection", "rename", "next", "citizens", "--take-over", "--erase-again"
    for consent in (), ("--yes",):
        assert "other values for 1 key" in main.kho(*take_over, *consent, expect=2).text

    main.kho("put", "next", "2/name", "marker-new")
    assert "removed 2 records" in main.kho(*take_over).text
    assert set(records(main, "citizens")) == {"2/name", "3/name"}
    assert main.kho("get", "citizens", "2/name").out == b"marker-new"


def test_the_guide_finds_the_records_that_a_copy_has_brought_back(main):
    copy_with_erasures(main)
    main.kho("import", "citizens", "citizens.kho", "--reinstate")
    commands = blocks("erasure.md", "Check past erasures")[1]
    text = "".join(main.kho(*line.replace("people", "citizens").split()[1:]).text for line in commands.splitlines())
    assert sorted(re.findall(r"(\S+) was erased", text)) == ["001099012345/name", "001099012345/tax", "2/name"]


def test_an_erasure_takes_no_whole_row_for_a_key(main):
    main.kho("put", "citizens", "3 bis/name", "marker-e")
    erase = "erase", "citizens", "--receipt", "receipts", *OFFICER
    for words in ("2,Lan", "--group"), ("2 Lan", "--group"), ("2\n3", "--group"), ("2/name;Lan",):
        assert "several columns" in main.kho(*erase, *words, expect=2).text
    assert len(records(main, "citizens")) == 5

    say("a key may have a space")
    main.kho(*erase, "3 bis/name")
    main.kho(*erase, "3 bis", "--group", "--literal")
    main.kho(*erase, "--group", "--keys-from", "-", "--escaped", stdin=b"3 bis\n")
    assert set(records(main, "citizens")) == {"001099012345/name", "001099012345/tax", "2/name", "3/name"}


def test_a_list_with_a_mistyped_key_erases_nobody(main):
    composed, decomposed = "nguy\u1ec5n", "nguye\u0302\u0303n"
    for key in composed + "/name", decomposed + "-an/name", "0042":
        main.kho("put", "citizens", key, "marker-e")
    before = records(main, "citizens")

    def erase(*keys, group=("--group",), who=OFFICER, **options):
        return main.kho("erase", "citizens", "--receipt", "receipts", *group, *who, "--keys-from", "-",
                        stdin="\r\n".join(keys).encode(), **options).text

    for who in OFFICER, ():
        for key, reason in (("1099012345", "'1099012345' has no record, unlike '001099012345'"),
                            ("1.09901E+09", "a spreadsheet has rounded"),
                            (decomposed, "NFC"), (composed + "-an", "another Unicode form")):
            assert reason in " ".join(erase("2", key, "3", who=who, expect=2).split())
        assert "needs --group" in erase("2/name", "001099012345", group=(), who=who, expect=2)
    for key, reason in ("2 ", "ends with a space"), (decomposed, "another Unicode form"), ("1.09901E+09", "a spreadsheet"):
        assert reason in " ".join(erase("3", group=("--group", key), expect=2).split())
    assert records(main, "citizens") == before and not glob.glob(path("receipts", "*"))

    say("the right keys are erased, also repeatedly, and so is a person who is only in backups")
    erase("2", "77", group=("--group", "--accept-absent", decomposed + "-an"))
    for _ in range(2):
        erase(composed + "/name", "0042", group=())
    erase("1099012345", group=("--group", "--accept-absent", "--literal", decomposed))
    assert set(records(main, "citizens")) == {"001099012345/name", "001099012345/tax", "3/name"}


def test_import_leaves_out_erased_keys_unless_it_is_told_otherwise(main):
    rows = "".join(json.dumps({"id": key}) + "\n" for key in ("001099012345/new", "2/name", "4/name")).encode()
    with open(path("rows.jsonl"), "wb") as file:
        file.write(rows)

    def imported(*args, **options):
        return main.kho("import", "citizens", "rows.jsonl", *args, **options).text

    loader, blind = service(main, "loader", "write,list"), service(main, "blind", "write")
    main.kho("erase", "citizens", "001099012345", "2", "--group", "--receipt", "receipts", *OFFICER)
    assert "the right 'list'" in imported(*blind, expect=10), "an importer without `list` is refused"
    for flags in ("--plan",), ():
        assert re.findall(r"(\S+) is left out", imported(*loader, *flags, expect=8)) == ["001099012345/new", "2/name"]
    assert "left out 2 erased records" in imported(*loader, "--skip-erased"), "the importer is told"
    assert set(records(main, "citizens")) == {"3/name", "4/name"}, "no erased key is back"
    assert "warning" not in imported("--reinstate", *loader), "the option is a decision"
    assert len(records(main, "citizens")) == 4, "new records can be imported"


def test_ordinary_commands_refuse_the_ledger_and_a_new_feed_omits_erased_keys(main):
    main.kho("erase", "citizens", "2/name", "--receipt", "receipts", *OFFICER)
    reader, ledger = service(main, "late", "list"), ledger_of(main)
    text = main.kho("feed", "citizens", *reader).text
    assert "3/name" in text and "2/name" not in text, "the erased key is not published: " + text
    for command in (("put", ledger, "k", "v"), ("del", ledger, "k"), ("collection", "drop", ledger, "--yes"),
                    ("collection", "set", ledger, "--retention", "1d"), ("erase", ledger, "k", "--receipt", "x"),
                    ("grant", "add", "late", ledger, "write", "--purpose", "test", "--until", "1d")):
        assert "reserved" in main.kho(*command, expect=2).text, "%s is refused" % command[0]
    assert len(main.kho("ls", ledger, *reader).out.splitlines()) == 1, "`list` reads the one entry"
    main.kho("ls", ledger, *OFFICER, expect=10)


def test_dropped_collection_is_erased_under_its_name_and_is_unverified_once_it_is_gone(main):
    main.kho("collection", "drop", "citizens", "--yes")
    main.kho("erase", "citizens", "2/name", "--receipt", "receipts", *OFFICER)
    main.kho("collection", "undrop", "citizens")
    assert len(records(main, "citizens")) == 3, "the erased record stays away"

    main.kho("collection", "drop", "citizens", "--permanent", "--yes")
    text = main.kho("receipt", "advance", "receipts", *OFFICER, expect=10).text
    assert "ask an admin" in text and "grant add" not in text, "the officer gets a remedy that works: " + text
    receipt, = main.kho("receipt", "advance", "receipts", "--json", expect=None).json()["receipts"]
    assert (receipt["collection"], receipt["claimed_name"]) == (None, "citizens"), "no name: %s" % receipt
    text = main.kho("receipt", "verify", "receipts", expect=None).text
    assert "in 'citizens'" not in text and "cannot be verified" in text, "the name is only a claim: " + text


def test_an_erasure_of_nothing_gets_a_receipt_only_on_request(main):
    def erase(*args, **options):
        return " ".join(main.kho("erase", *args, "--receipt", "receipts", **options).text.split())

    for who in OFFICER, ():
        assert "absent group: 001099012354" in erase("citizens", "2", "001099012354", "--group", *who, expect=1)
        assert "absent key: 2/nmae" in erase("citizens", "2/name", "2/nmae", *who, expect=1)
        assert "add --group" in erase("citizens", "001099012345", "--literal", *who, expect=1)
    assert len(records(main, "citizens")) == 4 and not glob.glob(path("receipts", "*"))

    assert "no record was deleted" in erase("citizens", "001099012354", "--group", "--accept-absent")
    assert "no record was deleted" not in erase("citizens", "001099012345", "--group"), "a group matches"

    say("a tombstone or an entry suffices")
    erase("citizens", "001099012345", "--group", *OFFICER)
    erase("citizens", "001099012354", "--group")
    main.kho("collection", "create", "plain")
    assert "Replace a whole collection" in erase("plain", "1", "--group", expect=2), "the remedy is named"


def test_uuid_that_contains_the_separator_does_not_select_the_group_before_it(main):
    main.kho("put", "citizens", "A/name", "unrelated")
    for uuid, groups in ("412f0000-0000-4000-8000-000000000000", 1), ("41300000-0000-4000-8000-000000000000", 2):
        receipt, *strays = main.kho("erase", "citizens", uuid, "--group", "--accept-absent", "--receipt", "x",
                                    "--json").json()["receipts"]
        assert (receipt["group_count"], receipt["key_count"]) == (groups, 0), "no other group: %s" % receipt
        assert [(one["group_count"], one["key_count"]) for one in strays] == [(0, 1)] * (2 - groups)
    assert main.kho("get", "citizens", "A/name").out == b"unrelated"


def test_the_group_of_a_uuid_has_the_record_whose_bytes_contain_the_separator(main):
    uuid = "412f0000-0000-4000-8000-000000000000"  # Its bytes begin with "A/".
    for key in uuid, uuid + "/tax", "A/name":
        main.kho("put", "citizens", key, "good")

    say("a listing")
    listing = "ls", "citizens", "--group", uuid, "--keys", *service(main, "registry", "group")
    assert main.kho(*listing).out.decode().split() == [uuid + "/tax", uuid]
    assert main.kho(*listing, "--end", "A").out.decode().split() == [uuid + "/tax"]
    assert main.kho(*listing, "--start", "B").out == main.kho(*listing[:3], uuid[:-1] + "1").out == b""

    say("a search of the audit archive")
    main.kho("cert", "issue", "auditor", "inspector", "--ca", "pki")
    auditor = "--certs", "pki/auditor/inspector"
    main.kho("get", "citizens", uuid, "--escaped", *service(main, "tax", "read"))
    main.kho("get", "citizens", "A/name", *service(main, "police", "read"))

    def readers():
        main.kho("audit", "collect", "archive", *auditor)
        found = main.kho("audit", "who", "archive", "citizens", uuid, "--group", "--json", *auditor).json()
        return {one["service"] for one in found["accesses"]} & {"tax", "police"}

    assert readers() == {"tax"}

    say("a hold")
    assert main.kho("hold", "add", "appeal", "citizens", uuid, "--group", "--json").json()["records"] == 2
    main.kho("hold", "release", "appeal", "--yes")

    say("a restore")
    main.kho("backup", "create", "backup", "citizens", "--unencrypted")
    main.kho("put", "citizens", uuid, "bad")
    restore = "restore", "backup", "citizens", uuid, "--yes"
    assert "names a group and a record" in main.kho(*restore, "--group", expect=2).text
    main.kho(*restore, "--group", "--literal")
    main.kho(*restore, "--escaped")
    assert main.kho("get", "citizens", uuid).out == b"good"

    say("an erasure")
    main.kho("erase", "citizens", uuid, "--group", "--receipt", "receipts", *OFFICER)
    assert [main.kho("get", "citizens", key, expect=None).out for key in (uuid, uuid + "/tax", "A/name")] == [b"", b"", b"good"]
