"""bench/compare --matched tries a peer's set-ups, and publishes the fastest."""

import runpy
from types import SimpleNamespace

from harness import ROOT

setups = SimpleNamespace(**runpy.run_path(ROOT + "/bench/peers/setups.py"))


def search(stages, rates):
    """Returns the set-ups with the fastest first. Those that `rates` lacks have a rate of 1."""
    return list(setups.search(stages, lambda setup: rates.get(setup.options, 1)))


def test_single_gets_try_every_pool_with_both_kinds_of_pipeline():
    tried = search(setups.postgresql_stages(64, 1, reads=True), {"--connections 2": 28800, "--connections 64": 9100})
    assert tried[:2] == [("--connections 2", "2 connections, pipelined"), ("--connections 64", "64 connections")]
    assert {setup.options for setup in tried} == {
        "--connections 64", *(f"--connections {size}{chain}" for size in (1, 2, 4, 8, 16, 32) for chain in ("", " --chain yes"))}


def test_later_stages_build_on_the_fastest_setup():
    tried = search(setups.postgresql_stages(64, 1, reads=False), {"--connections 16": 5, "--connections 16 --commit_delay 1000": 7})
    assert tried[0] == ("--connections 16 --commit_delay 1000", "16 connections, pipelined, `commit_delay`")
    assert [setup.options.split()[1] for setup in tried if "commit_delay" in setup.options] == ["16"] * 3


def test_workers_keep_their_connections_and_try_to_share_syncs():
    tried = search(setups.postgresql_stages(1, 1, reads=False, workers=32), {"--connections 1 --commit_delay 200": 2})
    assert tried[0] == ("--connections 1 --commit_delay 200", "32 threads, `commit_delay`") and len(tried) == 4


def test_workers_are_offered_pgbouncer_with_the_best_delay():
    tried = search(setups.postgresql_stages(1, 1, reads=False, workers=32, has_pgbouncer=True), {
        "--connections 1 --commit_delay 200": 2, "--connections 1 --commit_delay 200 --pgbouncer 8": 3})
    assert tried[0].words == "32 threads, `commit_delay`, pgbouncer with 8 sessions" and len(tried) == 6


def test_choice_that_is_slower_is_left_out():
    tried = search(setups.postgresql_stages(2, 32, reads=True), {
        "--connections 2": 5, "--connections 2 --arrays yes": 4, "--connections 2 --enable_bitmapscan off": 6})
    assert [setup.words for setup in tried[:3]] == ["2 connections, index scans", "2 connections", "2 connections, arrays"]


def test_earlier_setups_are_found_again_by_their_options():
    earlier = ["--connections 2 --chain yes --commit_delay 200", "--connections 64", "--connections 3"]
    assert setups.select(setups.postgresql_stages(64, 1, reads=False), earlier) == [
        (earlier[0], "2 connections, pipelined, chained, `commit_delay`"), (earlier[1], "64 connections")]


def test_valkey_is_never_left_to_wait_for_its_replicas_timer():
    assert [setup.options for setup in setups.valkey_stages(1, replicates=True)[0]] == ["--connections 1 --wait yes"]
    assert [setup.words for setup in setups.valkey_stages(1, replicates=True, workers=32)[0]] == ["32 threads, `WAIT` first", "32 threads"]


def test_highest_median_wins_over_one_lucky_round():
    assert setups.winner({"erratic": [100, 200, 999], "steady": [300, 290, 310]}) == "steady"
