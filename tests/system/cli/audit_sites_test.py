"""A period in which another site may have served a collection is a gap in a search, unless that site's archive is
searched too."""

import re
import signal

import pytest

from copies import confined
from harness import KHO, PROBE, moment, pause, run, say, wait_for
from identity_test import back_up, fill, mirror
from restore_test import KEY, ca, new  # noqa: F401 (fixtures)


def collect(site, archive):
    moment()  # A node buffers its entries for 100 ms.
    site.kho("audit", "collect", archive, who="auditor/main")


def who(archive, *options, expect):
    return run(KHO, "audit", "who", archive, "people", "p1", *options, expect=expect)


def answer(archive, *options, expect):
    """Returns the kinds of the gaps, and the officials who have read the record."""
    result = who(archive, "--json", *options, expect=expect).json()
    return [gap["kind"] for gap in result["gaps"]], [row["actor"] for row in result["accesses"] if row["service"] == "tax"]


def read(site, actor):
    site.kho("get", "people", "p1", "--actor", actor, who="service/tax")


def switch(source, target):
    source.kho("cluster", "fence", "--yes")
    mirror(source, target)
    target.kho("mirror", "promote", "--accept-grants", "--yes")


@pytest.fixture
def main(new, ca):
    ca.issue("auditor", "main")
    site = new()
    fill(site, "people", "real")
    site.grant("tax", "people", "read")
    collect(site, "main")
    read(site, "before")
    return site


@pytest.mark.slow
@pytest.mark.parametrize("is_collected", (True, False), ids=("collected", "missed"))
def test_a_failover_is_a_gap_without_the_archive_of_the_spare_site(main, new, is_collected):
    spare = new()
    mirrored = moment()
    mirror(main, spare)
    main.kho("put", "people", "p1", "for the last copy")
    before = moment()
    switch(main, spare)
    began = moment()
    read(spare, "meanwhile")
    collect(spare, "spare")
    if is_collected:
        collect(main, "main")
        assert answer("main", expect=8) == (["other_site"], ["before"])
        assert answer("spare", expect=8) == (["other_site"], ["meanwhile"])
        assert answer("main", "--archive", "spare", expect=0) == ([], ["before", "meanwhile"])

    read(spare, "later")
    ended = moment()
    mirror(spare, main, "--take-over")
    switch(spare, main)
    after = moment()
    read(main, "after")
    collect(main, "main")
    assert answer("main", expect=8) == (["other_site"], ["before", "after"])
    assert answer("main", "--since", began, "--until", ended, expect=8) == (["other_site"], [])
    assert answer("main", "--until", mirrored, expect=0) == ([], ["before"])
    assert answer("main", "--until", before, expect=8) == (["other_site"], ["before"])
    assert answer("main", "--archive", "spare", "--until", before, expect=0) == ([], ["before"])
    assert answer("main", "--since", after, expect=0) == ([], ["after"])
    assert "--archive" in who("main", expect=8).text
    assert "Another site may have served" in who("main", "--html", "--lang", "en", expect=8).text

    say("an outdated archive closes only a part of the gap")
    assert answer("main", "--archive", "spare", expect=8) == (["other_site"], ["before", "meanwhile", "after"])
    collect(spare, "spare")
    for first, second in ("main", "spare"), ("spare", "main"):
        assert answer(first, "--archive", second, expect=0) == ([], ["before", "meanwhile", "later", "after"])
    page = who("main", "--archive", "spare", "--html", "--lang", "en", expect=0).text
    assert "meanwhile" in page and "no known gap" in page
    assert "the same cluster" in " ".join(who("main", "--archive", "main", expect=2).text.split())


def test_the_gap_includes_the_outage_and_a_test_cluster_does_not_close_it(main, new):
    back_up(main)
    trial, unrelated = new(), new()
    fill(unrelated, "cars", "any")
    mirror(unrelated, trial)  # This must not make the restore pass for a promotion.
    trial.restore("people")
    collect(trial, "trial")

    before = moment()
    main.node.stop()
    began, ended = moment(), moment()
    main.node.start()
    collect(main, "main")
    collect(trial, "trial")
    say("the accesses from before a restore are in the archive of the saved cluster")
    assert answer("trial", "--until", before, expect=8) == (["other_site"], [])
    assert answer("trial", "--archive", "main", "--until", before, expect=0) == ([], ["before"])

    say("nothing shows that the site was not cut off before its outage")
    main.kho("cluster", "fence", "--yes")
    collect(main, "main")
    collect(trial, "trial")
    assert answer("main", "--until", before, expect=8) == (["other_site"], ["before"])
    for options in (), ("--archive", "trial"):
        assert answer("main", "--since", began, "--until", ended, *options, expect=8) == (["other_site"], [])


def promote_while_cut_off(main, spare):
    """The main site logs no outage. Returns a time after the spare site has served."""
    mirror(main, spare)
    pause(main.node.process.pid)
    spare.kho("mirror", "promote", "--accept-grants", "--accept-lost-source", "--yes", "--deadline", "2s")
    main.node.process.send_signal(signal.SIGCONT)
    read(spare, "meanwhile")
    return moment()


def test_the_gap_includes_the_time_before_a_late_fence(main, new):
    """Neither a restart before the fence nor an admin's feed after it dates the failover."""
    spare = new()
    ended = promote_while_cut_off(main, spare)
    main.node.stop()
    main.node.start()
    main.kho("cluster", "fence", "--yes")
    mirror(main, new())
    for has_failed_back in False, True:
        if has_failed_back:
            mirror(spare, main, "--take-over")
            switch(spare, main)
        collect(main, "main")
        collect(spare, "spare")
        assert answer("main", "--until", ended, expect=8) == (["other_site"], ["before"])
        assert answer("main", "--archive", "spare", "--until", ended, expect=0) == ([], ["before", "meanwhile"])


@pytest.mark.parametrize("is_collected", (True, False), ids=("collected", "missed"))
def test_a_fence_that_was_lifted_is_a_gap(main, new, is_collected):
    spare = new()
    before = promote_while_cut_off(main, spare)
    main.kho("cluster", "fence", "--yes")
    if is_collected:
        collect(main, "main")
    began, ended = moment(), moment()
    main.kho("cluster", "unfence", "--yes")
    after = moment()
    collect(main, "main")
    assert answer("main", expect=8) == (["other_site"], ["before"])
    assert answer("main", "--since", began, "--until", ended, expect=8) == (["other_site"], [])
    assert answer("main", "--until", before, expect=8) == (["other_site"], ["before"])
    assert answer("main", "--since", after, expect=0) == ([], [])
    collect(spare, "spare")
    assert answer("main", "--archive", "spare", "--until", after, expect=0) == ([], ["before", "meanwhile"])

    say("the promotion does not explain a later fence")
    main.kho("cluster", "fence", "--yes")
    collect(main, "main")
    collect(spare, "spare")
    assert answer("main", "--archive", "spare", "--since", after, expect=8) == (["other_site"], [])


@pytest.mark.parametrize("is_revoked", (True, pytest.param(False, marks=pytest.mark.slow)))
def test_a_mirror_tells_its_unfenced_source_of_the_promotion(main, new, ca, is_revoked):
    """The source revokes the mirror's key for the target, as the guide says, and the promotion adopts that."""
    ca.issue("service", "mirror")
    main.grant("mirror", "people", "list", "mirror")
    main.kho(*PROBE, expect=None)
    main.grant("mirror", "kho.health", "write", "mirror")
    spare, key = new(), ca.issue("admin", "mirror")
    if is_revoked:
        confined(main, key)
    words = "mirror", "sync", "--to", spare.node.address, "--to-certs", key
    mirrored = moment()
    main.kho(*words, who="service/mirror")
    ended = promote_while_cut_off(main, spare)
    for _ in range(2):  # The second report must not widen the gap.
        main.kho(*words, who="service/mirror", expect=10 if is_revoked else 6)
    collect(main, "main")
    collect(spare, "spare")
    assert answer("main", expect=8) == (["other_site"], ["before"])
    assert answer("main", "--until", mirrored, expect=0) == ([], ["before"])
    assert answer("main", "--archive", "spare", "--until", ended, expect=0) == ([], ["before", "meanwhile"])


def test_a_fence_that_was_called_off_is_a_gap_only_if_a_copy_could_serve(main, new):
    def call_off():
        for verb in "fence", "unfence":
            main.kho("cluster", verb, "--yes")
        collect(main, "main")

    call_off()
    assert answer("main", expect=0) == ([], ["before"])

    spare, mirrored = new(), moment()
    mirror(main, spare)
    call_off()
    collect(spare, "spare")
    assert answer("main", expect=8) == (["other_site"], ["before"])
    assert answer("main", "--until", mirrored, expect=0) == ([], ["before"])
    assert answer("main", "--archive", "spare", expect=0) == ([], ["before"])


def test_a_lifted_fence_is_a_gap_if_a_backup_could_serve(main, new):
    back_up(main)
    before = moment()
    main.kho("cluster", "fence", "--yes")
    successor = new()
    successor.restore()
    read(successor, "meanwhile")
    main.kho("cluster", "unfence", "--yes")
    after = moment()
    collect(main, "main")
    collect(successor, "successor")
    assert answer("main", expect=8) == (["other_site"], ["before"])
    assert answer("main", "--until", before, expect=0) == ([], ["before"])
    assert answer("main", "--archive", "successor", "--until", after, expect=0) == ([], ["before", "meanwhile"])


def test_a_service_cannot_shorten_a_gap(main):
    before = moment()
    main.kho("stat", "people", "kho.promoted", "--actor", str(2 ** 50), who="service/tax", expect=1)
    main.kho("cluster", "fence", "--yes")
    collect(main, "main")
    assert answer("main", "--until", before, expect=8) == (["other_site"], ["before"])


@pytest.mark.slow
def test_a_restore_says_so_if_it_cannot_log_its_source(clusters):
    source, target = (clusters.of([clusters.member(name) for name in names]) for names in ("abc", "xyz"))
    source.kho("collection", "create", "people", "--replicas", "1")
    source.kho("backup", "create", "backup", "people", "--unencrypted")
    target.members[2].kill()

    say("each new collection places the two keys again, until one is on the node that is down")
    for _ in range(20):
        result = target.kho("restore", "backup", "people", "--yes", "--deadline", "2s", expect=None)
        if result.code != 0:
            break
        target.kho("collection", "drop", "people", "--permanent", "--yes", expect=8)
    advice = re.search(r"'kho (stat people kho.source.\w+ kho.restored)'", " ".join(result.text.split()))
    assert result.code == 8 and advice, result

    target.members[2].start()
    wait_for("both keys are looked up", lambda: target.kho(*advice[1].split(), expect=None).code == 1)


def test_a_restore_shows_a_site_that_has_served_beside_this_one(main, new):
    back_up(main)
    second = new()
    second.restore()
    read(second, "beside")
    ended = moment()
    second.kho("backup", "create", "theirs", *KEY)

    say("a restore of its own backup shows no other site")
    main.restore("people", "--take-over")
    collect(main, "main")
    assert answer("main", expect=0) == ([], ["before"])

    main.kho("restore", "theirs", "people", "--take-over", *KEY, "--yes")
    collect(main, "main")
    collect(second, "second")
    assert answer("main", "--until", ended, expect=8) == (["other_site"], ["before"])
    assert answer("main", "--archive", "second", "--until", ended, expect=0) == ([], ["before", "beside"])


def test_the_archive_of_one_site_in_service_does_not_extend_that_of_another(main, new):
    back_up(main)
    collect(main, "main")
    first, second = new(), new()
    for site, archive in (first, "first"), (second, "second"):
        site.restore()
        collect(site, archive)
    began = moment()
    read(second, "beside")
    ended = moment()
    collect(first, "first")
    period = "--since", began, "--until", ended
    assert answer("first", "--archive", "second", *period, expect=8) == (["other_site"], [])
    collect(second, "second")
    assert answer("first", "--archive", "second", *period, expect=0) == ([], ["beside"])

    say("the archive of a lost site ends before its successor begins")
    assert answer("first", "--archive", "main", *period, expect=0) == ([], [])


def test_two_sites_that_have_left_do_not_stand_in_for_a_third(main, new):
    spare, third = new(), new()
    switch(main, spare)
    collect(spare, "spare")
    switch(spare, third)
    read(third, "elsewhere")
    ended = moment()
    for site, archive in (main, "main"), (spare, "spare"), (third, "third"):
        collect(site, archive)
    assert answer("main", "--archive", "spare", "--until", ended, expect=8) == (["other_site"], ["before"])
    assert answer("main", "--archive", "spare,third", expect=0) == ([], ["before", "elsewhere"])


@pytest.mark.slow
@pytest.mark.parametrize("way", ("mirror", "restore"))
def test_a_site_between_two_searched_ones_is_a_gap(main, new, way):
    def move(source, target):
        if way == "mirror":
            return switch(source, target)
        back_up(source)
        source.kho("cluster", "fence", "--yes")
        target.restore()

    spare, third = new(), new()
    move(main, spare)
    read(spare, "meanwhile")
    move(spare, third)
    read(third, "after")
    ended = moment()
    for site, archive in (main, "main"), (spare, "spare"), (third, "third"):
        collect(site, archive)
    for first, second in ("main", "third"), ("third", "main"):
        assert answer(first, "--archive", second, "--until", ended, expect=8) == (["other_site"] * 2, ["before", "after"])
    assert answer("main", "--archive", "spare", "--until", ended, expect=8) == (["other_site"], ["before", "meanwhile"])
    assert answer("main", "--archive", "spare,third", "--until", ended, expect=0) == ([], ["before", "meanwhile", "after"])


def test_the_archives_of_two_sites_are_linked_for_objects_too(main, new):
    main.kho("collection", "create", "scans", "--objects")
    spare = new()
    switch(main, spare)
    collect(main, "main")
    collect(spare, "spare")
    for options, code in ((), 8), (("--archive", "spare"), 0):
        run(KHO, "audit", "who", "main", "scans", "p1", *options, expect=code)
