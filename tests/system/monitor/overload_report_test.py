"""A lasting overload reaches `kho status` and the metrics. tests/scenario/client/overload_report_test.c
checks when the nodes report one."""

import os
import urllib.request

from harness import AGENT, BIN, KHO, STATUS, Program, run, wait_for
from members import free_ports
from passing_time import Clock


def overloads(cluster):
    status = cluster.kho(*STATUS, "--json", expect=None).json()
    return [warning for warning in status["warnings"] if warning["code"] == "service_throttled"]


def metrics(port):
    try:
        with urllib.request.urlopen("http://127.0.0.1:%d/metrics" % port, timeout=30) as response:
            return response.read().decode()
    except OSError:
        return ""


def test_a_throttled_service_is_reported_but_a_throttled_command_is_not(clusters):
    clock = Clock()
    cluster = clusters.loopback("a")

    # Under this limit, the map alone pauses the service for many minutes.
    cluster.kho("limit", "set", cluster.SERVICE, "--bytes", "1")
    run(KHO, "get", "records", "k", "--deadline", "1s", "--cluster", cluster.cluster, environment=cluster.as_service(), expect=3)
    clock.step(70)
    assert overloads(cluster) == []

    def pass_time():
        clock.step(10)
        return overloads(cluster)

    service = Program(os.path.join(BIN, "conformance_driver"))
    service.process.stdin.write(("open %s certs=%s deadline_ms=600000\nget %s %s\n" % (
        cluster.cluster, cluster.service, b"records".hex(), b"k".hex())).encode())
    service.process.stdin.flush()
    wait_for("the warning", pass_time)

    warning, = overloads(cluster)
    assert (warning["node"], warning["subject"]["name"], warning["subject"]["resource"]) == ("a", cluster.SERVICE, "rate_limit")
    text = " ".join(cluster.kho(*STATUS, expect=None).text.split())
    assert "Service %s has been throttled by its rate limit" % cluster.SERVICE in text, text
    assert "kho limit set %s --ops N" % cluster.SERVICE in text, text

    port, = free_ports(1)
    monitor = Program(AGENT, "monitor", "--cluster", cluster.cluster, "--listen", "127.0.0.1:%d" % port)
    series = 'kho_overload_duration_seconds{resource="rate_limit",service="%s"}' % cluster.SERVICE
    wait_for("the metric", lambda: series in metrics(port))
    monitor.stop()

    cluster.kho("limit", "set", cluster.SERVICE, "--bytes", "0")
    assert overloads(cluster) == []
