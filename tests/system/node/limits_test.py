"""Every limit of a node gives a warning before it is reached, and an admin can get past it with kho's
own commands. The sizing guide's formula agrees with what a secured node holds."""

import os
import pathlib
import re
import subprocess

import pytest

from clusters import issue
from disks import disk, enter_mount_namespace, fill_disk
from harness import BIN, NODE, ROOT, STATUS, Program, path, run, say, start_subprocess, wait_for

MIB = 1 << 20


def status(cluster):
    return cluster.kho(*STATUS, "--json", expect=None).json()


def stats(cluster):
    return status(cluster)["nodes"][0]["stats"]


def limits(cluster):
    """Returns the codes of the problems, and of the warnings about limits."""
    found = status(cluster)
    return sorted(one["code"] for one in found["problems"] + found["warnings"]
                  if re.search("_(filling|backlog|full|low)$", one["code"]))


def add_keys(cluster, name, count, **options):
    """Imports `count` new keys as the service. They start with `name`."""
    pathlib.Path(path(name)).write_bytes(b"x\n" * count)
    return cluster.kho("import", "records", name, "--format", "lines", "--no-compare", "--json", "--certs",
                       cluster.service, "--reinstate", within=300, **options).json()


def succeeds(cluster, *args):
    return cluster.kho(*args, expect=None).code == 0


# --- Memory ------------------------------------------------------------------------------------------


def keys_by_the_guide(memory_mib):
    text = pathlib.Path(ROOT, "node/doc/sizing.md").read_text()
    rows = re.findall(r"^\|.*\| (\d+) MiB \+ (\d+) bytes per key \|$", text, re.M)
    assert len(rows) == 2, "the guide has a formula for small shards, and one for large ones"
    return max((memory_mib - int(fixed)) * MIB // int(per_key) for fixed, per_key in rows)


@pytest.mark.parametrize("memory_mib", [128, 256, 1024, 1400, 2048, 6144])
@pytest.mark.slow
def test_the_guide_and_the_check_agree_with_the_room_of_a_secured_shard(clusters, memory_mib):
    memory = "--memory", "%dM" % memory_mib
    cluster = clusters.loopback("a", options=memory)
    cluster.kho("put", "records", "k", "v")
    room, promised = stats(cluster)["key_room"], keys_by_the_guide(memory_mib)
    assert promised <= room <= 1.1 * promised + 300000, "the guide promises %d keys" % promised
    node, = cluster
    text = " ".join(run(NODE, "check", node.data, *node.security, *memory, expect=None).text.split())
    if "lower --memory" not in text:
        verdict, millions = re.search(r"(\w+) memory --memory of \d+ MiB holds about ([\d.]+) million", text).groups()
        assert abs(float(millions) * 1e6 - room) <= 0.02 * room + 50000, "the check says %s" % millions
        assert verdict == ("warning" if memory_mib == 128 else "ok")
        assert ("suits only a trial" in node.log()) == (memory_mib == 128), "the start agrees"


def shown_room(cluster):
    details = cluster.kho(*STATUS, "--details", expect=None).text
    return int(re.search(r"^NODE +KEY ROOM .*\na +([\d,]+) ", details, re.M)[1].replace(",", ""))


def memory_beside_the_index(cluster):
    now = stats(cluster)
    return now["memory_bytes"] - now["index_bytes"]


def test_memory_warns_in_time_and_a_full_node_restarts_and_gets_room_from_a_drop(clusters):
    cluster = clusters.loopback("a", options=("--memory", "112M"))
    node, = cluster
    idle = memory_beside_the_index(cluster)
    add_keys(cluster, "first", 50000)
    room = stats(cluster)["key_room"]
    assert limits(cluster) == []

    say("the warning comes while the node still takes keys, and the reported room is real")
    add_keys(cluster, "second", room * 85 // 100)
    assert limits(cluster) == ["memory_filling"]
    # The room varies with the buffers in use. Preallocating a segment takes as much memory as 8,000 keys.
    wait_for("the node to free its buffers", lambda: memory_beside_the_index(cluster) < idle + MIB // 16)
    wait_for("the status to show the room", lambda: abs(shown_room(cluster) - stats(cluster)["key_room"]) < 1000)
    add_keys(cluster, "third", stats(cluster)["key_room"])
    last = add_keys(cluster, "fourth", 200000, expect=6)
    assert last["code"] == "EFULL" and last["stored"] < 100000, "little more fits: %s" % last
    full = stats(cluster)
    assert (limits(cluster), full["key_room"], full["memory_percent"]) == (["memory_full"], 0, 100)

    say("the full node restarts after a crash, and a drop frees its memory")
    node.kill()
    node.start()
    assert cluster.kho("get", "records", "first:1").out == b"x"
    cluster.kho("collection", "drop", "records", "--yes")
    cluster.kho("trash", "empty", "--yes")
    cluster.kho("collection", "create", "next")
    cluster.kho("put", "next", "k", "v")
    assert limits(cluster) == [] and stats(cluster)["key_room"] > room


@pytest.mark.slow
def test_the_fullest_shard_decides_about_memory_and_quota(clusters):
    cluster = clusters.loopback("a", shards=2)
    cluster.kho("collection", "create", "groups", "--separator", "/", "--quota", "2M")
    cluster.admit("groups")
    cluster.kho("put", "groups", "one/a", "-", stdin=b"x" * 1000000)
    quota, = status(cluster)["security"]["quotas"]
    assert (limits(cluster), quota["percent"]) == (["quota_filling"], 95), "although half of it is unused"
    assert stats(cluster)["key_room"] < 512 * MIB // 64, "the room is that of one shard"

    say("a delete or a higher quota is the way out")
    cluster.kho("put", "groups", "one/b", "-", stdin=b"x" * 100000)
    assert cluster.kho("put", "groups", "one/c", "v", "--json", expect=6).json()["code"] == "EQUOTA"
    cluster.kho("del", "groups", "one/b")
    cluster.kho("put", "groups", "one/c", "v")
    cluster.kho("collection", "set", "groups", "--quota", "4M")
    assert limits(cluster) == []


# --- The disk and the audit log ----------------------------------------------------------------------


def free(directory):
    return os.statvfs(directory).f_bavail * os.statvfs(directory).f_frsize


def small_node(clusters, reserve):
    enter_mount_namespace()
    directory = disk("a", 300 * MIB)
    return directory, clusters.loopback("a", data=os.path.join(directory, "data"),
                                        options=("--reserve", reserve, "--audit-max", "48M"))


def fill_with_records(cluster):
    """Fills the disk with the collection `junk`, and returns the findings that were seen on the way."""
    cluster.kho("collection", "create", "junk")
    pathlib.Path(path("scan")).write_bytes(os.urandom(8 * MIB))
    seen = []
    while cluster.kho("put", "junk", str(len(seen)), "@scan", expect=None).code == 0:
        seen.append(limits(cluster))
    return seen


def read_many(cluster, **options):
    """Adds about 200 KiB to the audit log."""
    return cluster.kho("stat", "records", *("%d" % key for key in range(10000)), **options)


def leave_free(directory, size):
    with open(os.path.join(directory, "other"), "wb") as file:
        os.posix_fallocate(file.fileno(), 0, free(directory) - size)


@pytest.mark.slow
def test_disk_warns_in_time_and_a_drop_frees_it_while_another_program_takes_every_block(clusters):
    directory, cluster = small_node(clusters, "64M")
    node, = cluster
    cluster.kho("put", "records", "lan", "v")
    seen = fill_with_records(cluster)
    assert seen[0] == [] and ["disk_filling"] in seen, "the warning precedes the refusal: %s" % seen

    say("the node restarts after a crash, and deletes a collection")
    fill_disk(directory)
    other = start_subprocess(["sh", "-c", 'while :; do head -c 1M /dev/zero >>"$0"; sleep 0.1; done',
                              os.path.join(directory, "runaway")], stderr=subprocess.DEVNULL)
    node.kill()
    wait_for("the other program to take what is free", lambda: free(directory) == 0)
    node.start()
    cluster.kho("collection", "drop", "junk", "--yes")
    cluster.kho("trash", "empty", "--yes")
    wait_for("the segments to be freed", lambda: len(node.segments()) <= 4)
    other.kill()
    os.remove(os.path.join(directory, "runaway"))
    wait_for("a put", lambda: succeeds(cluster, "put", "records", "minh", "v"))
    assert cluster.kho("get", "records", "lan").out == b"v"


@pytest.mark.slow
def test_reads_do_not_take_the_reserve_if_no_auditor_is_listed(clusters):
    directory, cluster = small_node(clusters, "8M")
    cluster.kho("put", "records", "lan", "v")
    leave_free(directory, 6 * MIB - 4096)
    wait_for("the node to notice", lambda: "disk_low" in limits(cluster))
    for _ in range(20):
        read_many(cluster, expect=1)
    assert stats(cluster)["audit_dropped_blocks"] > 0 and free(directory) > 4 * MIB
    cluster.kho("del", "records", "lan")


@pytest.mark.slow
def test_backlog_does_not_take_the_reserve_and_the_admin_and_the_auditor_can_work(clusters):
    directory, cluster = small_node(clusters, "8M")
    auditor = issue("auditor", "court")
    cluster.kho("auditor", "add", "court")
    cluster.kho("collection", "create", "junk")
    cluster.kho("put", "records", "lan", "v")
    leave_free(directory, 6 * MIB - 4096)
    wait_for("the node to notice", lambda: "disk_low" in limits(cluster))
    seen = []
    while "audit_full" not in limits(cluster):
        read_many(cluster, expect=None)
        seen += limits(cluster)
        assert len(seen) < 60, "the log stops growing"
    assert "audit_backlog" in seen and stats(cluster)["audit_dropped_blocks"] == 0 and free(directory) > 4 * MIB
    assert cluster.kho("get", "records", "lan", "--certs", os.environ["KHO_CERTS"]).out == b"v"
    cluster.kho("collection", "drop", "junk", "--permanent", "--yes")

    cluster.kho("audit", "collect", "archive", "--certs", auditor)
    wait_for("the service to read again", lambda: succeeds(cluster, "get", "records", "lan"))


# --- Connections, files and the map ------------------------------------------------------------------


def test_admin_works_while_services_hold_all_connections_and_most_files(clusters):
    cluster = clusters.loopback("a", options=("--connections", "40"))
    cluster.kho("collection", "create", "junk")
    assert limits(cluster) == []
    crowd = Program(os.path.join(BIN, "system_crowd"), cluster.cluster, "records", "40", "300", "60000",
                    environment=cluster.as_service())
    assert crowd.process.stdout.readline() == b"0 failures\n"
    assert limits(cluster) == ["connections_filling"]
    cluster.kho("collection", "drop", "junk", "--permanent", "--yes")
    crowd.wait()


@pytest.mark.slow
def test_segments_and_connections_count_towards_the_limit_on_open_files(clusters):
    cluster = clusters.loopback("a", prefix=("prlimit", "--nofile=100"))
    cluster.kho("put", "records", "k", "v")
    found = stats(cluster)
    assert found["files_percent"] == found["segments"] + found["connections"] + 16


@pytest.mark.slow
def test_map_warns_before_it_is_full_of_grants_and_a_removal_makes_room(clusters):
    cluster = clusters.loopback("a")
    assert limits(cluster) == []
    policy = cluster.kho("policy", "export").out.decode()
    grant = re.search(r"^grant = application .*\n", policy, re.M)[0]

    def apply(count, *options, expect=0):
        pathlib.Path(path("policy")).write_text(policy.replace(grant, grant + "".join(
            grant.replace("application", "s%d" % number) for number in range(count - 1))))
        return cluster.kho("policy", "apply", "policy", *options, expect=expect)
    room = 3000 - int(re.search(r"(\d+) of its 3000 grants", apply(3000, "--plan", expect=None).text)[1])
    apply(room * 9 // 10 - 2)
    assert limits(cluster) == []
    apply(room * 9 // 10 + 2)
    assert limits(cluster) == ["map_filling"]
    apply(room)
    more = "grant", "add", "more", "records", "read", "--purpose", "test", "--until", "1y"
    assert not succeeds(cluster, *more)
    cluster.kho("grant", "rm", "s0", "records")
    cluster.kho(*more)
    cluster.kho("collection", "drop", "records", "--permanent", "--yes")
    assert limits(cluster) == []
