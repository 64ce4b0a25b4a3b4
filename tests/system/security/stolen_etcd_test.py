"""The guide's commands take the map authority away from an etcd that a thief controls."""

import os
import shlex
import socket

import pytest

from etcd_cluster import EtcdCluster, missing
from guide import blocks
from harness import Program, wait_for
from members import free_ports

pytestmark = pytest.mark.skipif(missing(), reason="etcd is not installed (Debian package etcd-server)")


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def test_a_key_can_be_revoked_after_the_guide_has_replaced_etcd(clusters):
    cluster, stolen = clusters.local(), EtcdCluster("x")
    thief = cluster.issue("admin", "thief")
    cluster.kho("cluster", "set-authority", "etcd", "--etcd", stolen.urls)
    stolen.kill()
    assert "set-authority etcd --force" in cluster.kho("cluster", "set-authority", "a", "--force", expect=6).text

    client_port, peer_port = map(str, free_ports(2))
    script = "".join(blocks("configuration.md", "Replace a stolen etcd"))
    start, *commands = map(shlex.split, script.replace("12379", client_port).replace("12380", peer_port).splitlines())
    temporary = Program(*start)
    wait_for("the temporary etcd", lambda: listens(int(client_port)), 60)
    for command in commands:
        cluster.kho(*command[1:])
    temporary.process.kill()
    temporary.wait(expect=None)
    cluster.kho("cert", "revoke", os.path.join(thief, "cert.pem"))
    cluster.kho("ls", "records", "--certs", thief, expect=10)
