"""The documented builds work in any order in one tree, even after an interruption, and share compiled files.

The commands come from the guides. They configure the whole tree, but a stand-in for cmake then compiles
only one small library, and ends the command.
"""

import itertools
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from harness import ROOT, path, run, start_subprocess, wait_for

pytestmark = pytest.mark.unsanitized

# The stand-in fails after it has built, so that a script does not go on to use programs that do not exist.
CMAKE = """#!/bin/sh
[ "$1" = --build ] || exec '{cmake}' "$@"
'{cmake}' "$@" --target kho_backup_core && touch '{built}'
exit 1
"""


def documented(page):
    """Returns the first commands of a page that configure and build kho."""
    text = Path(ROOT, page).read_text(encoding="utf-8")
    return " && ".join(re.search(r"^    .*?(cmake %s[^&\n]*)" % option, text, re.M)[1] for option in ("(?:-S|--preset)", "--build"))


# Each build, with its directory.
BUILDS = {
    "quickstart": ("bench/quickstart", "build"),
    "readme": (documented("README.md"), "build"),
    "tutorial": (documented("client/doc/tutorial.md"), "build"),
    "installation": (documented("node/doc/install.md"), "build-install"),
    "tests": ("tests/run build", "build-release"),
    "contributing": (documented("CONTRIBUTING.md"), "build-release"),
}

# CI has the pairs in which a script finds the directory of a command that a user has typed.
MAIN_PAIRS = [("readme", "quickstart"), ("contributing", "tests")]


class Tree:
    """A copy of the source tree, with a compiler cache of its own."""

    def __init__(self):
        self.root, self.built = Path(path("kho")), Path(path("built"))
        shutil.copytree(ROOT, self.root, ignore=lambda directory, names: [
            name for name in names if name == "samples" or directory == ROOT and name.startswith(("build", ".git", "kho-local"))])
        (self.root / "tests/lib/install-deps").write_text("#!/bin/sh\n")

        stand_in = Path(path("bin/cmake"))
        stand_in.parent.mkdir()
        stand_in.write_text(CMAKE.format(cmake=shutil.which("cmake"), built=self.built))
        stand_in.chmod(0o755)

        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(("CCACHE_", "CMAKE_", "LC_"))}
        self.environment.update(PATH=f"{stand_in.parent}:{os.environ['PATH']}", CCACHE_DIR=path("cache"), LANG="C")

    def start(self, command):
        self.built.unlink(missing_ok=True)
        with open(path("output"), "wb") as output:
            # A job of a non-interactive shell inherits an ignored SIGINT.
            return start_subprocess(["bash", "-c", command], cwd=self.root, env=self.environment, stdout=output,
                                    stderr=subprocess.STDOUT, start_new_session=True,
                                    preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL))

    def build(self, command):
        self.start(command).wait()
        assert self.built.exists(), f"'{command}' failed:\n" + Path(path("output")).read_text(errors="replace")

    def interrupt(self, command, directory, pattern):
        """Presses Ctrl-C as soon as the command has created a file that matches the pattern."""
        process = self.start(command)
        wait_for(f"'{command}' creates {pattern}", lambda: any((self.root / directory).glob(pattern)), within=300)
        os.killpg(process.pid, signal.SIGINT)
        process.wait()

    def compilations(self):
        """Returns how many files the compiler has compiled for ccache so far."""
        printed = run("ccache", "--print-stats", environment={"CCACHE_DIR": path("cache")}).text
        return int(re.search(r"^cache_miss\t(\d+)", printed, re.M)[1])


@pytest.mark.slow
@pytest.mark.parametrize("first, second", [pytest.param(*pair, marks=() if pair in MAIN_PAIRS else pytest.mark.slow)
                                           for pair in itertools.permutations(BUILDS, 2)])
def test_a_build_works_after_another(first, second):
    tree = Tree()
    tree.build(BUILDS[first][0])
    tree.build(BUILDS[second][0])


@pytest.mark.slow
@pytest.mark.parametrize("pattern", ["CMakeFiles/*/CMakeCCompiler.cmake", "client/CMakeFiles/kho_backup_core.dir/**/*.o"],
                         ids=["configuring", "compiling"])
@pytest.mark.parametrize("first, second", [
    pytest.param(*pair, marks=() if pair == ("readme", "quickstart") else pytest.mark.slow)
    for pair in itertools.product(BUILDS, repeat=2) if BUILDS[pair[0]][1] == BUILDS[pair[1]][1]])
def test_a_build_works_after_an_interrupted_one_in_its_directory(first, second, pattern):
    tree = Tree()
    tree.interrupt(*BUILDS[first], pattern)
    tree.build(BUILDS[second][0])


@pytest.mark.slow
def test_the_tests_compile_no_file_of_the_quickstart_again():
    if not shutil.which("ccache"):
        pytest.skip("ccache is not installed")
    tree = Tree()
    tree.build("bench/quickstart")
    compiled = tree.compilations()
    assert compiled > 0

    for command in "tests/run build", "tests/run --ci build":
        tree.build(command)
        assert tree.compilations() == compiled, command
