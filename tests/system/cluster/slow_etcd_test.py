"""Changes of the map and the status work although handshakes with etcd take over a second, or fail with some members."""

import contextlib
import select
import socket
import socketserver
import time

import pytest

from etcd_cluster import EtcdCluster, certificate, missing, start_server
from harness import BIN, add_cleanup, path, wait_for
from raw_objects import binding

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

    return start_server(Handler)


def start_silent_member():
    """Returns the URL of a port that accepts connections, and never answers."""
    listener = socket.create_server(("127.0.0.1", 0))
    add_cleanup(listener.close)
    return "https://127.0.0.1:%d" % listener.getsockname()[1]


def move_map_to_etcd(cluster, members):
    """Gives one real member an endpoint for each word of `members`. Returns their URLs, and the options of a command."""
    tls = certificate(path("tls"))
    port = EtcdCluster("x", tls).members[0].ports[0]
    start = {
        "healthy": lambda: "https://127.0.0.1:%d" % port,
        "slow": lambda: start_slow_proxy(port),
        "silent": start_silent_member,
        "closing": lambda: start_server(socketserver.BaseRequestHandler),
        "down": lambda: "https://127.0.0.1:1",
    }
    urls = [start[state]() for state in members.split()]
    options = ("--etcd", ",".join(urls), "--etcd-ca", tls + ".pem",
               "--etcd-cert", tls + ".pem", "--etcd-key", tls + ".key", "--deadline", "30s")

    cluster.kho(*options, "cluster", "set-authority", "etcd")
    return urls, options


@pytest.mark.slow
@pytest.mark.parametrize("members", ["slow", "down slow silent", "closing healthy", *(
    pytest.param(members, marks=pytest.mark.slow) for members in ("slow slow slow", "down slow", "slow down closing"))])
def test_changes_are_committed_despite_slow_handshakes(cluster, members):
    _, options = move_map_to_etcd(cluster, members)
    cluster.kho(*options, "collection", "create", "later")

    # The command reports a missing collection only if etcd has confirmed its map.
    refusal = cluster.kho(*options, "collection", "rename", "absent", "other", "--json", expect=None)
    assert refusal.json()["code"] == "ENOCOLLECTION"


def test_a_slow_member_is_not_reported_as_down_beside_a_silent_one(cluster):
    urls, options = move_map_to_etcd(cluster, "slow healthy silent")

    problems = cluster.kho(*options, "status", "--json", expect=8).json()["problems"]
    down = [one["message"] for one in problems if one["code"] == "etcd_down"]
    assert len(down) == 1 and urls[2] in down[0]


def test_a_wrong_ca_is_named_once_all_members_have_failed(cluster):
    urls, _ = move_map_to_etcd(cluster, "healthy down healthy")

    options = "--etcd", ",".join(urls), "--etcd-ca", certificate(path("other")) + ".pem"
    assert cluster.kho(*options, "collection", "create", "later", "--json", expect=6).json()["code"] == "EETCDTLS"


@pytest.mark.unsanitized
@pytest.mark.parametrize("members", ["down healthy healthy", "silent healthy"])
def test_a_service_logs_a_wrong_ca_as_the_cause(cluster, monkeypatch, caplog, members):
    kho = binding()
    monkeypatch.setenv("KHO_LIBRARY", BIN + "/../lib/libkho.so.1")

    urls, _ = move_map_to_etcd(cluster, members)
    other_ca = certificate(path("other")) + ".pem"
    with kho.connect(cluster.seeds(), certs=cluster.admin, etcd=",".join(urls), etcd_ca=other_ca) as client:
        def has_warned():
            client.put("records", "key", b"value")  # The binding logs events during its calls.
            return "TLS with etcd failed" in caplog.text

        wait_for("the warning", has_warned)
    assert "silent" in members or "no response" not in caplog.text
