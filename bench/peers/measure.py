"""Measures one case of one system, and checks that records were read back.

kho and the peers from Debian get new servers with empty directories for each run. The logs keep
theirs (see logs.py). A run that fails or does not end in time raises RuntimeError."""

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time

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


def _run_json(argv, directory):
    """Runs a program with its temporary files in `directory`, and returns the JSON that it prints."""
    # The variables of the user's own cluster must not lead a benchmark there.
    environment = {name: value for name, value in os.environ.items() if not name.startswith("KHO_")}
    with subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                          env=dict(environment, TMPDIR=directory)) as process:
        try:
            output, complaint = process.communicate()
        except BaseException:
            process.terminate()
            process.communicate()  # kho-bench stops its nodes before it exits.
            raise
    if process.returncode != 0:
        raise RuntimeError((complaint or output).strip()[-4000:] or f"{argv[0]} exited with code {process.returncode}")
    return json.loads(output)


def _run_generator(argv, directory):
    """Runs a load generator, and returns its rows by name."""
    return {row["name"]: row["value"] for row in _run_json([*argv, "--json", "-"], directory)["rows"]}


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
        kho = [os.path.join(self.options.bin, "kho"), "--json", "--dir", os.path.join(self.work, "zstd")]
        with _deadline(TIMEOUT_SECONDS), contextlib.ExitStack() as cleanup:
            cleanup.callback(_run_json, [*kho, "local", "down"], self.work)
            _run_json([*kho, "local", "up", "--nodes", "1", "--memory", "1G"], self.work)
            cluster = _run_json([*kho, "local", "status"], self.work)["cluster"]
            # A read benchmark loads an exact number of records, and checks all of them.
            _run_generator([os.path.join(self.options.bin, "kho-bench"), "get", "--cluster", cluster, "--keep",
                            "--compression", "zstd", "--records", str(ZSTD_RECORDS), "--seconds", "0.1"], self.work)
            copied = None
            while True:
                stats = _run_json([*kho, "status", "--cluster", cluster, "--no-probe"], self.work)["nodes"][0]["stats"]
                waiting = stats["unclustered_bytes"] + stats["loose_bytes"]
                if waiting == 0 and stats["compaction_copied_bytes"] == copied:
                    return stats["segment_bytes"] / stats["records"]
                copied = stats["compaction_copied_bytes"]
                time.sleep(2)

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
            rows = _run_generator(argv, directory)
            return {**rows, "disk": rows["disk.per_record"]}

    @staticmethod
    def _measure_peer(system, argv, directory):
        with contextlib.closing(system.server(directory)) as server:
            pids = ",".join(str(process.pid) for process in server.processes)
            rows = _run_generator([*argv, "--at", server.at, "--servers", pids], directory)
            return {**rows, "disk": server.finish() / rows["stored"] / COPIES}
