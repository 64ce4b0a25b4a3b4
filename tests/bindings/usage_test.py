"""Each binding has a short example that works, and passes its own tests."""

import glob

import pytest

from harness import ROOT, Program, run, say

pytestmark = [pytest.mark.quick, pytest.mark.timeout(1200)]  # A test may have to build its language.

EXAMPLE_LINES_MAX = 40
EXAMPLES = {"python": "example*.py", "go": "example*/**/*.go", "java": "Example.java"}


def test_example_is_short(language):
    examples = glob.glob(f"{ROOT}/client/bindings/{language}/**/{EXAMPLES[language]}",
                         recursive=True)
    assert examples, f"client/bindings/{language} has an example named {EXAMPLES[language]}"
    for example in examples:
        with open(example, encoding="utf-8") as file:
            lines = len(file.readlines())
        assert lines <= EXAMPLE_LINES_MAX, f"{example} has {lines} lines; the limit is {EXAMPLE_LINES_MAX}"


@pytest.mark.unsanitized
def test_example_can_run_twice(script, clusters):
    cluster = clusters.local(None, secure=False)  # The examples are written for a trial cluster.
    for _ in range(2):  # The second run finds that its collection exists.
        say(run(script, "example", cluster.seeds()).text)


@pytest.mark.unsanitized
def test_binding_passes_its_own_tests(script, clusters):
    """The tests create collections, so they run as an admin."""
    cluster = clusters.local(None)
    pids = " ".join(str(cluster.pid(name)) for name in cluster.names)
    tests = Program(script, "test", cluster.seeds(), environment={"KHO_NODE_PIDS": pids, "KHO_CERTS": cluster.admin})
    say(tests.wait(within=240).text)
