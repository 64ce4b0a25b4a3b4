"""Awkward Vietnamese text makes the round trip from PostgreSQL, MariaDB and LibreOffice through kho and back.
LibreOffice runs no formula of an export."""

import csv
import getpass
import io
import json
import shutil
from pathlib import Path
from xml.etree import ElementTree
from xml.sax.saxutils import escape

import pytest

from harness import Program, path, run, wait_for
from postgresql_server import postgresql_server

pytestmark = [pytest.mark.slow, pytest.mark.unsanitized]

TEXTS = ["Nguyễn Văn An", "Nguye\u0302\u0303n", 'cửa hàng "Hoa Sen"', '"Sao Mai', 'ống 5"', "Tổ 5, Huế; Đà Nẵng | Vinh",
         "không\nđủ điều kiện", "dòng cuối\n", "C:\\hồ sơ\\", "\\N", "'-' nghĩa là không có", "=1+1", "Tổ 5,=1+1",
         "Tổ 5;=1+1", "Tổ 5\n=1+1", "-5", "+84 90 123 4567", "Tổng cộng", "\u00a0Ơ\u2060😀"]
CONTROLS = ["dòng 1\r\ndòng 2", "một\rhai", "cột\t=1+1", " ", ""]  # A spreadsheet does not keep these.


def table(texts):
    return {"%012d" % number: (text, text) for number, text in enumerate(texts)}


def program(name):
    return shutil.which(name) or shutil.which(name, path="/usr/sbin") or pytest.skip(
        f"{name} is missing; run tests/lib/install-deps --full")


@pytest.fixture(scope="module")
def cluster(clusters):
    """Each test uses collections of its own."""
    return clusters.local(None, service=False)


def round_trip(cluster, file, keys, *options):
    """Imports a file, and returns the name of its export with the exact bytes."""
    cluster.kho("import", file, file, "--create", *options)
    assert sorted(cluster.kho("ls", file, "--keys").out.decode().split()) == sorted(keys)
    cluster.kho("export", file, "back-" + file, "--literal", *{"--no-header"} & {*options})
    return "back-" + file


def test_postgresql(cluster):
    rows = table(TEXTS + CONTROLS)
    with postgresql_server() as programs:
        def psql(*commands):
            return run(programs + "/psql", "-XqAt", "-v", "ON_ERROR_STOP=1", *(f"--command={one}" for one in commands),
                       environment={"PGCLIENTENCODING": "UTF8"}).out

        psql("CREATE TABLE t (id text, a text, b text)", "CREATE TABLE back (LIKE t)", "INSERT INTO t VALUES " + ",".join(
            "($x$%s$x$, $x$%s$x$, $x$%s$x$)" % (key, *cells) for key, cells in rows.items()))
        for file, form, options in (
                ("pg.csv", "CSV HEADER", ("--literal", "--accept-multiline")),
                ("pg.tsv", "", ("--no-header", "--backslash-escapes", "--no-quotes"))):
            psql(f"\\copy t TO {file} {form}")
            psql("TRUNCATE back", f"\\copy back FROM {round_trip(cluster, file, rows, *options)} {form}")
            back = json.loads(psql("SELECT json_agg(back) FROM back"))
            assert {row["id"]: (row["a"], row["b"]) for row in back} == rows


def test_mariadb(cluster):
    rows = table(TEXTS + CONTROLS)
    Path(path("data")).mkdir()
    server = Program(program("mariadbd"), "--no-defaults", "--user=" + getpass.getuser(), "--datadir=" + path("data"),
                     "--socket=socket", "--skip-networking", "--skip-grant-tables", "--skip-innodb",
                     "--default-storage-engine=MyISAM", "--character-set-server=utf8mb4", "--log-error=log")

    def mariadb(commands, **options):
        return run(program("mariadb"), "--no-defaults", "--socket=data/socket", "-NBe", commands, **options)

    wait_for("MariaDB", lambda: mariadb("DO 1", expect=None).code == 0, 120)
    mariadb("CREATE DATABASE d; USE d; CREATE TABLE t (id text, a text, b text); CREATE TABLE back LIKE t;"
            "INSERT INTO t VALUES " + ",".join(
                "('%s', x'%s', x'%s')" % (key, a.encode().hex(), b.encode().hex()) for key, (a, b) in rows.items()))
    for file, form, options in (
            ("my.tsv", "", ("--no-quotes",)), ("my.csv", "FIELDS TERMINATED BY ',' ENCLOSED BY '\"'", ()),
            ("my.dat", "FIELDS TERMINATED BY '+|'", ("--no-quotes", "--delimiter", "+|"))):
        mariadb(f"SELECT * FROM d.t INTO OUTFILE '{path(file)}' {form}")
        unescaped = cluster.kho("import", file, file, "--create", "--no-header", *options, expect=None)
        assert unescaped.code in (2, 6) and "--backslash-escapes" in unescaped.text

        cluster.kho("import", file, file, "--create", "--no-header", "--backslash-escapes", *options)
        cluster.kho("export", file, "back-" + file, "--format", "csv", "--literal", "--no-header")
        back = mariadb(f"USE d; TRUNCATE back; LOAD DATA INFILE '{path('back-' + file)}' INTO TABLE back {form};"
                       "SELECT id, hex(a), hex(b) FROM back").out.decode().splitlines()
        assert {key: tuple(bytes.fromhex(cell).decode() for cell in cells)
                for key, *cells in (line.split("\t") for line in back)} == rows
    server.stop()


def convert(files, target, *options):
    run(program("soffice"), "--headless", "-env:UserInstallation=" + Path(path("profile")).as_uri(), *options,
        "--convert-to", target, "--outdir", "out", *files, within=300)


def test_libreoffice(cluster):
    rows = table(TEXTS)
    lines = [("Số định danh", "Tên", "Ghi chú"), *((key, *cells) for key, cells in rows.items())]
    spaces = " ".join(f'xmlns:{name}="urn:oasis:names:tc:opendocument:xmlns:{name}:1.0"' for name in ("office", "table", "text"))
    Path(path("lo.fods")).write_text(
        f'<?xml version="1.0" encoding="UTF-8"?><office:document {spaces} '
        'office:mimetype="application/vnd.oasis.opendocument.spreadsheet"><office:body><office:spreadsheet><table:table>%s'
        "</table:table></office:spreadsheet></office:body></office:document>" % "".join(
            "<table:table-row>%s</table:table-row>" % "".join(
                '<table:table-cell office:value-type="string"><text:p>%s</text:p></table:table-cell>'
                % escape(cell).replace("\n", "</text:p><text:p>") for cell in line) for line in lines), encoding="utf-8")

    for name, delimiter in ("comma.csv", ","), ("semicolon.csv", ";"):
        convert(["lo.fods"], "csv:Text - txt - csv (StarCalc):%d,34,76" % ord(delimiter))
        shutil.move(path("out/lo.csv"), path(name))
        options = "--key", "số định danh", "--accept-multiline"
        back = Path(path(round_trip(cluster, name, rows, *options, "--literal"))).read_bytes()
        assert sorted(map(tuple, csv.reader(io.StringIO(back.decode()), delimiter=delimiter))) == sorted(lines)

        cluster.kho("export", name, "marked-" + name)
        cluster.kho("import", "again-" + name, "marked-" + name, "--create", *options)
        assert cluster.kho("import", "again-" + name, name, *options, "--literal", "--json").json()["skipped"] == len(rows)

    # The exact bytes show that LibreOffice does run the formulas.
    files = [kind + name for kind in ("back-", "marked-") for name in ("comma.csv", "semicolon.csv")]
    for separators in "44/59/9", "44", "59":
        convert(files, "fods", "--infilter=CSV:%s,34,76" % separators)
        sheets = (ElementTree.parse(path("out", file.replace(".csv", ".fods"))) for file in files)
        has_formulas = [any(name.endswith("}formula") for cell in sheet.iter() for name in cell.attrib) for sheet in sheets]
        assert has_formulas == [True, True, False, False]
