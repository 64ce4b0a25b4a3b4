"""The completion queue and the blocking API keep their promises against real nodes. lib/queue.c
makes the calls and the checks. Under ThreadSanitizer this test detects data races."""

import os

import pytest

from harness import BIN, run, say

pytestmark = pytest.mark.threads


@pytest.fixture
def run_story(clusters, client_mode):
    cluster = clusters.local()
    os.environ["KHO_CERTS"] = cluster.admin  # The program creates its collections.
    if client_mode:  # The program has the static library, which would look for an installed relay.
        os.environ["KHO_RELAY"] = f"{BIN}/../lib/kho/kho-relay"
    pids = [str(cluster.pid(name)) for name in cluster.names]
    program = os.path.join(BIN, "system_queue")
    return lambda story: say(run(program, cluster.seeds(), story, *pids, within=120).text)


@pytest.mark.parametrize("client_mode", ["own", pytest.param("relayed", marks=pytest.mark.slow)], indirect=True)
def test_scan_continues_after_failed_pages_and_returns_every_record_once(run_story):
    run_story("scan")


@pytest.mark.slow
def test_flood_of_puts_succeeds_within_bounded_memory(run_story):
    run_story("backpressure")


def test_writes_that_other_threads_cancel_report_their_true_outcomes(run_story):
    run_story("cancel")


def test_calls_are_exact_while_the_loop_changes_hands_and_signals_arrive(run_story):
    run_story("handover")


@pytest.mark.parametrize("client_mode", ["relayed"], indirect=True)
def test_writes_that_resolve_themselves_are_exact_while_the_host_relay_is_killed(run_story):
    run_story("increment")
