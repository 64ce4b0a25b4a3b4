"""With their default settings, the programs fit themselves to the memory limit and the CPU quota of a container.
Setting: limit=128, the gateway's limit in MiB during the overload."""

import concurrent.futures
import contextlib
import os
import pathlib

import pytest

from cgroups import CpuQuota, MemoryLimit
from gateway import ACCESS_KEY, SECRET, Gateway
from harness import KHO, NODE, Program, add_cleanup, path, raise_file_limit, reserve_ports, run, say, wait_for
from raw_client import Request, connect, put, send

MIB = 1 << 20
pytestmark = pytest.mark.unsanitized


@pytest.fixture(scope="module")
def cluster(clusters):
    cluster = clusters.local()
    cluster.kho("collection", "create", "files", "--objects")
    cluster.admit("files")
    return cluster


def gateway_in(cgroup, cluster, *options):
    return Gateway(cluster, *options, wrapper=(*cgroup.wrapper, "env", "-u", "RUNTIME_DIRECTORY"))


def test_node_takes_three_quarters_of_its_limit():
    checked = run(*MemoryLimit(400).wrapper, NODE, "check", path("data"), expect=None)
    assert "--memory of 300 MiB holds" in " ".join(checked.text.split())


def test_a_small_limit_does_not_keep_a_node_from_starting():
    """Four shards need 320 MiB, but use far less while they have few keys."""
    run(NODE, "init", path("four"), "--shards", "4", "--segment-size", "32M")
    log = pathlib.Path(path("four.log"))

    for mib in 400, 300:
        log.write_text("")
        node = Program(*MemoryLimit(mib).wrapper, "sh", "-c", 'exec "$0" run "$1" --listen 127.0.0.1:0 2>"$1.log"', NODE, path("four"))
        wait_for("the start", lambda: "memory 320 MiB" in log.read_text())
        node.stop()
        assert ("raise that limit" in log.read_text()) == (mib < 320)


def test_trial_divides_its_limit():
    limit, kho = MemoryLimit(1200), (KHO, "--dir", path("trial"))
    reserve_ports(path("trial"))
    add_cleanup(lambda: run(*kho, "local", "down", "--destroy", expect=None))

    run(*limit.wrapper, *kho, "local", "up", "--secure", "--s3")
    assert "\nmemory 200M\n" in pathlib.Path(path("trial/cluster")).read_text()
    assert "using up to 300 MiB" in pathlib.Path(path("trial/s3/log")).read_text()


def test_gateway_has_no_more_clients_than_its_quota(cluster):
    assert " and 1 client," in gateway_in(CpuQuota(0.8), cluster).log()


def test_gateway_warns_of_a_limit_that_does_not_suit(cluster):
    log = gateway_in(MemoryLimit(512), cluster, "--memory", "3G").log()
    assert "--memory is 3072 MiB, but the cgroup limit in " in log and "using up to 256 MiB" in log

    assert "give it at least 128 MiB" in gateway_in(MemoryLimit(100), cluster).log()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["downloads", "uploads", pytest.param("records", marks=pytest.mark.slow)])
def test_overloaded_gateway_stays_within_its_limit(cluster, settings, kind):
    """The stalled transfers of ten callers ask for several times the limit."""
    mib = settings(limit=128).limit
    limit = MemoryLimit(mib)
    gateway, data = gateway_in(limit, cluster), os.urandom(16 * MIB)
    raise_file_limit()
    callers = ["caller-%d" % number for number in range(10)]
    gateway.write_keys(dict.fromkeys([ACCESS_KEY, *callers], SECRET))
    wait_for("the new keys", lambda: send(gateway, put("new", 0, access_key=callers[0])) == (200, b""))
    bucket = "records" if kind == "records" else "files"
    assert send(gateway, put("large", len(data), bucket) + data) == (200, b"")

    def stall(number):
        connection, caller = connect(gateway), callers[number % len(callers)]
        with contextlib.suppress(ConnectionError):  # The gateway may evict any of them.
            if kind == "uploads":
                connection.sendall(put(number, len(data), bucket, access_key=caller) + data[:MIB - 1])
            else:
                connection.sendall(Request("GET", "/%s/large" % bucket, access_key=caller).head())
                connection.recv(1)
        return connection

    with concurrent.futures.ThreadPoolExecutor(3 * mib) as pool:
        stalled = list(pool.map(stall, range(3 * mib)))
    wait_for("a refusal", lambda: "failed with SlowDown" in gateway.log() or gateway.process.poll())
    for connection in stalled:
        connection.close()

    wait_for("the gateway serves again",
             lambda: send(gateway, Request("GET", "/%s/large" % bucket).head()) == (200, data))
    say("the cgroup's peak is %d MiB" % limit.peak_mib())
    assert limit.peak_mib() < mib


@pytest.mark.slow
def test_gateway_stays_within_its_limit_while_reads_rewrite_large_records(clusters):
    """One node has missed the records, and another is down, so even a HEAD or a listing must fetch and rewrite them."""
    cluster, data, limit = clusters.local(), os.urandom(8 * MIB), MemoryLimit(128)
    cluster.stop("c")
    for number in range(20):
        cluster.kho("put", "records", str(number), "-", stdin=data)
    gateway = gateway_in(limit, cluster, "--deadline", "50s")
    s3 = gateway.s3

    def listed_sizes():
        with contextlib.suppress(s3.exceptions.ClientError):  # The key table or a connection may not be ready.
            return [entry["Size"] for entry in s3.list_objects_v2(Bucket="records")["Contents"]]

    wait_for("the key table", listed_sizes, 120)
    cluster.start("c")
    cluster.stop("b")
    wait_for("the gateway reaches c", lambda: send(gateway, Request("GET", "/records/absent").head())[0] == 404, 120)

    with concurrent.futures.ThreadPoolExecutor(20) as pool:
        heads = list(pool.map(lambda _: s3.head_object(Bucket="records", Key="0"), range(20)))
    assert {head["ContentLength"] for head in heads} == {len(data)}
    assert wait_for("the listing", listed_sizes, 120) == [len(data)] * 20

    say("the cgroup's peak is %d MiB" % limit.peak_mib())
    assert limit.peak_mib() < 128


def test_key_tables_stay_within_the_limit(cluster):
    """/dev/shm has room for all these tables, but the cgroup has not. A long key takes over 4 KiB of a table."""
    counts = {"huge": 30000, "first": 2500, "second": 2500}
    for bucket, count in counts.items():
        cluster.kho("collection", "create", bucket)
        cluster.admit(bucket)
        cluster.kho("import", bucket, "-", "--format", "csv", "--key", "key", within=300,
                    stdin=b"key\n" + b"".join(b"%01000d\n" % number for number in range(count)))
    limit = MemoryLimit(128)
    gateway = gateway_in(limit, cluster)

    def lists(bucket):
        return send(gateway, Request("GET", "/%s?max-keys=1" % bucket).head())[0] == 200

    assert not lists("huge")
    wait_for("the warning", lambda: "the key tables have used up their memory" in gateway.log(), 120)

    say("the memory is free again, and an idle table gives way to one that is wanted")
    wait_for("the first listing", lambda: lists("first"))
    wait_for("the second listing", lambda: lists("second"))
    assert gateway.metrics()["kho_s3_key_tables"] == 1
    say("the cgroup's peak is %d MiB" % limit.peak_mib())
    assert limit.peak_mib() < 128
