"""Builds the bindings for the library that belongs to KHO_BIN."""

import fcntl
import os
import re
from pathlib import Path

import pytest

from harness import BIN, run

HERE = Path(__file__).resolve().parent
BUILD = Path(BIN).parent
OUTPUT = BUILD / "bindings"
MISSING = 77  # the exit code of `run check`


class Bindings:
    """Builds each language once per test run, even if the run has several processes."""

    def __init__(self, run_id):
        self.run_id = run_id

    @staticmethod
    def missing(language):
        """Returns the reason why a language cannot be tested, or None."""
        if re.search(rb"^KHO_(SANITIZE:\w+=.+|(FUZZ|COVERAGE):BOOL=ON)$",
                     (BUILD / "CMakeCache.txt").read_bytes(), re.M):
            return "other runtimes cannot load an instrumented libkho"
        result = run(str(HERE / language / "run"), "check", expect=None)
        assert result.code in (0, MISSING), str(result)
        return result.out.decode().strip() if result.code == MISSING else None

    def script(self, language):
        """Returns a language's `run` script, or skips the test."""
        if reason := self.missing(language):
            pytest.skip(reason)
        return str(HERE / language / "run")

    def build(self, language):
        """Like script(), but also builds the language."""
        script = self.script(language)
        OUTPUT.mkdir(exist_ok=True)
        # The lock file names the last test run that has built the language.
        with open(OUTPUT / f"{language}.lock", "a+", encoding="ascii") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            lock.seek(0)
            if lock.read() != self.run_id:
                run(script, "build", within=900)
                lock.truncate(0)
                lock.write(self.run_id)
        return script


@pytest.fixture
def bindings(sandbox, testrun_uid):
    """Also sets the variables that the `run` scripts need, until the sandbox closes."""
    os.environ.update(KHO_LIBRARY=str(BUILD / "lib/libkho.so.1"), KHO_BINDINGS_BUILD=str(OUTPUT))
    return Bindings(testrun_uid)


@pytest.fixture
def python(bindings):
    """The command of a Python that has the binding."""
    bindings.build("python")
    return str(OUTPUT / "python/venv/bin/python"), "-B"


@pytest.fixture(params=["python", "go", "java"])
def language(request):
    return request.param


@pytest.fixture
def script(bindings, language):
    """Runs a test once per language, and gives it the `run` script of the built binding."""
    return bindings.build(language)
