"""The tutorial works as it is written, and the guides' tables of codes match the headers."""

import re
from pathlib import Path

import pytest

from guide import blocks
from harness import BIN, KHO, ROOT, add_cleanup, path, run


def read(file):
    return Path(ROOT, file).read_text(encoding="utf-8")


def table(page, heading):
    """Returns the rows of the table under a heading, each as a list of cells."""
    section = read(f"client/doc/{page}").split(f"# {heading}\n")[1].split("\n#")[0]
    _header, _rule, *rows = re.findall(r"^\|(.*)\|$", section, re.M)
    return [[cell.strip(" `") for cell in row.split("|")] for row in rows]


def test_the_table_has_every_exit_code():
    codes = re.findall(r"^ +EXIT_\w+(?: = (\d+))?", read("client/tools/program/exit_code.h"), re.M)
    assert [row[0] for row in table("cli.md", "Exit codes")] == codes


def test_the_table_has_every_error_class_with_examples_of_that_class():
    header, rows = read("include/kho/error.h"), table("records.md", "Errors")
    assert [row[0] for row in rows] == re.findall(r"^ +KHO_CLASS_(\w+)", header, re.M)
    classes = dict(re.findall(r"X\((\w+), -\d+, (\w+),", header))
    for name, *_, examples in rows:
        for code in re.findall(r"\w+", examples):
            assert classes[code] == name, code


@pytest.mark.unsanitized
def test_the_tutorial_works_from_the_start_of_the_cluster_to_its_removal():
    page = "client/doc/tutorial.md"
    Path(path("build")).symlink_to(Path(BIN).parent)
    Path(path("include")).symlink_to(Path(ROOT, "include"))
    Path(path("hello.c")).write_text(re.search(r"^```c\n(.*?)^```$", read(page), re.M | re.S)[1], encoding="utf-8")
    add_cleanup(lambda: run(KHO, "local", "down", "--dir", path("kho-local"), expect=None))

    steps = re.findall(r"^## (\d\. .*)", read(page), re.M)
    export, build, script = "".join(block for step in steps for block in blocks(Path(ROOT, page), step)).split("\n", 2)
    assert "cmake --build" in build, "the omitted line only builds"
    script = f"{export}\n{script}"
    script = script.replace("kho status\n", "kho status || [ $? = 8 ]\n")
    script = script.replace("127.0.0.1:7701", "$(kho local status | awk '$1 == \"a\" {print $4}')")

    output = run("bash", "-ec", script).text
    assert re.search("xin chào.*DEGRADED.*granted write.*Hà Nội", output, re.S), output
    assert not Path(path("kho-local")).exists()
