"""The build chooses a compiler that is new enough, and refuses an old compiler or CMake with the remedy."""

import os
import re
import subprocess
from pathlib import Path

import pytest

from harness import ROOT, path, run

pytestmark = pytest.mark.unsanitized

NEW = subprocess.check_output([ROOT + "/node/dist/find-compiler"], text=True).strip()
REMEDY = "kho needs GCC 16 or clang 22.*apt install clang-22"


@pytest.fixture
def old_system(sandbox):
    """The variables of a system whose compilers all claim to be GCC 15 or clang 21."""
    macro, version = ("__clang_major__", 21) if "clang" in run(NEW, "--version").text else ("__GNUC__", 15)
    os.mkdir(path("bin"))
    for name in "cc", "gcc", "clang", "gcc-16", "clang-22":
        Path(path("bin", name)).write_text(f'#!/bin/sh\nexec "{NEW}" -U{macro} -D{macro}={version} "$@"\n')
        os.chmod(path("bin", name), 0o755)
    return {"PATH": path("bin") + ":" + os.environ["PATH"]}


def configure(source, environment, expect=1):
    """Returns the errors, without CMake's line breaks."""
    result = run("env", "-u", "CC", *map("=".join, environment.items()), "cmake", "-S", source, "-B", path("build"), "-G", "Ninja",
                 "-DKHO_NODE=OFF", "-DKHO_TOOLS=OFF", expect=expect, within=300)
    return " ".join(result.err.decode().split())


def test_the_same_directory_builds_once_a_new_compiler_is_installed(old_system):
    assert re.search(REMEDY, configure(ROOT, old_system))

    Path(path("bin/clang-22")).write_text(f'#!/bin/sh\nexec "{NEW}" "$@"\n')
    configure(ROOT, old_system, expect=0)
    assert f"={path('bin/clang-22')}\n" in Path(path("build/CMakeCache.txt")).read_text()


def test_a_project_that_includes_kho_learns_that_its_compiler_is_too_old(old_system):
    Path(path("CMakeLists.txt")).write_text(f'cmake_minimum_required(VERSION 3.25)\nproject(service C)\nadd_subdirectory("{ROOT}" kho)\n')
    assert re.search(REMEDY + ".*CC=clang-22", configure(path(), old_system))


def test_an_old_cmake_names_the_way_to_a_new_one():
    Path(path("CMakeLists.txt")).write_text('cmake_minimum_required(VERSION 3.25)\nproject(service NONE)\n'
                                            f'set(CMAKE_VERSION 4.3.9)\nadd_subdirectory("{ROOT}" kho)\n')
    assert re.search("kho needs CMake 4.4 .*install-deps.* export PATH=", configure(path(), {}))
