"""Three secured nodes, a mirror site and all jobs live through 400 days, with their default periods.

Each day, services write, delete and erase. All clocks then step to the next day, and the test waits
until the due work has finished and the cluster is healthy. Every week, all processes are restarted,
in turn cleanly and by SIGKILL. An admin renews the certificates and grants once.
Nothing may be lost, the last backup must restore, and the use of resources must level off.

An office also works with a queue, sessions and imports, and suffers a few losses (office_work.py). The admin
releases only their alarms. At the end, Prometheus's engine evaluates all shipped alert rules over the metrics
of each day (alert_history.py). Each loss must fire its alert, and nothing else may fire one.

Settings: days=400, at least 20. In a shorter run, the first certificates and grants end earlier in proportion. The
levels are compared only from 200 days on.
"""

import glob
import json
import os
import random
import re
import signal
import time

import pytest

from alert_history import AlertHistory, scrape
from certs import CA
from copies import check_equal, confined, records
from gateway import ACCESS_KEY, SECRET, Gateway
from harness import KHO, check, fail, path, run, say
from members import free_ports
from office_work import Office
from passing_time import DAY, HOUR, MINUTE, Clock, Job

pytestmark = [pytest.mark.year, pytest.mark.unsanitized, pytest.mark.timeout(2 * HOUR)]

NODE_OPTIONS = ("--memory", "256M", "--reserve", "64M", "--busy-poll-us", "0")
SEGMENT_BYTES = 32 << 20  # At any time, a node may or may not have a spare segment.
COLLECTIONS = ("people", "sessions", "scans", *Office.COLLECTIONS)
GRANTS = [("registry", COLLECTIONS, "list,write"), ("privacy", ("people",), "erase"),
          ("backup", COLLECTIONS, "list"), ("mirror", COLLECTIONS, "list"),
          *((job, ("kho.health",), "write") for job in ("privacy", "backup", "mirror"))]
PRINCIPALS = {"admin": ["lan", "mirror"], "auditor": ["main"], "monitor": ["watcher"], "node": "abcm",
              "service": ["registry", "privacy", "backup", "mirror"]}
PEOPLE, DAILY, SCANS, RETENTION_DAYS = 400, 20, 6, 10
# The days of each month with an erasure. Its recompaction renews every segment, so the scrub needs the gap.
ERASURE_DAYS = (0, 1, 5)
# These warnings announce the renewal. Any other finding must end by itself.
BEFORE_RENEWAL = {"certificate_expiring", "signer_expiring", "grant_ending"}


def certs(role, name):
    return "--certs", path("pki", role, name)


def size_of(pattern):
    """Returns the total size of the matching files, which a program may remove meanwhile."""
    while True:
        try:
            return sum(map(os.path.getsize, glob.glob(pattern)))
        except FileNotFoundError:
            pass


def anonymous_kib(process):
    with open("/proc/%d/status" % process.pid) as status:
        return next(int(line.split()[1]) for line in status if line.startswith("RssAnon:"))


class Site:
    """The cluster, the target of its mirror, and their jobs."""

    def __init__(self, clusters, lifetime):
        self.clusters, self.clock, self.ca = clusters, Clock(), CA()
        self.issue_certificates(lifetime)
        os.environ["KHO_CERTS"] = certs("admin", "lan")[1]
        self.main, self.spare = self.form("abc"), self.form("m")
        self.nodes = [*self.main, *self.spare]
        self.main.kho("collection", "create", "people")
        self.main.kho("collection", "create", "sessions", "--retention", "%dd" % RETENTION_DAYS)
        self.main.kho("collection", "create", "scans", "--objects")
        for name in Office.COLLECTIONS:
            self.main.kho("collection", "create", name)
        self.dropped = set()
        self.main.kho("auditor", "add", "main")
        self.grant(lifetime)
        run(KHO, "key", "add", path("backup.keys"))
        os.mkdir(path("receipts"))
        self.backup = (path("backup"), "--key-file", path("backup.keys"))
        self.monitor, self.backup_metrics = ("127.0.0.1:%d" % port for port in free_ports(2))
        self.jobs = {args[0]: Job(args[0], *args, "--cluster", self.main.cluster) for args in (
            ("repair",),
            ("backup", *self.backup, "--alarm-threshold", Office.THRESHOLDS, "--listen", self.backup_metrics,
             *certs("service", "backup")),
            ("mirror", "--to", self.spare.cluster, *confined(self.main, certs("admin", "mirror")[1]), *certs("service", "mirror")),
            ("audit", path("audit"), *certs("auditor", "main")),
            ("receipts", path("receipts"), *certs("service", "privacy")),
            ("monitor", "--listen", self.monitor, "--deadline", "20s", *certs("monitor", "watcher")))}
        self.jobs["spare"] = Job("spare-repair", "repair", "--cluster", self.spare.cluster)
        self.processes = [*self.jobs.values(), *self.nodes]
        self.gateway = Gateway(self.main, "--deadline", "60s", certs=certs("service", "registry")[1])
        self.expected_warnings = BEFORE_RENEWAL
        self.expected_alarms = {}  # For each collection and kind, the last point before the loss.
        self.released = set()

    def form(self, names):
        """Returns a cluster whose only collection is in the trash."""
        cluster = self.clusters.of([self.clusters.member(name, certs=certs("node", name)[1], options=NODE_OPTIONS)
                                    for name in names], "drafts", partitions=16)
        cluster.kho("collection", "drop", "drafts", "--yes")
        cluster.kho("status", "--deadline", "60s", expect=None)  # This creates kho.health.
        return cluster

    def issue_certificates(self, lifetime):
        for role, names in PRINCIPALS.items():
            for name in names:
                self.ca.issue(role, name, lifetime)

    def grant(self, lifetime):
        for service, collections, rights in GRANTS:
            for collection in sorted(set(collections) - self.dropped):
                self.main.kho("grant", "add", service, collection, rights, "--purpose", service, "--until", lifetime)

    def renew(self):
        self.issue_certificates("1y")
        confined(self.main, certs("admin", "mirror")[1])
        self.grant("1y")
        self.expected_warnings = set()

    def stop(self, number):
        for group in self.jobs.values(), self.nodes:
            for one in group:
                one.process.send_signal(number)
            for one in group:
                check(one.process.wait(120) in (0, -signal.SIGKILL), "%s stops:\n%s" % (one.name, one.log()[-2000:]))

    def start_nodes(self):
        for node in self.nodes:
            node.start(serving=False)
        for node in self.nodes:
            node.wait_serving()

    def start_jobs(self):
        for job in self.jobs.values():
            job.start()

    @staticmethod
    def status(cluster):
        return cluster.kho("status", "--no-probe", "--deadline", "20s", "--json", *certs("monitor", "watcher"),
                           expect=None).json()

    def alarms(self):
        """Returns the last point for each collection and kind that has an alarm in the latest status."""
        findings = self.latest["problems"] + self.latest["warnings"]
        subjects = [one["subject"] for one in findings if one["code"] == "backup_alarm"]
        return {(one["collection"], one["kind"]): one["last_point"] for one in subjects}

    def last_point(self, collection):
        return next(one["point"] for one in self.latest["jobs"]["backups"] if one["collection"] == collection)

    def expect_alarm(self, collection, kind):
        self.expected_alarms[collection, kind] = self.last_point(collection)

    def release_alarms(self):
        run(KHO, "backup", "release", path("backup"), "--yes")
        self.released, self.expected_alarms = set(self.expected_alarms), {}

    def download(self, name):
        """Reads a scan through the gateway. Unlike this process, curl signs with the site's time."""
        return run("curl", "--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--user", ACCESS_KEY + ":" + SECRET,
                   "--aws-sigv4", "aws:amz:us-east-1:s3", "--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD",
                   "%s/scans/%s" % (self.gateway.url, name), within=120).out

    def due_metrics(self, morning):
        """Scrapes all targets, and returns those that have yet to recover from the step of the clocks."""
        self.metrics = {"kho": scrape("http://%s/metrics" % self.monitor),
                        "kho-backup": scrape("http://%s/metrics" % self.backup_metrics),
                        "kho-s3": scrape(self.gateway.url + "/-/metrics")}
        monitor, backup, gateway = self.metrics.values()

        # The monitor's latest check may be from just after the step. It then has other findings than the status.
        shown = sorted(re.search(r'code="(\w+)"', series)[1] for series, count in monitor.items()
                       if series.startswith(("kho_cluster_problems", "kho_cluster_warnings")) for _ in range(int(count)))
        found = sorted(one["code"] for one in self.latest["problems"] + self.latest["warnings"])
        current = {"the monitor": monitor.get("kho_monitor_stale") == 0 and shown == found,
                   "the backup job": backup.get("kho_backup_success_timestamp_seconds", 0) >= morning,
                   "the gateway": gateway.get("kho_s3_healthy")}
        if monitor and not current["the monitor"]:
            self.jobs["monitor"].process.send_signal(signal.SIGHUP)  # This hurries its next check.
        return ["the metrics of " + name for name in current if not current[name]]

    def due_work(self, morning):
        """Returns what has yet to happen on the day that began at `morning`."""
        status = self.latest = self.status(self.main)
        due = [one["message"] for one in status["problems"] if one["code"] != "backup_alarm"]
        due += [one["message"] for one in status["warnings"]
                if one["code"] not in {"node_warning", "backup_alarm", *self.expected_warnings}]
        if due:
            return due

        alarms = self.alarms()
        assert alarms.keys() <= self.expected_alarms.keys() | self.released, "routine work raises no alarm"
        due += ["the release of %s (%s)" % alarm for alarm in alarms.keys() - self.expected_alarms.keys()]
        due += ["the alarm of %s (%s)" % alarm for alarm, point in self.expected_alarms.items()
                if alarms.get(alarm, 0) < point]

        backups = {one["collection"]: one["started_at_ms"] / 1000 for one in status["jobs"]["backups"]}
        due += ["the backup of " + name for name in set(COLLECTIONS) - self.dropped if backups.get(name, 0) < morning]
        # The daemon may take a minute to report a pass, so the report is from an earlier day.
        due += [name for name in ("expiry_at_ms", "sweep_at_ms")
                if ((status["jobs"]["repair"] or {}).get(name) or 0) / 1000 < morning - 2 * DAY]
        return due + ["the scrub of " + node["name"] for node in status["nodes"]
                      if node["stats"]["scrub_age"] > 14 * DAY]

    def settle(self, due_work):
        """Waits until due_work() returns nothing. A job whose call the step has cut off may pause before it
        retries, so the clocks advance further if the work does not end."""
        for patience, step in ((6, MINUTE), (6, MINUTE), (10, HOUR), (10, MINUTE), (20, HOUR), (20, MINUTE), (120, 0)):
            end = time.monotonic() + patience
            while time.monotonic() < end:
                time.sleep(0.25)
                for one in self.processes:
                    if not one.running():
                        fail("%s has exited:\n%s" % (one.name, one.log()[-3000:]))
                due = due_work()
                if not due:
                    return
                if patience < 10 and all(str(one).startswith("The mirror") for one in due):
                    self.clock.step(5)  # Its last report shows the lag of the step, so hurry the next.
            say("  waiting for %s" % due)
            self.clock.step(step)
        fail("this work does not finish: %s\n%s" % (
            due, "\n".join("%s: %s" % (job.name, job.log()[-1500:]) for job in self.jobs.values())))

    def levels(self):
        """Returns the use of each resource that must not grow."""
        levels = {"backup bytes": size_of(path("backup", "*")), "backup files": len(os.listdir(path("backup"))),
                  "archived maps": size_of(path("audit", "maps"))}
        for node in self.latest["nodes"] + self.status(self.spare)["nodes"]:
            for stat in "records", "tombstones", "memory_bytes":
                levels["%s of %s" % (stat, node["name"])] = node["stats"][stat]
        for node in self.nodes:
            levels["disk of " + node.name] = size_of(node.data + "/*/*")
        for one in self.processes:
            levels["memory of " + one.name] = anonymous_kib(one.process)
        return levels


class Services:
    """The steady load, and what it must leave. Deleted keys never return, so each leaves a tombstone."""

    def __init__(self, cluster):
        self.cluster, self.random = cluster, random.Random(1)
        self.people, self.scans = {}, {}
        self.people.update(self.write("people", ["first-%d" % number for number in range(PEOPLE)]))

    def call(self, *args, service="registry", **options):
        return self.cluster.kho(*args, *certs("service", service), "--deadline", "60s", within=120, **options)

    def write(self, collection, keys):
        rows = {key: {"id": key, "text": self.random.randbytes(150).hex()} for key in keys}
        self.call("import", collection, "-", "--format", "jsonl", "--key", "id", "--no-compare",
                  stdin="".join(json.dumps(row) + "\n" for row in rows.values()).encode())
        return rows

    def work(self, day):
        new = ["%d-%d" % (day, number) for number in range(DAILY)]
        # The first half of the records never changes.
        chosen = self.random.sample(list(self.people)[PEOPLE // 2:], 2 * DAILY)
        changed, gone = chosen[:DAILY], chosen[DAILY:]
        self.people.update(self.write("people", new + changed))
        self.write("sessions", new)
        for key in gone:
            del self.people[key]
        if day % 30 in ERASURE_DAYS:
            result = self.call("erase", "people", gone.pop(), "--receipt", path("receipts"), service="privacy",
                               expect=None)
            check(result.code in (0, 11), "the erasure begins: %s" % result)
        self.call("del", "people", *gone)
        name = "scan-%d" % (day // 2)  # Each object is replaced once, and later deleted.
        self.scans[name] = self.random.randbytes(40000)
        self.call("put", "scans", name, "-", stdin=self.scans[name])
        if len(self.scans) > SCANS:
            oldest = next(iter(self.scans))
            self.call("del", "scans", oldest)
            del self.scans[oldest]

    def check(self, cluster, last_day, today):
        rows = map(json.loads, cluster.kho("export", "people", "--format", "jsonl").out.splitlines())
        assert {row["id"]: row for row in rows} == self.people
        names = [json.loads(line)["key"] for line in cluster.kho("ls", "scans", "--json").out.splitlines()]
        assert {name: cluster.kho("get", "scans", name).out for name in names} == self.scans
        days = [int(key.split("-")[0]) for key in records(cluster, "sessions")]
        assert min(days) >= today - RETENTION_DAYS - 3, "old sessions have expired"
        assert all(days.count(day) == DAILY for day in range(max(0, today - RETENTION_DAYS + 1), last_day + 1))


def discount_take_over(weeks, day):
    """The archive must keep the maps in which a take-over has named its new collection. That is no steady growth."""
    before, after = (day - 1) // 7 - 1, (day + 1) // 7
    added = weeks[after]["archived maps"] - weeks[before]["archived maps"]
    for week in weeks[after:]:
        week["archived maps"] -= added


def check_levels(weeks):
    """What grows steadily would double between the second quarter and the last."""
    quarter = len(weeks) // 4
    grown = []
    for name in weeks[0]:
        means = [sum(week[name] for week in part) // quarter for part in (weeks[quarter:2 * quarter], weeks[-quarter:])]
        say("%-24s %12d %12d" % (name, *means))
        if means[1] > 1.35 * means[0] + (SEGMENT_BYTES if name.startswith("disk") else 0):
            grown.append(name)
    assert grown == []


def test_a_year(clusters, settings):
    days = settings(days=400).days
    site = Site(clusters, "%dd" % (days * 365 // 400))
    services = Services(site.main)
    office, history = Office(site, services, days), AlertHistory(path("alerts.yml"))
    hold = site.main.kho("hold", "add", "case", "people", "first-0", "first-1", "--json").json()["copy"]
    held = records(site.main, hold)
    start, begun, weeks = site.clock.now(), time.monotonic(), []
    site.start_jobs()
    site.settle(lambda: site.due_work(start))
    last = days + 4  # The last receipts may take four days.
    for day in range(1, last + 1):
        if day <= days:
            services.work(day - 1)
            office.work(day)
            name, content = next(iter(services.scans.items()))
            assert site.download(name) == content
        if day == days * 4 // 5:
            site.renew()
        if day % 7 == 0:
            services.check(site.main, min(day, days) - 1, day - 1)
            weeks.append(site.levels())
            say("day %d after %d s, epoch %d: %s" % (day, time.monotonic() - begun, site.latest["epoch"], ", ".join(
                "%s %d" % level for level in weeks[-1].items() if level[0].endswith((" a", " bytes", " files")))))
            site.stop(signal.SIGKILL if day % 14 == 0 else signal.SIGTERM)
        morning = start + day * DAY
        site.clock.step(morning - site.clock.now())
        if day % 7 == 0:
            site.start_nodes()
            site.start_jobs()
        site.settle(lambda: site.due_work(morning - 1) or site.due_metrics(morning - 1))
        history.add_day(site.clock.now(), site.metrics, site.alarms(), site.expected_warnings)

    say("every job has done its work")
    site.settle(lambda: site.main.kho("receipt", "verify", path("receipts"), expect=None).code and ["open receipts"])
    assert len(glob.glob(path("receipts", "*.receipt"))) == sum(day % 30 in ERASURE_DAYS for day in range(days))
    site.settle(lambda: site.status(site.spare)["problems"])
    assert any(series.startswith("kho_node_tombstones") for series in scrape("http://%s/metrics" % site.monitor))
    assert site.latest["trash_collections"] == 0
    for job in site.jobs.values():
        job.stop()
    logged = {(one["collection"], one["kind"], one["last_point"]) for one in site.jobs["backup"].events("backup_alarm")}
    assert sorted(alarm[:2] for alarm in logged) == sorted(Office.LOSSES)
    assert run(KHO, "backup", "status", path("backup"), "--json").json()["alarms"] == []
    assert all(os.path.exists(path("backup", "census.%s.bin" % name)) for name in {*COLLECTIONS, hold} - site.dropped)
    site.main.kho("audit", "verify", path("audit"), *certs("auditor", "main"), within=300)
    site.main.kho("verify", "--deep", within=300)

    say("the losses have fired their alerts, and nothing else has")
    history.check()

    say("nothing is lost in the cluster, in its mirror or in the last backup")
    site.ca.issue("node", "r")
    restored = site.form("r")
    restored.kho("restore", *site.backup, "--yes", within=300)
    for cluster in site.main, site.spare, restored:
        services.check(cluster, days - 1, last)
        office.check(cluster)
        check_equal(records(cluster, hold), held, "the hold is unchanged")
    # A day deletes people and sessions, and up to three records of objects.
    tombstones = max(week["tombstones of " + name] for week in weeks for name in "abcm")
    assert tombstones <= 31 * (2 * DAILY + 3) + len(office.deleted)
    if days >= 200:
        discount_take_over(weeks, office.take_over_day)
        check_levels(weeks)
