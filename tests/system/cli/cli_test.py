"""The `kho` command accepts values from all sources and keys of any bytes, prints results as tables
and as JSON, and returns exit codes that scripts can rely on."""

import json
import os
import random
import re
import shlex
import signal
import subprocess
import time
import uuid

from harness import KHO, STATUS, Cluster, check, done, path, run, say, wait_for
from members import Member, free_ports

say("a usage error names the remedy, and needs no cluster")
for args, text in (
        (("put", "c"), "kho put COLLECTION KEY"),
        (("frobnicate",), "'kho help' lists the commands"),
        (("local", "frobnicate"), "kho local up"),
        (("get", "c", "k", "--frobnicate"), "see 'kho help get'"),
        (("get", "c", "k", "--deadline", "soon"), "500ms or 10s"),
        (("get", "c", "k", "--deadline"), "needs a value"),
        (("get", "c", "k", "--deadline", "5"), "'5' has no unit; write for example 5s or 5m"),
        (("repair", "--watch", "--auto-replace", "30"), "no unit; write for example 30s or 30m"),
        (("repair", "--watch", "--auto-replace", "29s"), "at least 30 s"),
        (("repair", "--watch", "--interval", "100ms", "--auto-replace", "5s"), "at least 6.0 s"),
        (("collection", "drop", "c", "--yes", "--cluster", ""), "--cluster is empty"),
        (("get", "c", "k", "--dir="), "--dir is empty"),
        (("get", "c", "k", "--etcd", ""), "--etcd is empty"),
        (("get", "c", "k", "--json=yes"), "takes no value"),
        (("get", "c", "k", "--dir", path("nowhere")), "kho local up"),
        (("get", "c", "k", "--cluster", "host:port"), "HOST:PORT"),
        (("put", "c", "k", "@" + path("nowhere")), "cannot open the value file"),
        (("put", "c", "k", "v", "--token", "abc"), "128 hex digits"),
        (("get", "c", "%zz", "--escaped"), "two hex digits"),
        (("help", "put", "get"), "'put' has no subcommand 'get'"),
        (("help", "collection", "frob"), "kho collection create"),
        (("ls", "--limit", "1"), "kho ls COLLECTION"),
        (("status", "--etcd", "ftp://foo", "--cluster", "127.0.0.1:1"), "http://HOST:PORT"),
        (("repair", "--watch", "--auto-replace", "1m", "--standby", "foo:"), "address 'foo:'"),
        (("import", "c", "x.bin"), "--format"),
        (("import", "c", "-", "--format", "xml"), "one of deb822"),
        (("import", "c", "-", "--format", "lines", "--key", "id"), "no fields")):
    result = run(KHO, *args, expect=2)
    check(text in result.text, "'%s' is missing: %s" % (text, result))
    check(not result.out, "errors go to stderr only: %s" % result)

say("a mistyped command or option gets a suggestion")
for args, message in (
        (("statsu",), "unknown command 'statsu'; did you mean 'kho status'?"),
        (("delete", "c", "k"), "unknown command 'delete'; did you mean 'kho del'?"),
        (("drain", "a"), "unknown command 'drain'; did you mean 'kho node drain'?"),
        (("node", "darin"), "unknown command 'node darin'; did you mean 'kho node drain'?"),
        (("node", "rebalance"),
         "unknown command 'node rebalance'; did you mean 'kho cluster rebalance'?"),
        (("frobnicate",), "unknown command 'frobnicate'; 'kho help' lists the commands"),
        (("ls", "c", "--limt", "1"), "unknown option '--limt'; did you mean '--limit'?"),
        (("ls", "--clsuter=x"), "unknown option '--clsuter=x'; did you mean '--cluster'?")):
    result = run(KHO, *args, expect=2)
    check(result.err.decode().splitlines()[-1] == "kho: " + message,
          "the error is '%s': %s" % (message, result))
    result = run(KHO, *args, "--json", expect=2)
    check(result.json() == {"code": "EUSAGE", "message": message},
          "the same error as JSON: %s" % result)

say("every help fits in 80 columns, and the help of every command has an example")
overview = run(KHO, "help").out.decode()
check("Exit codes" in overview and "1  no such record or grant" in overview and
      "7  no such collection or node" in overview,
      "help lists the exit codes")
commands = re.findall(r"^  ([a-z-]+(?: [a-z-]+)?)(?:  |$)", overview.split("\nOther:")[0], re.M)
check(len(commands) == 65, "help lists all commands: %s" % commands)
for topic in ["", "collection", "cluster", "node", "cert", "local"] + commands:
    text = run(KHO, "help", *topic.split()).out.decode()
    check(max(map(len, text.splitlines())) <= 80, "the help fits in 80 columns: %s" % text)
    if topic in commands:
        check(text.startswith("Usage: kho " + topic), "the help begins with the usage: %s" % text)
        check("kho " + topic in text.partition("\nExamples:\n")[2].split("\n\n")[0],
              "the help has an example: %s" % text)
check(run(KHO, "help", "help").out == run(KHO, "help").out, "help of help")
check(run(KHO, "version").out.startswith(b"kho "), "version")
check(run(KHO, "version", "--json").json() ==
      {"code": "OK", "version": run(KHO, "version").out.decode().split()[1]}, "version --json")
started = time.monotonic()
result = run(KHO, "get", "c", "k", "--cluster", "127.0.0.1:1", "--deadline", "700ms", expect=3)
check(time.monotonic() - started < 3 and "are they running?" in result.text,
      "an unreachable cluster is reported quickly: %s" % result)

cluster = Cluster("notes")

say("values from an argument, standard input or a file are returned unchanged")
binary = bytes(range(256)) * 5
with open(path("value"), "wb") as file:
    file.write(binary)
cluster.kho("put", "notes", "argument", "xin chào")
cluster.kho("put", "notes", "stdin", "-", stdin=b"line\n\0" + binary)
cluster.kho("put", "notes", "file", "@" + path("value"))
cluster.kho("put", "notes", "empty", "")
cluster.kho("put", "notes", "--", "-dash", "v")
for key, value in ((b"argument", "xin chào".encode()), (b"stdin", b"line\n\0" + binary),
                   (b"file", binary), (b"empty", b"")):
    check(cluster.kho("get", "notes", key.decode()).out == value, "value of %s" % key)
check(cluster.kho("get", "notes", "--", "-dash").out == b"v", "a key with a dash")
text = cluster.kho("get", "notes", "argument", "--json").json()
check(text["value"] == "xin chào" and text["length"] == 9, "get --json: %s" % text)
check(cluster.kho("get", "notes", "file", "--json").json()["value_hex"] == binary.hex(),
      "get --json of bytes")
cluster.kho("put", "notes", "zeros", "-", stdin=bytes(1000))
check(cluster.kho("get", "notes", "zeros", "--json").json()["value_hex"] == "00" * 1000,
      "a value with control bytes is printed as hex")

say("an environment variable or an option selects the cluster")
addresses = cluster.kho("local", "status", "--json").json()["cluster"]
os.environ["KHO_CLUSTER"] = addresses
check(run(KHO, "get", "notes", "argument").out == "xin chào".encode(), "KHO_CLUSTER")
del os.environ["KHO_CLUSTER"]
check(run(KHO, "--cluster", addresses.split(",")[1], "get", "notes", "argument").out ==
      "xin chào".encode(), "one seed is enough")

say("keys of any bytes are printed so that they can be read back")
key = cluster.kho("append", "notes", "an event").out.decode().strip()
check(cluster.kho("get", "notes", key, "--escaped").out == b"an event", "the key of an append")
for raw, printed in ((b"100%", b"100%25"), ("Hà Nội".encode(), "Hà Nội".encode()),
                     (b"a\nb", b"a%0Ab"), (b"\xff a", b"%FF%20a")):
    cluster.kho("put", "notes", printed.decode(), "odd", "--escaped")
    keys = cluster.kho("ls", "notes", "--keys").out.splitlines()
    check(printed in keys, "%s is listed as %s: %s" % (raw, printed, keys))
    check(run(KHO, "--dir", cluster.dir, "get", "notes", os.fsdecode(raw)).out == b"odd",
          "the raw key %s" % raw)

say("a UUID stands for 16 bytes, unless --literal is given or only the text key exists")
check(str(uuid.UUID(key)) == key, "append prints its key as a UUID: %s" % key)
check(cluster.kho("get", "notes", key).out == b"an event", "get accepts the UUID")
escaped = "".join("%%%02X" % byte for byte in uuid.UUID(key).bytes)
check(cluster.kho("get", "notes", escaped, "--escaped").out == b"an event",
      "the key consists of the UUID's 16 bytes")
UUID = "3f2b8c1e-9a47-0d65-b1c0-5e7a92d4f803"
LOOKALIKE = UUID.replace("-", "%2D", 1)
cluster.kho("put", "notes", UUID, "text", "--literal")
check(cluster.kho("get", "notes", UUID).out == b"text", "get finds the text key")
check(cluster.kho("stat", "notes", UUID, "--json").json()["key"] == LOOKALIKE,
      "stat finds the text key")
cluster.kho("put", "notes", UUID, "newer")
check(cluster.kho("get", "notes", UUID, "--literal").out == b"newer", "put replaces the text key")
cluster.kho("get", "notes", UUID, "--escaped", expect=1)
cluster.kho("del", "notes", UUID)
cluster.kho("get", "notes", UUID, "--literal", expect=1)
cluster.kho("put", "notes", UUID, "bytes")
cluster.kho("put", "notes", UUID, "text", "--literal")
for command, *value in (("put", "v"), ("get",), ("stat",), ("del",)):
    check(cluster.kho(command, "notes", UUID, *value, "--json", expect=2).json() ==
          {"code": "EUSAGE",
           "message": "notes/%s names two records; add --literal for the one whose key is this "
                      "text, or --escaped for the one whose key is the 16 bytes" % UUID},
          "%s refuses an ambiguous key" % command)
for args, printed, value in (((UUID, "--escaped"), UUID, b"bytes"),
                             ((UUID.upper(),), UUID, b"bytes"),
                             ((UUID, "--literal"), LOOKALIKE, b"text"),
                             ((LOOKALIKE, "--escaped"), LOOKALIKE, b"text")):
    check(cluster.kho("get", "notes", *args).out == value, "the value of %s" % (args,))
    check(cluster.kho("stat", "notes", *args, "--json").json()["key"] == printed,
          "%s is printed as %s" % (args, printed))
keys = cluster.kho("ls", "notes", "--keys").out.decode().splitlines()
check(UUID in keys and LOOKALIKE in keys, "ls distinguishes the two keys: %s" % keys)
cluster.kho("del", "notes", UUID, "--literal")
cluster.kho("get", "notes", UUID, "--literal", expect=1)
check(cluster.kho("get", "notes", UUID).out == b"bytes", "del --literal deletes only the text key")
check("contradict" in cluster.kho("get", "notes", UUID, "--literal", "--escaped", expect=2).text,
      "--literal and --escaped cannot be combined")

say("a path that is not UTF-8 is escaped in JSON")
saved = cluster.kho("cluster", "map", "--export", path(os.fsdecode(b"\xff.map")), "--json").json()
check(saved["code"] == "OK" and saved["map"].endswith("%FF.map"), "the saved map: %s" % saved)

result = run(KHO, os.fsdecode(b"frobnicate\xff"), "--json", expect=2)
check(result.json()["message"] == "unknown command 'frobnicate%FF'; 'kho help' lists the commands",
      "only the invalid byte of a message is escaped: %s" % result)

say("cluster init rejects an invalid etcd URL first, and says so if only the move to etcd fails")
member = Member("single", "127.0.0.1:%d" % free_ports(1)[0]).start()
init = (KHO, "cluster", "init", member.address, "--map", path("single.map"), "--deadline", "3s")
result = run(*init, "--etcd", "ftp://garbage", expect=2)
check("invalid endpoint" in result.text and not os.path.exists(path("single.map")),
      "no cluster is created: %s" % result)
result = run(*init, "--etcd", "127.0.0.1:1", expect=None)
check(result.code != 0 and "the cluster was created" in result.text and
      "kho cluster set-authority etcd" in result.text, "the next step is named: %s" % result)
member.stop()

say("an unknown name in --lost changes nothing")
before = cluster.kho("cluster", "map", "--json").json()
check(cluster.kho("cluster", "set-authority", "b", "--force", "--lost", "a,typo", "--json",
                  expect=7).json() ==
      {"code": "ENONODE", "message": "--lost: the cluster has no node named 'typo'"},
      "the unknown name is reported")
check(cluster.kho("cluster", "map", "--json").json() == before, "the map is unchanged")

say("exit codes for a missing record, collection or node")
check("no record" in cluster.kho("get", "notes", "nope", expect=1).text,
      "a missing record is reported")
result = cluster.kho("stat", "notes", "argument", "nope", expect=1)
check(b"argument" in result.out and b"nope" in result.err,
      "stat reports the existing and the missing key: %s" % result)
check("'kho ls' lists the collections" in cluster.kho("get", "nope", "k", expect=7).text,
      "the error for a missing collection says how to list the collections")
for args in (("verify", "nope"), ("repair", "nope")):
    result = cluster.kho(*args, expect=7)
    check("nope: the cluster has no such collection" in result.text and not result.out,
          "%s" % result)
check("no node nope" in cluster.kho("node", "set-zone", "nope", "x", expect=7).text,
      "a missing node is reported")
cluster.kho("del", "notes", "argument")
cluster.kho("get", "notes", "argument", expect=1)
cluster.kho("del", "notes", "argument")
cluster.kho("collection", "create", "notes", expect=6)
cluster.kho("collection", "create", "notes", "--if-missing")
cluster.kho("collection", "create", "Not Allowed", expect=2)
cluster.kho("put", "Not Allowed", "k", "v", expect=2)
check("--replicas 4" in cluster.kho("collection", "create", "four", "--replicas", "4",
                                    expect=2).text,
      "more replicas than the map has are rejected")
cluster.kho("put", "notes", "k" * 1025, "v", expect=2)
cluster.kho("put", "notes", "", "v", expect=2)
with open(path("large"), "wb") as file:
    file.write(b"x" * (16 << 20))
cluster.kho("put", "notes", "large", "@" + path("large"))
check(cluster.kho("get", "notes", "large").out == b"x" * (16 << 20), "the largest value")
with open(path("large"), "ab") as file:
    file.write(b"x")
check("16777216" in cluster.kho("put", "notes", "large", "@" + path("large"), expect=2).text,
      "a value above the size limit is rejected")

say("results as JSON")
listed = [line for line in cluster.kho("ls", "notes", "--json").out.splitlines()]
check(len(listed) == len(cluster.kho("ls", "notes", "--keys").out.splitlines()), "ls --json")
check(len(cluster.kho("ls", "notes", "--limit", "3").out.splitlines()) == 3, "ls --limit")
put = cluster.kho("put", "notes", "j", "v", "--json").json()
stat = cluster.kho("stat", "notes", "j", "--json").json()
check(put["outcome"] == "applied" and put["version"] == stat["version"] and
      put["hash"] == stat["hash"], "put and stat agree: %s %s" % (put, stat))
check(cluster.kho("collection", "ls", "--json").json()["collections"][0]["name"] == "notes",
      "collection ls")
for args in (("put", "notes", "j2", "v"), ("get", "notes", "j2"), ("stat", "notes", "j2"),
             ("del", "notes", "j2"), ("append", "notes", "v"), ("ls",), ("collection", "ls"),
             ("collection", "create", "notes", "--if-missing"), STATUS, ("repair",),
             ("verify",), ("cluster", "map"), ("local", "status"),
             ("export", "notes", path("notes.kho"))):
    result = cluster.kho(*args, "--json")
    check(result.json()["code"] == "OK" and "message" not in result.json(),
          "the code is OK, without a message: %s" % result)
check(all(json.loads(line)["code"] == "OK" for line in listed), "each listed record has a code")
for args, exit_code, code in (
        (("get", "notes", "nope"), 1, "ENOTFOUND"),
        (("stat", "notes", "nope"), 1, "ENOTFOUND"),
        (("put", "notes"), 2, "EUSAGE"),
        (("collection", "create", "Not Allowed"), 2, "ECOLLECTIONNAME"),
        (("collection", "create", "notes"), 6, "ECOLLECTIONEXISTS"),
        (("get", "nope", "k"), 7, "ENOCOLLECTION"),
        (("ls", "nope"), 7, "ENOCOLLECTION"),
        (("verify", "nope"), 7, "ENOCOLLECTION"),
        (("node", "set-zone", "nope", "x"), 7, "ENONODE"),
        (("local", "stop", "nope"), 7, "ENONODE"),
        (("local", "status", "--dir", path("nowhere")), 7, "ENOLOCAL")):
    result = cluster.kho(*args, "--json", expect=exit_code)
    check(result.json()["code"] == code and result.json()["message"] in result.err.decode() and
          result.json()["message"], "one object with %s and the message: %s" % (code, result))
verify = cluster.kho("verify", "--json").json()
check(verify["equal"] and verify["collections"][0]["collection"] == "notes", "verify: %s" % verify)
check(cluster.kho("repair", "--json").json()["records_copied"] == 0, "nothing to repair")
status = cluster.kho(*STATUS, "--json").json()
check(len(status["nodes"]) == 3 and all(node["reachable"] for node in status["nodes"]), "status")
check((status["zones"], status["collections"]) == (3, 1),
      "status counts the zones and collections: %s" % status)
lines = cluster.kho(*STATUS, "--details").out.decode().splitlines()
check(max(len(line) for line in lines) <= 80, "status fits in 80 columns: %s" % lines)
second_table = len(lines) - 5  # an empty line, the titles and three nodes
check(lines[second_table] == "" and lines[second_table - 4].split()[:2] == ["NODE", "ADDRESS"],
      "status --details ends with two tables: %s" % lines)
ends = [lines[second_table + 1].index(title) + len(title) for title in
        ("MEMORY", "LOG", "DEAD", "COMPACTED", "SCRUBBED", "SCRUB AGE", "CACHE")]
for line in lines[second_table + 2:]:
    check(line[0] in "abc" and len(line) == ends[-1] and all(line[at - 1] != " " for at in ends),
          "each value is aligned with its column title: %s" % lines)
for args in (STATUS, ("verify",), ("repair",), ("collection", "ls"), ("stat", "notes", "j")):
    lines = cluster.kho(*args).out.decode().splitlines()
    check(len(lines) >= 2 and "\033" not in "".join(lines), "a plain table of %s" % (args,))

say("the cluster map as text and as a file")
text = cluster.kho("cluster", "map").out.decode()
check("map authority a" in text and text.count("up") == 3 and "notes" in text,
      "the map: %s" % text)
report = cluster.kho("cluster", "map", "--json").json()
check([node["name"] for node in report["nodes"]] == ["a", "b", "c"] and
      len(report["partitions"]) == 4096 and all(len(set(row)) == 3 for row in report["partitions"]),
      "the map as JSON names the replicas of each partition")
cluster.kho("cluster", "map", "--export", path("copy"))
check(run(KHO, "cluster", "map", path("copy")).out.decode() == text,
      "the exported map prints the same text")
check("not a kho map" in run(KHO, "cluster", "map", path("value"), expect=6).text,
      "a file that is not a map is rejected")
check("No such file" in run(KHO, "cluster", "map", path("nowhere"), expect=6).text,
      "a missing file is reported")
run(KHO, "cluster", "map", path("copy"), "--export", path("other"), expect=2)

say("dropping a collection needs confirmation, and is permanent")
cluster.kho("collection", "create", "old")
cluster.kho("put", "old", "k", "v")
result = cluster.kho("collection", "drop", "old", expect=2)
check("1 records (including tombstones)" in result.text and "--yes" in result.text,
      "without a terminal, --yes is required: %s" % result)
check(cluster.kho("get", "old", "k").out == b"v", "the unconfirmed drop deleted nothing")
planned = cluster.kho("collection", "drop", "old", "--plan", "--json").json()
check(planned["records"] == 1 and planned["planned"] is True, "a plan: %s" % planned)
check(cluster.kho("get", "old", "k").out == b"v", "--plan changes nothing")
for reply, code in ((b"\n", 2), (b"n\n", 2), (b"y\n", 0)):
    master, terminal = os.openpty()
    process = subprocess.Popen([KHO, "--dir", cluster.dir, "collection", "drop", "old"],
                               stdin=terminal, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    os.write(master, reply)
    text = process.communicate(timeout=30)[0]
    check(process.returncode == code and b"Drop it permanently?" in text,
          "the command asks for confirmation: %s" % text)
    os.close(master)
    os.close(terminal)
check("no such collection" in cluster.kho("get", "old", "k", expect=7).text,
      "the collection no longer exists")
check("nothing to do" in cluster.kho("collection", "drop", "old", "--yes").text,
      "dropping it again does nothing")
cluster.kho("collection", "drop", "old", "--yes", "--if-exists")
cluster.kho("collection", "create", "old")
cluster.kho("get", "old", "k", expect=1)
check(cluster.kho("collection", "drop", "old", "--yes", "--json").json()["records"] == 0,
      "the recreated collection is empty")

say("a collection takes over the name of another")
cluster.kho("collection", "create", "city")
cluster.kho("put", "city", "k", "old")
cluster.kho("collection", "create", "city-2026")
cluster.kho("put", "city-2026", "k", "new")
check("--take-over" in cluster.kho("collection", "rename", "city-2026", "city", expect=6).text,
      "the name is taken")
cluster.kho("collection", "rename", "city-2026", "city", "--take-over")
check(cluster.kho("get", "city", "k").out == b"new", "the name refers to the new collection")
names = [row["name"] for row in cluster.kho("ls", "--json").json()["collections"]]
old = next(name for name in names if name.startswith("city."))
check("city-2026" not in names and cluster.kho("get", old, "k").out == b"old",
      "the old collection is kept under another name")
cluster.kho("collection", "drop", old, "--yes")
check("nothing to do" in cluster.kho("collection", "rename", "city-2026", "city").text,
      "repeating the rename does nothing")
cluster.kho("collection", "rename", "city-2026", "town", expect=7)
check("Bad Name: " in cluster.kho("collection", "rename", "city", "Bad Name", expect=2).text,
      "the error quotes the invalid name")
for option in (("--replicas", "2"), ("--separator", ":")):
    result = cluster.kho("collection", "rename", "city", "town", *option, expect=2)
    check("see 'kho help collection rename'" in result.text,
          "a rename cannot change the placement: %s" % result)
check("OLD NEW" in cluster.kho("collection", "rename", "city", expect=2).text,
      "a rename needs the new name")

say("a closed pipe ends the command silently")
process = subprocess.Popen([KHO, "--dir", cluster.dir, "get", "notes", "large"],
                           stdout=subprocess.PIPE, stderr=subprocess.PIPE)
process.stdout.read(10)
process.stdout.close()
check(process.stderr.read() == b"", "a broken pipe prints no error")
check(process.wait(20) == -signal.SIGPIPE, "SIGPIPE ends the command")
for args in (("help",), ("ls", "notes"), ("get", "notes", "large"),
             ("export", "notes", "-", "--format", "records")):
    with open("/dev/full", "wb") as full:
        result = subprocess.run([KHO, "--dir", cluster.dir, *args], stdout=full,
                                stderr=subprocess.PIPE, timeout=30)
    check(result.returncode == 6 and b"cannot write to standard output" in result.stderr,
          "a write error on standard output is reported: %s" % result)

say("the command works with closed standard descriptors")
for closed in ("<&-", ">&-", "2>&-", "<&- >&- 2>&-"):
    result = run("sh", "-c", '"$0" --dir "$1" put notes closed v ' + closed, KHO, cluster.dir)
    check(not result.text, "nothing is printed: %s" % result)

say("replicas that share a zone are reported")
for name, zones in (("a", 3), ("b", 2), ("c", 1)):
    result = cluster.kho("node", "set-zone", name, "x")
    check(("in %d zone" % zones in result.text) == (zones < 3),
          "a warning appears if fewer than 3 zones remain: %s" % result)
check("1 zone for 3 replicas" in cluster.kho(*STATUS).text, "status reports the shared zone")
check(status["partitions_sharing_zone"] == 0, "no partition shared a zone before: %s" % status)
status = cluster.kho(*STATUS, "--json").json()
check((status["zones"], status["partitions_sharing_zone"]) == (1, status["partitions"]),
      "status --json reports the shared zone")
for name in cluster.names:
    cluster.kho("node", "set-zone", name, name)
check("share a zone" not in cluster.kho(*STATUS).text,
      "the warning disappears when each node has its own zone")
check("another node of the map" in cluster.kho(
    "node", "set-address", "a", "127.0.0.1:%d" % cluster.port("b"), expect=6).text,
      "the address of node b is rejected for node a")
check("b is already in the map" in cluster.kho(
    "node", "replace", "a", "b", "127.0.0.1:%d" % cluster.port("b"), expect=6).text,
      "a member cannot replace another node")


def catches_interrupt(process):
    with open("/proc/%d/status" % process.pid) as file:
        caught = next(line for line in file if line.startswith("SigCgt:"))
    return int(caught.split()[1], 16) >> (signal.SIGINT - 1) & 1


say("an interrupted change explains how to resume it")
stopped = [cluster.pid("b"), cluster.pid("c")]
for pid in stopped:
    os.kill(pid, signal.SIGSTOP)
process = subprocess.Popen([KHO, "--dir", cluster.dir, "node", "reweight", "a", "50"],
                           stdout=subprocess.PIPE, stderr=subprocess.PIPE)
wait_for("the command is running", lambda: catches_interrupt(process))
process.send_signal(signal.SIGINT)
text = process.communicate(timeout=30)[1]
check(b"interrupted: run the command again" in text and process.returncode == -signal.SIGINT,
      "%s" % text)
for pid in stopped:
    os.kill(pid, signal.SIGCONT)
cluster.kho("node", "reweight", "a", "100")
cluster.kho("repair")

say("with one node down calls succeed; with two down they fail quickly as unavailable")
cluster.kill("b")
cluster.kho("put", "notes", "one-down", "v", within=10)
check(cluster.kho("get", "notes", "one-down", within=10).out == b"v",
      "a get succeeds with one node down")
result = cluster.kho(*STATUS, "--details", expect=8)
check(b"Node b is down" in result.out, "status shows the unreachable node: %s" % result)
status = cluster.kho(*STATUS, "--json", expect=8).json()
check(status["code"] == "EUNHEALTHY" and
      [(node["state"], node["code"]) for node in status["nodes"]] ==
      [("up", "OK"), ("unreachable", "EUNAVAILABLE"), ("up", "OK")],
      "status --json shows the unreachable node: %s" % status)
report = cluster.kho("repair", "--json", expect=3).json()
check(report["code"] == "EUNAVAILABLE" and "a replica was unreachable" in report["message"],
      "repair reports the unreachable replica: %s" % report)
check(result.out.count(b"\nb ") == 2 and result.out.count(b"\na ") == 3,
      "b has no row in the table of disk and memory: %s" % result)
cluster.kho("verify", expect=3)
cluster.kho("repair", expect=3)
cluster.kill("c")
cluster.kho("get", "notes", "one-down", expect=3, within=15)
cluster.kho("put", "notes", "two-down", "v", expect=3, within=15)
cluster.start("b", "c")
cluster.kho("repair")
cluster.kho("verify")

say("a write in doubt is resumed with its token")
cluster.kho("collection", "create", "resumed", "--mode", "register")  # here a token writes again
token = None
value = random.randbytes(16 << 20)  # a compressible value would be sent too quickly
stopped = [cluster.pid("b"), cluster.pid("c")]


def queued_bytes(port):
    """Returns the number of bytes for the port that wait in send or receive queues."""
    with open("/proc/net/tcp") as file:
        rows = [line.replace(":", " ").split() for line in file][1:]
    return sum(int(sent, 16) * (int(remote, 16) == port) + int(read, 16) * (int(local, 16) == port)
               for _, _, local, _, remote, _, sent, read, *_ in rows)


port = cluster.port("b")
for _ in range(10):  # retry if the nodes receive the whole value before they are paused
    process = subprocess.Popen(
        [KHO, "--dir", cluster.dir, "put", "resumed", "doubt", "-", "--json", "--deadline", "4s"],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
    process.stdin.write(value)
    process.stdin.close()
    while process.poll() is None and queued_bytes(port) < 100000:
        pass
    for pid in stopped:
        os.kill(pid, signal.SIGSTOP)
    out = process.stdout.read()
    err = process.stderr.read()
    code = process.wait(20)
    for pid in stopped:
        os.kill(pid, signal.SIGCONT)
    check(code in (0, 3, 4),
          "the write is applied, not applied or in doubt, but the exit code is %d: %s"
          % (code, err))
    if code == 4:
        report = json.loads(out)
        check((report["code"], report["outcome"]) == ("EINDOUBT", "in_doubt"),
              "the JSON result says that the write is in doubt: %s" % report)
        token = report["token"]
        check(token.encode() in err, "the token is printed")
        break
check(token is not None, "at least one attempt ended in doubt")
cluster.kho("put", "resumed", "doubt", "-", "--token", token, stdin=value)
check(cluster.kho("get", "resumed", "doubt").out == value, "the resumed write is stored")
cluster.kho("put", "resumed", "doubt", "another", "--token", token, expect=2)

say("only ten failed deletes are printed, each with a working command to resume it")
least, most = 0, 1
# search for a delay that pauses the nodes between the version query and the writes
for _ in range(20):
    delay = (least + most) / 2
    process = subprocess.Popen([KHO, "--dir", cluster.dir, "del", "resumed", "--deadline", "1500ms",
                                *["it's %d" % n for n in range(60000)]], stderr=subprocess.PIPE)
    time.sleep(delay)
    for pid in stopped:
        os.kill(pid, signal.SIGSTOP)
    err = process.communicate(timeout=30)[1].decode()
    for pid in stopped:
        os.kill(pid, signal.SIGCONT)
    # A node that was paused before the command connected to it gets a line of its own.
    node_lines = len(set(re.findall(r"^kho: node ([bc]) \(", err, re.M)))
    check(process.returncode in (0, 3, 4) and err.count("\n") - node_lines <= 11,
          "at most 11 lines report the deletes: %s" % err[:3000])
    if " --token " in err:
        args = next(line for line in err.splitlines() if " --token " in line).split(": kho ")[1]
        cluster.kho(*shlex.split(args))
        break
    least, most = (delay, most + 0.1) if process.returncode == 3 else (max(least - 0.1, 0), delay)
check(" --token " in err, "some deletes ended in doubt: %s" % err[:3000])
done()
