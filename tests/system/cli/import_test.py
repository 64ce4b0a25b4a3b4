"""Every format survives an import and an export unchanged. A second import stores nothing, invalid
records are reported with their line, and an import that stopped can be run again."""

import json
import os
import signal
import stat
import subprocess
import time
from pathlib import Path

import pytest

from harness import KHO, add_cleanup, path, wait_for

FILES = {
    "control.deb822": (b"Package: a\nDescription: one\n two\n .\n three\n\nPackage: b\nVersion: 1\n",
                       {"a": b"Package: a\nDescription: one\n two\n .\n three",
                        "b": b"Package: b\nVersion: 1"}),
    "rows.csv": (b"id,name\r\n1,\"x\r\ny\"\r\n\"2\",\"say \"\"so\"\"\"\r\n",
                 {"1": b"1,\"x\r\ny\"", "2": b"\"2\",\"say \"\"so\"\"\""}),
    "events.jsonl": (b'{"id": "a", "n": [1, 2]}\n{"id": 7}\n',
                     {"a": b'{"id": "a", "n": [1, 2]}', "7": b'{"id": 7}'}),
    "notes.log": (b"one\n\nthree", {"notes.log:1": b"one", "notes.log:2": b"", "notes.log:3": b"three"}),
}
ODD_RECORDS = {"plain": b"text", "two%0Alines": b"a\n\nb\r\n", "%00%FF%20": bytes(range(256)) * 300,
               "empty": b"", "%0A": b"1 1 ", "k" * 1024: b"\0", "largest": b"\n\0" * (8 << 20)}


def write(name, content):
    with open(path(name), "wb") as file:
        file.write(content)
    return path(name)


def counts(cluster, *args, expect=0, stdin=b"", within=60):
    return cluster.kho("import", *args, "--json", expect=expect, stdin=stdin, within=within).json()


def values(cluster, collection):
    keys = [json.loads(line)["key"] for line in
            cluster.kho("ls", collection, "--json").out.splitlines()]
    return {key: cluster.kho("get", collection, key, "--escaped").out for key in keys}


def split_records(file):
    """Returns the records of a .kho file, each including its header line."""
    found = []
    file = file.partition(b"\n")[2]
    while file:
        header = file.index(b"\n") + 1
        if file.startswith(b"end "):
            break
        key, value, *_ = file[:header].split()
        end = header + int(key) + int(value) + 1
        found.append(file[:end])
        file = file[end:]
    return found


def without_ages(file):
    """Returns the sorted lengths and contents of the records. An import may round their births up."""
    return sorted((record.split()[:2], record.partition(b"\n")[2]) for record in split_records(file))


@pytest.fixture(scope="module")
def cluster(clusters):
    """Each test uses collections of its own."""
    return clusters.local(None)


@pytest.fixture(scope="module")
def backup(cluster):
    """Stores ODD_RECORDS in the collection `whole`, and returns the path of its export."""
    cluster.kho("collection", "create", "whole")
    for key, value in ODD_RECORDS.items():
        cluster.kho("put", "whole", key, "-", "--escaped", stdin=value)
    backup = path("whole.kho")
    assert "7 records" in cluster.kho("export", "whole", backup).text, "all records are exported"
    return backup


@pytest.fixture(scope="module")
def notes(cluster):
    """Stores 5,000 records in the collection `notes`, and returns them in the records format."""
    notes = write("notes.lines", b"".join(b"note %d\n" % n for n in range(5000)))
    counts(cluster, "notes", notes, "--create")
    return cluster.kho("export", "notes", "--format", "records").out


@pytest.fixture
def numbers():
    return write("numbers.log", b"".join(b"%d\n" % n for n in range(1000)))


@pytest.mark.quick
@pytest.mark.parametrize("file", FILES)
def test_format_survives_an_import_and_an_export(cluster, file):
    content, records = FILES[file]
    collection = file.split(".")[1]
    write(file, content)
    result = cluster.kho("import", collection, file, expect=7)
    assert "--create" in result.text, "the error suggests --create: %s" % result
    got = counts(cluster, collection, file, "--create")
    assert (got["records"], got["stored"], got["failed"]) == (len(records), len(records), 0)
    assert values(cluster, collection) == records
    got = counts(cluster, collection, file)
    assert (got["stored"], got["skipped"]) == (0, len(records)), "a second run stores nothing: %s" % got
    out = path("out." + collection)
    cluster.kho("export", collection, out)
    assert not os.path.exists(out + ".part"), "no temporary file is left"
    got = counts(cluster, collection + "2", out, "--create")
    assert got["stored"] == len(records) and got["failed"] == 0, "import of the export: %s" % got
    again = values(cluster, collection + "2")
    if collection == "log":
        assert sorted(again.values()) == sorted(records.values()), "the same lines"
    else:
        assert again == records, "the same records: %s" % again
    piped = cluster.kho("export", collection, "--format",
                        {"log": "lines"}.get(collection, collection))
    separator = b"\n\n" if collection == "deb822" else b"\n"
    assert sorted(piped.out.split(separator)) == sorted(Path(out).read_bytes().split(separator)), \
        "standard output gets the same records, in any order"
    assert collection != "csv" or piped.out.splitlines()[0] == Path(out).read_bytes().splitlines()[0], "the header is first"


@pytest.mark.quick
@pytest.mark.lengthy
def test_records_format_preserves_any_key_and_any_value(cluster, backup):
    second = path("second.kho")
    got = counts(cluster, "restored", backup, "--create")
    assert (got["stored"], got["failed"]) == (7, 0), "all records are imported: %s" % got
    cluster.kho("export", "restored", second)
    written = Path(backup).read_bytes()
    assert without_ages(written) == without_ages(Path(second).read_bytes()), \
        "the second export has the same records, in any order"
    for key, value in ODD_RECORDS.items():
        assert cluster.kho("get", "restored", key, "--escaped").out == value, "the value of " + key[:20]
    piped = cluster.kho("export", "whole", "--format", "records").out
    got = counts(cluster, "piped", "-", "--format", "records", "--create", stdin=piped)
    assert sorted(split_records(piped)) == sorted(split_records(written)) and got["stored"] == 7, \
        "through pipes: %s" % got
    for args in (("import", "piped", backup), ("export", "piped", second)):
        assert "--key" in cluster.kho(*args, "--key", "id", expect=2).text, "the records format rejects --key"


@pytest.mark.quick
def test_export_writes_directly_to_a_fifo(cluster, backup):
    written = Path(backup).read_bytes()
    pipe = path("pipe.kho")
    os.mkfifo(pipe)
    with open(path("read"), "wb") as into:
        reader = subprocess.Popen(["cat", pipe], stdout=into)
    add_cleanup(reader.kill)
    cluster.kho("export", "whole", pipe)
    reader.wait(timeout=30)
    assert Path(path("read")).read_bytes() == written, "an export writes directly to a FIFO"
    assert stat.S_ISFIFO(os.stat(pipe).st_mode), "the FIFO is not replaced"


@pytest.mark.quick
def test_export_follows_links_and_preserves_permissions(cluster, backup):
    written = Path(backup).read_bytes()
    second = write("second.kho", b"an earlier export")
    os.chmod(second, 0o600)
    os.symlink(second, path("link.kho"))
    cluster.kho("export", "whole", path("link.kho"), "--yes")
    assert os.path.islink(path("link.kho")) and Path(second).read_bytes() == written, "a link is followed"
    assert stat.S_IMODE(os.stat(second).st_mode) == 0o600, "the permissions are preserved"
    os.symlink(path("new.kho"), path("early.kho"))
    cluster.kho("export", "whole", path("early.kho"))
    assert Path(path("new.kho")).read_bytes() == written, "a dangling link is followed"


@pytest.mark.quick
@pytest.mark.parametrize("name", ["flipped", "cut", "between"])
def test_corrupt_or_truncated_records_file_is_imported_up_to_the_damage_only_on_request(cluster, notes, name):
    start = notes.index(b"\n") + 1
    at = start + len(b"".join(split_records(notes)[:2501])) - 2
    flipped = notes[:at] + bytes([notes[at] ^ 1]) + notes[at + 1:]
    between = notes[:start + len(b"".join(split_records(notes)[:2500]))]
    content = {"flipped": flipped, "cut": notes[:at], "between": between}[name]
    file = write(name + ".kho", content)
    assert counts(cluster, name, file, "--create", expect=6)["stored"] == 0
    for source, stdin in ((file, b""), ("-", content)):
        collection = name + ("-piped" if stdin else "")
        result = cluster.kho("import", collection, source, "--format", "records", "--create",
                             "--accept-malformed", "--json", stdin=stdin, expect=6)
        got = result.json()
        assert source + ":" in result.text and "damaged or truncated here" in result.text, \
            "the error is reported: %s" % result
        assert (got["stored"], got["failed"]) == (2500, 1), "stored: %s" % got
        stored = cluster.kho("export", collection, "--format", "lines").out.count(b"\n")
        assert stored == 2500, "2500 records are stored, got %d" % stored


@pytest.mark.quick
def test_export_uses_disk_order_and_works_with_little_memory(cluster, notes):
    little = split_records(cluster.kho("export", "notes", "--format", "records", "--memory", "64K").out)
    assert len(little) == 5000 and sorted(little) == sorted(split_records(notes)), "the same records"
    sizes = [int(line.split()[0]) for line in cluster.kho("ls", "notes").out.splitlines()]
    assert [int(record.split()[1]) for record in split_records(notes)] != sizes, "disk order differs from that of ls"
    assert "--memory" in cluster.kho("export", "notes", path("notes.kho"), "--memory", "much", expect=2).text, \
        "an invalid --memory is reported"


@pytest.mark.quick
def test_csv_has_an_optional_header_and_any_key_column(cluster):
    counts(cluster, "columns", write("rows.csv", FILES["rows.csv"][0]), "--create")
    header = cluster.kho("export", "columns", "--format", "csv", "--columns", "id,name").out
    assert header.startswith(b"id,name\n"), "--columns"
    bare = cluster.kho("export", "columns", "--format", "csv", "--no-header").out
    got = counts(cluster, "csv3", "-", "--format", "csv", "--no-header", "--delimiter", ",", "--create", "--key", "2",
                 stdin=bare)
    assert got["stored"] == 2 and "say \"so\"" in values(cluster, "csv3"), "--no-header --key 2: %s" % got
    result = cluster.kho("import", "csv3", "-", "--format", "csv", "--key", "nope", stdin=header,
                         expect=2)
    assert "no column" in result.text, "an unknown column: %s" % result


@pytest.mark.quick
def test_last_record_of_a_key_wins_in_a_file_a_stream_and_a_second_run(cluster):
    lines = b"".join(b'{"id":"k%d","n":%d}\n' % (n % 7, n) for n in range(5000))
    want = {"k%d" % k: b'{"id":"k%d","n":%d}' % (k, max(n for n in range(5000) if n % 7 == k))
            for k in range(7)}
    double = write("double.jsonl", lines)
    got = counts(cluster, "double", double, "--create", expect=6)
    assert (got["stored"], got["repeated"]) == (7, 4993), "a file: %s" % got
    assert values(cluster, "double") == want, "each key has its last value"
    got = counts(cluster, "double", double, "--accept-duplicates")
    assert (got["stored"], got["skipped"], got["repeated"]) == (0, 7, 4993), \
        "a second run stores nothing: %s" % got
    got = counts(cluster, "stream", "-", "--format", "jsonl", "--create", stdin=lines,
                 expect=6)
    assert got["repeated"] == 4993 and values(cluster, "stream") == want, "a stream: %s" % got


def test_template_composes_the_keys_of_an_import_and_an_export(cluster):
    key = "--key", "{citizen}/tax/{year}"
    taxes = write("taxes.csv", b"year,citizen\n2025,7\n2026,7\n")
    counts(cluster, "taxes", taxes, "--create", *key)
    assert values(cluster, "taxes") == {"7/tax/2025": b"2025,7", "7/tax/2026": b"2026,7"}
    assert cluster.kho("export", "taxes", path("again.csv"), *key, "--json").json()["other_keys"] == 0
    assert cluster.kho("export", "taxes", path("remembered.csv"), "--json").json()["other_keys"] == 0
    assert "names in braces" in cluster.kho("import", "taxes", taxes, "--key", "{year", expect=2).text


def test_existing_records_after_many_new_ones_are_skipped_or_stop_the_import(cluster):
    counts(cluster, "late", write("old.jsonl", b'{"id":29998}\n{"id":29999,"old":1}\n'), "--create")
    late = write("late.jsonl", b"".join(b'{"id":%d}\n' % n for n in range(30000)))
    got = counts(cluster, "late", late, expect=2)
    assert (got["stored"], got["skipped"], got["failed"]) == (29998, 1, 1)
    assert cluster.kho("get", "late", "29999").out == b'{"id":29999,"old":1}'


@pytest.mark.quick
def test_invalid_records_are_reported_with_their_line_and_the_others_are_stored_only_on_request(cluster):
    bad = write("bad.jsonl", b'{"id":1}\nnonsense\n{"id":2}\n{"no":3}\n{"id":"' + b"x" * 1025 + b'"}\n')
    result = cluster.kho("import", "bad", bad, "--create", expect=6)
    for text in (bad + ":2: ", "invalid JSON", bad + ":4: ", 'no member "id"', bad + ":5: ", "1024"):
        assert text in result.text, "'%s' is missing: %s" % (text, result)
    got = counts(cluster, "bad", bad, "--create", "--accept-malformed", expect=6)
    assert (got["stored"], got["failed"]) == (2, 3), "bad records: %s" % got
    many = write("many.jsonl", b"nonsense\n" * 1000)
    result = cluster.kho("import", "bad", many, expect=6)
    assert result.err.count(b"\n") < 20 and "counted but not listed" in result.text, \
        "the number of printed errors is limited"
    cluster.kho("import", "bad", path("nowhere.csv"), expect=6)


@pytest.mark.quick
def test_value_that_the_format_cannot_represent_is_skipped_and_reported(cluster):
    counts(cluster, "unfit", write("fit.jsonl", b'{"id":1}\n{"id":2}\n'), "--create")
    cluster.kho("put", "unfit", "odd", "two\nlines")
    result = cluster.kho("export", "unfit", path("odd.jsonl"), expect=6)
    assert "unfit/odd" in result.text and "1 record was omitted" in result.text, \
        "the skipped record is reported: %s" % result
    assert Path(path("odd.jsonl.part")).read_bytes().count(b"\n") == 2, "the other records are exported"
    cluster.kho("put", "unfit", "renamed", '{"id":"other"}')
    assert "another key" in cluster.kho("export", "unfit", path("odd.jsonl"), "--key", "id", expect=6).text, \
        "a value that contains a different key is reported"


@pytest.mark.quick
def test_one_file_holds_values_from_0_bytes_to_16_mib(cluster):
    sizes = [0, 1, 1000, 100000, 3 << 20, 16 << 20]
    blob = write("blobs.log",
                 b"\n".join(bytes([97 + n]) * size for n, size in enumerate(sizes)) + b"\n")
    got = counts(cluster, "blobs", blob, "--create")
    assert got["stored"] == len(sizes), "large values: %s" % got
    cluster.kho("export", "blobs", path("blobs.out.txt"))
    assert sorted(map(len, Path(path("blobs.out.txt")).read_bytes().split(b"\n")[:-1])) == sizes, \
        "all lengths are preserved"
    over = write("over.log", b"a\n" + b"x" * ((16 << 20) + 1) + b"\nb\n")
    result = cluster.kho("import", "blobs", over, expect=6)
    assert over + ":2: " in result.text and "16777216" in result.text, \
        "an oversized record is reported: %s" % result


def test_rate_option_sets_the_rate(cluster, numbers):
    started = time.monotonic()
    counts(cluster, "numbers", numbers, "--create", "--rate", "500")
    assert time.monotonic() - started > 1.5, "1,000 records at 500 per second take about 2 s"


@pytest.mark.quick
def test_records_from_a_slow_pipe_are_stored_as_they_arrive(cluster):
    importing = cluster.kho_background("import", "slow", "-", "--format", "lines", "--create", "--json")
    importing.process.stdin.write(b"first\nsec")
    importing.process.stdin.flush()
    wait_for("the first line is stored while the pipe is still open",
             lambda: cluster.kho("get", "slow", "--", "-:1", expect=None).out == b"first")
    assert importing.wait(stdin=b"ond").json()["stored"] == 2
    assert cluster.kho("get", "slow", "--", "-:2").out == b"second", \
        "a line that arrives in two parts is stored whole"


@pytest.mark.quick
def test_progress_is_shown_only_on_a_terminal(cluster, numbers):
    terminal, device = os.openpty()
    add_cleanup(lambda: os.close(terminal))
    process = subprocess.Popen(
        [KHO, "--dir", cluster.dir, "import", "limited", numbers, "--create", "--rate", "500"],
        stdin=device, stdout=device, stderr=device, env=dict(os.environ, TERM="xterm"))
    add_cleanup(process.kill)
    os.close(device)
    shown = b""
    while True:
        try:
            chunk = os.read(terminal, 4096)
        except OSError:
            break
        if not chunk:
            break
        shown += chunk
    assert process.wait() == 0
    assert b"records" in shown and b"/s" in shown and b"\r" in shown and b"left" in shown, \
        "progress: %s" % shown
    assert cluster.kho("import", "limited", numbers, "--no-compare").err == b"", "no progress is written to a pipe"


@pytest.mark.quick
def test_interrupted_import_reports_its_progress(cluster, numbers):
    process = subprocess.Popen([KHO, "--dir", cluster.dir, "import", "interrupted", numbers, "--create",
                                "--rate", "20", "--json"], stdout=subprocess.PIPE,
                               stderr=subprocess.PIPE)
    while cluster.kho("get", "interrupted", numbers + ":1", expect=None).code != 0:
        assert process.poll() is None, "the command is running"
    process.send_signal(signal.SIGINT)
    out, err = process.communicate(timeout=30)
    assert process.returncode == 6 and b"interrupted; run the import again" in err, \
        "the error is reported: %s" % err
    assert 0 < json.loads(out)["stored"] < 1000, "some but not all records were stored: %s" % out


def test_import_stops_if_the_cluster_is_unavailable_and_can_be_resumed(clusters):
    cluster = clusters.local(None)
    write("many.log", b"".join(b"record %d\n" % n for n in range(20000)))
    cluster.kho("collection", "create", "stopped")
    importing = cluster.kho_background("import", "stopped", "many.log", "--rate", "500", "--json",
                                       "--deadline", "4s")
    wait_for("the first record is stored", lambda: cluster.kho(
        "get", "stopped", "many.log:1", expect=None).code == 0)
    cluster.kill("b", "c")
    result = importing.wait(expect=None)
    assert result.code in (3, 4) and b"run it again" in result.err, "the import stops: %s" % result
    stored = result.json()["stored"]
    assert 0 < stored < 20000, "some were stored: %d" % stored
    cluster.start("b", "c")
    got = counts(cluster, "stopped", "many.log")
    assert got["skipped"] >= stored and got["skipped"] + got["stored"] == 20000, \
        "the second run stores the rest: %s" % got
    assert cluster.kho("export", "stopped", "--format", "lines").out.count(b"\n") == 20000, \
        "all records are stored"
