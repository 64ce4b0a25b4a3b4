"""An admin creates a secured cluster, changes its grants, limits and revocations, and secures a
running one. The repair daemon takes over from a signer that is about to expire."""

import os
import shlex
import shutil
import time

from certs import CA
from harness import (KHO, NODE, Node, Program, check, connect, done, hello, path, receive, run, say,
                     wait_for)

ca = CA()
lan, tax = ca.issue("admin", "lan"), ca.issue("service", "tax")


def start(name, *options):
    return Node(name, "--certs", ca.issue("node", name), "--memory", "256M", *options).start()


def address(node):
    return "127.0.0.1:%d" % node.port


def kho(*args, certs=lan, expect=0):
    return run(KHO, *args, "--cluster", seeds, "--certs", certs, "--json", expect=expect).json()


def said(*args, certs=lan, expect=0):
    return run(KHO, *args, "--cluster", seeds, "--certs", certs, expect=expect).text


def security():
    return kho("cluster", "map")["security"]


say("a node with an unusable certificate creates no data directory")
run(NODE, "run", path("unused"), "--init", "--certs", tax, "--listen", "127.0.0.1:0", expect=2)
check(not os.path.exists(path("unused")), "the directory does not exist")

say("an admin's certificate creates an enforcing cluster with the names of the certificates")
nodes = [start(name) for name in ("hue", "vinh", "hanoi")]
seeds = ",".join(map(address, nodes))
init = (KHO, "cluster", "init", *map(address, nodes), "--partitions", "16", "--json", "--certs")
check(run(*init, tax, expect=10).json()["code"] == "EDENIED", "a service creates no cluster")
check(run(*init, lan, "--names", "a,b,c", expect=10).json()["code"] == "ENODENAME", "wrong names")
run(*init, lan)
first = kho("cluster", "map")
check([(node["name"], node["zone"]) for node in first["nodes"]] ==
      [("hue", "hue"), ("vinh", "vinh"), ("hanoi", "hanoi")] and
      first["security"]["level"] == "enforced", "the first map: %s" % first["nodes"])

say("grants and limits are added, replaced, listed and removed")
kho("collection", "create", "people")
grant = ("grant", "add", "tax", "people", "read", "--purpose", "assessment", "--until")
for mistake, cause in (("2001-01-01", "not in the future"), ("2090-02-30", "does not exist"),
                       ("2090-01-01 25:00:00", "does not exist"), ("200y", "100 years"),
                       ("soon", "neither"), ("5", "neither")):
    check(cause in kho(*grant, mistake, expect=2)["message"], "--until " + mistake)
check("minutes from now" in said(*grant, "30m"), "the duration is spelled out")
check("of an admin" in said("collection", "drop", "people", certs=tax, expect=10), "who may drop")
check(kho(*grant, "90d", certs=tax, expect=10)["code"] == "EDENIED", "a service grants nothing")
check(kho(*grant, "90d")["changed"] and kho(*grant, "2090-12-31")["changed"] and
      not kho(*grant, "2090-12-31")["changed"], "only a change takes an epoch")
check(not kho(*grant, "2091-01-01 00:00:00")["changed"], "the form that the list has is accepted")
kho("grant", "add", "tax", "people", "list,write", "--purpose", "audit", "--until", "1y")
grants = kho("grant", "ls", "tax")["grants"]
check([(g["purpose"], g["rights"]) for g in grants] ==
      [("assessment", ["read"]), ("audit", ["list", "write"])] and
      grants[0]["until_s"] == time.mktime((2091, 1, 1, 0, 0, 0, 0, 0, -1)), "grants: %s" % grants)
kho("grant", "rm", "tax", "people", "--purpose", "audit")
kho("grant", "rm", "tax", "nothing", expect=7)
for mistake in ("tax", "people", "--purpose", "audit"), ("taxx", "people"):
    text = said("grant", "rm", *mistake, expect=1)
    check("not found" in text and "tax has a grant on 'people' for the purpose 'assess" in text, text)
check("no service has a limit" in said("limit"), "an empty list is explained")
check("only to services" in said("limit", "lan", "--ops", "0"), "an admin has no limit")
kho("limit", "tax", "--ops", "500")
kho("limit", "tax", "--bytes", "1M")
check(kho("limit")["limits"] == [{"service": "tax", "operations": 500, "bytes": 1 << 20}], "limit")
text = run(KHO, "cluster", "map", "--cluster", seeds, "--certs", lan).text
check("security is enforced" in text and "assessment" in text and "audit" not in text, text)
check("grant of tax on 'people' for 'audit' removed" in nodes[1].log(), "the node logs the change")

say("a node joins only under the name in its certificate")
standby = start("dalat")
error = kho("node", "add", "d", address(standby), expect=10)
check(error["code"] == "ENODENAME" and "'dalat'" in error["message"], "the name: %s" % error)

say("a key is revoked while a node is down, but not by its own admin")
nodes[2].end()
check(kho("cert", "revoke", lan, expect=6)["code"] == "EPERM", "an admin keeps its own key")
run("openssl", "x509", "-in", ca.dir + "/node/hue/cert.pem", "-pubkey", "-noout", "-out", "hue.pem")
run("openssl", "x509", "-in", tax + "/cert.pem", "-key", tax + "/key.pem", "-force_pubkey",
    "hue.pem", "-out", "forged.pem")
check(kho("cert", "revoke", "forged.pem", expect=10)["code"] == "ECERTISSUER",
      "a service cannot have a node's key revoked under its own name")
revoked, = kho("cert", "revoke", tax)["revoked"]
check([entry["fingerprint"] for entry in security()["revocations"]] == [revoked["fingerprint"]] ==
      [run(KHO, "cert", "show", tax, "--json").json()["certificates"][0]["fingerprint"]], "revoked")

say("the older keys of a principal are named, and the printed command revokes them")
for _ in range(3):
    customs = ca.issue("service", "customs")
text = said("cert", "revoke", customs)
check(text.count("has another certificate") == 2, text)
command = shlex.split(next(line for line in text.splitlines() if "kho cert revoke" in line))
result = run(KHO, *command[1:], "--json").json()
check(len(result["revoked"]) == 2 and result["remaining"] == [], "none remains: %s" % result)

say("the map authority's key is revoked only when the node has another one")
old = shutil.copy(ca.dir + "/node/hue/cert.pem", path("old.pem"))
error = kho("cert", "revoke", old, expect=6)
check(error["code"] == "EBUSY" and "set-authority" in error["message"], "refused: %s" % error)
ca.issue("node", "hue")
wait_for("the revocation", lambda: kho("cert", "revoke", old, expect=None)["code"] == "OK")

say("the repair daemon signs the map after its certificate has been renewed")
older = ca.issue("admin", "repair", lifetime="1h")
kho("cluster", "secure", certs=older)
daemon = Program(KHO, "repair", "--watch", "--cluster", seeds, "--json", "--certs",
                 ca.issue("admin", "repair"))
wait_for("a second signer", lambda: nodes[0].log().count("another certificate has signed") == 2)
daemon.stop()

say("a running cluster is secured in two steps")
node = start("solo", "--insecure")
seeds = address(node)
run(KHO, "cluster", "init", seeds, "--names", "solo", "--partitions", "16")
run(KHO, "collection", "create", "people", "--cluster", seeds)
for command in (*grant, "1d"), ("limit", "tax", "--ops", "1"), ("cert", "revoke", tax):
    text = run(KHO, *command, "--cluster", seeds, expect=10).text
    check("not secured" in text and "kho cluster secure" in text, text)
error = kho("cluster", "secure", "--deadline", "300ms", expect=10)
check(error["code"] == "EUNSIGNED", "only --permissive signs an unsigned map: %s" % error)
check(kho("cluster", "secure", "--permissive")["level"] == "permissive", "the first step")
kho("put", "people", "key", "value", certs=tax)
plaintext = connect(node.port)
plaintext.sendall(hello())
receive(plaintext, 128)
error = kho("cluster", "secure", expect=6)
check(error["code"] == "EBUSY" and "1 open connection without TLS" in error["message"] and
      security()["level"] == "permissive", "a plaintext client stops the second step: %s" % error)
forced = kho("cluster", "secure", "--force")
check(forced["level"] == "enforced" and "tax" in [entry["name"] for entry in forced["denials"]],
      "the second step shows whom it cuts off: %s" % forced)
kho("put", "people", "key", "value", certs=tax, expect=10)
check(kho("cluster", "secure", "--permissive")["level"] == "enforced", "the level stays")
done()
