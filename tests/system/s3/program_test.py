"""The program kho-s3: its options, access keys, HTTPS, health check, metrics and shutdown."""

import os
import shutil
import signal
import socket
import ssl

import pytest

from certs import web_certificate
from gateway import ACCESS_KEY, S3, SECRET, Gateway, error_of
from harness import KHO, Manager, path, run, wait_for
from raw_client import Request, connect, https_gateway, put, response_on, send

HEALTH = b"GET /-/health HTTP/1.1\r\nHost: a\r\n\r\n"


@pytest.fixture(scope="module")
def cluster(clusters):
    return clusters.local()


def write(name, text, mode=0o600):
    with open(path(name), "w", encoding="ascii") as file:
        file.write(text)
    os.chmod(path(name), mode)
    return path(name)


def test_unsafe_settings_are_refused(cluster):
    def refusal(*options):
        return run(S3, "serve", "--dir", cluster.dir, *options, expect=2).text

    line = "clerk %s\n" % SECRET
    assert "--access-keys FILE is required" in refusal()
    assert "add-key FILE NAME' creates the file" in refusal("--access-keys", path("absent"))
    for mode in 0o604, 0o620:
        assert "open to other users (mode %o)" % mode in refusal("--access-keys", write("keys", line, mode))
    for text, cause in ((SECRET, "line 1: a line must have a name and a secret"),
                        ("# comment\n\nclerk short", "line 3: the secret must have 16 to 128 characters"),
                        (line[:-1] + " only=write", "line 1: 'only' must be read or create"),
                        (line[:-1] + " buckets=", "line 1: 'buckets' must be names"),
                        (line[:-1] + " bucket=a", "may follow the secret"),
                        (2 * line, "line 2: an earlier line has the same name"),
                        ("# old\r" + line, "line 1: the line has a carriage return inside it"),
                        (line + "x" * 70000, "line 2: the line exceeds the limit of 64 KiB"),
                        ("".join("k%d %s\n" % (n % 50000, SECRET) for n in range(50002)), "line 50001: an earlier line"),
                        ("a/" + line, "line 1: the name must have")):
        message = refusal("--access-keys", write("keys", text))
        assert cause in message and SECRET not in message
    assert "pass --insecure" in refusal("--access-keys", write("keys", line, 0o640), "--listen", "0.0.0.0:0")
    for origin in "*", "null", "https://a.example/", "https://a.example:443":
        assert "list origins such as" in refusal("--cors-origins", origin)
    for domain in "https://s3.example", "s3.example:7790", "*.s3.example", ".s3.example":
        assert "give a host name such as" in refusal("--domain", domain)
    for setting, cause in (("https-cert = web.pem", "needs both --https-cert and --https-key"),
                           ("domain = s3.example:7790", "line 3: domain: give a host name")):
        assert cause in refusal("--config", write("s3.conf", "[serve]\naccess-keys = keys\n%s\n" % setting))


def test_access_keys_are_added_and_revoked_while_the_gateway_runs(cluster, gateway):
    def await_log(text):
        wait_for(text, lambda: text in gateway.log())

    open_connection = connect(gateway)
    open_connection.sendall(put("a", 0))
    assert response_on(open_connection) == (200, b"")
    key = run(S3, "add-key", gateway.key_file, "scanner", "--json").json()
    assert "has a key 'scanner' already" in run(S3, "add-key", gateway.key_file, "scanner", expect=2).text
    await_log("2 access keys reloaded")
    scanner = gateway.client("scanner", key["secret_access_key"])
    scanner.put_object(Bucket="records", Key="scanned", Body=b"1")

    gateway.write_keys({"scanner": key["secret_access_key"]})
    await_log("1 access key reloaded")
    open_connection.sendall(put("a", 0))
    assert response_on(open_connection) == (403, "InvalidAccessKeyId")

    gateway.write_keys({ACCESS_KEY: "short", "scanner": key["secret_access_key"]})
    await_log("only 1 access key is in use")
    gateway.process.send_signal(signal.SIGHUP)
    wait_for("SIGHUP reads the file", lambda: gateway.log().count("only 1 access key is in use") == 2)
    assert scanner.get_object(Bucket="records", Key="scanned")["Body"].read() == b"1"

    gateway.write_keys({ACCESS_KEY: "short"})
    await_log("only 0 access keys are in use")
    assert error_of(scanner.get_object, Bucket="records", Key="scanned") == (403, "InvalidAccessKeyId")


def test_add_key_creates_a_private_file():
    out = run(S3, "add-key", path("keys"), "scanner").out.decode()
    with open(path("keys"), encoding="ascii") as file:
        name, secret = file.read().split()
    assert out == "export AWS_ACCESS_KEY_ID=scanner\nexport AWS_SECRET_ACCESS_KEY=%s\n" % secret
    assert (name, len(secret), os.stat(path("keys")).st_mode & 0o777) == ("scanner", 40, 0o600)
    assert "invalid name 'a b'" in run(S3, "add-key", path("keys"), "a b", expect=2).text


def test_output_that_cannot_be_written_is_reported():
    def failure(*words):
        return run("sh", "-c", '"$@" >/dev/full', "sh", S3, *words, expect=6).text

    assert "cannot write to standard output: No space" in failure("version")
    assert "the key 'scanner' was added, but cannot be printed: No space" in failure("add-key", path("keys"), "scanner")
    with open(path("keys"), encoding="ascii") as file:
        assert file.read().startswith("scanner ")


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion")
def test_https_uses_modern_tls_and_a_renewed_certificate(cluster):
    gateway, first = https_gateway(cluster)
    s3, body = gateway.client(verify=path("web.pem")), os.urandom(3 << 20)
    s3.put_object(Bucket="records", Key="secret", Body=body)
    assert s3.get_object(Bucket="records", Key="secret")["Body"].read() == body
    assert connect(gateway, first).version() == "TLSv1.3"
    first.maximum_version = ssl.TLSVersion.TLSv1_2
    earlier = connect(gateway, first)
    assert earlier.version() == "TLSv1.2"
    first.set_ciphers("ALL:!AESGCM:!AESCCM:!CHACHA20:@SECLEVEL=0")
    first.minimum_version = ssl.TLSVersion.TLSv1
    for first.maximum_version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_1:
        with pytest.raises(OSError):
            connect(gateway, first)
    with pytest.raises(ConnectionError):
        send(gateway, HEALTH)

    second = web_certificate("second")
    wait_for("the reload", lambda: "HTTPS certificate reloaded" in gateway.log())
    earlier.sendall(HEALTH)
    assert response_on(earlier) == (200, b"healthy\n"), "an open connection keeps its certificate"
    write("web.pem", "not a certificate")
    wait_for("the refusal", lambda: "stays in use: %s: " % path("web.pem") in gateway.log())
    assert send(gateway, HEALTH, second) == (200, b"healthy\n")


def test_metrics_count_requests_and_name_nothing(gateway):
    gateway.s3.put_object(Bucket="records", Key="citizen", Body=b"12345")
    assert error_of(gateway.s3.get_object, Bucket="records", Key="nobody") == (404, "NoSuchKey")
    assert gateway.metrics().items() >= {
        'kho_s3_requests_total{method="PUT",status="2xx"}': 1, 'kho_s3_errors_total{code="NoSuchKey"}': 1,
        "kho_s3_request_seconds_count": 2, "kho_s3_received_bytes_total": 5, "kho_s3_healthy": 1}.items()
    wait_for("all memory is returned", lambda: gateway.metrics()["kho_s3_buffer_bytes"] == 0)
    _, page = send(gateway, HEALTH.replace(b"health", b"metrics"))
    assert b"citizen" not in page and b"nobody" not in page and ACCESS_KEY.encode() not in page
    if shutil.which("promtool"):
        run("promtool", "check", "metrics", stdin=page)


def test_health_check_follows_the_cluster(cluster, gateway):
    assert send(gateway, HEALTH) == (200, b"healthy\n")
    cluster.stop("a", "b")
    try:
        wait_for("503", lambda: send(gateway, HEALTH) == (503, b"the gateway cannot reach the cluster\n"))
    finally:
        cluster.start("a")
    wait_for("200", lambda: send(gateway, HEALTH) == (200, b"healthy\n"))
    assert send(gateway, put("again", 0)) == (200, b"")
    cluster.start("b")


def test_audit_log_names_the_access_key_of_each_request(cluster, gateway):
    auditor = cluster.issue("auditor", "main")
    cluster.kho("auditor", "add", "main")
    secret = run(S3, "add-key", gateway.key_file, "scanner", "--json").json()["secret_access_key"]
    wait_for("the new key", lambda: "2 access keys reloaded" in gateway.log())
    gateway.client("scanner", secret).put_object(Bucket="records", Key="audited", Body=b"1")
    gateway.s3.get_object(Bucket="records", Key="audited")

    def accesses():
        cluster.kho("audit", "collect", path("audit"), "--certs", auditor)
        rows = run(KHO, "audit", "who", path("audit"), "records", "audited", "--json", expect=None).json()["accesses"]
        return {(row["service"], row["actor"], row["action"]) for row in rows}

    expected = {(cluster.SERVICE, "scanner", "wrote"), (cluster.SERVICE, ACCESS_KEY, "read")}
    wait_for("the accesses %s" % expected, lambda: accesses() == expected)


def test_stopping_gateway_finishes_its_requests(cluster):
    manager = Manager("notify")
    gateway = Gateway(cluster, environment=manager.environment)
    manager.await_watchdog(2)
    assert manager.count(b"READY=1") == 1
    upload, _ = connect(gateway), connect(gateway)
    upload.sendall(put("last", 2) + b"1")
    wait_for("the upload begins", lambda: gateway.metrics()["kho_s3_active_requests"] == 1)
    gateway.process.send_signal(signal.SIGTERM)

    def refuses():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", gateway.port)) != 0

    wait_for("new connections are refused", refuses)
    upload.sendall(b"2")
    assert response_on(upload) == (200, b"")
    assert gateway.process.wait(60) == 0 and manager.count(b"STOPPING=1") == 1
    gateway.start()
    assert send(gateway, Request("GET", "/records/last").head()) == (200, b"12")
