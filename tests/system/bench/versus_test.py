"""bench/versus lets builds take turns: one is stopped while the other runs, each gets its figures, and
nothing is left running, stopped or lying about, whether it ends well, fails or is told to."""

import glob
import os

from harness import BIN, Program, check, done, path, run, say, wait_for

root = os.path.abspath(os.path.join(os.path.dirname(__file__), "..", "..", ".."))
VERSUS, BUILD = os.path.join(root, "bench", "versus"), os.path.dirname(BIN)
scratch = os.path.realpath(path("scratch"))
os.mkdir(scratch)
os.symlink(scratch, path("link"))  # nodes name their folders without links
os.environ["TMPDIR"] = path("link")


def states():
    """Of the processes that name the scratch folder: T is stopped."""
    found = []
    for folder in glob.glob("/proc/[0-9]*"):
        try:
            with open(folder + "/cmdline", "rb") as words, open(folder + "/stat", "rb") as stat:
                if scratch.encode() in words.read():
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

say("a build against itself")
ended = run(VERSUS, "--rounds", "1", "--seconds", "1", "--json", "-", BUILD, BUILD, *LOAD, within=120)
rates = [row for row in ended.json()["rows"] if row["name"] == "rate"]
check(len(rates) == 2 and all(row["value"] > 0 for row in rates), "each has a rate: %s" % ended)
check(rates[1]["ratio"] == rates[1]["value"] / rates[0]["value"], "over the first: %s" % rates)
nothing_left()

say("ended by a signal while one side is stopped")
versus = Program(VERSUS, "--seconds", "60", BUILD, BUILD, *LOAD)
wait_for("one bench, its client and its node stopped, the others not", one_side_stopped, within=60)
versus.stop(expect=1)
nothing_left()

say("a load that fails, wrong use")
ended = run(VERSUS, BUILD, BUILD, "--", "put", "--batch", "0", expect=1)
check("--batch" in ended.text, "the bench's reason is shown: %s" % ended)
nothing_left()
ended = run(VERSUS, BUILD, path("nowhere"), *LOAD, expect=2)
check(path("nowhere") in ended.text, "the folder without a build is named: %s" % ended)
run(VERSUS, BUILD, BUILD, *LOAD, "--rate", "1000", expect=2)
run(VERSUS, BUILD, *LOAD, expect=2)
done()
