"""`kho cert` creates a CA, issues, renews and shows certificates, and rotates the CA. It never
overwrites a key by accident, and the openssl command agrees with what it writes."""

import base64
import glob
import hashlib
import os
import shutil
import stat
import time

from certs import CA, ExternalCA, trust
from harness import KHO, check, done, path, run, say, skip, wait_for

if not shutil.which("openssl"):
    skip("openssl is not installed")
os.umask(0)  # The modes must not depend on the umask.


def cert(*args, expect=0):
    return run(KHO, "cert", *args, "--json", expect=expect).json()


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
    check(error["code"] == code and words in error["message"],
          "%s fails with %s and says '%s': %s" % (args, code, words, error))
    check(all_files() == before, "%s changes no file" % (args,))


def shown(name):
    return cert("show", name)["certificates"]


say("one command creates the CA and the directories of an admin and three nodes")
made = cert("ca", "pki", "--domain", "dc.example", "--admin", "lan", "--nodes", "a,b,c")
check([party["directory"] for party in made["issued"]] ==
      ["pki/admin/lan", "pki/node/a", "pki/node/b", "pki/node/c"], "the directories: %s" % made)
check({mode("pki"), mode("pki/node/a")} == {0o700} and
      {mode("pki/ca-key.pem"), mode("pki/node/a/key.pem")} == {0o600}, "only the owner has access")
check([name for name, text in all_files().items() if b"PRIVATE" in text and
       not name.endswith("key.pem")] == [], "no other file has a private key")
node, root = shown("pki/node/a")
check((node["domain"], node["role"], node["name"], node["state"], node["ca"], root["ca"]) ==
      ("dc.example", "node", "a", "current", False, True), "the node and its root: %s" % node)
check(node["not_after_s"] - node["not_before_s"] == 31557600 + 3600 and
      node["not_before_s"] <= time.time() - 3599, "it lasts a year, and is backdated: %s" % node)
run("openssl", "verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", "pki/ca.pem",
    "pki/node/a/cert.pem")
public = run("openssl", "pkey", "-in", "pki/node/a/key.pem", "-pubout", "-outform", "DER").out
check(node["fingerprint"] == hashlib.sha256(public).hexdigest(), "the fingerprint is the key's")
text = run(KHO, "cert", "show", "pki/node/a").text
check("node a in the domain dc.example" in text and "Not checked: whether" in text, text)

say("a mistake changes nothing")
issue = ("issue", "--ca", "pki")
refused("EEXIST", "already has a CA", "ca", "pki")
refused("EEXIST", "already has a ca.pem", "ca", "pki/node/a")
refused("EUSAGE", "invalid domain", "ca", "other", "--domain", "a/admin")
refused("EUSAGE", "invalid name ''", "ca", "other", "--nodes", "a,")
refused("EUSAGE", "given twice", "ca", "other", "--nodes", "a,b,a")
refused("EUSAGE", "cannot be used with", "ca", "pki", "--rotate", "--drop-old")
refused("EUSAGE", "invalid role", *issue, "none", "x")
refused("EUSAGE", "invalid name", *issue, "service", "good", "../x")
refused("EUSAGE", "give one name", *issue, "service", "x", "y", "--out", "x")
refused("EUSAGE", "--ca", "issue", "service", "x")
refused("ENOENT", "has no ca-key.pem", "issue", "service", "x", "--ca", "pki/node")
refused("EEXIST", "--renew", *issue, "node", "d", "a")
refused("EEXIST", "not of node b", *issue, "node", "b", "--out", "pki/node/a", "--renew")
refused("EEXIST", "directory of a CA", *issue, "node", "b", "--out", "pki", "--renew")
refused("ENOENT", "never issued", *issue, "node", "a", "aa", "--renew")
os.mkdir(path("public"), 0o777)
refused("EPERM", "all users can write", *issue, "node", "d", "--out", "public")
os.chmod(path("pki/ca-key.pem"), 0o644)
refused("ECERTFILES", "chmod 600", *issue, "node", "d")
os.chmod(path("pki/ca-key.pem"), 0o600)

say("a renewal replaces the key, and the CA still has the old certificate")
os.chmod(path("pki/node/a/key.pem"), 0o644)
refused("ECERTFILES", "open to all users", "show", "pki/node/a")
renewed = cert(*issue, "node", "a", "--renew")["issued"][0]["fingerprint"]
check(shown("pki/node/a")[0]["fingerprint"] == renewed != node["fingerprint"], "the key is new")
check(mode("pki/node/a/key.pem") == 0o640, "the group keeps its access, and others lose theirs")
copies = cert("show", *glob.glob(path("pki/issued/node.a.*")))["certificates"]
check({copy["fingerprint"] for copy in copies} == {renewed, node["fingerprint"]}, "both are kept")
os.mkdir(path("pki/node/a/key.pem.part"))
before = read("pki/node/a/cert.pem")
cert(*issue, "node", "a", "--renew", expect=6)
check(read("pki/node/a/cert.pem") == before, "if the key cannot be written, the old pair stays")
os.rmdir(path("pki/node/a/key.pem.part"))


def request(directory, *key):
    os.mkdir(path(directory), 0o700)
    run("openssl", "req", "-new", "-newkey", *key, "-noenc", "-keyout", directory + "/key.pem",
        "-out", directory + ".csr", "-subj", "/CN=x",
        "-addext", "subjectAltName=URI:kho://dc.example/admin/x")


say("a request supplies only the key")
request("tax", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
request("weak", "rsa:1024")
key = read("tax/key.pem")
refused("EEXIST", "already has a private key", *issue, "service", "tax", "--out", "tax")
cert(*issue, "service", "tax", "--csr", "tax.csr", "--out", "tax")
check(read("tax/key.pem") == key and shown("tax")[0]["role"] == "service", "the CA sets the role")
refused("ECERTFILES", "not supported", *issue, "service", "weak", "--csr", "weak.csr")
refused("EEXIST", "not the key of the request", *issue, "node", "a", "--csr", "tax.csr", "--renew")
refused("EEXIST", "belongs to service tax", *issue, "service", "x", "--csr", "tax.csr")
cert(*issue, "service", "tax", "--csr", "tax.csr", "--out", "tax", "--renew")
for out in (), ("--out", "tax"):
    refused("EUSAGE", "keeps its own key", *issue, "service", "tax", "--renew", *out)
forged = bytearray(run("openssl", "req", "-in", "tax.csr", "-outform", "DER").out)
forged[-1] ^= 1
with open(path("forged.csr"), "wb") as file:
    file.write(b"-----BEGIN CERTIFICATE REQUEST-----\n%s-----END CERTIFICATE REQUEST-----\n" %
               base64.encodebytes(forged))
refused("ESIGNATURE", "not signed by its own key", *issue, "service", "x", "--csr", "forged.csr")

say("the CA is rotated, and each directory is usable at every step")
old_key = read("pki/ca-key.pem")
for _ in range(2):
    check(cert("ca", "pki", "--rotate")["roots"] == 2, "a repeated --rotate adds no third root")
check(len(shown("pki/node/b")) == 3 and read("pki/ca-key.old.pem") == old_key,
      "the node trusts both roots, and the old key is kept")
cert(*issue, "node", "a", "b", "c", "--renew")
refused("EBUSY", "pki/admin/lan is from the old root", "ca", "pki", "--drop-old")
cert(*issue, "admin", "lan", "--renew")
for _ in range(2):
    cert("ca", "pki", "--drop-old")
    check([old["subject"] for old in shown("pki/ca.old.pem")] == [root["subject"]],
          "the old root is kept, because an admin may need it to sign the map again")
node, new_root = shown("pki/node/b")
check(node["issuer"] == new_root["subject"] != root["subject"] and node["domain"] == "dc.example"
      and not os.path.exists(path("pki/ca-key.old.pem")), "only the new root is left")
shutil.copy(path("pki/ca.pem"), path("tax"))
refused("ECERTISSUER", "no CA in ca.pem", "show", "tax")

say("certificates and CAs expire")
brief = CA("brief", lifetime="2s")
result = run(KHO, "cert", "issue", "admin", "x", "--ca", brief.dir, expect=None)
check("warning: the CA expires" in result.text or "has expired" in result.text, str(result))
expiring = cert(*issue, "monitor", "m", "--lifetime", "1s")["issued"][0]["directory"]

say("the openssl command alone makes usable directories")
external = ExternalCA(key="ec -pkeyopt ec_paramgen_curve:P-384")
for key in ("ed25519", "ec -pkeyopt ec_paramgen_curve:P-256", "rsa:2048"):
    directory = external.issue("admin", "lan", key=key)
    check(shown(directory)[0]["role"] == "admin", "a key of the type %s works" % key)
trust(directory, brief)
check(len(shown(directory)) == 3, "ca.pem may have several roots")
shown(external.issue("node", "a", names="DNS:a.example,URI:kho://kho/node/a"))
refused("ECERTNAME", "exactly one URI", "show", external.issue("node", "b", names="DNS:b.example"))

wait_for("both have expired", lambda: {
    shown(name)[0]["state"] for name in (brief.roots, expiring + "/cert.pem")} == {"expired"})
refused("ECERTEXPIRED", "expired at", "show", expiring)
refused("ECERTEXPIRED", "--rotate", "issue", "admin", "y", "--ca", brief.dir)
brief.rotate()
brief.issue("admin", "x")
brief.drop_old()
shown(brief.issue("admin", "y"))
done()
