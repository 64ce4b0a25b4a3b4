/* name_rules_test.c: a name stays in its family. This tests how a map is read (names.c), and which
 * rows a draft gains and loses (name_draft.c). */
#include <internal/base/family.h>
#include <internal/proto/erasure.h>

#include "client/lib/control/dataset.h"
#include "client/lib/map/map_draft.h"
#include "client/lib/map/name_draft.h"
#include "client/lib/map/names.h"
#include "tests/lib/unit.h"

#define PEOPLE UINT64_C(0x0001000100000011)
#define CARS   UINT64_C(0x0002000200000021)
#define GONE   UINT64_C(0x0003000300000031) /* no collection is of its family */
#define TRIAL  family_copy_id(PEOPLE, 2)

static struct map_update_parts draft;
static struct map map;

/* Encodes the draft as it is, like a map that an earlier release has stored. */
static void store(void)
{
    static uint8_t bytes[KHO_MAP_SIZE_MAX];
    map_encode(&draft.parts, bytes);
    assert_int_equal(map_decode(bytes, map_size(&draft.parts), &map), 0);
    for (uint32_t i = 0; i < map.collection_count; i++)
        map_collection(&map, i, &draft.collections[i]);
    draft.parts.epoch++;
}

static void commit(void)
{
    assert_int_equal(name_draft_record(&draft), 0);
    store();
}

static int setup(void **state)
{
    static uint16_t table[1];
    static uint32_t since[1] = {1};
    (void)state;
    memset(&draft, 0, sizeof draft);
    draft.nodes[0] = (struct map_node){.name = "a",
                                       .address = "localhost",
                                       .incarnation = {{1}},
                                       .port = 7700,
                                       .shards = 1,
                                       .weight = 1,
                                       .state = MAP_NODE_UP};
    draft.before = &map;
    draft.parts = (struct map_parts){.cluster = {{1}},
                                     .epoch = 1,
                                     .partitions = 1,
                                     .replicas = 1,
                                     .width = 1,
                                     .node_count = 1,
                                     .nodes = draft.nodes,
                                     .collections = draft.collections,
                                     .table = table,
                                     .since = since,
                                     .feature_level = FEATURE_LEVEL,
                                     .names = {draft.name_rows, 0}};
    store();
    return 0;
}

static struct map_collection settings_of(const char *name, uint64_t dataset, uint8_t kind)
{
    struct map_collection one = {.dataset = dataset, .kind = kind, .separator = KHO_NO_SEPARATOR};
    snprintf(one.name, sizeof one.name, "%s", name);
    return one;
}

/* Adds a collection without any check, and returns its place in the draft. */
static struct map_collection *add(const char *name, uint64_t dataset, uint8_t kind)
{
    const struct map_collection one = settings_of(name, dataset, kind);
    assert_int_equal(map_draft_add_collection(&draft, &one), 0);
    store();
    return &draft.collections[draft.parts.collection_count - 1];
}

static struct map_collection *add_ordinary(const char *name, uint64_t dataset)
{
    return add(name, dataset, KHO_COLLECTION_ORDINARY);
}

static void add_ledger_named_after(const char *collection, uint64_t dataset)
{
    char name[KHO_NAME_MAX + 1];
    add(ledger_orphan_name((uint32_t)draft.parts.epoch, collection, name), dataset,
        KHO_COLLECTION_LEDGER);
}

static int create(const char *name)
{
    const struct map_collection one = settings_of(name, 0, KHO_COLLECTION_ORDINARY);
    const int status = dataset_add(&draft, &one);
    commit();
    return status;
}

static void trash(struct map_collection *one)
{
    memcpy(one->former_name, one->name, sizeof one->name);
    one->state = KHO_COLLECTION_TRASHED;
    one->trashed_s = draft.parts.epoch;
    commit();
}

static void delete_last(void)
{
    draft.parts.collection_count--;
    commit();
}

static void rename_to(struct map_collection *one, const char *name)
{
    assert_int_equal(dataset_rename(&draft, one, name, NULL, false), 0);
    commit();
}

static struct name_owner owner_of(const char *name)
{
    return names_find(&map, name);
}

static enum name_verdict judge(const char *name, uint64_t dataset, unsigned reasons)
{
    return names_judge(&map, owner_of(name), dataset, reasons);
}

static bool has_row(uint64_t hash)
{
    return name_rows_find(map.names, hash) < map.names.count;
}

static int adopt(struct name_row row)
{
    const int status = name_draft_adopt(&draft, &row, 1);
    commit();
    return status;
}

/* --- Verdicts --------------------------------------------------------------------------------- */

static void every_deleted_name_leaves_a_row(void **state)
{
    (void)state;
    assert_int_equal(judge("people", CARS, 0), NAME_FREE);
    assert_int_equal(create("people"), 0);
    const uint64_t dataset = draft.collections[0].dataset;
    delete_last();

    assert_int_equal(map.names.count, 1);
    assert_int_equal(judge("people", CARS, 0), NAME_REFUSED);
    assert_int_equal(create("people"), 0);
    assert_int_equal(draft.collections[0].dataset, dataset);
}

static void only_a_relative_gets_a_name_in_use_or_a_former_one(void **state)
{
    (void)state;
    struct map_collection *people = add_ordinary("people", PEOPLE);
    assert_int_equal(judge("people", TRIAL, 0), NAME_RELATED);
    assert_int_equal(judge("people", CARS, 0), NAME_REFUSED);

    rename_to(people, "citizens");
    assert_int_equal(owner_of("people").row.role, NAME_FORMER);
    assert_int_equal(owner_of("people").row.renamed, people->id);
    assert_int_equal(judge("people", TRIAL, 0), NAME_RELATED);
    assert_int_equal(judge("people", CARS, 0), NAME_REFUSED);
    assert_int_equal(judge("people", CARS, NAME_ARRIVES), NAME_REFUSED);
    assert_int_equal(create("people"), -ENOTUNIQ);

    /* The main name has moved, and outlasts its collection. */
    delete_last();
    assert_int_equal(create("people"), -ENOTUNIQ);
    assert_int_equal(create("citizens"), 0);
    assert_int_equal(draft.collections[0].dataset, PEOPLE);
    assert_false(has_row(name_hash("citizens")));
}

static void namesakes_are_originals_that_were_never_renamed(void **state)
{
    (void)state;
    struct map_collection *people = add_ordinary("people", PEOPLE);
    assert_int_equal(judge("people", GONE, NAME_ARRIVES), NAME_NAMESAKE);
    assert_int_equal(judge("people", family_copy_id(GONE, 2), NAME_ARRIVES), NAME_REFUSED);

    add_ordinary("cars", CARS);
    assert_int_equal(judge("people", CARS, NAME_ARRIVES), NAME_REFUSED);
    assert_int_equal(adopt((struct name_row){name_hash("boats"), GONE, 0, NAME_FORMER, 0}), 0);
    assert_int_equal(judge("people", GONE, NAME_ARRIVES), NAME_REFUSED);
    assert_int_equal(judge("people", GONE, NAME_ARRIVES | NAME_PLANNED), NAME_NAMESAKE);

    rename_to(people, "citizens");
    assert_int_equal(judge("citizens", GONE + 2, NAME_ARRIVES), NAME_REFUSED);
}

static void a_mirror_follows_its_source_unless_erasures_would_lose_their_name(void **state)
{
    (void)state;
    add("kho.erased.1", PEOPLE, KHO_COLLECTION_LEDGER);
    add_ordinary("people", PEOPLE);
    add_ordinary("trial", TRIAL);
    assert_int_equal(judge("trial", CARS, NAME_FOLLOWS), NAME_REFUSED);
    delete_last();
    delete_last();
    assert_int_equal(judge("trial", CARS, NAME_FOLLOWS), NAME_FREE);
    assert_int_equal(judge("trial", CARS, NAME_ARRIVES), NAME_REFUSED);
    assert_int_equal(judge("people", CARS, NAME_FOLLOWS), NAME_REFUSED);

    /* A restore may bring a name of which nothing but the row is left. */
    delete_last();
    assert_int_equal(judge("trial", CARS, NAME_ARRIVES), NAME_FREE);
    assert_int_equal(judge("trial", CARS, 0), NAME_REFUSED);
}

static void names_follow_a_distrust(void **state)
{
    (void)state;
    rename_to(add_ordinary("people", PEOPLE), "citizens");
    add_ordinary("trial", TRIAL);
    delete_last();
    assert_int_equal(dataset_supersede(&draft, PEOPLE, PEOPLE + FAMILY_STEP), 0);
    commit();

    assert_int_equal(owner_of("people").row.dataset, PEOPLE + FAMILY_STEP);
    assert_int_equal(owner_of("trial").row.dataset, TRIAL + FAMILY_STEP);
    assert_int_equal(judge("people", TRIAL, 0), NAME_RELATED);
    assert_int_equal(judge("trial", CARS, 0), NAME_REFUSED);
}

static void a_name_without_a_row_continues_the_data_set_that_has_superseded_its_own(void **state)
{
    (void)state;
    const uint64_t successor = owner_of("people").row.dataset + FAMILY_STEP;
    add("kho.erased.1", successor, KHO_COLLECTION_LEDGER);
    assert_int_equal(create("people"), 0);
    assert_int_equal(draft.collections[1].dataset, successor);
}

static void a_distrust_in_a_copy_moves_the_ledger_and_the_name_of_its_lost_original(void **state)
{
    (void)state;
    add_ledger_named_after("people", PEOPLE);
    add_ordinary("trial", TRIAL);
    assert_int_equal(dataset_supersede(&draft, TRIAL, TRIAL + FAMILY_STEP), 0);
    commit();

    assert_int_equal(map.collection_count, 2);
    assert_int_equal(draft.collections[1].dataset, PEOPLE + FAMILY_STEP);
    assert_int_equal(create("people"), 0);
    assert_int_equal(draft.collections[2].dataset, PEOPLE + FAMILY_STEP);
    assert_true(draft.collections[2].quarantined);
}

/* --- Stored maps without rows ----------------------------------------------------------------- */

static void the_trash_keeps_a_name_for_its_last_owner(void **state)
{
    (void)state;
    trash(add_ordinary("people", CARS));
    trash(add_ordinary("people", PEOPLE));
    assert_int_equal(map.names.count, 0);
    assert_true(owner_of("people").is_vacant);
    assert_int_equal(judge("people", CARS, 0), NAME_REFUSED);

    for (int left = 1; left >= 0; left--) {
        delete_last();
        assert_int_equal(owner_of("people").row.dataset, PEOPLE);
    }
}

static void a_ledger_keeps_the_name_after_which_it_is_named(void **state)
{
    (void)state;
    add_ledger_named_after("people", PEOPLE);
    assert_int_equal(judge("people", CARS, 0), NAME_REFUSED);

    /* An original outranks a copy, whether that has left a ledger or is in the trash. */
    add_ledger_named_after("people", family_copy_id(CARS, 2));
    trash(add_ordinary("people", family_copy_id(CARS, 4)));
    assert_int_equal(owner_of("people").row.dataset, PEOPLE);

    /* The ledger's name means nothing once its data set is in use under another one. */
    add_ledger_named_after("boats", GONE);
    assert_int_equal(judge("boats", CARS, 0), NAME_REFUSED);
    add_ordinary("ships", GONE);
    assert_int_equal(judge("boats", CARS, 0), NAME_FREE);
}

static void the_name_of_a_dropped_copy_is_vacant_only_without_its_original(void **state)
{
    (void)state;
    trash(add_ordinary("trial", TRIAL));
    assert_true(owner_of("trial").is_vacant);
    assert_int_equal(create("trial"), -ENOTUNIQ);
    add_ordinary("people", PEOPLE);
    assert_false(owner_of("trial").is_vacant);
}

/* --- Rows ------------------------------------------------------------------------------------- */

static void count_cb(struct name_row row, bool in_use, void *counts)
{
    assert_int_equal(row.renamed, 0);
    ((unsigned *)counts)[row.role] += !in_use;
}

static void released_holds_travel_and_withdrawals_stay(void **state)
{
    (void)state;
    rename_to(add_ordinary("people", PEOPLE), "citizens");
    trash(add("kho.hold.appeal", PEOPLE, KHO_COLLECTION_HOLD));
    delete_last();
    draft.collections[0].withdrawn = true;
    store();
    delete_last();
    assert_true(names_has_role(&map, PEOPLE + FAMILY_STEP, NAME_WITHDRAWN));
    assert_false(names_has_role(&map, CARS, NAME_WITHDRAWN));

    unsigned counts[NAME_WITHDRAWN + 1] = {0};
    names_visit(&map, CARS, count_cb, counts);
    names_visit(&map, TRIAL, count_cb, counts);
    assert_true(counts[NAME_OWN] == 1 && counts[NAME_FORMER] == 1 && counts[NAME_RELEASED] == 1);
    assert_int_equal(counts[NAME_WITHDRAWN], 0);
}

static void an_adoption_overrides_no_known_name(void **state)
{
    (void)state;
    trash(add_ordinary("people", PEOPLE));
    add_ordinary("cars", CARS);
    assert_int_equal(adopt((struct name_row){name_hash("people"), GONE, 0, NAME_OWN, 0}),
                     -EALREADY);
    assert_int_equal(adopt((struct name_row){name_hash("cars"), GONE, 0, NAME_OWN, 0}), -EALREADY);
    assert_int_equal(adopt((struct name_row){name_hash("boats"), GONE, 0, NAME_OWN, 0}), 0);
    assert_int_equal(adopt((struct name_row){name_hash("boats"), CARS, 0, NAME_OWN, 0}), -EALREADY);
    assert_int_equal(owner_of("boats").row.dataset, GONE);
}

/* Adds released holds, whose hashes count from 1, until the map has only this room. */
static void fill_table(size_t room)
{
    for (size_t left = names_room(&map); left > room; left--) {
        const uint16_t index = draft.parts.names.count++;
        name_row_encode((struct name_row){index + 1u, PEOPLE, 0, NAME_RELEASED, 100},
                        draft.name_rows + (size_t)index * NAME_ROW_SIZE);
    }
    store();
}

/* Returns the status of an edit that adds a collection, and discards that edit. */
static int try_add(const char *name, uint64_t dataset, uint8_t kind)
{
    static struct map_update_parts trial;
    const struct map_collection one = settings_of(name, dataset, kind);
    trial = draft;
    trial.parts.collections = trial.collections;
    trial.parts.names.bytes = trial.name_rows;
    const int status = dataset_add(&trial, &one);
    return status != 0 ? status : name_draft_record(&trial);
}

static void a_full_table_refuses_new_names_but_no_drop_and_no_release(void **state)
{
    (void)state;
    add_ordinary("people", PEOPLE);
    rename_to(add_ordinary("cars", CARS), "vehicles");
    add_ordinary("trial", TRIAL)->withdrawn = true;
    add("kho.hold.appeal", PEOPLE, KHO_COLLECTION_HOLD);
    add_ordinary("ships", GONE);
    delete_last();
    fill_table(0);
    const size_t count = map.names.count;
    assert_int_equal(try_add("boats", 0, KHO_COLLECTION_ORDINARY), -EXFULL);
    assert_int_equal(try_add("kho.hold.fraud", PEOPLE, KHO_COLLECTION_HOLD), -EXFULL);
    assert_int_equal(try_add("cars", family_copy_id(CARS, 2), KHO_COLLECTION_ORDINARY), -EXFULL);
    assert_int_equal(try_add("ships", GONE, KHO_COLLECTION_ORDINARY), 0);
    assert_int_equal(try_add("kho.erased.people", PEOPLE, KHO_COLLECTION_LEDGER), 0);

    trash(&draft.collections[3]);
    delete_last();
    delete_last();
    assert_int_equal(map.names.count, count + 3);
    assert_int_equal(owner_of("kho.hold.appeal").row.role, NAME_RELEASED);
    assert_int_equal(judge("trial", CARS, 0), NAME_REFUSED);
    assert_true(names_has_role(&map, TRIAL, NAME_WITHDRAWN));

    assert_int_equal(dataset_rename(&draft, &draft.collections[0], "citizens", NULL, false), 0);
    assert_int_equal(name_draft_record(&draft), -EXFULL);
}

static void a_merge_is_recorded_or_refused_in_a_full_table(void **state)
{
    (void)state;
    add_ordinary("people", PEOPLE);
    fill_table(0);
    for (uint64_t family = 1; family <= NAMES_ROWS_PER_COLLECTION; family++) {
        const uint64_t merged = family << 32 | 1;
        name_draft_relabel(&draft, merged, PEOPLE);
        commit();
        assert_true(has_row(name_row_merged(merged, PEOPLE).hash));
    }

    name_draft_relabel(&draft, CARS, PEOPLE);
    assert_int_equal(name_draft_record(&draft), -EXFULL);
}

static void nightly_trials_never_fill_the_table_and_keep_their_names(void **state)
{
    (void)state;
    char name[32];
    add_ordinary("people", PEOPLE);
    for (unsigned night = 0; night < 2 * NAME_ROWS_MAX; night++) {
        snprintf(name, sizeof name, "trial-%u-%u", 2027 + night / 365, night % 365);
        const struct map_collection one =
            settings_of(name, family_copy_id(PEOPLE, night), KHO_COLLECTION_ORDINARY);
        assert_int_equal(dataset_add(&draft, &one), 0);
        commit();
        delete_last();

        if (night == 10) /* a pattern claims no name before that is necessary */
            assert_int_equal(judge("trial-1-1", CARS, 0), NAME_FREE);
    }

    assert_in_range(map.names.count, 1, NAME_ROWS_MAX / 2);
    for (unsigned night = 0; night < 2 * NAME_ROWS_MAX; night++) {
        snprintf(name, sizeof name, "trial-%u-%u", 2027 + night / 365, night % 365);
        assert_int_equal(judge(name, CARS, 0), NAME_REFUSED);
        assert_int_equal(judge(name, TRIAL, 0), NAME_RELATED);
    }
    assert_int_equal(try_add(name, 0, KHO_COLLECTION_ORDINARY), -ENOTUNIQ);
    assert_int_equal(try_add("trial-2040", 0, KHO_COLLECTION_ORDINARY), 0);

    /* A mirror's target would otherwise get a row for each night. */
    unsigned counts[NAME_WITHDRAWN + 1] = {0};
    trash(add_ordinary("trial-2050-1", TRIAL));
    names_visit(&map, PEOPLE, count_cb, counts);
    assert_int_equal(counts[NAME_OWN], map.names.count);
}

static void an_admin_can_forget_old_names_but_no_main_name_of_a_present_family(void **state)
{
    (void)state;
    draft.parts.changed_ms = 100000;
    add_ordinary("trial", TRIAL);
    add_ordinary("people", PEOPLE);
    delete_last();
    draft.parts.changed_ms = 200000;
    add_ordinary("recent", family_copy_id(PEOPLE, 4));
    delete_last();
    fill_table(0);

    assert_int_equal(name_draft_forget(&draft, 99), -EALREADY);
    assert_int_equal(name_draft_forget(&draft, 199), 0);
    commit();
    assert_int_equal(map.names.count, 2);
    assert_true(has_row(name_hash("people")) && has_row(name_hash("recent")));
    assert_int_equal(try_add("boats", 0, KHO_COLLECTION_ORDINARY), 0);
}

static void a_forgotten_name_begins_another_family(void **state)
{
    (void)state;
    assert_int_equal(create("cases-1"), 0);
    const uint64_t first = draft.collections[0].dataset;
    assert_int_equal(name_draft_forget_one(&draft, "cases-1"), KHO_ECOLLECTIONEXISTS);
    rename_to(&draft.collections[0], "old");
    assert_int_equal(name_draft_forget_one(&draft, "cases-1"), 0);
    commit();
    assert_int_equal(name_draft_forget_one(&draft, "cases-1"), -EALREADY);
    assert_int_equal(judge("cases-1", CARS, 0), NAME_FREE);

    /* Without its row, the name would lead to the first family again. */
    delete_last();
    (void)name_draft_forget(&draft, UINT32_MAX);
    commit();
    assert_int_equal(create("cases-1"), 0);
    const uint64_t second = draft.collections[0].dataset;
    assert_true(family_is_root(second) && !family_akin(second, first));

    delete_last();
    assert_int_equal(owner_of("cases-1").row.dataset, second);
    assert_int_equal(judge("cases-1", first, 0), NAME_REFUSED);
}

/* --- Names that lead back to a family --------------------------------------------------------- */

static void forget_all(void)
{
    (void)name_draft_forget(&draft, UINT32_MAX);
    commit();
}

/* A backup can bring a relative back at any time, so the family need not be in the map. */
static void the_first_name_of_a_family_is_never_forgotten(void **state)
{
    (void)state;
    assert_int_equal(create("citizens"), 0);
    const uint64_t copy = family_copy_id(draft.collections[0].dataset, 2);
    rename_to(&draft.collections[0], "people");
    delete_last();
    forget_all();
    assert_false(has_row(name_hash("people")));
    assert_int_equal(create("citizens"), -ENOTUNIQ);

    add_ordinary("citizens", copy);
    delete_last();
    forget_all();
    assert_int_equal(create("citizens"), -ENOTUNIQ);
}

static void no_pattern_replaces_the_row_of_a_first_name(void **state)
{
    (void)state;
    assert_int_equal(create("logs-1"), 0);
    const uint64_t copy = family_copy_id(draft.collections[0].dataset, 2);
    rename_to(&draft.collections[0], "logs");
    delete_last();
    add_ordinary("keep", family_copy_id(copy, 4));
    fill_table(10);

    add_ordinary("logs-1", copy);
    commit();
    delete_last();
    assert_int_equal(create("logs-1"), -ENOTUNIQ);
}

static void a_name_is_not_forgotten_while_the_trash_or_a_ledger_gives_it_to_a_root(void **state)
{
    (void)state;
    trash(add_ordinary("people", PEOPLE));
    add_ledger_named_after("cars", CARS);
    add_ordinary("people", TRIAL);
    add_ordinary("cars", family_copy_id(CARS, 2));
    delete_last();
    delete_last();

    forget_all();
    assert_int_equal(create("people"), -ENOTUNIQ);
    assert_int_equal(create("cars"), -ENOTUNIQ);
}

static void a_present_family_keeps_the_former_names_of_its_root(void **state)
{
    (void)state;
    rename_to(add_ordinary("people", PEOPLE), "citizens");
    forget_all();
    assert_int_equal(create("people"), -ENOTUNIQ);
}

/* --- Room ------------------------------------------------------------------------------------- */

static void a_root_needs_room_for_a_name_that_only_a_pattern_covers(void **state)
{
    (void)state;
    struct map_collection *logs = add_ordinary("logs-2026", PEOPLE);
    fill_table(2);
    add_ordinary("logs-20260131", TRIAL);
    delete_last();
    assert_true(has_row(names_pattern_hash("logs-1")));

    assert_int_equal(dataset_rename(&draft, logs, "logs-1", NULL, false), 0);
    assert_int_equal(name_draft_record(&draft), -EXFULL);
}

/* Adds and deletes trials that have lost a grant until one is refused, and then their original. */
static void exhaust_with_withdrawals(bool is_numbered)
{
    enum { ROOM = 6 };
    add_ordinary("people", PEOPLE)->withdrawn = true;
    fill_table(ROOM);
    for (unsigned night = 1;; night++) {
        char name[32];
        snprintf(name, sizeof name, is_numbered ? "trial-%u" : "trial", night);
        const uint64_t copy = family_copy_id(PEOPLE, UINT64_C(2) * night);
        assert_int_equal(try_add(name, copy, KHO_COLLECTION_ORDINARY), night < ROOM ? 0 : -EXFULL);
        if (night == ROOM)
            break;

        add_ordinary(name, copy)->withdrawn = true;
        commit();
        delete_last();
    }
    delete_last();
    assert_int_equal(map.names.count, NAME_ROWS_MAX);
}

static void numbered_trials_need_room_for_their_withdrawals(void **state)
{
    (void)state;
    exhaust_with_withdrawals(true);
}

static void trials_of_one_name_need_room_for_their_withdrawals(void **state)
{
    (void)state;
    exhaust_with_withdrawals(false);
}

/* A mirror offers the same rows in every round, and each adoption is a change of the map. */
static void adoptions_into_a_full_table_displace_nothing_and_come_to_an_end(void **state)
{
    (void)state;
    const struct name_row rows[] = {{5001, PEOPLE, 0, NAME_FORMER, 7},
                                    {5002, PEOPLE, 0, NAME_FORMER, 7}};
    add_ordinary("people", PEOPLE);
    fill_table(NAMES_ROWS_PER_COLLECTION + 1);

    assert_int_equal(name_draft_adopt(&draft, rows, KHO_COUNT_OF(rows)), 0);
    commit();
    assert_true(has_row(1) && has_row(5001) && !has_row(5002));
    assert_int_equal(names_owner(&map, 5001).row.added_s, 7);
    assert_int_equal(name_draft_adopt(&draft, rows, KHO_COUNT_OF(rows)), -EALREADY);
    assert_int_equal(try_add("boats", 0, KHO_COLLECTION_ORDINARY), 0);
}

#define TEST(name) cmocka_unit_test_setup(name, setup)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(every_deleted_name_leaves_a_row),
        TEST(only_a_relative_gets_a_name_in_use_or_a_former_one),
        TEST(namesakes_are_originals_that_were_never_renamed),
        TEST(a_mirror_follows_its_source_unless_erasures_would_lose_their_name),
        TEST(names_follow_a_distrust),
        TEST(a_name_without_a_row_continues_the_data_set_that_has_superseded_its_own),
        TEST(a_distrust_in_a_copy_moves_the_ledger_and_the_name_of_its_lost_original),
        TEST(the_trash_keeps_a_name_for_its_last_owner),
        TEST(a_ledger_keeps_the_name_after_which_it_is_named),
        TEST(the_name_of_a_dropped_copy_is_vacant_only_without_its_original),
        TEST(released_holds_travel_and_withdrawals_stay),
        TEST(an_adoption_overrides_no_known_name),
        TEST(a_full_table_refuses_new_names_but_no_drop_and_no_release),
        TEST(a_merge_is_recorded_or_refused_in_a_full_table),
        TEST(nightly_trials_never_fill_the_table_and_keep_their_names),
        TEST(an_admin_can_forget_old_names_but_no_main_name_of_a_present_family),

        TEST(a_forgotten_name_begins_another_family),
        TEST(the_first_name_of_a_family_is_never_forgotten),
        TEST(no_pattern_replaces_the_row_of_a_first_name),
        TEST(a_name_is_not_forgotten_while_the_trash_or_a_ledger_gives_it_to_a_root),
        TEST(a_present_family_keeps_the_former_names_of_its_root),
        TEST(a_root_needs_room_for_a_name_that_only_a_pattern_covers),
        TEST(numbered_trials_need_room_for_their_withdrawals),
        TEST(trials_of_one_name_need_room_for_their_withdrawals),
        TEST(adoptions_into_a_full_table_displace_nothing_and_come_to_an_end),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
