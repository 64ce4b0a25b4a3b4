"""Every program works in a secured cluster with the least role that it needs, and names what it
lacks otherwise. The monitor serves HTTPS, and reports on certificates, grants and quotas."""

import contextlib
import http.client
import json
import os
import shutil
import ssl

from harness import KHO, Cluster, check, connect, done, path, run, say, wait_for
from members import free_ports

DENIED = 10
cluster = Cluster(secure=True)
tax, police, watcher = (cluster.issue("service", "tax"), cluster.issue("service", "police"),
                        cluster.issue("monitor", "watcher"))


def refused(certs, args, *phrases):
    result = cluster.kho(*args, "--certs", certs, expect=DENIED)
    check(all(phrase in result.text for phrase in phrases), "%s is in: %s" % (phrases, result))


def status(certs):
    return cluster.kho("status", "--json", "--deadline", "10s", "--certs", certs).json()


def warnings(snapshot):
    return {warning["code"]: warning for warning in snapshot["warnings"]}


say("a program that needs another role says which")
for command in ("status",), ("monitor",), ("node", "ok-to-stop", "a"):
    refused(tax, command, "a monitor, an auditor or an admin", "service tax")
for command in ("repair",), ("repair", "--watch"), ("expire",), ("restore", path("b"), "records"):
    refused(watcher, command, "certificate of an admin", "monitor watcher")
result = run(KHO, "--cluster", cluster.seeds(), "status", "--json", expect=DENIED)
check(result.json()["next"]["advice"] == "check_certificate", "plaintext is explained: %s" % result)

say("a monitor can probe once an admin has created kho.health")
snapshot = status(watcher)
check(snapshot["health"] == "healthy" and "probe_denied" in warnings(snapshot), str(snapshot))
status(cluster.admin)
snapshot = status(watcher)
check(snapshot["quality"]["live"]["ok"] and set(warnings(snapshot)) == {"no_auditor"}, str(snapshot))

say("one service imports, and another exports and backs up")
CSV = b"id,name\n1,Lan\n2,Minh\n"
IMPORT = "import", "records", "-", "--format", "csv", "--key", "id", "--certs", tax
cluster.kho(*IMPORT, stdin=CSV, expect=DENIED)
cluster.grant("tax", "records", "write")
check("write for an import" in cluster.kho(*IMPORT, stdin=CSV).text, "the header needs a grant")
cluster.kho("collection", "create", "other")
cluster.kho("import", "other", *IMPORT[2:-2], stdin=CSV)  # This creates kho.imports.
cluster.grant("tax", "kho.imports", "write")
check("warning" not in cluster.kho(*IMPORT, stdin=CSV).text, "the header is saved")
cluster.grant("police", "records", "list", until="3d")
refused(police, ("export", "records", "-", "--format", "csv"), "kho.imports", "read on it")
cluster.grant("police", "kho.imports", "read")
exported = cluster.kho("export", "records", "-", "--format", "csv", "--certs", police).out
check(sorted(exported.split()) == sorted(CSV.split()), "the export is complete: %s" % exported)
refused(police, ("backup", path("denied"), "other"), "other")
BACKUP = "backup", path("backup"), "records", "--certs", police
check("grant write on it" in cluster.kho(*BACKUP).text, "the report needs a grant")
cluster.grant("police", "kho.health", "write")
cluster.kho(*BACKUP)
check(status(watcher)["jobs"]["backups"][0]["collection"] == "records", "the backup is reported")

say("an admin restores and repairs")
cluster.kho("restore", path("backup"), "records", "--as", "restored")
cluster.stop("c")
cluster.kho("put", "restored", "3", "3,Hoa")
cluster.start("c")
daemon = cluster.kho_background("repair", "--watch")
wait_for("the daemon repairs", lambda: cluster.kho("verify", "restored", expect=None).code == 0)
daemon.stop()
check(cluster.kho("get", "restored", "1").out == b"1,Lan", "the record is restored")

say("a mirror reads as a service, and writes to a cluster with another CA as its admin")
target = Cluster(None, "target", secure=True)
MIRROR = "mirror", "records", "--to", target.seeds(), "--once"
refused(police, MIRROR, "certificate of an admin")
cluster.kho(*MIRROR, "--certs", police, "--to-certs", target.admin)
check(target.kho("get", "records", "2").out == b"2,Minh", "the record is mirrored")


def web_certificate(name):
    """Installs an ordinary server certificate, and returns a context that trusts only that one."""
    run("openssl", "req", "-x509", "-config", os.devnull, "-newkey", "ec", "-pkeyopt",
        "ec_paramgen_curve:P-256", "-noenc", "-keyout", path("web.key"), "-out", path(name),
        "-subj", "/CN=" + name, "-addext", "subjectAltName=IP:127.0.0.1")
    shutil.copy(path(name), path("web.pem"))
    return ssl.create_default_context(cafile=path(name))


def fetch(target_path, context):
    """Returns the body of a response, or "" if the connection fails."""
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=30,
                                                        context=context)) as connection:
        try:
            connection.request("GET", target_path, headers={"Host": "kho.example"})
            return connection.getresponse().read().decode()
        except (ConnectionError, ssl.SSLError):
            return ""


say("the monitor serves HTTPS, and warns about certificates, grants and quotas")
first, (port,) = web_certificate("first"), free_ports(1)
HTTPS = "--https-cert", path("web.pem"), "--https-key", path("web.key")
cluster.kho("monitor", *HTTPS[:2], expect=2)
monitor = cluster.kho_background("monitor", "--certs", watcher, "--listen", "127.0.0.1:%d" % port,
                                 "--interval", "100ms", "--json", *HTTPS)
cluster.kho("collection", "set", "other", "--quota", "100")
with open(os.path.join(cluster.ca, "node", "b", "cert.pem"), "w", encoding="ascii") as file:
    file.write("not a certificate")
EXPECTED = {"grant_ending", "quota_filling", "certificate_rejected"}
wait_for("the warnings %s" % EXPECTED, lambda: EXPECTED <= set(warnings(
    json.loads(fetch("/status.json", first) or "{}").get("snapshot") or {"warnings": []})))
metrics = fetch("/metrics", first)
for sample in ('kho_cluster_security{state="enforced"} 1',
               'kho_collection_quota_bytes{collection="other"} 100',
               'kho_grant_end_timestamp_seconds{service="police",collection="records",',
               'kho_node_certificate_rejected{node="b",zone="b"} 1',
               *('kho_certificate_expiry_timestamp_seconds{role="%s",name="%s"}' % principal for
                 principal in (("signer", "local"), ("node", "a"), ("monitor", "watcher")))):
    check("\n" + sample in metrics, "the metrics have %s:\n%s" % (sample, metrics))
if shutil.which("promtool"):
    run("promtool", "check", "metrics", stdin=metrics.encode())

say("plaintext and silent clients do no harm, and a renewed certificate is used")
silent = [connect(port) for _ in range(150)]
silent[-1].sendall(b"GET / HTTP/1.0\r\n\r\n")
with contextlib.suppress(ConnectionError):
    check(b"HTTP" not in silent[-1].recv(100), "plaintext gets no response")
second = web_certificate("second")
wait_for("the new certificate", lambda: fetch("/health", second))
check(fetch("/page.js", second).rstrip().endswith(";"), "a long response is complete")
logged = [json.loads(line)["event"] for line in monitor.stop().out.splitlines()]
check("https_reloaded" in logged, "the reload is logged: %s" % logged)
done()
