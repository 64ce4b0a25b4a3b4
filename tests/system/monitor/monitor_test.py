"""A real Prometheus scrapes `kho-agent monitor` while nodes hang and die, and clients misbehave. The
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

import pytest

from harness import AGENT, ROOT, Program, add_cleanup, connect, path, receive, run, say, wait_for
from members import free_ports

WAIT = 120
RULES, CASES = "client/dist/prometheus-alerts.yml", "tests/system/monitor/alert_cases.yml"

needs_prometheus = pytest.mark.skipif(not shutil.which("prometheus") or not shutil.which("promtool"),
                                      reason="prometheus and promtool are not installed")


def source(name):
    with open(os.path.join(ROOT, name), encoding="utf-8") as file:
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
    assert response.status == 200 and not result.text.strip(), "the metrics are clean: %s" % result


def configure(**options):
    with open(path("monitor.conf"), "w", encoding="utf-8") as file:
        file.writelines("%s = %s\n" % option for option in options.items())


def query(prometheus_port, expression):
    response = request(prometheus_port, "/api/v1/query?query=" + urllib.parse.quote(expression))
    if response is None or response.status == 503:  # Prometheus is still starting.
        return []
    assert response.status == 200, "the query %s is valid: %s" % (expression, response.text)
    return [sample for sample in json.loads(response.text)["data"]["result"]
            if sample["value"][1] != "NaN"]


def firing(prometheus_port):
    """Returns the alerts about failures. The others depend on the test machine's disk."""
    return {(sample["metric"]["alertname"], sample["metric"].get("node")) for sample in
            query(prometheus_port, 'ALERTS{alertstate="firing", alertname!~"Kho(Disk|Commits).*"}')}


def start_prometheus(prometheus_port, instances):
    """Its rules are the shipped ones, but fire without delay."""
    rules = source(RULES)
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
    return prometheus


def start_monitor(cluster, port, **environment):
    configure(interval="200ms", deadline="2s")
    return Program(AGENT, "--dir", cluster.dir, "monitor", "--listen", "127.0.0.1:%d" % port, "--json",
                   "--config", path("monitor.conf"), environment=environment)


def write_records(cluster, port):
    cluster.kho("import", "records", "-", "--format", "lines",
                stdin=b"".join(b"%d\n" % number for number in range(3000)))
    wait_for("the collection's records in the metrics", lambda: (
        'kho_collection_records{collection="records"} 3000\n' in request(port, "/metrics").text), WAIT)


@pytest.fixture(scope="module")
def idle_port(clusters):
    """The port of a monitor whose cluster stays healthy."""
    cluster = clusters.local()
    port, = free_ports(1)
    monitor = start_monitor(cluster, port)
    wait_for_health(port, "healthy", 200)
    yield port
    monitor.stop()


@pytest.mark.parametrize("option", ("--cluster", "--dir"))
def test_an_advised_command_names_the_monitors_cluster(clusters, option):
    cluster = clusters.local()
    port, = free_ports(1)
    selection = option, cluster.dir if option == "--dir" else cluster.seeds()
    cluster.kho("cluster", "fence", "--yes")
    monitor = Program(AGENT, "monitor", *selection, "--certs", cluster.admin, "--listen", "127.0.0.1:%d" % port)
    wait_for_health(port, "degraded", 200)
    advice = status(port)["snapshot"]["next"]
    assert "kho cluster unfence %s %s" % selection in "%(message)s %(command)s" % advice
    monitor.stop()


@pytest.mark.quick
def test_every_alert_has_a_runbook_entry_and_a_test_case():
    rules = source(RULES)
    alerts = re.findall(r"- alert: (\w+)", rules)
    assert (alerts and
            re.findall(r"runbook_url: \S+/runbook\.md#(\S+)", rules) == [alert.lower() for alert in alerts]), \
        "each alert links to the anchor of its name"
    for alert in alerts:
        assert "\n### %s\n" % alert in source("node/doc/runbook.md"), "the runbook explains " + alert
        assert "- alertname: %s\n" % alert in source(CASES), "a test case fires " + alert


@needs_prometheus
def test_alerts_pass_their_test_cases():
    run("promtool", "test", "rules", os.path.join(ROOT, CASES), within=WAIT)


@pytest.mark.quick
def test_address_that_other_machines_can_reach_needs_insecure():
    result = run(AGENT, "monitor", "--cluster", "127.0.0.1:1", "--listen", "0.0.0.0:0", expect=2)
    assert "--insecure" in result.text, "the option is named: %s" % result


@pytest.mark.quick
def test_local_cluster_starts_and_stops_a_monitor(cluster):
    cluster.names += ("monitor",)
    printed = cluster.kho("local", "up", "--monitor").text
    local_port = cluster.port("monitor")
    assert "http://127.0.0.1:%d/" % local_port in printed, "the URL is printed: " + printed
    wait_for_health(local_port, "healthy", 200)
    for name in os.listdir(os.path.join(ROOT, "client/tools/agent/monitor/page")):
        response = request(local_port, "/" + name.removesuffix("index.html"))
        assert response.text == source("client/tools/agent/monitor/page/" + name), name + " is served unchanged"
        assert ("default-src 'none'" in response.getheader("Content-Security-Policy") and
                response.getheader("X-Content-Type-Options") == "nosniff"), "the security headers are set"
    result = run(AGENT, "--dir", cluster.dir, "monitor", "--listen", "127.0.0.1:%d" % local_port, expect=6)
    assert "stop the process that uses the port" in result.text, "a busy port is explained: %s" % result
    cluster.kho("local", "down")
    assert request(local_port, "/") is None, "kho local down stops the monitor"


@pytest.mark.quick
@pytest.mark.lengthy
def test_monitor_may_start_before_the_nodes(cluster):
    port, = free_ports(1)
    cluster.kho("local", "down")
    notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    add_cleanup(notifications.close)
    notifications.bind(path("notify"))
    notifications.settimeout(WAIT)
    monitor = start_monitor(cluster, port, NOTIFY_SOCKET=path("notify"), WATCHDOG_USEC="60000000")
    assert [notifications.recv(64) for _ in range(3)] == [
        b"READY=1", b"STATUS=serving on http://127.0.0.1:%d/" % port, b"WATCHDOG=1"], "systemd is notified"
    wait_for_health(port, "unavailable", 503)
    assert 'kho_cluster_health{state="unavailable"} 1\n' in request(port, "/metrics").text
    cluster.start("a", "b", "c")
    wait_for_health(port, "healthy", 200)
    monitor.stop()


@pytest.mark.quick
def test_history_shows_the_writes_of_clients_but_not_the_probes(cluster):
    port, = free_ports(1)
    monitor = start_monitor(cluster, port)
    wait_for_health(port, "healthy", 200)
    wait_for("a point with the latency of probes, but without load", lambda: any(
        point["write_p99_ms"] and point["writes_per_second"] == point["reads_per_second"] == 0
        for point in status(port)["history"]), WAIT)
    write_records(cluster, port)
    wait_for("a rate of writes", lambda: any((point["writes_per_second"] or 0) > 10
                                             for point in status(port)["history"]), WAIT)
    assert status(port)["capacity"]["disk_total"] > 0, "the capacity is known"
    assert status(port)["snapshot"]["nodes"][0]["stats"]["disk_reserve"] > 0, "the reserve is known"
    monitor.stop()


@pytest.mark.quick
@pytest.mark.lengthy
def test_reload_applies_only_valid_options_and_events_report_failures(cluster):
    port, = free_ports(1)
    monitor = start_monitor(cluster, port)
    wait_for_health(port, "healthy", 200)

    say("a reload applies new options")
    configure(interval="250ms", deadline="3s")
    monitor.process.send_signal(signal.SIGHUP)
    wait_for("the new interval", lambda: status(port)["interval_ms"] == 250, WAIT)
    configure(interval="never")
    monitor.process.send_signal(signal.SIGHUP)

    say("a node hangs")
    hung = cluster.pid("c")
    os.kill(hung, signal.SIGSTOP)
    wait_for_health(port, "degraded", 200)
    os.kill(hung, signal.SIGCONT)
    wait_for_health(port, "healthy", 200)
    assert status(port)["interval_ms"] == 250, "the invalid options were not applied"

    say("two nodes are killed")
    cluster.kill("b", "c")
    wait_for_health(port, "unavailable", 503)
    wait_for("both nodes are down", lambda:
             not any(node["reachable"] for node in status(port)["snapshot"]["nodes"][1:]), WAIT)
    events = [(event["code"], event["node"] or event["detail"]) for event in status(port)["events"]]
    assert (events[-1][0] == "monitor_started" and
            {("node_up", "c"), ("node_down", "b"), ("health_changed", "unavailable")} <= set(events)), \
        "the events tell the story: %s" % events
    logged = {json.loads(line)["event"] for line in monitor.stop().out.splitlines()}
    assert {"serving", "reloaded", "reload_failed", "node_down", "stopped"} <= logged, \
        "the log has them too: %s" % logged


@needs_prometheus
@pytest.mark.slow
def test_prometheus_feeds_the_dashboard_and_fires_the_alerts(clusters):
    port, secured_port, prometheus_port = free_ports(3)
    instances = {"kho": "127.0.0.1:%d" % port, "secured": "127.0.0.1:%d" % secured_port}
    prometheus = start_prometheus(prometheus_port, instances)  # It takes seconds to begin scraping.

    say("the metrics are clean before and after the nodes start")
    cluster = clusters.local(secure=False)  # A secured one follows.
    cluster.kho("local", "down")
    monitor = start_monitor(cluster, port)
    wait_for_health(port, "unavailable", 503)
    check_metrics(port)
    cluster.start("a", "b", "c")
    wait_for_health(port, "healthy", 200)
    write_records(cluster, port)
    check_metrics(port)

    say("every query of the dashboard returns data, and no alert fires")
    secured = clusters.local(None, "secured", service=False)  # Only a secured cluster has certificates.
    secured_monitor = secured.agent("monitor", "--listen", instances["secured"])
    for panel in json.loads(source("client/dist/grafana-dashboard.json"))["panels"]:
        for target in panel["targets"] if panel["type"] != "row" else []:
            job = "secured" if re.search("kho_certificate_|_lost_", target["expr"]) else "kho"
            expression = (target["expr"].replace("$job", job).replace("$__rate_interval", "5m")
                          .replace("$instance", instances[job]))
            wait_for("data for " + expression, lambda: query(prometheus_port, expression), WAIT)
    secured_monitor.stop()
    secured.kho("local", "down")
    wait_for("no alerts", lambda: not firing(prometheus_port), WAIT)

    say("a scrape succeeds while a node hangs")
    hung = cluster.pid("c")
    os.kill(hung, signal.SIGSTOP)
    wait_for_health(port, "degraded", 200)
    wait_for("Prometheus sees the hung node", lambda: query(prometheus_port, 'kho_node_up{node="c"} == 0'),
             WAIT)
    os.kill(hung, signal.SIGCONT)
    wait_for_health(port, "healthy", 200)

    say("killing two nodes fires the alerts for them and for the cluster")
    cluster.kill("b", "c")
    wait_for_health(port, "unavailable", 503)
    expected = {("KhoUnavailable", None), ("KhoDegraded", None), ("KhoNodeDown", "b"), ("KhoNodeDown", "c")}
    wait_for("exactly the alerts %s" % expected, lambda: firing(prometheus_port) == expected, WAIT)
    check_metrics(port)
    prometheus.stop(within=WAIT)
    monitor.stop()


@pytest.mark.quick
def test_bad_requests_do_no_harm(idle_port):
    port = idle_port
    assert request(port, "/", "POST").status == 405, "only GET and HEAD are allowed"
    assert request(port, "/health", "HEAD").text == "", "a response to HEAD has no body"
    assert request(port, "/../../etc/passwd").status == 404, "no files are served"
    for host, code in (("localhost:8080", 200), ("[::1]", 200), ("kho.example", 403),
                       ("127.0.0.1.example", 403), ("", 403)):
        assert request(port, "/status.json", Host=host).status == code, \
            "the host '%s' gets the status %d" % (host, code)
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


@pytest.mark.quick
def test_clients_that_trickle_bytes_do_not_lock_out_the_others(idle_port):
    port = idle_port
    tricklers = [connect(port) for _ in range(200)]
    waiting = connect(port)
    waiting.sendall(b"GET /page.css HTTP/1.0\r\n\r\n")

    def trickle_and_poll():
        for trickler in tricklers:
            with contextlib.suppress(ConnectionError):
                trickler.send(b"G")
        return select.select([waiting], [], [], 0.2)[0]

    wait_for("a response while the other clients trickle", trickle_and_poll, WAIT)
    assert receive(waiting, 12).endswith(b" 200"), "the request succeeds"
    for connection in tricklers + [waiting]:
        connection.close()


@pytest.mark.slow
def test_silent_client_is_disconnected(idle_port):
    with connect(idle_port) as silent:
        silent.settimeout(WAIT)
        assert not receive(silent, 1), "a silent client is disconnected"
