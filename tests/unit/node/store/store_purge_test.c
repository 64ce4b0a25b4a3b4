/* store_purge_test.c: tests that a tombstone is purged only when it shadows no older version, and
 * that the key stays deleted (R7). */
#include "tests/lib/node/store_records.h"

enum { PASS_MS = 10000, OLD = 5, DELETED = 10 };

static int begin_with(struct rig *rig)
{
    rig->options.segment_bytes = 1u << 20;
    rig->options.scrub_ms = PASS_MS;
    rig->options.compact_rate = 64u << 20;
    rig->options.compact_dead_percent = 90;
    rig->options.tombstone_ms = 1000;
    rig_ready(rig);
    return 0;
}

static int begin(void **state)
{
    setup(state);
    return begin_with(*state);
}

static int begin_encrypted(void **state)
{
    setup_encrypted(state);
    return begin_with(*state);
}

static int end(void **state)
{
    rig_fini(*state);
    free(*state);
    return 0;
}

static void passes(struct rig *rig, uint32_t count)
{
    for (uint32_t i = 0; i < count * 100; i++)
        rig_pass(rig, PASS_MS / 100);
}

static struct wire_tombstones_response tombstones_of(struct rig *rig, const struct rig_key *key)
{
    struct wire_tombstones_response response;
    store_tombstones(rig->store, key->collection, key->partition, T0 + DELETED, rig->now,
                     &response);
    return response;
}

/* Writes a record and then its tombstone. Returns the key. */
static struct rig_key deleted(struct rig *rig)
{
    struct rig_key key = rig_key(1, 1);
    assert_int_equal(rig_put(rig, &key, T0 + OLD, 1, 100, false, NULL), 0);
    rig_run(rig);
    assert_int_equal(rig_put(rig, &key, T0 + DELETED, 1, RIG_TOMBSTONE, false, NULL), 0);
    rig_run(rig);
    return key;
}

static void watermark_raise(struct rig *rig, uint64_t epoch)
{
    rig->watermark = T0 + DELETED;
    rig_map_build(rig, epoch, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
}

/* A tombstone becomes purgeable after the scrub has found the older version and compaction has
 * recompacted the segment without it. */
static void older_versions_go(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = deleted(rig);
    assert_int_equal(tombstones_of(rig, &key).count, 1);
    assert_int_equal(tombstones_of(rig, &key).purgeable, 0);
    passes(rig, 4);
    assert_true(tombstones_of(rig, &key).purgeable >= T0 + DELETED);
    assert_true(rig_stat(rig, STAT_compacted_segments) > 0);
    /* A late write of an older version is acknowledged because of the tombstone, and changes
     * nothing. */
    assert_int_equal(rig_put(rig, &key, T0 + OLD + 1, 1, 100, false, NULL), 0);
    rig_run(rig);
    assert_true(tombstones_of(rig, &key).purgeable >= T0 + DELETED);
    /* Tombstones are purgeable up to some counter. A new tombstone below that counter has not been
     * checked yet, so the counter drops to just below it. */
    struct rig_key other = key;
    other.hash.high ^= 1;
    assert_int_equal(rig_put(rig, &other, T0 + DELETED - 1, 1, RIG_TOMBSTONE, false, NULL), 0);
    rig_run(rig);
    assert_int_equal(tombstones_of(rig, &key).purgeable, T0 + DELETED - 2);
}

/* A tombstone that is too young is not purgeable, however often it has been checked. */
static void young_ones_stay(void **state)
{
    struct rig *rig = *state;
    rig->options.tombstone_ms = UINT64_MAX;
    rig_stop(rig);
    rig_kill(rig);
    struct rig_key key = deleted(rig);
    passes(rig, 4);
    assert_int_equal(tombstones_of(rig, &key).purgeable, 0);
}

/* A purged tombstone leaves the index and the digest. Neither a restart nor a copy brings it back,
 * although it is still in the log. */
static void purged_permanently(void **state)
{
    struct rig *rig = *state;
    struct version version;
    struct wire_digest_entry digest;
    struct rig_key key = deleted(rig);
    passes(rig, 4);
    assert_int_equal(store_purge(rig->store, key.partition, T0 + DELETED, rig->now),
                     KHO_EMALFORMED);
    watermark_raise(rig, 2);
    assert_int_equal(rig_probe(rig, &key, &version), WIRE_TOMBSTONE);
    for (int start = 0; start < 3; start++) {
        if (start == 0)
            assert_int_equal(store_purge(rig->store, key.partition, T0 + DELETED, rig->now), 0);
        rig_run(rig);
        assert_int_equal(rig_probe(rig, &key, &version), WIRE_ABSENT);
        assert_int_equal(rig_stat(rig, STAT_tombstones), 0);
        assert_false(store_digest(rig->store, 1, key.partition, &digest));
        assert_int_equal(tombstones_of(rig, &key).watermark, T0 + DELETED);
        assert_int_equal(rig_put(rig, &key, T0 + DELETED, 1, RIG_TOMBSTONE, true, NULL), 0);
        rig_run(rig);
        assert_int_equal(rig_probe(rig, &key, &version), WIRE_ABSENT);
        assert_int_equal(rig_put(rig, &key, T0 + OLD, 1, 100, false, NULL), KHO_ESTALE);
        rig_crash(rig);
    }
    assert_int_equal(rig_put(rig, &key, T0 + DELETED + 1, 1, 100, false, NULL), 0);
    rig_run(rig);
    assert_int_equal(rig_check(rig, &key, T0 + DELETED + 1, 1, 100), 0);
}

/* A purge does not remove the index entry that a newer write in flight needs. */
static void written_meanwhile(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = deleted(rig);
    passes(rig, 4);
    watermark_raise(rig, 2);
    rig->hold_commits = true;
    assert_int_equal(rig_put(rig, &key, T0 + DELETED + 1, 1, 100, false, NULL), 0);
    rig_run(rig);
    assert_int_equal(store_purge(rig->store, key.partition, T0 + DELETED, rig->now), 0);
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    assert_int_equal(rig_check(rig, &key, T0 + DELETED + 1, 1, 100), 0);
    assert_int_equal(rig_stat(rig, STAT_records), 1);
}

/* A purge is refused while the tombstone is too young, and while the log holds an older version of
 * its key, even though the map's watermark allows the purge. In a partition without tombstones, the
 * purge only has to wait until its counter is old enough. */
static void early_purge_is_refused(void **state)
{
    struct rig *rig = *state;
    struct version version;
    struct rig_key key = deleted(rig);
    uint32_t empty = (key.partition + 1) % RIG_PARTITIONS;
    watermark_raise(rig, 2);
    assert_int_equal(store_purge(rig->store, key.partition, T0 + DELETED, rig->now),
                     KHO_ENOTPURGEABLE);
    assert_int_equal(store_purge(rig->store, empty, T0 + DELETED, rig->now), KHO_ENOTPURGEABLE);
    rig_pass(rig, 1001);
    assert_int_equal(store_purge(rig->store, key.partition, T0 + DELETED, rig->now),
                     KHO_ENOTPURGEABLE);
    assert_int_equal(store_purge(rig->store, empty, T0 + DELETED, rig->now), 0);
    assert_int_equal(rig_probe(rig, &key, &version), WIRE_TOMBSTONE);
    assert_int_equal(tombstones_of(rig, &key).watermark, 0);
    passes(rig, 4);
    assert_int_equal(store_purge(rig->store, key.partition, T0 + DELETED, rig->now), 0);
    assert_int_equal(rig_probe(rig, &key, &version), WIRE_ABSENT);
}

/* A map with a lower watermark does not let a late write bring a purged key back. */
static void lowered_watermark_is_harmless(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = deleted(rig);
    passes(rig, 4);
    watermark_raise(rig, 2);
    assert_int_equal(store_purge(rig->store, key.partition, T0 + DELETED, rig->now), 0);
    rig->watermark = 0;
    rig_map_build(rig, 3, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_put(rig, &key, T0 + OLD, 1, 100, false, NULL), KHO_ESTALE);
    rig_crash(rig);
    assert_int_equal(rig_put(rig, &key, T0 + OLD, 1, 100, false, NULL), KHO_ESTALE);
    assert_int_equal(rig_put(rig, &key, T0 + DELETED + 1, 1, 100, false, NULL), 0);
    rig_run(rig);
}

/* A tombstone becomes purgeable although the power fails ten times per pass of the scrub, but not
 * before its older version is gone. */
static void restarts_do_not_stop_the_check(void **state)
{
    struct rig *rig = *state;
    for (uint32_t i = 0; i < 300; i++) {
        struct rig_key filler = rig_key(1, 100 + i);
        assert_int_equal(rig_put(rig, &filler, T0 + OLD, i, 9000, false, NULL), 0);
        rig_run(rig);
    }
    struct rig_key key = deleted(rig);
    for (uint32_t start = 0; start < 20; start++) {
        for (uint32_t i = 0; i < 20; i++)
            rig_pass(rig, PASS_MS / 200);
        rig_crash(rig);
        if (start == 2)
            assert_int_equal(tombstones_of(rig, &key).purgeable, T0 + DELETED - 1);
    }
    assert_true(tombstones_of(rig, &key).purgeable >= T0 + DELETED);
}

/* A restart finds a late tombstone that shadows a record, and ignores one that was overwritten. */
static void restart_knows_what_is_shadowed(void **state)
{
    struct rig *rig = *state;
    passes(rig, 2);
    struct rig_key key = deleted(rig);
    rig_crash(rig);
    assert_int_equal(tombstones_of(rig, &key).purgeable, T0 + DELETED - 1);
    assert_int_equal(rig_put(rig, &key, T0 + DELETED + 1, 1, 100, false, NULL), 0);
    rig_run(rig);
    rig_crash(rig);
    assert_true(tombstones_of(rig, &key).purgeable > T0 + DELETED);
}

static uint64_t overdue_after(struct rig *rig, uint64_t days)
{
    rig->now.wall_ms += days * 24 * 3600 * 1000;
    passes(rig, 1);
    return rig_stat(rig, STAT_purge_overdue);
}

/* A tombstone is reported after six weeks, also after a restart, and only while it exists. */
static void overdue_tombstone_is_reported(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = deleted(rig);
    assert_int_equal(overdue_after(rig, 41), 0);
    assert_int_equal(overdue_after(rig, 3), 1);
    rig_crash(rig);
    assert_int_equal(overdue_after(rig, 0), 1);
    assert_int_equal(
        rig_put(rig, &key, version_counter_at(rig->now.wall_ms), 1, RIG_TOMBSTONE, false, NULL), 0);
    assert_int_equal(overdue_after(rig, 0), 0);
}

/* With the default age, more tombstones become purgeable only once per hour. */
static void limit_advances_hourly(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 1);
    uint32_t advances = 0;
    rig->options.tombstone_ms = KHO_DEADLINE_MAX_MS;
    rig_crash(rig);
    for (uint32_t minute = 0; minute < 180; minute++) {
        uint64_t before = tombstones_of(rig, &key).purgeable;
        rig->now.wall_ms += 60000;
        advances += tombstones_of(rig, &key).purgeable != before;
    }
    assert_int_equal(advances, 3);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(older_versions_go, begin, end),
        {"older_versions_go_encrypted", older_versions_go, begin_encrypted, end, NULL},
        cmocka_unit_test_setup_teardown(young_ones_stay, begin, end),
        cmocka_unit_test_setup_teardown(purged_permanently, begin, end),
        cmocka_unit_test_setup_teardown(written_meanwhile, begin, end),
        cmocka_unit_test_setup_teardown(early_purge_is_refused, begin, end),
        cmocka_unit_test_setup_teardown(lowered_watermark_is_harmless, begin, end),
        cmocka_unit_test_setup_teardown(restarts_do_not_stop_the_check, begin, end),
        cmocka_unit_test_setup_teardown(restart_knows_what_is_shadowed, begin, end),
        cmocka_unit_test_setup_teardown(overdue_tombstone_is_reported, begin, end),
        cmocka_unit_test_setup_teardown(limit_advances_hourly, begin, end),
    };
    return cmocka_run_group_tests_name("store_purge", tests, NULL, NULL);
}
