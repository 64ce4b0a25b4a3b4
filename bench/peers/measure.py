"""Measures one case of one system, and checks that records were read back.

kho gets new nodes for each run, and cluster.py says what the peers keep. A run that fails or does
not end in time raises RuntimeError."""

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

from script import run
from systems import KILLS, SATURATED

TIMEOUT_SECONDS = 240  # of a run, in addition to its window

# The JVM optimises a method only after some 15,000 calls, and its compilers are idle before that too.
# A peer is therefore primed with three times as many requests. A setting then counts as warmed up
# when the compilers of all JVMs together stay below a small load.
PRIMING_REQUESTS = 45000
QUIET_COMPILER_CORES = 0.05
WARMUP_WINDOWS = 30  # A run of the warm-up takes this part of its time, but at least two seconds.
# The longest time for the compilers after a run of the warm-up, and after a measured one.
WARMUP_COMPILE_SECONDS, COMPILE_SECONDS = 12, 1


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
    """Runs cases with the command line's `options`, in directories under `work`. The peers' servers
    are stopped when `cleanup`, an ExitStack, is closed."""

    def __init__(self, options, work, cleanup):
        self.options, self.work, self.cleanup = options, work, cleanup
        self.clusters = {}  # by the name of the peer

    def prepare(self, system):
        """Builds a peer and warms it up. Returns the version of any system."""
        if not system.is_peer:
            return ""
        progress(f"building and starting {system.label}")
        cluster = system.cluster(tempfile.mkdtemp(dir=self.work), self.options.bin)
        self.clusters[system.name] = self.cleanup.enter_context(contextlib.closing(cluster))
        version = cluster.build()
        seconds = system.warmup_seconds if self.options.jvm_warmup is None else self.options.jvm_warmup
        end = time.monotonic() + seconds
        window = max(2, seconds / WARMUP_WINDOWS)
        self._prime(system, 2 * window, end - seconds / 2)
        self._warm_up(system, window, end)
        return version

    def run(self, system, case, settings):
        """Measures one candidate of a case, and returns its rows by name."""
        options = self.options
        seconds = options.saturated_seconds if case == SATURATED else options.seconds
        kill = case.partition(".")[2] if case in KILLS else None
        try:
            # The longer warm-up is for a node that was started again after the previous round.
            rows = self._measure(system, settings, seconds, options.warmup * (2 if kill else 1), kill, COMPILE_SECONDS)
            if not case.startswith("get") and rows["read_back"] == 0:  # Each get is checked at once.
                raise RuntimeError("no record was read back")
        except RuntimeError as error:
            raise RuntimeError(f"{system.label}, {case}: {error}") from None
        return rows

    def _prime(self, system, window, end):
        requests = 0
        while requests < PRIMING_REQUESTS and time.monotonic() < end:
            requests += self._measure(system, system.priming, window)["stored"]
            progress(f"warming up {system.label}: {requests:,} of {PRIMING_REQUESTS:,} requests")

    def _warm_up(self, system, window, end):
        """Repeats each setting until the compilers are quiet during it, or the time is over."""
        pending = [settings for case in self.options.cases if case not in KILLS for settings in system.cases.get(case, [])]
        while pending and time.monotonic() < end:
            settings = pending.pop(0)
            rows = self._measure(system, settings, window)
            progress(f"warming up {system.label}: {rows['rate']:,.0f} records/s, and the compilers use "
                     f"{rows['compiler.cores']:.2f} cores with {settings}")
            if rows["compiler.cores"] > QUIET_COMPILER_CORES:
                pending.append(settings)

    def _measure(self, system, settings, seconds, warmup=0, kill=None, compile_seconds=WARMUP_COMPILE_SECONDS):
        options = [*settings.split(), "--seconds", str(seconds), "--warmup", str(warmup)]
        os.sync()  # The dirty pages of earlier runs must not be written during this one.
        with _deadline(seconds + TIMEOUT_SECONDS):
            if system.is_peer:
                return self.clusters[system.name].measure(options, kill, compile_seconds)
            report = run(f"{self.options.bin}/kho-bench", *options, "--dir", self.work, "--json", "-")
        if kill and report["series"][-1]["rate"] == 0:  # The row "max" has only the calls that have completed.
            raise RuntimeError("the pause has lasted until the end of the run; increase --seconds")
        return {"disk" if row["name"] == "disk.per_record" else row["name"]: row["value"] for row in report["rows"]}
