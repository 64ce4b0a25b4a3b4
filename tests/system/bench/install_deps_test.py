"""install-deps installs what it can, names what is missing, and fails only if that is required."""

import pathlib
import re
import shutil
import subprocess

import pytest

pytestmark = [pytest.mark.quick, pytest.mark.unsanitized]

SCRIPT = pathlib.Path(__file__).resolve().parents[2] / "lib" / "install-deps"
TOOLS_ONLY = "zlib libmicrohttpd gnutls expat sqlite3 libisal libutf8proc"
LIBRARIES = "libuv liblz4 libxxhash jansson inih libcurl libssl liburing libzstd " + TOOLS_ONLY


class Machine:
    """A directory with the programs and libraries that a build requires, and a user who is not root."""

    def __init__(self, directory):
        self.directory = directory
        for name in ("bash", "awk", "cat", "cmp", "cp", "dirname", "env", "ln", "mkdir", "rm", "sed", "true", "pkg-config"):
            (directory / name).symlink_to(shutil.which(name))
        for name in ("cc", "ninja", "find"):
            self.add_program(name)
        self.add_program("cmake", "echo cmake version 4.4.0")
        self.add_program("id", "echo 1000")
        for name in LIBRARIES.split():
            self.add_library(name, "99")
        self.add_library("inih", "undefined")  # as inih 53 does

    def add_program(self, name, script=""):
        (self.directory / name).write_text("#!/bin/sh\n%s\n" % script)
        (self.directory / name).chmod(0o755)

    def add_library(self, name, version):
        (self.directory / (name + ".pc")).write_text("Name: x\nDescription: x\nVersion: %s\n" % version)

    def remove(self, name):
        (self.directory / name).unlink()

    def install_deps(self, *args, expect):
        env = {"PATH": str(self.directory), "PKG_CONFIG_LIBDIR": str(self.directory), "KHO_TOOLS": str(self.directory / "tools")}
        result = subprocess.run([SCRIPT, *args], env=env, cwd=self.directory, capture_output=True, text=True)
        assert result.returncode == expect, result.stderr
        return result.stderr


@pytest.fixture
def machine(tmp_path):
    return Machine(tmp_path)


def test_optional_things_do_not_stop_it(machine):
    printed = machine.install_deps(expect=0)
    for name in ("ccache", "scdoc"):
        assert "optional program %s is missing" % name in printed


@pytest.mark.parametrize("program, old, new, reason", [
    ("javac", "javac 17.0.15", "javac 25", "JDK 17.0 is too old"),
    ("mvn", "Apache Maven 3.9.11", "Apache Maven 3.10.0", "Maven 3.9 is too old")])
def test_it_names_a_toolchain_that_debian_lacks(machine, program, old, new, reason):
    machine.add_program("javac", "echo javac 26.0.1")
    machine.add_program("mvn", "echo Apache Maven 4.0.0")
    machine.remove(program)
    assert f"put {program} into PATH" in machine.install_deps("--java", expect=1)
    machine.add_program(program, "echo " + old)
    assert reason in machine.install_deps("--java", expect=1)
    machine.add_program(program, "echo " + new)
    machine.install_deps("--java", expect=0)


def test_an_old_compiler_will_not_do(machine):
    machine.add_program("cc", "exit 1")
    printed = machine.install_deps(expect=1)
    assert "required compiler GCC 16 or clang 22 is missing (Debian package clang-22)" in printed
    machine.add_program("clang-22")
    machine.install_deps(expect=0)


def test_it_fetches_cmake_once_if_the_systems_is_too_old(machine):
    machine.add_program("cmake", "echo cmake version 4.3.9")
    machine.add_program("python3", '[ "$3" = --version ]')
    assert "put CMake 4.4 or later into PATH" in machine.install_deps(expect=1)

    machine.add_program("new-cmake", "echo cmake version 4.4.0")
    machine.add_program("python3", 'd=tools/cmake/cmake/data/bin; [ "$3" = --version ] || { mkdir -p $d; cp new-cmake $d/cmake; }')
    machine.install_deps(expect=0)
    assert subprocess.check_output([machine.directory / "tools/bin/cmake"]) == b"cmake version 4.4.0\n"

    machine.remove("python3")
    machine.install_deps(expect=0)


def test_it_leaves_no_broken_python_behind(machine):
    machine.add_program("python3", '[ "$1" = -m ] || { mkdir -p "$3/bin"; cp cc "$3/bin/python3.15"; exit 1; }')
    assert "or put python3.15 into PATH" in machine.install_deps("--python", expect=1)
    assert not (machine.directory / "tools/python").exists()


def test_it_tries_the_python_packages_again_after_a_failure(machine):
    machine.add_program("python3.15")
    (machine.directory / "tools/python/bin").mkdir(parents=True)
    machine.add_program("tools/python/bin/python3.15")
    machine.add_program("tools/python/bin/python", "exit 1")
    for _ in range(2):
        assert "let it reach the package index" in machine.install_deps("--python", expect=1)


def test_it_names_everything_that_is_missing_or_too_old(machine):
    machine.remove("ninja")
    machine.remove("inih.pc")
    machine.add_library("libcurl", "7.75.0")
    printed = machine.install_deps(expect=1)
    for thing in ("program ninja", "library inih", "library libcurl >= 7.76"):
        assert "the required %s is missing" % thing in printed
    assert printed.count("the required") == 3
    assert "has no apt" in printed


def test_without_apt_it_prints_the_dnf_command(machine):
    machine.remove("ninja")
    machine.add_library("libuv", "1.39.0")
    printed = machine.install_deps(expect=1)
    assert "    sudo dnf install ninja-build libuv-devel\n" in printed
    assert "ccache scdoc    # optional\n" in printed

    machine.add_program("apt-get", "exit 100")
    assert "dnf" not in machine.install_deps(expect=1)


@pytest.mark.parametrize("option", ["--tests", "--quickstart", "--trial"])
def test_the_dnf_command_covers_the_commands_of_the_readme(machine, option):
    for name in ("pkg-config", "cc", "cmake", "ninja", "cmp", "find"):
        machine.remove(name)
    printed = machine.install_deps(option, expect=1)
    names = " ".join(re.findall(r"dnf install (?:--\S+)?([^#\n]*)", printed)).split()
    assert len(names) == printed.count(" is missing") + 1, "build-essential stands for gcc and make"


def test_cmake_requires_the_same_minimum_of_every_library(machine):
    machine.remove("pkg-config")
    probed = re.findall(r"library (\w+)(?: >= (\S+))? is missing", machine.install_deps("--tests", expect=1))

    lists = "".join((SCRIPT.parents[2] / name).read_text() for name in ("CMakeLists.txt", "tests/CMakeLists.txt"))
    required = re.findall(r"pkg_check_modules\([A-Z0-9_ ]+ (\w+)(?:>=([\d.]+))?", lists)
    assert sorted(required) == sorted(probed)
    assert [name for name, minimum in required if not minimum] == ["inih"], "CMake compares that version by itself"


@pytest.mark.parametrize("option, unused", [
    ("--client", "liburing"), ("--node", TOOLS_ONLY), ("--library", TOOLS_ONLY + " liburing libzstd inih")])
def test_a_partial_build_needs_exactly_its_own_libraries(machine, option, unused):
    for name in LIBRARIES.split():
        machine.remove(name + ".pc")
    missing = re.findall(r"required library (\w+)", machine.install_deps(option, expect=1))
    assert set(missing) == set(LIBRARIES.split()) - set(unused.split())


@pytest.mark.parametrize("sudo", ["missing", "refuses"])
def test_without_root_it_probes(machine, sudo):
    machine.add_program("apt-get", "exit 100")
    if sudo == "refuses":
        machine.add_program("sudo", "exit 1")
    machine.install_deps(expect=0)
    machine.remove("ninja")
    assert "needs root or sudo" in machine.install_deps(expect=1)


def test_it_updates_empty_lists_and_installs_what_the_distribution_has(machine):
    machine.remove("ninja")
    machine.add_program("sudo", 'case $1 in tee) awk 1 ;; chmod | rm) ;; *) "$@" ;; esac')
    machine.add_program("apt-get", 'case "$*" in *update) : >lists ;; *" install ninja-build") : >installed ;; esac')
    machine.add_program("apt-cache", r"[ -e lists ] && printf 'ninja-build:\n  Candidate: 3\nscdoc:\n  Candidate: (none)\n'")
    machine.add_program("dpkg-query", "[ -e installed ] && printf 'ninja-build=installed '")
    assert "optional program scdoc" in machine.install_deps(expect=0)


def test_it_finds_clang_in_the_security_updates_of_debian_12(machine):
    machine.add_program("cc", "exit 1")
    (machine.directory / "mktemp").symlink_to(shutil.which("mktemp"))
    machine.add_program("sudo", 'case $1 in tee) awk 1 ;; chmod | rm) ;; *) "$@" ;; esac')
    machine.add_program("apt-cache", r"""case "$*" in *SourceList*) printf 'clang-22:\n  Candidate: 1\n' ;; esac""")
    machine.add_program("apt-get", """case "$*" in
        indextargets*security) ;;
        indextargets*) echo file:/mirror/debian/ ;;
        *update) cp "${3#*=}" sources ;;
        *"install clang-22") cp ninja clang-22 ;;
    esac""")
    machine.install_deps(expect=0)
    assert "deb file:/mirror/debian-security bookworm-security main\n" in (machine.directory / "sources").read_text()


def test_an_optional_package_with_a_conflict_keeps_no_other_out(machine):
    machine.remove("ninja")
    machine.add_program("sudo", 'case $1 in tee) awk 1 ;; chmod | rm) ;; *) "$@" ;; esac')
    machine.add_program("apt-cache", 'shift; for name; do printf "%s:\\n  Candidate: 1\\n" $name; done')
    machine.add_program("apt-get", 'case "$*" in *ccache*) exit 100 ;; *" install "*) echo "$*" >>installed ;; esac')
    machine.install_deps(expect=1)  # The imitation creates no program.
    assert [line.split()[-1] for line in (machine.directory / "installed").read_text().splitlines()] == ["ninja-build", "scdoc"]
