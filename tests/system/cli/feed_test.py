"""A consumer that is killed and resumed at random, during overwrites, deletes, compaction and the
replacement of a node, ends up with a copy of the collection, and no key ever goes backwards. The
command refuses what it cannot follow. `--set seconds=N` prolongs the writes."""

import json
import os
import random
import subprocess
import threading
import time

import pytest

from harness import KHO, Program, add_cleanup, path, run, say, wait_for

KEYS = 1500
NODE_OPTIONS = ("--compact-rate", "1G", "--reserve", "64M")
FEED = ("feed", "people", "--cursor", "cursor")
NOW = ("feed", "people", "--from", "now", "--cursor", "now")


def version(change):
    counter, writer = change["version"].split("-")
    return int(counter), int(writer, 16)


def changes(output):
    """Parses the complete lines. A consumer that is killed may leave half of its last one."""
    return [json.loads(line) for line in output.splitlines(keepends=True) if line.endswith(b"\n")]


class Consumer(threading.Thread):
    """Runs `kho feed --follow` again and again, kills each run, and applies what it printed."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.seeds = cluster.cluster
        self.copy, self.backwards, self.failures = {}, [], []
        self.productive_runs = 0
        self.stopping = False

    def apply(self, output):
        for change in changes(output):
            before = self.copy.get(change["key"])
            if before and version(change) < version(before):
                self.backwards.append((before["version"], change["version"], change["key"]))
            self.copy[change["key"]] = change

    def run(self):
        silent_runs = 0
        while not self.stopping:
            with open(path("output"), "wb+") as output:
                process = subprocess.Popen([KHO, "--cluster", self.seeds, *FEED, "--follow"],
                                           stdout=output, stderr=subprocess.PIPE, cwd=path())
                # On a slow machine, a run needs longer before it prints anything.
                time.sleep(random.uniform(0.02, 0.6 + 0.2 * silent_runs))
                process.kill()
                errors = process.communicate()[1]
                if process.returncode != -9:
                    self.failures.append(errors)
                output.seek(0)
                printed = output.read()
            self.apply(printed)
            self.productive_runs += printed != b""
            silent_runs = 0 if printed else silent_runs + 1

    def stop(self):
        self.stopping = True
        self.join()


def write_some(cluster):
    """Overwrites a third of the keys, and deletes a few."""
    with open(path("batch.jsonl"), "w") as file:
        for key in random.sample(range(KEYS), KEYS // 3):
            file.write(json.dumps({"id": key, "salt": os.urandom(40).hex()}) + "\n")
    cluster.kho("import", "people", "batch.jsonl", "--yes")
    cluster.kho("del", "people", *map(str, random.sample(range(KEYS), 20)))


def compacted(cluster):
    return all(node["stats"]["compacted_segments"] > 0 for node in cluster.status().values())


def start_cluster(clusters):
    cluster = clusters.loopback(options=NODE_OPTIONS)
    cluster.kho("collection", "create", "people")
    return cluster


@pytest.fixture(scope="module")
def cluster(clusters):
    cluster = start_cluster(clusters)
    write_some(cluster)
    return cluster


@pytest.mark.slow
def test_consumer_that_is_killed_at_random_ends_up_with_a_copy(clusters, settings):
    seconds = settings(seconds=3).seconds
    cluster = start_cluster(clusters)
    consumer = Consumer(cluster)
    consumer.start()
    add_cleanup(consumer.stop, before_processes=True)

    say("overwrites and deletes, in segments that are then compacted")
    cluster.kho("put", "people", "binary", "-", stdin=b"\x00\xff\n")
    for _ in range(4):
        write_some(cluster)
        cluster.kho("put", "records", "ballast", "-", stdin=os.urandom(12 << 20))
    wait_for("every node has compacted a segment", lambda: write_some(cluster) or compacted(cluster))

    say("a node is lost and replaced")
    cluster.members.pop().kill()
    write_some(cluster)
    new = clusters.member("d", options=NODE_OPTIONS).start()
    replacing = Program(KHO, "--cluster", cluster.cluster, "node", "replace", "c", "d", new.address)
    end = time.monotonic() + seconds
    while replacing.running() or time.monotonic() < end or consumer.productive_runs < 5:
        write_some(cluster)
        time.sleep(0.1)
    replacing.wait()
    assert sorted(cluster.status()) == ["a", "b", "d"], "the node has been replaced"
    consumer.stop()

    say("the copy equals the collection")
    consumer.apply(cluster.kho(*FEED).out)
    assert not consumer.failures, "no run ended by itself: %s" % consumer.failures
    assert not consumer.backwards, "no key went backwards: %s" % consumer.backwards[:5]
    listed = {record["key"]: (record["version"], record["hash"])
              for record in changes(cluster.kho("ls", "people", "--json").out)}
    copied = {key: (change["version"], change["hash"])
              for key, change in consumer.copy.items() if not change["deleted"]}
    differing = [(key, consumer.copy.get(key), listed.get(key))
                 for key in copied.keys() | listed.keys() if copied.get(key) != listed.get(key)]
    assert not differing, "%d keys differ, such as %s" % (len(differing), differing[:3])
    assert len(consumer.copy) > len(copied) > KEYS // 2, "the copy has records and deletions"
    assert consumer.copy["binary"]["value_hex"] == "00ff0a", "a binary value is printed in hex"
    key = next(key for key in copied if key != "binary")
    assert consumer.copy[key]["value"].encode() == cluster.kho("get", "people", key).out, \
        "a text value is printed as it is"

    say("parts, and --from now")
    parts = [change["key"] for part in ("1/2", "2/2")
             for change in changes(cluster.kho("feed", "people", "--part", part).out)
             if not change["deleted"]]
    assert sorted(parts) == sorted(listed), "two parts have each record once"
    assert cluster.kho(*NOW).out == b"", "a feed from now prints no existing record"
    cluster.kho("put", "people", "late", "news")
    assert "late" in [change["key"] for change in changes(cluster.kho(*NOW).out)], \
        "the same command resumes from its cursor"


@pytest.mark.parametrize("earlier", [b'{"code":"OK","ke', b"{}\n"])
def test_appended_changes_start_on_a_new_line(cluster, earlier):
    with open(path("appended"), "wb") as output:
        output.write(earlier)
    with open(path("appended"), "ab") as output:
        subprocess.run([KHO, "--cluster", cluster.cluster, "feed", "people"], stdout=output, check=True)
    with open(path("appended"), "rb") as output:
        assert output.readline() == earlier.rstrip() + b"\n" and changes(output.read()), \
            "appended changes start on the line after %s" % earlier


@pytest.mark.parametrize("redirection", [">/dev/full", ">&-"])
def test_feed_that_cannot_print_skips_nothing(cluster, redirection):
    result = run("sh", "-c", '"$@" ' + redirection, "sh", KHO, "--cluster", cluster.cluster, "feed", "people",
                 "--cursor", path("unwritten"), expect=None)
    assert result.code != 0 and "standard output" in result.text, \
        "with %s, the feed fails: %s" % (redirection, result)
    resumed = changes(cluster.kho("feed", "people", "--cursor", path("unwritten")).out)
    listed = changes(cluster.kho("ls", "people", "--json").out)
    assert listed and {change["key"] for change in resumed if not change["deleted"]} == \
        {record["key"] for record in listed}, "the next run prints every record"


def test_wrong_part_or_cursor_is_refused(cluster):
    cluster.kho(*FEED)
    cluster.kho(*FEED, "--part", "1/2", expect=2)
    cluster.kho("feed", "people", "--part", "0/2", expect=2)
    cluster.kho("collection", "create", "other")
    with open(path("cursor")) as file:
        stored = file.read()
    for name, text, code in (("other", stored, "ECURSOR"),
                             ("people", "f" + stored[1:] if stored[0] != "f" else "0" + stored[1:],
                              "ECURSOR"), ("people", stored[:50], "ECURSOR")):
        with open(path("refused"), "w") as file:
            file.write(text)
        result = cluster.kho("feed", name, "--cursor", path("refused"), "--json", expect=None)
        assert result.code != 0 and result.json()["code"] == code, "%s: %s" % (code, result)
        with open(path("refused")) as file:
            assert file.read() == text, "a refused cursor is left as it was"


def restart(member, options):
    member.kill()
    member.options = options
    member.start()


def test_cursor_survives_a_rename_and_a_follower_goes_on_with_a_full_node(clusters):
    cluster = start_cluster(clusters)
    write_some(cluster)
    cluster.kho(*NOW)
    cluster.kho("collection", "rename", "people", "renamed")

    # Without b, every quorum includes the one replica that has the write.
    cluster.members[1].kill()
    restart(cluster.members[2], ("--reserve", "16T"))
    wait_for("a write in doubt",
             lambda: cluster.kho("put", "renamed", "doubtful", "value", "--deadline", "500ms", expect=None).code == 4)
    with open(path("waiting"), "wb") as output:
        follower = subprocess.Popen([KHO, "--cluster", cluster.cluster, "feed", "renamed", "--cursor", path("now"),
                                     "--follow", "--deadline", "2s"], stdout=output, stderr=output)
    add_cleanup(follower.kill)

    def has_printed(text):
        assert follower.poll() is None, "the follower keeps running"
        with open(path("waiting"), "rb") as output:
            return text in output.read()

    wait_for("the follower finishes the write", lambda: has_printed(b'"doubtful"'))
    restart(cluster.members[2], NODE_OPTIONS)
    cluster.kho("put", "renamed", "afterwards", "value")
    wait_for("the follower continues", lambda: has_printed(b'"afterwards"'))
