"""Measures one case of one system, and checks that records were read back.

kho and the peers from Debian get new servers with empty directories for each run. The logs keep
theirs (see logs.py). A run that fails or does not end in time raises RuntimeError."""

import contextlib
import os
import platform
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from script import local_nodes, run_load
from systems import COPIES, SATURATED

TIMEOUT_SECONDS = 240  # of a run, in addition to its window

# The JVM optimises a method only after some 15,000 calls, and its compilers are idle before that too.
# A log is therefore primed with three times as many requests. A setting then counts as warmed up
# when the compilers of all JVMs together stay below a small load.
PRIMING_REQUESTS = 45000
PRIMING_WINDOW_SECONDS = 10
QUIET_COMPILER_CORES = 0.05
QUIET_WINDOW_SECONDS = 3

ZSTD_RECORDS = 600000  # enough to fill several segments


def progress(text):
    print(text, file=sys.stderr, flush=True)


def output_of(*argv):
    """Returns what a program prints, or "unknown" if it is missing or fails."""
    try:
        return subprocess.run(argv, capture_output=True, text=True, check=True).stdout.strip()
    except (OSError, subprocess.CalledProcessError):
        return "unknown"


def describe_machine(work):
    cpu = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30)
    file_system = output_of("findmnt", "--noheadings", "--output", "FSTYPE", "--target", work)
    return (f"{os.cpu_count()} cores of {cpu[1] if cpu else platform.machine()}, {memory_gib:.0f} GiB of memory, "
            f"{file_system}, {platform.freedesktop_os_release()['PRETTY_NAME']}, Linux {platform.release()}")


@contextlib.contextmanager
def _deadline(seconds):
    def expire(_number, _frame):
        raise RuntimeError(f"the run did not end within {seconds:.0f} s")

    signal.signal(signal.SIGALRM, expire)
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)


class Bench:
    """Runs cases with the command line's `options`, in directories under `work`. The servers of the
    logs are stopped when `cleanup`, an ExitStack, is closed."""

    def __init__(self, options, work, cleanup):
        self.options, self.work, self.cleanup = options, work, cleanup
        self.logs = {}  # by class, because systems can share their servers
        self.versions = {}

    def prepare(self, system):
        """Starts and warms up the servers of a log. Returns the version of any system."""
        if system.package:
            return subprocess.run(["dpkg-query", "-W", "-f", "${source:Upstream-Version}", system.package],
                                  capture_output=True, text=True, check=False).stdout
        if not system.is_peer:
            return ""
        is_new = system.server not in self.logs
        if is_new:
            progress(f"building and starting {system.label}")
            log = system.server(tempfile.mkdtemp(dir=self.work), self.options.bin)
            self.logs[system.server] = self.cleanup.enter_context(contextlib.closing(log))
            self.versions[system.server] = log.build()
            log.start()
        end = time.monotonic() + self.options.jvm_warmup
        if is_new:
            self._prime(system, end - self.options.jvm_warmup / 2)
        self._warm_up(system, end)
        return self.versions[system.server]

    def run(self, system, case, settings):
        """Measures one candidate of a case, and returns its rows by name."""
        seconds = self.options.saturated_seconds if case == SATURATED else self.options.seconds
        try:
            rows = self._measure(system, settings, seconds)
            if case.startswith("put") and rows["read_back"] == 0:  # A read case checks every read.
                raise RuntimeError("no record was read back")
        except RuntimeError as error:
            raise RuntimeError(f"{system.label}, {case}: {error}") from None
        return rows

    def zstd_disk(self):
        """Returns kho's bytes per record in a collection that uses zstd, once compaction has ended.
        One node is enough, because each replica stores the same."""
        progress("waiting for kho to compress a collection with zstd, which takes about a minute")
        with _deadline(TIMEOUT_SECONDS), local_nodes(self.options.bin, "--nodes", 1, "--memory", "1G") as nodes:
            # A read benchmark loads an exact number of records, and checks all of them.
            run_load(f"{self.options.bin}/kho-bench", "get", "--cluster", nodes.cluster, "--keep",
                     "--compression", "zstd", "--records", ZSTD_RECORDS, "--seconds", 0.1)
            stats = nodes.compacted_stats()
        return stats["segment_bytes"] / stats["records"]

    def _prime(self, system, end):
        requests = 0
        while requests < PRIMING_REQUESTS and time.monotonic() < end:
            requests += self._measure(system, system.priming, PRIMING_WINDOW_SECONDS)["stored"]
            progress(f"warming up {system.label}: {requests:,} of {PRIMING_REQUESTS:,} requests")

    def _warm_up(self, system, end):
        """Repeats each setting until the compilers are quiet during it, or the time is over."""
        pending = [settings for case in self.options.cases for settings in system.cases.get(case, [])]
        while pending and time.monotonic() < end:
            settings = pending.pop(0)
            cores = self._measure(system, settings, QUIET_WINDOW_SECONDS)["compiler.cores"]
            progress(f"warming up {system.label}: the compilers use {cores:.2f} cores with {settings}")
            if cores > QUIET_COMPILER_CORES:
                pending.append(settings)

    def _measure(self, system, settings, seconds):
        options = [*settings.split(), "--seconds", str(seconds), "--warmup", str(self.options.warmup)]
        os.sync()  # The dirty pages of earlier runs must not be written during this one.
        with _deadline(seconds + TIMEOUT_SECONDS), tempfile.TemporaryDirectory(dir=self.work) as directory:
            if system.server in self.logs:
                return self.logs[system.server].measure(options)
            argv = [os.path.join(self.options.bin, system.generator), *options]
            if system.is_peer:
                return self._measure_peer(system, argv, directory)
            rows = run_load(*argv, "--dir", directory)
            return {**rows, "disk": rows["disk.per_record"]}

    @staticmethod
    def _measure_peer(system, argv, directory):
        with contextlib.closing(system.server(directory)) as server:
            pids = ",".join(str(process.pid) for process in server.processes)
            rows = run_load(*argv, "--at", server.at, "--servers", pids)
            return {**rows, "disk": server.finish() / rows["stored"] / COPIES}
