"""Exports, deep verifications and mirrors have the same results with any number of lanes."""

import json
import os
import signal
from types import SimpleNamespace

import pytest

from copies import check_equal, records
from harness import AGENT, KHO, Program, path, run, say, wait_for
from raw_objects import connect

RECORDS = 12000


def one_node(clusters, name, collection):
    return clusters.of([clusters.member(name, shards=2, options=("--busy-poll-us", "0"))], collection, partitions=64)


@pytest.fixture
def values():
    return [{"id": "k%d" % number, "text": os.urandom(60).hex() * 3} for number in range(RECORDS)]


@pytest.fixture
def main(clusters, values):
    main = one_node(clusters, "a", "records")
    main.kho("import", "records", "-", "--format", "json", "--no-compare", stdin=json.dumps(values).encode())
    return main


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


@pytest.mark.parametrize("rolled_back", [False, True])
def test_a_killed_first_copy_continues(clusters, main, rolled_back):
    spare = one_node(clusters, "b", "other")
    mirror = "records", "--cluster", main.cluster, "--certs", main.service, "--to", spare.cluster, "--to-certs", os.environ["KHO_CERTS"]

    def stored():
        """Returns the key and the value of the mirror's state."""
        keys = [key for key in records(spare, "kho.mirror") or () if key.startswith("state/")]
        return (keys[0], spare.kho("get", "kho.mirror", keys[0]).json()) if keys else (None, {})

    def finished_lanes():
        cursors = bytes.fromhex(stored()[1].get("lane_cursors", ""))
        return [any(cursors[at:at + 8]) for at in range(0, len(cursors), 48)]

    for lanes, condition in ("8", len), ("1", any):
        job = Program(AGENT, "mirror", *mirror, "--lanes", lanes, "--max-rate", "600K")
        wait_for("the progress of the lanes", lambda: not job.running() or condition(finished_lanes()), 120)
        job.process.kill()
        job.wait(expect=-signal.SIGKILL)
    assert len(finished_lanes()) == 8 and not all(finished_lanes())
    main.kho("del", "records", *("k%d" % number for number in range(100)))
    main.kho("put", "records", "k100", "changed")
    if rolled_back:  # Release 0.1.0 ignores and drops the lanes' cursors.
        key, state = stored()
        del state["lane_cursors"]
        client = connect(SimpleNamespace(seeds=lambda: spare.cluster), os.environ["KHO_CERTS"])
        client.put("kho.mirror", key, json.dumps(state).encode())
    copied = run(KHO, "mirror", "sync", *mirror, "--lanes", "1" if rolled_back else "3", "--json", within=120)
    check_equal(records(spare, "records"), records(main, "records"), "the copy")
    assert finished_lanes() == []
    assert rolled_back or json.loads(copied.out.splitlines()[-1])["records"] < RECORDS - 1000
