"""A binding that cannot load libkho names the real cause first, and gives no remedy for another cause."""

import os
import re
import zipfile
from pathlib import Path

import pytest

from dependencies import JNA
from harness import ROOT, path, run

pytestmark = [pytest.mark.unsanitized, pytest.mark.timeout(1200)]  # A test may have to build its language.

# What the library needs, as a file and a symbol version, and the cause that the error must name.
NEEDS = [
    ("libm.so.6", "GLIBC_2.99", "this system's glibc is older than 2.99"),
    ("libuv.so.99", "ANY", "this system lacks libuv.so.99"),
    ("/absent/libssl.so.3", "ANY", "this system lacks OpenSSL 3"),
    ("ld-linux-absent.so.2", "ANY", "it needs glibc, but this system has another C library"),
]


def library_that_needs(file, version):
    """Builds a libkho.so.1 that calls a function of another library, and returns its path."""
    Path(path("other.c")).write_text("void other(void) {}")
    Path(path("other.map")).write_text(version + " { other; };")
    run("cc", "-shared", "-fPIC", "other.c", "-o", "other.so", f"-Wl,-soname,{file},--version-script,other.map")

    Path(path("kho.c")).write_text("void other(void); void call(void) { other(); }")
    run("cc", "-shared", "-fPIC", "kho.c", "other.so", "-o", "libkho.so.1")
    return path("libkho.so.1")


def assert_names_first(result, cause):
    assert re.search(r"cannot load [^:(]*libkho[.so1]*: " + re.escape(cause), result.text), result.text
    assert not re.search("libkho1|or unset|noexec", result.text), result.text


@pytest.fixture
def connect(language, script):
    """Runs a program that fails to connect, with the given environment."""
    command = [script, "example", "127.0.0.1:1"]
    if language == "python":
        command = [os.environ["KHO_BINDINGS_BUILD"] + "/python/venv/bin/python", "-c", "import kho; kho.connect('a')"]
    return lambda **environment: run(*command, environment=environment, expect=1)


@pytest.mark.slow
def test_system_lacks_what_the_library_needs(connect):
    for file, version, cause in NEEDS:
        library = library_that_needs(file, version)
        assert_names_first(connect(KHO_LIBRARY=library), cause)
        assert_names_first(connect(KHO_LIBRARY="", LD_LIBRARY_PATH=path()), cause)


def test_library_for_another_processor(connect):
    library = library_that_needs("libm.so.6", "ANY")
    with open(library, "r+b") as file:
        file.seek(18)  # the field e_machine of the ELF header
        file.write(bytes([243, 0]))  # RISC-V
    assert_names_first(connect(KHO_LIBRARY=library), "it was built for another processor")


def test_system_lacks_what_the_jar_needs(bindings):
    bindings.build("java")
    classes = f"{os.environ['KHO_BINDINGS_BUILD']}/java/classes:{JNA}:libraries.jar"
    directory = "kho/linux-" + os.uname().machine.replace("_", "-")

    for file, version, cause in NEEDS:
        library = library_that_needs(file, version)
        with zipfile.ZipFile(path("libraries.jar"), "w") as jar:
            for name in "libkho-uv.so", "libkho.so.1":
                jar.write(library, f"{directory}/{name}")
        result = run("java", "-cp", classes, "Example", "127.0.0.1:1", environment={"KHO_LIBRARY": ""}, expect=1)
        assert_names_first(result, cause)


def test_static_go_program(bindings):
    result = run(bindings.build("go"), "static", "127.0.0.1:1", expect=1, within=600)
    assert_names_first(result, "this program is linked statically")


def test_python_on_another_system(python):
    program = "import kho, sys; sys.platform = 'darwin'; kho.connect('a')"
    assert_names_first(run(*python, "-c", program, expect=1), "it needs 64-bit Linux")


def test_python_that_is_too_old(python):
    program = "import sys; sys.version_info = (3, 14); import kho"
    result = run(*python, "-c", program, environment={"PYTHONPATH": f"{ROOT}/client/bindings/python/src"}, expect=1)
    assert "kho needs Python 3.15 or later" in result.text
