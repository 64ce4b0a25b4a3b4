"""bench/ycsb runs the five workloads that kho supports and refuses the sixth. It fails if a record
is wrong or missing, and leaves nothing behind, even if it is interrupted."""

import glob
import os
import signal
import subprocess

import pytest

from harness import BIN, ROOT, Program, path, run, say, wait_for

pytestmark = [pytest.mark.slow, pytest.mark.unsanitized]  # A JVM cannot load a library that has sanitizers.

YCSB = [os.path.join(ROOT, "bench/ycsb"), "--build", os.path.dirname(BIN)]


@pytest.fixture(scope="session", autouse=True)
def prepared():
    """The build may download YCSB. Its scope makes it run before this file leaves the machine's network."""
    check = subprocess.run([ROOT + "/tests/lib/toolchain", "java", "maven"], stdout=subprocess.PIPE, text=True)
    if check.returncode != 0:
        pytest.skip(check.stdout.strip())
    subprocess.run([*YCSB, "--prepare"], check=True)


@pytest.fixture(autouse=True)
def scratch(sandbox):
    scratch = os.path.realpath(path("scratch"))
    os.mkdir(scratch)
    os.environ["TMPDIR"] = scratch
    return scratch


def processes(scratch):
    """Returns the command lines that name the scratch directory."""
    found = []
    for name in glob.glob("/proc/[0-9]*/cmdline"):
        try:
            with open(name, "rb") as file:
                found.append(file.read())
        except OSError:
            pass
    return [line for line in found if scratch.encode() in line]


def nothing_left(scratch):
    assert processes(scratch) == [], "no process is left: %s" % processes(scratch)
    assert os.listdir(scratch) == [], "no file is left: %s" % os.listdir(scratch)


def interrupt(scratch, *args):
    ycsb = Program(*YCSB, *args, "--records", "100000000")
    wait_for("YCSB runs", lambda: any(b"site.ycsb.Client" in line for line in processes(scratch)), within=60)
    ycsb.process.send_signal(signal.SIGINT)
    result = ycsb.wait(expect=1)
    assert "stopped by a signal" in result.text, "the signal ended the run: %s" % result
    nothing_left(scratch)


def test_all_workloads_run_on_local_nodes(scratch):
    result = run(*YCSB, "--records", "100", "--operations", "400", "--threads", "4", "--json", "-",
                 within=200)
    assert result.json()["security"] == "service", "the default is the production configuration"
    phases = {phase["name"]: phase for phase in result.json()["phases"]}
    found = {name: [each["name"] for each in phase["operations"]] for name, phase in phases.items()}
    assert (found == {"load": ["insert"], "a": ["read", "update"], "b": ["read", "update"], "c": ["read"],
                      "d": ["read", "insert"], "f": ["read", "update", "read-modify-write"]}), \
        "each phase has its operations: %s" % found
    for name in "abcdf":
        assert phases[name]["verified"] == phases[name]["operations"][0]["count"], \
            "every read is verified: %s" % phases[name]
    nothing_left(scratch)


def test_workload_e_is_refused():
    result = run(*YCSB, "--workloads", "a,E", expect=2)
    assert "ordered scans" in result.text, "the error gives the reason: %s" % result


def test_interruption_removes_the_local_nodes(scratch):
    interrupt(scratch)


def test_interruption_drops_the_collection_on_a_given_cluster(scratch, cluster):
    interrupt(scratch, "--cluster", cluster.seeds(), "--certs", cluster.admin)
    assert "bench.ycsb" not in cluster.kho("collection", "ls").text, "the collection is dropped"


def test_kept_collection_is_not_replaced_and_its_records_are_verified(cluster):
    say("an existing collection is refused, and is not dropped")
    small = [*YCSB, "--cluster", cluster.seeds(), "--certs", cluster.admin, "--records", "2",
             "--operations", "200", "--workloads", "c"]
    run(*small, "--keep", within=100)
    run(*small, expect=1)
    keys = cluster.kho("ls", "bench.ycsb", "--keys").out.decode().split()
    assert len(keys) == 2, "the records are still there: %s" % keys

    say("one wrong byte fails the verification, and a missing record fails the read")
    with open(path("wrong"), "wb") as file:
        file.write(cluster.kho("get", "bench.ycsb", keys[0]).out[:-1] + b"?")
    cluster.kho("put", "bench.ycsb", keys[0], "@" + path("wrong"))
    result = run(*small, "--loaded", "--json", "-", expect=1)
    assert result.json()["code"] == "EFAILED" and "VERIFY returned UNEXPECTED_STATE" in result.text, \
        "the failed verification is reported: %s" % result
    cluster.kho("del", "bench.ycsb", keys[0])
    result = run(*small, "--loaded", expect=1)
    assert "READ returned NOT_FOUND" in result.text, "the missing record is reported: %s" % result
