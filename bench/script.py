"""What the benchmark scripts share: options, signals, child programs, local nodes and the report."""

import argparse
import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
EXIT_DEGRADED = 8  # of `kho status`, for example if only some collections have a backup
STOP_SIGNALS = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT]


def run_main(name, main):
    """Calls `main`. A RuntimeError or a signal ends it with a message and the exit code 1."""
    def on_signal(*_):
        for number in STOP_SIGNALS:  # A second signal would interrupt the cleanup.
            signal.signal(number, signal.SIG_IGN)
        sys.exit(f"bench/{name}: stopped by a signal")

    for number in STOP_SIGNALS:
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:  # nohup ignores it.
            signal.signal(number, on_signal)
    try:
        main()
    except (RuntimeError, OSError) as error:
        sys.exit(f"bench/{name}: {error}")


def option_parser(help_text):
    """Returns a parser that knows --json, or prints the help. The help's third line is the usage."""
    if {"-h", "--help"} & set(sys.argv):
        print(help_text.strip())
        sys.exit(0)
    usage = help_text.splitlines()[2].strip()
    parser = argparse.ArgumentParser(prog=usage.split()[0], usage=usage, allow_abbrev=False)
    parser.add_argument("--json")
    return parser


def selection(known):
    """Returns a parser for a comma-separated list of names, which it puts in the order of `known`."""
    def parse(text):
        names = set(text.split(","))
        if not names <= set(known):
            raise argparse.ArgumentTypeError(f"invalid list '{text}'; choose from {','.join(known)}")
        return [name for name in known if name in names]

    return parse


def ignore_configuration():
    """Hides this machine's configuration from all children, because it may name a real cluster."""
    os.environ["KHO_CONFIG"] = os.devnull
    for name in ("KHO_CLUSTER", "KHO_ETCD", "KHO_CERTS", "KHO_PURPOSE"):
        os.environ.pop(name, None)


def scratch_directory() -> "tempfile.TemporaryDirectory[str]":
    """Returns a TemporaryDirectory. /tmp may be in memory, where direct I/O does not work."""
    return tempfile.TemporaryDirectory(
        prefix="kho-bench-", dir=os.path.realpath(os.environ.get("TMPDIR") or "/var/tmp"))


def run(*args, progress=False, codes=(0,), **options):
    """Runs a program and returns its output, which is parsed if --json is among the arguments. With
    `progress`, the program's standard error is shown. `codes` are the acceptable exit codes. The
    `options` are for Popen."""
    args = [str(arg) for arg in args]
    with subprocess.Popen(args, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                          stderr=None if progress else subprocess.PIPE, **options) as process:
        try:
            out, err = process.communicate()
        except BaseException:
            process.terminate()
            process.communicate()  # A benchmark stops its nodes before it exits.
            raise
    if process.returncode not in codes:
        raise RuntimeError(f"{' '.join(args)} exited with code {process.returncode}:\n"
                     + (out + (err or b"")).decode(errors="replace")[-4000:])
    return json.loads(out) if "--json" in args else out


def build_kho():
    """Builds kho in build/, with as many compilers as the memory allows, and returns that directory."""
    run("bash", "-c", '. "$KHO_ROOT/tests/lib/build.sh" && build_kho "$@"', "-", ROOT / "build", "",
        "-DCMAKE_BUILD_TYPE=Release", "-DKHO_TESTS=OFF", "-DKHO_LTO=ON", env=dict(os.environ, KHO_ROOT=ROOT))
    return ROOT / "build"


def run_load(*args, progress=False):
    """Runs kho-bench or another load generator, and returns the values of its rows by name."""
    return {row["name"]: row["value"] for row in run(*args, "--json", "-", progress=progress)["rows"]}


class Nodes:
    """Local nodes in the directory `scratch`/nodes. local_nodes() sets `cluster`, their addresses."""

    def __init__(self, programs, scratch):
        self.programs, self.scratch, self.cluster = programs, scratch, None

    def kho(self, *args, **options):
        return run(f"{self.programs}/kho", "--dir", f"{self.scratch}/nodes", *args, **options)

    def status(self):
        return self.kho("status", "--json", "--no-probe", "--deadline", "10s", codes=(0, EXIT_DEGRADED))["nodes"]

    def stats(self):
        """Returns the statistics of each node."""
        return [node["stats"] for node in self.status()]

    def disk_bytes(self, direction):
        """Returns the kernel's count of each node's disk I/O. `direction` is "read" or "write"."""
        return [int(Path(f"/proc/{node['pid']}/io").read_text().split(f"\n{direction}_bytes:")[1].split()[0])
                for node in self.kho("local", "status", "--json")["nodes"]]

    def cpu_seconds(self):
        """Returns the kernel's count of the CPU time of all nodes."""
        # These are the ids of clock_getcpuclockid(). The ticks in /proc are too coarse for a short command.
        return sum(time.clock_gettime(~int(pid.read_text()) << 3 | 2) for pid in Path(self.scratch).glob("nodes/*/pid"))

    def compacted_stats(self):
        """Waits until compaction has ended on all nodes, and returns the first one's statistics."""
        previous, deadline = None, time.monotonic() + 3600
        while time.monotonic() < deadline:
            stats = self.stats()
            copied = [node["compaction_copied_bytes"] for node in stats]
            if copied == previous and not any(node["unclustered_bytes"] + node["loose_bytes"] for node in stats):
                return stats[0]
            previous = copied
            time.sleep(2)
        raise RuntimeError(f"compaction has not ended within an hour in {self.scratch}")


@contextlib.contextmanager
def local_nodes(programs, *options, variables=lambda scratch: {}):
    """Runs `kho local up` from the directory `programs`, yields the Nodes, and then destroys them. `variables`
    returns additions to the nodes' environment."""
    with scratch_directory() as scratch:
        nodes = Nodes(programs, scratch)
        try:
            nodes.kho("local", "up", *options, env={**os.environ, **variables(scratch)})
            nodes.cluster = nodes.kho("local", "status", "--json")["cluster"]
            yield nodes
        finally:
            nodes.kho("local", "down", "--destroy", "--yes")


def publish(path, print_table, **report):
    """Prints the report's rows, and writes it as JSON to `path`, which may be "-" or None."""
    print_table(report["rows"], sys.stderr if path == "-" else sys.stdout)
    text = json.dumps({"code": "OK", **report}, indent=2)
    if path == "-":
        print(text)
    elif path:
        Path(path).write_text(text + "\n", encoding="utf-8")
