"""Lets time pass for all programs of a test, and runs jobs that outlive many restarts."""

import ctypes
import json
import mmap
import os
import subprocess
import time

from harness import AGENT, add_cleanup, check, path, sandboxes
from preloading import clock_from

MINUTE, HOUR, DAY = 60, 3600, 86400


class Clock:
    """The wall clock and the monotonic clocks of the programs that start after its creation."""

    def __init__(self):
        with open(path("clock"), "w+b") as file:
            file.truncate(16)
            self.offsets_ns = (ctypes.c_int64 * 2).from_buffer(mmap.mmap(file.fileno(), 16))
        os.environ.update(clock_from(path("clock")))

    def now(self):
        return time.time() + self.offsets_ns[0] / 1e9

    def step(self, seconds):
        """Advances the clocks. As after the pause of a machine, the calls in flight may time out."""
        check(seconds >= 0, "a monotonic clock never goes back")
        self.offsets_ns[:] = [offset + int(seconds * 1e9) for offset in self.offsets_ns]


class Job:
    """A job of kho-agent. All its processes append to one log."""

    def __init__(self, name, *args, program=AGENT):
        self.name, self.args, self.program, self.process = name, args, program, None
        self.log_path = path(name + ".log")
        sandboxes[-1].jobs.append(self)
        add_cleanup(self.kill, before_processes=True)

    def start(self):
        # The job runs in the sandbox, because the source tree may have a trial cluster in ./kho-local.
        with open(self.log_path, "ab") as log:
            self.process = subprocess.Popen([self.program, *self.args, "--json"], stdout=log, stderr=log, cwd=path())
        return self

    def running(self):
        return self.process is not None and self.process.poll() is None

    def stop(self):
        self.process.terminate()
        check(self.process.wait(120) == 0, "the job %s stops cleanly:\n%s" % (self.name, self.log()[-3000:]))

    def kill(self):
        if self.running():
            self.process.kill()
            self.process.wait()

    def log(self):
        with open(self.log_path, errors="replace") as log:
            return log.read()

    def events(self, name):
        lines = (line for line in self.log().splitlines(keepends=True) if line.endswith("}\n"))
        return [event for event in map(json.loads, lines) if event.get("event") == name]
