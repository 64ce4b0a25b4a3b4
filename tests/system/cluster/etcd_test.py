"""Does a cluster whose map is decided in etcd go on reading and writing whatever happens to etcd, and
does each change go through exactly once? One member of three is killed, then all; changes wait and go
through; a map whose admin died right after the decision reaches the nodes; admins race for the same
name; the decisions move to etcd and back, are interrupted on the way, and etcd loses what it held.
While etcd is away no operation of the clients fails.

    etcd_test.py BIN [--races 20] [--seed N] [--rate N] [--json FILE]
"""

import ctypes
import os
import random
import shutil
import struct
import subprocess
import time

from etcd_cluster import Etcds, b64, certificate, missing
from harness import KHO, check, cleanups, done, options, path, run, say, skip, wait_for
from history import Story
from members import Member, free_ports, loopback

given = options(races=20, seed=1, rate=500, json="")
random.seed(given.seed)
if missing():
    skip("etcd isn't installed (Debian: etcd-server)")

xxhash = ctypes.CDLL("libxxhash.so.0")


class Hash128(ctypes.Structure):
    _fields_ = [("low", ctypes.c_uint64), ("high", ctypes.c_uint64)]


xxhash.XXH3_64bits.restype = ctypes.c_uint64
xxhash.XXH3_64bits.argtypes = [ctypes.c_char_p, ctypes.c_size_t]
xxhash.XXH3_128bits_withSeed.restype = Hash128
xxhash.XXH3_128bits_withSeed.argtypes = [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]


def raised(value):
    """The map with the next epoch, as an admin decides it (include/proto/map.h)."""
    epoch = struct.unpack_from("<Q", value, 24)[0] + 1
    head = value[:24] + struct.pack("<Q", epoch)
    digest = xxhash.XXH3_128bits_withSeed(value[48:], len(value) - 48, xxhash.XXH3_64bits(head, 32))
    return head + struct.pack(">QQ", digest.high, digest.low) + value[48:], epoch




def local_etcd():
    """One more process of the local cluster, gone with it."""
    folder = path("local")
    cleanups.append(lambda: subprocess.run([KHO, "--dir", folder, "local", "down", "--destroy"]))
    run(KHO, "--dir", folder, "local", "up", "--nodes", "1", "--etcd")
    run(KHO, "--dir", folder, "collection", "create", "local")
    told = run(KHO, "--dir", folder, "status", "--json").json()
    check(told["decided_in"] == "etcd", "its etcd decides: %s" % told)
    run(KHO, "--dir", folder, "local", "down", "--destroy")
    check(not os.path.exists(folder), "nothing of it is left")


def made_with_etcd():
    """A new cluster whose changes are decided in etcd from the beginning."""
    node = Member("first", "127.0.0.1:%d" % free_ports(1)[0]).start()
    there = ("--cluster", node.address, "--etcd", etcds.urls)
    run(KHO, "--etcd", etcds.urls, "cluster", "init", "--map", path("map-first"), node.address)
    run(KHO, *there, "collection", "create", "begun")
    told = run(KHO, *there, "status", "--json").json()
    check(told["decided_in"] == "etcd", "etcd decides: %s" % told)
    node.stop()


etcds = Etcds()
x, y, z = etcds.members
say("clusters that have it from the beginning")
local_etcd()
made_with_etcd()
members = loopback()
KEY = "/kho/%s/map" % members.kho("status", "--json").json()["cluster"]


def kho(*words, **given):
    return members.kho("--etcd", etcds.urls, *words, **given)


def admin(*words):
    return subprocess.Popen([KHO, "--cluster", members.cluster, "--etcd", etcds.urls, *words],
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def state():
    return members.kho("status", "--json", expect=None).json()


def epochs():
    return {node["epoch"] for node in state()["nodes"]}


def collections():
    return [one["name"] for one in members.kho("collection", "ls", "--json").json()]


def race_for(name):
    """Two admins make the same collection at the same time: one does, the other is told."""
    both = [admin("collection", "create", name) for _ in range(2)]
    texts = [one.communicate(timeout=60)[0] for one in both]
    codes = sorted(one.returncode for one in both)
    check(codes == [0, 6] and any(b"already" in text for text in texts),
          "exactly one wins %s: %s %s" % (name, codes, texts))


say("the decisions move to etcd; a move that is interrupted goes on")
for _ in range(6):
    process = admin("cluster", "move")
    time.sleep(random.random() * 0.05)
    process.kill()
    process.communicate()
kho("cluster", "move")
check(state()["decided_in"] == "etcd", "etcd decides")
check(kho("cluster", "move", "--json").json()["decided_in"] == "etcd", "again is no failure")
refused = members.kho("collection", "create", "nowhere", expect=None)
check(refused.code == 6 and "etcd" in refused.text, "who doesn't name it can't decide: %s" % refused)
kho("collection", "create", "first")

story = Story("etcd", members, given.seed, given.json)
story.expect_faults("one_away", "all_away", "dead_admin", "race", "lost")
load = story.load(rate=given.rate, environment=dict(os.environ, KHO_ETCD=etcds.urls))
story.under_load(load)

say("one member of three is killed")
steady = story.load(rate=given.rate, patient=1, environment=dict(os.environ, KHO_ETCD=etcds.urls))
story.under_load(steady)
x.kill()
story.fired("one_away")
kho("collection", "create", "second")
story.under_load(load)
story.under_load(steady)

say("all are killed; a change waits")
etcds.kill()
story.fired("all_away")
ended = kho("collection", "create", "never", "--deadline", "500ms", expect=3)
check("etcd" in ended.text, "it says what isn't there: %s" % ended)
waiting = admin("collection", "create", "waits", "--deadline", "60s")
story.under_load(load, 500)
story.under_load(steady, 500)
members.kho("put", "first", "while-away", "written")
check(members.kho("get", "first", "while-away").out.startswith(b"written"), "read while etcd is away")
check(members.kho("repair", within=120).code == 0, "repair needs no etcd")
check(waiting.poll() is None, "the change waits")
told = steady.stop()
check(not told["statuses"], "nothing fails while etcd is away: %s" % told)
etcds.start()
text = waiting.communicate(timeout=60)[0]
check(waiting.returncode == 0, "the change goes through: %s" % text)
check("waits" in collections() and "never" not in collections(), "once: %s" % collections())

say("an admin dies right after his decision: who watches brings it to the nodes")
for compacted in (False, True):
    if compacted:  # and what they watched from is compacted away meanwhile
        etcds.kill()
        etcds.start()
    value, epoch = raised(z.get(KEY)[0])
    revision = z.put(KEY, value)
    if compacted:
        z.call("kv/compaction", revision=str(revision), physical=True)
    wait_for("all nodes have epoch %d" % epoch, lambda: epochs() == {epoch}, 20)
    story.fired("dead_admin")
story.under_load(load)

say("two admins race")
won = []
before = state()["epoch"]
for race in range(given.races):
    race_for("race-%d" % race)
    story.fired("race")
check(set(collections()) >= {"race-%d" % race for race in range(given.races)}, "nothing is lost")
check(state()["epoch"] == before + given.races, "and nothing was decided twice: %d, %d" % (
    before, state()["epoch"]))
story.under_load(load)

say("a node comes and goes; one's folder is lost, which would have lost the home its map")
fresh = Member("d", "127.0.0.1:%d" % free_ports(1)[0])
fresh.start()
kho("node", "add", "d", fresh.address, within=120)
check("d" in members.status(), "it is in")
story.under_load(load)
kho("node", "drain", "d", within=120)
kho("node", "remove", "d")
check("d" not in members.status(), "and out")
a = members.members[0]
check(state()["home"] == "a", "a was the home")
a.kill()
shutil.rmtree(a.data)
a.make()
a.start()
story.under_load(load)
kho("node", "readmit", "a")
kho("repair", within=120)
members.kho("status", expect=0)

say("back to a node, and to etcd again")
refused = kho("node", "home", "b", expect=6)
check("kho cluster move --home b" in refused.text, "no node decides here: %s" % refused)
kho("cluster", "move", "--home", "b")
check(state()["decided_in"] == "home" and state()["home"] == "b", "b decides")
forced = members.kho("node", "home", "b", "--force")
check("--force is ignored" in forced.text, "a home that responds is not forced: %s" % forced)
members.kho("collection", "create", "at-home")
kho("cluster", "move")
kho("collection", "create", "in-etcd")

say("etcd was restored from a copy, another is named, or all that it held is lost")
value, revision = z.get(KEY)
z.put(KEY, value[:-1] + b"?")
check(kho("collection", "create", "bad", expect=None).code == 6, "what isn't a map is refused")
kept = state()["epoch"]
z.call("kv/deleterange", key=b64(KEY))
lost = kho("collection", "create", "lost", expect=None)
check(lost.code == 6 and state()["epoch"] == kept, "nothing is decided on an empty etcd: %s" % lost)
check(kho("cluster", "move", expect=None).code == 6, "nor moved there again just so")
forced = kho("cluster", "move", "--force")
check("must be lost for good" in forced.text, "it says what must be true: %s" % forced)
kho("collection", "create", "found")
story.fired("lost")
tls = certificate(path("tls"))
other = Etcds("o", tls)
trusting = ("--etcd", other.urls, "--etcd-ca", tls + ".pem")
secured = (*trusting, "--etcd-cert", tls + ".pem", "--etcd-key", tls + ".key")
wrong = members.kho(*secured, "collection", "create", "wrong", expect=None)
check(wrong.code == 6 and "isn't the etcd" in wrong.text, "another etcd is refused: %s" % wrong)
story.under_load(load)

say("over TLS, with a certificate and a user")
untrusted = members.kho("--etcd", other.urls, "cluster", "move", "--force", expect=None)
check(untrusted.code == 6 and "certificate" in untrusted.text, "who isn't trusted: %s" % untrusted)
unknown = members.kho(*trusting, "--deadline", "1s", "cluster", "move", "--force", expect=None)
check(unknown.code != 0, "who has no certificate: %s" % unknown)
members.kho(*secured, "cluster", "move", "--force")
o = other.members[0]
o.call("auth/user/add", name="root", password="secret")
o.call("auth/role/add", name="root")
o.call("auth/user/grant", user="root", role="root")
check(o.call("auth/enable") is not None, "etcd asks for a user now")
for name, password in (("good", "secret\n"), ("bad", "guess\n")):
    with open(path(name), "w") as file:
        file.write(password)
members.kho(*secured, "collection", "create", "nobody", "--deadline", "5s", expect=6)
denied = members.kho(*secured, "--etcd-user", "root", "--etcd-password-file", path("bad"),
                     "collection", "create", "guessed", expect=6)
members.kho(*secured, "--etcd-user", "root", "--etcd-password-file", path("good"),
            "collection", "create", "let-in")
check("let-in" in collections() and "nobody" not in collections(), "only who is let in")

members.kho(*secured, "--etcd-user", "root", "--etcd-password-file", path("good"),
            "cluster", "move", "--home", "c")
other.kill()
etcds.kill()
load.stop()
story.verdict()
done()
