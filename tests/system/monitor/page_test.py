"""The status page shows each state of a cluster in both languages and at both sizes, escapes names,
and never presents stale data as current.

A small server stands in for the monitor, so that the page also gets documents that a real cluster
does not produce on demand. `--set screenshots=DIR` saves an image of each state.
"""

import http.server
import json
import math
import os
import re
import threading
import time

import pytest

import health_codes
from browser import DESKTOP, PHONE, Browser
from harness import ROOT, add_cleanup, wait_for

pytestmark = pytest.mark.unsanitized

FILES = {"": ("index.html", "text/html"), "page.css": ("page.css", "text/css"),
         **{name: (name, "text/javascript")
            for name in os.listdir(os.path.join(ROOT, "client/tools/agent/monitor/page")) if name.endswith(".js")}}
PREFIX = "/behind/a/proxy/"  # only relative URLs work here
NOW, GIB = int(time.time() * 1000), 1 << 30
FIVE = {"hn1": "hanoi", "hn2": "hanoi", "dn1": "danang", "dn2": "danang", "hcm1": "hcm"}
START = "systemctl start kho-node@hn2"
REPLACE = "kho node replace hn2 hn2 HOST:PORT"
MANY = {"n%02d" % i: ("hanoi", "danang", "hcm")[i % 3] for i in range(48)}


def source(name):
    with open(os.path.join(ROOT, name), encoding="utf-8") as file:
        return file.read()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.responding.wait()
        served = self.server.status
        name = self.path.split("?")[0].removeprefix(PREFIX)
        code, kind, body = 204, "text/plain", ""
        if name in FILES:
            file, kind = FILES[name]
            code, body = 200, source("client/tools/agent/monitor/page/" + file)
        elif name == "codes.js":
            code, kind, body = 200, "text/javascript", self.server.codes
        elif name == "status.json":
            code, kind, body = 200 if served else 502, "application/json", json.dumps(served)
        self.send_response(code)
        self.send_header("Content-Type", kind + "; charset=utf-8")
        self.send_header("Content-Security-Policy", "default-src 'self'; img-src data:")
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *args):
        pass


class Server(http.server.ThreadingHTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.origin = "http://127.0.0.1:%d" % self.server_port
        self.url = self.origin + PREFIX
        self.codes = health_codes.script()
        self.status = None  # the content of status.json; None makes the request fail
        self.responding = threading.Event()
        self.responding.set()


def healthy(zones=None):
    """Returns the status.json of a healthy cluster with an hour of history."""
    nodes = [{"name": name, "zone": zone, "address": "10.0.0.%d" % i, "port": 7701, "state": "up",
              "reachable": True, "conditions": [], "version": "0.2.0", "safe_to_stop": True,
              "stats": {"disk_total": 900 * GIB, "disk_free": (540 - i * 37 % 90) * GIB,
                        "memory_percent": 34 + i % 3 * 3,
                        "commit_p99_us": 900 + 130 * i}}
             for i, (name, zone) in enumerate((zones or FIVE).items())]
    history = [{"at_ms": NOW - (359 - i) * 10000, "health": "healthy",
                "writes_per_second": 9000 + 2500 * math.sin(i / 40) + i * 7919 % 700,
                "reads_per_second": 21000 + 5000 * math.sin(i / 55) + i * 6007 % 1500,
                "write_p99_ms": 3 + i * 13 % 7 / 9, "read_p99_ms": 0.3 + i * 7 % 5 / 60,
                "commit_p99_ms": 1.1 + i * 11 % 5 / 20} for i in range(360)]
    return {
        "now_at_ms": NOW, "interval_ms": 5000, "age_ms": 0, "stale": False, "history": history,
        "capacity": {"disk_used": 2020 * GIB, "disk_total": 4500 * GIB, "memory_percent": 40,
                     "days_left": 212, "limit": "disk",
                     "node": nodes[-1]["name"]},
        "events": [{"at_ms": NOW - 3600000, "level": "info", "code": "monitor_started"}],
        "snapshot": {
            "health": "healthy", "taken_at_ms": NOW, "cluster": "5f3a9c1e" * 4, "epoch": 12,
            "partitions": 4096, "replicas": 3, "nodes": nodes, "problems": [], "warnings": [],
            "next": None, "security": {"level": "off", "quotas": []},
            "availability": {"partitions_unreadable": 0, "partitions_unwritable": 0,
                             "partitions_unavailable": 0, "partitions_short": 0, "copies_min": 3,
                             "copies_wanted": 3, "node_failures_tolerated": 1,
                             "zone_failures_tolerated": 1, "critical_zones": []},
            "quality": {"correct": {"scrub_age_seconds": 260000, "corrupt_blocks": 0},
                        "complete": {"partitions_differing": 0, "partitions_short": 0},
                        "clean": {"dead_bytes": 37 * GIB, "tombstones": 18250},
                        "live": {"ok": True, "write_ms": 1.8, "read_ms": 0.31}},
            "jobs": {"repair": {"state": "idle", "finished_at_ms": NOW - 900000}}}}


ADVICE = {"node_down": "start_or_replace", "damaged": "repair_node"}


def troubled(code, indexes=(1,), command=None, zones=None):
    """Returns the status.json of a cluster in which some nodes have the problem `code`."""
    status = healthy(zones)
    snapshot, down, lost = status["snapshot"], code == "node_down", 1024 * (len(indexes) > 1)
    snapshot["health"] = "unavailable" if lost else "degraded"
    for node in (snapshot["nodes"][index] for index in indexes):
        node.update(state="unreachable" if down else code, reachable=not down,
                    conditions=[] if down else [code], down_since_at_ms=NOW - 420000)
        snapshot["problems"].append({"code": code, "node": node["name"], "message": "A problem.",
                                     "since_at_ms": NOW - 420000 if down else None,
                                     "cause": "ECONNREFUSED" if down else None})
        status["events"].insert(0, {"at_ms": NOW - 420000, "level": "warning", "node": node["name"],
                                    "code": code if down else "condition_started", "detail": code,
                                    "message": "An event."})
    snapshot["next"] = dict(snapshot["problems"][0], message="A remedy.", command=command,
                            advice=ADVICE.get(code, code), seconds=720 if down else None)
    if command == REPLACE:
        snapshot["next"].update(command=START, last_resort={
            "advice": "replace_lost", "message": "Only if its data is permanently lost, replace it.", "command": REPLACE})
    snapshot["availability"].update(
        partitions_short=2048 + lost, copies_min=1 if lost else 2, node_failures_tolerated=0,
        partitions_unreadable=lost, partitions_unwritable=lost, partitions_unavailable=lost,
        critical_zones=["danang", "hcm"])
    snapshot["quality"]["complete"]["partitions_short"] = 2048 + lost
    snapshot["quality"]["correct"]["corrupt_blocks"] = 3 * (code == "damaged")
    snapshot["warnings"] = [{"code": "zones_unequal", "node": snapshot["nodes"][-1]["name"]}]
    for sample in status["history"][-42:]:
        sample["health"] = snapshot["health"]
    return status


def busy():
    status = healthy()
    status["snapshot"]["nodes"][3]["state"] = "joining"
    status["snapshot"].update(
        next={"advice": "finish_rebalance", "command": "kho repair", "seconds": 1500},
        rebalancing={"partitions": 2048, "partitions_complete": 700, "records": 1000,
                     "records_left": 630, "bytes_left": 140 * GIB, "seconds_left": 1500},
        jobs={"repair": {"state": "running", "partitions": 2048, "partitions_done": 512,
                         "records_copied": 1234567}})
    return status


def secured():
    status, day = healthy(), 86400000
    node = {"role": "node", "name": "hn2", "ends_at_ms": NOW + 40 * day}
    grant = {"ends_at_ms": NOW + 9 * day}
    quota = {"collection": "people", "used_bytes": 93 * GIB, "quota_bytes": 100 * GIB, "percent": 93}
    status["snapshot"].update(
        security={"level": "enforced", "requests_denied": 1520,
                  "principals": [{"role": "none"}, node],
                  "quotas": [dict(quota, collection="small", used_bytes=None, percent=0), quota]},
        warnings=[{"code": "certificate_expiring", "subject": node, "others": 2},
                  {"code": "grant_ending", "subject": grant},
                  {"code": "quota_filling", "subject": quota}],
        next={"advice": "renew_certificate", "command": "kho cert issue node hn2 --ca DIR --renew"})
    return status


def private():
    status = secured()
    lost = {"node": "dn2", "incarnation": "5f2c9a1e" * 4}
    status["snapshot"]["security"].update(
        quotas=[], audit={"auditors": ["inspectorate"], "backlog_bytes": 3 * GIB},
        encryption={"old_key_files": 1},
        erasure={"pending_bytes": 420 * GIB, "holds": 2,
                 "lost_directories": [lost]})
    status["snapshot"].update(
        warnings=[{"code": "audit_backlog", "node": "hn1", "other_nodes": 2},
                  {"code": "directory_lost", "node": None, "subject": lost},
                  {"code": "key_rotating", "node": "hcm1", "other_nodes": 0}],
        next={"advice": "check_collector", "command": "kho auditor ls"})
    return status


def silent_cluster():
    status = troubled("node_down", range(5))
    status["snapshot"] = {"health": "unavailable", "taken_at_ms": NOW,
                          "nodes": status["snapshot"]["nodes"],
                          "problems": [{"code": "no_response"}], "next": {"advice": "check_nodes"}}
    status["capacity"] = dict.fromkeys(status["capacity"])
    status["history"] = []
    return status


def verdict(browser):
    return browser.evaluate("document.getElementById('verdict').dataset.health")


def node_states(browser):
    return browser.evaluate("Object.fromEntries([...document.querySelectorAll('[data-node]')]"
                            ".map(node => [node.dataset.node, node.dataset.state]))")


def show(browser, server, status, query="?lang=en"):
    server.status = status
    browser.open(server.url + query)
    wait_for("the page shows the document", lambda: browser.text("#updated"), 60)


def expect(browser, selector, *phrases):
    text = browser.text(selector)
    for phrase in phrases:
        assert phrase in text, "%s contains '%s': %s" % (selector, phrase, text)


def check_layout(browser, name, one_screen=True):
    """Checks the page that is open, in both languages."""
    for size in (PHONE, DESKTOP):
        browser.resize(size)
        for language in ("vi", "en"):
            browser.click("[data-language=%s]" % language)
            width, height = browser.page_size()
            assert width == size[0] and (size == PHONE or not one_screen or height == size[1]), \
                "%s in %s fits %s, but needs %s" % (name, language, size, (width, height))
            text = browser.text("body")
            assert not re.search(r"undefined|null|NaN|Infinity|[{}|]|\b[a-z]+\.[a-z_]+\b", text), \
                "%s in %s has no gaps in its text: %s" % (name, language, text)


@pytest.fixture
def server():
    with Server() as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        yield server
        server.responding.set()
        server.shutdown()


@pytest.fixture(scope="module")
def chromium():
    return Browser()


@pytest.fixture
def browser(chromium, server):
    """An empty tab. The page that a test opens must request only its own files."""
    chromium.errors.clear()
    chromium.requests.clear()
    yield chromium
    requests = list(chromium.requests)
    chromium.open("about:blank")
    chromium.resize(DESKTOP)
    assert server.url + "status.json" in requests
    assert {url for url in requests if not url.startswith(server.url)} <= {server.origin + "/favicon.ico"}


@pytest.fixture
def screenshots(browser, settings):
    """A function that saves images of the page under a name, if the setting asks for them."""
    directory = settings(screenshots="").screenshots
    return lambda name: directory and browser.screenshots(directory, name)


@pytest.fixture
def strings(browser, server):
    """The page's table of texts."""
    show(browser, server, healthy())
    return browser.evaluate("TEXT")


STATES = (
    ("healthy", healthy(), "?lang=en", ("HEALTHY", "any one zone", "About 212 days left")),
    ("one-down", troubled("node_down", command=REPLACE), "?lang=en",
     ("DEGRADED", "hn2 is down", "connection refused", "zone danang or hcm", "down 7 min",
      REPLACE + " (about 12 min)")),
    ("two-down", troubled("node_down", (1, 2), REPLACE), "?lang=vi&theme=dark",
     ("GIÁN ĐOẠN", "25 % số bản ghi không đọc và không ghi được", "3.072 phân vùng")),
    ("corruption", troubled("damaged", command="kho repair"), "?lang=en&theme=dark",
     ("3 corrupt blocks", "hn2 has damaged data")),
    ("rebalance", busy(), "?lang=vi", ("Tái cân bằng 37 %", "Sửa chữa 25 %", "đang gia nhập")),
    ("secured", secured(), "?lang=en",
     ("enforced", "certificate of node hn2 expires", "2 more will", "A grant ends on",
      "people uses 93 % of its quota", "Requests without permission 1,520", "Quota of people")),
    ("secured-dark", secured(), "?lang=vi&theme=dark",
     ("Chứng thư số của nút hn2", "Yêu cầu không có quyền")),
    ("private", private(), "?lang=en",
     ("hn1 has a large backlog", "2 more nodes", "directory of dn2", "GiB to collect",
      "1 file left", "GiB to recompact", "Legal holds 2")),
    ("no-response", silent_cluster(), "?lang=en", ("No node responds", "Not measured")),
    ("zone-down", troubled("node_down", range(0, 48, 3), zones=MANY), "?lang=en",
     ("13 more are listed", "0 of 16 respond")),
    ("3-nodes", healthy(dict.fromkeys("abc", "")), "?lang=en", ("any one node",)),
    ("48-nodes", troubled("disk_stalled", zones=MANY), "?lang=en", ("n01 disk stalled",)))


@pytest.mark.parametrize("name, status, query, phrases", STATES, ids=[state[0] for state in STATES])
@pytest.mark.slow
def test_page_shows_the_state(browser, server, screenshots, name, status, query, phrases):
    show(browser, server, status, query)
    screenshots(name)
    assert verdict(browser) == status["snapshot"]["health"], "the verdict is the document's"
    assert node_states(browser) == {node["name"]: node["state"] for node in status["snapshot"]["nodes"]}, \
        "each node has its state: %s" % node_states(browser)
    expect(browser, "body", *phrases)
    check_layout(browser, name, one_screen=name != "zone-down")
    assert not browser.errors, "the console is empty: %s" % browser.errors


@pytest.mark.slow
def test_no_width_breaks_a_word_or_makes_labels_overlap(browser, server):
    show(browser, server, troubled("node_down", command=REPLACE))
    for width in 320, 620, 720, 900, 1101, 1200, 1366:
        browser.resize((width, 800))
        for language in "vi", "en":
            browser.click("[data-language=%s]" % language)
            assert (browser.page_size()[0], browser.broken_words()) == (width, []), language
            for chart in browser.evaluate("""[...document.querySelectorAll(".chart")].map(chart =>
                    [...chart.querySelectorAll("[text-anchor=middle]")].map(time => time.getBoundingClientRect().toJSON()))"""):
                assert chart and all(a["right"] < b["left"] for a, b in zip(chart, chart[1:])), (width, language)


def test_both_languages_have_every_string_with_the_same_placeholders(strings):
    for key, pair in strings.items():
        assert len(pair) == 2 and all(pair), "%s has both languages" % key
        english, vietnamese = (set(re.findall(r"{\w+}", one)) for one in pair)
        assert english == vietnamese, "%s has the same placeholders in both languages" % key


def test_page_has_the_texts_of_every_health_code(strings):
    for code, row in health_codes.table()["findings"].items():
        assert (strings["finding." + code], strings.get("state." + code)) == (row["summary"], row["label"])


def test_page_shows_a_lapse_with_its_remedy(browser, server):
    status = healthy()
    lapse = {"code": "backup_lapsed", "key": "backup/people", "lapse": True, "advice": "check_job",
             "message": "The backup of people has failed with ENOSPC."}
    status["snapshot"].update(health="degraded", problems=[lapse], next=dict(lapse, message="A remedy."))
    show(browser, server, status, "?lang=en")
    expect(browser, "body", "DEGRADED", lapse["message"], "A remedy.")
    show(browser, server, status, "?lang=vi")
    expect(browser, "body", "backup/people đã thất bại", "kho waiver add backup/people")


def test_page_offers_the_harmless_step_first(browser, server):
    for language in "en", "vi":
        show(browser, server, troubled("node_down", command=REPLACE), "?lang=" + language)
        assert browser.evaluate('[...document.querySelectorAll("#next code")].map(one => one.textContent)') == [START, REPLACE]


@pytest.mark.parametrize("lapsed, signs", [("permits", 0), ("people", 1)])
def test_a_backup_has_a_warning_sign_only_for_its_own_lapse(browser, server, lapsed, signs):
    status = healthy()
    status["snapshot"]["jobs"]["backups"] = [{"collection": "people", "age_seconds": 25}]
    status["snapshot"].update(health="degraded", problems=[
        {"code": "backup_lapsed", "key": "backup/" + lapsed, "lapse": True, "message": "A backup has lapsed."}])
    show(browser, server, status, "?lang=en")
    expect(browser, "#jobs", "25 s")
    assert browser.evaluate('document.querySelectorAll("#jobs .warn").length') == signs


@pytest.mark.parametrize("role, name, phrases", [("service", "portal", ("service portal", "dịch vụ portal")),
                                                 ("none", "", ("the applications", "các ứng dụng"))])
def test_page_names_the_service_and_the_resource_of_an_overload(browser, server, role, name, phrases):
    status = healthy()
    overload = {"code": "cpu_overloaded", "node": "hn1", "lapse": True, "advice": "relieve_cpu", "others": 0,
                "subject": {"resource": "cpu", "role": role, "name": name, "seconds": 300, "shards": 2}}
    status["snapshot"].update(health="degraded", problems=[overload], next=dict(overload, message="A remedy."))
    for language, phrase in zip(("en", "vi"), phrases):
        show(browser, server, status, "?lang=" + language)
        expect(browser, "#problems", "CPU", "hn1", phrase)
    expect(browser, "#next", "CPU của nút hn1")


def test_page_names_every_alarm_in_both_languages(browser, server):
    status, names = healthy(), ["office-%d" % number for number in range(6)]
    status["snapshot"].update(health="degraded", problems=[
        {"code": "backup_alarm", "key": "backup/alarm:1", "lapse": True, "message": name + " has shrunk.",
         "subject": {"collection": name, "kind": "shrunk", "last_point": 7}} for name in names])
    for language, phrase in ("en", "%s has shrunk"), ("vi", "trong %s (shrunk)"):
        show(browser, server, status, "?lang=" + language)
        expect(browser, "#problems", *(phrase % name for name in names))


def test_browser_chooses_the_language_unless_the_address_does(browser, server):
    browser.call("Emulation.setUserAgentOverride", userAgent="test", acceptLanguage="fr,vi-VN,en")
    add_cleanup(lambda: browser.call("Emulation.setUserAgentOverride", userAgent=""))
    show(browser, server, healthy(), "")
    expect(browser, "body", "ỔN ĐỊNH", "Đúng", "Đủ", "Sạch", "Sống")
    show(browser, server, healthy(), "?lang=en")
    expect(browser, "h1", "HEALTHY")
    assert not browser.errors, "the console is empty: %s" % browser.errors


def test_hostile_names_stay_text_and_unknown_codes_show_their_message(browser, server):
    hostile = "<img src=//example/x onerror=alert(1)>\"'&amp;$&" + "W" * 32
    show(browser, server, troubled("from_the_future", command=hostile, zones={"a": hostile, hostile: "b"}),
         "?lang=vi")
    expect(browser, "body", "A problem.", "A remedy.", "An event.")
    for selector in ("h3", "code", "#capacity", "#problems", ".node.warn"):
        expect(browser, selector, hostile)
    assert browser.evaluate("document.images.length") == 0, "no element was injected"
    check_layout(browser, "hostile", one_screen=False)
    future = troubled("node_down", command="kho node unheard-of hn2")
    future["snapshot"]["next"]["advice"] = "unheard_of"
    show(browser, server, future)
    expect(browser, "#next", "A remedy. kho node unheard-of hn2")
    assert not browser.errors, "the console is empty: %s" % browser.errors


@pytest.mark.parametrize("name, status, notice", [
    ("stale", dict(healthy(), stale=True, age_ms=300000), "is stale"),
    ("no-monitor", None, "The monitor does not respond"),
    ("malformed", dict(healthy(), events=0), "does not respond")], ids=["stale", "no-monitor", "malformed"])
@pytest.mark.slow
def test_stale_data_is_never_shown_as_current(browser, server, screenshots, name, status, notice):
    show(browser, server, healthy())
    assert not browser.text("#stale"), "current data has no notice"
    server.status = status
    browser.evaluate("poll()")  # instead of waiting for the timer
    wait_for("the notice", lambda: notice in browser.text("#stale"), 60)
    assert verdict(browser) == "unknown" and set(node_states(browser).values()) == {"unknown"}, \
        "the verdict and the states of the nodes are withdrawn"
    assert "Healthy" not in browser.evaluate("document.title") and "OK" not in browser.text("#quality"), \
        "neither the title nor a tile claims health"
    screenshots(name)
    server.status = healthy()
    browser.evaluate("poll()")
    wait_for("the page recovers", lambda: verdict(browser) == "healthy", 60)
    assert not browser.text("#stale"), "current data has no notice"


@pytest.mark.slow
def test_page_notices_that_the_monitor_hangs(browser, server):
    show(browser, server, healthy())
    server.responding.clear()
    browser.evaluate("{const timeout = AbortSignal.timeout.bind(AbortSignal);"
                     "AbortSignal.timeout = ms => timeout(ms / 8)}")
    wait_for("the notice", lambda: "does not respond" in browser.text("#stale"), 60)
