"""The gateway's threads share its key tables, access keys, limits and metrics while it is reloaded and
stopped. Under ThreadSanitizer this test detects data races."""

import concurrent.futures
import itertools
import os
import re
import signal
import threading

import botocore.exceptions
import pytest

from gateway import ACCESS_KEY, SECRET, Gateway
from harness import run, wait_for

pytestmark = pytest.mark.threads
SIZES = 100, 300 << 10, 3 << 20


def test_requests_overlap_reloads_and_the_shutdown(clusters):
    cluster = clusters.local()
    cluster.kho("collection", "create", "files", "--objects", "--quota", "10G")
    cluster.admit("files")
    gateway, stopping, rounds = Gateway(cluster), threading.Event(), [0] * 6

    def use(number):
        bucket, key, s3 = ("records", "files")[number % 2], "key-%d" % number, gateway.s3
        try:
            for size in itertools.cycle(SIZES):
                data = bytes([rounds[number] % 256]) * size
                s3.put_object(Bucket=bucket, Key=key, Body=data)
                s3.copy_object(Bucket=bucket, Key=key + "-copy", CopySource={"Bucket": bucket, "Key": key})
                assert s3.get_object(Bucket=bucket, Key=key + "-copy")["Body"].read() == data
                s3.delete_object(Bucket=bucket, Key=key + "-copy")
                listing = s3.list_objects_v2(Bucket=bucket, Prefix=key)["Contents"]
                assert [(row["Key"], row["Size"]) for row in listing] == [(key, size)]
                rounds[number] += 1
        except botocore.exceptions.BotoCoreError:
            assert stopping.is_set(), "only the shutdown breaks a connection"

    with concurrent.futures.ThreadPoolExecutor(len(rounds)) as pool:
        users = [pool.submit(use, number) for number in range(len(rounds))]
        try:
            for count in range(2, 5):
                gateway.write_keys(dict.fromkeys([ACCESS_KEY, *map(str, range(1, count))], SECRET))
                gateway.process.send_signal(signal.SIGHUP)
                wait_for("the reload", lambda: gateway.metrics() and "%d access keys" % count in gateway.log())
                wait_for("progress", lambda: min(rounds) >= count or any(user.done() for user in users), 120)
        finally:
            stopping.set()
            gateway.stop()
    for user in users:
        user.result()


@pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="the machine has one core")
@pytest.mark.slow
def test_large_transfers_use_several_clients_even_in_a_new_bucket(clusters):
    cluster, data = clusters.local(), os.urandom(1 << 20)
    gateway = Gateway(cluster, "--memory", "1G", certs=cluster.admin)
    for _ in range(2):
        gateway.s3.create_bucket(Bucket="files")
        for key in "abcdefgh":
            gateway.s3.put_object(Bucket="files", Key=key, Body=data)
            assert gateway.s3.get_object(Bucket="files", Key=key)["Body"].read() == data
            gateway.s3.delete_object(Bucket="files", Key=key)
        gateway.s3.delete_bucket(Bucket="files")
    sockets = run("ss", "-tipnO", "dst", cluster.seeds().split(",")[0]).text
    sent = re.findall(r"pid=%d,.*bytes_acked:(\d+)" % gateway.process.pid, sockets)
    assert sum(int(count) > len(data) for count in sent) == 2, "each client has its own connection to a node"
