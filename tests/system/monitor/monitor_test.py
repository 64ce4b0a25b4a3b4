"""A real Prometheus scrapes `kho monitor` while nodes hang and die, and clients misbehave. The
shipped alert rules and dashboard are checked against it."""

import contextlib
import http.client
import json
import os
import re
import select
import shutil
import signal
import socket
import urllib.parse

from harness import (KHO, Cluster, Program, check, connect, done, path, receive, run, say, skip,
                     wait_for)
from members import free_ports

if not shutil.which("prometheus") or not shutil.which("promtool"):
    skip("prometheus and promtool are not installed")

HERE = os.path.dirname(os.path.abspath(__file__))
WAIT = 120


def source(name):
    with open(os.path.join(HERE, "..", "..", "..", name), encoding="utf-8") as file:
        return file.read()


def request(port, target, method="GET", **headers):
    """Returns the response, with its body in `text`, or None if nothing listens at the port."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=WAIT)
    try:
        connection.request(method, target, headers=headers)
        response = connection.getresponse()
        response.text = response.read().decode()
        return response
    except ConnectionRefusedError:
        return None
    finally:
        connection.close()


def status(port):
    return json.loads(request(port, "/status.json").text)


def wait_for_health(port, health, code):
    def reported():
        response = request(port, "/health")
        return response and (response.status, json.loads(response.text)["health"]) == (code, health)
    wait_for("/health responds with %d and '%s'" % (code, health), reported, WAIT)


def check_metrics(port):
    response = request(port, "/metrics")
    result = run("promtool", "check", "metrics", stdin=response.text.encode())
    check(response.status == 200 and not result.text.strip(), "the metrics are clean: %s" % result)
    return response.text


def configure(options):
    with open(path("monitor.conf"), "w", encoding="utf-8") as file:
        file.write("KHO_MONITOR=%s\n" % options)


def query(expression):
    response = request(prometheus_port, "/api/v1/query?query=" + urllib.parse.quote(expression))
    if response is None or response.status == 503:  # Prometheus is still starting.
        return []
    check(response.status == 200, "the query %s is valid: %s" % (expression, response.text))
    return [sample for sample in json.loads(response.text)["data"]["result"]
            if sample["value"][1] != "NaN"]


def firing():
    """Returns the alerts about failures. The others depend on the test machine's disk, and on a
    repair daemon."""
    return {(sample["metric"]["alertname"], sample["metric"].get("node")) for sample in
            query('ALERTS{alertstate="firing", alertname!~"Kho(Disk|Commits|Repair).*"}')}


rules = source("client/dist/prometheus-alerts.yml")
# Prometheus takes seconds to begin scraping, so it starts first. Its rules are the shipped ones, but
# fire without delay.
port, secured_port, prometheus_port = free_ports(3)
instances = {"kho": "127.0.0.1:%d" % port, "secured": "127.0.0.1:%d" % secured_port}
with open(path("alerts.yml"), "w", encoding="utf-8") as file:
    file.write(re.sub(r"for: \w+", "for: 0s", rules))
with open(path("prometheus.yml"), "w", encoding="utf-8") as file:
    json.dump({"global": {"scrape_interval": "500ms", "evaluation_interval": "500ms"},
               "rule_files": [path("alerts.yml")],
               "scrape_configs": [{"job_name": job, "static_configs": [{"targets": [instance]}]}
                                  for job, instance in instances.items()]}, file)
prometheus = Program("prometheus", "--config.file", path("prometheus.yml"), "--log.level", "error",
                     "--storage.tsdb.path", path("tsdb"),
                     "--web.listen-address", "127.0.0.1:%d" % prometheus_port)

say("every alert passes its test cases, and links to its own entry of the runbook")
alerts = re.findall(r"- alert: (\w+)", rules)
check(alerts and re.findall(r"runbook_url: \S+/runbook\.md#(\S+)", rules) ==
      [alert.lower() for alert in alerts], "each alert links to the anchor of its name")
for alert in alerts:
    check("\n### %s\n" % alert in source("node/doc/runbook.md"), "the runbook explains " + alert)
    check("- alertname: %s\n" % alert in source("tests/system/monitor/alert_cases.yml"),
          "a test case fires " + alert)
rule_tests = Program("promtool", "test", "rules", os.path.join(HERE, "alert_cases.yml"))

say("an address that other machines can reach needs --insecure")
result = run(KHO, "monitor", "--cluster", "127.0.0.1:1", "--listen", "0.0.0.0:0", expect=2)
check("--insecure" in result.text, "the option is named: %s" % result)

say("kho local up --monitor starts a monitor and prints its URL")
cluster = Cluster()
cluster.names += ("monitor",)
printed = cluster.kho("local", "up", "--monitor").text
local_port = cluster.port("monitor")
check("http://127.0.0.1:%d/" % local_port in printed, "the URL is printed: " + printed)
wait_for_health(local_port, "healthy", 200)
for target, name in (("/", "index.html"), ("/page.css", "page.css"), ("/page.js", "page.js")):
    response = request(local_port, target)
    check(response.text == source("client/cli/monitor/page/" + name), name + " is served unchanged")
    check("default-src 'none'" in response.getheader("Content-Security-Policy") and
          response.getheader("X-Content-Type-Options") == "nosniff", "the security headers are set")
result = run(KHO, "--dir", cluster.dir, "monitor", "--listen", "127.0.0.1:%d" % local_port, expect=6)
check("stop the process that uses the port" in result.text, "a busy port is explained: %s" % result)
cluster.kho("local", "down")
check(request(local_port, "/") is None, "kho local down stops the monitor")

say("a monitor that starts before the nodes reports the cluster as unavailable until they are up")
notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
notifications.bind(path("notify"))
notifications.settimeout(WAIT)
configure("--interval 200ms --deadline 2s")
monitor = Program(KHO, "--dir", cluster.dir, "monitor", "--listen", "127.0.0.1:%d" % port, "--json",
                  "--config", path("monitor.conf"),
                  environment={"NOTIFY_SOCKET": path("notify"), "WATCHDOG_USEC": "60000000"})
check([notifications.recv(64) for _ in range(2)] == [b"READY=1", b"WATCHDOG=1"],
      "systemd is notified")
wait_for_health(port, "unavailable", 503)
check('kho_cluster_health{state="unavailable"} 1\n' in check_metrics(port), "the metrics agree")
cluster.start("a", "b", "c")
wait_for_health(port, "healthy", 200)

say("the history shows a client's writes, but not the monitor's probes")
wait_for("a point with the latency of probes, but without load", lambda: any(
    point["write_p99_ms"] and point["writes_per_second"] == point["reads_per_second"] == 0
    for point in status(port)["history"]), WAIT)
cluster.kho("import", "records", "-", "--format", "lines",
            stdin=b"".join(b"%d\n" % number for number in range(3000)))
wait_for("a rate of writes", lambda: any((point["writes_per_second"] or 0) > 10
                                         for point in status(port)["history"]), WAIT)
wait_for("the collection's records in the metrics", lambda: (
    'kho_collection_records{collection="records"} 3000\n' in request(port, "/metrics").text), WAIT)
check(status(port)["capacity"]["disk_total"] > 0, "the capacity is known")
check(status(port)["snapshot"]["nodes"][0]["stats"]["disk_reserve"] > 0, "the reserve is known")
check_metrics(port)

say("bad requests do no harm")
check(request(port, "/", "POST").status == 405, "only GET and HEAD are allowed")
check(request(port, "/health", "HEAD").text == "", "a response to HEAD has no body")
check(request(port, "/../../etc/passwd").status == 404, "no files are served")
for host, code in (("localhost:8080", 200), ("[::1]", 200), ("kho.example", 403),
                   ("127.0.0.1.example", 403), ("", 403)):
    check(request(port, "/status.json", Host=host).status == code,
          "the host '%s' gets the status %d" % (host, code))
for garbage in (bytes(range(256)) * 8, b"GET /" + b"a" * 100000, b"GET /%00%zz HTTP/9.9\r\n\r\n",
                b"GET / HTTP/1.1\r\n" + b"a: b\r\n" * 20000,
                b"PUT / HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n",
                b"GET /metrics HTTP/1.0\r\n\r\n"):
    with connect(port) as connection:
        try:
            connection.sendall(garbage)
        except ConnectionError:
            pass  # The monitor need not read everything.
for connection in [connect(port) for _ in range(300)]:
    connection.close()
wait_for_health(port, "healthy", 200)

say("clients that trickle bytes do not lock out the others")
tricklers = [connect(port) for _ in range(200)]
waiting = connect(port)
waiting.sendall(b"GET /page.css HTTP/1.0\r\n\r\n")


def trickle_and_poll():
    for trickler in tricklers:
        with contextlib.suppress(ConnectionError):
            trickler.send(b"G")
    return select.select([waiting], [], [], 0.2)[0]


wait_for("a response while the other clients trickle", trickle_and_poll, WAIT)
check(receive(waiting, 12).endswith(b" 200"), "the request succeeds")
for connection in tricklers + [waiting]:
    connection.close()
silent = connect(port)
silent.settimeout(WAIT)

say("every query of the dashboard returns data, and no alert fires")
secured = Cluster(None, "secured", secure=True)  # Only a secured cluster has certificates.
secured_monitor = secured.kho_background("monitor", "--listen", instances["secured"])
for panel in json.loads(source("client/dist/grafana-dashboard.json"))["panels"]:
    for target in panel["targets"] if panel["type"] != "row" else []:
        job = "secured" if re.search("kho_certificate_|_lost_", target["expr"]) else "kho"
        expression = (target["expr"].replace("$job", job).replace("$__rate_interval", "5m")
                      .replace("$instance", instances[job]))
        wait_for("data for " + expression, lambda: query(expression), WAIT)
secured_monitor.stop()
secured.kho("local", "down")
wait_for("no alerts", lambda: not firing(), WAIT)

say("a reload applies new options")
configure("--interval 250ms --deadline 3s")
monitor.process.send_signal(signal.SIGHUP)
wait_for("the new interval", lambda: status(port)["interval_ms"] == 250, WAIT)
configure("--interval never")
monitor.process.send_signal(signal.SIGHUP)

say("a scrape succeeds while a node hangs")
hung = cluster.pid("c")
os.kill(hung, signal.SIGSTOP)
wait_for_health(port, "degraded", 200)
wait_for("Prometheus sees the hung node", lambda: query('kho_node_up{node="c"} == 0'), WAIT)
os.kill(hung, signal.SIGCONT)
wait_for_health(port, "healthy", 200)
check(status(port)["interval_ms"] == 250, "the invalid options were not applied")
check(not receive(silent, 1), "a silent client is disconnected")

say("killing two nodes fires the alerts for them and for the cluster")
cluster.kill("b", "c")
wait_for_health(port, "unavailable", 503)
expected = {("KhoUnavailable", None), ("KhoNodeDown", "b"), ("KhoNodeDown", "c")}
wait_for("exactly the alerts %s" % expected, lambda: firing() == expected, WAIT)
check_metrics(port)
events = [(event["code"], event["node"] or event["detail"]) for event in status(port)["events"]]
check(events[-1][0] == "monitor_started" and
      {("node_up", "c"), ("node_down", "b"), ("health_changed", "unavailable")} <= set(events),
      "the events tell the story: %s" % events)

rule_tests.wait(within=WAIT)
prometheus.stop(within=WAIT)
logged = {json.loads(line)["event"] for line in monitor.stop().out.splitlines()}
check({"serving", "reloaded", "reload_failed", "node_down", "stopped"} <= logged, "the log has them too: %s" % logged)
done()
