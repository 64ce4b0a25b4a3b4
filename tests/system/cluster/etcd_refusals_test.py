"""etcd's lasting refusals end a command at once, with etcd's message, and only the named CA is trusted."""

import os
import shutil
import urllib.request
from pathlib import Path

import pytest

from etcd_cluster import EtcdCluster, b64, certificate, missing
from harness import KHO, path, run, wait_for

pytestmark = pytest.mark.skipif(missing(), reason="etcd is not installed (Debian package etcd-server)")


def refusal(cluster, *arguments):
    """Returns the message of a command that must not wait for its deadline, which the test would not survive."""
    return " ".join(cluster.kho(*arguments, "--deadline", "1000s", expect=6).text.split())


def restart(member, *options):
    def responds():
        try:
            return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(member.url + "/version", timeout=5)
        except OSError:
            return None

    member.kill()
    member.start(*options)
    wait_for("etcd responds", responds)


def test_a_wrong_setting_is_named_unless_another_member_serves(cluster):
    good, bad = (EtcdCluster(name).members[0] for name in "xy")
    restart(bad, "--enable-grpc-gateway=false")
    move = "cluster", "set-authority", "etcd", "--etcd"
    text = refusal(cluster, *move, bad.url)
    assert "enable-grpc-gateway" in text and bad.url + " says: HTTP 404: 404 page not found" in text

    Path(path("password")).write_text("invented")
    assert "says: etcdserver: authentication is not enabled" in refusal(
        cluster, *move, good.url, "--etcd-user", "kho", "--etcd-password-file", path("password"))
    cluster.kho(*move, bad.url + "," + good.url)


def test_a_full_etcd_is_named_and_the_outcome_is_exact(cluster):
    member = EtcdCluster("x").members[0]
    etcd = "--etcd", member.url
    cluster.kho("cluster", "set-authority", "etcd", *etcd)
    while member.call("kv/put", key=b64("filler"), value=b64(bytes(1 << 20))) and os.path.getsize(
            path("etcd-x/member/snap/db")) < 2 << 20:
        pass
    restart(member, "--quota-backend-bytes", str(1 << 20))
    wait_for("etcd has a leader", member.ready)

    assert "says: etcdserver: mvcc: database space exceeded" in refusal(cluster, "collection", "create", "more", *etcd)
    assert "more" not in cluster.kho("collection", "ls", *etcd).text


def test_the_systems_cas_are_not_trusted_beside_the_named_one(cluster):
    if run("unshare", "--mount", "true", expect=None).code != 0:
        pytest.skip("it needs a mount namespace")
    tls = certificate(path("tls"))
    os.mkdir(path("system"))
    shutil.copy(tls + ".pem", path("system"))
    run("openssl", "rehash", path("system"))
    command = ("unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc/ssl/certs; exec "$@"', path("system"),
               KHO, "cluster", "set-authority", "etcd", "--json", "--cluster", cluster.seeds(), "--certs", cluster.admin,
               "--etcd", EtcdCluster("x", tls).urls, "--etcd-cert", tls + ".pem", "--etcd-key", tls + ".key", "--etcd-ca")

    assert run(*command, certificate(path("other")) + ".pem", expect=6).json()["code"] == "EETCDTLS"
    assert run(*command, tls + ".pem").json()["in_etcd"]
