/* reclaim_test.c: tests that only undamaged files of reclaimed segments are reused. Corruption can
 * be found until the last read of a segment has completed. */
#include "node/store/format/location.h"
#include "node/store/store_internal.h"
#include "tests/lib/node/store_records.h"

enum { BIG = 20000, ROUNDS = 8, STAYS = 9 };

/* Leaves key 9 as the only live record of the first segment and starts a delayed read of it. Then
 * runs compaction until the segment is removed from the manifest. Returns the location being
 * read. */
static uint64_t reclaim_during_read(struct rig *rig, struct store_read *read, struct rig_key *key)
{
    rig->options.segment_bytes = 1u << 20;
    rig->options.compact_dead_percent = 50;
    rig_ready(rig);
    for (uint32_t round = 0; round < ROUNDS; round++)
        for (uint32_t i = 0; i < 10; i++) {
            if (round == 0 || i != STAYS)
                put(rig, 1, i, round, BIG);
            rig_run(rig);
        }
    rig_stop(rig);
    rig_kill(rig);
    rig->options.compact_rate = 1ull << 30;
    rig->store->shared.options.compact_rate = rig->options.compact_rate;
    *key = rig_key(1, STAYS);
    *read = (struct store_read){.collection = 1,
                                .partition = key->partition,
                                .hash = key->hash,
                                .key = key->key,
                                .key_len = key->key_len};
    rig->hold_fetches = true;
    assert_false(store_read(rig->store, read, rig->now));
    const struct reclaim *reclaim = &rig->store->compaction.reclaim;
    uint64_t location = read->location;
    for (uint32_t i = 0; i < 300; i++)
        rig_pass(rig, 20);
    assert_true(reclaim_busy(reclaim) && reclaim->slot == location_slot(location) &&
                reclaim->durable);
    assert_true(reclaim->intact);
    return location;
}

static void read_ends(struct rig *rig, struct store_read *read)
{
    struct store_done done;
    /* Stop compaction, so that the test can see the file's fate before the preallocator reuses
     * it. */
    rig->store->shared.options.compact_rate = 0;
    rig->hold_fetches = false;
    rig_release(rig);
    rig_run(rig);
    assert_true(store_next_done(rig->store, &done) && done.read == read);
    store_read_end(rig->store, read);
    rig_run(rig);
    assert_false(reclaim_busy(&rig->store->compaction.reclaim));
}

/* An undamaged file is kept for reuse. */
static void whole(void **state)
{
    struct rig *rig = *state;
    struct store_read read;
    struct rig_key key;
    reclaim_during_read(rig, &read, &key);
    uint64_t id = rig->store->compaction.reclaim.id;
    read_ends(rig, &read);
    assert_int_equal(read.status, 0);
    assert_int_equal(rig->store->shared.spare_segment_id, id);
    assert_int_equal(check(rig, 1, STAYS, 0, BIG), 0);
}

/* A file is deleted if its last read finds corruption, even after the segment has left the
 * manifest. */
static void corrupt(void **state)
{
    struct rig *rig = *state;
    struct store_read read;
    struct rig_key key;
    uint64_t location = reclaim_during_read(rig, &read, &key);
    uint64_t id = rig->store->compaction.reclaim.id;
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, id),
                     location_offset(location) + 300, 4);
    read_ends(rig, &read);
    assert_int_equal(rig->store->shared.spare_segment_id, 0);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, id));
    /* No record was lost, because the only live one had been copied. */
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    assert_int_equal(check(rig, 1, STAYS, 0, BIG), 0);
}

/* A file is also deleted if its last read fails with an I/O error. */
static void unreadable(void **state)
{
    struct rig *rig = *state;
    struct store_read read;
    struct rig_key key;
    uint64_t location = reclaim_during_read(rig, &read, &key);
    uint64_t id = rig->store->compaction.reclaim.id;
    rig->disk.bad_segment = id;
    rig->disk.bad_from = location_offset(location);
    rig->disk.bad_to = rig->disk.bad_from + 512;
    read_ends(rig, &read);
    assert_int_equal(rig->store->shared.spare_segment_id, 0);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, id));
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    assert_int_equal(check(rig, 1, STAYS, 0, BIG), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(whole, setup, teardown),
        cmocka_unit_test_setup_teardown(corrupt, setup, teardown),
        cmocka_unit_test_setup_teardown(unreadable, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
