"""`kho key` manages a key file, and a node starts only with the right master key. A refused start
names the key that it needs and changes no file. A slow or failing key source disturbs no client."""

import hashlib
import os
import re
import signal
import socket

import pytest

from certs import CA
from harness import KHO, NODE, STATUS, Node, Program, path, run, say, wait_for


def key(*args, **options):
    return run(KHO, "key", *args, **options)


def ids(file):
    return [entry["id"] for entry in key("ls", file, "--json").json()["keys"]]


def read(file):
    with open(file, "rb") as opened:
        return opened.read()


def snapshot(directory):
    """Returns the names, inodes, times and contents of everything in a directory."""
    found = {}
    for parent, _, names in os.walk(directory):
        for name in [parent] + [os.path.join(parent, name) for name in names]:
            info = os.stat(name)
            found[name] = (info.st_ino, info.st_mtime_ns, info.st_ctime_ns,
                           name != parent and hashlib.sha1(read(name)).digest())
    return found


@pytest.fixture
def certs():
    """The option with a node's certificate. Its CA also has the admin pki/admin/lan."""
    ca = CA()
    ca.issue("admin", "lan")
    return "--certs", ca.issue("node", "a")


def check_refused(data, cause, *options, code=2):
    """Checks that `run` logs one error, and that `check` predicts it."""
    result = run(NODE, "run", data, "--listen", "127.0.0.1:0", *options, expect=code)
    errors = result.text.splitlines()[1:]
    assert len(errors) == 1 and re.search(cause, errors[0]), "one error says '%s': %s" % (cause, result)
    lines = run(NODE, "check", data, "--json", *options, expect=1).json()["checks"]
    assert (any(line["name"] == "master_keys" and line["result"] == "failure" and
                re.search(cause, line["message"]) for line in lines)), "check says '%s': %s" % (cause, lines)


def key_id(address):
    status = run(KHO, "--cluster", address, *STATUS, "--json", expect=None).json()
    return "%08x" % status["nodes"][0]["stats"]["key_id"]


def notifications(watchdog):
    received = []
    try:
        while True:
            received.append(watchdog.recv(256, socket.MSG_DONTWAIT))
    except BlockingIOError:
        return received


@pytest.fixture
def other():
    """A key file that no node uses yet."""
    key("add", path("other-key"))
    return path("other-key")


@pytest.fixture
def cluster(clusters):
    cluster = clusters.local(service=False)
    cluster.kho("put", "records", "name", "value")
    return cluster


def test_keys_are_added_listed_and_removed_and_the_rest_of_the_file_is_kept():
    other = path("other-key")
    text = key("add", other).text
    first_key, (first,) = read(other), ids(other)
    assert os.stat(other).st_mode & 0o777 == 0o600 and re.fullmatch(rb"[0-9a-f]{64}\n", first_key), \
        "a new file has one key, and only its owner can read it"
    assert first in text and first_key[:16].decode() not in text, "the id is shown, and the key is not"
    with open(other, "ab") as file:
        file.write(b"# a comment\n" + first_key.upper())
    os.chmod(other, 0o640)
    second = key("add", other, "--json").json()["keys"][0]["id"]
    assert ids(other) == [second, first], "the new key is first"
    assert "current key" in key("rm", other, second, "--yes", expect=2).text, "the current key stays"
    assert "--yes" in key("rm", other, first, expect=2).text, "a removal needs a confirmation"
    assert "no key with that id" in key("rm", other, "00000000", "--yes", expect=2).text, "an unknown id"
    key("rm", other, first, "--yes")
    assert (ids(other) == [second] and read(other)[65:] == b"# a comment\n" and
            os.stat(other).st_mode & 0o777 == 0o640), "both lines of the key are gone, and nothing else"


def test_ninth_key_is_refused():
    for _ in range(8):
        key("add", path("full"))
    assert ("already has 8" in key("add", path("full"), expect=6).text and len(ids(path("full"))) == 8 and
            not os.path.exists(path("full.part"))), "a ninth key is refused"


def test_no_key_is_written_through_a_dangling_link():
    os.symlink("nowhere", path("dangling"))
    assert (key("add", path("dangling"), "--json", expect=6).json()["code"] == "EKEYSOURCE" and
            not os.path.exists(path("nowhere"))), "no key is written through a dangling link"


def test_wrong_or_missing_key_changes_no_file(cluster, other, certs):
    second, = ids(other)
    assert len({ids(cluster.key_file(name))[0] for name in cluster.names}) == 3, "each node has its own key"
    cluster.kill("a")
    data, (needed,) = cluster.data("a"), ids(cluster.key_file("a"))
    os.unlink(os.path.join(data, "lock"))
    before = snapshot(data)
    check_refused(data, "master key %s, but no key was supplied" % needed)
    check_refused(data, "master key %s, but the key source has only %s" % (needed, second),
                  "--key-file", other, *certs)
    check_refused(data, "No such file", *certs, "--key-file", path("absent"))
    check_refused(data, "failed with exit code 1", *certs, "--key-command", "false", code=1)
    assert snapshot(data) == before, "no file has changed"

    say("every file with an envelope is checked")
    for name in "node-key", "shard-000/manifest", "shard-000/audit-state":
        own, foreign = os.path.join(data, name), os.path.join(cluster.data("b"), name)
        os.rename(own, path("saved"))
        with open(own, "wb") as file:
            file.write(read(foreign))
        result = run(NODE, "run", data, "--listen", "127.0.0.1:0", *cluster.security("a"), expect=2)
        assert ("%s is encrypted with the master key %s" % (name, ids(cluster.key_file("b"))[0]) in
                result.text and not os.path.exists(os.path.join(data, "lock"))), \
            "the file is named: %s" % result
        os.rename(path("saved"), own)
    cluster.start("a")
    cluster.stop("b")
    assert cluster.kho("get", "records", "name").out == b"value", "the node serves with its own key"


def test_old_key_is_not_needed_once_the_status_shows_that_a_rotation_has_ended(cluster):
    needed, = ids(cluster.key_file("a"))
    cluster.stop("b")
    new = key("add", cluster.key_file("a"), "--json").json()["keys"][0]["id"]
    cluster.signal("a", signal.SIGHUP)
    wait_for("the rotation ends", lambda: (stats := cluster.status()["a"]["stats"])["key_id"] ==
             int(new, 16) and stats["old_key_files"] == 0)
    cluster.kill("a")
    key("rm", cluster.key_file("a"), needed, "--yes")
    cluster.start("a")


def test_init_ties_a_directory_to_its_key(other):
    second, = ids(other)
    assert (run(NODE, "init", path("none"), "--key-file", path("absent"), "--json",
                expect=1).json()["code"] == "EKEYSOURCE" and not os.path.exists(path("none"))), \
        "init without its key creates nothing"
    run(NODE, "init", path("node"), "--segment-size", "32M", "--key-file", other)
    check_refused(path("node"), "node-key is encrypted with the master key " + second)


def test_insecure_directory_cannot_be_secured(other, certs):
    plain = Node("plain").start()
    run(KHO, "cluster", "init", "127.0.0.1:%d" % plain.port)
    plain.signal(signal.SIGTERM)
    plain.wait()
    before = snapshot(plain.data)
    check_refused(plain.data, "is not encrypted.*new data directory", *certs, "--key-file", other)
    assert snapshot(plain.data) == before, "the unencrypted directory has not changed"


def test_node_survives_slow_invalid_and_replaced_key_sources(other, certs):
    os.environ["KHO_CERTS"] = path("pki/admin/lan")
    second, = ids(other)
    run(NODE, "init", path("node"), "--segment-size", "32M", "--key-file", other)

    say("a credential is read from the directory that systemd names")
    node = Node("node", *certs, "--key-credential", "other-key", init=False,
                environment={"CREDENTIALS_DIRECTORY": path()}).start()
    address = "127.0.0.1:%d" % node.port
    run(KHO, "cluster", "init", address)
    node.signal(signal.SIGTERM)
    node.wait()

    # The check before a reload must pass, although systemd hides the credential from it.
    Program(NODE, "check", node.data, *certs, "--config-only", "--key-credential", "other-key",
            environment={"CREDENTIALS_DIRECTORY": path("hidden")}).wait()

    say("the node serves and notifies the watchdog while its key command waits")
    watchdog = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    watchdog.bind(path("notify"))
    command = "cd %s; while [ -e pause ]; do touch waiting; sleep 0.02; done; cat other-key" % path()
    node = Node("node", *certs, "--listen", address, "--key-command", command, init=False,
                environment={"NOTIFY_SOCKET": path("notify"), "WATCHDOG_USEC": "400000"}).start()
    open(path("pause"), "wb").close()
    node.signal(signal.SIGHUP)
    wait_for("the command runs", lambda: os.path.exists(path("waiting")))
    notifications(watchdog)
    run(KHO, "--cluster", address, "collection", "create", "records")
    run(KHO, "--cluster", address, "put", "records", "name", "value")
    wait_for("the watchdog is notified", lambda: b"WATCHDOG=1" in notifications(watchdog), within=20)
    watchdog.close()

    say("an invalid source keeps the old key")
    with open(other, "wb") as file:
        file.write(b"not-a-key\n")
    os.unlink(path("pause"))
    wait_for("the failure is logged", lambda: "key %s stays in use" % second in node.log())
    assert key_id(address) == second and "not-a-key" not in node.log(), "the old key is in use"

    say("a source that has lost the current key is accepted, so that the next start succeeds")
    os.unlink(other)
    key("add", other)
    node.signal(signal.SIGHUP)
    wait_for("the node has the new key", lambda: key_id(address) == ids(other)[0])
    wait_for("no file needs the old key", lambda: "no file needs another one" in
             run(NODE, "check", node.data, *certs, "--key-file", other, "--json", expect=None).text)
    assert "lacks the master key " + second in node.log(), "the node has warned"
    node.end()
    manifest = os.path.join(node.data, "shard-000", "manifest")
    os.rename(manifest, path("saved"))
    open(manifest, "wb").close()
    text = run(NODE, "check", node.data, *certs, "--key-file", other, "--json", expect=None).text
    assert "may need another one" in text, "check makes no promise about a damaged file: " + text
    assert "same volume as the data" in text, "check warns of a key file beside the data: " + text
    os.rename(path("saved"), manifest)
    node.start()
    assert run(KHO, "--cluster", address, "get", "records", "name").out == b"value", "the record is intact"
    assert read(other)[:16].decode() not in node.log(), "the log has no key"
