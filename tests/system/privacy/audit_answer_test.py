"""`kho audit who` shows each call once, with its actor, whatever a hostile client claims. Its page
for the citizen is safe to open and to hand out. `--set screenshots=DIR` saves images of the page."""

import itertools
import os
import re
import struct

import pytest

from audit_test import KEY, VALUE, Replica, collect, settle, site, who  # noqa: F401 (site is a fixture)
from browser import Browser
from guide import blocks
from harness import BIN, KHO, path, run

LIST, STREAM = 7, 19
CITIZEN = KEY.split("/")[0]
LAN = ("Nguyễn Thị Phương Lan, Phòng Cảnh sát quản lý hành chính về trật tự xã hội, "
       "Công an Thành phố Hồ Chí Minh, hồ sơ đăng ký thường trú số 2026/417")
SECTIONS = "accesses", "bulk", "maintenance"
MARKUP = "<script>alert(1)</script> & \"x\""


def service(site, name, *args, **options):
    return site.kho(*args, certs="pki/service/" + name, **options)


def lines(rows):
    return [(row["service"], row["purpose"], row["actor"], *row["actions"]) for row in rows]


def test_each_call_is_one_line(site):
    site.kho("auditor", "rm", "main", "--yes")
    site.kho("collection", "set", "people", "--retention", "5y", "--yes")
    site.kho("grant", "add", "civil", "people", "erase", "--purpose", "erasure", "--until", "1d")
    site.kho("import", "people", "-", "--format", "csv", "--key", "id",
             stdin=b"id,x\n" + b"".join(b"%d/id,%s\n" % (i, os.urandom(99).hex().encode()) for i in range(600)))
    site.kho("grant", "add", "civil", "kho.imports", "read", "--purpose", "backup", "--until", "1d")
    service(site, "civil", "put", "people", KEY, VALUE, "--actor", LAN, "--purpose", "civil-work")
    service(site, "civil", "put", "people", KEY, "-", stdin=os.urandom(1 << 20), environment={"KHO_ACTOR": "Minh"})
    service(site, "civil", "put", "people", KEY, VALUE)
    settle(site)
    for _ in range(2):
        service(site, "reader", "get", "people", KEY)
    service(site, "reader", "del", "people", KEY, expect=10)
    service(site, "outsider", "get", "people", KEY, expect=10)
    service(site, "civil", "export", "people", path("all.kho"), "--actor", "export")
    service(site, "civil", "ls", "people", "--actor", "ls")
    service(site, "civil", "backup", "create", path("backups"), "people", "--unencrypted", "--actor", "backup")
    site.kho("expire")
    site.kho("verify", "--deep")
    service(site, "civil", "erase", "people", "--group", CITIZEN, "--actor", "Hoa", "--receipt", "receipts")
    collect(site)
    for answer in who(), who("--group", CITIZEN):
        assert lines(answer["accesses"]) == [
            ("civil", "civil-work", LAN, "wrote"), ("civil", "", "Minh", "wrote"), ("civil", "", "", "wrote"),
            ("reader", "", "", "read"), ("reader", "", "", "read"), ("reader", "", "", "refused_change"),
            ("outsider", "", "", "refused_read"),
            ("civil", "", "Hoa", "listed"), ("civil", "", "Hoa", "erased")]  # The first checks that the group exists.
        assert lines(answer["bulk"]) == [("civil", "", "export", "scanned"), ("civil", "", "ls", "listed"),
                                         ("civil", "", "backup", "read"), ("lan", "", "", "scanned")]
        assert lines(answer["maintenance"]) == [("lan", "", "kho expiry", "followed")]  # It needs no value.


@pytest.mark.slow
def test_the_lanes_of_a_job_are_one_bulk_read(site):
    site.kho("collection", "set", "people", "--audit", "off", "--yes")  # The import would fill the small logs.
    site.kho("import", "people", "-", "--format", "csv", "--key", "id",
             stdin=b"id\n" + b"".join(b"%d/id\n" % i for i in range(40000)))
    site.kho("collection", "set", "people", "--audit", "on")
    site.kho("grant", "add", "civil", "kho.imports", "read", "--purpose", "backup", "--until", "1d")
    settle(site)
    for name in "first", "second":
        service(site, "civil", "export", "people", path(name + ".kho"), "--lanes", "4", "--actor", "export")
    service(site, "civil", "backup", "create", path("backups"), "people", "--unencrypted", "--lanes", "4",
            "--actor", "backup")
    collect(site)
    answer = who("7/id", expect=8)  # The archive lacks the period of the import.
    assert [row["actor"] for row in answer["bulk"] if "scanned" in row["actions"]] == ["export", "export", "backup"]
    assert "export" not in [row["actor"] for row in answer["accesses"]]


def test_rewrite_belongs_to_its_read_and_repair_shows_its_read(site):
    other = CITIZEN + "/tax"
    site.nodes[2].stop()
    for key in KEY, other:
        service(site, "civil", "put", "people", key, VALUE)
    site.nodes[2].start()
    site.nodes[0].stop()
    service(site, "reader", "get", "people", KEY, "--actor", LAN)
    site.nodes[0].start()
    site.kho("repair")
    collect(site)
    answer = who()
    repair = "lan", "", "", "read", "copied"
    assert lines(answer["accesses"]) == [("civil", "", "", "wrote"), ("reader", "", LAN, "read"), repair]
    assert answer["accesses"][1]["nodes"] == ["b", "c"] and answer["accesses"][1]["entries"] > 4
    answer = who(other)
    assert lines(answer["accesses"]) == [("civil", "", "", "wrote"), repair]
    assert answer["maintenance"] == []


def test_hostile_client_hides_nothing(site):
    service(site, "civil", "put", "people", KEY, VALUE)
    settle(site)
    replicas = [Replica(site, node, "civil") for node in site.nodes]
    for replica in replicas + replicas[:2]:
        assert VALUE.encode() in replica.read(call=1, actor=b"once")
    for replica in replicas:
        assert VALUE.encode() in replica.read(call=2, actor=b"hedged")
    first = replicas[0]
    assert VALUE.encode() in first.read(key=b"", call=3, actor=b"kho expiry")
    one_partition = struct.pack("<IIIBB2xQI4x", first.collection, first.partition, first.partition + 1, 0, 1, 0, 1)
    assert VALUE.encode() in first.send(LIST, 1, one_partition, call=4, actor=b"backup\x1b[2J\xff")[1]
    collect(site)
    answer = who()
    assert [(row["actor"], row["action"], row["times"]) for row in answer["accesses"][1:]] == [
        ("once", "read", 5), ("hedged", "read", 3), ("kho expiry", "read", 1), ("backup%1B%5B2J%FF", "scanned", 1)]
    assert answer["bulk"] == answer["maintenance"] == []
    text = run(KHO, "audit", "who", "audit", "people", KEY).text
    assert "read (5 times)" in text and "read (from 3 servers)" in text


def test_streams_that_share_a_call_id_are_all_counted(site):
    service(site, "civil", "put", "people", KEY, VALUE)
    settle(site)
    spy = Replica(site, site.nodes[0], "civil")
    partitions, = struct.unpack_from("<I", spy.map, 56)
    wanted = bytes(0 if partition == spy.partition else 0xFF for partition in range(partitions))
    request = struct.pack("<24xII", 1 << 20, 128 << 10) + wanted + struct.pack("<I", spy.collection)
    for call in 1, 1, 1, 2:
        assert VALUE.encode() in spy.send(STREAM, 1, request, call=call, actor=b"spy")[1]
    collect(site)
    assert [(row["action"], row["batches"]) for row in who()["accesses"]] == [
        ("wrote", 0), ("scanned", 3), ("scanned", 1)]
    page = run(KHO, "audit", "who", "audit", "people", KEY, "--html", "--lang", "en").text
    assert "may each have had the data: 4" in page


def test_a_read_that_poses_as_a_feed_needs_list_and_is_on_the_page(site):
    service(site, "civil", "put", "people", KEY, VALUE)
    settle(site)
    assert VALUE.encode() not in Replica(site, site.nodes[0], "reader").read(key=b"", call=1)
    spy = Replica(site, site.nodes[0], "civil")
    partitions, = struct.unpack_from("<I", spy.map, 56)
    for partition in range(partitions):
        spy.send(LIST, 1, struct.pack("<IIIBB2xQI4x", spy.collection, partition, partition + 1, 0, 0, 0, 9), call=2)
    assert VALUE.encode() in spy.read(key=b"", call=2)
    collect(site)
    answer = who()
    assert [(row["service"], row["action"]) for row in answer["accesses"]] == [("civil", "wrote"), ("reader", "refused_read")]
    assert [(row["service"], row["action"]) for row in answer["bulk"]] == [("civil", "read")]
    page = run(KHO, "audit", "who", "audit", "people", KEY, "--html", "--lang", "en").out.decode()
    assert re.search(r"may still have been aimed at it.*<tr><td>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d<td>people<td>civil<td>[^\n]*<td>read",
                     page, re.DOTALL), page


@pytest.mark.slow
def test_the_page_summarises_bulk_reads_per_service_and_purpose(site):
    site.kho("grant", "add", "civil", "people", "list", "--purpose", "census", "--until", "1d")
    site.kho("put", "people", KEY, VALUE)
    settle(site)
    for purpose in 3 * ["civil-work"] + 2 * ["census"]:
        service(site, "civil", "ls", "people", "--purpose", purpose)
        site.kho("get", "people", KEY)
    service(site, "civil", "ls", "people", "--purpose", "census", "--actor", "desk")
    collect(site)
    assert len(who()["bulk"]) == 6, "the JSON output has each call"
    direct, bulk = run(KHO, "audit", "who", "audit", "people", KEY, "--html", "--lang", "en").text.split("<section>")[1:3]
    times = sum(row["times"] for row in who()["accesses"])
    assert len(who()["accesses"]) == 6 and re.findall(r"<td>read, wrote \((\d+) operations", direct) == [str(times)]
    assert re.findall(r"<td>civil<td>([\w-]+)<td>(.*)<td>listed(?: \((\d) times)?", bulk) == [
        ("civil-work", "<i>not stated</i>", "3"), ("census", "<i>not stated</i>", "2"), ("census", "desk", "")]


def test_a_chunk_that_is_read_without_its_key_appears_under_its_object(site):
    site.kho("collection", "create", "scans", "--objects", "--separator", "/")
    site.kho("grant", "add", "civil", "scans", "write,list", "--purpose", "civil-work", "--until", "1d")
    scans, = (row["id"] for row in site.kho("collection", "ls", "--json").json()["collections"] if row["name"] == "scans")
    data, sibling = os.urandom(20000), (CITIZEN + "/small").encode()
    service(site, "civil", "put", "scans", KEY, "-", stdin=data)
    service(site, "civil", "put", "scans", sibling.decode(), VALUE)
    settle(site, "scans")
    head = b"khoO" + Replica(site, site.nodes[0], "civil", collection=scans).read(actor=b"head").split(b"khoO")[1]
    chunk = KEY.encode() + b"/\xff" + head[72:88] + head[100:110] + bytes(4)
    spy = Replica(site, site.nodes[0], "civil", chunk, scans)
    assert data in spy.read(key=b"", call=1, actor=b"by fingerprint")
    from_chunk = struct.pack("<IIIBB2x8sI4x", scans, spy.partition, spy.partition + 1, 0, 1, spy.hash[8:], 1)
    assert data in spy.send(LIST, 1, from_chunk, call=2, actor=b"by range")[1]
    assert VALUE.encode() in Replica(site, site.nodes[0], "civil", sibling, scans).read(key=b"", actor=b"sibling")
    collect(site)
    assert [(row["actor"], row["action"], row["uncertain"]) for row in who(collection="scans")["accesses"][1:3]] == [
        ("head", "read", False), ("by fingerprint", "read", True)]
    # A sibling's name can be crafted to have the fingerprint of a chunk.
    assert [(row["actor"], row["action"], row["uncertain"]) for row in who(collection="scans")["accesses"][3:]] == [
        ("by range", "scanned", True), ("sibling", "read", True)]


@pytest.mark.slow
def test_the_page_merges_adjacent_lines_and_says_what_was_seen(site):
    site.kho("collection", "create", "scans", "--objects", "--separator", "/")
    site.kho("grant", "add", "civil", "scans", "write", "--purpose", "civil-work", "--until", "1d")
    for actor, verb, collection, *value in [
            ("Lan", "put", "people", VALUE), ("Lan", "put", "scans", "x" * 20000), ("Lan", "get", "people"),
            ("Lan", "get", "scans"), ("Minh", "stat", "people"), ("Lan", "get", "people")]:
        service(site, "civil", verb, collection, KEY, *value, "--actor", actor)
        if verb == "put":
            settle(site, collection)
    collect(site)
    assert len(who("--group", CITIZEN, collection="people,scans")["accesses"]) == 6

    def page():
        text = run(KHO, "audit", "who", "audit", "people,scans", "--group", CITIZEN, "--html", "--lang", "en").text
        assert "such as a date of birth, can be worked out" in text
        return [row.split("<td>")[1:] for row in re.findall("<tr><td>(.*)", text.split("<section>")[1])]

    rows = page()
    assert [(row[0], row[3], re.sub(r" \(.*?\)", "", row[4])) for row in rows] == [
        ("people, scans", "Lan", "people: read, wrote<br>scans: read, wrote"), ("people", "Minh", "looked up"),
        ("people", "Lan", "read")]
    assert "blocks of files downloaded" in rows[0][4] and "could see properties and checksum" in rows[1][4]

    site.kho("hold", "add", "lan", "people", KEY)
    collect(site)
    hold, = {row["collection"] for row in who()["accesses"]} - {"people"}
    for collection, actor in ("people", "Hoa"), (hold, "Judge"), ("people", "Hoa"):
        site.kho("get", collection, KEY, "--actor", actor)
    collect(site)
    assert [row[1] for row in page() if row[3] == "Hoa"] == ["lan (administrator)"], \
        "a hold neither splits a line nor hides an admin's name"


@pytest.mark.slow
@pytest.mark.parametrize("keys", ((KEY,), ("--group", CITIZEN), ()), ids=["key", "group", "all"])
def test_a_hold_does_not_change_the_page(site, keys):
    def sections():
        collect(site)
        page = run(KHO, "audit", "who", "audit", "people", "--group", CITIZEN, "--html", "--lang", "en").text
        return page.split("<section>")[1:4]

    service(site, "civil", "put", "people", KEY, VALUE)
    settle(site)
    site.kho("get", "people", KEY)
    service(site, "reader", "get", "people", KEY)
    before = sections()
    site.kho("hold", "add", "reader", "people", *keys)
    assert sections() == before and "<td>reader<td>" in before[0] and "lan (administrator)" in before[0]

    service(site, "civil", "get", "people", KEY, "--actor", "Hoa, case reader")
    assert re.search("<td>civil<td><i>not stated</i><td><i>not stated</i><td>read", sections()[0])


def test_counts_are_events_and_placeholders_are_no_deletions(site):
    site.kho("collection", "create", "scans", "--objects", "--quota", "1G")
    site.kho("grant", "add", "civil", "scans", "write", "--purpose", "civil-work", "--until", "1d")
    service(site, "civil", "put", "scans", "a", "x" * 20000)
    service(site, "civil", "import", "people", "-", "--format", "jsonl", stdin=b'{"id": "%s"}' % KEY.encode())
    service(site, "civil", "del", "people", KEY)
    site.kho("repair")
    collect(site)
    events = run(KHO, "audit", "events", "audit", "--json").json()["events"]
    assert {(event["service"], event["text"]) for event in events if event["action"] == "count"} >= {
        ("civil", "counted the records in the partitions of scans"),
        ("lan", "counted the deleted keys in the partitions of any collection")}
    assert [row["action"] for row in who()["accesses"] if row["action"] in ("wrote", "deleted")] == ["wrote", "deleted"]


def test_blocking_calls_keep_their_actors_and_their_order(site):
    """The calls follow each other within a millisecond, and reach different replicas."""
    record = "%s %s" % (b"people".hex(), KEY.encode().hex())
    commands = ["open %s certs=%s actor=desk" % (site.seeds, path("pki/service/civil")), "put %s 00" % record]
    expected = [("desk", "wrote")]
    for actor in ["%s/%d" % (LAN, number) for number in range(300)] + ["", LAN, "two\nlines"]:
        commands += ["actor " + (actor.encode().hex() or "-"), "get " + record]
        expected.append((actor if actor.isprintable() else "", "read"))
    output = run(os.path.join(BIN, "conformance_driver"), stdin="\n".join(commands + [""]).encode()).out
    assert [line.split()[1] for line in output.splitlines() if line.startswith(b"error")] == [b"EINVAL"]
    collect(site)
    assert [(row["actor"], row["action"]) for row in who()["accesses"]] == expected


@pytest.mark.parametrize("actor", ["x" * 256, "two\nlines", "\u202egnirts"], ids=["long", "control", "bidi"])
def test_invalid_actor_is_refused(actor):
    text = run(KHO, "--cluster", "127.0.0.1:1", "get", "people", KEY, "--actor", actor, expect=2).text
    assert "at most 255 bytes of UTF-8" in " ".join(text.split())


def test_page_covers_the_named_collections_and_says_so(site):
    for name in "convictions", "permits":
        site.kho("collection", "create", name, "--separator", "/")
    site.kho("collection", "create", "plain")
    for name in "people", "convictions", "permits":
        site.kho("put", name, KEY, VALUE, "--actor", "clerk of " + name)
    collect(site)

    def page(names, *words, expect=0):
        return run(KHO, "audit", "who", "audit", names, "--html", *words, expect=expect).text

    for language, others in ("en", "not cover your data in any other collection"), ("vi", "các tập dữ liệu khác"):
        text = page("people,convictions,people", "--group", CITIZEN, "--lang", language)
        assert "<b>people, convictions</b>" in text and others in text and "permits" not in text
        assert re.findall(r"<tr><td>[^<]*<td>(\w+).*clerk of (\w+)<td>[^(\n]*$", text, re.M) == [
            ("people", "people"), ("convictions", "convictions")]
        assert "exactly this identifier" not in text
    assert "exactly this identifier" in page("people", KEY, "--lang", "en")
    for names, code in ("people,plain", 2), ("people,kho.hold.1", 2), ("people,absent", 7), ("people,", 7):
        assert "<html" not in page(names, "--group", CITIZEN, expect=code)


def test_page_for_the_citizen(site, settings):
    browser, screenshots = Browser(), settings(screenshots="").screenshots
    service(site, "civil", "put", "people", KEY, VALUE, "--purpose", "civil-work", "--actor", LAN)
    settle(site)
    service(site, "reader", "get", "people", KEY, "--actor", MARKUP)
    service(site, "outsider", "del", "people", KEY, expect=10)
    service(site, "civil", "export", "people", path("all.kho"))
    site.kho("hold", "add", "case-9917", "people", "--group", CITIZEN, "--actor", "for CASE-9917")
    collect(site)
    hold, = {row["collection"] for row in who()["accesses"]} - {"people"}
    site.kho("hold", "add", "a", "people", KEY)  # Many unrelated texts contain this case id.
    site.kho("get", hold, KEY, "--actor", "Judge Binh")
    collect(site)
    site.nodes[0].kill()
    site.nodes[0].start()
    site.kho("collection", "drop", "people", "--yes")
    site.kho("collection", "create", "people", "--separator", "/")
    collect(site)
    assert (hold, "Judge Binh") in [(row["collection"], row["actor"]) for row in who(expect=8)["accesses"]]
    command, = blocks("audit.md", "Answer a citizen")
    for language, phrases in (
            ("vi", ("đã ghi hoặc cập nhật", "bị từ chối sửa hoặc xóa", "có thể bị thiếu từ")),
            ("en", ("wrote", "was refused a write or delete", "may be incomplete from"))):
        site.follow(command.replace("--lang vi", "--lang " + language), expect=8)
        os.rename(path("answer.html"), path(language + ".html"))
        browser.open("file://" + path(language + ".html"))
        text = browser.text("body")
        for phrase in (*phrases, CITIZEN, LAN, MARKUP, "civil-work", "reader", "UTC+07:00"):
            assert phrase in text
        assert browser.evaluate("document.querySelectorAll('tbody tr').length") == len(list(itertools.groupby(
            (section, row["service"], row["purpose"], row["actor"]) for section in SECTIONS
            for row in who("--group", CITIZEN, expect=8)[section]
            if row["collection"] == "people" and row["role"] != "admin")))  # The admin has only filled the holds.
        for secret in "9917", "Binh", "kho.hold":
            assert secret not in browser.evaluate("document.documentElement.outerHTML")
        assert browser.evaluate("[document.documentElement.lang, document.scripts.length]") == [language, 0]
        for width in 360, 768, 880:
            browser.resize((width, 800))
            assert browser.evaluate("document.querySelector('td:last-child').getBoundingClientRect().right") <= width
            assert browser.broken_words() == [], width
        if screenshots:
            browser.screenshots(screenshots, "answer-" + language)
    assert browser.errors == [] and len(browser.requests) == 2
