"""After a failover, the old site says that it is outdated, and one command takes it out of service."""

import signal
import time

import pytest

from advice import PATIENT, findings, follow_status, snapshot
from clusters import issue
from copies import collections, confined, promote, records, refused
from failover_test import FAIL_OVER, as_mirror, certs, code_of, erase, main, mirror_once, spare  # noqa: F401
from gateway import Gateway, error_of
from harness import AGENT, KHO, Program, path, run, say, wait_for
from preloading import clock_ahead

FENCE = "cluster", "fence", "--yes"
PROMOTE = "mirror", "promote", *FAIL_OVER


def service_codes(cluster, certs, name="people"):
    calls = ("put", name, "9/name", "new"), ("get", name, "9/name"), ("del", name, "9/name"), ("ls", name)
    return {code_of(cluster, certs["registry"], *call) for call in calls}


@pytest.mark.slow
def test_the_old_site_is_reported_and_fenced_until_the_failback(main, spare, certs):
    mirror_once(main, spare, certs)
    assert "no live collection" in spare.kho(*FENCE, expect=None).text
    promote(spare, main, *FAIL_OVER)
    main.kho("put", "people", "lost/name", "lost")
    main.kho("waiver", "add", "mirror")
    assert "kho cluster fence" in Program(AGENT, "mirror", *as_mirror(main, spare, certs)[:-2], *confined(main)).wait(expect=6).text
    assert (findings(snapshot(main)), findings(snapshot(spare))) == (["site_outdated"], [])

    follow_status(main, "fence_site", "--yes")
    assert findings(snapshot(main)) == ["site_fenced"]
    assert "DEGRADED  Services must use the site that" in main.kho(*PATIENT, expect=None).text
    assert service_codes(main, certs) == service_codes(main, certs, "orders") == {"EDENIED"}
    assert code_of(main, certs["dpo"], "erase", "people", "1/name", "--receipt", "x") == "EDENIED"
    assert "is fenced" in main.kho("put", "people", "1/name", "by an admin", expect=None).text
    assert main.kho("get", "people", "1/name").out == b"marker-1"
    assert "people was not backed up" in main.kho("backup", "create", "backups", "--unencrypted", expect=None).text

    say("a failback loses no write, and needs no unfencing")
    mirror_once(spare, main, certs, "--take-over")
    spare.kho("put", "people", "last/name", "last")
    spare.kho(*FENCE)
    mirror_once(spare, main, certs)
    assert "fenced" not in main.kho("mirror", "promote", "--yes").text
    assert records(main, "people") == records(spare, "people")
    assert (service_codes(main, certs), service_codes(spare, certs)) == ({"OK"}, {"EDENIED"})
    mirror_once(main, spare, certs, "--take-over")
    erase(main, certs, "2")
    main.kho("collection", "undrop", "people", "--as", "people-old")
    assert main.kho("get", "people-old", "lost/name").out == b"lost"
    assert not [code for site in (main, spare) for code in findings(snapshot(site)) if code.startswith("site_")]


@pytest.mark.slow
def test_a_promotion_is_refused_while_the_source_may_take_writes(main, spare, certs):
    def check_refused(reason, *options):
        for plan in (), ("--plan",):
            refused(spare.kho(*PROMOTE, *options, *plan, "--json", expect=2), "EUSAGE", reason)
        assert {collections(spare)[name]["state"] for name in ("people", "orders")} == {"mirrored"}

    mirror_once(main, spare, certs)
    check_refused("has not fenced people, so both sites would take writes; first run 'kho cluster fence --cluster " + main.cluster)
    check_refused("is running", "--accept-lost-source")

    say("the source itself is asked, because the mirror's copy of a fence may be outdated")
    main.kho(*FENCE)
    assert "the mirror has not run since the source was fenced" in spare.kho(*PROMOTE, "--plan", expect=8).text
    mirror_once(main, spare, certs)
    main.kho("cluster", "unfence", "orders", "--yes")
    check_refused("has not fenced orders")
    spare.kho(*PROMOTE, "people", "--plan")

    say("a silent source must be known as fenced, or be declared lost")
    mirror_once(main, spare, certs)
    for node in main:
        node.kill()
    check_refused("is not known to have fenced orders")
    assert "fenced" not in spare.kho(*PROMOTE, "people").text
    assert "if it returns, run 'kho cluster fence'" in spare.kho(*PROMOTE, "--accept-lost-source").text
    assert service_codes(spare, certs) == service_codes(spare, certs, "orders") == {"OK"}


@pytest.mark.slow
def test_a_fence_and_a_promotion_do_what_their_plans_say(main, spare, certs):
    main.kho("collection", "create", "dropped")
    main.kho("collection", "drop", "dropped", "--yes")
    promotion, copied = ("mirror", "promote", "--accept-grants"), records(main, "people")
    mirror_once(main, spare, certs)
    run(KHO, "mirror", "sync", *as_mirror(main, spare, certs), environment=clock_ahead(seconds=-60))
    for one in spare.kho(*promotion, "--plan", "--json", expect=2).json()["collections"]:
        assert one["copied_until_ms"] <= (time.time() - 60) * 1000, "a cursor that is ahead promises no future writes"
    before_ms = (time.time() - 30) * 1000  # A cursor may lag a little (R9.1).
    mirror_once(main, spare, certs)
    after_ms = time.time() * 1000
    main.kho("put", "people", "lost/name", "lost")

    for names, count, orders in (("people",), 1, "OK"), ((), 2, "EDENIED"):
        assert f"out of {count} collection" in main.kho("cluster", "fence", *names, expect=2).text
        assert len(main.kho(*FENCE, *names, "--json").json()["collections"]) == count
        assert (service_codes(main, certs), service_codes(main, certs, "orders")) == ({"EDENIED"}, {orders})

    planned = spare.kho(*promotion, "--plan", "--json", expect=8).json()  # The mirror has not run since.
    assert "the mirror of 2 collections" in spare.kho(*promotion, expect=2).text
    assert spare.kho(*PROMOTE, "--json", expect=8).json() == planned
    until_ms = {one["name"]: one["copied_until_ms"] for one in planned["collections"]}
    assert until_ms.keys() == {"people", "orders"}
    assert before_ms <= until_ms["people"] <= after_ms and records(spare, "people") == copied
    assert service_codes(spare, certs) == service_codes(spare, certs, "orders") == {"OK"}
    assert sum("grant" in step.values() for step in planned["plan"]) == len(spare.kho("grant", "ls", "--json").json()["grants"])


@pytest.mark.slow
def test_only_undo_lifts_a_fence(main, certs):
    with open(path("policy.conf"), "wb") as file:
        file.write(main.kho("policy", "export").out)
    main.kho("backup", "create", "backups", "--unencrypted")
    main.kho("cluster", "fence", expect=2)
    assert main.kho(*FENCE, "people", "--json").json()["collections"] == ["people"]
    main.kho("policy", "apply", "policy.conf")
    main.kho("collection", "drop", "people", "--yes")
    main.kho("collection", "undrop", "people")
    main.kho("restore", "backups", "people", "--take-over", "--yes")
    for node in main:
        node.kill()
        node.start()
    assert (service_codes(main, certs), service_codes(main, certs, "orders")) == ({"EDENIED"}, {"OK"})
    main.kho("cluster", "unfence", "--yes")
    assert service_codes(main, certs) == {"OK"}


@pytest.mark.slow
def test_a_fence_covers_holds_and_later_collections_and_leaves_no_trace(main, certs):
    def hold_codes():
        return [code_of(main, certs["police"], "get", hold, "1/name") for hold in holds]

    def create(name):
        main.kho("collection", "create", name)
        main.grant("registry", name, "list,write")
        return service_codes(main, certs, name)

    main.kho("put", "orders", "1/name", "held")
    holds = [main.kho("hold", "add", "case-" + name, name, "--json").json()["copy"] for name in ("people", "orders")]
    for hold in holds:
        main.grant("police", hold, "read")
    main.kho("backup", "create", "backups", "--unencrypted")
    main.kho(*FENCE, "people")
    assert (hold_codes(), create("beside")) == (["EDENIED", "OK"], {"OK"})
    assert "is fenced" in main.kho("get", holds[0], "1/name", "--certs", certs["police"], expect=None).text
    main.kho("collection", "drop", "orders", "--yes")
    main.kho(*FENCE)
    assert (hold_codes(), create("later")) == (["EDENIED", "EDENIED"], {"EDENIED"})
    assert code_of(main, certs["mirror"], "get", holds[0], "1/name") == "OK"
    assert "is fenced" in main.kho("backup", "create", "backups", "--unencrypted", expect=None).text
    main.kho("cluster", "unfence", "--yes")
    assert (hold_codes(), service_codes(main, certs, "later")) == (["OK", "OK"], {"OK"})
    assert "EFOREIGN" not in main.kho(*PATIENT, expect=None).text


@pytest.mark.slow
def test_a_fence_covers_what_an_undrop_or_a_restore_brings_back(main, spare, certs):
    def is_fenced(site, name):
        return "is fenced" in site.kho("put", name, "1/name", "new", expect=None).text

    main.kho("backup", "create", "backups", "--unencrypted")
    main.kho("collection", "drop", "orders", "--yes")
    main.kho(*FENCE)
    main.kho("collection", "drop", "people", "--yes")
    main.kho("restore", "backups", "people", "--yes")
    assert service_codes(main, certs) == {"EDENIED"}, "the fence passes on with the grants"
    main.kho("collection", "undrop", "orders")
    assert service_codes(main, certs, "orders") == {"EDENIED"}
    main.kho("collection", "undrop", "people", "--as", "old")
    main.kho("restore", "backups", "people", "--as", "copy", "--point", "1")
    assert is_fenced(main, "old") and is_fenced(main, "copy")
    main.kho("cluster", "unfence", "--yes")
    assert service_codes(main, certs) == service_codes(main, certs, "orders") == {"OK"}

    spare.kho("collection", "create", "own")
    spare.kho(*FENCE)
    spare.kho("restore", "backups", "--yes")
    assert is_fenced(spare, "people") and is_fenced(spare, "orders")


@pytest.mark.slow
def test_the_drop_of_the_promoted_copy_ends_the_report(main, spare, certs):
    mirror_once(main, spare, certs)
    promote(spare, main, *FAIL_OVER, "people")
    main.kho("mirror", "sync", *as_mirror(main, spare, certs), expect=6)
    assert snapshot(main)["next"]["command"].startswith("kho cluster fence people --")
    spare.kho("collection", "drop", "people", "--yes")
    mirror_once(main, spare, certs)
    assert findings(snapshot(main)) == []


@pytest.mark.parametrize("secure", [True, False], ids=["admin", "insecure"])
@pytest.mark.slow
def test_a_fence_stops_clients_that_need_no_grant(clusters, secure):
    """A node has missed writes, so the reads and the repair must still be able to copy them."""
    cluster = clusters.loopback(secure=secure)
    cluster.service = None
    gateway = Gateway(cluster)
    _, second, third = cluster
    cluster.kho("put", "records", "deleted", "old")
    third.kill()
    cluster.kho("put", "records", "kept", "old")
    cluster.kho("del", "records", "deleted")
    third.start()
    cluster.kho(*FENCE)
    assert "is fenced" in cluster.kho("put", "records", "kept", "new", expect=None).text
    for call in gateway.s3.put_object, gateway.s3.get_object, gateway.s3.delete_object:
        assert error_of(call, Bucket="records", Key="kept") == (403, "AccessDenied")
    second.kill()
    assert cluster.kho("get", "records", "kept").out == b"old"
    cluster.kho("get", "records", "deleted", expect=1)
    second.start()
    cluster.kho("repair")
    cluster.kho("verify")


@pytest.mark.slow
def test_a_mirror_that_is_no_admin_of_its_source_reports_the_promotion(main, spare, certs):
    """The promotion revokes the mirror's key in the target too. A running mirror and a new one must both notice it."""
    key = issue("admin", "mirror")
    main.kho("cert", "revoke", key)
    mirror = AGENT, "mirror", *as_mirror(main, spare, certs)[:-1], key
    job = Program(*mirror)
    wait_for("the copy", lambda: records(spare, "people") == records(main, "people") and records(spare, "orders") == {}, 120)
    wait_for("the copy of the revocation",  # The plan is shown, although the running mirror prevents the promotion.
             lambda: "revoke" in spare.kho(*PROMOTE, "--plan", expect=6).text, 120)
    job.process.send_signal(signal.SIGSTOP)
    promote(spare, main, *FAIL_OVER, within=120)
    job.process.send_signal(signal.SIGCONT)
    assert {code_of(site, key, "collection", "ls") for site in (main, spare)} == {"ECERTREVOKED"}
    wait_for("the running mirror's report", lambda: "site_outdated" in findings(snapshot(main)), 120)
    job.stop(expect=None)
    main.kho("mirror", "forget")
    assert "site_outdated" not in findings(snapshot(main))
    Program(*mirror)
    wait_for("the new mirror's report", lambda: "site_outdated" in findings(snapshot(main)), 120)
