"""An open-loop load of S3 requests, with boto3 and its default retries. overload_trial.py runs it as a program:

    open_s3_load.py URL BUCKET s3-get|s3-put CLIENTS TIMEOUT_MS BYTES

The environment has the access key. The input and the output are those of tests/system/lib/open_load.c.
A call is good if any of its attempts succeeds within the timeout.
"""

import itertools
import os
import random
import sys
import threading
import time

KEYS = 64


class Load:
    def __init__(self, url, bucket, kind, clients, timeout_ms, size):
        # bench/jobs imports this module too, and must work without boto3.
        import boto3
        import botocore.config
        import botocore.exceptions

        config = botocore.config.Config(read_timeout=int(timeout_ms) / 1000, retries={"mode": "legacy"}, proxies={},
                                        max_pool_connections=1000, parameter_validation=False)
        self.clients = [boto3.client("s3", endpoint_url=url, region_name="us-east-1", config=config)
                        for _ in range(int(clients))]
        self.errors = botocore.exceptions.BotoCoreError, botocore.exceptions.ClientError
        self.bucket, self.kind, self.size = bucket, kind, int(size)
        self.per_s = 0
        self.ended = []  # the duration of each call that has ended since the last report, or None if it has failed

    def put(self, number):
        random.choice(self.clients).put_object(Bucket=self.bucket, Key=str(number), Body=random.randbytes(self.size))

    def get(self, number):
        random.choice(self.clients).get_object(Bucket=self.bucket, Key=str(number % KEYS))["Body"].read()

    def call(self, number):
        began = time.monotonic()
        try:
            (self.get if self.kind == "s3-get" else self.put)(number)
            self.ended.append(time.monotonic() - began)
        except self.errors:
            self.ended.append(None)

    def offer(self):
        """Starts a thread for each call, so that none waits for another."""
        due = time.monotonic()
        for number in itertools.count():
            per_s = self.per_s
            due += random.uniform(0, 2 / per_s) if per_s else 0.05
            time.sleep(max(0, due - time.monotonic()))
            if per_s:
                threading.Thread(target=self.call, args=(number,), daemon=True).start()

    def report(self):
        for due in itertools.count(time.monotonic()):
            time.sleep(max(0, due - time.monotonic()))
            ended = [self.ended.pop() for _ in range(len(self.ended))]
            good = [seconds for seconds in ended if seconds is not None]
            print(len(good), len(ended) - len(good), sum(good), flush=True)


def main():
    load = Load(*sys.argv[1:])
    for number in range(KEYS if load.kind == "s3-get" else 0):
        load.put(number)

    for work in load.offer, load.report:
        threading.Thread(target=work, daemon=True).start()
    for line in sys.stdin:
        load.per_s = float(line)
    os._exit(0)  # The interpreter must not shut down under the threads.


if __name__ == "__main__":
    main()
