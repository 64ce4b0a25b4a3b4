"""The client uses TLS with --certs, names the cause of each refusal, and follows new files."""

import json
import os
import shutil
import signal
import threading
import time

import pytest

from certs import CA, trust
from harness import AGENT, BIN, KHO, PROBE, Node, Program, add_cleanup, path, run, wait_for

RIGHT = ("right '{0}' on the collection '{1}'; an admin can run "
         "'kho grant add tax {1} {0} --purpose PURPOSE --until DATE'")
ADMIN = "role admin; use an admin's certificate"
OBSERVER = "role admin, monitor or auditor; use a certificate with one of these roles"


@pytest.fixture
def ca():
    return CA()


@pytest.fixture
def admin(ca):
    return ca.issue("admin", "lan")


@pytest.fixture
def members(clusters, ca, admin):
    """A secured cluster with the record `small` in `records`, and the empty collection `plain`."""
    members = clusters.of([clusters.member(name, certs=ca.issue("node", name))
                           for name in "abc"], prefix=("env", "KHO_CERTS=" + admin), partitions=16)
    kho(members, admin, "put", "records", "small", "value")
    kho(members, admin, "collection", "create", "plain")
    return members


@pytest.fixture
def tax(ca):
    return ca.issue("service", "tax", out="tax")


@pytest.fixture
def driver():
    return Program(os.path.join(BIN, "conformance_driver"))


def kho(members, certs, *args, cluster=None, **options):
    return run(KHO, "--cluster", cluster or members.cluster, *(("--certs", certs) if certs else ()), *args,
               **options)


def call(driver, command):
    """Returns the last line of the driver's response."""
    driver.process.stdin.write(command.encode() + b"\n")
    driver.process.stdin.flush()
    lines = (line.decode().strip() for line in driver.process.stdout)
    return next(line for line in lines if not line.startswith("record OK"))


def reload_nodes(members):
    for node in members:
        before = node.log().count("certificate reloaded")
        node.signal(signal.SIGHUP)
        wait_for("a node reloads", lambda: node.log().count("certificate reloaded") > before)


def await_event(daemon, name):
    events = (json.loads(line) for line in daemon.process.stdout)
    return next(event for event in events if event["event"] == name)


def test_large_value_passes_through_tls(members, admin):
    large = os.urandom(3 << 20)
    kho(members, admin, "put", "records", "large", "-", stdin=large)
    assert kho(members, admin, "get", "records", "large").out == large, "the large value is intact"


def test_unusable_files_are_a_usage_error_that_names_the_file(members, ca, admin):
    error = kho(members, path("missing"), "get", "records", "small", "--json", expect=2).json()
    assert error["code"] == "ECERTFILES" and "missing/cert.pem" in error["message"], str(error)
    for certs, code, hint in ((ca.dir, "ECERTFILES", "the CA's directory"),
                              (admin + "/cert.pem", "ECERTFILES", "this is a file"),
                              (ca.issue("node", "d", out="d"), "ECERTNAME", "certificate of node 'd'")):
        error = kho(members, certs, "get", "records", "small", "--json", expect=2).json()
        assert error["code"] == code and hint in error["message"], str(error)


def test_each_refusal_has_its_own_code_long_before_the_deadline(members, ca, admin):
    seed = members.members[0].address
    stranger = CA("other")
    foreign = stranger.issue("admin", "lan")
    trusting = stranger.issue("admin", "minh")
    trust(trusting, ca)
    plain = Node("plain")
    plain.start()
    revoked = ca.issue("service", "revoked", out="revoked")
    kho(members, admin, "cert", "revoke", revoked)
    for certs, cluster, code in ((foreign, seed, "ENODEISSUER"),
                                 (trusting, seed, "ECERTISSUER"),
                                 (revoked, members.cluster, "ECERTREVOKED"),
                                 (None, seed, "EPLAINTEXT"),
                                 (admin, "127.0.0.1:%d" % plain.port, "ENOTLS")):
        error = kho(members, certs, "get", "records", "small", "--json", "--deadline", "1h", cluster=cluster,
                    expect=10).json()
        assert error["code"] == code, "%s is reported, not %s" % (code, error)
    for certs, cluster, advice in ((foreign, seed, "check_ca"),
                                   (admin, "127.0.0.1:%d" % plain.port, "check_node_certificates")):
        step = kho(members, certs, "status", "--json", cluster=cluster, expect=10).json()["next"]
        assert step["advice"] == advice, "the next step is about the certificate: %s" % step


def test_denial_names_the_principal_the_missing_right_and_the_remedy(members, tax):
    for command, missing in (("get records small", RIGHT.format("read", "records")),
                             ("put records k v", RIGHT.format("write", "records")),
                             ("put plain k v", RIGHT.format("write", "plain")),
                             ("ls records", RIGHT.format("list", "records")),
                             ("collection create mine", ADMIN),
                             ("verify", OBSERVER)):
        result = kho(members, tax, *command.split(), "--json", "--deadline", "1h", expect=10, within=20)
        assert (result.json()["code"] == "EDENIED" and
                result.json()["detail"] == "service 'tax' lacks the " + missing), str(result)
    for command, role in ("status", "a monitor, an auditor or an admin"), ("repair", "an admin"):
        error = kho(members, tax, command, "--json", expect=10).json()
        assert error["code"] == "EDENIED" and "certificate of " + role in error["message"], str(error)


def test_paused_service_is_told_of_its_limit_and_the_admin_sees_the_pause(members, admin, tax):
    kho(members, admin, "grant", "add", "tax", "plain", "read", "--purpose", "census", "--until", "1d")
    result = kho(members, tax, "put", "plain", "k", "v", "--purpose", "census", expect=10)
    assert "add tax plain read,write --purpose census" in result.text, "no right is lost: %s" % result
    kho(members, admin, "limit", "set", "tax", "--ops", "1", "--bytes", "2")
    limit = "service 'tax' has a limit of 1 operation and 2 bytes per second"
    kho(members, tax, "get", "plain", "k", "--deadline", "3s", expect=None)  # This starts the pauses.
    result = kho(members, tax, "get", "plain", "k", "--json", "--deadline", "3s", expect=3)
    assert limit in result.json()["detail"], "the record's detail names the limit: %s" % result
    result = kho(members, tax, "ls", "plain", "--deadline", "3s", expect=3)
    assert "kho limit set tax --ops 1 --bytes 2" in result.text, "the command names the limit: %s" % result
    text = " ".join(kho(members, admin, *PROBE, expect=None).text.split())
    assert "Throttled service tax" in text and " denied" in text, text
    kho(members, admin, "limit", "set", "tax", "--ops", "0", "--bytes", "0")


def test_open_client_uses_a_new_grant_at_once_and_is_told_when_it_has_expired(members, admin, tax, driver):
    get = "get %s %s" % (b"records".hex(), b"small".hex())
    call(driver, "open %s certs=%s" % (members.cluster, tax))
    assert "EDENIED" in call(driver, get), "the service has no grant yet"
    kho(members, admin, "grant", "add", "tax", "records", "read", "--purpose", "census", "--until", "1d")
    assert call(driver, get) == "ok", "the first call after the grant succeeds"
    kho(members, admin, "grant", "add", "tax", "records", "read", "--purpose", "census", "--until", "5s")
    wait_for("the grant expires", lambda: "the purpose 'census' has expired" in call(driver, get))
    end = next(grant["until_s"] for grant in kho(members, admin, "grant", "ls", "--json").json()["grants"]
               if grant["collection"] == "records")
    assert time.strftime("it ended at %F %T UTC", time.gmtime(end)) in call(driver, get), "the end is named"
    driver.wait()


def test_client_under_load_moves_to_a_new_certificate_and_ca_without_a_failure(members, ca, admin, driver):
    worker = ca.issue("admin", "worker")
    old_worker = shutil.copytree(worker, path("old-worker"))
    failures, calls, stopping = [], [0], threading.Event()

    def load():
        while not stopping.is_set():
            for command in ("put %s 6b 76", "get %s 6b", "list %s 10 keys"):
                response = call(driver, command % b"records".hex())
                failures.extend([response] if response != "ok" else [])
                calls[0] += 1

    def await_calls():
        goal = calls[0] + 30
        wait_for("the load makes progress", lambda: calls[0] >= goal or failures)

    assert call(driver, "open %s certs=%s" % (members.cluster, worker)) == "ok", "the client opens"
    thread = threading.Thread(target=load, daemon=True)
    thread.start()
    add_cleanup(stopping.set, before_processes=True)
    parties = [path("pki", "node", name) for name in "abc"] + [admin, worker]
    ca.rotate()
    for directory in parties:
        shutil.copy(ca.roots, directory)
    reload_nodes(members)
    await_calls()
    for role, name in (*(("node", name) for name in "abc"), ("admin", "lan"), ("admin", "worker")):
        ca.issue(role, name)
    reload_nodes(members)
    kho(members, admin, "cert", "revoke", old_worker)
    await_calls()
    ca.drop_old()
    for directory in parties:
        shutil.copy(ca.roots, directory)
    reload_nodes(members)
    await_calls()
    stopping.set()
    thread.join()
    driver.wait()
    assert not failures, "no call fails: %s" % failures[:3]


def test_daemon_reloads_on_sighup_and_keeps_its_certificate_if_the_files_are_invalid(members, ca):
    seed = members.members[0].address
    worker = ca.issue("admin", "worker")
    daemon = Program(AGENT, "repair", "--json", "--cluster", seed,
                     environment={"KHO_CERTS": worker})
    await_event(daemon, "watching")
    daemon.process.send_signal(signal.SIGHUP)
    await_event(daemon, "certificate_reloaded")
    with open(os.path.join(worker, "key.pem"), "w") as key:
        key.write("damaged")
    event = await_event(daemon, "certificate_rejected")
    assert event["code"] == "ECERTFILES" and "key.pem" in event["message"], str(event)
    daemon.stop()
