"""No command, option, exit code, JSON member, metric or public name that the last release's guides name has disappeared.

samples/VERSION/names lists what each release had. If a test fails, bring the name back. If users gain from its removal, name it
as code in an upgrade step of the changelog instead.
"""

from pathlib import Path

import pytest

import names
import promised
from harness import ROOT
from released import LAST_RELEASE, SAMPLES
from tour import Tour

pytestmark = pytest.mark.unsanitized


def released(kind):
    return set(names.load(SAMPLES / LAST_RELEASE / "names" / kind))


def broken_promises(kind, present, steps):
    lost = [pair for pair in sorted(names.missing(released(kind), present)) if not promised.is_withdrawn(kind, *pair, present, steps)]
    guides = promised.guides() if lost else ""
    return [f"{topic}: {name}" for topic, name in lost if promised.is_promised(kind, topic, name, guides)]


def assert_kept(kind, present):
    broken = broken_promises(kind, set(present), promised.upgrade_steps())
    assert not broken, f"these names of {LAST_RELEASE} have disappeared, and no upgrade step names them:\n" + "\n".join(broken)


@pytest.mark.parametrize("kind, removed, step", [
    ("commands", "kho status: --details", "--details"),
    ("commands", "kho hold release: ", "kho hold release"),
    ("output", "kho status: .warnings", "warnings"),
    ("output", "kho-agent monitor /metrics: kho_cluster_health", "kho_cluster_health"),
    ("c", "symbols: kho_feed_close@", "kho_feed_close()"),
    ("python", "kho: Client.delete_object", "Client.delete_object"),
    ("go", "kho: field Item.Key ", "Item.Key"),
    ("java", "kho.Client: kho.Client withDeadline", "withDeadline()")])
def test_only_an_upgrade_step_withdraws_a_name(kind, removed, step):
    """If the last release lacks one of these examples, choose another."""
    def broken_with(changelog):
        return broken_promises(kind, present, promised.upgrade_steps(changelog))

    present = {pair for pair in released(kind) if not ": ".join(pair).startswith(removed)}
    assert not broken_with(f"**Before you upgrade:**\n\n1. Do without `{step}`.")
    assert broken_with(f"- `{step}` is gone.\n\n**Before you upgrade:**\n\n1. Check `kho status`, `Client` and `Item`."
                       f"\n## {LAST_RELEASE} (earlier)\n\n**Before you upgrade:**\n\n1. Do without `{step}`.")


def test_a_name_that_is_in_no_guide_is_not_promised():
    guides = promised.code_in("Run `kho status --details`, and read the zone.\n\n    jq .nodes\n")
    assert [name for name in ("--details", "--detail", ".nodes: array", ".nodes[].zone: string")
            if promised.is_promised("output", "kho status", name, guides)] == ["--details", ".nodes: array"]
    assert not promised.is_promised("commands", "kho sweep", "--details", guides)


def test_a_lost_name_and_a_changed_type_are_noticed():
    lost = {("get", "--json"), ("get", ".length: number"), ("put", ".key: null")}
    kept = {("get", ".key: null"), ("get", ".value: string")}
    present = [("put", "--json"), ("get", ".length: string"), ("get", ".key: string"), ("get", ".value: null")]
    assert names.missing(lost | kept, present) == lost


@pytest.mark.parametrize("interface", names.INTERFACES)
def test_interface_keeps_its_names(interface):
    assert_kept(interface.__name__, interface(Path(ROOT)))


def test_output_keeps_its_members_metrics_and_exit_codes(clusters):
    assert_kept("output", Tour(clusters).take())


def test_code_keeps_the_names_that_the_tour_does_not_reach():
    assert_kept("rare", ((directory, name) for directory in ("client", "node", "include")
                         for name in names.literals(names.code_of(Path(ROOT, directory)))))
