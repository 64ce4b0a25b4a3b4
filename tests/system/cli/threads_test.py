"""The example services, including the blocking API with several threads, work against a cluster
even while a node is down. Under ThreadSanitizer this test detects data races. A lack of threads is an error."""

import os

import pytest

from harness import BIN, KHO, run
from preloading import preloaded


@pytest.mark.threads
@pytest.mark.parametrize("example", ["uv", "blocking", "epoll"])
def test_service_works_with_one_dead_node_and_reports_two(clusters, example):
    cluster = clusters.local(secure=False)  # The examples take no certificates.
    service = (os.path.join(BIN, "example_service_" + example), "--cluster", cluster.seeds())
    run(*service, within=120)
    cluster.kill("c")
    run(*service, within=120)
    cluster.kill("b")
    result = run(*service, within=120, expect=1)
    assert "replicas is unreachable" in result.text or "deadline" in result.text, \
        "the error names the cause: %s" % result


@pytest.mark.unsanitized
def test_service_resolves_writes_in_doubt_without_doubling_them(clusters):
    cluster = clusters.local(secure=False)  # The example takes no certificates.
    result = run(os.path.join(BIN, "example_service_uv"), "--cluster", cluster.seeds(),
                 environment=preloaded("liblost_responses.so"), within=120)
    assert "put: retrying after EINDOUBT" in result.text and "append: retrying after EINDOUBT" in result.text, str(result)
    assert len(cluster.kho("ls", "events").out.splitlines()) == 20, "each batch has one event"


@pytest.mark.unsanitized
def test_host_name_at_the_limit_on_threads_is_an_error():
    # The limit applies neither to the real user root, nor to a process with one of these capabilities.
    unprivileged = ("setpriv", "--ruid=65534", "--bounding-set=-sys_admin,-sys_resource") if os.geteuid() == 0 else ()
    result = run(*unprivileged, "prlimit", "--nproc=1", KHO, "--cluster", "localhost:1", "--deadline", "1s",
                 "get", "notes", "key", expect=6)
    assert "limit on threads" in result.text, str(result)
