"""What an admin tries in a mirror's target neither leaves the copy incomplete nor locks the mirror out."""

import glob
import json
import os

import pytest

from copies import collections, confined, promote, records, refused
from harness import AGENT, BIN, Program, path, say, wait_for
from identity_test import back_up, fill, mirror, refusal, values
from preloading import clock_ahead
from restore_test import DIR, KEY, ca, new  # noqa: F401 (fixtures)

KEYS = "p1", "p2", "p3"


def erase_only_in_the_target(main, spare, *keys):
    """The admin promotes the copy and drops it again, instead of failing back."""
    mirror(main, spare)
    promote(spare, main, "--accept-grants", "--yes")
    fill(spare, "cases", "test", ["made-up"])
    spare.kho("erase", "cases", "made-up", *keys, "--receipt", "receipts")
    spare.kho("collection", "drop", "cases", "--yes")


def refused_mirror(main, spare, *words):
    text = " ".join(mirror(main, spare, *words, expect=6).text.split())
    assert "cases" not in collections(spare)
    return text


def test_a_secured_source_is_not_copied_to_an_insecure_target(clusters):
    """A local cluster supplies its own certificate, so the target is tried without one."""
    main, spare = clusters.local(service=False), clusters.loopback("a", secure=False)
    spare.kho("collection", "drop", "records", "--permanent", "--yes")
    text = main.kho("mirror", "sync", "--to", spare.cluster, expect=2).text
    assert "the source is secured but the target is not" in text and collections(spare) == {}


def test_a_target_that_has_erased_only_its_own_records_does_not_stop_the_mirror(new):
    main, spare = new(), new()
    fill(main, "cases", "real")
    erase_only_in_the_target(main, spare)
    mirror(main, spare)
    assert values(spare, "cases") == ["real", "real"]


@pytest.mark.slow
def test_the_mirror_refuses_a_copy_that_would_lack_what_only_the_target_has_erased(new):
    main, spare = new(), new()
    fill(main, "cases", "real", KEYS)
    erase_only_in_the_target(main, spare, "p1", "p2")
    for words in (), (), ("--take-over",):
        assert "would lack or revive 2 records" in refused_mirror(main, spare, *words)
    refused(mirror(main, spare, "--json", expect=6), "ENOTDELETED", "this key of cases: p2")

    say("one erasure was real")
    main.kho("erase", "cases", "p1", "--receipt", "receipts-main")
    assert "would lack or revive 1 record " in refused_mirror(main, spare)

    say("the other was not")
    fill(main, "cases", "real", ["p2"])
    assert "this key of cases: p2" in refused_mirror(main, spare), "a nightly load may have stored it"
    mirror(main, spare, "--reinstate")
    assert values(spare, "cases", KEYS) == ["", "real", "real"]


def test_the_source_reports_a_lapsed_mirror_instead_of_a_promotion_that_was_dropped(new):
    main, spare = new(), new()
    fill(main, "cases", "real")
    mirror(main, spare)
    promote(spare, main, "--accept-grants", "--yes")
    spare.kho("erase", "cases", "p1", "--receipt", "receipts")
    mirror(main, spare, expect=6)
    assert "site_outdated" in main.kho("status", "--json", expect=8).text

    spare.kho("collection", "drop", "cases", "--yes")
    refused_mirror(main, spare)
    status = main.kho("status", "--json", expect=8, environment=clock_ahead(seconds=600)).text
    assert "site_outdated" not in status and "mirror_lapsed" in status


def test_erasures_and_holds_reach_the_target_while_the_copy_is_refused(new):
    main, spare = new(), new()
    fill(main, "cases", "real", KEYS)
    erase_only_in_the_target(main, spare, "p1")
    main.kho("erase", "cases", "p2", "--receipt", "receipts-main")
    main.kho("hold", "add", "appeal", "cases", "p3")
    refused_mirror(main, spare)

    assert "appeal" in spare.kho("hold", "ls").text
    spare.kho("collection", "undrop", "cases")
    assert values(spare, "cases", KEYS) == ["", "", "real"]


@pytest.mark.slow
def test_a_restore_in_the_source_does_not_let_the_erasure_of_the_target_return(new):
    main, spare = new(), new()
    fill(main, "cases", "real", KEYS)
    back_up(main)
    erase_only_in_the_target(main, spare, "p1")
    fill(main, "cases", "real", ["p1"])
    mirror(main, spare, "--reinstate")

    say("the source has learnt the erasure, so its restore leaves the old version out")
    main.restore("cases", "--point", "1", "--take-over")
    main.kho("erase", "cases", "p2", "--receipt", "receipts-main")
    mirror(main, spare)
    assert values(main, "cases", KEYS) == values(spare, "cases", KEYS) == ["", "", "real"]

    fill(main, "cases", "again", ["p1"])
    mirror(main, spare)
    assert values(spare, "cases", KEYS) == ["again", "", "real"]


def test_a_failback_waits_for_an_erasure_that_the_mirror_has_missed_even_in_a_restored_copy(new):
    main, spare = new(), new()
    fill(main, "cases", "real")
    mirror(main, spare)
    main.kho("erase", "cases", "p1", "--receipt", "receipts")
    main.kho("cluster", "fence", "--yes")
    promote(spare, main, "--accept-grants", "--yes")
    back_up(spare)
    spare.restore("cases", "--as", "monday")

    assert "this key of cases: p1" in mirror(spare, main, "--take-over", expect=6).text
    spare.kho("erase", "cases", "p1", "--receipt", "receipts-spare")
    mirror(spare, main, "--take-over")
    assert values(main, "cases") == values(main, "monday") == values(spare, "monday") == ["", "real"]


@pytest.mark.slow
def test_a_refused_job_mirrors_the_other_collections_and_resumes_by_itself(new, ca):
    main, spare = new(), new()
    fill(main, "cases", "real")
    erase_only_in_the_target(main, spare, "p1")
    fill(main, "cars", "car")
    job = Program(AGENT, "mirror", "--cluster", main.node.address, *main.certs("admin/lan"),
                  "--to", spare.node.address, *confined(main, ca.issue("admin", "mirror")))
    wait_for("the other copy", lambda: values(spare, "cars") == ["car", "car"])
    assert "cases" not in collections(spare)
    wait_for("the status", lambda: "cases is incomplete (the copy is refused" in main.kho("status", "--json", expect=None).text)

    say("the copy of a hold does not end the refusal")
    main.kho("hold", "add", "appeal", "cases", "p2")
    wait_for("the hold", lambda: "held" in spare.kho("hold", "ls").text)
    main.kho("hold", "release", "appeal", "--yes")
    main.kho("erase", "cases", "p1", "--receipt", "receipts-main")
    wait_for("the refused copy", lambda: values(spare, "cases") == ["", "real"])
    log = job.stop().text
    assert "cases: the mirror has resumed" not in log[:log.rindex("cases: waiting after an error")]
    assert log.count("cases: waiting after an error") == 1


def test_an_object_that_the_target_has_erased_is_mirrored_once_it_is_written_again(new):
    main, spare = new(), new()
    with open(path("scan"), "wb") as file:
        file.write(bytes(range(256)) * 12000)
    main.kho("collection", "create", "cases", "--objects")
    main.kho("put", "cases", "p1", "@scan")
    mirror(main, spare)
    promote(spare, main, "--accept-grants", "--yes")
    spare.kho("erase", "cases", "p1", "--receipt", "receipts")
    spare.kho("collection", "drop", "cases", "--yes")
    assert "would lack or revive 1 object " in refused_mirror(main, spare)

    main.kho("put", "cases", "p1", "@scan")
    mirror(main, spare, "--reinstate")
    assert spare.kho("get", "cases", "p1").out == bytes(range(256)) * 12000


@pytest.mark.slow
@pytest.mark.parametrize("words", (("cases", "--as", "trial"), ("cars",), ()))
def test_a_restore_in_the_target_does_not_revoke_the_key_of_the_mirror(new, words):
    main, spare = new(), new()
    fill(main, "cars", "car")
    main.kho("cert", "revoke", *glob.glob(path("pki/issued/admin.minh.*.pem")))
    back_up(main)
    fill(main, "cases", "real")
    to = "cases", "--to", spare.node.address, "--to-certs", spare.certs("admin/minh")[1]
    main.kho("mirror", "sync", *to)
    if words != ("cars",):  # Otherwise the backup is older than the mirrored collection.
        back_up(main)

    assert "lock the mirror out" in refusal(spare, *words)
    spare.kho("restore", DIR, *words, *KEY, "--plan", expect=2)
    main.kho("mirror", "sync", *to)

    say("the source can still try its backup, and so can the target after a failover")
    main.restore("cars", "--as", "trial")
    promote(spare, main, "cases", "--accept-grants", "--yes")
    spare.restore(*words)
    assert values(spare, "trial" if "trial" in words else "cars") != ["", ""]


def test_a_restore_in_a_target_without_copies_does_not_revoke_the_key_of_the_mirror_either(new):
    main, spare = new(), new()
    fill(main, "cases", "real")
    key = spare.certs("admin/minh")[1]
    main.kho("mirror", "sync", "--to", spare.node.address, *confined(main, key))
    back_up(main)
    spare.kho("collection", "drop", "cases", "--yes")
    assert "would lock the mirror out" in refusal(spare, "cases")

    say("the mirror has ended")
    spare.kho("cert", "revoke", key)
    spare.restore("cases")
    assert values(spare, "cases") == ["real", "real"]


@pytest.mark.slow
@pytest.mark.parametrize("way, erases", (("release", True), ("reinstate", True), ("release", False)))
def test_a_failback_brings_back_no_released_hold(new, way, erases):
    def holds():
        return [row["case"] for row in main.kho("hold", "ls", "--json").json()["holds"]]

    main, spare = new(), new()
    fill(main, "cases", "real")
    main.kho("hold", "add", "closed", "cases", "p1")
    main.kho("hold", "add", "open", "cases", "p2")
    main.kho("del", "cases", "p1")
    mirror(main, spare)

    say("the failover loses the release and the erasure")
    main.kho("hold", "release", "closed", "--yes")
    if erases:
        main.kho("erase", "cases", "p1", "--receipt", "receipts")
    promote(spare, main, "--accept-grants", "--accept-lost-source", "--yes")
    main.kho("cluster", "fence", "--yes")
    for words in ("--take-over",), ():
        assert "has released the hold" in mirror(spare, main, *words, expect=8).text
        assert (holds(), values(main, "cases")) == (["open"], ["", "real"])

    if way == "release":
        spare.kho("hold", "release", "closed", "--yes")
        mirror(spare, main)
    else:
        assert "has released the hold" in mirror(spare, main, "--reinstate", expect=8).text
    assert holds() == ["open"]


def is_revoked(cluster, who):
    return "ECERTREVOKED" in cluster.kho("collection", "ls", "--json", who=who, expect=None).text


@pytest.mark.slow
def test_the_status_says_that_a_mirror_lacks_a_grant(new, ca):
    main, spare = new(), new()
    fill(main, "cases", "real")
    main.kho("status")  # This creates kho.health.
    main.grant("backup", "kho.health", "write", "mirror")
    own = ca.issue("admin", "mirror-link")
    main.kho("cert", "revoke", own)
    job = Program(AGENT, "mirror", "cases", "--cluster", main.node.address, *main.certs("service/backup"),
                  "--to", spare.node.address, "--to-certs", own)

    def status():
        return " ".join(main.kho("status", expect=None).text.split())
    wait_for("the status to name the cause", lambda: "lacks a grant" in status())
    assert "being copied" not in status()

    main.grant("backup", "cases", "list", "mirror")
    wait_for("the copy", lambda: "lacks a grant" not in status() and "cases" in collections(spare))
    job.stop()


def test_the_target_gets_all_revocations_but_those_of_the_keys_of_mirrors(new, ca):
    main, spare = new(), new()
    fill(main, "cases", "real")
    main.kho("status")  # This creates kho.health.
    main.grant("backup", "cases", "list", "mirror")
    main.grant("backup", "kho.health", "write", "mirror")
    own, standby = ca.issue("admin", "link"), ca.issue("admin", "mirror-standby")
    words = "mirror", "--cluster", main.node.address, *main.certs("service/backup"), "--to", spare.node.address, "--to-certs", own
    assert "the source accepts the key of the admin link too" in Program(AGENT, *words).wait(expect=2).text
    assert "cases" not in collections(spare)

    main.kho("cert", "revoke", own, standby, path("pki/admin/minh"))
    job = Program(AGENT, *words)
    wait_for("the earlier revocation", lambda: is_revoked(spare, "admin/minh"))
    main.kho("cert", "revoke", path("pki/service/tax"))
    wait_for("the new revocation", lambda: is_revoked(spare, "service/tax"))
    job.stop()

    say("the job explains a missing option, and does not advise to renew its key for swapped clusters")
    assert "name it with --to-certs" in Program(AGENT, *words[:-2]).wait(expect=10).text
    swapped = Program(AGENT, "mirror", "--cluster", spare.node.address, "--to", main.node.address, "--to-certs", own,
                      *main.certs("service/backup"))
    os.set_blocking(swapped.process.stderr.fileno(), False)
    wait_for("the advice", lambda: b"are not swapped" in (swapped.process.stderr.read() or b""))
    swapped.stop()

    say("an admin's own run spares those keys too")
    main.kho("cert", "revoke", ca.issue("service", "police"))
    mirror(main, spare)
    assert [is_revoked(spare, who) for who in ("service/police", "admin/link", "admin/mirror-standby")] == [True, False, False]


def test_the_mirror_spares_what_was_revoked_before_it_copied_revocations(new, ca):
    """The target has what 0.5.0 has stored, which did not mark the keys of mirrors."""
    main, spare = new(), new()
    fill(main, "cases", "real")
    mirror(main, spare)
    main.kho("cert", "revoke", ca.issue("admin", "standby"))
    main.kho("cluster", "map", "--out", "old.map")

    key, = (key for key in records(spare, "kho.mirror") if key.startswith("state/"))
    state = json.loads(spare.kho("get", "kho.mirror", key).out)
    with open(path("old.map"), "rb") as file:
        stored = {key: json.dumps({**state, "ledgers": state["ledgers"][:6]}).encode(), key.replace("state", "map"): file.read()}
    commands = "open %s certs=%s\n" % (spare.node.address, spare.certs("admin/lan")[1])
    for name, value in stored.items():
        commands += "put %s %s %s\n" % (b"kho.mirror".hex(), name.encode().hex(), value.hex())
    Program(os.path.join(BIN, "conformance_driver")).wait(stdin=commands.encode())

    main.kho("cert", "revoke", path("pki/service/tax"))
    for _ in range(2):
        mirror(main, spare)
    assert [is_revoked(spare, who) for who in ("admin/standby", "service/tax")] == [False, True]


def test_the_key_of_a_standby_mirror_outlasts_the_restore_of_the_source(new, ca):
    main, spare = new(), new()
    fill(main, "cases", "real")
    main.kho("cert", "revoke", ca.issue("admin", "mirror-standby"))
    mirror(main, spare)
    back_up(main)

    rebuilt = new()
    rebuilt.restore()
    mirror(rebuilt, spare, "--take-over")
    assert [is_revoked(cluster, "admin/mirror-standby") for cluster in (rebuilt, spare)] == [True, False]
