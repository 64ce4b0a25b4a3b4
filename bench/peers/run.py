"""Runs every case on every system for several rounds, and writes the report.
bench/compare calls this script after installing and building what it needs:

    run.py BIN [--rounds N] [--seconds S] [--only SYSTEM,…] [--mode MODE] [--quick] [--out DIR]
"""

import argparse
import datetime
import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile

import page
from systems import CASES, LAST_PUT, READ_RECORDS, SYSTEMS

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
CASE_SECONDS = 240  # timeout of a case, in addition to its measurement time


def options():
    parser = argparse.ArgumentParser(prog="bench/compare", add_help=False)
    parser.add_argument("bin")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--only", default="")
    parser.add_argument("--mode", choices=["cas", "register"], default="register")
    parser.add_argument("--quick", action="store_true")
    parser.add_argument("--out", default=os.path.join(ROOT, "bench", "report"))
    o = parser.parse_args()
    if o.quick:
        o.rounds, o.seconds = 1, 0.9  # a slow disk may stall for more than 0.3 s
    if o.rounds < 1 or o.seconds <= 0:
        parser.error("--rounds and --seconds must be above 0")
    families = {system.family for system in SYSTEMS}
    o.only = set(o.only.split(",")) if o.only else families
    if not o.only <= families:
        parser.error("--only accepts: %s" % ", ".join(sorted(families)))
    o.warmup = 1 if o.seconds >= 1 else o.seconds
    return o


def skip_reason(o, system):
    """Returns the reason why a system must be skipped, or None."""
    for program in system.needs:
        if not shutil.which(program):
            return "%s isn't installed" % program
    if system.server and not os.access(os.path.join(o.bin, system.options[0]), os.X_OK):
        return "its load generator isn't built"
    return None


# --- One case -------------------------------------------------------------------------------------


def run_generator(argv, json_path, seconds, env=None):
    """Runs a load generator. Returns its rows by name and its description of the machine."""
    process = subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, env=env)
    try:
        complaint = process.communicate(timeout=seconds)[1].decode().strip()
    except BaseException:
        process.terminate()  # kho-bench stops its nodes before it exits
        process.wait()
        raise
    if process.returncode != 0:
        raise RuntimeError("%s: %s" % (os.path.basename(argv[0]), complaint or process.returncode))
    with open(json_path) as file:
        report = json.load(file)
    return {row["name"]: row["value"] for row in report["rows"]}, report["machine"]


def common_arguments(o, json_path):
    return ["--seconds", str(o.seconds), "--warmup", str(o.warmup), "--json", json_path]


def measure_kho(o, system, case, directory):
    json_path = os.path.join(directory, "report.json")
    rows, machine = run_generator(
        [os.path.join(o.bin, "kho-bench")] + system.cases[case] + ["--mode", o.mode] +
        common_arguments(o, json_path),
        json_path, o.seconds + CASE_SECONDS, dict(os.environ, TMPDIR=directory))
    rows["disk"] = rows["disk.per_record"]
    return rows, machine


def measure_peer(o, system, case, directory):
    json_path = os.path.join(directory, "report.json")
    server = system.server(directory)
    try:
        argv = [os.path.join(o.bin, system.options[0])] + system.options[1:] + system.cases[case]
        argv += ["--at", server.at] + common_arguments(o, json_path)
        if server.processes:
            argv += ["--servers", ",".join(str(process.pid) for process in server.processes)]
        rows, machine = run_generator(argv, json_path, o.seconds + CASE_SECONDS)
        os.remove(json_path)
        written = server.finish()
    finally:
        server.close()
    rows["disk"] = written / rows["stored"] / system.copies
    return rows, machine


def measure(o, system, case, work):
    directory = tempfile.mkdtemp(dir=work)
    os.sync()  # so that earlier cases' dirty pages are not written during this one
    try:
        rows, machine = (measure_peer if system.server else measure_kho)(o, system, case, directory)
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    rows["memory"] = rows["memory.rss"] * 1e6 / rows["stored"] / system.copies
    return rows, machine


# --- All cases ------------------------------------------------------------------------------------


def median_of(rounds):
    return {name: statistics.median(one[name] for one in rounds) for name in rounds[0]}


def commit():
    """Returns the last commit that changed the node or the client, or "" outside a git repository."""
    if not shutil.which("git"):
        return ""
    done = subprocess.run(["git", "-C", ROOT, "log", "-1", "--format=%h", "--", "node", "client",
                           "include"],
                          stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, check=False)
    return done.stdout.decode().strip()


def describe(o, systems, skipped):
    return {
        "bench": "compare",
        "date": datetime.date.today().isoformat(),
        "commit": commit(),
        "mode": o.mode,
        "rounds": o.rounds,
        "seconds": o.seconds,
        "warmup": o.warmup,
        "read_records": READ_RECORDS,
        "cases": CASES,
        "last_put": LAST_PUT,
        "notes": skipped,
        "systems": [{"name": s.name, "label": s.label, "copies": s.copies, "durable": s.durable,
                     "method": s.method, "version": s.version(), "rounds": {}, "median": {}}
                    for s in systems],
    }


def measure_all(o, systems, report, work):
    for number in range(1, o.rounds + 1):
        for case in CASES:
            for system, entry in zip(systems, report["systems"]):
                if case not in system.cases:
                    continue
                rows, report["machine"] = measure(o, system, case, work)
                entry["rounds"].setdefault(case, []).append(rows)
                print("round %d  %-8s  %-13s %9.0f records/s, p50 %8.1f us, CPU %6.2f us"
                      % (number, case, system.name, rows["rate"], rows["p50"],
                         rows["cpu.nodes"] + rows["cpu.client"]), flush=True)
    for entry in report["systems"]:
        entry["median"] = {case: median_of(rounds) for case, rounds in entry["rounds"].items()}


def exit_on_signal(number, _frame):
    """Exits, and ignores further signals so that they cannot interrupt the shutdown of the servers."""
    for one in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(one, signal.SIG_IGN)
    sys.exit(128 + number)


def main():
    o = options()
    for one in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        if signal.getsignal(one) != signal.SIG_IGN:
            signal.signal(one, exit_on_signal)
    systems, skipped = [], []
    for system in SYSTEMS:
        why = "" if system.family not in o.only else skip_reason(o, system)
        if why is None:
            systems.append(system)
        elif why:
            skipped.append("%s: %s, so it isn't compared." % (system.label, why))
    if not systems:
        sys.exit("bench/compare: none of the selected systems is installed")
    report = describe(o, systems, skipped)
    print("mode of kho's collection: %s" % o.mode, flush=True)
    work = tempfile.mkdtemp(prefix="kho-compare-", dir=os.environ.get("TMPDIR") or "/var/tmp")
    try:
        measure_all(o, systems, report, work)
    except RuntimeError as error:
        sys.exit("bench/compare: %s" % error)
    finally:
        shutil.rmtree(work, ignore_errors=True)
    page.write(report, o.out)
    print("report written to %s" % os.path.join(o.out, "index.html"))


main()
