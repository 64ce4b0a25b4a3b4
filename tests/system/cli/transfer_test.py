"""An import reads common files or refuses them, and never loses a record silently. An export keeps
the CSV header, and replaces a file only if it is complete."""

import gzip
import json
import lzma
import os
import resource
import signal
import subprocess

from harness import KHO, Cluster, check, done, path, run, say


def write(name, content):
    with open(path(name), "wb") as file:
        file.write(content)
    return path(name)


def read(name):
    with open(path(name), "rb") as file:
        return file.read()


def records(collection):
    keys = cluster.kho("ls", collection, "--keys").out.decode().split()
    return {key: cluster.kho("get", collection, key).out.decode() for key in keys}


def collections():
    listed = cluster.kho("collection", "ls", "--json").json()["collections"]
    return sorted(one["name"] for one in listed)


def same(got, expected):
    check(got == expected, "expected %r, got %r" % (expected, got))


say("a dry run needs no cluster, shows the first keys, and finds duplicates")
numbers = write("numbers.csv", b"name;id\n" + b"".join(b"x;%03d\n" % n for n in range(12)))
got = run(KHO, "import", "c", numbers, "--key", "id", "--dry-run", "--json").json()
same((got["keys"], got["records"], got["stored"], got["delimiter"], got["header"]),
     (["%03d" % n for n in range(10)], 12, 0, ";", "name;id"))
result = run(KHO, "import", "c", write("twice.csv", b"id,name\na,1\na,2\n"), "--dry-run", expect=6)
same(result.out, b"delimiter ',', key in column 1, header: id,name\nLINE  KEY\n   2  a\n   3  a\n"
     b"dry run: 2 records, 1 repeated, 0 failed; nothing was written\n")
check("twice.csv:3: duplicate key 'a'" in result.text, "the duplicate is named: %s" % result)

for name, content, text in (
        ("joined.csv", b'id,d\na,"5 disk\nb,4 disk"\n', "joined.csv:2: note: in 1 row,"),
        ("both.csv", b"id,d\na,x\nid,d\nb,y\n", "skipped 1 repeated header row"),
        ("reply.json", b'{"id":"r","data":[{"id":1},{"id":2}]}', "the whole file is one record")):
    result = run(KHO, "import", "c", write(name, content), "--dry-run")
    check(text in result.text, "'%s' is missing: %s" % (text, result))
same(run(KHO, "import", "c", write("names.csv", b"name\nAn Le\n"), "--dry-run").out,
     b"one column, header: name\nLINE  KEY\n   2  An Le\n"
     b"dry run: 1 record, 0 repeated, 0 failed; nothing was written\n")

say("a file that is refused says what it appears to be, and creates nothing")
cluster = Cluster(None)
rows = b"id,name\n" + b"".join(b"%d,x\n" % n for n in range(50000))
for name, content, code, text in (
        ("book.xlsx", b"PK\3\4\x14\0", 2, "a spreadsheet"),
        ("rows.csv.xz", lzma.compress(b"id\n1\n"), 2, "compressed with xz"),
        ("page.html", b"<html>\n", 2, "XML or HTML"),
        ("cut.csv.gz", gzip.compress(rows)[:-100], 6, "truncated"),
        ("latin.csv", rows + b"x,Zo\xeb\n", 6, "legacy 8-bit encoding"),
        ("bare.csv", b"1,a\n2,b\n", 2, "--no-header")):
    result = cluster.kho("import", "refused", write(name, content), "--create", expect=code)
    check(text in result.text, "'%s' is missing: %s" % (text, result))
cluster.kho("import", "refused", numbers, "--key", "id", "--create", "--dry-run")
same(collections(), [])

say("only a file that is empty, or says so, may have no records")
cluster.kho("import", "none", write("empty.csv", b""), "--create")
cluster.kho("import", "none", write("empty.json", b"[]"))
result = cluster.kho("import", "none", write("one.csv", b"An,Hue\n"), expect=6)
check("contains no records" in result.text, "the lost row is reported: %s" % result)
cluster.kho("export", "none", path("none.json"))
same(read("none.json"), b"[]\n")

say("compressed UTF-16 from a pipe keeps its header, delimiter and key column across round trips")
text = 'tên;"mã; số"\r"Bình\rAn";001\r'
wide = text.encode("utf-16-be")
result = cluster.kho("import", "people", "-", "--format", "csv", "--key", "mã; số", "--create",
                     stdin=gzip.compress(wide[:9]) + gzip.compress(wide[9:]))
same((result.err, records("people")), (b"", {"001": '"Bình\rAn";001'}))
cluster.kho("collection", "rename", "people", "renamed")
same(cluster.kho("export", "renamed", path("people.csv")).err, b"")
same(read("people.csv").decode(), 'tên;"mã; số"\n"Bình\rAn";001\n')
cluster.kho("import", "again", path("people.csv"), "--key", "2", "--create")
same(records("again"), records("renamed"))
same(cluster.kho("export", "again", "--format", "csv", "--key", "mã; số").out, read("people.csv"))
check("';'" in cluster.kho("export", "again", path("people.tsv"), expect=2).text, "it is not TSV")
result = cluster.kho("import", "again", write("other.csv", b"sep=|\na|b\n001|x\n"))
check("another header" in result.text, "a changed header is reported: %s" % result)
cluster.kho("import", "again", path("other.csv"))
result = cluster.kho("export", "again", "--format", "csv")
same(result.out, b"sep=|\na|b\n001|x\n")
check("different columns" in result.text,
      "the export warns that its header may not fit all records: %s" % result)
same(cluster.kho("export", "again", "--format", "csv", "--header", "c|d").err, b"")
check("not compressed" in cluster.kho("export", "again", path("a.csv.gz"), expect=2).text,
      "no gzip")
cluster.kho("import", "padded", write("padded.csv", b"id, name\n1, Bo\n"), "--key", "name",
            "--create")
same(records("padded"), {"Bo": "1, Bo"})
same(cluster.kho("export", "padded", "--format", "csv").err, b"")
result = cluster.kho("export", "padded", path("padded.json"), expect=6)
check("does not convert values; use --format csv" in result.text,
      "an export of CSV rows as JSON names the right format: %s" % result)

say("a JSON array with a nested key is stored unaltered, and exported as an array or as lines")
element = '{\n  "doc": {"code": "a b"},\n  "n": 1e999, "big": 18446744073709551616\n}'
cluster.kho("import", "docs", write("docs.json.gz", gzip.compress(b"[%s]" % element.encode())),
            "--key", "doc.code", "--create")
same(cluster.kho("get", "docs", "a b").out.decode(), element)
cluster.kho("export", "docs", path("docs.json"), "--key", "doc.code")
same(read("docs.json").decode(), "[\n%s\n]\n" % element)
cluster.kho("export", "docs", path("docs.jsonl"), "--key", "doc.code")
same(read("docs.jsonl"), b'{"doc": {"code": "a b"},"n": 1e999, "big": 18446744073709551616}\n')

say("a truncated stream stores whole records only")
result = cluster.kho("import", "cut", "-", "--format", "csv", "--create", expect=6,
                     stdin=gzip.compress(b"id,name\n1,a\n2,b")[:-8])
same(records("cut"), {"1": "1,a"})

say("an export that leaves out some records, or all, or cannot write, keeps the existing file")
cluster.kho("put", "docs", "odd", "not\nanything")
for suffix, args in (("jsonl", ()), ("jsonl", ("--key", "doc.code")),
                     ("json", ("--key", "doc.code")),
                     ("csv", ()), ("tsv", ()), ("txt", ()), ("deb822", ())):
    cluster.kho("export", "docs", write("good." + suffix, b"yesterday"), *args, expect=6)
    same(read("good." + suffix), b"yesterday")
same(json.loads(read("good.jsonl.part"))["doc"], {"code": "a b"})
check(not os.path.exists(path("good.txt.part")), "an export without records leaves nothing")
cluster.kho("export", "missing", write("good.kho", b"yesterday"), expect=7)


def limit_file_size():
    signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (20, 20))


for args in (("export", "docs"), ("cluster", "map", "--export")):
    result = subprocess.run([KHO, "--dir", cluster.dir, *args, path("good.kho")], check=False,
                            capture_output=True, preexec_fn=limit_file_size)
    same((result.returncode, read("good.kho")), (6, b"yesterday"))
os.symlink(path("good.csv"), path("good.kho.part"))
cluster.kho("export", "docs", path("good.kho"), expect=6)
same(read("good.csv"), b"yesterday")

say("the first CSV import succeeds while the map authority is down")
cluster = Cluster("rows", directory="second")
cluster.kill("a")
result = cluster.kho("import", "rows", write("rows.csv", b"id,name\n1,a\n"), "--deadline", "3s")
check("warning: the records were imported" in result.text,
      "the lost header is reported: %s" % result)
same(records("rows"), {"1": "1,a"})
done()
