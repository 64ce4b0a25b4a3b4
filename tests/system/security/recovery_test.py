"""Revocation and expiry stop open connections, and the runbook's commands bring back a cluster
whose admin certificate has expired or was stolen, or whose certificates and CA have all expired.

All programs share one shifted wall clock (clock_shift.c), which the test advances."""

import os
import shutil
import struct

import pytest

from guide import Client, Site, blocks, install, install_roots, installed
from harness import BIN, KHO, NODE, STATUS, Program, path, run, say, wait_for
from preloading import clock_from

pytestmark = pytest.mark.unsanitized

RECORD = "people", "001099012345"


def advance(days):
    with open(path("clock"), "r+b", buffering=0) as clock:
        shift_ns, = struct.unpack("q", clock.read())
        os.pwrite(clock.fileno(), struct.pack("q", shift_ns + days * 86400 * 10**9), 0)


def issue(role, *names, lifetime="1y"):
    run(KHO, "cert", "issue", role, *names, "--ca", "pki", "--renew", "--lifetime", lifetime)


def open_reader(site):
    client = Client(site.seeds, installed("service", "tax"))
    assert client.get(*RECORD) == "An" and client.connections(), "the service reads"
    return client


def check_cut_off(client, cause):
    wait_for("the end of the connections", lambda: not client.connections())
    response = client.get(*RECORD)
    assert cause in response, "the next get fails with %s: %s" % (cause, response)


def check_recovered(site, admin):
    site.kho("put", *RECORD, "An", certs=admin)
    site.kho("repair", certs=admin)
    site.kho("verify", certs=admin)
    epoch = site.kho("cluster", "map", "--json", certs=admin).json()["epoch"]
    command = *STATUS, "--json"
    wait_for("the scrub to catch up with the skipped years",
             lambda: "scrub_overdue" not in site.kho(*command, certs=admin, expect=None).text)
    status = site.kho(*command, certs=admin, expect=None).json()
    assert status["problems"] == []
    rows = status["nodes"]
    assert [row["epoch"] for row in rows] == [epoch] * 3, "all nodes have the map: %s" % rows


def check_audit_job(site):
    """Starts the job, which must continue its archive and find it intact."""
    install("auditor", "main")
    job = Program("sh", "-c", 'exec "$@" >audit.log 2>&1', "sh", os.path.join(BIN, "kho-agent"), "audit", "audit",
                  "--cluster", site.seeds, "--certs", installed("auditor", "main"))
    wait_for("the verification", lambda: not job.running() or
             run("grep", "-E", "are intact|has flaws", "audit.log", expect=None).code == 0)
    job.process.terminate()
    assert job.wait(expect=None).code == 0 and "are intact" in run("cat", "audit.log").text, run("cat", "audit.log")
    os.remove(path("audit.log"))


@pytest.fixture
def site(clusters):
    """A secured cluster with one record, which the service tax may read for 90 days."""
    os.environ.update(clock_from(path("clock")))
    with open(path("clock"), "wb") as file:
        file.write(bytes(8))
    site = Site(clusters)
    run(KHO, "ca", "create", "pki", "--admin", "lan,spare", "--node", "a,b,c")
    site.start_secured()
    run(KHO, "cluster", "init", *site.addresses, "--partitions", "16", "--certs", "pki/admin/lan")
    site.follow(blocks("security.md", "Give a service access")[0])
    site.kho("put", *RECORD, "An")
    install("service", "tax")
    return site


def test_revocation_closes_the_connections_of_each_key_of_a_service(site):
    first = open_reader(site)
    issue("service", "tax")
    second = Client(site.seeds, path("pki/service/tax"))
    assert second.get(*RECORD) == "An", "the renewed certificate works"
    revoke, reissue = blocks("security.md", "Revoke a certificate")
    site.follow(revoke)
    for client in first, second:
        check_cut_off(client, "ECERTREVOKED")
    site.follow(reissue)
    assert wait_for("the new key", lambda: second.get(*RECORD) == "An"), "the grant still applies"
    first.close()
    second.close()


def test_grant_ends_for_an_open_connection(site):
    reader = open_reader(site)
    wait_for("the end of the connections to the seeds", lambda: len(reader.connections()) == 3)
    connections = reader.connections()
    advance(91)
    assert "'assessment' has expired" in reader.get(*RECORD)
    site.kho("grant", "add", "tax", "people", "read", "--purpose", "assessment", "--until", "20y")
    assert reader.get(*RECORD) == "An" and connections <= reader.connections()
    reader.close()


def test_runbook_recovers_from_expired_and_stolen_certificates(site):
    c = site.nodes[2]
    site.kho("grant", "add", "tax", "people", "read", "--purpose", "assessment", "--until", "20y")

    say("a service's certificate expires, and so does that of the admin who signed while c was down")
    c.stop()
    issue("service", "tax", lifetime="1d")
    issue("admin", "lan", lifetime="1d")
    install("service", "tax")
    site.kho("collection", "create", "missed")
    reader = open_reader(site)
    advance(2)
    check_cut_off(reader, "certificate has expired")
    assert "expired" in site.kho("status", expect=None).text, "the admin is told why"
    assert (len(site.kho("cert", "revoke", "pki/service/tax", "--json",
                         certs="pki/admin/spare") .json()["skipped"]) == 1), \
        "an expired certificate needs no revocation"
    issue("service", "tax")
    install("service", "tax")
    wait_for("the service works without an admin", lambda: reader.get(*RECORD) == "An")
    c.start()
    site.follow(*blocks("runbook.md", "An admin certificate has expired"), certs=None)
    check_recovered(site, "pki/admin/lan")

    run(KHO, "cert", "issue", "auditor", "main", "--ca", "pki")
    check_audit_job(site)
    add_root, renew, sign, drop_root = blocks("runbook.md", "All certificates have expired")
    for years, with_ca in (1, False), (10, True):
        say("all certificates expire" + (", and the CA too" if with_ca else ""))
        c.stop()
        advance(366 * years)
        check_cut_off(reader, "expired")
        assert "expired" in run(NODE, "run", c.data, *c.security, expect=1).text, "c does not start"
        state = run(KHO, "cert", "show", "pki/ca.pem", "--json", expect=None).json()["certificates"]
        assert (state[0]["state"] == "expired") == with_ca, "the CA's state is shown: %s" % state
        site.follow(add_root + renew if with_ca else renew, certs=None)
        with site.reloading():
            install("node", *"abc")
        c.start()
        install("service", "tax")
        site.follow(sign, certs=None)
        if with_ca:
            site.follow(drop_root, certs=None)
            with site.reloading():
                install_roots()
        wait_for("the service reads without a restart", lambda: reader.get(*RECORD) == "An")
        check_audit_job(site)
        check_recovered(site, "pki/admin/lan")

    say("a thief with an admin's key revokes the other admin and a node, and grants itself a right")
    thief = shutil.copytree(path("pki/admin/lan"), path("thief"))
    run(KHO, "cert", "issue", "admin", "other", "--ca", "pki")
    site.kho("grant", "add", "tax", "missed", "list", "--purpose", "theft", "--until", "9y", certs=thief)
    site.kho("cert", "revoke", "pki/admin/other", certs=thief)
    site.kho("cert", "revoke", "pki/node/a", "--force", certs=thief, expect=None)
    intruder = Client(site.seeds, thief)
    assert intruder.get(*RECORD) == "An", "the thief reads"
    with site.reloading():
        issue("node", *"abc")
        install("node", *"abc")

    # Until it has tried node a again, the thief's client would name that node's revoked certificate as the cause.
    wait_for("the thief uses all nodes", lambda: intruder.get(*RECORD) == "An" and len(intruder.connections()) == 3)
    revoke, review = blocks("runbook.md", "An admin certificate is lost or stolen")
    text = site.follow(revoke, certs=None).text
    assert "because it has expired" in text, "the expired certificates of the old root are skipped: " + text
    check_cut_off(intruder, "ECERTREVOKED")
    intruder.close()
    site.check_refused("ECERTREVOKED", "collection", "create", "mine", certs=thief)
    assert "theft" in site.follow(review, certs=None).text, "the review shows the thief's grant"
    check_recovered(site, "pki/admin/minh")
    assert reader.get(*RECORD) == "An", "the service still reads"
    reader.close()
