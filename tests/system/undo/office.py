"""A secured cluster with backups, an audit archive and two services, for the tests of `kho undo`."""

import json
import time

import raw_objects
from harness import KHO, moment, run

KEY_FILE = "--key-file", "backup.keys"


class Office:
    """The service `tax` makes the mistakes, and `civil` writes correctly."""

    def __init__(self, clusters):
        self.cluster = clusters.local(collection=None, service=False)
        self.kho = self.cluster.kho
        self.auditor = self.cluster.issue("auditor", "main")
        self.kho("auditor", "add", "main")
        run(KHO, "key", "add", "backup.keys")
        self.kho("collection", "create", "people", "--separator", "/")
        self.kho("collection", "create", "scans", "--separator", "/", "--objects")
        for service in "tax", "civil":
            for collection in "people", "scans":
                self.cluster.grant(service, collection, "list,write,erase")
        self.tax, self.civil = (raw_objects.connect(self.cluster, self.cluster.issue("service", name))
                                for name in ("tax", "civil"))

    def back_up(self, *options):
        self.kho("backup", "create", "backups", *KEY_FILE, *options)

    def collect(self):
        self.kho("audit", "collect", "audit", "--certs", self.auditor, expect=None)

    def begin(self, records):
        """Stores and saves the records, and begins the period."""
        self.civil.put_batch("people", records)
        self.back_up()
        self.since = moment()

    def end(self):
        """Ends the period, and brings the archive up to date."""
        self.until = moment()
        self.collect()

    def words(self, name="people", writer=("--service", "tax")):
        return ("undo", "backups", name, "--since", self.since, "--until", self.until, *KEY_FILE,
                *((*writer, "--archive", "audit") if writer else ()))

    def undo(self, *options, expect=0, **selection):
        """Returns the outcome of each listed key, and keeps the counts."""
        result = self.kho(*self.words(**selection), "--yes", "--json", *options, expect=expect, within=180)
        *lines, self.summary = map(json.loads, result.out.splitlines())
        self.counts = {outcome: count for outcome, count in self.summary["counts"].items() if count}
        return {line["key"]: line["outcome"] for line in lines}

    def people(self):
        return {record.key.decode(): record.value.decode() for page in self.civil.scan("people") for record in page}

    def scans(self):
        return raw_objects.examine(self.civil, "scans")[0]


def store(client, name, tag, size=raw_objects.CHUNKED):
    with client.create_object("scans", name) as writer:
        writer.write(raw_objects.content(tag, size))


def outwait(record):
    """Waits until the clocks have reached a version that a restart has put ahead (R8.3)."""
    time.sleep(max(0, (record.version.counter >> 20) / 1000 - time.time()))
