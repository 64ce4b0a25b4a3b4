"""Nodes of one cluster listen on the addresses of another. Clients and nodes reject each other with
a clear error, no data crosses between the clusters, and both recover when the nodes return to their
own addresses."""

import re
import subprocess

import pytest

from harness import KHO, NODE, STATUS, await_replicas, path, run, say, start_subprocess, wait_for


def replace(ours, theirs, name):
    """Starts node `name` of their cluster on the port of our node with the same name. Returns its
    log file and its process."""
    port = ours.port(name)
    ours.stop(name)
    theirs.stop(name)
    log = path("foreign-%s.log" % name)
    with open(log, "wb") as file:
        process = start_subprocess(
            [NODE, "run", theirs.data(name), "--listen", "127.0.0.1:%d" % port],
            stdin=subprocess.DEVNULL, stdout=file, stderr=file)
    wait_for("the foreign node serves", lambda: re.search("serving on", open(log).read()))
    return log, process


def puts_and_gets(ours, expect):
    for number in range(20):
        result = ours.kho("put", "records", "key-%d" % number, "ours again", expect=expect,
                          within=20)
        assert (expect == 0 or "replicas is unreachable" in result.text or
                "another cluster" in result.text), "the error names the cause: %s" % result
        result = ours.kho("get", "records", "key-%d" % number, expect=expect, within=20)
        assert expect != 0 or result.out == b"ours again", \
            "the value comes from our cluster: %s" % result
        if expect != 0:
            break


@pytest.mark.slow
def test_no_data_crosses_between_clusters_that_share_addresses(clusters):
    # With TLS, the handshake would fail before the cluster IDs are compared.
    ours, theirs = [clusters.local(directory=name, secure=False)
                    for name in ("ours", "theirs")]
    for cluster, text in ((ours, "ours"), (theirs, "theirs")):
        for number in range(20):
            cluster.kho("put", "records", "key-%d" % number, text)
        await_replicas(cluster)
    digests = [cluster.kho("verify", "--json").json() for cluster in (ours, theirs)]
    foreign_nodes = []

    say("one foreign node: the other two serve, and status names the cause")
    foreign_nodes.append(replace(ours, theirs, "b"))
    puts_and_gets(ours, 0)
    result = ours.kho(*STATUS, expect=8)
    assert "belongs to another cluster" in " ".join(result.text.split()), \
        "status reports the foreign node: %s" % result
    assert "another cluster" in ours.kho(*STATUS, "--json", expect=8).json()["nodes"][1]["message"], \
        "status --json reports the foreign node"
    ours.kho("repair", expect=3, within=60)
    ours.kho("verify", expect=3)
    ours.kho("collection", "create", "later")
    assert "no such collection" in theirs.kho("get", "later", "k", expect=7).text, \
        "their map is unchanged"

    say("two foreign nodes: calls fail in time as unavailable, and return no foreign data")
    foreign_nodes.append(replace(ours, theirs, "c"))
    puts_and_gets(ours, 3)

    say("with seeds of both clusters, a client uses the first that responds and never mixes them")
    for _ in range(5):
        seeds = "127.0.0.1:%d,127.0.0.1:%d" % (ours.port("a"), theirs.port("a"))
        result = run(KHO, "--cluster", seeds, "--deadline", "3s", "get", "records", "key-1", expect=3)
        assert result.out == b"", "neither cluster has a quorum: %s" % result

    say("the nodes return to their own addresses")
    for log, process in foreign_nodes:
        process.terminate()
        assert process.wait(20) == 0, "the foreign node shuts down cleanly"
        text = open(log).read()
        assert "Sanitizer" not in text and "runtime error:" not in text, \
            "a sanitizer reported an error: " + text
    ours.start("b", "c")
    theirs.start("b", "c")
    ours.kho("repair", within=60)
    ours.kho("verify")
    for number in range(20):
        assert ours.kho("get", "records", "key-%d" % number).out == b"ours again", \
            "our records are intact"
        assert theirs.kho("get", "records", "key-%d" % number).out == b"theirs", \
            "their records are intact"
    assert theirs.kho("verify", "--json").json() == digests[1], \
        "no record was written to their cluster"
