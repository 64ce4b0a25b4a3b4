"""The example portal works from a registration to an erasure in Chromium, and passes its own tests.
`--set screenshots=DIR` saves images of it."""

import base64
import glob
import itertools
import os
import re
import struct
import urllib.error
import urllib.request
import zlib
from pathlib import Path

import pytest

from browser import Browser
from harness import BIN, KHO, ROOT, Program, path, run, wait_for

pytestmark = pytest.mark.unsanitized

EXAMPLE = f"{ROOT}/client/examples/portal"
LAN, HUNG, HOA = "Trần Thị Lan, hồ sơ 2026/417", "Phạm Quốc Hùng, quyết toán 2026/88", "Lê Thu Hoa, yêu cầu 2026/5"
WIDTH, HEIGHT = 2400, 1000
# The example must not follow variables that point to another cluster.
ENVIRONMENT = {"PATH": f"{BIN}:{os.environ['PATH']}", "KHO_CLUSTER": "127.0.0.1:1", "KHO_CERTS": "/absent"}


def noise_image():
    """Returns a PNG image that takes several chunks of an object."""
    pixels = zlib.compress(b"".join(b"\0" + os.urandom(WIDTH) for _ in range(HEIGHT)), 0)
    parts = b"IHDR" + struct.pack(">IIB4x", WIDTH, HEIGHT, 8), b"IDAT" + pixels, b"IEND"
    return b"\x89PNG\r\n\x1a\n" + b"".join(
        struct.pack(">I", len(part) - 4) + part + struct.pack(">I", zlib.crc32(part)) for part in parts)


def fetch(method, url, body=None, kind="image/png"):
    """Returns the body, or the status of an error."""
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        return opener.open(urllib.request.Request(url, body, {"Content-Type": kind}, method=method)).read()
    except urllib.error.HTTPError as error:
        return error.code


@pytest.mark.slow
def test_from_registration_to_erasure(python, settings):
    browser, portal = Browser(), Program(*python, f"{EXAMPLE}/portal.py", "0", environment=ENVIRONMENT)
    address = re.search(r"http://\S+", portal.process.stdout.readline().decode())
    assert address, str(portal.wait(expect=None))
    cluster, = glob.glob(path("kho-portal-*/cluster"))
    browser.open(address[0])

    def submit(form):
        browser.click(f"#{form} button")
        wait_for("the response", lambda: browser.evaluate("!document.querySelector(':disabled')"), 120)
        return browser.text(f"#{form} output")

    def accesses(verbs):
        """Returns the page's accesses with these verbs, one per collection, without adjacent repetitions."""
        submit("accesses")
        rows = wait_for("the citizen's page", lambda: browser.evaluate(
            "frames[0].document.querySelector('ul') && [...frames[0].document.querySelectorAll('tbody tr')]"
            ".map(row => [...row.cells].slice(1).map(cell => cell.innerText))"))
        # On a busy machine, a note about a hedged read may follow the verb.
        return [access for access, _ in itertools.groupby(
            [collection, *row[1:-1], verb] for row in rows
            for collection, line in zip(row[0].split(", "), row[-1].splitlines())
            for verb in re.findall(rf"(?:^|[:,] )({verbs})\b", re.sub(r"\(.*?\)", "", line)))]

    assert submit("register") == "The citizen is registered."
    Path(path("scan.png")).write_bytes(image := noise_image())
    field = browser.call("Runtime.evaluate", expression="document.querySelector('[type=file]')")["result"]
    browser.call("DOM.setFileInputFiles", files=[path("scan.png")], objectId=field["objectId"])
    assert submit("upload") == "The scan is stored."
    assert submit("dossier") == "Nguyễn Văn An"
    assert browser.evaluate("document.images[0].decode().then(() => document.images[0].naturalWidth)") == WIDTH

    # The indexer's feed reads the citizens at any time.
    indexer, rows = ["citizens", "indexer", "indexing", "not stated", "read"], accesses("read|wrote")
    assert indexer in rows and [row for row, _ in itertools.groupby(row for row in rows if row != indexer)] == [
        ["citizens", "registry", "registration", LAN, "wrote"],
        ["scans", "registry", "registration", "upload: " + LAN, "wrote"],
        ["citizens", "tax", "assessment", HUNG, "read"],
        ["scans", "tax", "assessment", HUNG, "read"]]

    scan_url = browser.evaluate("document.images[0].src")
    assert fetch("POST", address[0] + "erase?citizen=001099012345") == 403, "another origin cannot erase"
    assert fetch("GET", scan_url) == image
    signed = browser.evaluate("send('POST', url('/upload', {actor: 'Lan %41', type: 'image/png', size: 2}))")
    assert [fetch("PUT", signed, b"long"), fetch("PUT", signed, b"ok", "text/html"),
            fetch("PUT", signed.replace("=Lan", "=Hoa"), b"ok"), fetch("PUT", signed, b"ok"),
            fetch("PUT", signed, b"no")] == [403, 403, 403, b"", 412]

    assert (submit("change"), submit("find")) == ("The details are changed.", "001099012345")
    assert re.findall(r"\.(\w+)\.\w+\.receipt", submit("erase")) == [
        "backlinks", "citizens", "history", "index", "scans"]
    assert submit("find") == "Nobody has this value."
    assert sorted(accesses("erased")) == [
        [collection, "privacy", "erasure", HOA, "erased"] for collection in ("citizens", "history", "scans")]
    assert "upload: Lan %41<td>" in browser.evaluate("document.querySelector('iframe').srcdoc")
    if screenshots := settings(screenshots="").screenshots:
        browser.screenshots(screenshots, "portal")
    assert browser.errors == []
    assert (submit("dossier"), fetch("GET", scan_url)) == ("This number is not registered.", 404)
    os.mkdir(path("receipts"))
    for name, link in browser.evaluate("[...document.links].map(link => [link.download, link.href])"):
        Path(path("receipts"), name).write_bytes(base64.b64decode(link.partition(",")[2]))
    run(KHO, "repair", "--dir", cluster)
    check = KHO, "receipt", "advance", "receipts", "--now", "--dir", cluster
    wait_for("complete receipts", lambda: run(*check, expect=None).code == 0, 120)

    portal.stop()
    assert glob.glob(path("kho-portal-*")) == []


def test_example_passes_its_own_tests(python):
    result = run(*python, "-m", "pytest", "-p", "no:cacheprovider", "--basetemp", path("pytest"), EXAMPLE,
                 environment=ENVIRONMENT, within=300)
    assert "5 passed" in result.text
