"""A node serves only mutual TLS 1.3 to certificates that it trusts, follows changes of its files,
and withstands a flood of handshakes. The clients are Python's ssl module and `openssl s_client`."""

import ctypes
import os
import re
import shutil
import signal
import socket
import ssl
import struct

import pytest

from certs import CA, secured, tls_context, trust
from harness import (KHO, NODE, ROOT, Node, add_cleanup, connect, hello, path, raise_file_limit, receive, run,
                     say, wait_for)

EMALFORMED, ESHARD, EPLAINTEXT, ENOTLS = -1012, -1017, -1086, -1087
with open(os.path.join(ROOT, "include/internal/proto/wire.h")) as header:
    WIRE = header.read()
STATUS = int(re.search(r"WIRE_STATUS = (\d+)", WIRE).group(1))
with open(os.path.join(ROOT, "include/internal/base/stats.h")) as header:
    STATS = re.findall(r"^ +X\((\w+),", header.read(), re.M)
xxh64 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits_withSeed
xxh64.restype, xxh64.argtypes = ctypes.c_uint64, [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]


def checksum(frame):
    return struct.pack("<Q", xxh64(frame[64:], len(frame) - 64,
                                   xxh64(frame[:8] + frame[16:64], 56, 0)))


def status_of(node_hello):
    assert node_hello and len(node_hello) == 128, "the node sends a HELLO: %r" % node_hello
    return struct.unpack_from("<i", node_hello, 8)[0]


class Client:
    """A TLS connection that has exchanged HELLOs."""

    def __init__(self, node, directory, greeting=None, context=None):
        self.tls = (context or tls_context(directory)).wrap_socket(connect(node.port))
        self.tls.sendall(greeting or hello())
        self.hello = receive(self.tls, 128)

    def status_request(self, number):
        frame = struct.pack("<IBBH8xQ16x16s8x", 64, STATUS, 0, 0, number, self.hello[16:32])
        return frame[:8] + checksum(frame) + frame[16:]

    def response(self):
        frame = receive(self.tls, 64)
        assert frame and len(frame) == 64, "the connection is open"
        frame += receive(self.tls, struct.unpack_from("<I", frame)[0] - 64)
        assert frame[8:16] == checksum(frame) and frame[56:60] == bytes(4), "the response is good"
        return frame

    def stat(self, name):
        self.tls.sendall(self.status_request(1))
        return struct.unpack_from("<Q", self.response(), 64 + 8 * STATS.index(name))[0]

    def is_closed(self):
        return receive(self.tls, 1) in (b"", None)


def check_refused(alert, node, directory, **options):
    with pytest.raises(ssl.SSLError, match=alert):
        Client(node, directory, **options)


def check_logged(node, pattern):
    wait_for("%r in the log" % pattern, lambda: re.search(pattern, node.log()))


def client_hello(admin):
    output = ssl.MemoryBIO()
    try:
        tls_context(admin).wrap_bio(ssl.MemoryBIO(), output).do_handshake()
    except ssl.SSLWantReadError:
        pass
    return output.read()


def s_client(node, ca, *options):
    return run("openssl", "s_client", "-connect", "127.0.0.1:%d" % node.port, "-CAfile", ca.roots,
               "-ign_eof", *options, stdin=bytes(64), expect=None).text


def outsider(issuer, ca):
    """Returns the directory of an admin who trusts `ca`, but has a certificate from `issuer`."""
    directory = issuer.issue("admin", "lan")
    trust(directory, ca)
    return directory


@pytest.fixture
def ca():
    return CA()


@pytest.fixture
def admin(ca):
    return ca.issue("admin", "lan")


@pytest.fixture
def other_domain():
    return CA("elsewhere", domain="elsewhere")


@pytest.fixture
def certs(ca, other_domain):
    """The certificate directory of node a, which also trusts the CA of another domain."""
    certs = ca.issue("node", "a")
    trust(certs, other_domain)
    return certs


@pytest.fixture
def node(certs, admin):
    node = Node("a", *secured(certs), shards=2).start()
    run(KHO, "cluster", "init", "127.0.0.1:%d" % node.port, "--partitions", "16", "--certs", admin)
    return node


def test_each_shard_serves_tls_and_names_the_node_key(node, admin):
    client, second = Client(node, admin), Client(node, admin, hello(shard=1))
    key_id = client.hello[104:120]
    assert status_of(client.hello) == 0 and status_of(second.hello) == 0, "both shards accept"
    assert key_id != bytes(16) and second.hello[104:120] == key_id, "both name the same key"
    assert os.stat(node.data + "/node-key").st_mode & 0o777 == 0o600, "only the owner can read the key"
    for greeting, status in ((hello(shard=2), ESHARD), (bytes(64), EMALFORMED),
                             (hello() + b"early", EMALFORMED)):
        refused = Client(node, admin, greeting)
        assert status_of(refused.hello) == status and refused.is_closed(), "the status is %d" % status
    assert client.stat("handshakes_failed") == 0, "an invalid HELLO is not a failed handshake"


def test_client_that_reads_late_gets_all_responses(node, admin):
    client, second = Client(node, admin), Client(node, admin, hello(shard=1))
    second.tls.sendall(b"".join(second.status_request(number) for number in range(4000)))
    assert client.stat("handshakes_failed") == 0, "another client is served meanwhile"
    assert [struct.unpack_from("<Q", second.response(), 16)[0] for _ in range(4000)] == [*range(4000)], \
        "each request has its response"


def test_wrong_protocols_and_certificates_are_refused_and_counted(node, ca, other_domain, certs, admin):
    stranger, foreigner = outsider(CA("other"), ca), outsider(other_domain, ca)
    client = Client(node, admin)

    say("only TLS 1.3 with a client certificate, and no resumption")
    identity = ("-cert", admin + "/cert.pem", "-key", admin + "/key.pem")
    text = s_client(node, ca, *identity, "-sess_out", path("session"))
    assert "New, TLSv1.3" in text and "X25519" in text and "khoH" in text, "TLS 1.3 works: " + text
    assert not os.path.exists(path("session")), "the node issues no session ticket"
    assert "alert protocol version" in s_client(node, ca, *identity, "-tls1_2"), "TLS 1.2 is refused"
    text = s_client(node, ca)
    assert "alert certificate required" in text and "khoH" not in text, "a certificate is required"

    say("each wrong certificate gets its alert and its log line")
    check_refused("UNKNOWN_CA", node, stranger)
    check_refused("BAD_CERTIFICATE", node, foreigner)
    check_refused("BAD_CERTIFICATE", node, certs)  # a node may not pose as a client
    assert client.stat("handshakes_failed") == 5, "the failures are counted"
    for cause in ("do not know the CA", "wrong name"):
        check_logged(node, r"from 127\.0\.0\.1 port \d+: its TLS handshake failed.*" + cause)
    assert node.log().count("wrong name") == 1, "the second failure of a kind is not logged"


def test_reload_adds_a_ca_rejects_invalid_files_and_removes_the_ca(node, ca, certs, admin):
    other_ca = CA("other")
    stranger, client = outsider(other_ca, ca), Client(node, admin)
    trust(certs, other_ca)
    check_logged(node, "certificate reloaded")
    guest = Client(node, stranger, hello(shard=1))
    os.rename(certs + "/key.pem", path("key.pem"))
    node.signal(signal.SIGHUP)
    check_logged(node, "not reloaded.*key.pem")
    assert Client(node, admin).stat("certificate_rejected") == 1, "the old files stay in use"
    guest.stat("epoch")
    shutil.copy(ca.roots, certs)
    os.rename(path("key.pem"), certs + "/key.pem")
    node.signal(signal.SIGHUP)
    assert guest.is_closed(), "a connection does not outlive the trust in its CA"
    check_refused("UNKNOWN_CA", node, stranger)
    wait_for("the end of the rejection", lambda: client.stat("certificate_rejected") == 0)
    assert node.log().count("not reloaded") == 1 and "SIGHUP ignored" not in node.log(), \
        "the rejection is logged once"


def test_flood_from_one_address_does_not_lock_out_another(clusters, certs, admin):
    raise_file_limit()
    # With this limit of open files, the node queues 300 handshakes.
    flooded = clusters.member("flooded", prefix=("prlimit", "--nofile=4800"),
                              certs=certs, options=("--connections", "100")).start()
    opening = client_hello(admin)
    slow, flood = connect(flooded.port), []

    def flood_from(address, count, data):
        for _ in range(count):
            flood.append(socket.create_connection(("127.0.0.1", flooded.port), 20, (address, 0)))
            add_cleanup(flood[-1].close)
            flood[-1].sendall(data)

    flood_from("127.0.0.2", 400, opening)
    check_logged(flooded, r"from 127\.0\.0\.2 port \d+: too many TLS handshakes")
    flood_from("127.0.0.2", 1100, b"")
    check_logged(flooded, r"from 127\.0\.0\.2 port \d+: too many connections")
    slow = tls_context(admin).wrap_socket(slow)
    slow.sendall(hello())
    assert status_of(receive(slow, 128)) == 0, "the oldest socket of all is still served"
    for last in range(3, 7):  # together, these take the places of all started handshakes
        flood_from("127.0.0.%d" % last, 40, opening)
    assert status_of(Client(flooded, admin).hello) == 0, "a new client is served"
    check_logged(flooded, "the slowest while other clients were waiting")


def test_node_outlives_its_certificate_and_recovers_when_it_is_renewed(node, ca, admin):
    brief_client = tls_context(ca.issue("service", "brief", lifetime="1s"))
    brief = Node("brief")
    brief.options = secured(ca.issue("node", "brief", lifetime="5s"))
    before_expiry = Client(brief.start(), admin)
    assert status_of(before_expiry.hello) == 0 and before_expiry.is_closed(), \
        "a connection does not outlive the node's certificate"
    check_logged(brief, "the node's certificate has expired, so")
    check_refused("certificate has expired", brief, admin)
    check_refused("CERTIFICATE_EXPIRED", node, None, context=brief_client)
    ca.issue("node", "brief")
    check_logged(brief, "certificate reloaded")
    assert status_of(Client(brief, admin).hello) == 0, "the renewed certificate is in use"


def test_secured_node_carries_large_values_and_does_not_start_without_its_certificate(node, admin):
    address = "127.0.0.1:%d" % node.port
    connection, value = ("--cluster", address, "--certs", admin), os.urandom(5000000)
    run(KHO, "collection", "create", "records", *connection)
    run(KHO, "put", "records", "large", "-", *connection, stdin=value)
    assert run(KHO, "get", "records", "large", *connection).out == value, "the value is read back"
    peer = connect(node.port)
    peer.sendall(hello()[:-1] + bytes([hello()[-1] ^ 1]))
    response = receive(peer, 128)
    assert status_of(response) < 0 and response[16:120] == bytes(104), \
        "a HELLO with a bad checksum reveals nothing about a secured cluster"
    node.signal(signal.SIGTERM)
    assert node.wait() == 0, "the node stops"
    text = run(NODE, "run", node.data, "--listen", "127.0.0.1:0", *node.options[2:], expect=2).text
    assert "--certs" in text and "serving on " not in text, "the remedy is named: " + text


def test_node_without_a_certificate_says_so(admin):
    opening = client_hello(admin)
    peer = connect(Node("plain").start().port)
    peer.sendall(opening)
    assert status_of(receive(peer, 128)) == ENOTLS, "the response is a plain HELLO"


def test_plaintext_is_refused_with_and_without_a_map(node, certs):
    for target in node, Node("standby", *secured(certs)).start():
        peer = connect(target.port)
        peer.sendall(hello())
        response = receive(peer, 128)
        assert status_of(response) == EPLAINTEXT and response[16:120] == bytes(104)


def test_node_with_a_certificate_needs_a_master_key_and_is_never_insecure(certs):
    start = NODE, "run", path("data"), "--init", "--listen", "127.0.0.1:0"
    assert "needs a master key" in run(*start, "--certs", certs, expect=2).text
    assert "remove --insecure" in run(*start, *secured(certs), "--insecure", expect=2).text
    assert not os.path.exists(path("data"))


def test_node_key_survives_a_restart_and_a_damaged_one_stops_the_node(node, certs, admin):
    client, second = Client(node, admin), Client(node, admin, hello(shard=1))
    key_id = client.hello[104:120]
    node.signal(signal.SIGTERM)
    assert node.wait() == 0, "the node stops with open TLS connections"
    assert client.is_closed() and second.is_closed()
    assert Client(node.start(), admin).hello[104:120] == key_id, "the key is the same"
    node.signal(signal.SIGTERM)
    assert node.wait() == 0, "the node stops"
    start = (NODE, "run", node.data, "--listen", "127.0.0.1:0", *node.options[2:], "--certs")
    assert "role admin" in run(*start, admin, expect=2).text, "the certificate must be a node's"
    with open(node.data + "/node-key", "r+b") as key:
        content = bytearray(key.read())
        content[20] ^= 1
        key.seek(0)
        key.write(content)
    assert "node key is damaged" in run(*start, certs, expect=4).text, "the damage is named"
    results = {each["name"]: each["result"] for each in run(
        NODE, "check", node.data, *node.options, "--listen", "0.0.0.0:0", "--json",
        expect=1).json()["checks"]}
    assert (results["certificate"], results["address"], results["node_key"]) == ("ok", "ok", "failure"), \
        "the check accepts any address with a certificate, and finds the damage: %s" % results
    run(NODE, "check", node.data, "--config-only", *node.options[2:], "--certs", admin, expect=1)
