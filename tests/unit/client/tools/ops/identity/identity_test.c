/* identity_test.c: a timeline follows collections through renames, take-overs and failovers, and
 * admits it if it cannot tell which one was in use. */
#include <internal/base/family.h>
#include <internal/proto/erasure.h>

#include "client/tools/ops/identity/former_names.h"
#include "tests/lib/unit.h"

#define FIRST  UINT64_C(0x1100000001)
#define SECOND UINT64_C(0x2200000003)

static struct timeline timeline;
static uint8_t cluster[16];

static int reset(void **state)
{
    (void)state;
    timeline_fini(&timeline);
    cluster[0] = 0;
    return 0;
}

/* Adds a collection in use to the map of a second, which is also that map's epoch. */
static struct sighting *seen(uint64_t time_s, uint32_t id, const char *name, uint64_t dataset)
{
    struct sighting sighting = {.collection = identity_of(cluster, id),
                                .state = KHO_COLLECTION_LIVE,
                                .dataset = dataset,
                                .epoch = time_s,
                                .seen_ms = time_s * 1000,
                                .from_ms = time_s * 1000,
                                .until_ms = time_s * 1000};
    strcpy(sighting.name, name);
    timeline_add(&timeline, &sighting);
    return &timeline.sightings[timeline.count - 1];
}

static struct sighting saved(uint64_t time_s, uint32_t id, const char *name, uint64_t dataset)
{
    struct sighting *point = seen(time_s, id, name, dataset);
    point->saved = true;
    return *point;
}

static void trashed(uint64_t time_s, uint32_t id, const char *name, uint64_t dataset)
{
    seen(time_s, id, name, dataset)->state = KHO_COLLECTION_TRASHED;
}

static uint32_t alternative_id(const struct sighting *point, enum timeline_role role,
                               uint64_t time_ms)
{
    const struct sighting *alternative = timeline_alternative(&timeline, point, role, time_ms);
    return alternative != NULL ? alternative->collection.id : 0;
}

/* Checks the successors of a point. `next` is 0 if it has only its own data set. */
static void assert_successors(const struct sighting *point, uint64_t next)
{
    struct datasets successors = timeline_successors(&timeline, point);
    assert_int_equal(successors.count, next != 0 ? 2 : 1);
    assert_int_equal(successors.ids[0], point->dataset);
    assert_int_equal(successors.ids[successors.count - 1], next != 0 ? next : point->dataset);
    free(successors.ids);
}

static void a_rename_passes_nothing_on(void **state)
{
    (void)state;
    const struct sighting old = saved(10, 1, "cases", FIRST);
    seen(20, 1, "cases-2026", FIRST);
    assert_null(timeline_displaced(&timeline, FIRST, "cases"));

    const struct sighting new = saved(30, 2, "cases", SECOND);
    assert_string_equal(timeline_displaced(&timeline, FIRST, "cases")->name, "cases-2026");
    assert_null(timeline_displaced(&timeline, SECOND, "cases"));
    assert_int_equal(timeline_last_successor(&timeline, FIRST), FIRST);
    assert_successors(&old, 0);
    assert_successors(&new, 0);

    assert_int_equal(alternative_id(&old, TIMELINE_DATASET, 25000), 0);
    assert_int_equal(alternative_id(&old, TIMELINE_NAME, 25000), 2);
}

static void a_vanished_collection_passes_its_name_on_in_one_direction(void **state)
{
    (void)state;
    const struct sighting old = saved(10, 1, "cases", FIRST);
    seen(20, 2, "cases", SECOND);
    assert_int_equal(timeline_last_successor(&timeline, FIRST), FIRST);

    const struct sighting new = saved(30, 2, "cases", SECOND);
    assert_int_equal(timeline_last_successor(&timeline, FIRST), SECOND);
    assert_null(timeline_displaced(&timeline, FIRST, "cases"));
    assert_successors(&old, SECOND);
    assert_successors(&new, 0);
}

static void no_other_cluster_continues_a_name(void **state)
{
    (void)state;
    saved(10, 1, "cases", FIRST);
    cluster[0] = 1;
    saved(30, 2, "cases", SECOND);
    assert_int_equal(timeline_last_successor(&timeline, FIRST), FIRST);
}

static void a_take_over_merges_data_sets_but_a_copy_leaves_its_own(void **state)
{
    (void)state;
    const struct sighting next = saved(10, 2, "next", SECOND);
    const struct sighting people = saved(20, 2, "people", FIRST);
    assert_int_equal(timeline_last_successor(&timeline, SECOND), FIRST);
    assert_successors(&next, FIRST);
    assert_successors(&people, 0);

    const uint64_t copy = family_copy_id(FIRST, 2);
    trashed(30, 2, "people", FIRST);
    seen(40, 2, "old", copy);
    assert_int_equal(timeline_last_successor(&timeline, FIRST), FIRST);
    assert_successors(&people, copy);
}

/* Checks the copies that have had a name of FIRST. An expected id is 0 if there are fewer. */
static void assert_holders(uint64_t first, uint64_t second)
{
    struct datasets found = timeline_former_holders(&timeline, FIRST);
    assert_int_equal(found.count, (first != 0) + (second != 0));
    for (size_t i = 0; i < found.count; i++)
        assert_int_equal(found.ids[i], i == 0 ? first : second);
    free(found.ids);
}

static void a_copy_that_gets_a_name_of_its_original_is_found(void **state)
{
    (void)state;
    const uint64_t copy = family_copy_id(FIRST, 2), next = family_copy_id(copy, 4);
    saved(10, 1, "files", FIRST);
    seen(15, 1, "cases", FIRST);
    seen(20, 1, "cases-old", FIRST);
    seen(20, 2, "look", copy);
    assert_holders(0, 0);

    seen(30, 2, "cases", copy);
    assert_holders(copy, 0);

    /* The copy is moved aside in its turn, and its own copy is seen only in the trash. */
    seen(40, 2, "cases-older", copy);
    trashed(50, 3, "cases", next);
    assert_holders(copy, next);
}

static void a_copy_that_had_the_name_earlier_does_not_count(void **state)
{
    (void)state;
    saved(20, 1, "cases", FIRST);
    struct sighting *copy = seen(30, 2, "cases", family_copy_id(FIRST, 2));
    copy->state = KHO_COLLECTION_TRASHED;
    copy->from_ms = copy->until_ms = 10000;
    seen(40, 3, "cases", family_copy_id(SECOND, 2));
    assert_holders(0, 0);
}

static void orphaned(uint64_t time_s, uint32_t id, const char *collection, uint64_t dataset)
{
    char name[KHO_NAME_MAX + 1];
    seen(time_s, id, ledger_orphan_name(id, collection, name), dataset)->kind =
        KHO_COLLECTION_LEDGER;
}

static void the_ledger_of_a_dropped_copy_shows_whether_it_had_the_name(void **state)
{
    (void)state;
    const uint64_t earlier = family_copy_id(FIRST, 2), later = family_copy_id(FIRST, 4);
    saved(10, 1, "cases", FIRST);
    orphaned(10, 2, "cases", earlier);
    seen(20, 1, "cases-old", FIRST);
    orphaned(20, 2, "cases", earlier);
    orphaned(20, 3, "trial", family_copy_id(FIRST, 6));
    assert_holders(0, 0);

    orphaned(20, 4, "cases", later);
    assert_holders(later, 0);
}

static void a_take_over_counts_before_the_next_point(void **state)
{
    (void)state;
    saved(10, 2, "cases-new", SECOND);
    const struct sighting point = saved(11, 1, "cases", FIRST);
    assert_null(timeline_replacement(&timeline, &point));

    trashed(20, 1, "cases", FIRST);
    seen(20, 2, "cases", FIRST);
    assert_int_equal(timeline_replacement(&timeline, &point)->collection.id, 2);

    /* A restored collection has no points yet, but the first collection does when it returns. */
    seen(30, 3, "cases", FIRST);
    assert_int_equal(timeline_replacement(&timeline, &point)->collection.id, 2);
    seen(40, 1, "cases", FIRST);
    assert_null(timeline_replacement(&timeline, &point));
}

static void the_trash_dates_a_take_over_to_a_second(void **state)
{
    (void)state;
    const struct sighting point = saved(10, 1, "people", FIRST);
    trashed(20, 1, "people", FIRST);
    assert_int_equal(alternative_id(&point, TIMELINE_DATASET, 25000), 0);

    seen(30, 2, "people", FIRST);
    assert_int_equal(alternative_id(&point, TIMELINE_DATASET, 20000), 0);
    assert_int_equal(alternative_id(&point, TIMELINE_DATASET, 20001), 2);
    assert_int_equal(alternative_id(&point, TIMELINE_DATASET, 35000), 2);

    /* The first collection comes back. */
    trashed(40, 2, "people", FIRST);
    saved(50, 1, "people", FIRST);
    assert_int_equal(alternative_id(&point, TIMELINE_DATASET, 40999), 2);
    assert_int_equal(alternative_id(&point, TIMELINE_DATASET, 41000), 0);
}

/* Adds an entry of the trash to the map of a second. It seems to have got there at `dated_ms`. */
static void misdated(uint64_t time_s, uint32_t id, uint64_t dated_ms)
{
    struct sighting *entry = seen(time_s, id, "people", FIRST);
    entry->state = KHO_COLLECTION_TRASHED;
    entry->from_ms = entry->until_ms = dated_ms;
}

static void the_maps_of_two_points_overrule_the_dates_in_the_trash(void **state)
{
    (void)state;
    const struct sighting first = saved(10, 1, "people", FIRST);
    saved(20, 1, "people", FIRST);

    /* Two take-overs follow that point so soon that their rounded dates precede it. */
    misdated(21, 1, 19500);
    misdated(21, 2, 19500);
    assert_int_equal(alternative_id(&first, TIMELINE_DATASET, 19400), 0);

    /* The date of an entry can also be too late, if it has directly followed another. */
    const struct sighting third = saved(30, 3, "people", FIRST);
    misdated(30, 2, 30000);
    misdated(40, 2, 30900);
    assert_int_equal(alternative_id(&third, TIMELINE_DATASET, 30500), 0);

    /* Another drop of that collection counts. */
    timeline.sightings[timeline.count - 1].trashed_s++;
    assert_int_equal(alternative_id(&third, TIMELINE_DATASET, 30500), 2);
}

static void only_a_later_point_rules_out_a_failover(void **state)
{
    (void)state;
    const struct sighting first = saved(10, 1, "people", FIRST);
    const struct sighting last = saved(20, 1, "people", FIRST);
    cluster[0] = 1;
    seen(30, 7, "people", FIRST)->state = KHO_COLLECTION_MIRRORED;
    assert_int_equal(alternative_id(&last, TIMELINE_DATASET, 25000), 0);

    seen(40, 7, "people", FIRST);
    assert_int_equal(alternative_id(&first, TIMELINE_DATASET, 15000), 0);
    assert_int_equal(alternative_id(&last, TIMELINE_DATASET, 25000), 7);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(a_rename_passes_nothing_on, reset),
        cmocka_unit_test_teardown(a_vanished_collection_passes_its_name_on_in_one_direction, reset),
        cmocka_unit_test_teardown(no_other_cluster_continues_a_name, reset),
        cmocka_unit_test_teardown(a_take_over_merges_data_sets_but_a_copy_leaves_its_own, reset),
        cmocka_unit_test_teardown(a_copy_that_gets_a_name_of_its_original_is_found, reset),
        cmocka_unit_test_teardown(a_copy_that_had_the_name_earlier_does_not_count, reset),
        cmocka_unit_test_teardown(the_ledger_of_a_dropped_copy_shows_whether_it_had_the_name,
                                  reset),
        cmocka_unit_test_teardown(a_take_over_counts_before_the_next_point, reset),
        cmocka_unit_test_teardown(the_trash_dates_a_take_over_to_a_second, reset),
        cmocka_unit_test_teardown(the_maps_of_two_points_overrule_the_dates_in_the_trash, reset),
        cmocka_unit_test_teardown(only_a_later_point_rules_out_a_failover, reset),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
