"""bench/versus alternates between builds: it pauses one while the other runs, and reports results
for each. It leaves no processes or files behind, whether it succeeds, fails or is terminated."""

import glob
import os

from harness import BIN, Program, check, done, path, run, say, wait_for

root = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", "..", ".."))
VERSUS, BUILD = os.path.join(root, "bench", "versus"), os.path.dirname(BIN)
scratch = os.path.realpath(path("scratch"))
os.mkdir(scratch)
os.symlink(scratch, path("link"))  # nodes use the resolved path of their directory
os.environ["TMPDIR"] = path("link")


def states():
    """Returns the states of the processes that use the scratch directory. T means stopped."""
    found = []
    for directory in glob.glob("/proc/[0-9]*"):
        try:
            with open(directory + "/cmdline", "rb") as args, open(directory + "/stat",
                                                                  "rb") as stat:
                if scratch.encode() in args.read():
                    found.append(stat.read().rsplit(b")", 1)[1].split()[0].decode())
        except (OSError, IndexError):
            pass
    return found


def nothing_left():
    check(states() == [], "no process is left: %s" % states())
    check(os.listdir(scratch) == [], "no file is left: %s" % os.listdir(scratch))


def one_side_stopped():
    now = states()
    return len(now) == 6 and now.count("T") == 3


LOAD = ["--", "put", "--local", "1", "--batch", "16"]

say("a build from before --mode, against the mode cas")
OLD = path("old")
os.makedirs(os.path.join(OLD, "bin"))
with open(os.path.join(OLD, "bin", "kho-bench"), "w", encoding="utf-8") as file:
    file.write('#!/bin/sh\ncase "$*" in help* | *--mode*) exit 2 ;; esac\nexec "%s/kho-bench" "$@"\n'
               % BIN)
    os.fchmod(file.fileno(), 0o755)
result = run(VERSUS, "--rounds", "1", "--seconds", "1", "--json", "-", OLD, BUILD + " --mode cas",
             *LOAD, "--mode", "register", within=120)
rates = [row for row in result.json()["rows"] if row["name"] == "rate"]
check(len(rates) == 2 and all(row["value"] > 0 for row in rates),
      "each build has a rate: %s" % result)
check([row["mode"] for row in rates] == ["register", "cas"], "each has its mode: %s" % rates)
check(rates[1]["ratio"] == rates[1]["value"] / rates[0]["value"],
      "the ratio is relative to the first build: %s" % rates)
nothing_left()

say("a signal ends the run while one build is paused")
versus = Program(VERSUS, "--seconds", "60", BUILD, BUILD, *LOAD)
wait_for("the benchmark, client and node of exactly one build are paused", one_side_stopped,
         within=60)
versus.stop(expect=1)
nothing_left()

say("a failing workload, and usage errors")
result = run(VERSUS, BUILD, BUILD, "--", "put", "--batch", "0", expect=1)
check("--batch" in result.text, "the benchmark's error is shown: %s" % result)
nothing_left()
result = run(VERSUS, BUILD, path("nowhere"), *LOAD, expect=2)
check(path("nowhere") in result.text,
      "the error names the directory that has no build: %s" % result)
run(VERSUS, BUILD, BUILD, *LOAD, "--rate", "1000", expect=2)
run(VERSUS, BUILD, BUILD, *LOAD, "--percent", "50", expect=2)
run(VERSUS, OLD, BUILD, *LOAD, "--mode", "cas", expect=2)
run(VERSUS, BUILD, *LOAD, expect=2)
done()
