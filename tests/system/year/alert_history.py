"""Evaluates the shipped alert rules over a history of scrapes, with `promtool test rules`.

There is one scrape per day. For Prometheus, that day lasts two hours, which is longer than any rule waits. During
them, a gauge keeps its value, a timestamp keeps its age, and a counter rises evenly to its value.
"""

import json
import re
import urllib.request
from pathlib import Path

from harness import ROOT, run

RULES = Path(ROOT, "client/dist/prometheus-alerts.yml")
METRICS = {"up", *re.findall(r"\bkho_\w+", RULES.read_text("utf-8"))}
DAY_S, SCRAPE_S, EVALUATION_S = 7200, 120, 600
SAMPLES = DAY_S // SCRAPE_S
# Only damage or an overload creates these metrics.
OF_TROUBLE = {"kho_backup_finding_info", "kho_overload_duration_seconds"}
# These warnings describe the machine that runs the test.
OF_THE_MACHINE = 'ALERTS{alertname=~"KhoDiskFilling|KhoCommitsSlow", severity="warning"}'


def scrape(url):
    """Returns the value of each series, or nothing if the target is down."""
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=60) as page:
            lines = page.read().decode().splitlines()
    except OSError:
        return {}
    return {series: float(value) for series, value in (line.rsplit(" ", 1) for line in lines if line[0] != "#")}


def alerts_of(alarms):
    """Yields the labels of the alerts for these alarms: one from the backup job, and one from the monitor."""
    for (collection, kind), point in alarms.items():
        subject = 'collection="%s", kind="%s"' % (collection, kind)
        direct, severity, indirect = (("KhoCollectionGone", "warning", "KhoWarning") if kind == "gone" else
                                      ("KhoBackupAlarm", "critical", "KhoDegraded"))
        yield '{alertname="%s", severity="%s", %s, last_point="%d"}' % (direct, severity, subject, point)
        yield '{alertname="%s", severity="warning", %s, code="backup_alarm"}' % (indirect, subject)


class AlertHistory:
    def __init__(self, file):
        self.file = file
        self.series = {}  # For each metric and its labels, the value of each day that has one.
        self.times, self.expectations = [], []

    def add_day(self, now, targets, alarms, warnings):
        """Takes the scrape of each of Prometheus's jobs. The alarms must fire, and the codes in `warnings` may."""
        day = len(self.times)
        self.times.append(now)
        for job, values in targets.items():
            for series, value in {**values, "up": bool(values)}.items():
                name, _, labels = series.rstrip("}").partition("{")
                if name in METRICS:
                    self.series.setdefault((name, 'job="%s",instance="%s",%s' % (job, job, labels)), {})[day] = value

        allowed = 'ALERTS{alertname="KhoWarning", code=~"%s"}' % "|".join({"node_warning", *warnings})
        fired = " unless ".join("max_over_time(%s[%ds])" % (alerts, DAY_S - SCRAPE_S)
                                for alerts in ('ALERTS{alertstate="firing"}', allowed, OF_THE_MACHINE))
        self.expectations.append({"expr": "count by (alertname, severity, code, collection, kind, last_point) (%s)" % fired,
                                  "eval_time": "%ds" % ((day + 1) * DAY_S - EVALUATION_S),
                                  "exp_samples": [{"labels": labels, "value": 1} for labels in alerts_of(alarms)]})

    def samples(self, name, values, day):
        """Returns one day of a series in promtool's notation."""
        if day not in values:
            return "stale _x%d" % (SAMPLES - 1)

        first, step = values[day], 0
        if name.endswith("_timestamp_seconds") and first != 0:
            first, step = first - self.times[day] + day * DAY_S, SCRAPE_S
        elif name.endswith(("_total", "_bucket")):
            previous = values.get(day - 1, 0)
            first = previous if previous <= values[day] else 0  # A restart resets a counter.
            step = (values[day] - first) / SAMPLES
        return "%f+%fx%d" % (first, step, SAMPLES - 1)

    def check(self):
        missing = METRICS - {name for name, _ in self.series}
        assert missing <= OF_TROUBLE, "every rule has its input, but these are missing: %s" % (missing - OF_TROUBLE)

        inputs = [{"series": "%s{%s}" % (name, labels),
                   "values": " ".join(self.samples(name, values, day) for day in range(len(self.times)))}
                  for (name, labels), values in self.series.items()]
        test = {"interval": "%ds" % SCRAPE_S, "input_series": inputs, "promql_expr_test": self.expectations}
        Path(self.file).write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "%ds" % EVALUATION_S,
                                               "tests": [test]}))
        run("promtool", "test", "rules", self.file, within=1800)
