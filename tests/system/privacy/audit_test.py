"""The commands of the auditing guide show who has accessed a record, even through one replica only.
Nothing audited is served while the logs are full, and no change to a log or to the archive goes
unnoticed."""

import ctypes
import glob
import hashlib
import os
import re
import resource
import shutil
import socket
import struct
import time

import pytest

from certs import tls_context
from guide import Client, Site, blocks, hexed
from harness import AGENT, KHO, Program, await_replicas, connect, hello, path, receive, run, say, wait_for
from preloading import clock_ahead

PROBE, READ, EAUDIT = 1, 6, -1092
KEY, VALUE = "001099012345/id", "An-" + os.urandom(8).hex()
AUDITOR = "pki/auditor/main"

xxh64 = ctypes.CDLL("libxxhash.so.0").XXH3_64bits_withSeed
xxh64.restype, xxh64.argtypes = ctypes.c_uint64, [ctypes.c_char_p, ctypes.c_size_t, ctypes.c_uint64]


class Replica:
    """Sends requests about one key to one node, as a service that ignores the quorum protocol."""

    def __init__(self, site, node, service, key=KEY.encode(), collection=None):
        site.kho("cluster", "map", "--out", path("current.map"), "--yes")
        with open(path("current.map"), "rb") as file:
            self.map = file.read()
        os.remove(path("current.map"))
        seed, partitions, nodes = struct.unpack_from("<QI4xH", self.map, 48)
        self.collection = collection or struct.unpack_from("<I", self.map, 144 + 128 * nodes + 64)[0]
        whole, group = (hashlib.sha256(struct.pack("<QI", seed, self.collection) + part).digest()
                        for part in (key, key.split(b"/")[0]))
        self.partition = int.from_bytes(group[:8], "little") % partitions
        self.hash = whole[:2] + group[2:6] + whole[6:14] + group[14:16]
        self.socket = tls_context(path("pki", "service", service)).wrap_socket(connect(node.port))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.sendall(hello())
        receive(self.socket, 128)

    def send(self, kind, count, body, call=0, actor=b""):
        """Returns the status and the body of the response (include/internal/proto/wire.h)."""
        body += struct.pack("<I2xBx", call, len(actor)) + actor
        start = struct.pack("<IBBH", 64 + len(body), kind, 0, count)
        rest = struct.pack("<Q16s16s4xHH", 1, self.map[24:40], self.map[8:24], 1, len(actor))
        checksum = xxh64(body, len(body), xxh64(start + rest, 56, 0))
        self.socket.sendall(start + struct.pack("<Q", checksum) + rest + body)
        while True:
            length, answered, status = struct.unpack("<IB51xi4x", receive(self.socket, 64))
            response = receive(self.socket, length - 64)
            if answered == kind:
                return status, response

    def probe(self, count=1, other=False):
        entry = struct.pack("<II16s", self.collection, self.partition, b"x" * 16 if other else self.hash)
        return self.send(PROBE, count, entry * count)[0]

    def read(self, key=KEY.encode(), **label):
        """With an empty `key`, it reads by fingerprint."""
        entry = struct.pack("<IHHI4x16s", self.collection, len(key), 0, self.partition, self.hash)
        return self.send(READ, 1, entry + key, **label)[1]


def collect(site, archive="audit", **options):
    return site.kho("audit", "collect", archive, certs=AUDITOR, **options)


def settle(site, collection="people"):
    """Gives every node the map and the records, because a command does not wait long for the last replica.
    Otherwise a later call could have to read and rewrite a record. The repair stays out of the log."""
    if site.kho("verify", collection, certs=AUDITOR, expect=None).code != 0:
        for setting in "off", "on":  # The second repair only delivers the map.
            site.kho("collection", "set", collection, "--audit", setting, "--yes")
            await_replicas(site, collection)


def verify(archive="audit", **options):
    return run(KHO, "audit", "verify", archive, "--ca", "pki/ca.pem", "--json", **options).json()


def who(*args, collection="people", expect=0):
    return run(KHO, "audit", "who", "audit", collection, *(args or (KEY,)), "--json", expect=expect).json()


def summary(answer):
    return [(row["service"], row["purpose"], row["action"]) for row in answer["accesses"]]


def collector(site, certs=AUDITOR, prefix=()):
    return Program(*prefix, AGENT, "--cluster", site.seeds, "audit", "audit", "--certs", certs)


@pytest.fixture
def site(clusters):
    """The guide's secured cluster, with small audit logs, an auditor and four services."""
    site = Site(clusters)
    site.follow(blocks("security.md", "Create a secured cluster")[0], certs=None)
    for node in site.nodes:
        node.options = "--audit-max", "1M"
    site.start_secured()
    site.follow(blocks("security.md", "Create a secured cluster")[2], certs=None)
    site.kho("collection", "create", "people", "--separator", "/")
    run(KHO, "cert", "issue", "service", "civil", "reader", "prober", "outsider", "--ca", "pki")
    for service, rights in ("civil", "write,list"), ("reader", "read"), ("prober", "read"):
        site.kho("grant", "add", service, "people", rights, "--purpose", service + "-work", "--until", "1d")
    site.follow("".join(blocks("audit.md", "Set up an auditor")[:3]))
    return site


def test_only_an_auditor_collects(site):
    site.kho("audit", "collect", "stolen", expect=10)
    assert not os.path.exists(path("stolen")), "an admin gets no archive"


@pytest.mark.slow
def test_the_archive_forgets_times_from_a_clock_that_was_ahead(site):
    def complete_until_ms(**options):
        return run(KHO, "audit", "who", "audit", "people", KEY, "--json", expect=None, **options).json()["complete_until_ms"]

    say("the collector stops while its clock is ahead")
    collect(site, environment=clock_ahead(seconds=3600))
    assert complete_until_ms(environment=clock_ahead(seconds=3600)) > (time.time() + 3000) * 1000, "the clock was ahead"
    assert complete_until_ms() == 0, "a search does not believe the time"
    assert verify()["complete_until_ms"] == 0, "a verification does not believe the time"

    say("the clock is corrected while the collector runs and a node is away")
    running = Program(AGENT, "--cluster", site.seeds, "audit", "audit", "--certs", AUDITOR,
                      environment=clock_ahead(seconds=3600))
    site.kho("put", "people", KEY, VALUE, certs="pki/service/civil")
    wait_for("the collector to archive the put", lambda: summary(who(expect=None)))
    site.nodes[2].stop()
    with open(path("clock"), "r+b") as file:
        file.write(bytes(8))
    wait_for("the collector to commit with the right time",
             lambda: any(0 < shard["complete_until_ms"] < time.time() * 1000 for shard in who(expect=8)["shards"]))
    running.process.kill()
    running.wait(expect=-9)
    assert complete_until_ms(environment=clock_ahead(seconds=7200)) == 0, "the time is not believed once it has passed"

    site.nodes[2].start()
    collect(site)
    assert 0 < complete_until_ms() <= time.time() * 1000, "the archive is up to date again"


def test_each_access_appears_once_even_if_it_goes_to_one_replica(site):
    running = collector(site)
    site.kho("put", "people", KEY, VALUE, "--purpose", "civil-work", certs="pki/service/civil")
    settle(site)
    site.kho("get", "people", KEY, certs="pki/service/civil")
    assert VALUE.encode() in Replica(site, site.nodes[1], "reader").read(), "one replica serves the value"
    assert Replica(site, site.nodes[2], "prober").probe() == 0, "one replica answers the probe"
    assert VALUE.encode() not in Replica(site, site.nodes[0], "outsider").read(), "the outsider gets nothing"
    site.kho("put", "people", "001099012345/tax", "1", certs="pki/service/civil")
    site.kho("put", "people", "001099099999/id", "Binh", certs="pki/service/civil")
    settle(site)
    site.kho("ls", "people", "--group", "001099012345", certs="pki/service/civil")
    wait_for("the collector to archive the listing", lambda: "listed" in [row[2] for row in summary(who(expect=None))])
    assert "another collector" in collect(site, expect=6).text, "the archive is locked"
    running.process.kill()
    running.wait(expect=-9)
    collect(site)
    answer = who()
    for access, nodes in ((("civil", "civil-work", "wrote"), None),
                          (("reader", "", "read"), ["b"]),
                          (("prober", "", "looked_up"), ["c"]),
                          (("outsider", "", "refused_read"), ["a"])):
        assert summary(answer).count(access) == 1, "%s is in %s" % (access, summary(answer))
        found = answer["accesses"][summary(answer).index(access)]["nodes"]
        assert found == nodes if nodes else len(found) >= 2, "%s was logged by %s" % (access, found)
    assert ("civil", "", "read") in summary(answer), "the get is there"
    assert answer["gaps"] == [] and answer["complete_until_ms"] > 0, "the archive is complete"
    table, group = (site.follow(block) for block in blocks("audit.md", "Who has looked at a record?"))
    assert "civil-work" in table.text and "up to date" in table.text, "the table: %s" % table
    assert [row[2] for row in summary(group.json())].count("wrote") == 2, "the group has two records"
    assert who(KEY, "--until", "2001-01-01")["accesses"] == [], "the period is applied"
    events = site.follow(*blocks("audit.md", "What have the admins done?")).text
    assert "admin lan" in events and "reader" in events, "the grants are events: " + events
    for event in run(KHO, "audit", "events", "audit", "--json").json()["events"]:
        assert event["nodes"] == sorted(set(event["nodes"])), "the nodes are sorted: %s" % event
    assert "--group" not in table.text and "The search covers the archive's start to 20" in table.text
    for words, reason in ((["001099012345"], "needs --group"), (["001099012345 ", "--group"], "ends with a space"),
                          (["1099012345", "--group", "--html"], "unlike '001099012345'"), (["Nguy\u1ec5n/id"], "Unicode form")):
        result = run(KHO, "audit", "who", "audit", "people", *words, expect=2)
        assert reason in " ".join(result.text.split()) and result.out == b"", result
    for words in ["Nguy\u1ec5n/id", "--literal"], ["77", "--group"]:
        assert re.match("No (direct )?access was found", run(KHO, "audit", "who", "audit", "people", *words).text)
    status = site.kho("status", "--json", "--deadline", "10s", certs=AUDITOR).json()
    assert "probe_denied" not in str(status["warnings"]), "an auditor's status does not write: %s" % status
    details = site.kho("status", "--details", "--deadline", "10s").text
    assert re.search(r"^a +[0-9a-f]{8} +0 ", details, re.M), "the master key is shown: " + details


def test_a_page_in_key_order_reads_only_its_own_records(site):
    group = KEY.split("/")[0]
    for key in group + "/a", group + "/b", "001099099999/a":
        site.kho("put", "people", key, VALUE)
    settle(site)
    client = Client(site.seeds, path("pki/service/civil"))
    page = client.call("list %s 9 values %s descending - - - 1" % (hexed("people"), hexed(group)))
    client.close()
    assert [line.split()[3] for line in page[:-1]] == [hexed(group + "/b")], page
    collect(site)
    assert {key: [row[2] for row in summary(who(key)) if row[0] == "civil"]
            for key in (group + "/a", group + "/b", "001099099999/a")} == {
        group + "/a": ["listed"], group + "/b": ["read"], "001099099999/a": []}


def test_admin_who_turns_auditing_off_for_a_moment_appears_in_the_answer(site):
    for setting in "off", "on":
        site.kho("collection", "set", "people", "--audit", setting)
    collect(site)
    notes = who(KEY, "--since", "2100-01-01", expect=8)["notes"]
    assert ({(note["service"], note["text"].split()[-1]) for note in notes} ==
            {("lan", "off"), ("lan", "on")}), "the notes: %s" % notes
    assert who(KEY, "--until", "2001-01-01")["notes"] == [], "later changes do not matter"
    # Without a zone, a time is local, as it is for a restore and an undo.
    for zone, code in ("", 0), (" UTC", 2):
        run(KHO, "audit", "who", "audit", "people", KEY, "--since", "2001-01-01 12:00" + zone,
            "--until", "2001-01-01 06:00Z", environment={"TZ": "ICT-7"}, expect=code)
    assert "turned off" in run(KHO, "audit", "who", "audit", "people", KEY, expect=8).text, "the table has them too"


@pytest.mark.slow
def test_archive_stays_complete_through_full_logs_and_cluster_changes(clusters, site, one_day):
    site.kho("put", "people", KEY, VALUE, certs="pki/service/civil")
    await_replicas(site)

    say("nothing audited is served while the logs are full")
    for node in site.nodes:
        replica = Replica(site, node, "reader")
        for count in 4000, 300, 20, 1:
            assert any(replica.probe(count, other=True) == EAUDIT for _ in range(5000)), "the log fills up"
        assert VALUE.encode() not in replica.read(), "node %s does not serve the value" % node.name
    refused = site.kho("get", "people", KEY, "--json", "--deadline", "3s", certs="pki/service/reader",
                       expect=3)
    assert refused.json()["code"] == "EAUDIT", "the client names the cause: %s" % refused

    say("the collector outlasts a full disk, and then frees the logs")
    shutil.copytree(path(AUDITOR), path("installed"))
    running = collector(site, "installed", prefix=("prlimit", "--fsize=200000:unlimited"))
    while b"retrying" not in running.process.stderr.readline():
        assert running.running(), "the collector keeps running"
    resource.prlimit(running.process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)
    for node in site.nodes:
        replica = Replica(site, node, "reader")
        wait_for("node %s to serve again" % node.name, lambda: VALUE.encode() in replica.read())

    say("a renamed and then dropped collection is still found")
    site.kho("collection", "rename", "people", "citizens")
    wait_for("the new name",
             lambda: run(KHO, "audit", "who", "audit", "citizens", KEY, expect=None).code == 0)
    site.kho("collection", "drop", "citizens", "--yes")

    say("the running collector follows a new node")
    run(KHO, "cert", "issue", "node", "d", "--ca", "pki")
    added = clusters.member("d", certs=path("pki", "node", "d"))
    site.kho("node", "add", "d", added.start().address)
    wait_for("a block of d", lambda: any(shard["node"] == "d" and shard["last_block"] > 0
                                         for shard in who(expect=None)["shards"]))

    say("it exits if another auditor's certificate is installed, and has signed nothing with that")
    run(KHO, "cert", "issue", "auditor", "other", "--ca", "pki")
    shutil.copytree(path("pki", "auditor", "other"), path("installed"), dirs_exist_ok=True)
    assert "belongs to the auditor main" in running.wait(expect=10).text, \
        "the error names the archive's auditor"
    collect(site)
    assert summary(who(collection="citizens")) == summary(who()) != [], "both names find the accesses"
    site.follow(*blocks("audit.md", "Is the archive genuine?"))
    assert verify()["gaps"] == [], "nothing was lost"

    say("a truncated archive names the block")
    shutil.copytree(path("audit"), path("copy"))
    last = sorted(glob.glob(path("copy", "*.log")))[-1]
    os.truncate(last, os.path.getsize(last) - 1)
    change = verify("copy", expect=5)["changes"][-1]
    blocks_of = {shard["node"]: shard["last_block"] for shard in who()["shards"]}
    assert change["block"] == blocks_of[change["node"]], "the last block is missing: %s" % change
    text = run(KHO, "audit", "verify", "copy", "--ca", "pki/ca.pem", expect=5).text
    assert "No gap" not in text and "up to date" not in text, "the text does not call it complete: " + text


def test_volume_that_has_ended_is_compressed_and_gives_the_same_answer(site, one_day):
    site.kho("put", "people", KEY, VALUE, certs="pki/service/civil")
    collect(site)
    before, size = who()["accesses"], os.path.getsize(path("audit", "0000000001.log"))
    running = Program(AGENT, "--cluster", site.seeds, "audit", "audit", "--certs", AUDITOR,
                      environment=clock_ahead(days=1))
    wait_for("the index", lambda: os.path.exists(path("audit", "0000000001.idx")))
    running.stop()
    assert os.path.getsize(path("audit", "0000000001.log")) < size / 2
    assert who(expect=8)["accesses"] == before != []  # A search does not believe the collector's time.
    assert verify()["changes"] == []


def test_old_directory_of_a_replaced_node_has_left_but_not_the_node(site):
    site.kho("collection", "create", "plain")
    collect(site)
    node = site.nodes[1]
    node.stop()
    shutil.rmtree(node.data)
    node.init_data_dir()
    site.kho("node", "replace", "b", "b", node.start().address)
    collect(site, expect=None)
    text = run(KHO, "audit", "who", "audit", "people", KEY, expect=8).text
    assert "A data directory of node b has left" in text and "Node b" not in text, text
    assert "cannot show whether there was any" in text and "access was found" not in text and "No gap" not in text, text
    page = run(KHO, "audit", "who", "audit", "people", KEY, "--html", "--lang", "en", expect=8).text
    assert "cannot show whether there were any" in page and "None is recorded" not in page
    text = run(KHO, "audit", "who", "audit", "plain", "--group", "1", expect=None).text
    assert "Replace a whole collection" in " ".join(text.split()), "a missing separator has a remedy: " + text


@pytest.mark.slow
def test_lost_and_unreadable_parts_of_a_log_are_reported_as_gaps(site):
    site.kho("put", "people", KEY, VALUE, certs="pki/service/civil")
    collect(site)

    say("a crash is a gap, and a node that deletes its log stays on record")
    site.nodes[0].kill()
    site.nodes[1].stop()
    for file in glob.glob(os.path.join(site.nodes[1].data, "shard-000", "audit-*")):
        os.remove(file)
    for node in site.nodes[:2]:
        node.start()
    assert "node b, shard 0" in collect(site, expect=8).text, "the collector names the node"
    report = verify(expect=8)
    assert ({(gap["node"], gap["kind"]) for gap in report["gaps"]} == {("a", "crash"), ("b", "fork")} and
            report["changes"] == []), "the gaps: %s" % report
    site.kho("collection", "create", "later")
    collect(site, expect=8)
    events = run(KHO, "audit", "events", "audit", "--json").json()["events"]
    assert any("later" in event["text"] and "b" in event["nodes"] for event in events), "collection goes on"

    say("a block that a node cannot read is skipped only after the given time")
    site.kho("collection", "create", "unreadable")
    site.nodes[2].stop()
    newest = sorted(glob.glob(os.path.join(site.nodes[2].data, "shard-000", "audit-0*")))[-1]
    with open(newest, "r+b") as file:
        file.seek(file.read().rindex(b"khoL") + 40)  # the encrypted block of the last frame
        file.write(bytes(16))
    site.nodes[2].start()
    assert "--skip-after" in collect(site, expect=5).text, "one run does not give the block up"
    assert "hole" not in [gap["kind"] for gap in verify(expect=8)["gaps"]], "nothing was skipped"
    running = Program(AGENT, "--cluster", site.seeds, "audit", "audit", "--certs", AUDITOR,
                      "--skip-after", "1s")
    wait_for("the hole", lambda: ("c", "hole") in [(gap["node"], gap["kind"]) for gap in who(expect=None)["gaps"]])
    running.stop()
