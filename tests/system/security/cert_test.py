"""`kho cert` creates a CA, issues, renews and shows certificates, and rotates the CA. It never
overwrites a key by accident, and the openssl command agrees with what it writes."""

import base64
import glob
import hashlib
import os
import shutil
import stat
import time

import pytest

from certs import CA, ExternalCA, trust
from guide import blocks
from harness import KHO, add_cleanup, path, run, wait_for

pytestmark = [pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")]

ISSUE = "issue", "--ca", "pki"


def cert(*args, expect=0):
    return run(KHO, *([] if args[0] == "ca" else ["cert"]), *args, "--json", expect=expect).json()


def read(name):
    with open(path(name), "rb") as file:
        return file.read()


def mode(name):
    return stat.S_IMODE(os.stat(path(name)).st_mode)


def all_files():
    return {name: read(name) for name in glob.glob(path("**"), recursive=True)
            if os.path.isfile(name)}


def refused(code, words, *args):
    before = all_files()
    error = cert(*args, expect=2 if code == "EUSAGE" else 6)
    assert error["code"] == code and words in error["message"], \
        "%s fails with %s and says '%s': %s" % (args, code, words, error)
    assert all_files() == before, "%s changes no file" % (args,)


def shown(name):
    return cert("show", name)["certificates"]


def request(directory, *key):
    os.mkdir(path(directory), 0o700)
    run("openssl", "req", "-new", "-newkey", *key, "-noenc", "-keyout", directory + "/key.pem",
        "-out", directory + ".csr", "-subj", "/CN=x",
        "-addext", "subjectAltName=URI:kho://dc.example/admin/x")


@pytest.fixture(autouse=True)
def made(sandbox):
    """Creates a CA in `pki`, and returns the command's output."""
    umask = os.umask(0)  # The modes must not depend on the umask.
    add_cleanup(lambda: os.umask(umask))
    return cert("ca", "create", "pki", "--domain", "dc.example", "--admin", "lan", "--node", "a,b,c")


def test_one_command_creates_the_ca_and_the_directories_of_its_parties(made):
    assert ([party["directory"] for party in made["issued"]] ==
            ["pki/admin/lan", "pki/node/a", "pki/node/b", "pki/node/c"]), "the directories: %s" % made
    assert ({mode("pki"), mode("pki/node/a")} == {0o700} and
            {mode("pki/ca-key.pem"), mode("pki/node/a/key.pem")} == {0o600}), "only the owner has access"
    assert ([name
             for name, text in all_files().items() if b"PRIVATE" in text and not name.endswith("key.pem")] ==
            []), "no other file has a private key"
    node, root = shown("pki/node/a")
    assert ((node["domain"], node["role"], node["name"], node["state"], node["ca"], root["ca"]) ==
            ("dc.example", "node", "a", "current", False, True)), "the node and its root: %s" % node
    assert (node["not_after_s"] - node["not_before_s"] == 31557600 + 3600 and
            node["not_before_s"] <= time.time() - 3599), "it lasts a year, and is backdated: %s" % node
    run("openssl", "verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", "pki/ca.pem",
        "pki/node/a/cert.pem")
    public = run("openssl", "pkey", "-in", "pki/node/a/key.pem", "-pubout", "-outform", "DER").out
    assert node["fingerprint"] == hashlib.sha256(public).hexdigest(), "the fingerprint is the key's"
    text = run(KHO, "cert", "show", "pki/node/a").text
    assert "node a in the domain dc.example" in text and "Not checked: whether" in text, text


@pytest.mark.parametrize("code, words, args", [
    ("EEXIST", "already has a CA", ("ca", "create", "pki")),
    ("EEXIST", "already has a ca.pem", ("ca", "create", "pki/node/a")),
    ("EUSAGE", "invalid domain", ("ca", "create", "other", "--domain", "a/admin")),
    ("EUSAGE", "invalid name ''", ("ca", "create", "other", "--node", "a,")),
    ("EUSAGE", "given twice", ("ca", "create", "other", "--node", "a,b,a")),
    ("EUSAGE", "unknown option", ("ca", "retire", "pki", "--lifetime", "1y")),
    ("EUSAGE", "invalid role", (*ISSUE, "none", "x")),
    ("EUSAGE", "invalid name", (*ISSUE, "service", "good", "../x")),
    ("EUSAGE", "give one name", (*ISSUE, "service", "x", "y", "--out", "x")),
    ("EUSAGE", "--ca", ("issue", "service", "x")),
    ("ENOENT", "has no ca-key.pem", ("issue", "service", "x", "--ca", "pki/node")),
    ("EEXIST", "--renew", (*ISSUE, "node", "d", "a")),
    ("EEXIST", "not of node b", (*ISSUE, "node", "b", "--out", "pki/node/a", "--renew")),
    ("EEXIST", "directory of a CA", (*ISSUE, "node", "b", "--out", "pki", "--renew")),
    ("ENOENT", "never issued", (*ISSUE, "node", "a", "aa", "--renew"))])
def test_mistake_changes_nothing(code, words, args):
    refused(code, words, *args)


def test_unsafe_permissions_are_refused():
    os.mkdir(path("public"), 0o777)
    refused("EPERM", "all users can write", *ISSUE, "node", "d", "--out", "public")
    os.chmod(path("pki/ca-key.pem"), 0o644)
    refused("ECERTFILES", "chmod 600", *ISSUE, "node", "d")


def test_renewal_replaces_the_key_and_the_ca_keeps_the_old_certificate():
    node = shown("pki/node/a")[0]
    os.chmod(path("pki/node/a/key.pem"), 0o644)
    refused("ECERTFILES", "open to all users", "show", "pki/node/a")
    renewed = cert(*ISSUE, "node", "a", "--renew")["issued"][0]["fingerprint"]
    assert shown("pki/node/a")[0]["fingerprint"] == renewed != node["fingerprint"], "the key is new"
    assert mode("pki/node/a/key.pem") == 0o640, "the group keeps its access, and others lose theirs"
    copies = cert("show", *glob.glob(path("pki/issued/node.a.*")))["certificates"]
    assert {copy["fingerprint"] for copy in copies} == {renewed, node["fingerprint"]}, "both are kept"
    os.mkdir(path("pki/node/a/key.pem.part"))
    before = read("pki/node/a/cert.pem")
    cert(*ISSUE, "node", "a", "--renew", expect=6)
    assert read("pki/node/a/cert.pem") == before, "if the key cannot be written, the old pair stays"


def test_request_supplies_only_the_key():
    request("tax", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
    request("weak", "rsa:1024")
    key = read("tax/key.pem")
    refused("EEXIST", "already has a private key", *ISSUE, "service", "tax", "--out", "tax")
    cert(*ISSUE, "service", "tax", "--csr", "tax.csr", "--out", "tax")
    assert read("tax/key.pem") == key and shown("tax")[0]["role"] == "service", "the CA sets the role"
    refused("ECERTFILES", "not supported", *ISSUE, "service", "weak", "--csr", "weak.csr")
    refused("EEXIST", "not the key of the request", *ISSUE, "node", "a", "--csr", "tax.csr", "--renew")
    refused("EEXIST", "belongs to service tax", *ISSUE, "service", "x", "--csr", "tax.csr")
    cert(*ISSUE, "service", "tax", "--csr", "tax.csr", "--out", "tax", "--renew")
    for out in (), ("--out", "tax"):
        refused("EUSAGE", "keeps its own key", *ISSUE, "service", "tax", "--renew", *out)
    forged = bytearray(run("openssl", "req", "-in", "tax.csr", "-outform", "DER").out)
    forged[-1] ^= 1
    with open(path("forged.csr"), "wb") as file:
        file.write(b"-----BEGIN CERTIFICATE REQUEST-----\n%s-----END CERTIFICATE REQUEST-----\n" %
                   base64.encodebytes(forged))
    refused("ESIGNATURE", "not signed by its own key", *ISSUE, "service", "x", "--csr", "forged.csr")


def test_each_directory_is_usable_at_every_step_of_a_ca_rotation():
    root = shown("pki/node/a")[1]
    request("tax", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
    cert(*ISSUE, "service", "tax", "--csr", "tax.csr", "--out", "tax")
    old_key = read("pki/ca-key.pem")
    old_roots = read("pki/ca.pem")
    assert cert("ca", "rotate", "pki")["roots"] == 2

    # A repetition creates no key, but completes what an interruption has left undone.
    with open(path("pki/node/b/ca.pem"), "wb") as file:
        file.write(old_roots)
    assert "no new key was created" in run(KHO, "ca", "rotate", "pki", expect=6).text
    assert len(shown("pki/node/b")) == 3 and read("pki/ca-key.old.pem") == old_key, \
        "the node trusts both roots, and the old key is kept"
    cert(*ISSUE, "node", "a", "b", "c", "--renew")
    refused("EBUSY", "pki/admin/lan is from the old root", "ca", "retire", "pki")
    cert(*ISSUE, "admin", "lan", "--renew")
    assert "service tax has a certificate only from the old root" in run(KHO, "ca", "retire", "pki", expect=6).text
    cert(*ISSUE, "service", "tax", "--csr", "tax.csr", "--out", "for-tax", "--renew")
    for _ in range(2):
        cert("ca", "retire", "pki")
        assert [old["subject"] for old in shown("pki/ca.old.pem")] == [root["subject"]], \
            "the old root is kept, because an admin may need it to sign the map again"
    node, new_root = shown("pki/node/b")
    assert (node["issuer"] == new_root["subject"] != root["subject"] and node["domain"] == "dc.example" and
            not os.path.exists(path("pki/ca-key.old.pem"))), "only the new root is left"
    shutil.copy(path("pki/ca.pem"), path("tax"))
    refused("ECERTISSUER", "no CA in ca.pem", "show", "tax")


def test_certificates_and_cas_expire():
    brief = CA("brief", lifetime="2s")
    result = run(KHO, "cert", "issue", "admin", "x", "--ca", brief.dir, expect=None)
    assert "warning: the CA expires" in result.text or "has expired" in result.text, str(result)
    expiring = cert(*ISSUE, "monitor", "m", "--lifetime", "1s")["issued"][0]["directory"]
    wait_for("both have expired", lambda: {
        shown(name)[0]["state"] for name in (brief.roots, expiring + "/cert.pem")} == {"expired"})
    refused("ECERTEXPIRED", "expired at", "show", expiring)
    refused("ECERTEXPIRED", "kho ca rotate", "issue", "admin", "y", "--ca", brief.dir)
    brief.rotate()
    brief.issue("admin", "x")
    brief.drop_old()
    shown(brief.issue("admin", "y"))


def test_every_retired_root_is_kept():
    ca = CA("rotating")
    for count in 1, 2:
        ca.rotate()
        ca.drop_old()
        assert len(shown(ca.dir + "/ca.old.pem")) == count


@pytest.mark.parametrize("stolen", [False, True])
def test_a_retired_root_verifies_an_archive_and_a_receipt_unless_it_was_stolen(clusters, stolen):
    ca = CA("retiring")
    os.environ["KHO_CERTS"] = ca.issue("admin", "lan", out="lan")
    cluster = clusters.of([clusters.member("a", certs=ca.issue("node", "a", out="certs-a"))], partitions=16)
    cluster.kho("audit", "collect", "archive", "--certs", ca.issue("auditor", "main", out="auditor"))
    assert "has no root to retire" in run(KHO, "ca", "retire", ca.dir, "--stolen", expect=2).text
    cluster.kho("erase", "records", "key", "--accept-absent", "--receipt", "receipts")
    ca.rotate()
    if stolen:
        assert "auditor main has" in run(KHO, "ca", "retire", ca.dir, "--stolen").text
    else:
        shutil.move(ca.dir + "/issued", path("unused"))
        ca.drop_old()
    assert run(KHO, "receipt", "verify", "receipts", "--ca", ca.dir, expect=None).code in ((5,) if stolen else (0, 11))
    run(KHO, "audit", "verify", "archive", "--ca", ca.dir, expect=5 if stolen else 0)
    if stolen:
        run(KHO, "audit", "verify", "archive", "--ca", ca.dir + "/ca.stolen.pem")


def test_openssl_alone_makes_usable_directories():
    external = ExternalCA(key="ec -pkeyopt ec_paramgen_curve:P-384")
    for key in ("ed25519", "ec -pkeyopt ec_paramgen_curve:P-256", "rsa:2048"):
        directory = external.issue("admin", "lan", key=key)
        assert shown(directory)[0]["role"] == "admin", "a key of the type %s works" % key
    trust(directory, CA("other"))
    assert len(shown(directory)) == 3, "ca.pem may have several roots"
    shown(external.issue("node", "a", names="DNS:a.example,URI:kho://kho/node/a"))
    refused("ECERTNAME", "exactly one URI", "show", external.issue("node", "b", names="DNS:b.example"))


def test_a_key_is_revoked_as_long_as_a_node_may_accept_it(clusters):
    ca = CA("revoking")
    admin = os.environ["KHO_CERTS"] = ca.issue("admin", "lan", out="lan")
    cluster = clusters.of([clusters.member("a", certs=ca.issue("node", "a", out="certs-a"))], partitions=16)
    cluster.grant("tax", "records", "read")
    leaked = ca.issue("service", "tax", out="leaked")
    old, = glob.glob(ca.dir + "/issued/service.tax.*")

    # The admin already has the last ca.pem of a rotation, but the node still trusts both roots.
    ca.rotate()
    shutil.copy(ca.roots, leaked)
    for role, name, directory in ("node", "a", "certs-a"), ("admin", "lan", "lan"), ("service", "tax", "tax"):
        ca.issue(role, name, out=directory)
    cluster.members[0].stop()
    cluster.members[0].start()
    cluster.kho("cluster", "sign")
    ca.drop_old()
    shutil.copy(ca.roots, admin)
    cluster.kho("get", "records", "key", "--certs", leaked, expect=1)

    # Without the CA's key, a directory could come from anyone.
    shutil.copytree(ca.dir, path("imitation"), ignore=shutil.ignore_patterns("ca-key.pem"))
    cluster.kho("cert", "revoke", old.replace(ca.dir, path("imitation")), expect=10)

    new, = set(glob.glob(ca.dir + "/issued/service.tax.*")) - {old}
    assert cluster.kho("cert", "revoke", new, "--json").json()["remaining"] == [os.path.realpath(old)]
    result = cluster.kho("cert", "revoke", old, "--json").json()
    assert (len(result["revoked"]), result["skipped"]) == (1, [])
    assert cluster.kho("get", "records", "key", "--certs", leaked, "--json", expect=10).json()["code"] == "ECERTREVOKED"

    # A key that was certified twice stays revoked until its last certificate expires.
    request("customs", "ed25519")
    issue = "issue", "service", "customs", "--ca", ca.dir, "--csr", "customs.csr"
    cert(*issue, "--lifetime", "1d")
    brief, = glob.glob(ca.dir + "/issued/service.customs.*")
    last, = cert(*issue, "--renew")["issued"]
    assert cluster.kho("cert", "revoke", brief, "--json").json()["revoked"][0]["until_s"] == last["not_after_s"]


def test_the_guide_retires_a_key_that_is_stolen_during_a_rotation():
    cert("ca", "rotate", "pki")
    refused("EBUSY", "no new key was created", "ca", "rotate", "pki", "--lifetime", "5y")
    cert(*ISSUE, "node", "a", "--renew")
    shutil.copytree(path("pki"), path("thief"))
    refused("EBUSY", "no new key was created", "ca", "rotate", "pki")

    run("sh", "-ec", *blocks("security.md", "If the CA's key is stolen"))
    assert cert("ca", "rotate", "pki")["roots"] == 3
    cert(*ISSUE, "node", "a", "b", "c", "--renew")
    cert(*ISSUE, "admin", "lan", "--renew")
    assert cert("ca", "retire", "pki", "--stolen")["roots"] == 1

    assert len(shown("pki/ca.stolen.pem")) == 2 and not os.path.exists(path("pki/ca.old.pem"))
    cert("issue", "admin", "thief", "--ca", "thief")
    shutil.copy(path("pki/ca.pem"), path("thief/admin/thief"))
    refused("ECERTISSUER", "no CA in ca.pem", "show", "thief/admin/thief")
