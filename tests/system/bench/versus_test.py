"""bench/versus alternates between builds: it pauses one while the other runs, and reports results
for each. It leaves no processes or files behind, whether it succeeds, fails or is terminated."""

import glob
import os

import pytest

from harness import BIN, ROOT, Program, path, run, wait_for

pytestmark = pytest.mark.slow

VERSUS, BUILD = os.path.join(ROOT, "bench", "versus"), os.path.dirname(BIN)
LOAD = ["--", "put", "--local", "1", "--batch", "16"]


@pytest.fixture(autouse=True)
def scratch(sandbox):
    scratch = os.path.realpath(path("scratch"))
    os.mkdir(scratch)
    os.symlink(scratch, path("link"))  # nodes use the resolved path of their directory
    os.environ["TMPDIR"] = path("link")
    return scratch


def states(scratch):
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


def nothing_left(scratch):
    assert states(scratch) == [], "no process is left: %s" % states(scratch)
    assert os.listdir(scratch) == [], "no file is left: %s" % os.listdir(scratch)


def one_side_stopped(scratch):
    now = states(scratch)
    return len(now) == 6 and now.count("T") == 3


def test_each_build_takes_options_of_its_own(scratch):
    result = run(VERSUS, "--rounds", "1", "--seconds", "1", "--json", "-", BUILD, BUILD + " --value 100 --batch 8",
                 *LOAD, within=120)
    rates = [row for row in result.json()["rows"] if row["name"] == "rate"]
    assert len(rates) == 2 and all(row["value"] > 0 for row in rates), "each build has a rate: %s" % result
    assert rates[1]["ratio"] == rates[1]["value"] / rates[0]["value"], \
        "the ratio is relative to the first build: %s" % rates
    nothing_left(scratch)


def test_signal_ends_the_run_while_one_build_is_paused(scratch):
    versus = Program(VERSUS, "--seconds", "60", BUILD, BUILD, *LOAD)
    wait_for("the benchmark, client and node of exactly one build are paused",
             lambda: one_side_stopped(scratch), within=60)
    versus.stop(expect=1)
    nothing_left(scratch)


def test_error_of_a_failing_workload_is_shown(scratch):
    result = run(VERSUS, BUILD, BUILD, "--", "put", "--batch", "0", expect=1)
    assert "--batch" in result.text, "the benchmark's error is shown: %s" % result
    nothing_left(scratch)


def test_invalid_arguments_are_usage_errors():
    result = run(VERSUS, BUILD, path("nowhere"), *LOAD, expect=2)
    assert path("nowhere") in result.text, "the error names the directory that has no build: %s" % result
    run(VERSUS, BUILD, BUILD, *LOAD, "--rate", "1000", expect=2)
    run(VERSUS, BUILD, BUILD, *LOAD, "--percent", "50", expect=2)
    run(VERSUS, BUILD, *LOAD, expect=2)
