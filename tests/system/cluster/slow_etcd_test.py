"""The cluster map can be changed although every connection to etcd takes over a second to set up."""

import contextlib
import select
import socket
import socketserver
import threading
import time

import pytest

from etcd_cluster import EtcdCluster, certificate, missing
from harness import add_cleanup, path

pytestmark = pytest.mark.skipif(missing(), reason="etcd is not installed (Debian package etcd-server)")


def start_slow_proxy(port):
    """Returns the URL of a proxy for that local port, which delays the TLS handshake of each connection."""
    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            time.sleep(1.1)
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as member:
                peers = {self.request: member, member: self.request}
                while True:
                    source = select.select(list(peers), [], [])[0][0]
                    data = source.recv(65536)
                    if not data:
                        return
                    peers[source].sendall(data)

    proxy = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
    proxy.daemon_threads = True
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    add_cleanup(proxy.server_close)
    add_cleanup(proxy.shutdown)
    return "https://127.0.0.1:%d" % proxy.server_address[1]


def start_silent_member():
    """Returns the URL of a port that accepts connections, and never answers."""
    listener = socket.create_server(("127.0.0.1", 0))
    add_cleanup(listener.close)
    return "https://127.0.0.1:%d" % listener.getsockname()[1]


@pytest.mark.parametrize("members", ["slow", "slow slow slow", "down slow", "down slow silent"])
def test_changes_are_committed_despite_slow_handshakes(cluster, members):
    tls = certificate(path("tls"))
    port = EtcdCluster("x", tls).members[0].ports[0]
    start = {"slow": lambda: start_slow_proxy(port), "silent": start_silent_member, "down": lambda: "https://127.0.0.1:1"}
    urls = [start[state]() for state in members.split()]
    options = ("--etcd", ",".join(urls), "--etcd-ca", tls + ".pem",
               "--etcd-cert", tls + ".pem", "--etcd-key", tls + ".key", "--deadline", "30s")

    cluster.kho(*options, "cluster", "set-authority", "etcd")
    cluster.kho(*options, "collection", "create", "later")

    # The command reports a missing collection only if etcd has confirmed its map.
    refusal = cluster.kho(*options, "collection", "rename", "absent", "other", "--json", expect=None)
    assert refusal.json()["code"] == "ENOCOLLECTION"
