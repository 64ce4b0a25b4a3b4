"""Runs every command and job as an admin's scripts would, and collects the names in their output.

Each step stands for a script that somebody has written for a release. Add steps for new commands, but if an
existing step fails, correct the product, unless the changelog has an upgrade step for that.
A name must not depend on timing, so a step waits for its state.
"""

import contextlib
import json
import os
import re
import shlex
import shutil
import time
import urllib.error
import urllib.request
from pathlib import Path

from gateway import Gateway
from harness import BIN, add_cleanup, moment, path, reserve_ports, run, wait_for
from members import free_ports
from passing_time import Job
from released import MODEST
from wire import Proxy

TYPES = {dict: "object", list: "array", str: "string", bool: "boolean", int: "number", float: "number"}
EMBEDDED_STATUS = "snapshot", "status"  # These members repeat the output of `kho status`.
BACKUP = "backup --key-file backup.keys"


def members(value, prefix=""):
    """Yields the path and the type of each member of a JSON value."""
    if isinstance(value, dict):
        for name, member in value.items():
            yield f"{prefix}.{name}: {TYPES.get(type(member), 'null')}"
            if name not in EMBEDDED_STATUS:
                yield from members(member, f"{prefix}.{name}")
    elif isinstance(value, list):
        for element in value:
            yield from members(element, prefix + "[]")


def fetch(url):
    """Returns the body of a response with any status."""
    try:
        response = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.read().decode()


class Tour:
    """`tools` and `nodes` are directories of programs. `names` collects pairs of a topic and a name."""

    def __init__(self, clusters, tools=BIN, nodes=BIN):
        self.clusters, self.tools, self.node_program = clusters, tools, nodes + "/kho-node"
        self.names, self.nodes = set(), {}
        self.nouns = set(re.findall(r"^  ([a-z-]+) [a-z]", run(tools + "/kho", "help", "commands").text, re.M))

    def take(self):
        for chapter in (self.certificates, self.node_commands, self.new_cluster, self.policy, self.records,
                        self.backups, self.privacy, self.jobs, self.new_archive, self.mirrors, self.trash,
                        self.membership, self.recovery, self.findings, self.damage, self.doubt, self.trial):
            chapter()
        return self.names

    def seeds(self):
        return os.environ["KHO_CLUSTER"]

    def note(self, topic, value):
        self.names.update((topic, member) for member in members(value))

    def note_metrics(self, topic, text):
        self.names.update((topic, metric) for metric in re.findall(r"^# TYPE (.*)", text, re.M))
        for metric, labels in re.findall(r"^(\w+)\{(.*)\}", text, re.M):
            self.names.update((topic, "%s{%s}" % (metric, label)) for label in re.findall(r'(\w+)="', labels))

    def note_event(self, job, event):
        first, *_ = wait_for(f"the event {event} of the job {job.name}", lambda: job.events(event), 120)
        self.note(f"kho-agent {job.name}, event {event}", first)

    def step(self, line):
        """Runs "[until] COMMAND [-> EXIT_CODE|any]" with --json, and returns its last JSON value. With "until",
        the command is repeated until it has that exit code."""
        until, command, code = re.fullmatch(r"\s*(until )?(.*?)(?: -> (\d+|any))?", line).groups()
        (program, *args), code = shlex.split(command), None if code == "any" else int(code or 0)
        topic = " ".join([program, *args[:2 if program == "kho" and args[0] in self.nouns else 1]])
        argv = (self.node_program if program == "kho-node" else f"{self.tools}/{program}", *args, "--json")
        result = self.repeat(argv, code) if until else run(*argv, expect=code)
        if code is not None:
            self.names.add((topic, f"exit code {code}"))
        text, value = result.out.decode(), None
        while text := text.lstrip():
            value, end = json.JSONDecoder().raw_decode(text)
            self.note(topic, value)
            text = text[end:]
        return value

    @staticmethod
    def repeat(argv, code):
        with contextlib.suppress(AssertionError):
            return wait_for("the exit code", lambda: (result := run(*argv, expect=None)).code == code and result, 60)
        return run(*argv, expect=code)  # Its failure shows the output.

    def steps(self, script):
        for line in script.strip().splitlines():
            self.step(line)

    def start_node(self, name):
        self.nodes[name] = self.clusters.member(
            name, certs=path("pki/node", name), program=self.node_program,
            options=(*MODEST, "--log-format", "json")).start()
        return self.nodes[name].address

    def start_job(self, name, *args):
        Path(path(name + ".log")).unlink(missing_ok=True)  # The events of an earlier job must not count.
        return Job(name, name, *args, program=self.tools + "/kho-agent").start()

    def start_monitor(self):
        self.monitor = "127.0.0.1:%d" % free_ports(1)[0]
        job = self.start_job("monitor", "--listen", self.monitor, "--interval", "1s", "--deadline", "10s")
        self.note_event(job, "serving")
        return job

    # --- The chapters, each of which builds on the earlier ones ---

    def certificates(self):
        self.steps("""
            kho version
            kho ca create pki --admin lan --node a,b,c,d,e,m
            kho cert issue service registry tax --ca pki
            kho cert issue auditor main --ca pki
            kho cert show pki/service/tax
            kho cert show missing -> 6
            kho ca create other-pki
            kho ca rotate other-pki
            kho ca retire other-pki
            kho key add backup.keys
            kho key add backup.keys
            kho-s3 add-key access-keys scanner
            kho-s3 serve -> 2
            kho-agent backup -> 2""")
        self.step("kho key rm backup.keys %s --yes" % self.step("kho key ls backup.keys")["keys"][1]["id"])
        os.environ["KHO_CERTS"] = path("pki/admin/lan")

    def node_commands(self):
        self.steps("""
            kho-node init unused --segment-size 32M
            kho-node init unused -> 1
            kho-node init unused --shards 0 -> 2
            kho-node check unused --config-only
            kho-node check unused --config-only --certs missing --key-file backup.keys -> 1""")
        run(self.node_program, "run", "missing", "--listen", "127.0.0.1:0", expect=4)

    def new_cluster(self):
        addresses = [self.start_node(name) for name in "abc"]
        init = "kho cluster init %s --names a,b,c --zones x,y,z --partitions 8" % " ".join(addresses)
        self.steps(f"""
            {init} --plan
            {init} --out first.map
            kho cluster init {self.start_node("m")} --names m --partitions 8 --out spare.map""")
        os.environ["KHO_CLUSTER"] = ",".join(addresses)
        self.note("kho-node run", json.loads(self.nodes["a"].log().splitlines()[0]))
        self.steps("""
            kho collection create people --separator / --expiry on --quota 1G
            kho collection create people --separator / --if-missing
            kho collection create scans --objects
            kho collection create events --retention 5y --audit off
            kho collection set events --compression zstd --keep-deletes 7d
            kho cluster sign
            kho waiver add backup/events
            kho waiver rm backup/events""")
        stats = self.step("until kho status --deadline 10s")["nodes"][0]["stats"]
        self.names.update(("the positions of the statistics on the wire", "%d %s" % pair) for pair in enumerate(stats))

    def policy(self):
        self.steps("""
            kho auditor add main
            kho auditor add second
            kho auditor ls
            kho grant add registry people list,write --purpose registration --until 1y
            kho grant add registry scans list,write --purpose registration --until 1y
            kho grant add tax people read --purpose assessment --until 1y
            kho limit set tax --ops 5000 --bytes 20M
            kho limit ls
            kho grant ls
            kho auditor rm second
            kho policy export""")
        Path(path("policy")).write_bytes(run(self.tools + "/kho", "policy", "export").out)
        self.steps("""
            kho grant rm tax people
            kho grant rm tax people -> 1
            kho get people 1/name --certs pki/service/tax -> 10
            kho policy apply policy --plan
            kho policy apply policy --yes
            kho cert revoke pki/service/tax
            kho cluster map --out saved.map
            kho cluster map saved.map""")

    def records(self):
        Path(path("people.csv")).write_text("id,name\n2/name,Minh\n3/name,Mai\n4/name,Nam\n")
        Path(path("twice.csv")).write_text("id,name\n5/name,An\n5/name,Thu\n")
        Path(path("binary")).write_bytes(b"\xff\0" * 20000)
        self.steps("""
            kho put people 1/name Lan --expires 30d --certs pki/service/registry
            kho put people 1/name Lan --if-absent -> 9
            kho put people 1/%FF @binary --escaped
            kho put people -> 2
            kho put missing key value -> 7
            kho put scans passport @binary
            kho put scans draft text
            kho append events login
            kho get people 1/name --certs pki/service/registry --actor clerk-7
            kho get people 1/%FF --escaped
            kho get people 1/name name.txt
            kho get people missing -> 1
            kho get scans passport passport.bin
            kho stat people 1/name missing -> 1
            kho stat scans passport
            kho del scans draft
            kho import people people.csv --key id --plan
            kho import people people.csv --key id --yes
            kho import people twice.csv --key id --plan --accept-duplicates
            kho export people people.kho
            kho import drafts people.kho --create --no-expiry
            kho del people 4/name
            kho ls
            kho ls people
            kho ls people --group 1 --reverse --limit 1
            kho ls scans
            kho feed people --cursor people.cursor
            kho feed scans
            kho collection ls --all
            kho expire --plan
            kho expire
            until kho repair
            kho sweep
            until kho verify --deep""")

    def backups(self):
        self.step(f"kho backup create {BACKUP}")
        since = moment()
        undo = f"kho undo {BACKUP} people --since {since} --service registry --archive audit"
        self.steps("""
            kho put people 2/name wrong --certs pki/service/registry
            kho put people 3/name wrong --certs pki/service/registry
            kho put people 3/name corrected""")
        undo += " --until " + moment()
        self.steps(f"""
            kho audit collect audit --certs pki/auditor/main
            {undo} --plan
            {undo} --yes
            kho backup create {BACKUP}
            kho backup ls {BACKUP}
            kho backup verify {BACKUP}
            kho backup prune {BACKUP} --retention 30d
            kho restore {BACKUP} --plan --cluster {self.nodes["m"].address}
            kho restore {BACKUP} people --point 1 --as earlier --plan
            kho restore {BACKUP} people --at {since} --as earlier --yes -> any
            kho restore {BACKUP} people --as earlier --plan -> any
            kho grant add registry earlier read --purpose registration --until 1y
            kho restore {BACKUP} people 3/name --point 1 --yes
            kho restore {BACKUP} drafts --take-over --yes""")

    def privacy(self):
        self.steps("""
            kho hold add case-1 people --group 1
            kho hold add case-2 drafts
            kho hold ls
            kho ls people --actor 'kho expiry'
            kho hold release case-2 --yes
            kho erase people 2 --group --receipt receipts --now --show-keys
            until kho repair
            until kho receipt advance receipts --now
            kho receipt verify receipts --show-keys
            kho erase people 3/name --receipt open-receipts --show-keys
            kho receipt verify open-receipts --show-keys -> 11
            kho audit collect audit --certs pki/auditor/main
            kho audit verify audit
            kho audit who audit people 1/name
            kho audit who audit people --group 2
            kho audit events audit""")

    def jobs(self):
        self.steps("""
            kho cert issue admin mirror --ca pki
            kho cert revoke pki/admin/mirror""")
        jobs = [
            (self.start_job("repair", "--interval", "1s"), "started watching expiry_ended"),
            (self.start_job("backup", path("backup"), "people", "--key-file", path("backup.keys")),
             "started policy_backed_up backed_up backups_checked backups_current"),
            (self.start_job("mirror", "people", "--to", self.nodes["m"].address, "--to-certs", path("pki/admin/mirror")),
             "started mirror_filling mirror_filled"),
            (self.start_job("audit", path("audit"), "--certs", path("pki/auditor/main")), "started archive_verified"),
            (self.start_job("receipts", path("receipts")), "started"),
            (self.start_monitor(), "monitor_started")]
        for job, events in jobs:
            for event in events.split():
                self.note_event(job, event)

        gateway = Gateway(self, certs=path("pki/service/registry"), program=self.tools + "/kho-s3")
        gateway.s3.put_object(Bucket="scans", Key="photo", Body=b"photo", Metadata={"side": "front"})
        gateway.s3.list_objects_v2(Bucket="scans")
        self.note_metrics("kho-s3 /-/metrics", fetch(gateway.url + "/-/metrics"))
        self.step("kho stat scans photo")
        gateway.stop()

        self.watch("kho_repair_state", "kho_mirror_lag_seconds", "kho_probe_read_duration_seconds",
                   "kho_collection_replicas", "kho_principal_info", "kho_expiry_last_success_timestamp_seconds",
                   "kho_sweep_last_success_timestamp_seconds")
        wait_for("a job's report of its rotation",
                 lambda: self.step("kho status --deadline 10s -> any")["jobs"].get("rotations") != [], 120)
        self.steps("""
            kho waiver add backup/events
            kho status --details --deadline 10s -> any
            kho debug bundle bundle.json --deadline 10s""")
        self.note("the file of kho debug bundle", json.loads(Path(path("bundle.json")).read_bytes()))
        repair, *others, monitor = (job for job, _ in jobs)
        for job in others:
            job.stop()
        self.outage(repair, monitor)
        monitor.stop()
        repair.stop()
        self.note_event(repair, "stopped")

    def outage(self, repair, monitor):
        self.nodes["c"].stop()
        self.steps("""
            kho put people 6/name Hoa
            kho status --deadline 10s -> 8""")
        self.note_event(repair, "node_unreachable")
        self.note_event(monitor, "node_down")
        self.watch()
        self.nodes["c"].start()
        for event in "node_reachable", "repair_started", "repair_ended":
            self.note_event(repair, event)
        self.watch("kho_repair_last_finish_timestamp_seconds")

    def watch(self, *metrics):
        """Waits until the monitor has these metrics, and notes its documents."""
        def has_metrics():
            time.sleep(0.2)
            text = fetch(f"http://{self.monitor}/metrics")
            self.note_metrics("kho-agent monitor /metrics", text)
            return all(metric in text for metric in metrics)

        wait_for("the metrics " + ", ".join(metrics), has_metrics, 120)
        for document in "/health", "/status.json":
            self.note("kho-agent monitor " + document, json.loads(fetch(f"http://{self.monitor}{document}")))

    def new_archive(self):
        job = self.start_job("audit", path("new-audit"), "--certs", path("pki/auditor/main"))
        self.note_event(job, "directory_changed")
        self.step("kho waiver add volumes/main")
        self.note_event(job, "directory_accepted")
        job.stop()

    def mirrors(self):
        spare = self.nodes["m"].address
        self.steps(f"""
            kho cluster fence people --yes
            kho mirror sync people --to {spare} --to-certs pki/admin/lan
            kho mirror promote people --accept-grants --plan --cluster {spare}
            kho mirror promote people --accept-grants --yes --cluster {spare}
            kho cluster unfence people --yes
            kho mirror forget people""")
        self.nodes["m"].stop()

    def trash(self):
        self.steps("""
            kho collection rename drafts notes --yes
            kho collection reopen notes
            kho collection drop notes --plan
            kho collection drop notes --yes
            kho trash ls
            kho collection undrop notes
            kho collection rename earlier people --take-over --yes
            kho collection drop notes --permanent --yes
            kho trash empty --yes
            kho trash forget --until 2020-01-01 --yes""")

    def membership(self):
        d, e = self.start_node("d"), self.start_node("e")
        self.steps(f"""
            until kho repair
            until kho node ok-to-stop a --deadline 10s
            kho node ok-to-stop a b --deadline 10s -> 3
            kho node add d {d} --zone z --plan
            kho node add d {d} --zone z
            kho node set-weight d 200
            kho node set-zone d y
            kho node set-address d {d}
            kho node set-address --all
            kho cluster set-replicas 3 --plan
            kho cluster rebalance
            kho cluster set-authority b""")
        monitor = self.start_monitor()
        self.nodes["d"].stop()
        self.steps("""
            kho node set-zone d w -> 3
            kho status --deadline 10s -> 8""")
        self.watch("kho_rebalance_partitions")
        monitor.stop()
        self.nodes["d"].start()
        self.steps("""
            kho cluster rebalance
            kho node drain d
            kho node undrain d
            kho node drain d
            kho auditor rm main --yes
            kho node rm d""")
        self.nodes["c"].stop()
        self.steps(f"""
            kho node replace c e {e}
            kho status --deadline 10s -> any
            kho cluster map
            kho node destroyed c --yes""")

    def recovery(self):
        backup = "guarded --key-file backup.keys"
        Path(path("keys.txt")).write_text("2/name\n")
        self.steps(f"""
            kho import orders people.csv --key id --create --if-absent
            kho backup create {backup} --lanes 2
            kho restore {backup} orders --keys-from keys.txt --plan""")
        theft = moment()
        self.steps(f"""
            kho collection drop orders --permanent --yes
            kho backup create {backup}
            kho policy export --from {backup} --trust-until {theft}
            kho restore {backup} orders --trust-until {theft} --plan""")
        address = "127.0.0.1:%d" % free_ports(1)[0]
        job = self.start_job("backup", path("guarded"), "--key-file", path("backup.keys"), "--listen", address)
        self.note_event(job, "backup_alarm")
        self.note_metrics("kho-agent backup /metrics", fetch(f"http://{address}/metrics"))
        job.stop()
        self.steps("""
            kho backup status guarded -> 8
            kho backup release guarded --yes
            kho backup status guarded""")

    def findings(self):
        # The loss is below the default threshold.
        backup = "watched land --key-file backup.keys"
        Path(path("land.csv")).write_text("id,owner\n" + "".join(f"{number},Lan\n" for number in range(100)))
        self.step("kho import land land.csv --key id --create")
        moment()
        self.step(f"kho backup create {backup}")
        self.step("kho del land " + " ".join(map(str, range(15))))

        address = "127.0.0.1:%d" % free_ports(1)[0]
        job = self.start_job("backup", path("watched"), "land", "--key-file", path("backup.keys"), "--interval", "1s",
                             "--listen", address, "--alarm-threshold", "land=1%,queue-*=exempt")
        for event in "backup_alarm", "backups_checked":
            self.note_event(job, event)

        # Without the file "checked", the job checks all points as soon as it starts.
        job.stop()
        point = Path(path("watched/land.000001.full"))
        intact = point.read_bytes()
        point.write_bytes(intact[:-8])
        Path(path("watched/checked")).unlink(missing_ok=True)
        job.start()
        wait_for("the finding", lambda: self.step("kho backup status watched -> 8")["findings"], 120)
        self.note_metrics("kho-agent backup /metrics", fetch(f"http://{address}/metrics"))

        monitor = self.start_monitor()
        self.watch('kind="shrunk"')
        monitor.stop()
        self.steps(f"""
            kho status --deadline 10s -> 8
            kho backup verify {backup} -> 5
            kho backup status watched missing -> 7
            kho backup release watched missing --yes -> 7""")

        job.stop()
        point.write_bytes(intact)
        self.note_event(job.start(), "finding_closed")
        job.stop()

    def damage(self):
        a, b, e = (self.nodes[name] for name in "abe")
        for node in a, e:
            node.stop()
            shutil.rmtree(node.data)
            node.init_data_dir()
            node.start()
        self.steps("""
            kho node readmit e
            kho node readmit a
            kho verify -> 5
            kho repair -> 5
            kho cluster accept-loss --yes""")
        for node in a, b, e:
            node.stop()
        self.steps("""
            kho get people 1/name --deadline 200ms -> 3
            kho status --deadline 200ms -> 3""")

    def doubt(self):
        del os.environ["KHO_CLUSTER"], os.environ["KHO_CERTS"]
        proxy = Proxy(self.clusters.member("plain", secure=False, program=self.node_program, options=MODEST).start())
        self.steps(f"""
            kho cluster init {proxy.address} --partitions 8 --out plain.map
            kho collection create notes --cluster {proxy.address}""")
        with proxy.losing("response"):
            self.step(f"until kho put notes key value --cluster {proxy.address} --deadline 1s -> 4")

    def trial(self):
        reserve_ports(path("kho-local"))
        add_cleanup(lambda: run(self.tools + "/kho", "local", "down", expect=None), before_processes=True)
        self.steps("""
            kho local up --nodes 1 --segment-size 32M --monitor --s3
            kho local status
            kho local stop a
            kho local start a
            kho local kill a
            kho local down --destroy --yes""")
