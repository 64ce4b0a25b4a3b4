"""Each binding passes its own tests, and has an example that works. portal_test.py covers Python's."""

import glob
import os

import pytest

from conformance import Driver
from harness import ROOT, Program, run, say

pytestmark = [pytest.mark.quick, pytest.mark.timeout(1200)]  # A test may have to build its language.

EXAMPLE_LINES_MAX = 40
EXAMPLES = {"go": "example*/**/*.go", "java": "Example.java"}


@pytest.mark.parametrize("language", EXAMPLES)
def test_example_is_short(language):
    examples = glob.glob(f"{ROOT}/client/bindings/{language}/**/{EXAMPLES[language]}",
                         recursive=True)
    assert examples, f"client/bindings/{language} has an example named {EXAMPLES[language]}"
    for example in examples:
        with open(example, encoding="utf-8") as file:
            lines = len(file.readlines())
        assert lines <= EXAMPLE_LINES_MAX, f"{example} has {lines} lines; the limit is {EXAMPLE_LINES_MAX}"


@pytest.mark.unsanitized
@pytest.mark.parametrize("language", EXAMPLES)
def test_example_can_run_twice(script, clusters):
    cluster = clusters.local(None, secure=False)  # The examples are written for a trial cluster.
    for _ in range(2):  # The second run finds that its collection exists.
        text = run(script, "example", cluster.seeds()).text
        say(text)
        assert "WARNING" not in text, "Java needs no other flag than the one in its guide"


@pytest.mark.unsanitized
@pytest.mark.lengthy
@pytest.mark.parametrize("client_mode", ["own", pytest.param("relayed", marks=pytest.mark.slow)], indirect=True)
def test_binding_passes_its_own_tests(script, clusters, client_mode):
    """The tests create collections, so they run as an admin."""
    cluster = clusters.local(None)
    pids = " ".join(str(cluster.pid(name)) for name in cluster.names)
    tests = Program(script, "test", cluster.seeds(), environment={"KHO_NODE_PIDS": pids, "KHO_CERTS": cluster.admin})
    say(tests.wait(within=900).text)  # Go compiles its tests first.


@pytest.mark.unsanitized
def test_binding_uses_the_environment_and_the_versions_of_the_command_line(script, clusters):
    cluster = clusters.local("notes")
    cluster.kho("put", "notes", "k", "first")
    version = cluster.kho("stat", "notes", "k", "--json").json()["version"]
    notes, key = b"notes".hex(), b"k".hex()

    driver = Driver("unset", "bindings", script, "driver", KHO_CLUSTER="")
    (error,) = driver.exchange(["open", "-"])
    assert error[1] == "EINVAL" and "set KHO_CLUSTER" in " ".join(error)

    driver = Driver("set", "bindings", script, "driver", KHO_CLUSTER=cluster.seeds(), KHO_CERTS=cluster.service)
    assert driver.exchange(["open", "-"]) == [["ok"]]
    record, final = driver.exchange(["put_if", notes, key, b"second".hex(), version, "0"])
    assert (record[6], final) == (cluster.kho("stat", "notes", "k", "--json").json()["version"], ["ok"])
    assert driver.exchange(["open", "127.0.0.1:1", "deadline_ms=300"])[0][1] == "ECONNREFUSED", "an argument wins"
    assert driver.exchange(["open", "-", "certs=/none"])[0][1] == "ECERTFILES", "an option wins"


@pytest.mark.unsanitized
@pytest.mark.lengthy
def test_each_call_names_its_own_actor_in_the_audit_log(script, language, clusters, client_mode):
    cluster = clusters.local("notes")
    cluster.grant(cluster.SERVICE, "notes", "list,write,erase")
    notes, key = b"notes".hex(), b"k".hex()
    calls = [("Lan, hồ sơ 1", "wrote", ["put", notes, key, "00"]),
             ("Lan, hồ sơ 2", "read", ["get_batch", notes, key]),
             ("", "read", ["get", notes, key]),
             ("Minh", "deleted", ["delete_if", notes, key, "-", "-", "0"]),
             ("Hoa", "erased", ["erase", notes, key])]
    expected = []
    for args in [[], ["--asyncio"]] if language == "python" else [[]]:
        driver = Driver(language, "bindings", script, "driver", *args, KHO_CERTS=cluster.service)
        assert driver.exchange(["open", cluster.seeds()]) == [["ok"]]
        driver.exchange(["actor", b"two\nlines".hex()])
        assert "the actor is invalid" in " ".join(driver.exchange(["get", notes, key])[0])
        for actor, action, command in calls:
            driver.exchange(["actor", actor.encode().hex() or "-"])
            assert driver.exchange(command)[-1] == ["ok"]
            expected.append((actor, action))
        driver.program.wait()

    auditor = ("--certs", cluster.issue("auditor", "main"))
    cluster.kho("auditor", "add", "main")
    cluster.kho("audit", "collect", "audit", *auditor)
    accesses = cluster.kho("audit", "who", "audit", "notes", "k", "--json", *auditor).json()["accesses"]
    assert [(access["actor"], access["action"]) for access in accesses] == expected


@pytest.mark.unsanitized
def test_java_does_not_blame_libkho_if_jna_cannot_load_itself(bindings):
    options = "-Dos.arch=unknown"  # JNA has no native library for that.
    text = run(bindings.build("java"), "example", "127.0.0.1:1", environment={"JAVA_TOOL_OPTIONS": options},
               expect=1).text
    assert "cannot load JNA's own native library" in text and "noexec" in text and "libkho" not in text


@pytest.mark.unsanitized
def test_page_that_times_out_names_the_rate_limit(bindings, clusters):
    cluster = clusters.local("notes")
    cluster.kho("limit", "set", cluster.SERVICE, "--bytes", "1")
    program = "import kho; client = kho.connect(); [list(client.list('notes', timeout=0.2)) for _ in range(3)]"
    bindings.build("python")
    result = run(os.environ["KHO_BINDINGS_BUILD"] + "/python/venv/bin/python", "-c", program, expect=1,
                 environment={"KHO_CLUSTER": cluster.seeds(), **cluster.as_service()})
    assert "EDEADLINE" in result.text and "has a limit of 1 bytes per second" in result.text
