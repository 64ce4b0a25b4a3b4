"""The CPU time that each interface needs for each feature, for `bench/bindings --features`.

C and each binding have a *driver*, a program that takes a file of values as its argument, and its client's options from
the environment. It reads lines of the form FEATURE COLLECTION COUNT SIZE. After each, it prints how many records, objects
or pieces it has handled. Record i has the key "%04d/%02d" % divmod(i, 100), and its value is the SIZE bytes of the file
from offset i % 256 * 300. A batch has 256 records, and one call is in flight.

`kho` starts a process for each call. For S3, only the gateway's time counts, because the S3 library is not kho's.
"""

import contextlib
import dataclasses
import importlib
import os
import resource
import statistics
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, TextIO

SIZES = ["small", "large"]
BASELINE = "c"
VALUES, VALUE_STEP, GROUP_KEYS = 256, 300, 100
SERVICE = "bench"


@dataclasses.dataclass(frozen=True)
class Feature:
    counts: tuple[int, int]  # for small and for large inputs
    source: str | None = None  # the feature that writes what this one needs
    consumes: bool = False  # each run needs its source again
    sizes: tuple[int, int] = (300, 64 << 10)


SINGLE, BULK, PIECES, PIECE_SIZES = (300, 100), (50_000, 500), (4096, 32), (8 << 10, 1 << 20)
# Writes wait for the disk, so they would take most of the time if there were as many.
SINGLE_WRITES, BULK_WRITES, WRITTEN_PIECES = (100, 25), (20_000, 200), (2048, 16)
FEATURES = {
    "put": Feature(SINGLE_WRITES),
    "get": Feature(SINGLE, "put-batch"),
    "stat": Feature(SINGLE, "put-batch"),
    "append": Feature(SINGLE_WRITES),
    "delete": Feature(SINGLE_WRITES, "put-batch", consumes=True),
    "update": Feature(SINGLE_WRITES, "put-batch"),
    "put-batch": Feature(BULK_WRITES),
    "get-batch": Feature(BULK, "put-batch"),
    "stat-batch": Feature(BULK, "put-batch"),
    "append-batch": Feature(BULK_WRITES),
    "delete-batch": Feature((10_000, 200), "put-batch", consumes=True),
    "erase": Feature((1000, 100), "put-batch", consumes=True),
    "list": Feature(BULK, "put-batch"),
    "group": Feature((20_000, 500), "put-batch"),
    "scan": Feature(BULK, "put-batch"),
    "feed": Feature(BULK, "put-batch"),
    "object-write": Feature(WRITTEN_PIECES, sizes=PIECE_SIZES),
    "object-read": Feature(PIECES, "object-write", sizes=PIECE_SIZES),
    "object-put": Feature(SINGLE_WRITES),
    "object-get": Feature(SINGLE, "object-put"),
    "object-stat": Feature(SINGLE, "object-put"),
    "object-delete": Feature(SINGLE_WRITES, "object-put", consumes=True),
    "object-list": Feature((2000, 100), "object-put"),
}


@dataclasses.dataclass(frozen=True)
class Task:
    feature: str
    collection: str
    count: int
    size: int

    @property
    def keys(self) -> list[str]:
        return ["%04d/%02d" % divmod(i, GROUP_KEYS) for i in range(self.count)]

    def values(self, data: bytes) -> list[bytes]:
        starts = (i % VALUES * VALUE_STEP for i in range(self.count))
        return [data[start:start + self.size] for start in starts]

    def check(self, interface: str, handled: int) -> None:
        repeats = self.feature == "feed" and handled > self.count  # A feed may deliver a record again.
        if handled != self.count and not repeats:
            raise RuntimeError(f"{interface} has handled {handled} of {self.count} in {self.collection}")


class Interface(Protocol):
    def measure(self, task: Task) -> float | None:
        """Returns the CPU seconds per record, object or piece, or None if the interface lacks the feature."""


def cpu_seconds(pid: int) -> float:
    return time.clock_gettime(~pid << 3 | 2)  # the id that clock_getcpuclockid() returns


class Driver:
    def __init__(self, name: str, process: subprocess.Popen[str]) -> None:
        self.name, self.process = name, process

    def measure(self, task: Task) -> float:
        assert self.process.stdin is not None and self.process.stdout is not None
        before = cpu_seconds(self.process.pid)
        print(*dataclasses.astuple(task), file=self.process.stdin, flush=True)
        task.check(self.name, int(self.process.stdout.readline() or 0))
        return (cpu_seconds(self.process.pid) - before) / task.count


@contextlib.contextmanager
def start_driver(name: str, command: Sequence[str], variables: Mapping[str, str]) -> Iterator[Driver]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
                          env={**os.environ, **variables}) as process:
        try:
            yield Driver(name, process)
        finally:
            process.kill()


class CommandLine:
    """Runs `program`. Its output goes to a pipe, as in a script."""

    PROCESSES = 5  # for a feature that handles one record per process

    def __init__(self, program: str, variables: Mapping[str, str], data: bytes, scratch: str) -> None:
        self.program, self.variables, self.data, self.scratch = program, variables, data, scratch

    def measure(self, task: Task) -> float | None:
        commands, count = self._commands(task)
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        for verb, *arguments in commands:
            result = subprocess.run([self.program, verb, task.collection, *arguments], stdin=subprocess.DEVNULL,
                                    capture_output=True, env={**os.environ, **self.variables})
            if result.returncode != 0:
                raise RuntimeError(f"kho {verb} exited with code {result.returncode}: {result.stderr.decode()}")
            if task.feature in ("list", "feed", "object-list"):
                task.check("kho", result.stdout.count(b"\n"))
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return (after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime) / count if commands else None

    def _file(self, content: bytes) -> str:
        Path(self.scratch, "input").write_bytes(content)
        return f"{self.scratch}/input"

    def _commands(self, task: Task) -> tuple[list[list[str]], int]:
        """Returns the commands without their collection, and the number of records that they handle."""
        keys, few = task.keys, task.keys[:self.PROCESSES]
        match task.feature:
            case "put" | "object-put":
                file = self._file(self.data[:task.size])
                return [["put", key, f"@{file}"] for key in few], len(few)
            case "append":
                return [["append", "@" + self._file(self.data[:task.size])]] * len(few), len(few)
            case "get" | "stat" | "delete" | "object-get" | "object-stat" | "object-delete":
                verb = task.feature.removeprefix("object-").replace("delete", "del")
                return [[verb, key] for key in few], len(few)
            case "group":
                return [["ls", "--group", keys[0], "--json"]], len(keys[:GROUP_KEYS])
            case "put-batch":
                # An import skips the records that it finds stored, so the values differ in each run. It also refuses a
                # value that begins or ends within a character.
                stamp = b"%d" % time.time_ns()
                text = self.data.translate(bytes(byte if 32 <= byte < 127 else ord("?") for byte in range(256)))
                lines = (stamp + value[len(stamp):] for value in task.values(text))
                command = ["import", self._file(b"\n".join(lines)), "--format", "lines", "--yes"]
            case "stat-batch":
                command = ["stat", *keys, "--json"]
            case "delete-batch":
                command = ["del", *keys]
            case "erase":
                command = ["erase", *keys, "--literal", "--receipt", f"{self.scratch}/receipts"]
            case "list" | "object-list":
                command = ["ls", "--json"]
            case "scan":
                command = ["export", "-", "--format", "records"]
            case "feed":
                command = ["feed"]
            case "object-write":
                command = ["put", keys[0], "@" + self._file(b"".join(task.values(self.data)))]
            case "object-read":
                command = ["get", keys[0]]
            case _:
                return [], 0
        return [command], task.count


class Gateway:
    """Sends requests with boto3 to the gateway with the process id `pid`. `variables` are those that it prints."""

    REQUESTS = 30  # for a feature that handles one record per request
    DELETES_MAX = 1000  # S3's limit for one request

    def __init__(self, pid: int, variables: Mapping[str, str], data: bytes) -> None:
        self.pid, self.data = pid, data
        self.client = importlib.import_module("boto3").client(
            "s3", endpoint_url=variables["AWS_ENDPOINT_URL"], region_name="us-east-1",
            aws_access_key_id=variables["AWS_ACCESS_KEY_ID"], aws_secret_access_key=variables["AWS_SECRET_ACCESS_KEY"],
            config=importlib.import_module("botocore.config").Config(proxies={}))

    def measure(self, task: Task) -> float | None:
        before = cpu_seconds(self.pid)
        count = self._run(task)
        return (cpu_seconds(self.pid) - before) / count if count else None

    def _run(self, task: Task) -> int:
        """Returns the number of records, objects or pieces that the requests have handled."""
        client, bucket, keys = self.client, task.collection, task.keys
        few = keys[:self.REQUESTS]
        match task.feature.removeprefix("object-"):
            case "put":
                for key, value in zip(few, task.values(self.data)):
                    client.put_object(Bucket=bucket, Key=key, Body=value)
            case "get":
                for key in few:
                    client.get_object(Bucket=bucket, Key=key)["Body"].read()
            case "stat" | "delete" as verb:
                for key in few:
                    (client.head_object if verb == "stat" else client.delete_object)(Bucket=bucket, Key=key)
            case "delete-batch":
                few = keys[:self.DELETES_MAX]
                client.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in few]})
            case "list":
                return len(client.list_objects_v2(Bucket=bucket)["Contents"])
            case "group":
                return len(client.list_objects_v2(Bucket=bucket, Prefix=keys[0][:-2])["Contents"])
            case "write":
                client.put_object(Bucket=bucket, Key=keys[0], Body=b"".join(task.values(self.data)))
                return task.count
            case "read":
                return len(client.get_object(Bucket=bucket, Key=keys[0])["Body"].read()) // task.size
            case _:
                return 0
        return len(few)


def measure_feature(name: str, size: str, scale: float, rounds: int, interfaces: Mapping[str, Interface],
                    create_collection: Callable[[str], None]) -> list[dict[str, Any]]:
    """Returns a row for each interface that has the feature. Each ratio compares two runs of the same round."""
    feature, index = FEATURES[name], SIZES.index(size)
    task = Task(name, f"{name}-{size}", max(round(feature.counts[index] * scale), 1), feature.sizes[index])
    create_collection(task.collection)

    # A further first round fills the caches, and lets Java compile its code.
    runs: dict[str, list[float]] = {}
    for _ in range(rounds + 1):
        for interface, runner in interfaces.items():
            if feature.source and (feature.consumes or not runs):
                interfaces[BASELINE].measure(dataclasses.replace(task, feature=feature.source))
            if (seconds := runner.measure(task)) is not None:
                runs.setdefault(interface, []).append(seconds * 1e6)

    return [{"feature": name, "size": size, "interface": interface, "unit": "us",
             "value": statistics.median(values[1:]), "values": values[1:],
             "ratio": statistics.median(value / base for value, base in zip(values[1:], runs[BASELINE][1:]))}
            for interface, values in runs.items()]


def print_table(rows: Sequence[Mapping[str, Any]], file: TextIO) -> None:
    """Prints C's CPU time per record, object or piece, and that of each other interface as a multiple of it."""
    others = list(dict.fromkeys(row["interface"] for row in rows if row["interface"] != BASELINE))
    print(f"{'feature':<14} {'size':<5} {'C, us':>8}", *(f"{name:>7}" for name in others), file=file)
    for base in (row for row in rows if row["interface"] == BASELINE):
        ratios = {row["interface"]: f"{row['ratio']:.1f}" for row in rows
                  if (row["feature"], row["size"]) == (base["feature"], base["size"])}
        print(f"{base['feature']:<14} {base['size']:<5} {base['value']:>8.2f}",
              *(f"{ratios.get(name, '-'):>7}" for name in others), file=file)
