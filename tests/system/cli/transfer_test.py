"""An import reads common files or refuses them, and never loses a record silently. An export keeps
the CSV header, and replaces a file only if it is complete."""

import gzip
import json
import lzma
import os
import resource
import signal
import subprocess

import pytest

from harness import KHO, path, run

ROWS = b"id,name\n" + b"".join(b"%d,x\n" % n for n in range(50000))
ELEMENT = '{\n  "doc": {"code": "a b"},\n  "n": 1e999, "big": 18446744073709551616\n}'


def write(name, content):
    with open(path(name), "wb") as file:
        file.write(content)
    return path(name)


def read(name):
    with open(path(name), "rb") as file:
        return file.read()


def records(cluster, collection):
    keys = cluster.kho("ls", collection, "--keys").out.decode().split()
    return {key: cluster.kho("get", collection, key).out.decode() for key in keys}


def collections(cluster):
    listed = cluster.kho("collection", "ls", "--json").json()["collections"]
    return sorted(one["name"] for one in listed)


@pytest.fixture(scope="module")
def cluster(clusters):
    """Each test uses collections of its own."""
    return clusters.local(None)


@pytest.fixture
def numbers():
    return write("numbers.csv", b"name;id\n" + b"".join(b"x;%03d\n" % n for n in range(12)))


def without_contents(parameter):
    """Keeps the contents of a file out of the name of a test."""
    return "content" if isinstance(parameter, bytes) else None


def test_dry_run_needs_no_cluster_shows_the_first_keys_and_finds_duplicates(numbers):
    got = run(KHO, "import", "c", numbers, "--key", "id", "--plan", "--json").json()
    assert (got["keys"], got["records"], got["stored"], got["delimiter"], got["header"]) == (
        ["%03d" % n for n in range(10)], 12, 0, ";", "name;id")
    result = run(KHO, "import", "c", write("twice.csv", b"id,name\na,1\na,2\n"), "--plan", expect=6)
    assert result.out == (
        b"delimiter ',', key in column 1, header: id,name\nLINE  KEY\n   2  a\n   3  a\n"
        b"dry run: 2 records, 1 repeated, 0 failed; nothing was written\n")
    assert "twice.csv:3: duplicate key 'a'" in result.text, "the duplicate is named: %s" % result
    assert run(KHO, "import", "c", write("names.csv", b"name\nAn Le\n"), "--key", "name", "--plan").out == (
        b"one column, header: name\nLINE  KEY\n   2  An Le\n"
        b"dry run: 1 record, 0 repeated, 0 failed; nothing was written\n")


@pytest.mark.parametrize("name, content, text", [
    ("title.csv", b"People,\n,\nid,d\na,x\n", "skipped 2 lines above the header"),
    ("both.csv", b"id,d\na,x\nid,d\nb,y\n", "skipped 1 repeated header row"),
    ("sheet.csv", b"id;d\r\n;\r\na;x\r\n;\r\n;", "skipped 3 rows with only empty fields"),
], ids=without_contents)
def test_dry_run_notes_suspicious_contents(name, content, text):
    result = run(KHO, "import", "c", write(name, content), "--plan")
    assert text in result.text, "'%s' is missing: %s" % (text, result)


def test_dry_run_creates_nothing(cluster, numbers):
    before = collections(cluster)
    cluster.kho("import", "refused", numbers, "--key", "id", "--create", "--plan")
    assert collections(cluster) == before


@pytest.mark.parametrize("name, content, code, text", [
    ("book.xlsx", b"PK\3\4\x14\0", 2, 'save its sheet as "CSV UTF-8"'),
    ("packed.csv", lzma.compress(b"id\n1\n"), 6, "not valid UTF-8"),
    ("page.csv", b"<html>\n<p>\n", 2, "check --delimiter and --format"),
    ("rows.jsonl", b"id,name\n1,x\n", 6, "check the file and --format"),
    ("yaml.json", b"---\n- id: 1\n", 6, "check the file and --format"),
    ("cut.csv.gz", gzip.compress(ROWS)[:-100], 6, "truncated"),
    ("latin.csv", ROWS + b"x,Zo\xeb\n", 6, "latin.csv:50002: byte 0xEB"),
    ("sheet.txt", b"id\tname\n1\ta\n", 2, "give --format csv for a table"),
    ("reply.json", b'{"id":"r","data":[{"id":1},{"id":2}]}', 6, "--format jsonl if the object is the record"),
    ("bare.csv", b"1,a\n2,b\n", 2, "--no-header"),
], ids=without_contents)
def test_refused_file_gets_a_remedy_and_creates_nothing(cluster, name, content, code, text):
    before = collections(cluster)
    result = cluster.kho("import", "refused", write(name, content), "--create", expect=code)
    assert text in result.text, "'%s' is missing: %s" % (text, result)
    assert collections(cluster) == before


def test_only_a_file_that_is_empty_or_says_so_may_have_no_records(cluster):
    cluster.kho("import", "none", write("empty.csv", b""), "--create")
    cluster.kho("import", "none", write("empty.json", b"[]"))
    cluster.kho("import", "none", write("header.csv", b"id,name\n"))
    result = cluster.kho("import", "none", write("one.csv", b"An,Hue\n"), expect=2)
    assert "--no-header" in result.text, "the lost row is reported: %s" % result
    cluster.kho("export", "none", path("none.json"))
    assert read("none.json") == b"[]\n"


def has_only_header_note(result):
    """An export from a secured cluster says where its header comes from."""
    return result.err.startswith(b"kho: note: the header is that of the last import") and result.err.count(b"\n") == 1


def test_compressed_utf16_keeps_its_header_delimiter_and_key_column_across_round_trips(cluster):
    text = 'tên;"mã; số"\r"Bình\rAn";001\r'
    wide = ("\ufeff" + text).encode("utf-16-be")
    packed = write("people.csv.gz", gzip.compress(wide[:9]) + gzip.compress(wide[9:]))
    result = cluster.kho("import", "people", packed, "--key", "mã; số", "--create")
    assert (result.err, records(cluster, "people")) == (b"", {"001": '"Bình\rAn";001'})
    cluster.kho("collection", "rename", "people", "renamed")
    assert has_only_header_note(cluster.kho("export", "renamed", path("people.csv")))
    assert read("people.csv").decode() == '\ufefftên;"mã; số"\n"Bình\rAn";001\n'
    cluster.kho("import", "again", path("people.csv"), "--key", "2", "--header", "--create")
    assert records(cluster, "again") == records(cluster, "renamed")
    assert cluster.kho("export", "again", "--format", "csv", "--key", "mã; số").out == read("people.csv")
    assert "';'" in cluster.kho("export", "again", path("people.tsv"), expect=2).text, "it is not TSV"
    result = cluster.kho("import", "again", write("other.csv", b"sep=|\na|b\n001|x\n"), "--key", "a", "--yes")
    assert "another header" in result.text, "a changed header is reported: %s" % result
    cluster.kho("import", "again", path("other.csv"))
    assert "different columns" in cluster.kho("export", "again", "--format", "csv", expect=2).text
    result = cluster.kho("export", "again", "--format", "csv", "--columns", "c|d")
    assert (result.out.decode(), result.err) == ("\ufeffsep=|\nc|d\n001|x\n", b"")
    assert "not compressed" in cluster.kho("export", "again", path("a.csv.gz"), expect=2).text, "no gzip"


def test_padded_csv_is_stored_unaltered_and_is_not_exported_as_json(cluster):
    cluster.kho("import", "padded", write("padded.csv", b"id, name\n1, Bo\n"), "--key", "name",
                "--create")
    assert records(cluster, "padded") == {"Bo": "1, Bo"}
    assert has_only_header_note(cluster.kho("export", "padded", "--format", "csv"))
    result = cluster.kho("export", "padded", path("padded.json"), expect=6)
    assert "does not convert values; use --format csv" in result.text, \
        "an export of CSV rows as JSON names the right format: %s" % result


def test_json_array_with_a_nested_key_is_stored_unaltered_and_exported_as_array_or_lines(cluster):
    cluster.kho("import", "docs", write("docs.json.gz", gzip.compress(b"[%s]" % ELEMENT.encode())),
                "--key", "doc.code", "--create")
    assert cluster.kho("get", "docs", "a b").out.decode() == ELEMENT
    cluster.kho("export", "docs", path("docs.json"), "--key", "doc.code")
    assert read("docs.json").decode() == "[\n%s\n]\n" % ELEMENT
    cluster.kho("export", "docs", path("docs.jsonl"), "--key", "doc.code")
    assert read("docs.jsonl") == b'{"doc": {"code": "a b"},"n": 1e999, "big": 18446744073709551616}\n'


def test_truncated_stream_stores_whole_records_only(cluster):
    cluster.kho("import", "cut", "-", "--format", "csv", "--create", expect=6,
                stdin="id,name\n1,a\n2,b".encode("utf-16")[:-1])
    assert records(cluster, "cut") == {"1": "1,a"}


def test_export_that_leaves_out_records_keeps_the_existing_file(cluster):
    cluster.kho("collection", "create", "mixed")
    cluster.kho("put", "mixed", "a b", ELEMENT)
    cluster.kho("put", "mixed", "odd", "not\nanything")
    for suffix, args in (("jsonl", ()), ("jsonl", ("--key", "doc.code")),
                         ("json", ("--key", "doc.code")),
                         ("csv", ()), ("tsv", ()), ("txt", ()), ("deb822", ())):
        cluster.kho("export", "mixed", write("good." + suffix, b"yesterday"), *args, "--yes", expect=6)
        assert read("good." + suffix) == b"yesterday"
    assert json.loads(read("good.jsonl.part"))["doc"] == {"code": "a b"}
    assert not os.path.exists(path("good.txt.part")), "an export without records leaves nothing"
    cluster.kho("export", "missing", write("good.kho", b"yesterday"), "--yes", expect=7)


def limit_file_size():
    signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (20, 20))


def test_export_that_cannot_write_keeps_the_existing_file(cluster):
    cluster.kho("collection", "create", "unwritten")
    cluster.kho("put", "unwritten", "a b", ELEMENT)
    write("good.kho", b"yesterday")
    write("good.csv", b"yesterday")
    for args in (("export", "unwritten"), ("cluster", "map", "--out")):
        result = subprocess.run([KHO, "--dir", cluster.dir, *args, path("good.kho"), "--yes"], check=False,
                                capture_output=True, preexec_fn=limit_file_size)
        assert (result.returncode, read("good.kho")) == (6, b"yesterday")
    os.symlink(path("good.csv"), path("good.kho.part"))
    cluster.kho("export", "unwritten", path("good.kho"), "--yes", expect=6)
    assert read("good.csv") == b"yesterday"


def test_first_csv_import_stores_its_rows_while_the_map_authority_is_down(clusters):
    cluster = clusters.local("rows")
    cluster.kill("a")
    result = cluster.kho("import", "rows", write("rows.csv", b"id,name\n1,a\n"), "--deadline", "3s", expect=8)
    assert "header of rows could not be saved" in result.text, "the lost header is reported: %s" % result
    assert records(cluster, "rows") == {"1": "1,a"}


@pytest.mark.quick
@pytest.mark.lengthy
def test_json_values_without_their_keys_survive_an_export_and_an_import(cluster):
    values = {"001": '{"name": "Lan", "province": "HN"}', 'Hà"\\%': '[{"id": 1}]', "plain": '{"id": "plain"}',
              "other": '{"id": 7}', "number": "1e999", "nested": '{"kho_key": "x", "kho_value": 1}'}
    cluster.kho("collection", "create", "documents")
    cluster.admit("documents")
    for key, value in values.items():
        cluster.kho("put", "documents", key, value)
    cluster.kho("put", "documents", "%00%FF", "null", "--escaped")
    for name in "jsonl", "json":
        assert "6 values were written as" in cluster.kho("export", "documents", "documents." + name).text
        cluster.kho("import", name + "-copy", "documents." + name, "--create")
        assert all(cluster.kho("get", name + "-copy", key).out.decode() == values[key] for key in values)
        assert cluster.kho("get", name + "-copy", "%00%FF", "--escaped").out == b"null"
    lines = read("documents.jsonl").decode().splitlines()
    assert '{"kho_key": "001", "kho_value": %s}' % values["001"] in lines and values["plain"] in lines
    assert len(json.loads(read("documents.json"))) == len(lines) == 7
    assert "--format jsonl" in cluster.kho("export", "documents", "documents.csv", expect=6).text
    assert not os.path.exists(path("documents.csv")), "JSON text is not passed off as CSV"
