"""An admin creates a secured cluster, and changes its grants, limits and revocations.
The repair daemon takes over from a signer that is about to expire."""

import os
import shlex
import shutil
import time

import pytest

from certs import CA, secured
from harness import AGENT, KHO, NODE, Node, Program, path, run, say, wait_for

LAN, TAX = "pki/admin/lan", "pki/service/tax"  # relative to the directory of each test
GRANT = "grant", "add", "tax", "people", "read", "--purpose", "assessment", "--until"


def start(ca, name):
    return Node(name, *secured(ca.issue("node", name)), "--memory", "256M").start()


def address(node):
    return "127.0.0.1:%d" % node.port


def kho(seeds, *args, certs=LAN, expect=0):
    return run(KHO, *args, "--cluster", seeds, "--certs", certs, "--json", expect=expect).json()


def said(seeds, *args, certs=LAN, expect=0):
    return run(KHO, *args, "--cluster", seeds, "--certs", certs, expect=expect).text


def security(seeds):
    return kho(seeds, "cluster", "map")["security"]


@pytest.fixture
def ca():
    ca = CA()
    ca.issue("admin", "lan")
    ca.issue("service", "tax")
    return ca


@pytest.fixture
def nodes(clusters, ca):
    """The nodes of a secured cluster with the collection `people`."""
    nodes = [clusters.member(name, certs=ca.issue("node", name), options=("--memory", "256M"))
             for name in ("hue", "vinh", "hanoi")]
    clusters.of(nodes, "people", prefix=("env", "KHO_CERTS=" + LAN), partitions=16)
    return nodes


@pytest.fixture
def seeds(nodes):
    return ",".join(map(address, nodes))


def test_node_with_an_unusable_certificate_creates_no_data_directory(ca):
    run(NODE, "run", path("unused"), "--init", *secured(TAX), "--listen", "127.0.0.1:0", expect=2)
    assert not os.path.exists(path("unused")), "the directory does not exist"


def test_admin_creates_an_enforcing_cluster_with_the_names_of_the_certificates(ca):
    nodes = [start(ca, name) for name in ("hue", "vinh", "hanoi")]
    seeds = ",".join(map(address, nodes))
    init = (KHO, "cluster", "init", *map(address, nodes), "--partitions", "16", "--json", "--certs")
    assert run(*init, TAX, expect=10).json()["code"] == "EDENIED", "a service creates no cluster"
    assert run(*init, LAN, "--names", "a,b,c", expect=10).json()["code"] == "ENODENAME", "wrong names"
    run(*init, LAN)
    first = kho(seeds, "cluster", "map")
    assert ([(node["name"], node["zone"]) for node in first["nodes"]] ==
            [("hue", "hue"), ("vinh", "vinh"), ("hanoi", "hanoi")] and
            first["security"]["level"] == "enforced"), "the first map: %s" % first["nodes"]


def test_grants_and_limits_are_added_replaced_listed_and_removed(nodes, seeds):
    for mistake, cause in (("2001-01-01", "not in the future"), ("2090-02-30", "does not exist"),
                           ("2090-01-01 25:00:00", "does not exist"), ("200y", "100 years"),
                           ("soon", "neither"), ("5", "neither")):
        assert cause in kho(seeds, *GRANT, mistake, expect=2)["message"], "--until " + mistake
    assert "minutes from now" in said(seeds, *GRANT, "30min"), "the duration is spelled out"
    assert "of an admin" in said(seeds, "collection", "drop", "people", certs=TAX, expect=10), "who may drop"
    assert kho(seeds, *GRANT, "90d", certs=TAX, expect=10)["code"] == "EDENIED", "a service grants nothing"
    assert (kho(seeds, *GRANT, "90d")["changed"] and kho(seeds, *GRANT, "2090-12-31")["changed"] and
            not kho(seeds, *GRANT, "2090-12-31")["changed"]), "only a change takes an epoch"
    assert not kho(seeds, *GRANT, "2091-01-01 00:00:00")["changed"], "the form that the list has is accepted"
    kho(seeds, "grant", "add", "tax", "people", "list,write", "--purpose", "audit", "--until", "1y")
    grants = kho(seeds, "grant", "ls", "tax")["grants"]
    assert ([(g["purpose"], g["rights"]) for g in grants] ==
            [("assessment", ["read"]), ("audit", ["list", "write"])] and
            grants[0]["until_s"] == time.mktime((2091, 1, 1, 0, 0, 0, 0, 0, -1))), "grants: %s" % grants
    kho(seeds, "grant", "rm", "tax", "people", "--purpose", "audit")
    kho(seeds, "grant", "rm", "tax", "nothing", expect=7)
    for mistake in ("tax", "people", "--purpose", "audit"), ("taxx", "people"):
        text = said(seeds, "grant", "rm", *mistake, expect=1)
        assert "not found" in text and "tax has a grant on 'people' for the purpose 'assess" in text, text
    assert "no service has a limit" in said(seeds, "limit", "ls"), "an empty list is explained"
    assert "only to services" in said(seeds, "limit", "set", "lan", "--ops", "0"), "an admin has no limit"
    assert "no service named 'taxx'" in said(seeds, "limit", "set", "taxx", "--ops", "500"), "a misspelt name"
    assert "warning" not in said(seeds, "limit", "set", "taxx", "--ops", "0", "--bytes", "0"), "the advice works"
    assert "warning" not in said(seeds, "limit", "set", "tax", "--ops", "500"), "a service with a grant is known"
    kho(seeds, "limit", "set", "tax", "--bytes", "1M")
    assert kho(seeds, "limit", "ls")["limits"] == [{"service": "tax", "operations": 500, "bytes": 1 << 20}], "limit"
    text = run(KHO, "cluster", "map", "--cluster", seeds, "--certs", LAN).text
    assert "security is enforced" in text and "assessment" in text and "audit" not in text, text
    assert "grant of tax on 'people' for 'audit' removed" in nodes[1].log(), "the node logs the change"


def test_node_joins_only_under_the_name_in_its_certificate(ca, seeds):
    standby = start(ca, "dalat")
    error = kho(seeds, "node", "add", "d", address(standby), expect=10)
    assert error["code"] == "ENODENAME" and "'dalat'" in error["message"], "the name: %s" % error


def test_keys_are_revoked_while_a_node_is_down(ca, nodes, seeds):
    say("a key is revoked while a node is down, but not by its own admin")
    nodes[2].end()
    assert kho(seeds, "cert", "revoke", LAN, expect=6)["code"] == "EPERM", "an admin keeps its own key"
    run("openssl", "x509", "-in", ca.dir + "/node/hue/cert.pem", "-pubkey", "-noout", "-out", "hue.pem")
    run("openssl", "x509", "-in", TAX + "/cert.pem", "-key", TAX + "/key.pem", "-force_pubkey",
        "hue.pem", "-out", "forged.pem")
    assert kho(seeds, "cert", "revoke", "forged.pem", expect=10)["code"] == "ECERTISSUER", \
        "a service cannot have a node's key revoked under its own name"
    revoked, = kho(seeds, "cert", "revoke", TAX, expect=8)["revoked"]
    assert ([entry["fingerprint"] for entry in security(seeds)["revocations"]] == [revoked["fingerprint"]] ==
            [run(KHO, "cert", "show", TAX, "--json").json()["certificates"][0]["fingerprint"]]), "revoked"

    say("the older keys of a principal are named, and the printed command revokes them")
    for _ in range(3):
        customs = ca.issue("service", "customs")
    text = said(seeds, "cert", "revoke", customs, expect=8)
    assert text.count("has another certificate") == 2, text
    command = shlex.split(next(line for line in text.splitlines() if "kho cert revoke" in line))
    result = run(KHO, *command[1:], "--json", expect=8).json()
    assert len(result["revoked"]) == 2 and result["remaining"] == [], "none remains: %s" % result

    say("the map authority's key is revoked only when the node has another one")
    old = shutil.copy(ca.dir + "/node/hue/cert.pem", path("old.pem"))
    error = kho(seeds, "cert", "revoke", old, expect=6)
    assert error["code"] == "EBUSY" and "set-authority" in error["message"], "refused: %s" % error
    ca.issue("node", "hue")
    wait_for("the revocation", lambda: kho(seeds, "cert", "revoke", old, expect=None).get("changed"))


def test_repair_daemon_signs_the_map_after_its_certificate_has_been_renewed(ca, nodes, seeds):
    nodes[2].end()
    older = ca.issue("admin", "repair", lifetime="1h")
    kho(seeds, "cluster", "sign", certs=older)
    daemon = Program(AGENT, "repair", "--cluster", seeds, "--json", "--certs",
                     ca.issue("admin", "repair"))
    wait_for("a second signer", lambda: nodes[0].log().count("another certificate has signed") == 2)
    daemon.stop()


def test_insecure_cluster_cannot_be_secured(ca):
    seeds = address(Node("solo").start())
    run(KHO, "cluster", "init", seeds, "--names", "solo", "--partitions", "16")
    run(KHO, "collection", "create", "people", "--cluster", seeds)
    for command in (*GRANT, "1d"), ("limit", "set", "tax", "--ops", "1"), ("cert", "revoke", TAX), ("cluster", "sign"):
        text = run(KHO, *command, "--cluster", seeds, expect=10).text
        assert "not secured" in text and "kho cluster init" in text, text
    assert kho(seeds, "cluster", "sign", expect=10)["code"] == "ENOTLS"
