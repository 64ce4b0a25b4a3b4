"""A node serves only mutual TLS 1.3 to certificates that it trusts, follows changes of its files,
and withstands a flood of handshakes. The clients are Python's ssl module and `openssl s_client`."""

import ctypes
import os
import re
import resource
import shutil
import signal
import socket
import ssl
import struct

from certs import CA, tls_context, trust
from harness import (KHO, NODE, OWN_NETWORK, Node, check, connect, done, hello, path, receive, run,
                     say, wait_for)

EMALFORMED, ESHARD, EPLAINTEXT, ENOTLS = -1012, -1017, -1086, -1087
with open(os.path.join(os.path.dirname(__file__), "../../../include/proto/wire.h")) as header:
    WIRE = header.read()
STATUS = int(re.search(r"WIRE_STATUS = (\d+)", WIRE).group(1))
STATS = re.findall(r"^ +X\((\w+),", WIRE[WIRE.index("#define KHO_STATS"):], re.M)
xxh64 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits_withSeed
xxh64.restype, xxh64.argtypes = ctypes.c_uint64, [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]


def checksum(frame):
    return struct.pack("<Q", xxh64(frame[64:], len(frame) - 64,
                                   xxh64(frame[:8] + frame[16:64], 56, 0)))


def status_of(node_hello):
    check(node_hello and len(node_hello) == 128, "the node sends a HELLO: %r" % node_hello)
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
        check(frame and len(frame) == 64, "the connection is open")
        frame += receive(self.tls, struct.unpack_from("<I", frame)[0] - 64)
        check(frame[8:16] == checksum(frame) and frame[56:60] == bytes(4), "the response is good")
        return frame

    def stat(self, name):
        self.tls.sendall(self.status_request(1))
        return struct.unpack_from("<Q", self.response(), 64 + 8 * STATS.index(name))[0]

    def is_closed(self):
        return receive(self.tls, 1) in (b"", None)


def check_refused(alert, node, directory, **options):
    try:
        Client(node, directory, **options)
    except ssl.SSLError as error:
        check(alert in str(error), "the error is %s: %s" % (alert, error))
        return
    check(False, "the handshake fails with " + alert)


def check_logged(node, pattern):
    wait_for("%r in the log" % pattern, lambda: re.search(pattern, node.log()))


def client_hello():
    output = ssl.MemoryBIO()
    try:
        tls_context(admin).wrap_bio(ssl.MemoryBIO(), output).do_handshake()
    except ssl.SSLWantReadError:
        pass
    return output.read()


def s_client(*options):
    return run("openssl", "s_client", "-connect", "127.0.0.1:%d" % node.port, "-CAfile", ca.roots,
               "-ign_eof", *options, stdin=bytes(64), expect=None).text


ca, other_ca, other_domain = CA(), CA("other"), CA("elsewhere", domain="elsewhere")
admin, stranger, foreigner = (each.issue("admin", "lan") for each in (ca, other_ca, other_domain))
trust(stranger, ca)
trust(foreigner, ca)
certs = ca.issue("node", "a")
trust(certs, other_domain)
brief_client = tls_context(ca.issue("service", "brief", lifetime="1s"))
node = Node("a", "--certs", certs, "--insecure", shards=2).start()
run(KHO, "cluster", "init", "127.0.0.1:%d" % node.port, "--partitions", "16")
# This node's certificate expires while the other parts of the test run.
brief = Node("brief")
brief.options = ("--certs", ca.issue("node", "brief", lifetime="5s"))
before_expiry = Client(brief.start(), admin)

say("each shard serves TLS, and names the node key")
client, second = Client(node, admin), Client(node, admin, hello(shard=1))
key_id = client.hello[104:120]
check(status_of(client.hello) == 0 and status_of(second.hello) == 0, "both shards accept")
check(key_id != bytes(16) and second.hello[104:120] == key_id, "both name the same key")
check(os.stat(node.data + "/node-key").st_mode & 0o777 == 0o600, "only the owner can read the key")
for greeting, status in ((hello(shard=2), ESHARD), (bytes(64), EMALFORMED),
                         (hello() + b"early", EMALFORMED)):
    refused = Client(node, admin, greeting)
    check(status_of(refused.hello) == status and refused.is_closed(), "the status is %d" % status)

say("a client that reads late gets all responses")
second.tls.sendall(b"".join(second.status_request(number) for number in range(4000)))
check(client.stat("handshakes_failed") == 0, "another client is served meanwhile")
check([struct.unpack_from("<Q", second.response(), 16)[0] for _ in range(4000)] == [*range(4000)],
      "each request has its response")

say("only TLS 1.3 with a client certificate, and no resumption")
identity = ("-cert", admin + "/cert.pem", "-key", admin + "/key.pem")
text = s_client(*identity, "-sess_out", path("session"))
check("New, TLSv1.3" in text and "X25519" in text and "khoH" in text, "TLS 1.3 works: " + text)
check(not os.path.exists(path("session")), "the node issues no session ticket")
check("alert protocol version" in s_client(*identity, "-tls1_2"), "TLS 1.2 is refused")
text = s_client()
check("alert certificate required" in text and "khoH" not in text, "a certificate is required")

say("each wrong certificate gets its alert and its log line")
check_refused("UNKNOWN_CA", node, stranger)
check_refused("BAD_CERTIFICATE", node, foreigner)
check_refused("BAD_CERTIFICATE", node, certs)  # a node may not pose as a client
check(client.stat("handshakes_failed") == 5, "the failures are counted")
for cause in ("do not know the CA", "wrong name"):
    check_logged(node, r"from 127\.0\.0\.1 port \d+: its TLS handshake failed.*" + cause)
check(node.log().count("wrong name") == 1, "the second failure of a kind is not logged")

say("a reload adds a CA, rejects invalid files, and removes the CA")
trust(certs, other_ca)
check_logged(node, "certificate reloaded")
guest = Client(node, stranger, hello(shard=1))
os.rename(certs + "/key.pem", path("key.pem"))
node.signal(signal.SIGHUP)
check_logged(node, "not reloaded.*key.pem")
check(Client(node, admin).stat("certificate_rejected") == 1, "the old files stay in use")
guest.stat("epoch")
shutil.copy(ca.roots, certs)
os.rename(path("key.pem"), certs + "/key.pem")
node.signal(signal.SIGHUP)
check(guest.is_closed(), "a connection does not outlive the trust in its CA")
check_refused("UNKNOWN_CA", node, stranger)
wait_for("the end of the rejection", lambda: client.stat("certificate_rejected") == 0)
check(node.log().count("not reloaded") == 1 and "SIGHUP ignored" not in node.log(),
      "the rejection is logged once")

say("a flood from one address does not lock out another")
resource.setrlimit(resource.RLIMIT_NOFILE, (4800, 4800))  # a new node then queues 300 handshakes
flooded = Node("flooded", "--certs", certs, "--connections", "100").start()
opening = client_hello()
slow, flood = connect(flooded.port), []


def flood_from(address, count, data):
    for _ in range(count):
        flood.append(socket.create_connection(("127.0.0.1", flooded.port), 20, (address, 0)))
        flood[-1].sendall(data)


flood_from("127.0.0.2", 400, opening)
check_logged(flooded, r"from 127\.0\.0\.2 port \d+: too many TLS handshakes")
flood_from("127.0.0.2", 1100, b"")
check_logged(flooded, r"from 127\.0\.0\.2 port \d+: too many connections")
slow = tls_context(admin).wrap_socket(slow)
slow.sendall(hello())
check(status_of(receive(slow, 128)) == 0, "the oldest socket of all is still served")
for last in range(3, 7):  # together, these take the places of all started handshakes
    flood_from("127.0.0.%d" % last, 40, opening)
check(status_of(Client(flooded, admin).hello) == 0, "a new client is served")
check_logged(flooded, "the slowest while other clients were waiting")

say("a node outlives its certificate, and recovers when it is renewed")
check(status_of(before_expiry.hello) == 0 and before_expiry.is_closed(),
      "a connection does not outlive the node's certificate")
check_logged(brief, "the node's certificate has expired, so")
check_refused("certificate has expired", brief, admin)
check_refused("CERTIFICATE_EXPIRED", node, None, context=brief_client)
ca.issue("node", "brief")
check_logged(brief, "certificate reloaded")
check(status_of(Client(brief, admin).hello) == 0, "the renewed certificate is in use")

say("a secured node carries large values, and does not start without its certificate")
secured = Node("secured", "--certs", certs).start()
address = "127.0.0.1:%d" % secured.port
run(KHO, "cluster", "init", address, "--partitions", "16", "--certs", admin, "--map", "secured.map")
connection, value = ("--cluster", address, "--certs", admin), os.urandom(5000000)
run(KHO, "collection", "create", "records", *connection)
run(KHO, "put", "records", "large", "-", *connection, stdin=value)
check(run(KHO, "get", "records", "large", *connection).out == value, "the value is read back")
peer = connect(secured.port)
peer.sendall(hello()[:-1] + bytes([hello()[-1] ^ 1]))
response = receive(peer, 128)
check(status_of(response) < 0 and response[16:120] == bytes(104),
      "a HELLO with a bad checksum reveals nothing about a secured cluster")
secured.signal(signal.SIGTERM)
check(secured.wait() == 0, "the node stops")
text = run(NODE, "run", secured.data, "--listen", "127.0.0.1:0", "--insecure", expect=2).text
check("--certs" in text and "serving on " not in text, "the remedy is named: " + text)

say("a node without a certificate says so")
peer = connect(Node("plain").start().port)
peer.sendall(opening)
check(status_of(receive(peer, 128)) == ENOTLS, "the response is a plain HELLO")

if OWN_NETWORK and shutil.which("ip"):
    say("plaintext from another machine needs --insecure")
    run("ip", "address", "add", "10.9.9.1/32", "dev", "lo")
    for target, status in ((brief, EPLAINTEXT), (node, 0)):
        peer = socket.create_connection(("127.0.0.1", target.port), 20, ("10.9.9.1", 0))
        peer.sendall(hello())
        response = receive(peer, 128)
        check(status_of(response) == status, "the status is %d" % status)
        check((response[16:120] == bytes(104)) == (status != 0), "a refusal reveals nothing")

say("the node key survives a restart, and a damaged one stops the node")
node.signal(signal.SIGTERM)
check(node.wait() == 0, "the node stops with open TLS connections")
check(Client(node.start(), admin).hello[104:120] == key_id, "the key is the same")
node.signal(signal.SIGTERM)
check(node.wait() == 0, "the node stops")
start = (NODE, "run", node.data, "--listen", "127.0.0.1:0", "--certs")
check("role admin" in run(*start, admin, expect=2).text, "the certificate must be a node's")
with open(node.data + "/node-key", "r+b") as key:
    content = bytearray(key.read())
    content[20] ^= 1
    key.seek(0)
    key.write(content)
check("node key is damaged" in run(*start, certs, expect=4).text, "the damage is named")
results = {each["name"]: each["result"] for each in run(
    NODE, "check", node.data, "--certs", certs, "--listen", "0.0.0.0:0", "--json",
    expect=1).json()["checks"]}
check((results["certificate"], results["address"], results["node_key"]) == ("ok", "ok", "failure"),
      "the check accepts any address with a certificate, and finds the damage: %s" % results)
run(NODE, "check", node.data, "--config-only", "--certs", admin, expect=1)
done()
