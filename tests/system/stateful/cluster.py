"""A real secured cluster for the model's steps, and the real keys and values for the model's symbols."""

import copy
import functools
import importlib.util
import os
import re
import shutil
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import raw_objects
from certs import CA
from harness import BIN, KHO, NODE, ROOT, Sandbox, add_cleanup, check, enter_network_namespace, path, pause, run
from members import free_ports
from state import ADMIN, JOBS, OFFICER, OTHER_ADMIN, SERVICES, has_objects

sys.path.insert(0, os.path.join(ROOT, "client", "bindings", "python", "src"))

NODES = "a", "b", "c"
NODE_OPTIONS = "--memory", "128M", "--busy-poll-us", "0", "--connections", "64"
SHAPES = (40000, 2), (20000, 1), (raw_objects.SMALL, 1)  # the size of an object, and its number of parts

# A command could mistake these for escapes or for binary keys.
GROUP_UUID, KEY_UUID = "3f2b8c1e-7a4d-4e11-9c22-5d3f6e8a9b01", "9d0c6b52-1e83-47a6-b5d4-70c1a2e3f405"
REAL = {"1": "001", "1/a": "001/a", "1/b": "001/hồ sơ 50%41", "2": GROUP_UUID, "2/a": GROUP_UUID + "/a",
        "2/b": GROUP_UUID + "/b", "3": KEY_UUID}
SYMBOLS = {real: symbol for symbol, real in REAL.items()}
UPLOAD_KEYS = {}  # the symbol of the object for each key of an upload that any cluster has had


def parse_row(row):
    """Returns the symbols of a key and a value. Every record is a CSV row that begins with those two."""
    key, value, *_ = (field.strip('"') for field in (row + ",").split(","))
    return SYMBOLS.get(key, key), value


def put(client, collection, key, value, number):
    """Writes a record, or an object whose shape depends on `number`."""
    size, parts = SHAPES[number % len(SHAPES)]
    if has_objects(collection.dataset):
        raw_objects.put(client, collection.name, REAL[key], raw_objects.content(value, size), parts)
    else:
        client.put(collection.name, REAL[key], "%s,%s,put" % (REAL[key], value))


@functools.cache
def old_binding(old):
    """Loads an earlier release's Python binding from its build directory, because today's library refuses its nodes."""
    with open(old + "/CMakeCache.txt") as cache:
        source = re.search(r"^CMAKE_HOME_DIRECTORY:\w+=(.*)", cache.read(), re.M)[1]
    spec = importlib.util.spec_from_file_location("old_kho", source + "/client/bindings/python/src/kho/__init__.py")
    sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(sys.modules[spec.name])
    return sys.modules[spec.name]


class Authority:
    """The CA and the backups' key. All sequences share them, because only a cluster knows revocations."""

    def __init__(self):
        ca = CA()
        self.certs = {name: ca.issue(role, name) for role, names in
                      (("node", NODES), ("admin", (ADMIN, OTHER_ADMIN)), ("service", (*SERVICES, *JOBS, OFFICER)),
                       ("auditor", ("auditor",)))
                      for name in names}
        self.key_file = path("backup.keys")
        run(KHO, "key", "add", self.key_file)


class Cluster:
    """One node or three, and one open client per party. `old` is an earlier release's build directory, or None."""

    def __init__(self, clusters, authority, label, size, old=None):
        self.certs, self.clients, self.old = authority.certs, {}, old
        self.tool, program = (old + "/bin/kho", old + "/bin/kho-node") if old else (KHO, NODE)
        self.map = self.probed = None  # the latest map, and the circumstances in which the services' rights were tried
        self.ids = {}  # the id for each case, and for each (dataset, identity) of the model
        self.contents = {}  # per name, the records as they were last read
        self.garbage = {}  # per name, the records that no head names
        self.newest_ms = 0  # the time of the newest version that a listing has shown
        self.nodes = {name: clusters.member(label + name, "127.0.0.1:%d" % port, certs=self.certs[name],
                                            options=NODE_OPTIONS, program=program).start(serving=False)
                      for name, port in zip(NODES, free_ports(size))}
        for node in self.nodes.values():
            node.wait_serving()

        addresses = [node.address for node in self.nodes.values()]
        self.seeds, self.archive = ",".join(addresses), label + "audit"
        self.returned = None  # the address of a node that has just returned, and may have an old map
        add_cleanup(self.disconnect, before_processes=True)
        run(self.tool, "cluster", "init", *addresses, "--partitions", "64", "--replicas", str(size), "--out", label + "map",
            "--certs", self.certs[ADMIN])
        self.read_map()

    def kho(self, *args, party=ADMIN, seeds=None, **options):
        return run(self.tool, *args, "--cluster", seeds or self.seeds, "--certs", self.certs[party], **options)

    def call(self, party, function):
        """Returns "OK" or the name of the error with which `function(client)` ends."""
        import kho
        try:
            function(self.client(party))
        except kho.Error as error:
            return error.name
        return "OK"

    def client(self, party):
        import kho
        if party not in self.clients:
            with mock.patch.dict(os.environ, KHO_LIBRARY=(self.old or os.path.dirname(BIN)) + "/lib/libkho.so.1"):
                self.clients[party] = (old_binding(self.old) if self.old else kho).connect(
                    self.seeds, certs=self.certs[party], deadline_ms=30000, refuse_objects="off")
        return self.clients[party]

    def disconnect(self, *parties):
        """Closes the clients of some parties, or of all."""
        for party in self.clients.keys() & (parties or self.clients):
            self.clients.pop(party).close()

    def in_clone(self, function):
        """Calls `function` with a clone of this cluster, which it may ruin. The clone has the same addresses, so it needs a
        network namespace, which a thread passes on to what it starts. Does nothing if that is not allowed."""
        def work():
            if enter_network_namespace():
                with Sandbox() as sandbox:
                    function(self._clone(sandbox))

        with ThreadPoolExecutor(1) as thread:
            thread.submit(work).result()

    def _clone(self, sandbox):
        clone = copy.copy(self)
        clone.clients, clone.garbage = {}, {}
        clone.nodes = {name: copy.copy(node) for name, node in self.nodes.items() if node.running()}
        add_cleanup(clone.disconnect, before_processes=True)

        # A copy of a stopped process's files is what a crash would leave.
        for name, node in clone.nodes.items():
            pause(node.process.pid)
            run("cp", "--archive", "--sparse=always", node.data, path(name))
            node.signal(signal.SIGCONT)
            node.data, node.log_path = path(name), path(name + ".log")
            sandbox.nodes.append(node.start(serving=False))
        for node in clone.nodes.values():
            node.wait_serving()
        return clone

    def upgrade(self):
        self.disconnect()
        self.tool, self.old = KHO, None
        for node in self.nodes.values():
            node.stop()
            node.program = NODE
            node.start()

    def destroy(self):
        self.disconnect()
        for node in self.nodes.values():
            node.end()
            shutil.rmtree(node.data)

    def read_map(self):
        """Runs a command only if the authority's log shows a change, because that takes most of a comparison's time."""
        epochs = re.findall(r"cluster map updated to epoch (\d+)", self.nodes["a"].log())
        if self.map and not self.returned and epochs and int(epochs[-1]) == self.map["epoch"]:
            return

        self.map = self.kho("cluster", "map", "--json", seeds=self.returned).json()
        self.read_at, self.returned = time.monotonic(), None
        self.names = {row["name"]: row["id"] for row in self.map["collections"]}

    def hold_name(self, case):
        return next((name for name in self.names if name.startswith("kho.hold.%s." % case)), None)

    def entry_name(self, entry):
        """Returns what a collection of the model is called in the trash."""
        return "kho.trash.%d" % self.ids[entry.dataset, entry.identity]

    def _list(self, name):
        return [record for page in self.client(ADMIN).list(name, values=True) for record in page]

    def records(self, name):
        """Returns the values, or the tags of the objects. It notes the records that no head names."""
        listed = self._list(name)
        self.newest_ms = max([self.newest_ms, *(record.version.counter >> 20 for record in listed)])
        records, self.garbage[name] = {record.key: record.value for record in listed}, set()
        if not any(b"\xff" in key or value.startswith(b"khoO") for key, value in records.items()):
            rows = {SYMBOLS.get(key.decode(), key): parse_row(value.decode()) for key, value in records.items()}
            return {key: row[1] if row[0] == key else row for key, row in rows.items()}

        for key in (key for key in records if b"\xff" in key):
            UPLOAD_KEYS[key] = UPLOAD_KEYS[key[:key.index(b"\xff") + 17]] = SYMBOLS[key[:key.index(b"\xff") - 1].decode()]
        tags, self.garbage[name] = raw_objects.tags(records)
        return {SYMBOLS.get(key, key): tag for key, tag in tags.items()}

    def snapshot(self):
        """Returns what a plan or a refused command must leave as it is. Jobs may report their failures."""
        self.read_map()
        self.client(ADMIN).collections()  # This gives the client the newest map.
        return {"epoch": self.map["epoch"]} | {name: {record.key: hash(record.value) for record in self._list(name)}
                                               for name in self.names if name != "kho.health"}

    def allows(self, party, name, function):
        outcome = self.call(party, function)
        # An open client may not know a new collection for up to a second (kho.h).
        if outcome == "ENOCOLLECTION" and name in self.names and not name.startswith("kho.trash."):
            time.sleep(max(0, self.read_at + 1.05 - time.monotonic()))
            outcome = self.call(party, function)
            check(outcome != "ENOCOLLECTION", "the open client of %s finds '%s'" % (party, name))
        check(outcome in ("OK", "ECHANGED", "EDENIED", "EHELD", "ENOCOLLECTION"),
              "%s is either admitted or refused, but gets %s" % (party, outcome))
        return outcome in ("OK", "ECHANGED")
