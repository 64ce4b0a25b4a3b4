"""Every program works in a secured cluster with the least role that it needs, and names what it
lacks otherwise. The monitor serves HTTPS, and reports on certificates, grants and quotas."""

import contextlib
import http.client
import json
import os
import re
import shutil
import ssl

import pytest

from certs import web_certificate
from harness import AGENT, KHO, ROOT, await_replicas, connect, path, run, say, wait_for
from members import free_ports

DENIED = 10
CSV = b"id,name\n1,Lan\n2,Minh\n"


@pytest.fixture
def cluster(clusters):
    return clusters.local(service=False)


@pytest.fixture
def tax(cluster):
    return cluster.issue("service", "tax")


@pytest.fixture
def watcher(cluster):
    return cluster.issue("monitor", "watcher")


def refused(cluster, certs, args, *phrases, program=KHO):
    result = run(program, "--dir", cluster.dir, *args, "--certs", certs, expect=DENIED)
    assert all(phrase in result.text for phrase in phrases), "%s is in: %s" % (phrases, result)


def status(cluster, certs):
    return cluster.kho("status", "--json", "--deadline", "10s", "--certs", certs).json()


def warnings(snapshot):
    return {warning["code"]: warning for warning in snapshot["warnings"]}


def fetch(port, target_path, context):
    """Returns the body of a response, or "" if the connection fails."""
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, timeout=30,
                                                        context=context)) as connection:
        try:
            connection.request("GET", target_path, headers={"Host": "kho.example"})
            return connection.getresponse().read().decode()
        except (ConnectionError, ssl.SSLError):
            return ""


def start_https_monitor(cluster, watcher):
    """Returns the monitor, its port, and a context that trusts it."""
    first, (port,) = web_certificate("first"), free_ports(1)
    https = "--https-cert", path("web.pem"), "--https-key", path("web.key")
    cluster.agent("monitor", *https[:2]).wait(expect=2)
    monitor = cluster.agent("monitor", "--certs", watcher, "--listen", "127.0.0.1:%d" % port,
                                     "--interval", "100ms", "--json", *https)
    wait_for("the monitor serves", lambda: fetch(port, "/health", first))
    return monitor, port, first


@pytest.fixture
def metrics(cluster, watcher):
    """The metrics of a monitor that warns about a certificate, a grant and a quota."""
    status(cluster, cluster.admin)
    cluster.kho("import", "other", "-", "--create", "--format", "csv", "--key", "id", stdin=CSV)
    cluster.grant("police", "records", "list", until="3d")
    monitor, port, first = start_https_monitor(cluster, watcher)
    cluster.kho("collection", "set", "other", "--quota", "100B", "--yes")
    with open(os.path.join(cluster.ca, "node", "b", "cert.pem"), "w", encoding="ascii") as file:
        file.write("not a certificate")
    expected = {"grant_ending", "quota_filling", "certificate_rejected"}
    wait_for("the warnings %s" % expected, lambda: expected <= set(warnings(
        json.loads(fetch(port, "/status.json", first) or "{}").get("snapshot") or {"warnings": []})))
    for page in "/", "/status.json", "/metrics":
        assert not re.search("police|purpose", fetch(port, page, first)), page + " shows no grant"
    yield fetch(port, "/metrics", first)
    monitor.stop()


def test_program_that_needs_another_role_says_which(cluster, tax, watcher):
    for command in ("status",), ("node", "ok-to-stop", "a"):
        refused(cluster, tax, command, "a monitor, an auditor or an admin", "service tax")
    for command in ("repair",), ("cluster", "accept-loss"), ("expire",), ("sweep",), ("restore", path("b"), "records"):
        refused(cluster, watcher, command, "certificate of an admin", "monitor watcher")
    refused(cluster, tax, ["monitor"], "a monitor, an auditor or an admin", "service tax", program=AGENT)
    refused(cluster, watcher, ["repair"], "certificate of an admin", "monitor watcher", program=AGENT)
    result = run(KHO, "--cluster", cluster.seeds(), "status", "--json", expect=DENIED)
    assert result.json()["next"]["advice"] == "check_certificate", "plaintext is explained: %s" % result


def test_monitor_can_probe_once_an_admin_has_created_kho_health(cluster, watcher):
    snapshot = status(cluster, watcher)
    assert snapshot["health"] == "healthy" and "probe_denied" in warnings(snapshot), str(snapshot)
    status(cluster, cluster.admin)
    snapshot = status(cluster, watcher)
    assert snapshot["quality"]["live"]["ok"] and set(warnings(snapshot)) <= {"node_warning"}, str(snapshot)


def test_records_are_imported_and_copied_with_the_least_rights(clusters, cluster, tax, watcher):
    police = cluster.issue("service", "police")
    status(cluster, cluster.admin)  # This creates kho.health.

    say("one service imports, and another exports and backs up")
    import_csv = "import", "records", "-", "--format", "csv", "--key", "id", "--certs", tax
    text = cluster.kho(*import_csv, stdin=CSV, expect=DENIED).text
    assert "kho grant add tax records" in text and "right 'write'" in text, "the error names the missing grant"
    cluster.grant("tax", "records", "write")
    assert "'write' on kho.imports" in cluster.kho(*import_csv, stdin=CSV).text, "the header is not saved yet"
    cluster.kho(*import_csv[:-2], stdin=CSV)

    say("a service that finds another header and cannot save its own stores no row")
    swapped = b"name,id\nVu,swapped\n"
    cluster.grant("tax", "kho.imports", "read")
    for plan in ("--plan",), ():
        assert "ask an admin to grant write on it" in cluster.kho(*import_csv, *plan, stdin=swapped, expect=DENIED).text
    with open(path("large.csv"), "wb") as file:
        file.write(swapped + b"".join(b"Vu,k%d\n" % number for number in range(30000)))
    cluster.kho("import", "records", "large.csv", "--certs", tax, expect=DENIED)
    for key in "swapped", "k0":
        cluster.kho("get", "records", key, expect=1)
    cluster.kho(*import_csv, stdin=b"ID,Name\nnew,Vu\n")
    cluster.kho("del", "records", "new")
    cluster.kho("collection", "create", "other")
    cluster.grant("tax", "kho.imports", "write")
    assert "warning" not in cluster.kho(*import_csv, stdin=CSV).text, "the header is saved"
    cluster.grant("police", "records", "list", until="3d")
    export = "export", "records", "-", "--format", "csv"
    for options, rows in (("--columns", "id,name"), CSV.split()), (("--no-header",), CSV.split()[1:]):
        exported = cluster.kho(*export, *options, "--certs", police).out
        assert sorted(exported.split()) == sorted(rows), "the saved header is not needed: %s" % exported
    assert "'read' on kho.imports" in cluster.kho(*export, "--certs", police).text
    cluster.grant("police", "kho.imports", "read")
    exported = cluster.kho("export", "records", "-", "--format", "csv", "--certs", police).out
    assert sorted(exported.split()) == sorted(CSV.split()), "the export is complete: %s" % exported
    refused(cluster, police, ("backup", "create", path("denied"), "other", "--unencrypted"), "other")
    backup = "backup", "create", path("backup"), "records", "--unencrypted", "--certs", police
    assert "grant write on it" in cluster.kho(*backup).text, "the report needs a grant"
    cluster.grant("police", "kho.health", "write")
    cluster.kho(*backup)
    assert status(cluster, watcher)["jobs"]["backups"][0]["collection"] == "records", "the backup is reported"

    say("an admin restores and repairs")
    cluster.kho("restore", path("backup"), "records", "--as", "restored")
    cluster.stop("c")
    cluster.kho("put", "restored", "3", "3,Hoa")
    cluster.start("c")
    daemon = cluster.agent("repair")
    await_replicas(cluster, "restored", repair=False, within=30)  # The daemon repairs.
    daemon.stop()
    assert cluster.kho("get", "restored", "1").out == b"1,Lan", "the record is restored"

    say("a mirror reads as a service, and writes to a cluster with another CA as its admin")
    target = clusters.local(None, "target", service=False)
    mirror = "mirror", "sync", "records", "--to", target.seeds()
    refused(cluster, police, mirror, "certificate of an admin")
    cluster.kho(*mirror, "--certs", police, "--to-certs", target.admin)
    assert target.kho("get", "records", "2").out == b"2,Minh", "the record is mirrored"


def test_monitor_reports_on_certificates_grants_and_quotas(metrics):
    for sample in ('kho_cluster_security{state="enforced"} 1',
                   'kho_collection_quota_bytes{collection="other"} 100',
                   'kho_grant_end_timestamp_seconds ',
                   'kho_node_certificate_rejected{node="b",zone="b"} 1',
                   *('kho_certificate_expiry_timestamp_seconds{role="%s",name="%s"}' % principal for
                     principal in (("signer", "local"), ("node", "a"), ("monitor", "watcher")))):
        assert "\n" + sample in metrics, "the metrics have %s:\n%s" % (sample, metrics)


@pytest.mark.skipif(not shutil.which("promtool"), reason="promtool is not installed")
def test_metrics_of_a_secured_cluster_are_well_formed(metrics):
    run("promtool", "check", "metrics", stdin=metrics.encode())


def test_https_monitor_withstands_bad_clients_and_uses_a_renewed_certificate(cluster, watcher):
    monitor, port, _ = start_https_monitor(cluster, watcher)
    silent = [connect(port) for _ in range(150)]
    silent[-1].sendall(b"GET / HTTP/1.0\r\n\r\n")
    with contextlib.suppress(ConnectionError):
        assert b"HTTP" not in silent[-1].recv(100), "plaintext gets no response"
    older = ssl.create_default_context(cafile=path("first"))
    older.maximum_version = ssl.TLSVersion.TLSv1_2
    assert fetch(port, "/health", older) == "", "TLS 1.2 is refused"
    second = web_certificate("second")
    wait_for("the new certificate", lambda: fetch(port, "/health", second))
    with open(ROOT + "/client/tools/agent/monitor/page/text.js", encoding="utf-8") as source:
        assert fetch(port, "/text.js", second) == source.read(), "a long response is complete"
    logged = [json.loads(line)["event"] for line in monitor.stop().out.splitlines()]
    assert "https_reloaded" in logged, "the reload is logged: %s" % logged
