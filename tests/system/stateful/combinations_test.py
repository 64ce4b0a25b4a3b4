"""Random sequences of writes, policy changes, holds, erasures, renames, imports, backups, restores, undos, failovers
and faults keep the promises of the guides, although the admin makes slips. After each step, real secured clusters
are compared with a model. Other sequences mix up names, files and directories, and check only the properties.

Settings:
    sequences=50   the number of sequences
    jobs=8         how many run at once; a sequence mostly waits, and keeps a core busy for a seventh of its time
    steps=30       their length
    seed=N         the seed of the first sequence, from which the others count upward; 0 selects a new one
    old=DIRECTORY  is the build of the last release, on which every third sequence of slips then begins, and also a replay
    replay=STEPS   takes only this sequence, as a failure has printed it; without a seed, the admin makes no slip
"""

import collections
import contextlib
import functools
import io
import multiprocessing
import random
import re
from concurrent.futures import ProcessPoolExecutor, as_completed

import pytest

from admin import Admin
from cluster import NODES, Authority
from comparison import values
from harness import Sandbox, check, say
from members import share_ports
from properties import Oracle, Seen
from raw_objects import binding
from slips import REFUSALS, SLIP_KINDS, Slips
from steps import KINDS, Dice, parse, unparse
from world import World

# Python cannot load an instrumented libkho.
pytestmark = pytest.mark.unsanitized

# From this many steps on, a kind that has not succeeded means that its precondition or its weight is wrong.
LONG_RUN = 1400


@pytest.fixture(scope="module")
def authority():
    binding()
    return Authority()


@contextlib.contextmanager
def reporting(sandbox, step, taken, output, options):
    """Adds to the failure of a step how to repeat it."""
    try:
        yield
    except Exception as error:
        say("The step has run:\n" + output())
        for data, log in sandbox.logs().items():
            say("the log of %s ends with:\n%s" % (data, "\n".join(log.splitlines()[-3:])))
        replay = unparse([*(earlier for earlier, _ in taken), step])
        raise AssertionError("step %d, '%s', has failed: %s\nTo repeat it, add %s--set 'replay=%s'" % (
            len(taken) + 1, " ".join(step), error, options, replay)) from error


def play(clusters, authority, steps=None, seed=None, length=None, taken=None):
    """Takes steps on new clusters, and returns the model's last state. A seed selects a fallible admin, and also draws
    `length` steps if none are given. Erasures of all records follow those. `taken` gets each step with its outcome."""
    dice = Dice(seed) if seed is not None else None
    size = len(NODES) if dice is None or "faults" in dice.themes else 1  # One node costs much less.
    with Sandbox() as sandbox:
        world, taken = World(clusters, authority, Admin(seed), size), [] if taken is None else taken
        for count, step in enumerate(steps or dice.sequence(world.model, length), 1):
            with reporting(sandbox, step, taken, lambda: world.runner.output, "--set seed=%d " % seed if dice else ""):
                # A noted time also makes the next point cover the earlier steps. The model of an undo assumes that,
                # because the undo cannot prove that a point has a restore's writes from after the point's cursor.
                if dice or any("t%d" % count in other or other[0] in ("audit", "undo") for other in steps):
                    world.note_time()
                taken.append((step, world.take(step)))
        return world.model


def play_slips(clusters, authority, steps=None, seed=None, length=None, taken=None, old=None):
    """Works like play(). A given step must succeed, unless it ends with "refused" or "partly". The release in the
    build directory `old` runs until the step `upgrade`."""
    with Sandbox() as sandbox:
        slips, taken = Slips(clusters, authority, old), [] if taken is None else taken
        for step in steps or slips.sequence(seed, length):
            with reporting(sandbox, step, taken, lambda: slips.output, "--set old=%s " % old if old else ""):
                ending = step[-1:] if step[-1] in ("refused", "partly") else ()
                code = slips.take(step[:len(step) - len(ending)])
                outcome = ("refused",) if code in REFUSALS else ("partly",) * bool(code)
                check(not steps or outcome == ending, "the outcome is as expected, but the exit code is %d" % code)
            taken.append((step if steps else step + outcome, None if code in REFUSALS else code))


def play_seed(player, clusters, authority, seed, length):
    """Returns a random sequence's output, its steps with their outcomes, and its failure or None."""
    taken, failure = [], None
    with contextlib.redirect_stdout(io.StringIO()) as output:
        try:
            player(clusters, authority, seed=seed, length=length, taken=taken)
        except AssertionError as error:
            failure = "the sequence with seed %d: %s" % (seed, error)
    return output.getvalue() + (failure or "the sequence with seed %d has passed" % seed), taken, failure


def in_parallel(function, calls, jobs):
    """Yields the results as they arrive. Each job is a process, because a sandbox owns its process's environment."""
    context = multiprocessing.get_context("fork")
    numbers = context.SimpleQueue()
    for number in range(jobs):
        numbers.put(number)

    pool = ProcessPoolExecutor(jobs, context, lambda: share_ports(numbers.get(), jobs))
    try:
        yield from (future.result() for future in as_completed([pool.submit(function, *call) for call in calls]))
    finally:
        pool.shutdown(cancel_futures=True)


def play_random(player_of, clusters, authority, chosen):
    """Plays the chosen sequences, each with `player_of(seed)`. Returns how many steps of each kind were not refused."""
    first = chosen.seed or random.randrange(1, 2**32)
    failures, done, refused = [], collections.Counter(), collections.Counter()
    sequences = [(player_of(seed), clusters, authority, seed, chosen.steps) for seed in range(first, first + chosen.sequences)]
    for output, taken, failure in in_parallel(play_seed, sequences, chosen.jobs):
        say(output)
        failures += [failure] * bool(failure)
        for step, outcome in taken:
            (refused if outcome is None else done)[step[0]] += 1

    for title, counts in ("steps by kind", done), ("refused", refused):
        say("%s: %s" % (title, ", ".join("%s %d" % item for item in sorted(counts.items()))))
    if failures:
        pytest.fail("\n\n".join(failures), pytrace=False)
    return done


@pytest.mark.timeout(0)  # Each command and each call has a deadline of its own.
@pytest.mark.slow
def test_random_sequences(clusters, authority, settings):
    chosen = settings(sequences=50, jobs=8, steps=30, seed=0, replay="")
    if chosen.replay:
        play(clusters, authority, parse(chosen.replay), chosen.seed or None)
        return

    done = play_random(lambda seed: play, clusters, authority, chosen)
    if sum(done.values()) >= LONG_RUN:
        assert [kind for kind in KINDS if not done[kind]] == [], "every kind of step has run"


@pytest.mark.timeout(0)
@pytest.mark.slow
def test_random_slips(clusters, authority, settings):
    chosen = settings(sequences=50, jobs=8, steps=20, seed=0, replay="", old="")
    if chosen.replay:
        play_slips(clusters, authority, parse(chosen.replay), old=chosen.old)
        return

    # The properties would also hold if kho refused everything.
    done = play_random(lambda seed: functools.partial(play_slips, old=chosen.old if seed % 3 == 0 else None),
                       clusters, authority, chosen)
    if sum(done.values()) >= LONG_RUN:
        assert [kind for kind in SLIP_KINDS if not done[kind]] == [], "every kind of step has succeeded"


@pytest.mark.slow
def test_a_restore_of_keys_obeys_the_retention(clusters, authority):
    main = play(clusters, authority, parse("back_up; set orders retention 1s; expire; restore_keys orders 1 2")).main
    assert not main.collections["orders"].records


@pytest.mark.slow
def test_a_hold_survives_a_restore_and_the_retention(clusters, authority):
    main = play(clusters, authority, parse(
        "set people retention 1s; hold case people 1; back_up; lose; restore_cluster; expire")).main
    assert (set(main.holds["case"].records), main.collections["people"].records) == ({"1/a", "1/b"}, {})


@pytest.mark.slow
def test_services_keep_their_access_after_a_take_over(clusters, authority):
    main = play(clusters, authority, parse(
        "back_up; revoke_grant tax people; take_over people latest; write registry people 1/a")).main
    people = main.collections["people"]
    assert (people.records["1/a"].value, main.rights("tax", people)) == ("step-4", set())


@pytest.mark.slow
def test_a_revoked_admin_stays_revoked_after_a_total_loss(clusters, authority):
    main = play(clusters, authority, parse("back_up; revoke_certificate minh; back_up; lose; restore people 1")).main
    assert main.revoked == {"minh"}


@pytest.mark.slow
def test_an_erased_record_neither_returns_nor_stays_in_the_old_copy(clusters, authority):
    main = play(clusters, authority, parse(
        "back_up; take_over people latest; erase dpo people 1; take_over people 1; undrop people; back_up; lose;"
        "restore people 1")).main
    assert set(main.collections["people"].records) == {"2/a", "2/b"}


@pytest.mark.slow
def test_objects_stay_whole_and_erased_through_all_copies(clusters, authority):
    main = play(clusters, authority, parse(
        "back_up; mirror; write registry orders 1/a; write registry orders 1/b; hold case orders 1/b; back_up; sweep;"
        "erase dpo orders 1/a; mirror; delete registry orders 2/a; restore_keys orders 1 2; take_over orders 1;"
        "undrop orders; promote; sweep; mirror; back_up; lose; restore orders 1")).main
    assert {key: record.value for key, record in main.collections["orders"].records.items()} == dict.fromkeys(
        ("1/b", "2/a", "2/b"), "first")


@pytest.mark.parametrize("name", ("people", "orders"))
@pytest.mark.slow
def test_recovered_records_survive_all_copies_after_the_theft_of_an_erasers_key(clusters, authority, name):
    main = play(clusters, authority, parse(
        "back_up; erase dpo @ 2/b; back_up; mirror; forge dpo @ 1/a; erase dpo @ 1/b; erase dpo @ 2/a; back_up; mirror;"
        "distrust @ 2; mirror; erase dpo @ 2/a; reopen @; take_over @ 1; back_up; mirror; promote; mirror; lose;"
        "restore @ 1".replace("@", name))).main
    assert set(main.collections[name].records) == {"1/a", "1/b"}


@pytest.mark.parametrize("steps, kept", (("forge dpo orders 2/b; mirror; promote", True),
                                         ("mirror; promote; erase lan orders 2/b", False)))
@pytest.mark.slow
def test_the_failback_of_a_drop_applies_only_new_entries(clusters, authority, steps, kept):
    spare = play(clusters, authority, parse(steps + "; drop orders; mirror")).spare
    assert ["2/b" in entry.records for entry in spare.trashed("orders")] == [kept]


@pytest.mark.slow
def test_a_quarantine_survives_a_failback_and_a_total_loss(clusters, authority):
    main = play(clusters, authority, parse(
        "hold case people 2; back_up; forge dpo people 1/a; mirror; promote; distrust people 1; mirror; promote;"
        "undrop people; take_over people 1; back_up; lose; restore_cluster; erase dpo people 2")).main
    assert (len(main.collections["people"].records), main.quarantined) == (4, {"people"})


@pytest.mark.parametrize("name", ("people", "orders"))
@pytest.mark.slow
def test_an_undo_reaches_the_mirror_and_can_be_undone(clusters, authority, name):
    model = play(clusters, authority, parse(
        "back_up; write registry @ 1/a; delete registry @ 2/a; write lan @ 1/b; write registry @ 1/b; sweep;"
        "undo @ t2 t7 registry; mirror; undo @ t7 t8 all".replace("@", name)))
    assert values(model.spare.collections[name]) == {"1/a": "first", "1/b": "step-5", "2/a": "first", "2/b": "first"}
    assert values(model.main.collections[name]) == {"1/a": "step-2", "1/b": "step-5", "2/b": "first"}


@pytest.mark.slow
def test_an_undo_corrects_one_that_has_started_too_late(clusters, authority):
    main = play(clusters, authority, parse(
        "back_up; write registry orders 1/a; back_up; write registry orders 1/a; undo orders t4 t5 registry;"
        "undo orders t2 t5 registry")).main
    assert values(main.collections["orders"])["1/a"] == "first"


@pytest.mark.slow
def test_an_undo_reports_no_success_while_a_node_is_away(clusters, authority):
    play(clusters, authority, parse("back_up; write registry orders 1/a; stop main c; undo orders t2 t3 all"))


@pytest.mark.slow
def test_an_undo_ignores_distrusted_erasures(clusters, authority):
    main = play(clusters, authority, parse(
        "back_up; forge dpo people 1/a; back_up; distrust people 1; reopen people; back_up; write registry people 1/a;"
        "undo people t7 t8 registry")).main
    assert values(main.collections["people"])["1/a"] == "first"


@pytest.mark.slow
def test_each_form_of_a_restore_by_time_takes_the_last_saved_states(clusters, authority):
    main = play(clusters, authority, parse(
        "back_up; write registry orders 1/a; delete registry orders 2/a; write registry orders 1/b; back_up;"
        "restore_keys orders t4 1; take_over orders t3; lose; restore_cluster t4")).main
    assert values(main.collections["orders"]) == {"1/a": "step-2", "1/b": "first", "2/b": "first"}


@pytest.mark.slow
def test_a_restore_by_time_saves_the_writes_since_the_last_point(clusters, authority):
    main = play(clusters, authority, parse(
        "back_up; write registry orders 1/a; write registry orders 1/b; take_over orders t3")).main
    assert values(main.collections["orders"]) == {"1/a": "step-2", "1/b": "first", "2/a": "first", "2/b": "first"}


# Each of these sequences has once failed.
REGRESSIONS = {
    "a hold whose release a failover has lost stays released":
        "hold case people 2; mirror; release case; promote; mirror; promote; mirror; promote",
    "a restore by time does not bring back what a take-over has discarded":
        "back_up; write registry people 1/a; back_up; take_over people 1; write registry people 1/b; back_up;"
        "take_over people t6; restore_keys people t6 1; lose; restore_cluster t6; restore_cluster t7",
    "an open client lists and scans a restored collection": "back_up; lose; restore_cluster",
    "a repeated restore ignores no change of its time":
        "back_up; write registry orders 1/a; back_up; restore_cluster t2; lose; restore_cluster t2; restore_cluster t2; restore_cluster",
    "a restore of keys obeys an erasure that only the backup knows":
        "back_up; mirror; erase dpo orders 1; back_up; promote; delete registry orders 1/a; restore_keys orders 1 1/a",
    "an eraser cannot delete from the copy of a mirror": "mirror; promote; mirror",
    "a mirror carries the ledger of a dropped collection":
        "back_up; erase dpo people 1; drop people; mirror; lose; promote; restore people 1",
    "an erasure that only the backup knows reaches the trash":
        "mirror; erase dpo people 1; back_up; promote; take_over people latest; undrop people",
    "a partial restore does not hide the other collections from later ones":
        "hold case orders 1; back_up; lose; restore people latest; back_up; lose; restore_cluster",
    "a returning node does not make the map look outdated": "stop main c; revoke_grant tax people; start main",
    "a revoked eraser is told so even if its map has no ledger":
        "grant dpo orders read; revoke_certificate tax; mirror; promote; erase tax orders 1",
    "a revoked service is told so even if its map lacks the collection":
        "revoke_certificate tax; back_up; lose; restore people 1; erase tax people 2; write tax people 1/a",
    "a copy that was dropped before the promotion comes back writable":
        "mirror; drop people; mirror; promote; undrop people; grant tax people write",
    "a mirror withdraws a grant on a hold":
        "hold case people 1; grant tax case read; mirror; promote; mirror; revoke_grant tax case; mirror",
    "a collection from before a failover becomes the latest backup only on request":
        "back_up; mirror; promote; back_up; mirror; promote; undrop people; back_up; back_up",
    "a restore keeps the ledger of a collection that was never backed up":
        "drop orders; erase dpo orders 1/b; back_up; lose; restore_cluster; back_up; mirror; restore_cluster",
    "a collection from before a failover is mirrored once its promoted copy is dropped":
        "mirror; promote; mirror; promote; undrop people; mirror",
    "only an eraser learns that the trash has no record":
        "erase dpo people 1; erase dpo people 2; drop people",
    "a failback brings back no grant that either site has withdrawn":
        "mirror; revoke_grant tax people; grant registry people list; promote; revoke_grant dpo people;"
        "revoke_grant mirror orders; grant tax orders write; mirror; promote",
    "a grant that was withdrawn on a hold stays withdrawn through two failovers":
        "hold case people 1; grant tax case read; mirror; revoke_grant tax case; promote; hold appeal orders 2;"
        "grant tax appeal read; mirror; promote; mirror; promote",
    "a sweep does not make an object newer than its erasure in the other site":
        "write registry orders 1/a; mirror; promote; erase dpo orders 1/a; sweep; mirror",
    "a sweep does not make an object newer than a forged entry":
        "write registry orders 2/b; forge dpo orders 2/b; sweep; mirror",
    "an erasure in a copy is refused until its original is dropped":
        "back_up; copy people 1 one; copy people 1 two; erase dpo people~2 1; drop people; erase dpo people~2 1; undrop people",
    "an erasure in a copy reaches the restore of an original that the cluster has never had":
        "back_up; copy people 1 one; back_up; lose; restore people~2 latest; erase lan people~2 1/a; restore people 1",
    "an admin cannot change the copy of a mirror":
        "mirror; write_copy put people 3; write_copy delete orders 1/a; write_copy erase people 1/a; write_copy put orders 3",
    "a failback waits for the erasures that the mirror has missed":
        "mirror; erase dpo people 1; erase dpo orders 2/a; promote; hold case people 1/a; mirror; promote",
    "a restore of the cluster fails or brings back what was dropped":
        "back_up; mirror; promote; revoke_grant tax people; drop people; restore_cluster; drop orders; restore_cluster",
    "an idle site gets the holds of the collections that it has dropped":
        "hold appeal orders 2; mirror; hold case people 1; back_up; promote; release appeal; drop people; drop orders;"
        "restore_cluster; erase dpo people 1; erase dpo orders 2",
    "a restore in another site brings its holds, and no grant that either site has withdrawn":
        "mirror; revoke_grant tax people; set people retention 5y; hold case people 1; hold appeal orders 2; back_up; promote;"
        "revoke_grant registry people; drop people; restore people latest; take_over orders latest",
    "a restore omits a missed hold whose records this site has erased":
        "mirror; hold case people 1; hold appeal orders 2; back_up; promote; erase dpo people 1; restore_cluster;"
        "take_over people latest",
    "a restore of the cluster fails if a collection was created again":
        "back_up; drop people; create people people slash; restore_cluster; take_over people latest; restore_cluster",
    "a dropped copy gives no way into a relative in use":
        "back_up; copy people 1 one; copy people 1 two; grant tax people~3 erase; drop people; drop people~3;"
        "erase tax people~3 1; erase lan people~3 1; erase tax people~2 1; drop people~2; erase tax people~3 1",
    "a wider grant is no withdrawal": "stop main b; grant tax people write",
    "a mirror narrows a narrowed grant and keeps a widened one":
        "mirror; promote; mirror; grant tax people list; grant registry people list; mirror",
    "a grant to list that becomes one to write still reads the copy":
        "grant tax people list; mirror; promote; mirror; grant tax people write; mirror",
    "a withdrawal outlasts a copy that the mirror drops":
        "mirror; revoke_grant tax people; promote; mirror; drop people; mirror; undrop people; mirror; promote",
    "a withdrawal reaches a copy in the trash":
        "mirror; promote; mirror; drop people; mirror; revoke_grant tax people; grant tax orders list; mirror;"
        "promote; undrop people",
    "a failback keeps the withdrawals of a collection in the trash":
        "mirror; revoke_grant tax people; drop people; promote; mirror; promote",
    "a failback without a take-over adopts no grant unasked":
        "mirror; revoke_grant tax people; drop people; drop orders; promote; mirror; promote",
    "a restore of the cluster does not count the copies of a mirror": "back_up; mirror; restore_in_spare; promote",
    "a failback erases in a fenced collection that the source has dropped":
        "mirror; promote; erase dpo people 1; erase dpo orders 2/a; drop people; mirror fence; promote; undrop people",
    "a record expires although a restart has put its version ahead":
        "stop main c; erase dpo people 1/b; start main; set people retention 1s; write registry people 1/b; expire",
}


@pytest.mark.parametrize("steps", REGRESSIONS.values(), ids=[name.replace(" ", "_") for name in REGRESSIONS])
@pytest.mark.slow
def test_regression(clusters, authority, steps):
    play(clusters, authority, parse(steps))


@pytest.mark.slow
def test_an_erasure_reaches_both_collections_after_two_renames_instead_of_a_take_over(clusters, authority):
    play_slips(clusters, authority, parse(
        "create people; back_up; restore backups people 1 new; rename people old; rename new people; erase people 1 refused;"
        "erase old 1; drop old; erase people 2"))


LOST = "create cars; mirror; create people; create_copy old people; erase people 1/b;"  # A failover loses both collections.
SLIPS = {
    "a take-over of the wrong name is refused, although the erased keys were stored again":
        "create people; create cars; erase people 1; rename cars people refused; write people 1/a; write people 1/b;"
        "rename cars people refused",
    "a name that was renamed away is refused for other people":
        "create people; create cars; back_up; rename people old; erase old 1; create people refused; rename cars people refused;"
        "restore backups cars 1 people refused; drop cars; undrop cars people refused; purge old; create people refused",
    "old files revive nobody in a relative":
        "create people; export people a.kho; export people a.csv; erase people 1; create_copy new people; load a.kho new partly;"
        "load a.csv people partly; rename new people",
    "an outdated directory revives nobody":
        "create orders; back_up; copy_directory; erase orders 1; purge orders; restore outdated orders 1 orders",
    "a distrust keeps the earlier erasures and the copies":
        "create people; erase people 1; back_up; restore backups people 1 new; erase people 2/a; distrust people 1;"
        "erase people 2/b",
    "a name keeps its people although a failover has lost a rename":
        "create people; back_up; mirror; rename people old; erase old 1; back_up; failover partly; restore backups old 1 new;"
        "mirror; create old refused",
    "two sites that create one name share its erasures":
        "create cars; mirror; create people; erase people 1; back_up; failover partly; create people; erase people 2;"
        "restore backups people 1 people; undrop people people; mirror",
    "an erasure reaches the restored copy of a copy whose original another site has created under its name":
        LOST + "back_up; failover partly; create people; restore backups old 1 old; restore backups old 1 new; erase people 2;"
        "back_up; restore backups old 1 orders",
    "a copy is not restored outside the family of a dropped namesake":
        LOST + "back_up; failover partly; create people; drop people; restore backups old 1 old; restore backups old 1 new;"
        "undrop people people; erase people 2",
    "a whole restore leaves out that copy although its original is gone":
        LOST + "purge people; back_up; failover partly; create people; restore_all backups partly; erase people 2",
    "a whole restore brings a copy once its original has joined a dropped namesake":
        LOST + "back_up; failover partly; create people; drop people; restore_all backups partly; restore backups people 1 people;"
        "restore_all backups; erase people 2",
    "a hold and a copy come once their original has replaced its namesake":
        LOST + "hold people 1/a; back_up; failover partly; create people; restore_all backups partly; restore backups people 1 people;"
        "restore_all backups; erase people 1/a refused; erase people 2",
    "a new cluster gets no copy or hold that the erasures of a namesake would ignore":
        LOST + "hold people 1/a; back_up; failover partly; create people; back_up; disaster backups partly; erase people 1/a;"
        "restore backups old 1 new partly; erase people 2",
    "a whole restore in a new cluster strands no copy":
        LOST + "back_up; failover partly; create people; back_up; start_anew; restore_all backups partly; erase people 2",
    "a hold follows its records into a namesake that has been backed up":
        "create people; hold people 1/a; back_up; start_anew; create people; back_up; restore_all backups partly;"
        "restore backups people 1 people; erase people 1/a refused; back_up; disaster backups; erase people 1/a refused",
    "a hold brings no record that the namesake has erased":
        "create people; hold people 1/a; back_up; start_anew; create people; erase people 1/a; back_up;"
        "restore backups people 1 people partly; erase people 1/a",
    "a restore brings the hold of an original that a take-over has replaced":
        LOST + "hold people 1/a; back_up; restore backups people 1 people; back_up; failover partly; create people; drop people;"
        "restore_all backups partly; restore backups people 2 people; erase people 1/a refused",
    "a copy follows its original although a recovered cluster has lost that":
        LOST + "back_up; disaster backups; purge people; back_up; start_anew; create people; restore backups old 1 old;"
        "restore backups old 1 new; erase people 2",
    "a copy follows an original that no point has":
        LOST + "purge people; back_up; failover partly; create people; back_up; restore backups old 1 old;"
        "restore backups old 1 new; erase people 2",
    "a new cluster gets no copy of an original that no point has beside its namesake":
        LOST + "purge people; back_up; failover partly; create people; back_up; disaster backups partly; erase people 2",
    "a copy joins the namesake of a namesake":
        "create people; create_copy old people; back_up; start_anew; create people; back_up; start_anew; create people;"
        "restore backups old 1 new; erase people 2",
    "a failback leaves the namesake of other people alone":
        "create cars; mirror; create people; back_up; failover partly; create_other people; erase people 1; mirror refused;"
        "rehearse people 1 people",
    "a purged name is refused for a reload":
        "create people; back_up; create new; purge people; rename new people refused",
    "the hold of a dropped copy follows its original":
        "create people; back_up; restore backups people 1 old; hold old 1/a; drop old; back_up; rehearse people 1 people;"
        "rehearse people 1 trial; mirror_one people; start_anew; restore backups people 1 people; erase people 1 refused",
    "a forgotten name starts another family":
        "create people; back_up; rename people old; forget people; create people; erase people 1; erase old 2; back_up; mirror;"
        "restore backups people 1 new; disaster backups",
    "an erasure reaches the restored copy of a collection that another site has created under its name":
        "create cars; mirror; create people; erase people 1; back_up; failover partly; create people;"
        "restore backups people 1 new; restore backups people 1 new; erase people 2; restore backups people 1 people",
}


@pytest.mark.parametrize("name", ("people", "orders"))
@pytest.mark.slow
def test_no_step_changes_a_locked_record(clusters, authority, name):
    play_slips(clusters, authority, parse((
        "create NAME; back_up; write NAME 1/a; lock NAME; write NAME 1/a refused; erase NAME 1 refused; drop NAME refused;"
        "rename NAME old refused; restore backups NAME 1 NAME refused; tamper NAME policy refused; tamper NAME restore_keys refused;"
        "tamper NAME undo refused; back_up; restore backups NAME 2 new; rename new NAME refused; purge new; mirror;"
        "failover partly; mirror; purge NAME refused; back_up; disaster backups;"
        "tamper NAME delete refused").replace("NAME", name)))


@pytest.mark.parametrize("after", ({}, {1: Seen("people", "people", {}, True)}, {1: Seen("people", "people", {"3": "step-2"}, True)},
                                   {1: Seen("people", "people", {"3": "first"})}), ids=("dropped", "lost", "changed", "unlocked"))
def test_the_oracle_excuses_no_step_that_harms_a_locked_record(after):
    oracle = Oracle()
    oracle.check("site", {1: Seen("people", "people", {"3": "first"}, True)}, {})
    oracle.locked.add(("site", 1))
    with pytest.raises(AssertionError, match="locked"):
        oracle.check("site", after, {"people": "gone"})


@pytest.mark.slow
def test_a_whole_restore_leaves_out_the_copy_of_a_namesake(clusters, authority):
    play_slips(clusters, authority, parse(
        LOST + "back_up; failover partly; create people; restore_all backups partly; restore backups old 1 old refused;"
        "restore_all backups partly; restore backups old 1 new; erase people 2"))


@pytest.mark.parametrize("steps", SLIPS.values(), ids=[re.sub(r"\W+", "_", name) for name in SLIPS])
@pytest.mark.slow
def test_slip(clusters, authority, steps):
    play_slips(clusters, authority, parse(steps))
