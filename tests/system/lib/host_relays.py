"""Finds and ends the host relays that a test's programs have started.

A relay is nobody's child, but it inherits a variable from its first worker, which names the sandbox.
"""

import contextlib
import glob
import os
import signal
from pathlib import Path

from harness import add_cleanup, check, path, wait_for


class HostRelays:
    """Turns the relay on for the programs of the innermost sandbox, and ends the relays when that closes."""

    def __init__(self):
        self.mark = os.fsencode(path())
        self.reports = path("relay-sanitizer")
        os.environ.update(KHO_RELAY="on", KHO_TEST_RELAYS_OF=path())
        # A relay has no standard error. The other programs then report to these files too.
        for name in "ASAN_OPTIONS", "UBSAN_OPTIONS", "TSAN_OPTIONS":
            os.environ[name] = f"{os.environ.get(name, '')}:log_path='{self.reports}'"
        add_cleanup(self.end)

    def pids(self):
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if ((process / "comm").read_bytes() == b"kho-relay\n"
                        and b"KHO_TEST_RELAYS_OF=" + self.mark in (process / "environ").read_bytes().split(b"\0")):
                    found.append(int(process.name))
        return found

    def signal(self, number):
        """Signals all relays, and returns how many there were."""
        pids = self.pids()
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)
        return len(pids)

    def kill(self):
        """Kills all relays, and waits until those have gone. Returns how many there were."""
        pids = set(self.pids())
        self.signal(signal.SIGKILL)
        wait_for("the relays have died", lambda: not pids & set(self.pids()))
        return len(pids)

    def end(self):
        """The workers have gone by now, so SIGTERM must end each relay."""
        try:
            self.signal(signal.SIGCONT)
            wait_for("the relays exit", lambda: self.signal(signal.SIGTERM) == 0, 60)
        finally:
            self.kill()
        reports = "".join(Path(file).read_text(errors="replace") for file in glob.glob(glob.escape(self.reports) + ".*"))
        check(not reports, "a sanitizer reported an error:\n" + reports)
