"""The gateway's threads share its key tables, access keys, limits and metrics while it is reloaded and
stopped. Under ThreadSanitizer this test detects data races."""

import concurrent.futures
import itertools
import signal
import threading

import botocore.exceptions
import pytest

from gateway import ACCESS_KEY, SECRET, Gateway
from harness import wait_for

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
