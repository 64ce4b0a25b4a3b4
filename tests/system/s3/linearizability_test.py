"""Puts, conditional puts, deletes, gets and listings through two gateways are linearizable per key,
while gateways and nodes are killed. Clients do not retry. A write that gets the status 500 or no
response is in doubt, and one that gets another error must have had no effect. Each page of a listing
counts as a read of every key in its range, present or absent.

Settings for --set: rounds=N (each kills both gateways and a node), seed=N.
"""

import collections
import concurrent.futures
import itertools
import os
import random
import threading
import time
from pathlib import Path

import botocore.exceptions
import pytest

from gateway import Gateway
from harness import BIN, history_path, run, say

BUCKET, WRITERS, LISTERS = "things", 3, 4
NOTHING, SOMETHING, ALWAYS = 0, -1, -1  # as register_check reads values and conditions
CHUNKED = 17000  # an object of this size has a chunk

Op = collections.namedtuple("Op", "kind value condition begun ended")
Page = collections.namedtuple("Page", "after last sizes begun ended")


def body_of(key, size):
    """A value is identified by its size, because that is what a listing shows."""
    return ("%s %d;" % (key, size) * size)[:size].encode()


def attempt(call, **arguments):
    """Returns the HTTP status and the response. The status is 500 if the response was lost, and 503
    if the request was not sent."""
    try:
        response = call(Bucket=BUCKET, **arguments)
        if "Body" in response:
            response["Body"] = response["Body"].read()
        return 200, response
    except botocore.exceptions.ClientError as error:
        status = error.response["ResponseMetadata"]["HTTPStatusCode"]
        assert status in (404, 409, 412, 500, 503), error.response
        assert status != 404 or error.response["Error"]["Code"] == "NoSuchKey", error.response
        return status, None
    except botocore.exceptions.EndpointConnectionError:
        time.sleep(0.02)
        return 503, None
    except botocore.exceptions.BotoCoreError:
        return 500, None


class History:
    """Runs the clients, and records what they see."""

    def __init__(self, cluster, gateways, seed):
        self.cluster, self.gateways, self.random = cluster, gateways, random.Random(seed)
        self.ops, self.pages = collections.defaultdict(list), []
        self.mismatches = collections.defaultdict(list)  # the writes whose If-Match has failed
        self.numbers = collections.defaultdict(lambda: itertools.count(1))
        self.etags, self.latest = {}, {}  # the ETag of each (key, size), and the size last seen
        self.started, self.stopping = time.monotonic(), threading.Event()
        self.checks = itertools.count(1)

    def saw(self, key, size, etag):
        assert self.etags.setdefault((key, size), etag) == etag, "a value has one ETag"
        self.latest[key] = size

    def get(self, s3, key):
        begun = time.monotonic_ns()
        status, response = attempt(s3.get_object, Key=key)
        size = len(response["Body"]) if status == 200 else NOTHING
        if status in (200, 404):
            self.ops[key].append(Op("read", size, ALWAYS, begun, time.monotonic_ns()))
        if status == 200:
            assert response["Body"] == body_of(key, size)
            self.saw(key, size, response["ETag"])

    def write(self, s3, key, size, condition):
        headers = {} if condition == ALWAYS else {"If-None-Match": "*"} if condition == NOTHING else \
            {"If-Match": self.etags[key, condition]}
        s3.conditions.clear()
        s3.conditions.update(headers)
        begun = time.monotonic_ns()
        status, response = attempt(s3.put_object, Key=key, Body=body_of(key, size)) if size else \
            attempt(s3.delete_object, Key=key)
        op = Op("write" if status == 200 else "doubt", size, condition, begun, time.monotonic_ns())
        if status in (200, 500):
            self.ops[key].append(op)
        elif status in (404, 412):
            assert condition != ALWAYS
            self.ops[key].append(Op("read", NOTHING if status == 404 else SOMETHING, ALWAYS, begun, op.ended))
        if status == 412 and condition != NOTHING:
            self.mismatches[key].append(op)
        if status == 200 and size:
            self.saw(key, size, response["ETag"])

    def list(self, s3, after, limit):
        begun = time.monotonic_ns()
        status, response = attempt(s3.list_objects_v2, StartAfter=after, MaxKeys=limit)
        if status != 200:
            return False
        ended, contents = time.monotonic_ns(), response.get("Contents", [])
        keys = [entry["Key"] for entry in contents]
        assert keys == sorted(set(keys)) and all(key > after for key in keys) and len(keys) <= limit
        for entry in contents:
            self.saw(entry["Key"], entry["Size"], entry["ETag"])
        last = "~" if not response["IsTruncated"] else keys[-1] if keys else after
        self.pages.append(Page(after, last, {entry["Key"]: entry["Size"] for entry in contents}, begun, ended))
        return True

    def step_writer(self, s3, rng):
        """Half of the calls contend for a few keys. The other keys are in use only briefly, so that no
        later write hides a change that a key table has lost."""
        recent = int((time.monotonic() - self.started) * 10) + rng.randrange(2)
        key = "hot/%d" % rng.randrange(3) if rng.random() < 0.5 else "brief/%06d" % recent
        size = next(self.numbers[key]) + (CHUNKED if rng.random() < 0.2 else 0)
        choice = rng.random()
        if choice < 0.25:
            self.get(s3, key)
        elif choice < 0.4:
            self.write(s3, key, NOTHING, ALWAYS)
        else:
            self.write(s3, key, size, ALWAYS if choice < 0.65 else NOTHING if choice < 0.8 else
                       self.latest.get(key, NOTHING))

    def step_lister(self, s3, rng):
        known = list(self.ops)
        self.list(s3, rng.choice(known) if known and rng.random() < 0.8 else "", rng.choice((2, 30, 1000)))
        time.sleep(rng.random() * 0.1)

    def connect(self, gateway):
        """Older versions of boto3 have no parameters for conditional puts."""
        s3, conditions = gateway.client(), {}
        s3.conditions = conditions
        s3.meta.events.register("before-call.s3.PutObject",
                                lambda params, **_: params["headers"].update(conditions))
        return s3

    def client(self, step, connections, seed):
        rng = random.Random(seed)
        while not self.stopping.is_set():
            step(rng.choice(connections), rng)

    def run(self, rounds):
        steps = [self.step_writer] * WRITERS + [self.step_lister] * LISTERS
        connections = [[self.connect(gateway) for gateway in self.gateways] for _ in steps]
        self.stopping.clear()
        with concurrent.futures.ThreadPoolExecutor(len(steps)) as pool:
            clients = [pool.submit(self.client, step, own, self.random.random())
                       for step, own in zip(steps, connections)]
            try:
                for _ in range(rounds):
                    self.kill_round()
            finally:
                self.stopping.set()
            for client in clients:
                client.result()
        for s3 in connections[0]:
            assert any(self.list(s3, "", 1000) for _ in range(10)), "listings work after the faults"

    def kill_round(self):
        node = self.random.choice(self.cluster.names)
        for gateway, act in zip(self.gateways, (self.cluster.kill, self.cluster.start)):
            time.sleep(0.5 + self.random.random())
            gateway.kill()
            gateway.start()
            time.sleep(self.random.random())
            act(node)

    def could_differ(self, key, refused):
        """Returns True if another value may have replaced the expected one before a refused write ended.
        register_check has no read of "any value but this one"."""
        writes = [op for op in self.ops[key] if op.kind != "read"]
        expected, = [op for op in writes if op.value == refused.condition]
        return any(op.value not in (NOTHING, expected.value) and op.begun < refused.ended and
                   (op.kind == "doubt" or op.ended > expected.begun) for op in writes)

    def violations(self):
        """Returns the history of each key that is not linearizable."""
        histories = {}
        for key in set(self.ops).union(*(page.sizes for page in self.pages)):
            histories[key] = self.ops[key] + [
                Op("read", page.sizes.get(key, NOTHING), ALWAYS, page.begun, page.ended)
                for page in self.pages if page.after < key <= page.last]
        text = "".join("".join("%s %d %d %d %d\n" % op for op in ops) + "\n" for ops in histories.values())
        Path(history_path(next(self.checks))).write_text(text)
        verdicts = run(os.path.join(BIN, "register_check"), stdin=text.encode(), within=300).out.decode().splitlines()
        assert len(verdicts) == len(histories) and "gave up" not in verdicts
        return {key: sorted(ops, key=lambda op: op.begun) for (key, ops), verdict in zip(histories.items(), verdicts)
                if verdict != "ok" or not all(self.could_differ(key, op) for op in self.mismatches[key])}


@pytest.fixture
def opts(settings):
    return settings(rounds=3, seed=random.randrange(1 << 30))


def start(clusters, opts, kind, **gateway_options):
    say("seed %d" % opts.seed)
    cluster = clusters.local(None)
    cluster.kho("collection", "create", BUCKET, *(["--objects"] if kind == "objects" else []))
    cluster.admit(BUCKET)
    return History(cluster, [Gateway(cluster, **gateway_options) for _ in range(2)], opts.seed)


def start_mutated(clusters, opts, mutation):
    return start(clusters, opts, "records", program=os.path.join(BIN, "kho-s3-mutated"),
                 environment={"KHO_MUTATION": mutation})


def expect_linearizable(history):
    violations = history.violations()
    assert not violations, "%d keys are not linearizable, such as %s:\n%s" % (
        len(violations), min(violations), "\n".join(map(str, violations[min(violations)][:300])))


@pytest.mark.parametrize("kind", ["records", "objects"])
@pytest.mark.slow
def test_history_is_linearizable(clusters, opts, kind):
    history = start(clusters, opts, kind)
    history.run(opts.rounds)
    expect_linearizable(history)
    ops = [op for ops in history.ops.values() for op in ops]
    counts = collections.Counter("conditional" if op.condition != ALWAYS and op.kind == "write" else op.kind
                                 for op in ops)
    say("%s, and %d pages" % (dict(counts), len(history.pages)))
    assert min(counts["read"], counts["write"], counts["conditional"], len(history.pages)) >= 10


@pytest.mark.parametrize("mutation", ["catch_up_skipped", "earlier_catch_up_shared", "cursor_before_page"])
@pytest.mark.slow
def test_mutation_is_detected(clusters, opts, mutation):
    history = start_mutated(clusters, opts, mutation)
    for _ in range(20):
        history.run(1)
        if history.violations():
            return
    pytest.fail("the mutation was not detected")


@pytest.mark.slow
def test_slow_tables_alone_violate_nothing(clusters, opts):
    """The mutated program also stores its pages slowly. That must not be why it is rejected."""
    history = start_mutated(clusters, opts, "none")
    history.run(opts.rounds)
    expect_linearizable(history)
