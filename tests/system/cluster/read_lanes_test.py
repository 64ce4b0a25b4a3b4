"""Exports, deep verifications, expiry and mirrors have the same results with any number of lanes."""

import json
import os
import signal

import pytest

from copies import check_equal, confined, records
from harness import AGENT, KHO, Program, path, run, say, wait_for
from passing_time import Job

RECORDS = 12000


def one_node(clusters, name, collection):
    return clusters.of([clusters.member(name, shards=2, options=("--busy-poll-us", "0"))], collection, partitions=64)


def states(spare):
    """Returns the key and the value of each state of the mirror."""
    return [(key, spare.kho("get", "kho.mirror", key).json())
            for key in records(spare, "kho.mirror") or () if key.startswith("state/")]


@pytest.fixture
def values():
    deep = json.loads('[{"a":' * 100 + "0" + "}]" * 100)  # The lanes share the parser's stack for such values.
    return [{"id": "k%d" % number, "text": os.urandom(60).hex() * 3 if number % 100 else deep} for number in range(RECORDS)]


@pytest.fixture
def main(clusters, values):
    main = one_node(clusters, "a", "records")
    main.kho("import", "records", "-", "--format", "json", "--no-compare", stdin=json.dumps(values).encode())
    return main


@pytest.mark.threads
def test_exports_and_verifications(main, values):
    rows = ["id,text"] + ["%d,x" % number for number in range(100)]
    main.kho("collection", "create", "rows")
    main.kho("import", "rows", "-", "--format", "csv", stdin="\n".join(rows).encode())
    whole = main.kho("verify", "records", "--deep", "--lanes", "1", "--json").json()
    for lanes in ("--lanes", "2"), ("--lanes", "5"):
        exported = main.kho("export", "records", "--format", "json", *lanes).json()
        assert sorted(exported, key=str) == sorted(values, key=str)
        lines = main.kho("export", "rows", "--format", "csv", *lanes).out.decode().splitlines()
        assert lines[0] == rows[0] and sorted(lines) == sorted(rows)
        assert main.kho("verify", "records", "--deep", *lanes, "--json").json() == whole

    say("a failure in one lane fails the export")
    main.kho("put", "records", "invalid", "{")
    assert main.kho("export", "records", path("all.json"), *lanes, "--json", expect=6).json()["records"] == RECORDS
    assert not os.path.exists(path("all.json"))
    main.kho("export", "missing", path("all.json"), *lanes, expect=7)


@pytest.mark.slow
def test_a_killed_first_copy_continues(clusters, main):
    spare = one_node(clusters, "b", "other")
    mirror = "records", "--cluster", main.cluster, "--certs", main.service, "--to", spare.cluster, *confined(main)

    def finished_lanes():
        cursors = bytes.fromhex("".join(state.get("lane_cursors", "") for _, state in states(spare)))
        return [any(cursors[at:at + 8]) for at in range(0, len(cursors), 48)]

    for lanes, condition in ("8", len), ("1", any):
        job = Program(AGENT, "mirror", *mirror, "--lanes", lanes, "--max-rate", "600K")
        wait_for("the progress of the lanes", lambda: not job.running() or condition(finished_lanes()), 120)
        job.process.kill()
        job.wait(expect=-signal.SIGKILL)
    assert len(finished_lanes()) == 8 and not all(finished_lanes())
    main.kho("del", "records", *("k%d" % number for number in range(100)))
    main.kho("put", "records", "k100", "changed")
    copied = run(KHO, "mirror", "sync", *mirror, "--lanes", "3", "--json", within=120)
    check_equal(records(spare, "records"), records(main, "records"), "the copy")
    assert finished_lanes() == []
    assert json.loads(copied.out.splitlines()[-1])["records"] < RECORDS - 1000


@pytest.mark.slow
@pytest.mark.threads
def test_erasures_and_expiry_reach_a_first_copy(clusters, main):
    spare = one_node(clusters, "b", "other")
    main.kho("collection", "set", "records", "--expiry", "on", "--yes")
    main.kho("put", "records", "brief", "v", "--expires", "5s")
    main.kho("erase", "records", "k0", "--receipt", path("receipts"))  # All lanes read the ledger.
    mirror = "records", "--cluster", main.cluster, "--to", spare.cluster, *confined(main), "--lanes", "3"
    job = Job("mirror", "mirror", *mirror, "--max-rate", "600K").start()
    wait_for("the lanes", lambda: any("lane_cursors" in state for _, state in states(spare)), 120)
    main.kho("erase", "records", *("k%d" % number for number in range(1, RECORDS, 100)), "--receipt", path("receipts"))
    expire = "expire", "--lanes", "3", "--max-rate", "unlimited", "--json"
    wait_for("the expiry", lambda: main.kho(*expire).json()["deleted"], 120)
    job.stop()
    run(KHO, "mirror", "sync", *mirror, within=120)
    copy = records(spare, "records")
    check_equal(copy, records(main, "records"), "the copy")
    assert len(copy) == RECORDS - 1 - RECORDS // 100


@pytest.mark.slow
def test_a_first_copy_of_objects_survives_a_rename_and_an_outage(clusters):
    main, spare = one_node(clusters, "a", "records"), one_node(clusters, "b", "other")
    main.kho("collection", "create", "scans", "--objects")
    contents = {"scan%d" % number: os.urandom(3 << 20) for number in range(16)}
    for name, content in contents.items():
        main.kho("put", "scans", name, "-", stdin=content)
    job = Program(AGENT, "mirror", "--cluster", main.cluster, "--to", spare.cluster, *confined(main), "--lanes", "3", "--max-rate", "4M")
    wait_for("the lanes", lambda: any("lane_cursors" in state for _, state in states(spare)), 60)
    main.kho("collection", "rename", "scans", "files", "--yes")
    main.kho("put", "records", "key", "value")
    wait_for("the change of another collection", lambda: records(spare, "records"), 60)
    spare.members[0].stop()
    spare.members[0].start()
    wait_for("the copy", lambda: spare.kho("get", "files", "scan0", expect=None).code == 0, 120)
    assert all(spare.kho("get", "files", name).out == content for name, content in contents.items())
    job.stop()
