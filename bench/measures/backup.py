"""The cost of backups and restores in lanes, and the share of a backup that a small recovery reads."""

import datetime
import shutil
import time
from pathlib import Path

from measures import RECORDS_PER_CITIZEN, Row, cost, load

LANES = 16
UNDONE_KEYS = 10


def backup_words(nodes):
    """Creates a master key, and returns the directory, the collection and the key as arguments."""
    nodes.kho("key", "add", Path(nodes.scratch, "backup.keys"))
    return Path(nodes.scratch, "backup"), "people", "--key-file", Path(nodes.scratch, "backup.keys")


def stored_bytes(directory):
    return sum(file.stat().st_size for file in directory.iterdir())


def measure_backup_lanes(bench):
    """A full backup, its check and its restore of 2 million records in 16 lanes, over a single lane or --before."""
    records, runs = bench.scaled(2_000_000), []
    single = ("--lanes", 1) if bench.before == bench.programs else ()
    # An earlier build restores nothing into a cluster with features that it lacks.
    with bench.cluster("--shards", LANES, programs=bench.before) as nodes:
        load(nodes, "people", records)
        backup = backup_words(nodes)
        time.sleep(3)  # A point repeats the writes that are within the feed's lag.
        for programs, lanes in (bench.before, single), (bench.programs, ("--lanes", LANES)):
            commands = {"backup": ("backup", "create", *backup), "backup_check": ("backup", "verify", *backup),
                        "restore": ("restore", *backup, "--as", f"copy{len(runs)}", "--yes")}
            costs = {name: cost(nodes, *words, *lanes, programs=programs) for name, words in commands.items()}
            runs.append((costs, stored_bytes(backup[0])))
            shutil.rmtree(backup[0])
    (before, size_before), (after, size) = runs
    for name in "backup", "restore":
        one, many = before[name], after[name]
        yield Row(f"{name}.busiest_thread", many.busiest_thread_s, "s", one.cpu_s, "all of one lane", at_most=0.1)
        yield Row(f"{name}.cpu", many.cpu_s, "s", one.cpu_s, "one lane", at_most=1.4)
        yield Row(f"{name}.nodes_cpu", many.nodes_cpu_s, "s", one.nodes_cpu_s, "one lane")
        yield Row(f"{name}.memory", many.peak_bytes, "B", one.peak_bytes, "one lane")
    yield Row("backup_check.cpu", after["backup_check"].cpu_s, "s", before["backup_check"].cpu_s, "one lane")
    yield Row("backup.size", size, "B", size_before, "one lane")


def moment():
    """Returns a time that separates the earlier writes from the later ones."""
    time.sleep(2)
    now = datetime.datetime.now().astimezone().isoformat(" ", "seconds")
    time.sleep(2)
    return now


def measure_backup_index(bench):
    """The bytes that restoring a key or a citizen, and undoing ten deletes, read of a backup of 10 million records."""
    records = bench.scaled(10_000_000)
    citizens = records // RECORDS_PER_CITIZEN
    with bench.cluster("--memory", f"{512 + records // 10_000}M") as nodes:
        load(nodes, "people", records)
        backup = backup_words(nodes)
        moment()
        nodes.kho("backup", "create", *backup)
        size = stored_bytes(backup[0])

        def recover(name, keys, *words):
            since = moment()
            nodes.kho("del", "people", *keys)
            period = ("--since", since, "--until", moment()) if name == "undo" else ()
            read = cost(nodes, *words, *period, "--yes").read_bytes
            for key in keys[0], keys[-1]:
                nodes.kho("get", "people", key)
            return Row(f"{name}.read", read, "B", size, "the backup", at_most=0.02)

        yield recover("restore_key", ["1/7"], "restore", *backup, "1/7")
        yield recover("restore_citizen", [f"2/{n}" for n in range(RECORDS_PER_CITIZEN)],
                      "restore", *backup, "2", "--group")
        yield recover("undo", [f"{citizens * n // UNDONE_KEYS}/{n * 9}" for n in range(UNDONE_KEYS)], "undo", *backup)
