"""Drives one tab of headless Chromium through the DevTools protocol.

Chromium reads commands from descriptor 3 and writes responses and events to descriptor 4. Each is
a JSON object followed by a zero byte. The test is skipped if Chromium is not installed.
"""

import base64
import fcntl
import json
import os
import select
import shutil
import signal

from pytest import skip

from harness import add_cleanup, check, fail, path, wait_for

DESKTOP, PHONE = (1920, 1080), (360, 740)
TIMEOUT_SECONDS = 120


class Browser:
    """`errors` collects the console's warnings and errors, uncaught exceptions and violations of
    the security policy. `requests` collects the URL of each request."""

    def __init__(self):
        program = shutil.which("chromium") or skip("chromium is not installed")
        self.errors, self.requests = [], []
        self._input, self._last_id, self._session = b"", 0, None
        self._log = path("chromium.log")
        commands, self._commands = os.pipe()
        self._responses, responses = os.pipe()
        # Copies above 4 cannot be overwritten while they are moved to their places.
        ends = [fcntl.fcntl(end, fcntl.F_DUPFD_CLOEXEC, 5) for end in (commands, responses)]
        self._pid = os.posix_spawn(
            program,
            [program, "--headless", "--remote-debugging-pipe", "--disable-gpu", "--no-first-run",
             "--disable-background-networking", "--disable-component-update", "--no-proxy-server",
             "--disable-extensions", "--disable-dev-shm-usage", "--hide-scrollbars",
             "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
             "--user-data-dir=" + path("chromium"), *(["--no-sandbox"] * (os.geteuid() == 0)),
             "about:blank"],
            dict(os.environ, HOME=path("chromium"), TMPDIR=path()), setpgroup=0,
            file_actions=[(os.POSIX_SPAWN_OPEN, 2, self._log, os.O_WRONLY | os.O_CREAT,
                           0o644), (os.POSIX_SPAWN_DUP2, 2, 1),
                          (os.POSIX_SPAWN_DUP2, ends[0], 3), (os.POSIX_SPAWN_DUP2, ends[1], 4)])
        add_cleanup(self._end)
        for end in (commands, responses, *ends):
            os.close(end)

    def _end(self):
        os.killpg(self._pid, signal.SIGKILL)
        os.waitpid(self._pid, 0)
        os.close(self._commands)
        os.close(self._responses)

    def _attach(self):
        """Waits until the browser has started. A test can do other work before its first open()."""
        tabs = wait_for("the browser's tab", lambda: [
            target for target in self.call("Target.getTargets")["targetInfos"]
            if target["type"] == "page"], TIMEOUT_SECONDS)
        self._session = self.call("Target.attachToTarget", targetId=tabs[0]["targetId"],
                                  flatten=True)["sessionId"]
        for domain in ("Runtime", "Log", "Network"):
            self.call(domain + ".enable")
        self.resize(DESKTOP)

    def _receive(self):
        while b"\0" not in self._input:
            ready = select.select([self._responses], [], [], TIMEOUT_SECONDS)[0]
            more = os.read(self._responses, 1 << 20) if ready else b""
            if not more:
                with open(self._log, errors="replace") as log:
                    fail("Chromium has exited or does not respond:\n" + log.read()[-3000:])
            self._input += more
        message, self._input = self._input.split(b"\0", 1)
        return json.loads(message)

    def _record(self, event, details):
        if event == "Network.requestWillBeSent":
            self.requests.append(details["request"]["url"])
        elif (event in ("Runtime.exceptionThrown", "Runtime.consoleAPICalled") or
              event == "Log.entryAdded" and details["entry"]["level"] in ("warning", "error")):
            self.errors.append(details)

    def call(self, method, **parameters):
        """Sends a command of the DevTools protocol, and returns its result."""
        self._last_id += 1
        command = {"id": self._last_id, "method": method, "params": parameters}
        if self._session:
            command["sessionId"] = self._session
        os.write(self._commands, json.dumps(command).encode() + b"\0")
        while (message := self._receive()).get("id") != self._last_id:
            self._record(message.get("method"), message.get("params"))
        check("error" not in message, "%s succeeds: %s" % (method, message))
        return message["result"]

    def evaluate(self, expression):
        """Returns the value of a JavaScript expression in the page. A promise is awaited."""
        result = self.call("Runtime.evaluate", expression=expression, returnByValue=True,
                           awaitPromise=True)
        check("exceptionDetails" not in result, "%s can be evaluated: %s" % (expression, result))
        return result["result"].get("value")

    def open(self, url):
        if not self._session:
            self._attach()
        result = self.call("Page.navigate", url=url)
        check("errorText" not in result, "%s can be opened: %s" % (url, result))
        wait_for("the page has loaded", lambda: self.evaluate(
            "location.href == %s && document.readyState == 'complete'" % json.dumps(url)),
            TIMEOUT_SECONDS)

    def text(self, selector):
        """Returns the visible text of the first element that matches, on one line."""
        return " ".join(self.evaluate(
            "(element => element?.checkVisibility() ? element.innerText : '')"
            "(document.querySelector(%s))" % json.dumps(selector)).split())

    def click(self, selector):
        self.evaluate("document.querySelector(%s).click()" % json.dumps(selector))

    def resize(self, size):
        """Sets the window's size, and waits until the page has been laid out for it."""
        self.call("Emulation.setDeviceMetricsOverride", width=size[0], height=size[1],
                  deviceScaleFactor=1, mobile=False)
        self.evaluate("new Promise(done => requestAnimationFrame(() => setTimeout(done)))")

    def page_size(self):
        return tuple(self.evaluate(
            "[document.documentElement.scrollWidth, document.documentElement.scrollHeight]"))

    def screenshots(self, directory, name):
        """Saves the whole page as NAME-phone.png and NAME-desktop.png."""
        os.makedirs(directory, exist_ok=True)
        for kind, size in (("phone", PHONE), ("desktop", DESKTOP)):
            self.resize(size)
            self.resize(self.page_size())
            with open(os.path.join(directory, "%s-%s.png" % (name, kind)), "wb") as file:
                file.write(base64.b64decode(self.call("Page.captureScreenshot")["data"]))
        self.resize(DESKTOP)

    def broken_words(self):
        """Returns the ordinary words that the layout has split across lines."""
        return self.evaluate(r"""{
            const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
            const range = new Range(), broken = [];
            while (texts.nextNode()) {
                for (const word of texts.currentNode.data.matchAll(/[\p{L}\d]+/gu)) {
                    range.setStart(texts.currentNode, word.index);
                    range.setEnd(texts.currentNode, word.index + word[0].length);
                    if (word[0].length <= 16 && range.getClientRects().length > 1) broken.push(word[0]);
                }
            }
            broken;
        }""")
