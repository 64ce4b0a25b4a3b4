"""What the measures of bench/jobs share: clusters, their records, the cost of a command, and the rows.

Each other module covers one topic. Its functions measure_NAME take a Bench and yield Rows, and
`bench/jobs --list` prints their docstrings.
"""

import contextlib
import dataclasses
import os
import random
import subprocess
import tempfile
import time
from pathlib import Path

from script import local_nodes, run

SAMPLE_S = 0.02  # the interval at which a command's threads and memory are sampled
RECORDS_PER_CITIZEN = 100
RECORDS_PER_IMPORT = 1_000_000


@dataclasses.dataclass
class Row:
    """One result. A goal applies to value / baseline, or to the value if there is no baseline."""
    name: str
    value: float
    unit: str
    baseline: float = None
    over: str = ""  # what the baseline is
    at_most: float = None
    at_least: float = None

    def report(self):
        # A baseline of 0 counts as one unit, so that the ratio stays finite.
        ratio = None if self.baseline is None else self.value / (self.baseline or 1)
        result = self.value if ratio is None else ratio
        bound, goal, met = None, None, None
        if self.at_most is not None:
            bound, goal, met = "at most", self.at_most, result <= self.at_most
        elif self.at_least is not None:
            bound, goal, met = "at least", self.at_least, result >= self.at_least
        return {"name": self.name, "value": self.value, "unit": self.unit, "baseline": self.baseline,
                "over": self.over, "ratio": ratio, "bound": bound, "goal": goal, "met": met}


@dataclasses.dataclass
class Cost:
    """What one command took. Times are CPU times."""
    cpu_s: float
    busiest_thread_s: float
    peak_bytes: int  # of resident memory
    read_bytes: int  # by read() and its relatives, from files and sockets
    output: bytes
    nodes_cpu_s: float = 0
    nodes_read_bytes: int = 0  # from their disks, apart from compaction and the scrub

    @property
    def total_cpu_s(self):
        return self.cpu_s + self.nodes_cpu_s


def proc_number(pid, file, name):
    """Returns the number after `name` in /proc/PID/FILE, or 0 if the file lacks it."""
    rest = Path(f"/proc/{pid}/{file}").read_text().partition(f"{name}:")[2]
    return int(rest.split()[0]) if rest else 0


def peak_bytes(pid):
    return proc_number(pid, "status", "VmHWM") * 1024


def read_bytes(pid):
    return proc_number(pid, "io", "rchar")


def thread_seconds(pid):
    """Returns the CPU time of each living thread of a process, by thread id."""
    seconds = {}
    for thread in os.listdir(f"/proc/{pid}/task"):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # The thread has just ended.
            seconds[thread] = int(Path(f"/proc/{pid}/task/{thread}/schedstat").read_text().split()[0]) / 1e9
    return seconds


def process_cost(*args, expect=0):
    """Runs a program, which must exit with the code `expect`, and returns its Cost without that of any nodes."""
    args, threads, peak = [str(arg) for arg in args], {}, 0
    with (tempfile.TemporaryFile() as out, tempfile.TemporaryFile() as err,
          subprocess.Popen(args, stdin=subprocess.DEVNULL, stdout=out, stderr=err) as process):
        try:
            ended = None
            while not ended:
                time.sleep(SAMPLE_S)
                ended = os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
                threads.update(thread_seconds(process.pid))
                peak = max(peak, peak_bytes(process.pid))
            # The kernel adds a child's reads to those of the parent that reaps it.
            read = read_bytes("self")
            _, status, usage = os.wait4(process.pid, 0)
            read = read_bytes("self") - read
        except BaseException:
            process.terminate()
            raise
        out.seek(0)
        err.seek(0)
        if os.waitstatus_to_exitcode(status) != expect:
            raise RuntimeError(f"{' '.join(args)} exited with code {os.waitstatus_to_exitcode(status)}:\n"
                               + (out.read() + err.read()).decode(errors="replace")[-4000:])
        return Cost(usage.ru_utime + usage.ru_stime, max(threads.values()), peak, read, out.read())


def nodes_read_bytes(nodes):
    return sum(nodes.disk_bytes("read")) - sum(
        stats["compaction_read_bytes"] + stats["scrubbed_bytes"] for stats in nodes.stats())


def cost(nodes, *command, programs=None):
    """Runs a command of `kho` against the nodes, and returns its Cost. `programs` selects another build."""
    read, cpu = nodes_read_bytes(nodes), nodes.cpu_seconds()
    result = process_cost(f"{programs or nodes.programs}/kho", "--dir", f"{nodes.scratch}/nodes", *command)
    result.nodes_cpu_s = nodes.cpu_seconds() - cpu
    result.nodes_read_bytes = max(0, nodes_read_bytes(nodes) - read)
    return result


def version_of(programs):
    return run(f"{programs}/kho", "--version").decode().strip()


def admin_certs(nodes):
    return f"{nodes.scratch}/nodes/pki/admin/local"


def load(nodes, collection, records, first=0):
    """Imports records of 300 bytes, which are numbered from `first`. Their keys are CITIZEN/0 to CITIZEN/99,
    and a citizen's records arrive far apart. A missing collection is created, with a group per citizen."""
    file = Path(nodes.scratch, "load.jsonl")
    nodes.kho("collection", "create", collection, "--separator", "/", "--if-missing")
    for start in range(first, first + records, RECORDS_PER_IMPORT):
        end = min(start + RECORDS_PER_IMPORT, first + records)
        with file.open("w", encoding="utf-8") as out:
            out.writelines(
                f'{{"id":"{n // RECORDS_PER_CITIZEN}/{n % RECORDS_PER_CITIZEN}","name":"Nguyễn Thị Hương",'
                f'"born":{1930 + n % 90},"address":{{"house":{n % 997},"ward":"phường Thụy Khuê","province":"Hà Nội"}},'
                f'"cards":["citizen","health"],"verified":true,"face":"{random.randbytes(40).hex()}"}}\n'
                for offset in range(RECORDS_PER_CITIZEN) for n in range(start + offset, end, RECORDS_PER_CITIZEN))
        nodes.kho("import", collection, file, "--no-compare")
        file.unlink()


@dataclasses.dataclass
class Bench:
    """The options of a run."""
    programs: str  # the directory of the programs to measure
    before: str  # that of an earlier build, or the same
    size: float
    chart: str = None  # the file for a measure's chart
    states: list = None  # the option --states

    def scaled(self, count):
        return max(1, round(count * self.size))

    def cluster(self, *options, programs=None):
        """Returns a context manager for secured and audited Nodes. The options are those of `kho local up`.
        `programs` selects another build."""
        return local_nodes(programs or self.programs, "--secure", *options)
