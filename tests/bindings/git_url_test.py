"""A project outside the source tree installs kho from a git URL, with the commands of the guides.

git maps the guides' URL to a local repository, so nothing uses the network."""

import os
import re
import shutil
from pathlib import Path

import pytest

from guide import blocks
from harness import ROOT, path, run

pytestmark = [pytest.mark.unsanitized, pytest.mark.timeout(900)]

GUIDE = Path(ROOT, "client/bindings/README.md")
VERSION = re.search(r"project\(kho VERSION (\S+)", Path(ROOT, "CMakeLists.txt").read_text())[1]


def snippet(word):
    """Returns the guide's block that has this word."""
    block, = [block for block in blocks(GUIDE, "Install from a git URL") if word in block]
    return block


@pytest.fixture
def published(sandbox):
    """The variables with which the guides' URL leads to a copy of the sources, without tags."""
    repository = path("kho.git")
    for directory in "include", "client", "node/dist":
        shutil.copytree(f"{ROOT}/{directory}", f"{repository}/{directory}", symlinks=True)
    shutil.copy(f"{ROOT}/CMakeLists.txt", repository)
    settings = {f"url.file://{repository}.insteadOf": "https://git.example.org/kho.git",
                f"url.file://{repository}/.insteadOf": "https://git.example.org/kho",
                "user.name": "Test", "user.email": "test@example.org"}
    environment = {"GIT_CONFIG_GLOBAL": "/dev/null", "GIT_ALLOW_PROTOCOL": "file:https", "GIT_CONFIG_COUNT": str(len(settings))}
    for number, (key, value) in enumerate(settings.items()):
        environment |= {f"GIT_CONFIG_KEY_{number}": key, f"GIT_CONFIG_VALUE_{number}": value}
    run("sh", "-ec", 'cd "$0"; git init -qb main; git add .; git commit -qm kho', repository, environment=environment)
    return environment


@pytest.mark.slow
def test_cmake(published):
    Path(path("CMakeLists.txt")).write_text(f"""
        cmake_minimum_required(VERSION 4.4)
        project(service C)
        set(CMAKE_C_STANDARD 99)
        find_package(OpenSSL REQUIRED)
        add_executable(service service.c)
        {snippet("FetchContent")}""")
    Path(path("service.c")).write_text("""
        #include <kho/kho.h>
        #include <stdio.h>
        #include <uv.h>
        #ifdef NDEBUG
        #error kho has turned the assertions off
        #endif
        int main(void) { return uv_default_loop() == NULL || puts(kho_version_string()) < 0; }""")
    run("cmake", "-S", path(), "-B", path("build"), "-G", "Ninja", environment=published | {"CMAKE_BUILD_TYPE": ""}, within=300)
    assert "CMAKE_BUILD_TYPE:STRING=\n" in Path(path("build/CMakeCache.txt")).read_text()

    run("cmake", "--build", path("build"), "-j2", within=600)
    assert run(path("build/service")).text == VERSION + "\n"
    run("cmake", "--install", path("build"), "--prefix", path("usr"))
    assert sorted(name for _, _, names in os.walk(path("usr")) for name in names) == [
        "kho-relay", "libkho.so.1", "libkho.so.1.0.0"]


@pytest.mark.slow
def test_pip(published, python, clusters):
    """The build tools and cffi come from the tests' Python."""
    run(python[0], "-m", *snippet("pip install").replace('"', "").split(), "--target", path("packages"),
        "--no-index", "--no-build-isolation", "--no-deps", environment=published, within=300)
    program = "import kho; print(kho.__file__, kho.connect().get('notes', 'absent'))"
    variables = {"PYTHONPATH": path("packages"), "KHO_CLUSTER": clusters.local("notes", secure=False).seeds()}
    assert run(*python, "-c", program, environment=variables).text == path("packages/kho/__init__.py") + " None\n"


@pytest.mark.slow
def test_go(published, bindings, clusters):
    bindings.script("go")
    os.mkdir(path("hello"))
    shutil.copy(f"{ROOT}/client/bindings/go/example/main.go", path("hello"))
    variables = {"GOMODCACHE": path("modules"), "GOFLAGS": "-modcacherw", "GOPROXY": "off", "GOTOOLCHAIN": "local",
                 "GOCACHE": os.environ.get("GOCACHE") or os.environ["KHO_BINDINGS_BUILD"] + "/go/cache"}
    script = f'cd hello; go mod init hello\n{snippet("go mod")}\ngo run . "$0"'
    result = run("bash", "-ec", script, clusters.local(None, secure=False).seeds(), environment=published | variables, within=600)
    assert result.out.decode() == "xin chào\n"
