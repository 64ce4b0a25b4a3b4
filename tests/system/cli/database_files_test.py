"""The files that databases and forms export are imported as they are, or are refused with the option that reads
them. A refused file stores nothing."""

import gzip
import json
import re
import shlex
from pathlib import Path

import pytest

from harness import KHO, path, run

USAGE, FAILED = 2, 6
FORM = "STT,Họ và tên,Số định danh,Nơi ở", "1,Nguyễn Văn An,001090012345,Hà Nội", "2,Trần Thị Bình,001199054321,Huế"


@pytest.fixture(scope="module")
def cluster(clusters):
    """Each test uses collections of its own."""
    return clusters.local(None)


def write(name, *rows):
    Path(path(name)).write_text("".join(row + "\n" for row in rows), encoding="utf-8")
    return name


def values(cluster, collection):
    changes = map(json.loads, cluster.kho("feed", collection).out.splitlines())
    return {change["key"]: change.get("value") or bytes.fromhex(change["value_hex"]).decode()
            for change in changes if not change["deleted"]}


def plan(file, *options, expect=0):
    return run(KHO, "import", "c", file, "--plan", "--json", *options, expect=expect)


@pytest.mark.parametrize("name", ["cut.tsv", "cut.tsv.gz"])
def test_a_file_with_a_cut_row_stores_nothing_unless_that_is_accepted(cluster, name):
    content = "1\tđã nộp\n2\tkhông\nđủ điều kiện\n3\tmới\n".encode()
    Path(path(name)).write_bytes(gzip.compress(content) if name.endswith(".gz") else content)
    command = "import", name, name, "--no-header"
    for options in ("--create", "--plan"), ("--create",):
        refusal = cluster.kho(*command, *options, expect=FAILED).text
        assert name + ":3: the row has 1 column instead of 2" in refusal and "--accept-malformed" in refusal
    cluster.kho("collection", "create", name)
    for options in ("--plan",), ():
        cluster.kho(*command, *options, expect=FAILED)
    assert values(cluster, name) == {}

    cluster.kho(*command, "--accept-malformed", expect=FAILED)
    assert values(cluster, name) == {"1": "1\tđã nộp", "2": "2\tkhông", "3": "3\tmới"}


def test_a_pipe_ends_at_its_first_malformed_row_unless_that_is_accepted(cluster):
    command, rows = ("import", "piped", "-", "--format", "csv", "--create"), b"id,a\n1,x\n2\n3,y\n"
    assert "stores the records above it" in cluster.kho(*command, stdin=rows, expect=FAILED).text
    assert values(cluster, "piped") == {"1": "1,x"}
    cluster.kho(*command, "--accept-malformed", stdin=rows, expect=FAILED)
    assert values(cluster, "piped") == {"1": "1,x", "3": "3,y"}


@pytest.mark.parametrize("delimiter, end", [(",", ""), (",", ","), ("\t", "\t")])
def test_a_stray_quote_swallows_no_rows_even_if_they_are_ragged(delimiter, end):
    names = {100: '"Sao Mai', 900: 'pipe 5"'}
    rows = (delimiter.join(["k%d" % n, names.get(n, "name"), *["x"] * (n != 500)]) + end for n in range(1, 1001))
    write("in.csv", delimiter.join(["id", "name", "note"]), *rows)
    assert "in.csv:101: quotes join several" in plan("in.csv", "--accept-ragged", expect=FAILED).text
    assert plan("in.csv", "--accept-ragged", "--no-quotes").json()["records"] == 1000


@pytest.mark.parametrize("rows", [
    ("NO,Norway", "NO-03,Capital", "NO-11,West"), ("u1001,An", "ma.linh,Ma Linh", "u1003,Cuong", "total,Root"),
    ("IN,India", "ID,Indonesia", "name,Nameless")])
def test_spelling_never_refuses_a_record(rows):
    assert plan(write("in.csv", "id,name", *rows)).json()["keys"] == [row.split(",")[0] for row in rows]


@pytest.mark.parametrize("number, row", list(enumerate([
    "1,2,3,4", "-1,-2,-3,-4", "A,B,C,D", "Order,Full name,Citizen,Residence", "#meta+order,#person+name,#person+code,#adm1"])))
def test_a_second_row_of_the_header_is_no_record(cluster, number, row):
    name, key = "form%d" % number, ("--key", "so\u0302\u0301 ĐỊNH  danh")
    assert "may be a second row of the header" in plan(write("in.csv", FORM[0], row, *FORM[1:]), *key, expect=FAILED).text
    assert plan("in.csv", *key, "--header").json()["records"] == 3
    cluster.kho("import", name, "-", "--format", "csv", *key, "--create", "--accept-malformed",
                stdin=Path(path("in.csv")).read_bytes(), expect=FAILED)
    assert sorted(values(cluster, name).values()) == list(FORM[1:])


@pytest.mark.parametrize("name, delimiter, rows", [
    ("bulk", "+|", ("1001+|Nguyễn Văn An+|Hà Nội&|", "1002+|Trần Thị Bình+|Huế&|")),
    ("hive", "\1", ("1001\1An\00112 Tràng Tiền, Hà Nội", "1002\1Bình\1Tổ 5, Huế"))])
def test_a_file_without_a_header_needs_its_whole_delimiter(cluster, name, delimiter, rows):
    for file in name + ".dat", name + ".csv":
        assert "--delimiter" in plan(write(file, *rows), "--format", "csv", "--no-header", expect=USAGE).text
    result = cluster.kho("import", name, name + ".csv", "--no-header", "--delimiter", delimiter, "--create")
    assert b"first keys: '1001', '1002'\n" in result.out
    header, *exported = cluster.kho("export", name, "--format", "csv").out.decode().splitlines()
    assert (header, sorted(exported)) == (delimiter.join(["column1", "column2", "column3"]), list(rows))


def test_every_import_shows_its_first_three_keys(cluster):
    result = cluster.kho("import", "shown", write("in.log", *"abcd"), "--create", "--json")
    assert result.json()["keys"] == ["in.log:1", "in.log:2", "in.log:3"]


def test_the_refusal_of_mongodbs_export_names_the_key(cluster):
    document = '{"_id":{"$oid":"65a1b2c3"},"name":"An","accounts":[1,2]}'
    for options in (), ("--key", "_id"):
        advice = re.search(r"\((--key [^,)]*)", plan(write("in.json", document), *options, expect=FAILED).text)[1]
        assert advice == "--key '_id.$oid'"
    cluster.kho("import", "mongo", "in.json", "--create", *shlex.split(advice))
    assert values(cluster, "mongo") == {"65a1b2c3": document}


@pytest.mark.parametrize("name, rows", [
    ("mysql.csv", ('"1","12 Tràng Tiền, Hoàn Kiếm","cửa hàng \\"Hoa Sen\\""', '"2","Huế",\\N')),
    ("mysql.tsv", ("1\tkhông\r\\\nđủ\\\tđiều kiện", "2\tđã nộp\\\n"))])
def test_the_refusal_of_mysqls_export_names_the_option(cluster, name, rows):
    command = "import", name, write(name, *rows), "--no-header", "--create"
    refusal = cluster.kho(*command, expect=None)
    assert refusal.code in (USAGE, FAILED) and "--backslash-escapes" in refusal.text
    cluster.kho(*command, "--backslash-escapes")
    assert values(cluster, name) == dict(zip("12", rows))

    assert "--backslash-escapes" in cluster.kho("export", name, "copy-" + name).text
    cluster.kho("import", name + "2", "copy-" + name, "--key", "column1", "--backslash-escapes", "--create")
    assert values(cluster, name + "2") == dict(zip("12", rows))


def test_parquet_is_told_where_its_recipe_is():
    assert "Load with Spark" in plan(write("in.parquet"), expect=USAGE).text


def test_an_apostrophe_is_removed_only_if_an_option_says_so(cluster):
    row = "1,'-' nghĩa là không có,'=' là bằng"
    refusal = cluster.kho("import", "notes", write("in.csv", "id,note,legend", row), "--create", expect=USAGE).text
    assert "--literal" in refusal and "--unmark" in refusal
    cluster.kho("import", "notes", "in.csv", "--create", "--literal")
    assert values(cluster, "notes") == {"1": row}

    # Release 0.6.0 has written these rows.
    cluster.kho("import", "older", write("in.csv", "id,'=sum", "1,''=A1", "2,\"'@x;'=y\""), "--create", "--unmark")
    assert values(cluster, "older") == {"1": "1,'=A1", "2": "2,\"@x;'=y\""}


def test_a_services_first_import_works(clusters):
    cluster = clusters.local("people")
    command = "import", "people", write("in.csv", "name,code", "An,001"), "--key", "code", "--certs", cluster.service
    assert "needs --columns" in cluster.kho(*command).text
    assert values(cluster, "people") == {"001": "An,001"}

    cluster.grant(cluster.SERVICE, "kho.imports", "write")
    assert cluster.kho(*command).err == b""
    assert cluster.kho("export", "people", "--format", "csv", "--certs", cluster.service).out == b"name,code\nAn,001\n"


def test_a_service_needs_no_grant_on_the_headers_and_no_export_hides_that(clusters):
    cluster = clusters.local("people")
    service, export = ("--certs", cluster.service), ("export", "people", "--format", "csv")
    cluster.kho("import", "people", write("first.csv", "id,name,town", "1,An,Huế"))
    command = "import", "people", write("in.csv", "id,town,name", "2,Vinh,Bình"), *service
    for plan_option in ("--plan",), ():
        assert "needs --columns HEADER --key 1 --delimiter ," in cluster.kho(*command, *plan_option).text
    assert values(cluster, "people") == {"1": "1,An,Huế", "2": "2,Vinh,Bình"}

    own = cluster.kho(*export, *service)
    assert own.out.startswith(b"column1,column2,column3\n") and b"only numbered" in own.err
    cluster.kho("grant", "rm", cluster.SERVICE, "people")
    assert b"has stored other columns in people" in cluster.kho(*export).err
    assert cluster.kho(*export, "--columns", "id,a,b").err == b""


def test_an_export_without_a_saved_header_finds_the_key_in_its_rows(cluster):
    cluster.kho("collection", "create", "unsaved")
    cluster.kho("put", "unsaved", "001", "An;2,5;001")
    assert cluster.kho("export", "unsaved", "--format", "csv").out == b"column1;column2;column3\nAn;2,5;001\n"
    cluster.kho("put", "unsaved", "002", "002;2,5;Vu")
    assert "does not have its key in column" in cluster.kho("export", "unsaved", "--format", "csv", expect=FAILED).text
