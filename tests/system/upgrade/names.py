"""Lists the stable names of the programs in KHO_BIN, and of a source tree's bindings.

Each function yields pairs of a topic and a name. create_samples.py stores those of a release, and names_test.py
checks that this tree still has them. tour.py finds the names in the programs' output.
"""

import collections
import ctypes
import errno
import itertools
import os
import re
import sys
from pathlib import Path

import pytest

from clusters import Clusters
from harness import BIN, NODE, ROOT, path, run
from raw_objects import binding

HERE, BUILD = Path(__file__).parent, Path(BIN).parent
LIBRARY, JNA = str(BUILD / "lib/libkho.so.1"), "/usr/share/java/jna.jar"


def save(file, names):
    file.write_text("".join(f"{topic}\n" + "".join(f"    {name}\n" for _, name in group)
                            for topic, group in itertools.groupby(sorted(set(names)), lambda pair: pair[0])))


def load(file):
    for topic, lines in re.findall(r"^(\S.*)\n((?: .*\n)+)", file.read_text(), re.M):
        yield from ((topic, line.strip()) for line in lines.splitlines())


def missing(expected, present):
    """Returns the expected names that are absent. A JSON member must keep its type, but null matches any type."""
    types = collections.defaultdict(set)
    for topic, name in present:
        member, _, kind = name.partition(": ")
        types[topic, member].add(kind)

    def is_present(topic, name):
        member, _, kind = name.partition(": ")
        found = types[topic, member]
        return found and (kind in found or kind == "null" or found == {"null"})

    return {pair for pair in expected if not is_present(*pair)}


def require(toolchain):
    """Skips the test if a toolchain is missing or too old."""
    result = run(f"{ROOT}/tests/lib/toolchain", toolchain, expect=None)
    if result.code != 0:
        pytest.skip(result.text.strip())


def options(topic, help_text):
    yield topic, "exists"
    for option, value in re.findall(r"^  (--[a-z0-9-]+)( \S)?", help_text, re.M):
        yield topic, option + (" VALUE" if value else "")


def commands(source):
    """The programs print their help from the tables with which they parse their arguments."""
    for program in "kho", "kho-agent", "kho-s3":
        def help_of(topic):
            return run(f"{BIN}/{program}", "help", *topic.split()).text

        yield from options(program, help_of("options"))
        for command in re.findall(r"^  ([a-z-]+(?: [a-z-]+)?)(?:  |$)", help_of("commands"), re.M):
            yield from options(f"{program} {command}", help_of(command))
    for heading, text in re.findall(r"^([A-Z ]+)\n((?: .*\n|\n)+)", run(NODE, "help").text, re.M):
        if "\n  --" in text:
            yield from options("kho-node " + heading.lower(), text)
        elif heading == "EXIT STATUS":
            yield from (("kho-node", "exit code " + code) for code in re.findall(r"^  (\d+)  ", text, re.M))


def c(source):
    """tests/lib/abi also checks the types, but its baseline can be updated."""
    symbols = run("nm", "--dynamic", "--defined-only", LIBRARY).text
    yield from (("symbols", symbol) for symbol in re.findall(r"kho_\w+@@KHO_[\d.]+", symbols))
    for header in source.glob("include/kho/*.h"):
        code = re.sub(r"(?s)/\*.*?\*/", "", header.read_text())
        yield "headers", header.name
        yield from (("identifiers", name) for name in re.findall(r"\b(?:kho|KHO)_\w+", code))
        yield from (("errors", " ".join(error)) for error in re.findall(r"X\((E\w+), (-\d+),", code))

    libkho = ctypes.CDLL(LIBRARY)
    libkho.kho_options_create.restype = ctypes.c_void_p
    for word in set(re.findall(r"\w+", (source / "include/kho/options.h").read_text())):
        handle = ctypes.c_void_p(libkho.kho_options_create())
        if libkho.kho_options_set(handle, word.encode(), None) != -errno.EINVAL:
            yield "options", word
        libkho.kho_options_destroy(handle)


def python(source):
    binding()
    result = run(sys.executable, str(HERE / "python_names.py"),
                 environment={"PYTHONPATH": str(source / "client/bindings/python/src")})
    return (("kho", line) for line in result.out.decode().splitlines())


def counters(source):
    """These are the metrics of the library."""
    binding()
    clusters = Clusters()
    seeds = clusters.of([clusters.member("a", secure=False)], partitions=8).seeds()  # Security adds no counter.
    result = run(sys.executable, "-c", "import kho, sys; print(*kho.connect(sys.argv[1]).counters())", seeds,
                 environment={"PYTHONPATH": str(source / "client/bindings/python/src"), "KHO_LIBRARY": LIBRARY})
    return (("libkho", name) for name in result.out.decode().split())


def go(source):
    require("go")
    result = run("go", "run", str(HERE / "go_names.go"), str(source / "client/bindings/go"),
                 environment={"GOCACHE": os.environ.get("GOCACHE", str(BUILD / "bindings/go/cache")),
                              "GOTOOLCHAIN": "local"}, within=300)
    return (("kho", line) for line in result.out.decode().splitlines())


def java(source):
    require("java")
    run("javac", "-J-XX:TieredStopAtLevel=1", "--release", "25", "-cp", JNA, "-d", "classes",
        *map(str, source.glob("client/bindings/java/src/main/java/kho/*.java")), within=300)
    listing = run("javap", "-protected", *map(str, Path(path("classes")).rglob("*.class"))).text
    classes = dict(re.findall(r"^public [a-z ]*(kho\.[\w$]+).*\{\n((?: .*\n)*)", listing, re.M))
    for name, body in classes.items():
        if name.partition("$")[0] in classes:
            yield name, "exists"
            for member in body.splitlines():
                yield name, re.sub(r"\b(public|final|synchronized) |java\.([a-z]+\.)+", "", member).strip(" ;")


INTERFACES = commands, c, counters, python, go, java

# --- Names that appear only in states that the tour does not reach ---

PRODUCERS = "client/tools/cli", "client/tools/agent", "client/tools/program", "client/tools/s3", "node/daemon", "include/internal/program"
JSON_CALL = r"\b(?:json_pack|json_object_set\w*|logger_event|job_report|add|ADD_\w+)\((?:\"(?:\\.|[^\"\\])*\"|[^;\"])*;"


def code_of(directory):
    return "".join(file.read_text() for file in directory.rglob("*.[ch]"))


def literals(code):
    """Returns the strings that could be names, including those that status_json.c makes with macros."""
    return {*re.findall(r'"([a-z][a-z0-9_]+)\\?"', code), *re.findall(r"(?<!define )ADD_\w+\(.*, (\w+)\);", code)}


def rare(source, toured):
    """Yields the JSON members, events and metrics that the code has, but the names from the tour lack."""
    seen = set(re.findall(r"\w+", " ".join(topic + " " + name for topic, name in toured)))
    for directory in PRODUCERS:
        code = code_of(source / directory)
        found = literals("\n".join(re.findall(JSON_CALL, code))) | set(re.findall(r'"(kho_\w+[^_\W])"', code))
        yield from ((directory.partition("/")[0], name) for name in found - seen)
