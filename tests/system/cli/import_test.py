"""Every format survives an import and an export unchanged. A second import stores nothing, invalid
records are reported with their line, and an import that stopped can be run again."""

import json
import os
import pty
import signal
import stat
import subprocess
import time

from harness import KHO, Cluster, check, done, path, say, wait_for


def write(name, content):
    with open(path(name), "wb") as file:
        file.write(content)
    return path(name)


def counts(*args, expect=0, stdin=b"", within=60):
    return cluster.kho("import", *args, "--json", expect=expect, stdin=stdin, within=within).json()


def values(collection):
    keys = [json.loads(line)["key"] for line in
            cluster.kho("ls", collection, "--json").out.splitlines()]
    return {key: cluster.kho("get", collection, key, "--escaped").out for key in keys}


def split_records(file):
    """Returns the records of a .kho file, each including its header line."""
    found = []
    while file:
        header = file.index(b"\n") + 1
        if file.startswith(b"end "):
            break
        key, value, _ = file[:header].split()
        end = header + int(key) + int(value) + 1
        found.append(file[:end])
        file = file[end:]
    return found


cluster = Cluster(None)

FILES = {
    "control.deb822": (b"Package: a\nDescription: one\n two\n .\n three\n\nPackage: b\nVersion: 1\n",
                       {"a": b"Package: a\nDescription: one\n two\n .\n three",
                        "b": b"Package: b\nVersion: 1"}),
    "rows.csv": (b"id,name\r\n1,\"x\r\ny\"\r\n\"2\",\"say \"\"so\"\"\"\r\n",
                 {"1": b"1,\"x\r\ny\"", "2": b"\"2\",\"say \"\"so\"\"\""}),
    "events.jsonl": (b'{"id": "a", "n": [1, 2]}\n{"id": 7}\n',
                     {"a": b'{"id": "a", "n": [1, 2]}', "7": b'{"id": 7}'}),
    "notes.txt": (b"one\n\nthree", {path("notes.txt") + ":1": b"one",
                                    path("notes.txt") + ":2": b"",
                                    path("notes.txt") + ":3": b"three"}),
}
for name, (content, records) in FILES.items():
    say("import and export of %s" % name)
    file, collection = write(name, content), name.split(".")[1]
    result = cluster.kho("import", collection, file, expect=7)
    check("--create" in result.text, "the error suggests --create: %s" % result)
    got = counts(collection, file, "--create")
    check((got["records"], got["stored"], got["failed"]) == (len(records), len(records), 0),
          "%s: %s" % (name, got))
    check(values(collection) == records, "%s is stored as %s" % (name, values(collection)))
    got = counts(collection, file)
    check((got["stored"], got["skipped"]) == (0, len(records)),
          "a second run stores nothing: %s" % got)
    out = path("out." + collection)
    cluster.kho("export", collection, out)
    check(not os.path.exists(out + ".part"), "no temporary file is left")
    got = counts(collection + "2", out, "--create")
    check(got["stored"] == len(records) and got["failed"] == 0, "import of the export: %s" % got)
    again = values(collection + "2")
    if collection == "txt":
        check(sorted(again.values()) == sorted(records.values()), "the same lines")
    else:
        check(again == records, "the same records: %s" % again)
    piped = cluster.kho("export", collection, "--format",
                        {"txt": "lines"}.get(collection, collection))
    with open(out, "rb") as file:
        check(piped.out == file.read(), "standard output gets the same bytes")

say("the records format preserves any key and any value")
WHOLE = {"plain": b"text", "two%0Alines": b"a\n\nb\r\n", "%00%FF%20": bytes(range(256)) * 300,
         "empty": b"", "%0A": b"1 1 ", "k" * 1024: b"\0", "largest": b"\n\0" * (8 << 20)}
cluster.kho("collection", "create", "whole")
for key, value in WHOLE.items():
    cluster.kho("put", "whole", key, "-", "--escaped", stdin=value)
backup, second = path("whole.kho"), path("second.kho")
check("7 records" in cluster.kho("export", "whole", backup).text, "all records are exported")
got = counts("restored", backup, "--create")
check((got["stored"], got["failed"]) == (7, 0), "all records are imported: %s" % got)
cluster.kho("export", "restored", second)
written = open(backup, "rb").read()
check(sorted(split_records(written)) == sorted(split_records(open(second, "rb").read())),
      "the second export has the same records, in any order")
for key, value in WHOLE.items():
    check(cluster.kho("get", "restored", key, "--escaped").out == value, "the value of " + key[:20])
piped = cluster.kho("export", "whole", "--format", "records").out
got = counts("piped", "-", "--format", "records", "--create", stdin=piped)
check(piped == written and got["stored"] == 7, "through pipes: %s" % got)
pipe = path("pipe.kho")
os.mkfifo(pipe)
with open(path("read"), "wb") as into:
    reader = subprocess.Popen(["cat", pipe], stdout=into)
cluster.kho("export", "whole", pipe)
reader.wait(timeout=30)
check(open(path("read"), "rb").read() == written, "an export writes directly to a FIFO")
check(stat.S_ISFIFO(os.stat(pipe).st_mode), "the FIFO is not replaced")
os.chmod(second, 0o600)
os.symlink(second, path("link.kho"))
cluster.kho("export", "whole", path("link.kho"))
check(os.path.islink(path("link.kho")) and open(second, "rb").read() == written,
      "a link is followed")
check(stat.S_IMODE(os.stat(second).st_mode) == 0o600, "the permissions are preserved")
os.symlink(path("new.kho"), path("early.kho"))
cluster.kho("export", "whole", path("early.kho"))
check(open(path("new.kho"), "rb").read() == written, "a dangling link is followed")
for args in (("import", "piped", backup), ("export", "piped", second)):
    check("--key" in cluster.kho(*args, "--key", "id", expect=2).text,
          "the records format rejects --key")

say("a corrupt or truncated records file is imported only up to the damage")
notes = write("notes.lines", b"".join(b"note %d\n" % n for n in range(5000)))
counts("notes", notes, "--create")
whole = cluster.kho("export", "notes", "--format", "records").out
at = len(b"".join(split_records(whole)[:2501])) - 2
flipped = whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1:]
between = whole[:len(b"".join(split_records(whole)[:2500]))]
for name, content in (("flipped", flipped), ("cut", whole[:at]), ("between", between)):
    file = write(name + ".kho", content)
    for source, stdin in ((file, b""), ("-", content)):
        collection = name + ("-piped" if stdin else "")
        result = cluster.kho("import", collection, source, "--format", "records", "--create",
                             "--json", stdin=stdin, expect=6)
        got = result.json()
        check(source + ":" in result.text and "damaged or truncated here" in result.text,
              "the error is reported: %s" % result)
        check((got["stored"], got["failed"]) == (2500, 1), "stored: %s" % got)
        stored = cluster.kho("export", collection, "--format", "lines").out.count(b"\n")
        check(stored == 2500, "2500 records are stored, got %d" % stored)

say("an export uses disk order, also with little memory, or listing order with --ordered")
ordered = split_records(cluster.kho("export", "notes", "--format", "records", "--ordered").out)
little = split_records(cluster.kho("export", "notes", "--format", "records", "--memory", "64K").out)
check(sorted(ordered) == sorted(little) == sorted(split_records(whole)), "the same records")
check(len(ordered) == 5000 and ordered != split_records(whole),
      "disk order differs from listing order")
sizes = [int(line.split()[0]) for line in cluster.kho("ls", "notes").out.splitlines()]
check([int(record.split()[1]) for record in ordered] == sizes, "--ordered uses the order of ls")
check("--memory" in cluster.kho("export", "notes", backup, "--memory", "much", expect=2).text,
      "an invalid --memory is reported")

say("CSV with a header, without a header, and with another key column")
header = cluster.kho("export", "csv", "--format", "csv", "--header", "id,name").out
check(header.startswith(b"id,name\n"), "--header")
bare = cluster.kho("export", "csv", "--format", "csv", "--no-header").out
got = counts("csv3", "-", "--format", "csv", "--no-header", "--create", "--key", "2", stdin=bare)
check(got["stored"] == 2 and "say \"so\"" in values("csv3"), "--no-header --key 2: %s" % got)
result = cluster.kho("import", "csv3", "-", "--format", "csv", "--key", "nope", stdin=header,
                     expect=2)
check("no column" in result.text, "an unknown column: %s" % result)

say("the last record of a key wins, in a file, in a stream and in a second run")
lines = b"".join(b'{"id":"k%d","n":%d}\n' % (n % 7, n) for n in range(5000))
want = {"k%d" % k: b'{"id":"k%d","n":%d}' % (k, max(n for n in range(5000) if n % 7 == k))
        for k in range(7)}
double = write("double.jsonl", lines)
got = counts("double", double, "--create", expect=6)
check((got["stored"], got["repeated"]) == (7, 4993), "a file: %s" % got)
check(values("double") == want, "each key has its last value")
got = counts("double", double, "--allow-duplicates")
check((got["stored"], got["skipped"], got["repeated"]) == (0, 7, 4993),
      "a second run stores nothing: %s" % got)
got = counts("stream", "-", "--format", "jsonl", "--create", "--batch", "10", stdin=lines,
             expect=6)
check(got["repeated"] == 4993 and values("stream") == want, "a stream: %s" % got)

say("invalid records are reported with file and line, and the others are stored")
bad = write("bad.jsonl", b'{"id":1}\nnonsense\n{"id":2}\n{"no":3}\n{"id":"' + b"x" * 1025 + b'"}\n')
result = cluster.kho("import", "bad", bad, "--create", expect=6)
for text in (bad + ":2: ", "invalid JSON", bad + ":4: ", 'no member "id"', bad + ":5: ", "1024"):
    check(text in result.text, "'%s' is missing: %s" % (text, result))
got = counts("bad", bad, expect=6)
check((got["skipped"], got["failed"]) == (2, 3), "bad records: %s" % got)
many = write("many.jsonl", b"nonsense\n" * 1000)
result = cluster.kho("import", "bad", many, expect=6)
check(result.err.count(b"\n") < 20 and "counted but not listed" in result.text,
      "the number of printed errors is limited")
cluster.kho("import", "bad", path("nowhere.csv"), expect=6)

say("a value that the format cannot represent is skipped and reported")
cluster.kho("put", "bad", "odd", "two\nlines")
result = cluster.kho("export", "bad", path("odd.jsonl"), expect=6)
check("bad/odd" in result.text and "1 record was omitted" in result.text,
      "the skipped record is reported: %s" % result)
check(open(path("odd.jsonl.part"), "rb").read().count(b"\n") == 2, "the other records are exported")
cluster.kho("put", "bad", "renamed", '{"id":"other"}')
check("another key" in cluster.kho("export", "bad", path("odd.jsonl"), expect=6).text,
      "a value that contains a different key is reported")

say("values from 0 bytes to 16 MiB in one file")
sizes = [0, 1, 1000, 100000, 3 << 20, 16 << 20]
blob = write("blobs.txt",
             b"\n".join(bytes([97 + n]) * size for n, size in enumerate(sizes)) + b"\n")
got = counts("blobs", blob, "--create")
check(got["stored"] == len(sizes), "large values: %s" % got)
cluster.kho("export", "blobs", path("blobs.out.txt"))
check(sorted(map(len, open(path("blobs.out.txt"), "rb").read().split(b"\n")[:-1])) == sizes,
      "all lengths are preserved")
over = write("over.txt", b"a\n" + b"x" * ((16 << 20) + 1) + b"\nb\n")
result = cluster.kho("import", "blobs", over, expect=6)
check(over + ":2: " in result.text and "16777216" in result.text,
      "an oversized record is reported: %s" % result)

say("--rate limits the rate")
numbers = write("numbers.txt", b"".join(b"%d\n" % n for n in range(1000)))
started = time.monotonic()
counts("numbers", numbers, "--create", "--rate", "500")
check(1.5 < time.monotonic() - started < 6, "1,000 records at 500 per second take about 2 s")

say("records from a slow pipe are stored as they arrive")
process = subprocess.Popen([KHO, "--dir", cluster.dir, "import", "slow", "-", "--format", "lines",
                            "--create", "--json"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
process.stdin.write(b"first\nsec")
process.stdin.flush()
end = time.monotonic() + 20
while cluster.kho("get", "slow", "--", "-:1", expect=None).out != b"first":
    check(time.monotonic() < end, "the first line is stored while the pipe is still open")
process.stdin.write(b"ond")
process.stdin.close()
check(json.loads(process.stdout.read())["stored"] == 2 and process.wait(20) == 0, "both lines")
check(cluster.kho("get", "slow", "--", "-:2").out == b"second",
      "a line that arrives in two parts is stored whole")

say("progress is shown only on a terminal")
shown = b""
process_id, terminal = pty.fork()
if process_id == 0:
    os.environ["TERM"] = "xterm"
    os.execv(KHO,
             [KHO, "--dir", cluster.dir, "import", "limited", numbers, "--create", "--rate", "500"])
while True:
    try:
        chunk = os.read(terminal, 4096)
    except OSError:
        break
    if not chunk:
        break
    shown += chunk
check(os.waitpid(process_id, 0)[1] == 0, "the import on a terminal")
check(b"records" in shown and b"/s" in shown and b"\r" in shown and b"left" in shown,
      "progress: %s" % shown)
check(cluster.kho("import", "limited", numbers, "--all").err == b"",
      "no progress is written to a pipe")

say("an interrupted import reports its progress")
process = subprocess.Popen([KHO, "--dir", cluster.dir, "import", "interrupted", numbers, "--create",
                            "--rate", "100", "--json"], stdout=subprocess.PIPE,
                           stderr=subprocess.PIPE)
while cluster.kho("get", "interrupted", numbers + ":1", expect=None).code != 0:
    check(process.poll() is None, "the command is running")
process.send_signal(signal.SIGINT)
out, err = process.communicate(timeout=30)
check(process.returncode == 6 and b"interrupted; run the import again" in err,
      "the error is reported: %s" % err)
check(0 < json.loads(out)["stored"] < 1000, "some but not all records were stored: %s" % out)

say("an import stops if the cluster is unavailable, and can be resumed later")
write("many.txt", b"".join(b"record %d\n" % n for n in range(20000)))
cluster.kho("collection", "create", "stopped")
importing = cluster.kho_background("import", "stopped", "many.txt", "--rate", "8000", "--json",
                                   "--deadline", "4s")
wait_for("the first record is stored", lambda: cluster.kho(
    "get", "stopped", "many.txt:1", expect=None).code == 0)
cluster.kill("b", "c")
result = importing.wait(expect=None)
check(result.code in (3, 4) and b"run it again" in result.err, "the import stops: %s" % result)
stored = result.json()["stored"]
check(0 < stored < 20000, "some were stored: %d" % stored)
cluster.start("b", "c")
got = counts("stopped", "many.txt")
check(got["skipped"] >= stored and got["skipped"] + got["stored"] == 20000,
      "the second run stores the rest: %s" % got)
check(cluster.kho("export", "stopped", "--format", "lines").out.count(b"\n") == 20000,
      "all records are stored")
done()
