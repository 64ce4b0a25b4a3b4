"""Measures one case of one system, and checks that records were read back.

kho gets new nodes for each run, and cluster.py says what the peers keep. A run that fails or does
not end in time raises RuntimeError."""

import argparse
import contextlib
import datetime
import json
import os
import platform
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from results import BUSY_COMPILER_CORES, PUBLISHED
from script import ROOT, run
from systems import KILLS, SATURATED

TIMEOUT_SECONDS = 240  # of a run, in addition to its window

# The JVM optimises a method only after some 15,000 calls, and its compilers are idle before that too.
# A peer is therefore primed with three times as many requests. A setting then counts as warmed up
# when the compilers of all JVMs together stay below a small load.
OPTIMISATION_CALLS = 15000
PRIMING_REQUESTS = 3 * OPTIMISATION_CALLS
QUIET_COMPILER_CORES = 0.05
WARMUP_WINDOWS = 30  # A run of the warm-up takes this part of its time.
WINDOW_SECONDS_MIN = 2
# The longest time for the compilers after a run. Work that they have left would fall into the next run.
COMPILE_SECONDS = 12
# Even a warm JVM compiles in bursts, whenever a rare branch invalidates optimised code. A run that
# meets such a burst counts as warm-up, and is repeated.
ATTEMPTS_MAX = 6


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


def new_parser(command):
    """Returns a parser with the options that run.py and matched.py share. bench/compare describes them."""
    parser = argparse.ArgumentParser(prog=command, usage="see bench/compare --help", add_help=False)
    parser.add_argument("bin", type=os.path.abspath)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--jvm-warmup", type=float)
    parser.add_argument("--out", type=Path)
    parser.add_argument("--from", type=Path, dest="saved")
    parser.add_argument("--update-docs", action="store_true")
    parser.add_argument("--json", action="store_true")
    parser.set_defaults(warmup=0.5)
    return parser


def settle_options(parser, options):
    """Checks those options, and chooses the report's directory. Only --update-docs replaces the published figures."""
    if options.rounds < 1 or options.seconds <= 0:
        parser.error("--rounds and --seconds must be above 0")
    if options.update_docs and options.out and options.out.resolve() != PUBLISHED:
        parser.error("the guides link to bench/report, so --update-docs cannot be used with --out")
    options.out = options.out or (PUBLISHED if options.update_docs else Path(options.bin).parent / "report")


def new_report(options, work):
    """Returns the members that every report starts with."""
    return {"date": datetime.date.today().isoformat(),
            "commit": output_of("git", "-C", ROOT, "describe", "--always", "--dirty", "--exclude=*"),
            "machine": describe_machine(work), "rounds": options.rounds, "seconds": options.seconds,
            "unfinished": True, "failures": []}


def to_json(report):
    """Returns indented JSON in which each list of numbers takes one line."""
    return re.sub(r"\[\n[\s\d.,e+-]+\]", lambda match: json.dumps(json.loads(match[0])),
                  json.dumps(report, indent=1)) + "\n"


def save(report, path):
    """Replaces the file atomically, so that a full disk leaves the earlier results."""
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_suffix(".tmp")
    draft.write_text(to_json(report), encoding="utf-8")
    draft.replace(path)


def raise_failures(report):
    if report["failures"]:
        raise RuntimeError(f"these steps have failed, as shown above: {'; '.join(report['failures'])}")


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

    @contextlib.contextmanager
    def isolated(self, system, step, failures):
        """Prints an exception instead of raising it, and adds the step to `failures`. A peer is then
        stopped, because its state is unknown."""
        try:
            yield
        except Exception as error:
            failures.append(f"{system.label}, {step}")
            progress(f"FAILED: {failures[-1]}: {type(error).__name__}: {error}")
            if system.name in self.clusters:
                self.clusters.pop(system.name).close()

    def can_run(self, system):
        return not system.is_peer or system.name in self.clusters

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
        window = max(WINDOW_SECONDS_MIN, seconds / WARMUP_WINDOWS)
        loads = [settings for case in self.options.cases if case not in KILLS for settings in system.cases.get(case, [])]
        self._prime(system, loads, window, end - seconds / 3)
        self._warm_up(system, loads, window, end)
        return version

    def run(self, system, case, settings, seconds=None, warmup=None, attempts=ATTEMPTS_MAX):
        """Measures one candidate of a case, by default with the length and the warm-up of a round. Returns its rows by name."""
        options = self.options
        seconds = seconds or (options.saturated_seconds if case == SATURATED else options.seconds)
        kill = case.partition(".")[2] if case in KILLS else None
        stays_cold = kill or options.jvm_warmup == 0

        # The longer warm-up is for a node that was started again after the previous round.
        warmup = warmup or options.warmup * (2 if kill else 1)
        for _ in range(attempts):
            rows = self._measure(system, settings, seconds, warmup, kill, 1 if stays_cold else COMPILE_SECONDS)
            if not case.startswith("get") and rows["read_back"] == 0:  # Each get is checked at once.
                raise RuntimeError("no record was read back")
            if stays_cold or rows.get("compiler.cores", 0) <= BUSY_COMPILER_CORES:
                break
            progress(f"{system.label} was still compiling in {case}, with {rows['compiler.cores']:.2f} cores")
        return rows

    def _prime(self, system, loads, window, end):
        """The JVM optimises only the branches that it has seen, and starts again when it meets another.
        Each of the loads therefore runs briefly between the first windows."""
        requests, unseen = 0, [settings for settings in loads if settings != system.priming]
        # On a slow machine, the time can end before the compilers have begun. They would then look quiet.
        requests_min = OPTIMISATION_CALLS if self.options.jvm_warmup is None and system.cluster.store else 0
        while requests < requests_min or (requests < PRIMING_REQUESTS and time.monotonic() < end):
            requests += self._measure(system, system.priming, window)["stored"]
            progress(f"warming up {system.label}: {requests:,} of {PRIMING_REQUESTS:,} requests")
            if unseen:
                self._measure(system, unseen.pop(0), WINDOW_SECONDS_MIN)

    def _warm_up(self, system, loads, window, end):
        """Repeats each load until the compilers are quiet during it, or the time is over."""
        pending = list(loads)
        while pending and time.monotonic() < end:
            settings = pending.pop(0)
            rows = self._measure(system, settings, window)
            progress(f"warming up {system.label}: {rows['rate']:,.0f} records/s, and the compilers use "
                     f"{rows['compiler.cores']:.2f} cores with {settings}")
            if rows["compiler.cores"] > QUIET_COMPILER_CORES:
                pending.append(settings)

    def _measure(self, system, settings, seconds, warmup=0, kill=None, compile_seconds=COMPILE_SECONDS):
        options = [*settings.split(), "--seconds", str(seconds), "--warmup", str(warmup)]
        os.sync()  # The dirty pages of earlier runs must not be written during this one.
        with _deadline(seconds + TIMEOUT_SECONDS):
            if system.is_peer:
                return self.clusters[system.name].measure(options, kill, compile_seconds)
            report = run(f"{self.options.bin}/kho-bench", *options, "--dir", self.work, "--json", "-")
        if kill and report["series"][-1]["rate"] == 0:  # The row "max" has only the calls that have completed.
            raise RuntimeError("the pause has lasted until the end of the run; increase --seconds")
        return {"disk" if row["name"] == "disk.per_record" else row["name"]: row["value"] for row in report["rows"]}
