"""The client uses TLS with --certs, names the cause of each refusal, and follows new files."""

import json
import os
import shutil
import signal
import threading
import time

from certs import CA, trust
from harness import BIN, KHO, Node, Program, check, done, path, run, say, wait_for

ca = CA()
admin = ca.issue("admin", "lan")
nodes = [Node(name, "--certs", ca.issue("node", name)) for name in "abc"]
for node in nodes:
    node.start()
addresses = ["127.0.0.1:%d" % node.port for node in nodes]


def kho(certs, *args, cluster=",".join(addresses), **options):
    return run(KHO, "--cluster", cluster, *(("--certs", certs) if certs else ()), *args, **options)


say("an admin creates a cluster, and small and large values pass through TLS")
run(KHO, "cluster", "init", *addresses, "--certs", admin, "--partitions", "16")
kho(admin, "collection", "create", "records")
large = os.urandom(3 << 20)
kho(admin, "put", "records", "large", "-", stdin=large)
kho(admin, "put", "records", "small", "value")
check(kho(admin, "get", "records", "large").out == large, "the large value is intact")

say("unusable files are a usage error that names the file")
error = kho(path("missing"), "get", "records", "small", "--json", expect=2).json()
check(error["code"] == "ECERTFILES" and "missing/cert.pem" in error["message"], str(error))
for certs, code, hint in ((ca.dir, "ECERTFILES", "the CA's directory"),
                          (admin + "/cert.pem", "ECERTFILES", "this is a file"),
                          (ca.issue("node", "d", out="d"), "ECERTNAME", "certificate of node 'd'")):
    error = kho(certs, "get", "records", "small", "--json", expect=2).json()
    check(error["code"] == code and hint in error["message"], str(error))

say("each refusal has its own code, long before the deadline")
stranger = CA("other")
foreign = stranger.issue("admin", "lan")
trusting = stranger.issue("admin", "minh")
trust(trusting, ca)
plain = Node("plain")
plain.start()
revoked = ca.issue("service", "revoked", out="revoked")
kho(admin, "cert", "revoke", revoked)
for certs, cluster, code in ((foreign, addresses[0], "ENODEISSUER"),
                             (trusting, addresses[0], "ECERTISSUER"),
                             (revoked, ",".join(addresses), "ECERTREVOKED"),
                             (None, addresses[0], "EPLAINTEXT"),
                             (admin, "127.0.0.1:%d" % plain.port, "ENOTLS")):
    error = kho(certs, "get", "records", "small", "--json", "--deadline", "1h", cluster=cluster,
                expect=10).json()
    check(error["code"] == code, "%s is reported, not %s" % (code, error))
for certs, cluster, advice in ((foreign, addresses[0], "check_ca"),
                               (admin, "127.0.0.1:%d" % plain.port, "check_node_certificates")):
    step = kho(certs, "status", "--json", cluster=cluster, expect=10).json()["next"]
    check(step["advice"] == advice, "the next step is about the certificate: %s" % step)

say("a denial names the principal, the collection, what is missing and the remedy")
tax = ca.issue("service", "tax", out="tax")
kho(admin, "collection", "create", "plain", "--mode", "register")
RIGHT = ("right '{0}' on the collection '{1}'; an admin can run "
         "'kho grant add tax {1} {0} --purpose PURPOSE --until DATE'")
ADMIN = "role admin; use an admin's certificate"
OBSERVER = "role admin, monitor or auditor; use a certificate with one of these roles"
for command, missing in (("get records small", RIGHT.format("read", "records")),
                         ("put records k v", RIGHT.format("write", "records")),
                         ("put plain k v", RIGHT.format("write", "plain")),
                         ("ls records", RIGHT.format("list", "records")),
                         ("collection create mine", ADMIN),
                         ("verify", OBSERVER)):
    result = kho(tax, *command.split(), "--json", "--deadline", "1h", expect=10, within=20)
    check(result.json()["code"] == "EDENIED" and
          result.json()["detail"] == "service 'tax' lacks the " + missing, str(result))
for command, role in ("status", "a monitor, an auditor or an admin"), ("repair", "an admin"):
    error = kho(tax, command, "--json", expect=10).json()
    check(error["code"] == "EDENIED" and "certificate of " + role in error["message"], str(error))

say("a paused service gets the map and is told of its limit, and the admin sees the pause")
kho(admin, "grant", "add", "tax", "plain", "read", "--purpose", "census", "--until", "1d")
result = kho(tax, "put", "plain", "k", "v", "--purpose", "census", expect=10)
check("add tax plain read,write --purpose census" in result.text, "no right is lost: %s" % result)
kho(admin, "limit", "tax", "--ops", "1", "--bytes", "2")
LIMIT = "service 'tax' has a limit of 1 operation and 2 bytes per second"
kho(tax, "get", "plain", "k", "--deadline", "500ms", expect=None)  # This starts the pauses.
result = kho(tax, "get", "plain", "k", "--json", "--deadline", "700ms", expect=3)
check(LIMIT in result.json()["detail"], "the record's detail names the limit: %s" % result)
result = kho(tax, "ls", "plain", "--deadline", "700ms", expect=3)
check("kho limit tax --ops 1 --bytes 2" in result.text, "the command names the limit: %s" % result)
text = " ".join(kho(admin, "status", expect=None).text.split())
check("Throttled service tax" in text and "or served only while permissive" in text, text)
kho(admin, "limit", "tax", "--ops", "0", "--bytes", "0")

say("an open client can use a new grant at once, and is told when it has expired")
driver = Program(os.path.join(BIN, "conformance_driver"))


def call(command):
    """Returns the last line of the driver's response."""
    driver.process.stdin.write(command.encode() + b"\n")
    driver.process.stdin.flush()
    lines = (line.decode().strip() for line in driver.process.stdout)
    return next(line for line in lines if not line.startswith("record OK"))


get = "get %s %s" % (b"records".hex(), b"small".hex())
call("open %s certs=%s" % (",".join(addresses), tax))
check("EDENIED" in call(get), "the service has no grant yet")
kho(admin, "grant", "add", "tax", "records", "read", "--purpose", "census", "--until", "1d")
check(call(get) == "ok", "the first call after the grant succeeds")
kho(admin, "grant", "add", "tax", "records", "read", "--purpose", "census", "--until", "2s")
wait_for("the grant expires", lambda: "the purpose 'census' has expired" in call(get))
end = next(grant["until_s"] for grant in kho(admin, "grant", "ls", "--json").json()["grants"]
           if grant["collection"] == "records")
check(time.strftime("it ended at %F %T UTC", time.gmtime(end)) in call(get), "the end is named")

say("a client under load moves to a new certificate and a new CA, and no call fails")
worker = ca.issue("admin", "worker")
old_worker = shutil.copytree(worker, path("old-worker"))
failures, calls, stopping = [], [0], threading.Event()


def load():
    while not stopping.is_set():
        for command in ("put %s 6b 76", "get %s 6b", "list %s 10 keys"):
            response = call(command % b"records".hex())
            failures.extend([response] if response != "ok" else [])
            calls[0] += 1


def await_calls():
    goal = calls[0] + 30
    wait_for("the load makes progress", lambda: calls[0] >= goal or failures)


def reload_nodes():
    for node in nodes:
        before = node.log().count("certificate reloaded")
        node.signal(signal.SIGHUP)
        wait_for("a node reloads", lambda: node.log().count("certificate reloaded") > before)


check(call("open %s certs=%s" % (",".join(addresses), worker)) == "ok", "the client opens")
thread = threading.Thread(target=load, daemon=True)
thread.start()
parties = [path("pki", "node", name) for name in "abc"] + [admin, worker]
ca.rotate()
for directory in parties:
    shutil.copy(ca.roots, directory)
reload_nodes()
await_calls()
for role, name in (*(("node", name) for name in "abc"), ("admin", "lan"), ("admin", "worker")):
    ca.issue(role, name)
reload_nodes()
kho(admin, "cert", "revoke", old_worker)
await_calls()
ca.drop_old()
for directory in parties:
    shutil.copy(ca.roots, directory)
reload_nodes()
await_calls()
stopping.set()
thread.join()
driver.wait()
check(not failures, "no call fails: %s" % failures[:3])

say("a daemon reloads on SIGHUP, and keeps its certificate if the files are invalid")
daemon = Program(KHO, "repair", "--watch", "--json", "--cluster", addresses[0],
                 environment={"KHO_CERTS": worker})


def await_event(name):
    events = (json.loads(line) for line in daemon.process.stdout)
    return next(event for event in events if event["event"] == name)


await_event("watching")
daemon.process.send_signal(signal.SIGHUP)
await_event("certificate_reloaded")
with open(os.path.join(worker, "key.pem"), "w") as key:
    key.write("damaged")
event = await_event("certificate_rejected")
check(event["code"] == "ECERTFILES" and "key.pem" in event["message"], str(event))
daemon.stop()

done()
