"""Runs conformance.toml against a set of drivers on one cluster. That file describes its format,
and tests/README.md the drivers' protocol.

All drivers run a step at the same time, and the next step starts when all have finished. They
therefore share each fault, and a step may use what another driver did in an earlier step. A wrong
response is recorded and the suite continues. A driver that exits or hangs ends the test.

Bytes stay in the protocol's form throughout: hexadecimal, or "-" if they are empty.
"""

import collections
import itertools
import os
import pathlib
import random
import re
import resource
import signal
import threading
import time
import tomllib

from certs import CA, secured
from clusters import issue
from harness import BIN, KHO, Node, Program, Sandbox, check, fail, path, run, say, wait_for

C_DRIVER = os.path.join(BIN, "conformance_driver")
STEP_SECONDS = 120
SMALL_FILE_MAX = 64 * 1024
MODIFIERS = {"in", "cluster", "deadline_ms", "cancel_ms", "other_value", "retry_on", "error",
             "mentions", "status", "value", "holds", "version", "newer_than", "save", "if", "expires",
             "group", "order", "range", "limit", "deleted", "with", "once", "as", "certs", "part", "state"}
SETTINGS = [-1, 0, 0, 0, 0, 0]  # for the arguments that `create` leaves out
IN_DOUBT = ("EINDOUBT", "EUNDECIDABLE")
VERSION = re.compile(r"[1-9]\d*-[0-9a-f]{8}")

Record = collections.namedtuple("Record", "status outcome key value length version token expires")
Saved = collections.namedtuple("Saved", "operation collection value record")
Fed = collections.namedtuple("Fed", "records cursor")
Failure = collections.namedtuple("Failure", "driver case step reason")


class Mismatch(Exception):
    """A response differs from what the suite expects."""


def expect(what, actual, expected):
    if actual != expected:
        raise Mismatch(f"{what} is {actual!s:.200}, but should be {expected!s:.200}")


def expect_record(actual, expected):
    if actual != expected:
        for name, field, wanted in zip(Record._fields, actual, expected):
            expect(f"the {name} of record {actual.key:.40}", field, wanted)
    if actual.status == "OK" and not VERSION.fullmatch(actual.version):
        raise Mismatch(f"'{actual.version}' is not a version")


def encode(data):
    return data.hex() or "-"


def length(field):
    return str(len(field) // 2)


class Driver:
    """A driver process. `kind` is "c" or "bindings"."""

    def __init__(self, name, kind, *command, **environment):
        self.name, self.kind = name, kind
        self.program = Program(*command, environment={"KHO_CERTS": ""} | environment)

    def exchange(self, fields):
        """Sends a command. Returns the lines of the response, each as a list of fields."""
        process = self.program.process
        process.stdin.write(" ".join(fields).encode() + b"\n")
        process.stdin.flush()
        lines = []
        for line in process.stdout:
            lines.append(line.decode().rstrip("\n").split(" "))
            if lines[-1][0] in ("ok", "error"):
                return lines
        raise BrokenPipeError


class Data:
    """The named bytes and series of the suite, and the records and cursors that steps saved."""

    def __init__(self, suite):
        self.errors = suite["errors"]
        self.bytes = {name: encode(self._generate(**how)) for name, how in suite["bytes"].items()}
        self.series = {name: [(encode(b"k%d" % i), encode(b"v%d" % i)) for i in range(count)]
                       for name, count in suite["series"].items()}
        self.saved = {}

    @staticmethod
    def _generate(counting=0, repeat="", times=1, noise=0):
        return bytes(range(counting)) + repeat.encode() * times + random.Random(1).randbytes(noise)


class Step:
    """One step as one driver runs it."""

    def __init__(self, step, data, driver, peer):
        self.step, self.data, self.driver = step, data, driver
        self.names = {"me": driver.name, "peer": peer.name}
        (self.call,) = step.keys() - MODIFIERS
        self.argument = step[self.call]
        self.operation = self.call.removesuffix("_batch")
        self.collection = self.field(step["in"])
        self.items = []  # the key and value of each record; the key is None if it is generated

    def text(self, text):
        return text.format(**self.names)

    def saved(self, name):
        if self.text(name) not in self.data.saved:
            raise Mismatch(f"the step that saves '{self.text(name)}' has failed")
        return self.data.saved[self.text(name)]

    def field(self, text):
        if text.startswith("$"):
            return self.data.bytes[text[1:]]
        if text.startswith("%"):
            return self.saved(text[1:]).record.key
        return encode(self.text(text).encode())

    def pairs(self, pairs):
        if isinstance(pairs, str):
            return self.data.series[pairs[1:]]
        return [(self.field(key), self.field(value)) for key, value in pairs]

    def per_record(self, name, default=None):
        """Returns a modifier as a list with one element per record."""
        given = self.step.get(name, default)
        elements = given if isinstance(given, list) else [given] * len(self.items)
        assert len(elements) == len(self.items), f"'{name}' has the wrong length in {self.step}"
        return elements

    # --- The command ------------------------------------------------------------------------------

    def command(self):
        if self.call == "open":
            certs = self.step["certs"].get(self.step.get("as", "service"))
            return ["open", self.step["cluster"], *([f"certs={certs}"] if certs else []),
                    *(option.replace("{pki}", path("pki")).replace("{me}", self.text("{me}")) for option in self.argument)]
        if self.call in ("close", "flush", "collections", "counters"):
            return [self.call]
        if self.call == "create":
            settings = self.argument + SETTINGS[len(self.argument):]
            return [self.call, self.collection, *map(str, settings)]
        if self.call == "feed" and isinstance(self.argument, str):
            if self.argument.startswith("$"):
                return [self.call, self.collection, self.field(self.argument)]
            return [self.call, self.collection, self.saved(self.argument).cursor]
        if self.call in ("list", "scan", "feed"):
            group = [self.field(self.step["group"]), self.step.get("order", "ascending"),
                     *map(self.field, self.step.get("range", ["", "", ""])),
                     str(self.step.get("limit", 0))] if "group" in self.step else []
            return [self.call, self.collection, *map(str, self.argument), *group]
        if self.call in ("erase", "erase_groups"):
            part = self.step.get("part", [0, 1]) if self.call == "erase_groups" else []
            keys = ([key for key, _ in self.pairs(self.argument)] if isinstance(self.argument, str)
                    else map(self.field, self.argument))
            return [self.call, self.collection, *map(str, part), *keys]
        if self.call == "advance":
            return [self.call, self.field(self.argument) if self.argument.startswith("$") else self.saved(self.argument)]
        if self.call == "resolve":
            self.operation, self.collection, value, record = self.saved(self.argument)
            if "other_value" in self.step:
                value = self.field(self.step["other_value"])
            self.items = [(record.key, value)]
            return ["resolve", self.operation, self.collection, record.key, value, record.token]
        records = self.argument if self.call.endswith("_batch") else [self.argument]
        if self.operation == "put" or isinstance(records, str):
            self.items = self.pairs(records)
        elif self.operation == "append":
            self.items = [(None, self.field(value)) for value in records]
        else:
            self.items = [(self.field(key), "-") for key in records]
        if self.operation in ("put", "delete") and self.step.keys() & {"if", "expires"}:
            return self.conditional_command()
        parts = {"put": (0, 1), "append": (1,)}.get(self.operation, (0,))
        cancel = ["cancel", str(self.step["cancel_ms"])] if "cancel_ms" in self.step else []
        return [*cancel, self.call, self.collection,
                *(item[part] for item in self.items for part in parts)]

    def conditional_command(self):
        command = [self.call.replace(self.operation, f"{self.operation}_if"), self.collection]
        for item, condition, expires in zip(self.items, self.per_record("if", "-"),
                                            self.per_record("expires", 0)):
            if condition not in ("-", "absent"):
                condition = self.saved(condition).record.version
            command += [*item, condition, str(expires)]
        return command

    def run(self):
        command = self.command()
        if "deadline_ms" in self.step:
            self.driver.exchange(["deadline", str(self.step["deadline_ms"])])
        *lines, final = self.driver.exchange(command)
        while final[:2] == ["error", self.step.get("retry_on")]:
            time.sleep(0.1)
            *lines, final = self.driver.exchange(command)
        if "deadline_ms" in self.step:
            self.driver.exchange(["deadline", "0"])
        self.check_final(final)
        if self.step.get("error") in ("ECHANGED", *IN_DOUBT):
            self.check_records(self.records(lines), self.step["error"])
        elif "error" in self.step:
            expect("the response before the error", lines, [])
        elif self.call in ("list", "scan"):
            self.check_listing(self.records(lines))
        elif self.call == "feed":
            self.check_feed(lines)
        elif self.call in ("erase", "erase_groups", "advance"):
            self.check_receipt(lines)
        elif self.call in ("collections", "counters"):
            self.check_table(lines)
        else:
            self.check_records(self.records(lines), "OK")
        message = " ".join(final[4:])
        for text in self.step.get("mentions", ()):
            if text not in message:
                raise Mismatch(f"the message '{message}' does not mention '{text}'")

    # --- The response -----------------------------------------------------------------------------

    def check_final(self, final):
        line = " ".join(final)
        errors = self.step.get("error")
        if errors is None:
            return expect("the last line", line, "ok")
        if len(final) < 5 or final[1] not in (errors if isinstance(errors, list) else [errors]):
            raise Mismatch(f"the last line is '{line:.300}', but should be the error {errors}")
        known = self.data.errors[final[1]]
        expect("the retryable flag", final[2], str(int(known["retryable"])))
        expect("the class", final[3], str(known["class"]))

    @staticmethod
    def records(lines):
        for line in lines:
            if line[0] != "record" or len(line) != 1 + len(Record._fields):
                raise Mismatch(f"'{' '.join(line):.200}' is not a record")
        return [Record._make(line[1:]) for line in lines]

    def check_records(self, records, default_status):
        expect("the number of records", len(records), len(self.items))
        values = self.step.get("value", "")
        if isinstance(values, str) and values.startswith("@"):
            values = [value for _, value in self.pairs(values)]
        else:
            values = [self.field(value) if value else "-" for value in self.per_record("value", "")]
        for record, (key, _), status, value, expires in zip(
                records, self.items, self.per_record("status", default_status), values,
                self.per_record("expires", 0)):
            in_doubt = status in IN_DOUBT
            expect_record(record, Record(
                status, "in_doubt" if in_doubt else "-", key or record.key,
                value if self.operation == "get" else "-", length(value),
                record.version if status in ("OK", "ECHANGED") else "-",
                record.token if in_doubt else "-",
                str(expires if self.operation in ("get", "stat") else 0)))
            if in_doubt:
                expect("the length of the token", length(record.token), "64")
            if key is None:
                expect("the length of the generated key", length(record.key), "16")
        self.check_versions(records)
        if "save" in self.step:
            for record, (_, value), name in zip(records, self.items, self.per_record("save")):
                self.data.saved[self.text(name)] = Saved(self.operation, self.collection, value,
                                                         record)

    def check_versions(self, records):
        def ordered(record):
            counter, writer = record.version.split("-")
            return int(counter), int(writer, 16)

        for record, same, older in zip(records, self.per_record("version"),
                                       self.per_record("newer_than")):
            if same == "absent":
                expect("the version", record.version, "0-00000000")
            elif same:
                expect("the version", record.version, self.saved(same).record.version)
            if older and ordered(record) <= ordered(self.saved(older).record):
                raise Mismatch(f"version {record.version} is not newer than '{self.text(older)}'")

    def check_listing(self, records):
        held = dict(self.pairs(self.step["holds"]))
        deleted = {self.field(key): "-" for key in self.step.get("deleted", ())}
        held |= deleted
        expect("the number of records", len(records), len(held))
        if "group" in self.step and self.step.get("order") != "hash":
            expect("the order of the keys", [record.key for record in records],
                   sorted(held, reverse=self.step.get("order") == "descending"))
        for record in records:
            if record.key not in held:
                raise Mismatch(f"the key {record.key} is unexpected or repeated")
            value = held.pop(record.key)
            expect_record(record, Record(
                "OK", "deleted" if record.key in deleted else "-", record.key,
                "-" if self.argument[1:] == ["keys"] else value, length(value), record.version, "-",
                str(self.step.get("expires", 0))))

    def check_feed(self, lines):
        expect("the line before the last", [line[0] for line in lines[-1:]], ["cursor"])
        records, (_, cursor) = self.records(lines[:-1]), lines[-1]
        expect("the length of the cursor", length(cursor), "48")
        if "save" in self.step:
            self.data.saved[self.text(self.step["save"])] = Fed(records, cursor)
        if "with" in self.step:
            records += self.saved(self.step["with"]).records
        if "holds" in self.step:
            self.check_listing(records)

    def check_receipt(self, lines):
        """The command line must accept the receipt as a file, and agree about its state."""
        state = self.step.get("state", "open")
        expect("the response", [line[:2] for line in lines], [["receipt", state]])
        file = pathlib.Path(path(self.text(self.step.get("save", "{me}")) + ".receipt"))
        file.write_bytes(bytes.fromhex(lines[0][2]))
        ca = os.path.join(self.step["certs"]["admin"], "ca.pem")
        result = run(KHO, "receipt", "verify", str(file), "--ca", ca, "--json", expect=None)
        expect("the exit code of 'kho receipt verify'", result.code, {"open": 11, "complete": 0}[state])
        if "save" in self.step:
            self.data.saved[self.text(self.step["save"])] = lines[0][2]

    def check_table(self, lines):
        table = {tuple(line[:2]): line[2:] for line in lines}
        for name, wanted in self.argument.items():
            if self.call == "counters":
                expect(f"the counter {name}", table.get(("counter", name)), [str(wanted)])
            else:
                wanted = wanted + SETTINGS[len(wanted):]
                expect(f"the collection {self.text(name)}",
                       table.get(("collection", self.field(name))), [str(n) for n in wanted])


class Nodes:
    """The cluster, with one method per action of the suite."""

    ACTIONS = {"kill", "start", "pause", "resume", "fill_disk", "fill_with_deletes", "fail_large_writes",
              "fail_audit_log", "grant", "grant_erase", "hold", "recompaction", "await_two_records"}

    def __init__(self, clusters):
        self.nodes = {name: clusters.member(name, options=("--config", self.configure(name, "")))
                      for name in "abc"}
        self.cluster = clusters.of(list(self.nodes.values()), partitions=64)
        self.seeds = self.cluster.cluster
        self.certs = {"service": self.cluster.service, "admin": os.environ["KHO_CERTS"],
                      "officer": issue("service", "officer")}

    @staticmethod
    def configure(name, text):
        file = pathlib.Path(path(name + ".conf"))
        file.write_text(text, encoding="utf-8")
        return str(file)

    def grant(self, collection):
        self.cluster.admit(collection)

    def grant_erase(self, collection):
        self.cluster.grant("officer", collection, "erase")

    def hold(self, key):
        self.cluster.kho("hold", "add", "case-17", "erased", key)

    def recompaction(self, receipt):
        """Has the nodes recompact their files for a saved receipt. Only its file is advanced."""
        command = ("receipt", "advance", path(receipt + ".receipt"), "--now")
        wait_for("the nodes have recompacted their files", lambda: self.cluster.kho(*command, expect=None).code == 0)

    def kill(self, name):
        self.nodes[name].kill()

    def start(self, name):
        self.configure(name, "")
        self.nodes[name].start()

    def pause(self, name):
        def stopped(task):
            try:
                return (task / "stat").read_text().rsplit(")", 1)[1].split()[0] == "T"
            except (FileNotFoundError, ProcessLookupError):
                return True

        tasks = pathlib.Path(f"/proc/{self.nodes[name].process.pid}/task")
        os.kill(self.nodes[name].process.pid, signal.SIGSTOP)
        wait_for(f"every thread of node {name} stops", lambda: all(map(stopped, tasks.iterdir())))

    def resume(self, name):
        os.kill(self.nodes[name].process.pid, signal.SIGCONT)

    def fill_disk(self, name):
        """Raises the node's reserve above its free space, until the node is restarted. It also turns compaction off,
        which would otherwise free the dead data of earlier cases, and so make room for deletes at any time."""
        self.configure(name, "reserve = 16384G\ncompact-rate = 0\n")
        self.nodes[name].signal(signal.SIGHUP)
        wait_for(f"the disk of node {name} is full", lambda: "disk_full" in self.cluster.status()[name]["conditions"])

    def fill_with_deletes(self, collection):
        """Uses up what two nodes with full disks keep for deletes, with ever smaller batches of tombstones."""
        self.cluster.kho("collection", "create", collection)
        for count in 1000, 30, 1:
            for _ in range(200):
                keys = [os.urandom(500).hex() for _ in range(count)] if count > 1 else [os.urandom(2).hex()]
                if self.cluster.kho("del", collection, *keys, expect=None).code != 0:
                    break
            else:
                raise AssertionError("the nodes still accept deletes")

    def fail_large_writes(self, name):
        """Makes the writes to the log fail, but spares the manifest, which a promise may need."""
        data = pathlib.Path(self.nodes[name].data)
        wait_for(f"node {name} has prepared its first segment",
                 lambda: [file.suffix for file in data.rglob("segment-*")] == [""])
        resource.prlimit(self.nodes[name].process.pid, resource.RLIMIT_FSIZE, (SMALL_FILE_MAX, SMALL_FILE_MAX))

    def await_two_records(self, name):
        wait_for(f"node {name} has two records", lambda: self.cluster.status()[name]["stats"]["records"] == 2)

    def start_restricted(self):
        """Starts a cluster of one node. The service `tax` may read the collection `people` for the
        purpose `assessment`, and list the groups of `phones`. Returns the node's address."""
        ca = CA("pki")
        admin = ca.issue("admin", "lan")
        ca.issue("service", "tax")
        self.restricted = Node("restricted", *secured(ca.issue("node", "a")))
        self.restricted.start()
        address = f"127.0.0.1:{self.restricted.port}"
        self.admin = (KHO, "--cluster", address, "--certs", admin)
        run(KHO, "cluster", "init", address, "--partitions", "4", "--certs", admin)
        for command in ("collection create people", "put people an Hanoi",
                        "grant add tax people read --purpose assessment --until 1d",
                        "collection create phones --separator /", "put phones 0901/an x", "put phones 0902/binh y",
                        "grant add tax phones group --purpose assessment --until 1d"):
            run(*self.admin, *command.split())
        return address

    def fail_audit_log(self, _name):
        """Makes the restricted cluster's next write to its audit log fail, and waits for that."""
        resource.prlimit(self.restricted.process.pid, resource.RLIMIT_FSIZE, (0, 0))
        wait_for("the node refuses audited requests",
                 lambda: "EAUDIT" in run(*self.admin, "stat", "people", "an", "--json", expect=None).text)


def run_together(steps):
    """Runs steps of different drivers at once. Returns each step that failed, with its Mismatch."""
    errors = {}

    def attempt(step):
        try:
            step.run()
        except Exception as error:
            errors[step] = error

    threads = [threading.Thread(target=attempt, args=[step], daemon=True) for step in steps]
    for thread in threads:
        thread.start()
    for step, thread in zip(steps, threads):
        thread.join(STEP_SECONDS)
        check(not thread.is_alive(), f"the driver {step.driver.name} responds to {step.step}")
    for step, error in errors.items():
        if isinstance(error, BrokenPipeError):
            fail(f"the driver {step.driver.name} exited during {step.step}: "
                 f"{step.driver.program.wait(expect=None)}")
        if not isinstance(error, Mismatch):
            raise error
    return errors.items()


def for_all_drivers(names, drivers):
    """Returns the distinct names that result if {me} stands for each driver in turn."""
    return list(dict.fromkeys(name.format(me=each.name) for name in names for each in drivers))


def run_case(case, nodes, data, drivers):
    """Runs a case on these nodes, and returns a list of Failure."""
    failures = []
    seeds, certs = (nodes.start_restricted(), {}) if case.get("restricted") else (nodes.seeds, nodes.certs)
    defaults = {"in": case.get("in", "records.{me}"), "cluster": seeds, "certs": certs}
    distances = range(len(drivers)) if case.get("every_peer") else [1]
    for distance, step in itertools.product(distances, case["steps"]):
        if step.keys() <= Nodes.ACTIONS:
            ((action, names),) = step.items()
            for name in for_all_drivers(names, drivers):
                getattr(nodes, action)(name)
            continue
        steps = [Step(defaults | step, data, driver, drivers[(i + distance) % len(drivers)])
                 for i, driver in enumerate(drivers)
                 if case.get("only", driver.kind) == driver.kind and not (step.get("once") and i > 0)]
        failures += [Failure(failed.driver.name, case["name"], step, str(mismatch))
                     for failed, mismatch in run_together(steps)]
    return failures


def run_suite(clusters, drivers, large=True):
    """Runs the suite on a new cluster, ends the drivers, and returns a list of Failure. A driver's
    peer is the next one in `drivers`. If `large` is false, the large cases are left out."""
    with pathlib.Path(__file__).with_suffix(".toml").open("rb") as file:
        suite = tomllib.load(file)
    data, nodes, failures = Data(suite), Nodes(clusters), []
    for name in for_all_drivers(suite["collections"], drivers):
        nodes.cluster.kho("collection", "create", name)
        nodes.grant(name)
    for case in suite["case"]:
        if case.get("large") and not large:
            continue
        started = time.monotonic()
        if case.get("fresh"):
            with Sandbox() as sandbox:
                failures += run_case(case, Nodes(clusters), data, drivers)
                sandbox.shut_down()
        else:
            failures += run_case(case, nodes, data, drivers)
        say(f"{time.monotonic() - started:5.1f} s  {case['name']}")
    for driver in drivers:
        driver.program.wait()
    return failures
