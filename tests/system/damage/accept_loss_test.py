"""If two of three data directories are lost at once, repair cannot prove that all acknowledged
writes survived. It reports that, and continues only if an admin confirms, by typing `yes` on a
terminal or by passing --yes."""

import os
import pty
import shutil
import subprocess

import pytest

from harness import KHO, NODE, STATUS, await_replicas, path, run, say, start_subprocess


@pytest.fixture
def cluster(clusters):
    cluster = clusters.local(collection=None)
    with open(path("lines.txt"), "w") as file:
        for number in range(3000):
            file.write("line %d of what is left\n" % number)
    cluster.kho("import", "records", "lines.txt", "--format", "lines", "--create")
    await_replicas(cluster)
    return cluster


def accept_loss_on_terminal(cluster, reply):
    """Runs `kho cluster accept-loss` on a terminal and types `reply`. Returns the exit code and
    the output."""
    master, terminal = pty.openpty()
    process = start_subprocess([KHO, "--dir", cluster.dir, "cluster", "accept-loss"],
                               stdin=terminal,
                               stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    os.write(master, reply.encode() + b"\n")
    out, _ = process.communicate(timeout=200)
    os.close(master)
    os.close(terminal)
    return process.returncode, out.decode()


def test_no_confirmation_is_needed_without_a_loss(cluster):
    result = cluster.kho("cluster", "accept-loss", "--json")
    assert "accepted" not in result.json(), "there is nothing to accept: %s" % result


def test_a_loss_is_accepted_only_if_an_admin_confirms(cluster):
    say("b and c are reinitialised")
    for name in "bc":
        cluster.stop(name)
        shutil.rmtree(cluster.data(name))
        run(NODE, "init", cluster.data(name), "--segment-size", "32M")
        cluster.kho("local", "start", name, expect=None)
        cluster.kho("node", "readmit", name)
    result = cluster.kho("repair", expect=5, within=200)
    assert "accept-loss" in result.text, "the error names the remedy: %s" % result

    say("the loss is not accepted without confirmation")
    result = cluster.kho("cluster", "accept-loss", "--json", expect=5, within=200)
    report = result.json()
    assert not report["accepted"] and len(report["losses"]) == 4096, \
        "the affected partitions are listed: %s" % report["code"]
    assert sum(loss["records"] for loss in report["losses"]) == 3000, \
        "the surviving records are counted"
    assert [node["node"] for node in report["damaged_nodes"]] == ["b", "c"], \
        "the damaged nodes are named"
    code, text = accept_loss_on_terminal(cluster, "no")
    assert code == 5 and "nothing was accepted" in text, text
    assert "tombstones" in text, "the figures say what they count"
    cluster.kho(*STATUS, expect=3)  # the damage markers are still set

    say("the admin confirms")
    code, text = accept_loss_on_terminal(cluster, "yes")
    assert code == 0 and "accepted: " in text, text
    cluster.kho("verify")
    cluster.kho(*STATUS, expect=0)
    assert "an admin accepted" in cluster.log("b"), "the node logs the accepted loss"
    cluster.kill("a")
    cluster.kho("export", "records", path("out.txt"), within=60)
    with open(path("lines.txt"), "rb") as before, open(path("out.txt"), "rb") as after:
        assert sorted(before.read().splitlines()) == sorted(after.read().splitlines()), \
            "the surviving records are on b and c"
