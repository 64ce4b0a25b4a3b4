"""The commands for cas collections: settings, conditional writes, groups, expiry, and the
conversion of a collection to the other mode."""

import json
import time

from harness import KHO, Cluster, check, done, path, run, say, wait_for
from members import Member, free_ports

cluster = Cluster(collection=None)
kho = cluster.kho


def settings(name):
    rows = kho("collection", "ls", "--json").json()["collections"]
    return next([row[member] for member in ("mode", "retention_s", "expiry", "keep_deletes_s")]
                for row in rows if row["name"] == name)


def keys(collection, *options):
    return sorted(kho("ls", collection, "--keys", *options).out.decode().split())


def stat(collection, key):
    return kho("stat", collection, key, "--json").json()


def repair_job():
    return kho("status", "--json", expect=None).json()["jobs"]["repair"] or {}


say("a collection without --mode is created, or the error names the remedy")
even = [Member(name, "127.0.0.1:%d" % port).start() for name, port in zip("xy", free_ports(2))]
EVEN = (KHO, "--cluster", even[0].address, "collection")
run(KHO, "cluster", "init", "--replicas", "2", "--map", path("map"), *[member.address for member in even])
check("has the mode register" in run(*EVEN, "create", "pairs").text, "a read quorum of 1 rules out cas")
check("--mode register" in run(*EVEN, "create", "other", "--mode", "cas", expect=6).text, "the remedy")
for member in even:
    member.kill()
cluster.kill("c")
for args in ("collection", "create", "plain"), ("import", "plain", __file__, "--format", "lines", "--create"):
    result = kho(*args, "--deadline", "2s", expect=3)
    check("--mode register" in result.text, "the first cas collection needs every node: %s" % result)
cluster.start("c")
check(not kho("collection", "create", "plain").text, "nothing is printed")

say("a quota refuses puts in either mode, until it is removed")
kho("collection", "create", "capped", "--mode", "register", "--quota", "1")
kho("put", "capped", "k", "v")
kho("repair")  # so that every replica has the record
check(kho("put", "capped", "k", "v", "--json", expect=6).json()["code"] == "EQUOTA", "the put is refused")
kho("collection", "set", "capped", "--quota", "0", expect=2)
for size, expected in ("2G", 2 << 30), ("off", None):
    kho("collection", "set", "capped", "--quota", size)
    rows = kho("collection", "ls", "--json").json()["collections"]
    check([row["quota_bytes"] for row in rows if row["name"] == "capped"] == [expected], "--quota " + size)
    kho("put", "capped", "k", "v")
kho("collection", "drop", "capped", "--yes")

say("settings")
kho("collection", "create", "permits", "--mode", "cas", "--separator", "/", "--retention", "5y")
check(settings("permits") == ["cas", 157788000, False, 86400], "the settings of the creation")
check(kho("put", "permits", "k", "v", "--expires", "1d", "--json", expect=2).json()["code"]
      == "ENOEXPIRY", "expiry times are off")
kho("collection", "set", "permits", "--expiry", "on", "--keep-deletes", "7d")
check(kho("collection", "ls").text.splitlines()[2].split()[-4:] == ["cas", "5y", "on", "7d"],
      "the table shows the settings")
kho("collection", "create", "simple", "--mode", "register", "--separator", "/")
for args in (("collection", "set", "simple", "--expiry", "on"),
             ("collection", "create", "other", "--mode", "register", "--retention", "1d"),
             ("put", "simple", "k", "v", "--if-absent")):
    check(kho(*args, "--json", expect=2).json()["code"] == "EMODE", "%s needs cas" % (args,))
for args in (("collection", "set", "permits"), ("collection", "create", "other", "--mode", "x"),
             ("collection", "set", "permits", "--keep-deletes", "1h"),
             ("collection", "set", "permits", "--retention", "5"),
             ("put", "permits", "k", "v", "--if-version", "12"),
             ("put", "permits", "k", "v", "--if-version", "1-00000001", "--if-absent"),
             ("put", "permits", "k", "v", "--expires", "99y"),
             ("del", "permits", "k", "l", "--if-version", "1-00000001")):
    check(kho(*args, "--json", expect=2).json()["code"] == "EUSAGE", "%s is refused" % (args,))

say("conditions")
first = kho("put", "permits", "k", "1", "--if-absent", "--json").json()["version"]
check(first in kho("put", "permits", "k", "2", "--if-absent", expect=9).text, "the current version")
second = kho("put", "permits", "k", "3", "--if-version", first, "--json").json()["version"]
refused = kho("del", "permits", "k", "--if-version", first, "--json", expect=9).json()
check([refused[member] for member in ("code", "outcome", "version")]
      == ["ECHANGED", "not_applied", second], "a false condition: %s" % refused)
check(kho("get", "permits", "k").out == b"3", "only the true conditions wrote")
kho("del", "permits", "k", "--if-version", stat("permits", "k")["version"])
check("no record" in kho("put", "permits", "k", "4", "--if-version", second, expect=9).text,
      "the error says that the key is absent")

say("groups")
for key in ("42", "42/a", "42/b", "421/a"):
    kho("put", "permits", key, "v")
check(keys("permits", "--group", "42") == ["42", "42/a", "42/b"], "the group of a placement key")
check(keys("permits", "--group", "42%31/z", "--escaped") == ["421/a"], "the group of a whole key")

say("expiry times survive an export, and a conversion can drop them")
kho("put", "permits", "soon", "v", "--expires", "1s")
kho("put", "permits", "renewed", "v", "--expires", "1s")
kho("put", "permits", "renewed", "v", "--expires", "30d")
expires_ms = stat("permits", "renewed")["expires_at_ms"]
check(abs(expires_ms / 1000 - time.time() - 30 * 86400) < 3600, "the expiry time")
check("expires:" in kho("stat", "permits", "renewed").text, "stat shows it")
kho("export", "permits", path("permits.kho"))
kho("collection", "create", "copy", "--mode", "cas", "--expiry", "on")
kho("put", "copy", "renewed", "v")
kho("import", "copy", path("permits.kho"))
check(stat("copy", "renewed")["expires_at_ms"] == expires_ms, "the import restores it")
check("--no-expiry" in kho("import", "simple", path("permits.kho"), expect=2).text, "the remedy")
kho("import", "simple", path("permits.kho"), "--no-expiry")
check(keys("simple") == keys("permits"), "all records are converted")
check(keys("simple", "--group", "42") == ["42", "42/a", "42/b"], "a group of a register collection")

say("the default mode is cas, and the map shows each collection's mode")
kho("status")
modes = {one["name"]: one["mode"] for one in kho("cluster", "map", "--json").json()["collections"]}
check([modes[name] for name in ("plain", "simple", "kho.health")] == ["cas", "register", "register"], str(modes))
rows = [line.split() for line in kho("cluster", "map").text.splitlines()]
check(all(any(row[:1] == [name] and mode in row for row in rows) for name, mode in modes.items()), str(rows))

say("kho expire")
wait_for("a record has expired",
         lambda: kho("expire", "permits", "--dry-run", "--json").json()["expired"] == 1)
check("soon" in keys("permits"), "an expired record stays until it is deleted")
counts = kho("expire", "permits", "--json").json()
check([counts[name] for name in ("collections", "records", "deleted")] == [1, 6, 1], str(counts))
check(keys("permits") == ["42", "42/a", "42/b", "421/a", "renewed"], "the other records stay")
check(kho("expire", "simple", "--json").json()["collections"] == 0, "nothing can expire")
kho("expire", "missing", expect=7)

say("the repair daemon applies a retention, and reports it")
kho("collection", "set", "permits", "--retention", "1s", "--expiry", "off")
wait_for("the records are older than the retention",
         lambda: kho("expire", "permits", "--dry-run", "--json").json()["expired"] == 5)
repair_job()  # The first status creates the collection for the daemon's job record.
daemon = cluster.kho_background("repair", "--watch", "--json")
wait_for("the status shows the pass",
         lambda: repair_job().get("records_expired") == 6)
check(repair_job()["expiry_failures"] == 0, "no pass has failed")
events = [json.loads(line) for line in daemon.stop().out.splitlines()]
check([event["deleted"] for event in events if event["event"] == "expiry_ended"] == [6], "the log")
check(keys("permits") == [] and len(keys("copy")) == 5 and len(keys("simple")) == 6,
      "each collection follows its own settings")
done()
