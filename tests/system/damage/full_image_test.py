"""No acknowledged write is lost when a disk fills to its last block under load.

Each node has its own small ext4 file system. One disk fills, and then all. Writes fail with
ENOSPACE, and resume when space is freed. Every operation is checked. If the collection is audited,
reads and writes fail with EAUDIT instead, as soon as the nodes cannot log them.

Settings for --set: rounds=N, seed=N, json=FILE.

The nodes keep no reserve, so the file system itself fails their operations. full_disk_test.py
covers the reserve and the errors that a caller sees.
"""

import os
import random

import pytest

from disks import disk, enter_mount_namespace, fill_disk
from harness import await_replicas, say, wait_for
from history import OUTAGE_ERRORS, Story
from members import free_ports

MIB = 1 << 20


def free(member):
    stat = os.statvfs(os.path.dirname(member.data))
    return stat.f_bavail * stat.f_frsize


def ballast(member):
    return os.path.join(os.path.dirname(member.data), "ballast")


def fill(member):
    fill_disk(os.path.dirname(member.data))


def free_space(member):
    os.unlink(ballast(member))


def put(members):
    return members.kho("--deadline", "3s", "put", "probes", "probe", "v", expect=None, within=30)


def full(member, log_offset, audited):
    """Returns True if the node refuses the load. Without auditing, it logs that it has no space for
    a segment, whether the allocation failed or the node foresaw that."""
    output = member.log()[log_offset:]
    if audited:
        return any("audit" in line and "failed, and is tried again" in line for line in output.splitlines())
    return "no disk space for " in output or "too few for another segment" in output


def kill_on_full_disk(story, member):
    """Kills and restarts a node. The node serves again, unless it must first persist what its
    recovery found. In that case it exits with an error."""
    member.kill()
    member.start(serving=False)
    log_offset = member.log_offset
    wait_for("node %s serves or exits" % member.name,
             lambda: b"serving on" in member.log().encode()[log_offset:] or not member.running())
    story.fired("kill_while_full")
    if not member.running():
        assert "cannot start until space is freed" in member.log(), \
            "the node logs why it cannot start"
        story.fired("start_refused")


def refused(members, load, audited):
    assert load.process.poll() is None, "the load is still running"
    if not audited:  # The load overwrites its keys, so only new ones take the space that compaction frees.
        members.kho("--deadline", "1s", "put", "probes", os.urandom(8).hex(), "-", stdin=os.urandom(2 * MIB),
                    expect=None, within=30)
    result = put(members)
    return "cannot write to its audit log" in result.text if audited else result.code == 6


@pytest.mark.parametrize("audited", [True, pytest.param(False, marks=pytest.mark.slow)], ids=["audit_on", "audit_off"])
@pytest.mark.parametrize("io_engine", ["uring", pytest.param("posix", marks=pytest.mark.slow)], indirect=True)
def test_no_acknowledged_write_is_lost_on_a_full_disk(io_engine, clusters, settings, audited):
    opts = settings(rounds=1, seed=1, json="")
    random.seed(opts.seed)
    enter_mount_namespace()
    ports = free_ports(3)
    members = clusters.of([
        clusters.member(name, "127.0.0.1:%d" % port, options=("--reserve", "0"),
                        data=os.path.join(disk(name, 400 * MIB), "data"))
        for name, port in zip("abc", ports)])
    members.kho("collection", "set", "records", "--audit", "on" if audited else "off")
    members.kho("collection", "create", "others", "--audit", "off")
    members.admit("others")
    members.kho("collection", "create", "probes", "--audit", "on" if audited else "off")
    members.admit("probes")
    refusal = "EAUDIT" if audited else "ENOSPACE"
    members.kho("put", "others", "known", "before")
    await_replicas(members)
    # A write to a full disk may fail like any other write, after which the shard is read-only (R4).
    story = Story("full_image", members, opts.seed, opts.json, value_max=4000000,
                  allowed=OUTAGE_ERRORS | {"ENOSPACE", "EREADONLY", refusal})
    story.expect_faults("one_full", "all_full", "refused", "space_freed", "kill_while_full")

    for _ in range(opts.rounds):
        load = story.load(rate=4000, deadline=3000)
        story.wait_for_progress(load, 1000)
        one = random.choice(members.members)
        say("the disk of %s is full" % one.name)
        log_offset = len(one.log())
        fill(one)
        wait_for("the node reports that its disk is full", lambda: full(one, log_offset, audited), 90)
        story.fired("one_full")
        story.wait_for_progress(load, 1000)
        assert free(one) < MIB, "the disk is completely full: %d bytes are free" % free(one)

        say("a node dies and starts on a full disk")
        kill_on_full_disk(story, one)
        story.wait_for_progress(load, 1000)

        say("the other disks are full too")
        for member in members:
            if member is not one:
                fill(member)
        wait_for("writes are refused", lambda: refused(members, load, audited), 90)
        story.fired("all_full")
        load.stop()
        # A write that one replica has stored ends in doubt instead. Compaction may give the last
        # node space again before the load has sent it a write, so the load then fills that space.
        for _ in range(5):
            if refusal not in story.statuses:
                load = story.load(rate=4000, deadline=1000)
                story.wait_for_progress(load, 500)
                wait_for("writes are refused", lambda: refused(members, load, audited), 90)
                load.stop()
        assert story.statuses.get(refusal, 0) > 0, "clients got %s: %s" % (refusal, story.statuses)
        story.fired("refused", story.statuses[refusal])
        if not audited:  # Reads succeed, except those that need a rewrite.
            # The load also writes, and each write that only one replica stores waits for its deadline.
            reads = story.load(rate=2000, operations=4000).wait(within=180)
            assert reads["read"] + reads["absent"] > 300, \
                "reads succeed while the disks are full: %s" % reads
        assert members.kho("get", "others", "known").out == b"before", \
            "an unaudited record that all replicas have is readable"

        say("space is freed")
        for member in members:
            free_space(member)
            if not member.running():
                member.start()
        wait_for("writes are accepted", lambda: put(members).code == 0, 60)
        story.fired("space_freed")
        load = story.load(rate=1000, deadline=3000)
        story.wait_for_progress(load, 3000)
        load.stop()
    story.verify(with_each_node_down=False)
