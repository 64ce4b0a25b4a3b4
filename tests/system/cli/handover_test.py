"""A backup directory passes to another cluster only if its owner is fenced or lost, and the new cluster is then checked
for the erasures that it lacks."""

import json
import shutil

import pytest

from copies import fenced, records, refused
from harness import AGENT, KHO, Program, run, say, wait_for
from identity_test import mirror
from restore_test import DIR, KEY, ca, erase, new, old, points  # noqa: F401 (fixtures)

SOON = "--deadline", "2s"  # for which a lost owner is asked


def test_a_test_cluster_does_not_get_the_directory_of_a_cluster_in_service(old, new):
    old.back_up()
    trial = new()
    trial.restore()
    trial.kho("put", "people", "k/1", "a test value")
    saved = points()
    for options in (), ("--accept-new",), ("--full", "people"):
        refused(trial.back_up(*options, expect=6), "EFOREIGN", "has people in service", "cluster fence --cluster " + old.node.address)

    say("an owner that is down is not yet lost")
    old.node.stop()
    refused(trial.back_up(*SOON, expect=6), "EFOREIGN", "cannot be asked", "--accept-new")
    old.node.start()
    assert points() == saved
    old.back_up()

    say("the admin declares it lost")
    old.node.stop()
    trial.back_up("--accept-new", *SOON)
    trial.back_up()
    old.node.start()
    refused(old.back_up("--accept-new", expect=6), "EFOREIGN", "has people in service")
    with fenced(trial):
        old.back_up("--accept-new")


def test_an_owner_that_has_dropped_its_collections_keeps_the_directory(old, new):
    old.back_up()
    old.kho("collection", "drop", "people", "--yes")
    trial = new()
    trial.restore()
    refused(trial.back_up(expect=6), "EFOREIGN", "is not fenced", "--accept-new")
    trial.back_up("--accept-new")


def test_a_failover_that_was_called_off_leaves_the_directory_where_it_is(old, new):
    old.create("unmirrored")
    old.back_up()
    spare = new()
    mirror(old, spare, "people")
    with fenced(old, "people"):
        spare.kho("mirror", "promote", "people", "--accept-grants", "--yes", expect=8)
    refused(spare.back_up(expect=6), "EFOREIGN", "has people in service")

    say("a failover fences only the mirrored collections")
    with fenced(old, "people"):
        spare.back_up()


def test_the_addresses_of_the_owner_do_not_give_its_directory(old, new):
    old.back_up()
    old.node.kill()
    shutil.rmtree(old.node.data)
    old.node.init_data_dir()
    run(KHO, "cluster", "init", old.node.start().address, "--partitions", "64", "--out", "again.map", *old.certs("admin/lan"))
    old.restore()
    refused(old.back_up(expect=6), "EFOREIGN", "another cluster responds", "--accept-new")
    old.back_up("--accept-new")
    old.back_up()


@pytest.mark.parametrize("is_declared", (False, True), ids=("fenced", "declared_lost"))
def test_a_former_target_does_not_get_the_directory_of_a_silent_owner(old, new, is_declared):
    """The owner has returned to service after the promotion, so neither its fence nor its loss still counts."""
    spare = new()
    mirror(old, spare)
    if is_declared:
        old.node.stop()
        spare.kho("mirror", "promote", "--accept-grants", "--accept-lost-source", "--yes", *SOON)
        old.node.start()
    else:
        with fenced(old):
            spare.kho("mirror", "promote", "--accept-grants", "--yes", expect=8)

    old.back_up()
    old.node.stop()
    refused(spare.back_up(*SOON, expect=6), "EFOREIGN", "cannot be asked", "--accept-new")


def test_a_promoted_site_reports_the_erasures_that_it_lacks_until_it_has_them(old, new):
    def report():
        return json.loads(spare.kho("get", "kho.health", "backup/people", expect=None).out or "{}")

    spare = new()
    mirror(old, spare)
    erase(old, "k/1")
    old.back_up()
    old.node.kill()
    spare.kho("mirror", "promote", "--accept-grants", "--accept-lost-source", "--yes", *SOON)
    job = Program(AGENT, *spare.words("backup", DIR, *KEY, "--interval", "1s", *SOON, who="service/backup"))
    wait_for("the report", lambda: report().get("code") == "INCOMPLETE", 60)
    assert "has erasures of people that this cluster lacks" in job.stop().text
    assert "the cluster lacks saved erasures" in spare.kho("status", "--json", "--deadline", "20s", expect=8).text
    assert "run 'kho restore backup'" in " ".join(spare.back_up(expect=8).text.split())

    spare.restore("--erase-again")
    assert "k/1" not in records(spare, "people")
    spare.back_up()
    assert report()["failed_at_ms"] == 0
