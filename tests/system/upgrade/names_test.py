"""No command, option, exit code, JSON member, metric or public name of a release has disappeared.

samples/VERSION/names lists what each release had. If a test fails, bring the name back beside its successor.
"""

from pathlib import Path

import pytest

import names
from harness import ROOT
from released import SAMPLES, VERSIONS
from tour import Tour

pytestmark = pytest.mark.unsanitized


def assert_kept(kind, present):
    present = set(present)
    missing = [f"{topic}: {name} (from {version})" for version in VERSIONS
               for topic, name in sorted(names.missing(names.load(SAMPLES / version / "names" / kind), present))]
    assert not missing, "these names have disappeared:\n" + "\n".join(missing)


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
