"""A file from a spreadsheet gives the records of the clean file, or is refused. A CSV export is safe to open in
a spreadsheet, and an import of it gives the same records."""

import csv
import gzip
import io
import json
import re
from pathlib import Path

import pytest

from harness import KHO, path, run

USAGE, FAILED = 2, 6
MARK = "'\u2060"
HEADER, AN, BINH = "id,name,province", "001090012345,Nguyễn Văn An,Hà Nội", "001199054321,Trần Thị Bình,Huế"
PEOPLE = {row[:12]: row for row in (AN, BINH)}


@pytest.fixture(scope="module")
def cluster(clusters):
    """Each test uses collections of its own."""
    return clusters.local(None, service=False)


def write(content, name="in.csv"):
    Path(path(name)).write_bytes(content if isinstance(content, bytes) else content.encode())
    return name


def sheet(*rows):
    return write("".join(row + "\r\n" for row in rows))


def values(cluster, collection):
    changes = map(json.loads, cluster.kho("feed", collection).out.splitlines())
    return {change["key"]: change["value"] for change in changes if "value" in change}


def export(cluster, collection, *options, expect=0):
    return cluster.kho("export", collection, "-", "--format", "csv", *options, expect=expect)


# --- Imports -----------------------------------------------------------------------------------------

def test_a_title_is_neither_the_header_nor_a_record(cluster):
    cluster.kho("import", "titled", sheet("DANH SÁCH,,", ",,", HEADER, AN, BINH), "--create")
    assert values(cluster, "titled") == PEOPLE
    assert export(cluster, "titled").out.splitlines()[0].decode() == HEADER


def test_a_file_without_a_header_is_refused_until_the_options_say_so(cluster):
    rows = {"C1234567": "C1234567,An", "B7654321": "B7654321,Bình"}
    assert "--no-header" in cluster.kho("import", "bare", sheet(*rows.values()), "--create", expect=USAGE).text
    cluster.kho("import", "bare", "in.csv", "--create", "--no-header")
    assert values(cluster, "bare") == rows


def test_the_saved_header_names_the_key_of_later_files(cluster):
    result = cluster.kho("import", "fed", sheet("STT,Số CCCD,id", "1,007,x"), "--key", "code", "--create", expect=USAGE)
    assert "(--key STT, --key 'Số CCCD', --key id)" in result.text
    cluster.kho("import", "fed", "in.csv", "--key", "số cccd", "--create")
    cluster.kho("import", "fed", sheet("Tháng 2,,", "STT,Số CCCD,id", "1,008,y"))
    cluster.kho("import", "fed", sheet("STT,Số CCCD,id", "1,009,z"), "--key", "2")
    assert values(cluster, "fed") == {"007": "1,007,x", "008": "1,008,y", "009": "1,009,z"}


def test_no_form_of_an_erased_key_brings_the_person_back(cluster):
    cluster.kho("collection", "create", "erased")
    cluster.kho("erase", "erased", "001090012345", "--accept-absent", "--receipt", "receipts")
    for cell, code in (("001090012345 ", 8), ("\u00a0001090012345", 8), ("'001090012345", FAILED),
                       ('="001090012345"', FAILED), ("1.00109E+11", FAILED), ("\\N", FAILED)):
        cluster.kho("import", "erased", sheet("id,name", cell + ",An"), expect=code)
        cluster.kho("import", "erased", write(json.dumps({"id": cell}), "in.jsonl"), expect=code)
    assert cluster.kho("ls", "erased", "--keys").out == b""


@pytest.mark.parametrize("name, rows, code, phrase", [
    ("cut", ["001199054321,Tr"], FAILED, "in.csv:4: the row has 2 columns instead of 3"),
    ("count", ["(2 rows)"], FAILED, "in.csv:4: the row has 1 column instead of 3"),
    ("total", ["Tổng cộng,2,"], FAILED, 'in.csv:4: the row with the key "Tổng cộng" is unlike the records'),
    ("joined", ["name,id,province", "Chi,002,Vinh"], USAGE, "in.csv:4: the row has names of the header"),
    ("quotes", ['002,Chi,"urgent', '003,Dung, screen 32"'], FAILED, "in.csv:4: quotes join several complete rows")])
def test_what_is_no_record_is_not_stored(cluster, name, rows, code, phrase):
    cluster.kho("collection", "create", name)
    assert phrase in cluster.kho("import", name, sheet(HEADER, AN, BINH, *rows), "--yes", expect=code).text
    assert values(cluster, name) == {}
    cluster.kho("import", name, "in.csv", "--accept-malformed", expect=code)
    assert values(cluster, name) == (PEOPLE if code == FAILED else {})


def test_corrupt_gzip_stores_nothing(cluster):
    rows = b"id,amount\n" + b"".join(b"%d,100\n" % n for n in range(50000))
    altered = gzip.compress(rows.replace(b"\n7,100", b"\n7,900"))[:-8] + gzip.compress(rows)[-8:]
    cluster.kho("collection", "create", "packed")
    assert "corrupt" in cluster.kho("import", "packed", write(altered, "in.csv.gz"), expect=FAILED).text
    assert "gzip data needs a file" in cluster.kho("import", "packed", "-", "--format", "csv", stdin=altered, expect=FAILED).text
    assert values(cluster, "packed") == {}


def test_the_first_advised_encoding_reads_vietnamese(cluster):
    result = cluster.kho("import", "legacy", write(b"id,name\r\n1,Nguy\xea\xden V\xe3n An\r\n"), "--create", expect=FAILED)
    cluster.kho("import", "legacy", "in.csv", "--create", *re.search(r"--encoding [\w-]+", result.text)[0].split())
    assert export(cluster, "legacy").out.decode() == "\ufeffid,name\n1,Nguyễn Văn An\n"


def test_a_table_whose_keys_are_its_column_names_is_read():
    names = ["town%d" % n for n in range(20000)]
    sheet(",".join(["id", *names]), *(name + ",0.5" * len(names) for name in names[-10:]))
    assert run(KHO, "import", "c", "in.csv", "--plan", "--json").json()["keys"] == names[-10:]


def test_a_message_passes_no_escape_sequence_on():
    result = run(KHO, "import", "c", sheet("123\x1b[2J,An\x9b"), "--plan", expect=USAGE)
    assert "(--key '123?[2J', --key 'An??')" in result.text


# --- Exports -----------------------------------------------------------------------------------------

def test_an_export_keeps_the_byte_order_mark(cluster):
    cluster.kho("import", "marked", sheet("\ufeff" + HEADER, AN), "--create")
    cluster.kho("import", "marked", sheet(HEADER.upper(), AN))
    assert export(cluster, "marked").out.decode() == "\ufeff%s\n%s\n" % (HEADER.upper(), AN)


def test_an_export_with_mixed_keys_is_imported_again(cluster):
    for name, word in ("mixed", "admin"), ("accented", "Hà Nội"):
        cluster.kho("import", name, sheet(HEADER, AN, word + ",Root,Vinh", BINH), "--create")
        cluster.kho("import", name + "-2", write(export(cluster, name).out), "--create", "--header")
        assert values(cluster, name + "-2") == PEOPLE | {word: word + ",Root,Vinh"}


def test_an_export_names_the_option_that_its_cells_with_several_lines_need(cluster):
    row = '007,"12 Lê Lợi\nHuế, VN"'
    cluster.kho("import", "addresses", sheet("id,address", row), "--create")
    assert "import the file with --accept-multiline" in cluster.kho("export", "addresses", "addresses.csv").text
    cluster.kho("import", "addresses-2", "addresses.csv", "--create", "--accept-multiline")
    assert values(cluster, "addresses-2") == values(cluster, "addresses") and len(values(cluster, "addresses")) == 1


def test_formulas_stay_text_and_survive_a_round_trip(cluster):
    marked = {"=1+1": "~=1+1", "@SUM(A1)": "~@SUM(A1)", "+A1": "~+A1", "-2+3": "~-2+3", "\t=A1": "~\t~=A1", "'=A1": "~'=A1",
              '"=HYPERLINK(""x"",1)"': '"~=HYPERLINK(""x"",1)"', "-1|cmd": "~-1|cmd", "a" + MARK: "a'~\u2060"}
    marked = {cell: text.replace("~", MARK) for cell, text in marked.items()}
    kept = "-5", "-1.5E+10", '"-1,5"', "+84 90-123-4567", "+1 (555) 123", "-", "a=b", "'tis", ""
    cells = marked | dict(zip(kept, kept))
    rows = {"%d" % n: "%d,%s" % (n, cell) for n, cell in enumerate(cells)}
    cluster.kho("import", "formulas", sheet("id,=total", *rows.values()), "--create", "--literal")

    result = cluster.kho("export", "formulas", "out.csv", "--json")
    assert result.json()["marked"] == 11 and "marked 11 cells" in result.text
    header, *lines = Path(path("out.csv")).read_text().splitlines()
    assert (header, sorted(lines)) == ("id,%s=total" % MARK, sorted("%d,%s" % pair for pair in enumerate(cells.values())))

    cluster.kho("import", "formulas-2", "out.csv", "--create")
    assert values(cluster, "formulas-2") == rows
    assert sorted(export(cluster, "formulas-2", "--literal").out.decode().splitlines()) == sorted(["id,=total", *rows.values()])


@pytest.mark.parametrize("name, own", [("by-comma", ","), ("by-semicolon", ";"), ("by-tab", "\t")])
def test_no_delimiter_of_a_spreadsheet_uncovers_a_formula(cluster, name, own):
    cells = ['"Tổ 5%s%s"' % (before, formula) for before in (*",;\t|\n\r", "\r\n") for formula in ("=1+1", '""@A1', " -2+3")]
    cells += ["Tổ 5%s=1+1" % before for before in ",;\t|" if before != own]
    rows = {"%d" % n: "%d%s%s" % (n, own, cell) for n, cell in enumerate(cells)}
    cluster.kho("import", name, sheet("id" + own + "address", *rows.values()), "--create", "--accept-multiline")

    exported = export(cluster, name).out
    for delimiter in ",;\t|":
        for row in csv.reader(io.StringIO(exported.decode(), newline=""), delimiter=delimiter):
            assert not any(cell.lstrip(' "').startswith(tuple("=@-")) for cell in row), row
    cluster.kho("import", name + "-2", write(exported), "--create", "--accept-multiline")
    assert values(cluster, name + "-2") == rows


@pytest.mark.parametrize("name, row, phrase", [
    ("keyless", "An,Huế", "does not have its key in column 1"), ("short", "007", "1 column instead of 2"),
    ("bom", "\ufeff007,An", "would not read its bytes as one record")])
def test_an_export_fails_if_a_services_row_does_not_fit_the_header(cluster, name, row, phrase):
    cluster.kho("import", name, sheet("id,name", "001,Vu"), "--create")
    cluster.kho("put", name, "007", row)
    assert phrase in cluster.kho("export", name, name + ".csv", expect=FAILED).text
    assert not Path(path(name + ".csv")).exists()
    assert Path(path(name + ".csv.part")).read_text() == "id,name\n001,Vu\n"


def test_the_rows_of_an_export_without_a_header_have_the_same_columns(cluster):
    cluster.kho("collection", "create", "uneven")
    cluster.kho("put", "uneven", "1", "1,An")
    cluster.kho("put", "uneven", "2", "2,Vu,Huế")
    assert "columns instead of" in export(cluster, "uneven", expect=FAILED).text


@pytest.mark.parametrize("name, header, row", [
    ("swapped", "id,province,name", "2,Vinh,Vu"), ("narrower", "id,name", "2,Vu"), ("semicolons", "id;name;province", "2;Vu;Vinh")])
def test_an_export_of_files_with_different_columns_is_refused(cluster, name, header, row):
    cluster.kho("import", name, sheet(HEADER, AN), "--create")
    assert "another header" in cluster.kho("import", name, sheet(header, row)).text
    result = export(cluster, name, expect=USAGE)
    assert result.out == b"" and "different columns" in result.text


def test_only_a_literal_export_has_the_rows_that_other_programs_would_misread(cluster):
    cluster.kho("import", "unquoted", sheet("id,a,b", '1,"x,y"'), "--create", "--no-quotes")
    assert "would misread its quotes" in export(cluster, "unquoted", expect=FAILED).text
    cluster.kho("import", "unquoted", sheet("id,a,b", '"2","x,y",z'))
    assert sorted(export(cluster, "unquoted", "--literal").out.splitlines()) == [b'"2","x,y",z', b'1,"x,y"', b"id,a,b"]
