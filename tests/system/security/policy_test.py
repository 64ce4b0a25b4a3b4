"""An admin creates a secured cluster, changes its grants, limits and revocations, and secures a
running one. The repair daemon takes over from a signer that is about to expire."""

import time

from certs import CA
from harness import KHO, Node, Program, check, connect, done, hello, receive, run, say, wait_for

ca = CA()
lan, tax = ca.issue("admin", "lan"), ca.issue("service", "tax")


def start(name, *options):
    return Node(name, "--certs", ca.issue("node", name), "--memory", "256M", *options).start()


def address(node):
    return "127.0.0.1:%d" % node.port


def kho(*args, certs=lan, expect=0):
    return run(KHO, *args, "--cluster", seeds, "--certs", certs, "--json", expect=expect).json()


def security():
    return kho("cluster", "map")["security"]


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
for mistake in ("2001-01-01", "2090-02-30", "soon", "5"):
    check("--until" in kho(*grant, mistake, expect=2)["message"], "--until " + mistake)
check(kho(*grant, "90d", certs=tax, expect=10)["code"] == "EDENIED", "a service grants nothing")
check(kho(*grant, "90d")["changed"] and kho(*grant, "2090-12-31")["changed"] and
      not kho(*grant, "2090-12-31")["changed"], "only a change takes an epoch")
kho("grant", "add", "tax", "people", "list,write", "--purpose", "audit", "--until", "1y")
grants = kho("grant", "ls", "tax")["grants"]
check([(g["purpose"], g["rights"]) for g in grants] ==
      [("assessment", ["read"]), ("audit", ["list", "write"])] and
      grants[0]["until_s"] == time.mktime((2091, 1, 1, 0, 0, 0, 0, 0, -1)), "grants: %s" % grants)
kho("grant", "rm", "tax", "people", "--purpose", "audit")
kho("grant", "rm", "tax", "nothing", expect=7)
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
revoked = kho("cert", "revoke", tax)
check([entry["fingerprint"] for entry in security()["revocations"]] == [revoked["fingerprint"]] ==
      [run(KHO, "cert", "show", tax, "--json").json()["certificates"][0]["fingerprint"]], "revoked")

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
error = kho("cluster", "secure", "--deadline", "300ms", expect=10)
check(error["code"] == "EUNSIGNED", "only --permissive signs an unsigned map: %s" % error)
check(kho("cluster", "secure", "--permissive")["level"] == "permissive", "the first step")
kho("collection", "create", "people")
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
