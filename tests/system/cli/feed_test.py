"""A consumer that is killed and resumed at random, during overwrites, deletes, compaction and the
replacement of a node, ends up with a copy of the collection, and no key ever goes backwards. The
command refuses what it cannot follow. `--seconds` prolongs the writes."""

import json
import os
import random
import subprocess
import threading
import time

from harness import KHO, check, cleanups, done, options, path, run, say, wait_for
from members import Member, free_ports, loopback

SECONDS = options(seconds=3).seconds
KEYS = 1500
NODE_OPTIONS = ("--compact-rate", "1G", "--reserve", "64M")

cluster = loopback("abc", options=NODE_OPTIONS)
cluster.kho("collection", "create", "people", "--mode", "cas")
FEED = ("feed", "people", "--cursor", path("cursor"))


def version(change):
    counter, writer = change["version"].split("-")
    return int(counter), int(writer, 16)


def changes(output):
    """Parses the complete lines. A consumer that is killed may leave half of its last one."""
    return [json.loads(line) for line in output.splitlines(keepends=True) if line.endswith(b"\n")]


class Consumer(threading.Thread):
    """Runs `kho feed --follow` again and again, kills each run, and applies what it printed."""

    def __init__(self):
        super().__init__(daemon=True)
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
        while not self.stopping:
            with open(path("output"), "wb+") as output:
                process = subprocess.Popen([KHO, "--cluster", cluster.cluster, *FEED, "--follow"],
                                           stdout=output, stderr=subprocess.PIPE)
                time.sleep(random.uniform(0.02, 0.6))
                process.kill()
                errors = process.communicate()[1]
                if process.returncode != -9:
                    self.failures.append(errors)
                output.seek(0)
                printed = output.read()
            self.apply(printed)
            self.productive_runs += printed != b""


def write_some():
    """Overwrites a third of the keys, and deletes a few."""
    with open(path("batch.jsonl"), "w") as file:
        for key in random.sample(range(KEYS), KEYS // 3):
            file.write(json.dumps({"id": key, "salt": os.urandom(40).hex()}) + "\n")
    cluster.kho("import", "people", "batch.jsonl")
    cluster.kho("del", "people", *map(str, random.sample(range(KEYS), 20)))


def compacted():
    return all(node["stats"]["compacted_segments"] > 0 for node in cluster.status().values())


consumer = Consumer()
consumer.start()
say("overwrites and deletes, in segments that are then compacted")
cluster.kho("put", "people", "binary", "-", stdin=b"\x00\xff\n")
for _ in range(4):
    write_some()
    cluster.kho("put", "records", "ballast", "-", stdin=os.urandom(12 << 20))
wait_for("every node has compacted a segment", lambda: write_some() or compacted())

say("a node is lost and replaced")
cluster.members.pop().kill()
write_some()
new = Member("d", "127.0.0.1:%d" % free_ports(1)[0], options=NODE_OPTIONS).start()
replacing = threading.Thread(target=cluster.kho, args=("node", "replace", "c", "d", new.address))
replacing.start()
end = time.monotonic() + SECONDS
while replacing.is_alive() or time.monotonic() < end or consumer.productive_runs < 5:
    write_some()
    time.sleep(0.1)
check(sorted(cluster.status()) == ["a", "b", "d"], "the node has been replaced")
consumer.stopping = True
consumer.join()

say("the copy equals the collection")
consumer.apply(cluster.kho(*FEED).out)
check(not consumer.failures, "no run ended by itself: %s" % consumer.failures)
check(not consumer.backwards, "no key went backwards: %s" % consumer.backwards[:5])
listed = {record["key"]: (record["version"], record["hash"])
          for record in changes(cluster.kho("ls", "people", "--json").out)}
copied = {key: (change["version"], change["hash"])
          for key, change in consumer.copy.items() if not change["deleted"]}
differing = [(key, consumer.copy.get(key), listed.get(key))
             for key in copied.keys() | listed.keys() if copied.get(key) != listed.get(key)]
check(not differing, "%d keys differ, such as %s" % (len(differing), differing[:3]))
check(len(consumer.copy) > len(copied) > KEYS // 2, "the copy has records and deletions")
check(consumer.copy["binary"]["value_hex"] == "00ff0a", "a binary value is printed in hex")
key = next(key for key in copied if key != "binary")
check(consumer.copy[key]["value"].encode() == cluster.kho("get", "people", key).out,
      "a text value is printed as it is")

say("parts, --from now, and refusals")
parts = [change["key"] for part in ("1/2", "2/2")
         for change in changes(cluster.kho("feed", "people", "--part", part).out)
         if not change["deleted"]]
check(sorted(parts) == sorted(listed), "two parts have each record once")
NOW = ("feed", "people", "--from", "now", "--cursor", path("now"))
check(cluster.kho(*NOW).out == b"", "a feed from now prints no existing record")
cluster.kho("put", "people", "late", "news")
check("late" in [change["key"] for change in changes(cluster.kho(*NOW).out)],
      "the same command resumes from its cursor")
for earlier in b'{"code":"OK","ke', b"{}\n":
    with open(path("appended"), "wb") as output:
        output.write(earlier)
    with open(path("appended"), "ab") as output:
        subprocess.run([KHO, "--cluster", cluster.cluster, "feed", "people"], stdout=output, check=True)
    with open(path("appended"), "rb") as output:
        check(output.readline() == earlier.rstrip() + b"\n" and changes(output.read()),
              "appended changes start on the line after %s" % earlier)
for redirection in ">/dev/full", ">&-":
    result = run("sh", "-c", '"$@" ' + redirection, "sh", KHO, "--cluster", cluster.cluster, "feed", "people",
                 "--cursor", path("unwritten"), expect=None)
    check(result.code != 0 and "standard output" in result.text and not os.path.exists(path("unwritten")),
          "with %s, the feed fails and stores no cursor: %s" % (redirection, result))
cluster.kho(*FEED, "--part", "1/2", expect=2)
cluster.kho("feed", "people", "--part", "0/2", expect=2)
cluster.kho("collection", "create", "other", "--mode", "cas")
cluster.kho("collection", "create", "plain", "--mode", "register")
with open(path("cursor")) as file:
    stored = file.read()
for name, text, code in (("other", stored, "ECURSOR"), ("plain", stored, "EMODE"),
                         ("people", "f" + stored[1:] if stored[0] != "f" else "0" + stored[1:],
                          "ECURSOR"), ("people", stored[:50], "ECURSOR")):
    with open(path("refused"), "w") as file:
        file.write(text)
    result = cluster.kho("feed", name, "--cursor", path("refused"), "--json", expect=None)
    check(result.code != 0 and result.json()["code"] == code, "%s: %s" % (code, result))
    with open(path("refused")) as file:
        check(file.read() == text, "a refused cursor is left as it was")

say("a cursor survives a rename, and a follower waits while a node that it needs is full")
cluster.kho("collection", "rename", "people", "renamed")


def restart(member, options):
    member.kill()
    member.options = options
    member.start()


# Without b, every quorum includes the one replica that has the write.
cluster.members[1].kill()
restart(new, ("--reserve", "16T"))
wait_for("a write in doubt",
         lambda: cluster.kho("put", "renamed", "doubtful", "value", "--deadline", "500ms", expect=None).code == 4)
with open(path("waiting"), "wb") as output:
    follower = subprocess.Popen([KHO, "--cluster", cluster.cluster, "feed", "renamed", "--cursor", path("now"),
                                 "--follow", "--deadline", "2s"], stdout=output, stderr=output)
cleanups.append(follower.kill)


def has_printed(text):
    check(follower.poll() is None, "the follower keeps running")
    with open(path("waiting"), "rb") as output:
        return text in output.read()


wait_for("the follower waits", lambda: has_printed(b"add nodes; the feed waits"))
restart(new, NODE_OPTIONS)
cluster.kho("put", "renamed", "afterwards", "value")
wait_for("the follower continues", lambda: has_printed(b'"afterwards"'))
done()
