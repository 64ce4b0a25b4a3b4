"""Runs clients that record the history of their operations, and checks that history.

A test creates a Story, starts loads, injects faults and counts each one with fired(), and then
calls verify(). A new client reads back and lists every key, before and after a repair and with each
node down in turn. kho-history-check then checks every operation of every client. The counts are
printed, and are written to the file given with --json.
"""

import json
import os
import signal
import subprocess
import time

from harness import BIN, add_cleanup, check, fail, history_path, run, say

LOAD = os.path.join(BIN, "history_load")
READ_BACK = os.path.join(BIN, "history_back")
CHECK = os.path.join(BIN, "kho-history-check")

# The errors that a client may get while nodes are killed, paused or partitioned.
OUTAGE_ERRORS = {"EUNAVAILABLE", "EDEADLINE", "EINDOUBT", "ENOTAPPLIED", "EUNDECIDABLE"}


class Load:
    """A history_load process with several clients. `prefix` is a command that wraps it, for example
    to enter a network namespace."""

    def __init__(self, story, prefix=(), environment=None, **options):
        self.story = story
        story.number += 1
        self.file = history_path(story.number)
        story.files.append(self.file)
        args = [*prefix, LOAD, "--cluster", story.cluster, "--collection", story.collection,
                "--out", self.file, "--number", str(story.number), "--base", str(story.base),
                "--seed", str(story.seed), "--value-max", str(story.value_max)]
        for name, value in dict(seconds=3600, **options).items():
            args += ["--" + name.replace("_", "-"), str(value)]
        self.process = subprocess.Popen(args, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                                        env={**os.environ, **(environment or {}),
                                             **story.members.as_service()})
        story.loads.append(self)
        add_cleanup(self.end)

    def end(self):
        if self.process.poll() is None:
            self.process.kill()
            self.process.communicate()

    def lines(self):
        """Returns the number of lines in the history file, as a measure of progress."""
        try:
            return os.path.getsize(self.file) // 80
        except FileNotFoundError:
            return 0

    def wait(self, within=60):
        try:
            out, err = self.process.communicate(timeout=within)
        except subprocess.TimeoutExpired:
            self.process.kill()
            out, err = self.process.communicate()
            fail("a load did not exit: %s" % err.decode(errors="replace")[-2000:])
        text = err.decode(errors="replace")
        self.story.loads.remove(self)
        check(self.process.returncode == 0 and "Sanitizer" not in text,
              "a load exited with code %d: %s" % (self.process.returncode, text[-4000:]))
        self.counts = json.loads(out)
        self.story.add_counts(self.counts)
        return self.counts

    def stop(self, within=60):
        """Stops the load after its calls in flight have completed."""
        self.process.send_signal(signal.SIGTERM)
        return self.wait(within)

    def kill(self):
        """Simulates a client crash. The writes in flight remain in doubt."""
        self.process.kill()
        self.process.communicate()
        self.story.loads.remove(self)


class Story:
    def __init__(self, name, members, seed=1, json_file="", allowed=OUTAGE_ERRORS, load_prefix=(),
                 value_max=20000, hidden_percent=1):
        self.name, self.members, self.seed, self.json_file = name, members, seed, json_file
        self.cluster, self.collection = members.cluster, "records"
        self.allowed, self.hidden_percent = set(allowed), hidden_percent
        self.load_prefix, self.value_max = list(load_prefix), value_max
        self.number, self.base = 0, time.monotonic_ns()
        self.started = time.monotonic()
        self.files, self.loads = [], []
        self.counts, self.faults, self.statuses = {}, {}, {}

    def add_counts(self, counts):
        for name, count in counts.items():
            if name == "statuses":
                for status, times in count.items():
                    self.statuses[status] = self.statuses.get(status, 0) + times
            elif name == "slowest":
                self.counts[name] = max(self.counts.get(name, 0), count)
            elif name != "seconds":
                self.counts[name] = self.counts.get(name, 0) + count

    def expect_faults(self, *names):
        """Declares faults that must have been injected at least once when verify() runs."""
        for name in names:
            self.faults.setdefault(name, 0)

    def fired(self, name, times=1):
        self.faults[name] = self.faults.get(name, 0) + times

    def load(self, **options):
        return Load(self, prefix=self.load_prefix, **options)

    def wait_for_progress(self, load, lines=200, within=60):
        """Waits until the load has added `lines` lines to its history."""
        target = load.lines() + lines
        end = time.monotonic() + within
        while load.lines() < target:
            check(load.process.poll() is None,
                  "the load is still running, but its exit code is %s" % load.process.returncode)
            check(time.monotonic() < end, "the load makes progress within %d s" % within)
            time.sleep(0.01)

    def read_back(self, within=180):
        """Reads back all keys in the history files with a new client, which adds one more
        history."""
        self.number += 1
        file = history_path(self.number)
        result = run(*self.load_prefix, READ_BACK, "--cluster", self.cluster, "--collection",
                     self.collection, "--out", file, "--number", str(self.number), "--value-max",
                     str(self.value_max), *self.files, expect=None, within=within,
                     environment=self.members.as_service())
        check(result.code == 0, "every key can be read and listed: %s" % result)
        self.files.append(file)
        counts = result.json()
        for status, times in counts["statuses"].items():
            self.statuses[status] = self.statuses.get(status, 0) + times
        return counts

    def check_history(self, expect=0, read_back=True):
        args = ["--json"] + (["--read-back"] if read_back else [])
        result = run(CHECK, *args, *self.files, expect=None, within=600)
        check(result.code == expect, "the history is linearizable: %s" % result.text[-8000:])
        return result.json()

    def check_verdicts(self, acknowledged):
        """Limits the two errors that are verdicts, and not outages. A token yields one verdict, and only
        a write that a fault has left in doubt has a token that can be decided. Apart from those,
        competing writers may hide the verdicts of `hidden_percent` of the writes, as without faults."""
        interrupted, not_applied, hidden = (
            self.statuses.get(name, 0) for name in ("EINDOUBT", "ENOTAPPLIED", "EUNDECIDABLE"))
        check(not_applied <= interrupted, "only interrupted writes are found not applied: %s" % self.statuses)
        check(hidden <= interrupted - not_applied + acknowledged * self.hidden_percent // 100,
              "only interrupted writes and %d %% of %d others are undecidable: %s" % (
                  self.hidden_percent, acknowledged, self.statuses))

    def verify(self, with_each_node_down=True):
        """Reads everything back and checks the history. The first check runs before the repair,
        because a repair could hide an earlier loss."""
        for load in list(self.loads):
            load.stop()
        read_back_counts = self.read_back()
        self.check_history()
        self.members.repair()
        if with_each_node_down:
            for member in self.members:
                member.kill()
                self.read_back()
                member.start()
            self.members.repair()
        else:
            self.read_back()
        totals = self.check_history()
        unexpected = set(self.statuses) - self.allowed
        check(not unexpected, "the only errors are %s: %s" % (sorted(self.allowed), self.statuses))
        self.check_verdicts(totals["acknowledged"])
        for fault, times in self.faults.items():
            check(times > 0, "the fault %s was injected" % fault)
        check(totals["acknowledged"] > 0 and totals["reads"] > 0,
              "the history has writes and reads")
        check(totals["keys_judged"] == totals["keys"], "all keys were checked: %s" % totals)
        self.report(totals, read_back_counts)

    def report(self, totals, read_back_counts):
        seconds = time.monotonic() - self.started
        rows = dict(totals, test=self.name, seed=self.seed, seconds=round(seconds, 1),
                    listed=read_back_counts["listed"], resolved=self.counts.get("resolved", 0),
                    slowest=self.counts.get("slowest", 0))
        rows.update(("fault." + name, times) for name, times in self.faults.items())
        rows.update(("status." + name, times) for name, times in self.statuses.items())
        say("%s: checked %d operations on %d keys, %d writes acknowledged, %d refused, %d in "
            "doubt (%d more resolved by token), %d reads; keys read back %d, listed %d; %.0f s" % (
                self.name, totals["operations"], totals["keys"], totals["acknowledged"],
                totals["refused"], totals["in_doubt"], rows["resolved"], totals["reads"],
                totals["read_back"], read_back_counts["listed"], seconds))
        say("faults: " + ", ".join("%s %d" % pair for pair in sorted(self.faults.items())))
        say("errors: " + (", ".join(
            "%s %d" % pair for pair in sorted(self.statuses.items())) or "none"))
        if self.json_file:
            with open(self.json_file, "w", encoding="ascii") as file:
                json.dump(rows, file, indent=1, sort_keys=True)
