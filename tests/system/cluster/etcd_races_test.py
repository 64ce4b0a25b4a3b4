"""A change of the map gets the right result although a connection to etcd fails at the worst moment."""

import contextlib
import http.client
import http.server
import ssl
import threading
import time

import pytest

from etcd_cluster import EtcdCluster, certificate, missing, start_server
from harness import BIN, path
from raw_objects import binding

pytestmark = pytest.mark.skipif(missing(), reason="etcd is not installed (Debian package etcd-server)")


@pytest.fixture
def member(cluster):
    """The only member of the etcd that is the cluster's map authority. Its proxies use the certificate tls.pem."""
    certificate(path("tls"))
    member = EtcdCluster("x").members[0]
    cluster.kho("--etcd", member.url, "cluster", "set-authority", "etcd")
    return member


class ProxyHandler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.body = self.rfile.read(int(self.headers["Content-Length"]))

        # A watch gets no events, so the client learns of a change only through its own requests.
        if self.path == "/v3/watch":
            return

        response = self.server.respond(self)
        if response is None:
            self.close_connection = True
            return

        status, body = response
        self.send_response_only(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)


class Proxy:
    """An HTTPS endpoint for a member. Subclasses inject the faults."""

    def __init__(self, member):
        self.member = member
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(path("tls.pem"), path("tls.key"))
        self.url = start_server(lambda connection, address, _: self.serve(connection, address))

    def serve(self, connection, address):
        with contextlib.suppress(OSError), self.context.wrap_socket(connection, server_side=True) as secured:
            ProxyHandler(secured, address, self)

    def respond(self, request):
        """Returns the status and the body of the response, or None to close the connection without one."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.member.ports[0])) as upstream:
            upstream.request("POST", request.path, request.body, dict(request.headers))
            response = upstream.getresponse()
            return response.status, response.read()


def test_a_creation_succeeds_if_its_response_is_lost_and_another_change_follows(cluster, member):
    lost = threading.Event()

    class LosingProxy(Proxy):
        def respond(self, request):
            response = super().respond(request)
            if request.path != "/v3/kv/txn" or lost.is_set():
                return response

            lost.set()
            cluster.kho("--etcd", member.url, "collection", "create", "theirs")
            return None

    cluster.kho("--etcd", LosingProxy(member).url, "--etcd-ca", path("tls.pem"), "collection", "create", "ours")
    assert lost.is_set()


@pytest.mark.unsanitized
def test_a_user_is_not_denied_if_the_token_expires_during_a_failover(cluster, member, monkeypatch):
    kho = binding()
    monkeypatch.setenv("KHO_LIBRARY", BIN + "/../lib/libkho.so.1")

    member.call("auth/user/add", name="root", password="secret")
    member.call("auth/role/add", name="root")
    member.call("auth/user/grant", user="root", role="root")
    assert member.call("auth/enable") is not None
    watch_reads, change_connects = threading.Event(), threading.Event()

    class FailingProxy(Proxy):
        """The proxy that gets the watch's read rejects its token while the change connects, and fails that handshake."""
        fails = False

        def serve(self, connection, address):
            if self.fails:
                change_connects.set()
                time.sleep(0.08)  # The watch would get a new token after a longer pause.
            else:
                super().serve(connection, address)

        def respond(self, request):
            if request.path == "/v3/kv/range" and not watch_reads.is_set():
                self.fails = True
                watch_reads.set()
                change_connects.wait(30)
                request.headers.replace_header("Authorization", "expired.1")
            return super().respond(request)

    with kho.connect(cluster.seeds(), certs=cluster.admin, etcd=f"{FailingProxy(member).url},{FailingProxy(member).url}",
                     etcd_ca=path("tls.pem"), etcd_user="root", etcd_password="secret") as client:
        assert watch_reads.wait(30)
        client.create_collection("later", timeout=60)
    assert "later" in cluster.kho("collection", "ls").text
