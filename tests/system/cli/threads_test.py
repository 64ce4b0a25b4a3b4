"""The example services, including the blocking API with several threads, work against a cluster
even while a node is down. Under ThreadSanitizer this test detects data races."""

import os

import pytest

from harness import BIN, run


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
