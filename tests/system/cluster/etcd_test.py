"""A cluster whose map authority is etcd keeps serving whatever happens to etcd, and commits each
map change exactly once.

One of three etcd members is killed, and then all three. Changes wait and then complete. A map
reaches the nodes although its admin died right after the commit. Admins race for the same name. The
authority moves to etcd and back, with interruptions, and etcd loses its data. No client operation
fails while etcd is down.

Settings for --set: races=20, seed=N, rate=N, json=FILE.
"""

import ctypes
import hashlib
import os
import random
import shutil
import struct
import subprocess
import time

import pytest

from etcd_cluster import EtcdCluster, b64, certificate, missing
from harness import BIN, KHO, STATUS, add_cleanup, path, run, say, start_subprocess, wait_for
from history import Story

pytestmark = pytest.mark.skipif(missing(), reason="etcd is not installed (Debian package etcd-server)")

xxhash = ctypes.CDLL("libxxhash.so.0")


class Hash128(ctypes.Structure):
    _fields_ = [("low", ctypes.c_uint64), ("high", ctypes.c_uint64)]


xxhash.XXH3_64bits.restype = ctypes.c_uint64
xxhash.XXH3_64bits.argtypes = [ctypes.c_char_p, ctypes.c_size_t]
xxhash.XXH3_128bits_withSeed.restype = Hash128
xxhash.XXH3_128bits_withSeed.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]


def signed_bytes(value):
    """Returns the bytes whose hash an admin signs (include/internal/proto/map_signature.h)."""
    partitions, width, nodes, collections = struct.unpack_from("<I3xBHH", value, 56)
    hosts = struct.unpack_from("<I", value, 144 + (nodes - 1) * 128 + 104)[0]
    additions = struct.unpack_from("<H", value, 6)[0]
    at = 144 + nodes * 128 + collections * 128 + partitions * width * 6 + hosts + additions  # the security section
    grants, limits = struct.unpack_from("<HH", value, at + 2)
    end = at + 16 + grants * 96 + limits * 48
    summary = value[at + 2:at + 6] + hashlib.sha256(value[at + 16:end]).digest()
    return value[:32] + value[48:76] + value[80:at + 2] + value[at + 6:at + 16] + summary + value[end:-64]


def with_next_epoch(value):
    """Returns the map with its epoch incremented, as an admin would commit it, and the new epoch
    (include/internal/proto/map.h)."""
    epoch = struct.unpack_from("<Q", value, 24)[0] + 1
    header = value[:24] + struct.pack("<Q", epoch)
    with open(path("message"), "wb") as file:
        file.write(b"kho map\0" + hashlib.sha256(signed_bytes(header + value[32:])).digest())
    value = value[:-64] + run("openssl", "pkeyutl", "-sign", "-rawin", "-in", path("message"),
                              "-inkey", os.environ["KHO_CERTS"] + "/key.pem").out
    digest = xxhash.XXH3_128bits_withSeed(value[48:], len(value) - 48,
                                          xxhash.XXH3_64bits(header, 32))
    return header + struct.pack(">QQ", digest.high, digest.low) + value[48:], epoch


def in_etcd(report):
    """Returns True if a command's JSON result names etcd as the map authority."""
    return report["in_etcd"] and report["authority"] == "etcd"


@pytest.fixture
def etcd():
    return EtcdCluster()


def test_a_local_cluster_starts_and_removes_its_own_etcd():
    directory = path("local")
    add_cleanup(lambda: subprocess.run([KHO, "--dir", directory, "local", "down", "--destroy", "--yes"]))
    run(KHO, "--dir", directory, "local", "up", "--nodes", "1", "--with-etcd")
    run(KHO, "--dir", directory, "collection", "create", "local")
    report = run(KHO, "--dir", directory, *STATUS, "--json").json()
    assert in_etcd(report), "the local etcd is the map authority: %s" % report
    run(KHO, "--dir", directory, "local", "down", "--destroy")
    assert not os.path.exists(directory), "the cluster's directory is removed"


def test_a_new_cluster_can_use_etcd_from_the_start(clusters, etcd):
    node = clusters.member("first").start()
    target = ("--cluster", node.address, "--etcd", etcd.urls)
    run(KHO, "--etcd", etcd.urls, "cluster", "init", "--out", path("map-first"),
        node.address)
    run(KHO, *target, "collection", "create", "begun")
    report = run(KHO, *target, *STATUS, "--json").json()
    assert in_etcd(report), "etcd is the map authority: %s" % report

    say("kho-bench has the option that it asks for, and then creates and drops its collection")
    bench = (os.path.join(BIN, "kho-bench"), "put", "--seconds", "1", "--warmup", "0", "--records", "100",
             "--rate", "20", "--batch", "1")
    refused = run(*bench, "--cluster", node.address, expect=1)
    assert "--etcd" in refused.text and "cannot drop" not in refused.text, str(refused)
    run(*bench, *target)
    assert "bench." not in run(KHO, *target, "collection", "ls").text
    node.stop()


def test_status_names_each_member_that_is_down_or_has_no_leader(clusters, etcd):
    cluster = clusters.loopback("a")
    cluster.kho("cluster", "set-authority", "etcd", "--etcd", etcd.urls)

    def down():
        problems = cluster.kho(*STATUS, "--json", "--etcd", etcd.urls, expect=None).json()["problems"]
        assert {problem["code"] for problem in problems} <= {"etcd_down"}
        return [member for member in etcd.members if member.url in str(problems)]

    wait_for("a healthy etcd", lambda: not down())
    etcd.members[2].kill()
    wait_for("the member that no change would use", lambda: down() == etcd.members[2:])
    etcd.members[1].kill()
    wait_for("the member without a leader", lambda: down() == etcd.members)


def test_a_later_member_confirms_the_map_if_the_first_ones_are_down(clusters, etcd):
    cluster = clusters.loopback("a")
    cluster.kho("cluster", "set-authority", "etcd", "--etcd", etcd.urls)
    members = "".join("http://127.0.0.1:%d," % port for port in (1, 2, 3)) + etcd.urls
    assert "may be outdated" not in cluster.kho("policy", "export", "--etcd", members).text


@pytest.mark.slow
def test_the_cluster_serves_whatever_happens_to_etcd(clusters, etcd, settings):
    opts = settings(races=20, seed=1, rate=500, json="")
    random.seed(opts.seed)
    x, _, z = etcd.members
    members = clusters.loopback()
    map_key = "/kho/%s/map" % members.kho(*STATUS, "--json").json()["cluster"]

    def kho(*args, **options):
        return members.kho("--etcd", etcd.urls, *args, **options)

    def admin(*args):
        return start_subprocess([KHO, "--cluster", members.cluster, "--etcd", etcd.urls, *args],
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def state():
        return members.kho(*STATUS, "--json", expect=None).json()

    def epochs():
        return {node["epoch"] for node in state()["nodes"]}

    def collections():
        report = members.kho("collection", "ls", "--json").json()
        return [one["name"] for one in report["collections"]]

    def race_for(name):
        """Two admins create the same collection at once. One succeeds and the other gets an error."""
        both = [admin("collection", "create", name) for _ in range(2)]
        texts = [one.communicate(timeout=60)[0] for one in both]
        codes = sorted(one.returncode for one in both)
        assert codes == [0, 6] and any(b"already" in text for text in texts), \
            "exactly one admin creates %s: %s %s" % (name, codes, texts)

    say("the map authority moves to etcd; an interrupted move can be resumed")
    assert state()["authority"] == "a", "node a is the first map authority"
    for _ in range(6):
        process = admin("cluster", "set-authority", "etcd")
        time.sleep(random.random() * 0.05)
        process.kill()
        process.communicate()
    kho("cluster", "set-authority", "etcd")
    assert in_etcd(state()), "etcd is the map authority"
    assert in_etcd(kho("cluster", "set-authority", "etcd", "--json").json()), \
        "repeating the move succeeds"
    refused = members.kho("collection", "create", "nowhere", expect=None)
    assert refused.code == 6 and "etcd" in refused.text, \
        "a change without --etcd is refused: %s" % refused
    kho("collection", "create", "first")

    story = Story("etcd", members, opts.seed, opts.json)
    story.expect_faults("one_down", "all_down", "dead_admin", "race", "lost")
    load = story.load(rate=opts.rate, environment=dict(os.environ, KHO_ETCD=etcd.urls))
    story.wait_for_progress(load)

    say("one member of three is killed")
    steady = story.load(rate=opts.rate, patient=1,
                        environment=dict(os.environ, KHO_ETCD=etcd.urls))
    story.wait_for_progress(steady)
    x.kill()
    story.fired("one_down")
    kho("collection", "create", "second")
    story.wait_for_progress(load)
    story.wait_for_progress(steady)

    say("all etcd members are killed, and a change waits")
    etcd.kill()
    story.fired("all_down")
    result = kho("collection", "create", "never", "--deadline", "500ms", expect=3)
    assert "etcd" in result.text, "the error names etcd: %s" % result
    waiting = admin("collection", "create", "waits", "--deadline", "60s")
    story.wait_for_progress(load, 500)
    story.wait_for_progress(steady, 500)
    members.kho("put", "first", "while-down", "written")
    assert members.kho("get", "first", "while-down").out.startswith(b"written"), \
        "reads succeed while etcd is down"
    assert members.kho("repair", within=120).code == 0, "repair needs no etcd"
    assert waiting.poll() is None, "the change waits"
    report = steady.stop()
    # Competing writers hide a few outcomes without any fault. story.verify() limits their number.
    assert set(report["statuses"]) <= {"EUNDECIDABLE"}, "no operation fails while etcd is down: %s" % report
    etcd.start()
    text = waiting.communicate(timeout=60)[0]
    assert waiting.returncode == 0, "the change completes: %s" % text
    assert "waits" in collections() and "never" not in collections(), \
        "only the change that waited is applied: %s" % collections()

    say("an admin dies right after the commit; clients that watch etcd deliver the map")
    for compacted in (False, True):
        if compacted:  # the revision that the clients watch from is compacted meanwhile
            etcd.kill()
            etcd.start()
        value, epoch = with_next_epoch(z.get(map_key)[0])
        revision = z.put(map_key, value)
        if compacted:
            z.call("kv/compaction", revision=str(revision), physical=True)
        wait_for("all nodes have epoch %d" % epoch, lambda: epochs() == {epoch}, 20)
        story.fired("dead_admin")
    story.wait_for_progress(load)

    say("two admins race")
    before = state()["epoch"]
    for race in range(opts.races):
        race_for("race-%d" % race)
        story.fired("race")
    assert set(collections()) >= {"race-%d" % race for race in range(opts.races)}, \
        "every collection exists"
    assert state()["epoch"] == before + opts.races, \
        "no change was committed twice: epochs %d and %d" % (before, state()["epoch"])
    story.wait_for_progress(load)

    say("a node is added and removed; the former map authority loses its data directory")
    fresh = clusters.member("d")
    fresh.start()
    kho("node", "add", "d", fresh.address, within=120)
    assert "d" in members.status(), "node d is in the map"
    story.wait_for_progress(load)
    kho("node", "drain", "d", within=120)
    kho("node", "rm", "d")
    assert "d" not in members.status(), "node d is no longer in the map"
    a = members.members[0]
    a.kill()
    shutil.rmtree(a.data)
    a.init_data_dir()
    a.start()
    story.wait_for_progress(load)
    kho("node", "readmit", "a")
    kho("repair", within=120)
    members.kho(*STATUS, expect=0)

    say("the map authority moves to a node and back to etcd")
    refused = members.kho("cluster", "set-authority", "b", expect=6)
    assert "--etcd" in refused.text and in_etcd(state()), \
        "the command is refused without the address of etcd: %s" % refused
    kho("cluster", "set-authority", "b")
    assert not state()["in_etcd"] and state()["authority"] == "b", "node b is the map authority"
    forced = members.kho("cluster", "set-authority", "b", "--force")
    assert "--force is ignored" in forced.text, \
        "--force is ignored if the map authority responds: %s" % forced
    members.kho("collection", "create", "at-node")
    kho("cluster", "set-authority", "etcd")
    kho("collection", "create", "in-etcd")

    say("etcd holds an invalid map, loses its data, or is the wrong etcd")
    value, revision = z.get(map_key)
    z.put(map_key, value[:-1] + b"?")
    assert kho("collection", "create", "bad", expect=None).code == 6, \
        "an invalid map in etcd is refused"
    kept = state()["epoch"]
    z.call("kv/deleterange", key=b64(map_key))
    lost = kho("collection", "create", "lost", expect=None)
    assert lost.code == 6 and state()["epoch"] == kept, \
        "nothing is committed to an empty etcd: %s" % lost
    assert kho("cluster", "set-authority", "etcd", expect=None).code == 6, \
        "moving the authority to the empty etcd needs --force"
    forced = kho("cluster", "set-authority", "etcd", "--force")
    assert "must be permanently lost" in forced.text, \
        "the command states the precondition of --force: %s" % forced
    kho("collection", "create", "found")
    story.fired("lost")
    tls = certificate(path("tls"))
    other = EtcdCluster("o", tls)
    trusting = ("--etcd", other.urls, "--etcd-ca", tls + ".pem")
    secured = (*trusting, "--etcd-cert", tls + ".pem", "--etcd-key", tls + ".key")
    wrong = members.kho(*secured, "collection", "create", "wrong", expect=None)
    assert wrong.code == 6 and "not the etcd" in wrong.text, "another etcd is refused: %s" % wrong
    story.wait_for_progress(load)

    say("over TLS, with a certificate and a user")
    untrusted = members.kho("--etcd", other.urls, "cluster", "set-authority", "etcd", "--force",
                            expect=None)
    assert untrusted.code == 6 and "certificate" in untrusted.text, \
        "an untrusted server certificate is rejected: %s" % untrusted
    unknown = members.kho(*trusting, "cluster", "set-authority", "etcd", "--force", "--json",
                          expect=None)
    assert unknown.json()["code"] == "EETCDTLS" and "--etcd-cert" in unknown.text, \
        "a client without a certificate is told to give one: %s" % unknown
    members.kho(*secured, "cluster", "set-authority", "etcd", "--force")
    o = other.members[0]
    o.call("auth/user/add", name="root", password="secret")
    o.call("auth/role/add", name="root")
    o.call("auth/user/grant", user="root", role="root")
    assert o.call("auth/enable") is not None, "etcd authentication is enabled"
    for name, password in (("good", "secret\n"), ("bad", "guess\n")):
        with open(path(name), "w") as file:
            file.write(password)
    members.kho(*secured, "collection", "create", "anonymous", "--deadline", "5s", expect=10)
    denied = members.kho(*secured, "--etcd-user", "root", "--etcd-password-file", path("bad"),
                         "collection", "create", "guessed", expect=10)
    assert "the password, the user's permissions" in denied.text, "the remedy is given: %s" % denied
    members.kho(*secured, "--etcd-user", "root", "--etcd-password-file", path("good"),
                "collection", "create", "let-in")
    assert "let-in" in collections() and "anonymous" not in collections(), \
        "only the authenticated user can commit a change"

    members.kho(*secured, "--etcd-user", "root", "--etcd-password-file", path("good"),
                "cluster", "set-authority", "c")
    other.kill()
    etcd.kill()
    load.stop()
    story.verify()
