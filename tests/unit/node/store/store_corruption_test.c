/* store_corruption_test.c: tests that corrupt blocks are detected, reported and repaired. */
#include "tests/lib/node/store_records.h"

#include <errno.h>

/* A bit flip anywhere in a durable commit is detected at the next startup, and never truncates the
 * log (R3). A flip in padding loses no record but makes the shard suspect. */
static void corruption_everywhere(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    struct memory_disk *disk = &rig->disk;
    uint32_t markers = 0, harmless = 0;
    for (uint32_t at = 0; at < 1024; at += 3) {
        struct inode *segment = memory_disk_file(disk, FILE_SEGMENT, 1);
        struct inode manifest = *memory_disk_file(disk, FILE_MANIFEST, 0);
        uint8_t *saved = malloc(manifest.size);
        memcpy(saved, manifest.data, manifest.size);
        memory_disk_flip(segment, page(5) + at, 0x10);
        rig->last_event[0] = 0;
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), 1);
        assert_int_not_equal(rig->last_event[0], 0);
        if (!store_suspect(rig->store)) {
            markers++;
            assert_int_equal(check(rig, 1, 5, 1, 100), KHO_EUNKNOWN);
            assert_int_equal(check(rig, 1, 7, 1, 100), KHO_EUNKNOWN);
        } else {
            harmless++;
            for (uint32_t i = 0; i < 20; i++)
                assert_int_equal(check(rig, 1, i, 1, 100), 0);
        }
        /* Restore the bit and the manifest. */
        memory_disk_flip(segment, page(5) + at, 0x10);
        struct inode *now = memory_disk_file(disk, FILE_MANIFEST, 0);
        now->size = manifest.size;
        memory_disk_fill(now, 0, now->size, 0);
        memcpy(now->data, saved, manifest.size);
        memcpy(now->stable, saved, manifest.size);
        free(saved);
    }
    /* The commit header, the block header and a record of about 170 bytes. */
    assert_true(markers > (192 + 192 + 100) / 3);
    assert_true(harmless > 100);
}

/* Corruption found at startup makes all partitions respond "unknown" until repair copies the record
 * and clears the damage marker. The next startup sets no new marker for the same block. */
static void corruption_repaired(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 5);
    put_twenty(rig);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), page(5) + 450, 1);
    rig_crash(rig);
    struct wire_marker marker;
    assert_int_equal(store_markers(rig->store, &marker, 1), 1);
    assert_int_equal(marker.kind, WIRE_MARKER_CORRUPTION);
    assert_int_equal(marker.partitions, RIG_PARTITIONS);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_UNKNOWN);
    assert_int_equal(store_unknown_marker(rig->store, key.partition), marker.id);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    assert_int_equal(rig_put(rig, &key, T0 + 1, 6, 100, true, NULL), 0);
    rig_run(rig);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    for (int pass = 0; pass < 2; pass++) {
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        for (uint32_t i = 0; i < 20; i++)
            assert_int_equal(check(rig, 1, i, 1, 100), 0);
        rig_crash(rig);
    }
}

/* If a read finds a corrupt block, its values are lost but its versions are not (R2). Other keys of
 * the partition are served until a restart makes the whole partition unknown. A copy of the same
 * version repairs the record. */
static void corruption_found_by_read(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 5);
    struct version version;
    put_twenty(rig);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), page(5) + 450, 1);
    assert_int_equal(check(rig, 1, 5, 1, 100), KHO_EDAMAGED);
    assert_non_null(strstr(rig->last_event, "segment-0000000000000001 offset 24768"));
    assert_int_equal(check(rig, 1, 5, 1, 100), KHO_EUNKNOWN);
    assert_int_equal(rig_probe(rig, &key, &version), WIRE_VALUE_UNKNOWN);
    assert_int_equal(version.counter, T0 + 1);
    struct wire_marker marker;
    assert_int_equal(store_markers(rig->store, &marker, 1), 1);
    assert_int_equal(marker.partitions, 1);
    assert_int_equal(marker.first_partition, key.partition);
    assert_int_equal(store_unknown_marker(rig->store, key.partition), 0);
    for (uint32_t i = 0; i < 20; i++)
        assert_int_equal(check(rig, 1, i, 1, 100), i == 5 ? KHO_EUNKNOWN : 0);
    rig_crash(rig);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_UNKNOWN);
    assert_int_equal(store_unknown_marker(rig->store, key.partition), marker.id);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    assert_int_equal(rig_put(rig, &key, T0 + 1, 6, 100, true, NULL), 0);
    rig_run(rig);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    assert_int_equal(check(rig, 1, 5, 1, 100), 0);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    assert_int_equal(check(rig, 1, 5, 1, 100), 0);
}

/* A write is stored, not skipped as a duplicate, if its version is found corrupt in the same step
 * while other reads are in flight. */
static void written_as_corruption_is_found(void **state)
{
    struct rig *rig = *state;
    struct store_read reads[2];
    const struct rig_key keys[2] = {rig_key(1, 5), rig_key(1, 6)};
    put_twenty(rig);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), page(5) + 450, 1);
    rig->hold_fetches = true;
    for (uint32_t i = 0; i < 2; i++) {
        const struct rig_key *key = &keys[i];
        reads[i] = (struct store_read){.collection = 1,
                                       .partition = key->partition,
                                       .hash = key->hash,
                                       .key = key->key,
                                       .key_len = key->key_len};
        assert_false(store_read(rig->store, &reads[i], rig->now));
        rig_run(rig);
    }
    assert_int_equal(rig->held_count, 2);
    memory_disk_execute(&rig->disk, rig->held[0]);
    store_completed(rig->store, rig->held[0], rig->now);
    assert_int_equal(reads[0].status, KHO_EDAMAGED);
    put(rig, 1, 5, 1, 100);
    rig->held[0] = rig->held[1];
    rig->held_count = 1;
    rig->hold_fetches = false;
    rig_release(rig);
    rig_run(rig);
    struct store_done done;
    for (uint32_t i = 0; i < 2; i++) {
        assert_true(store_next_done(rig->store, &done));
        assert_int_equal(done.kind, STORE_DONE_READ);
        store_read_end(rig->store, done.read);
    }
    assert_int_equal(check(rig, 1, 5, 1, 100), 0);
}

/* Corruption found by the last read before shutdown is known at the next startup, although recovery
 * does not read blocks that a footer covers. */
static void corruption_found_at_shutdown(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 5);
    struct store_read read = {.collection = 1,
                              .partition = key.partition,
                              .hash = key.hash,
                              .key = key.key,
                              .key_len = key.key_len};
    rig->options.footer_entries = 10;
    put_twenty(rig);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), page(5) + 450, 1);
    assert_false(store_read(rig->store, &read, rig->now));
    rig_stop(rig);
    assert_int_equal(read.status, KHO_EDAMAGED);
    store_read_end(rig->store, &read);
    rig_kill(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    assert_int_not_equal(store_unknown_marker(rig->store, key.partition), 0);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_UNKNOWN);
}

/* A copy of the same version restores an unknown value, but a copy with a different length is a
 * conflict. */
static void copy_heals(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 5);
    uint64_t stats[STAT_COUNT] = {0};
    put_twenty(rig);
    rig->disk.fail_kind = OP_READ;
    rig->disk.fail_count = 2; /* The retry that reads only the header fails too. */
    rig->disk.fail_error = -EIO;
    assert_int_equal(check(rig, 1, 5, 1, 100), -EIO);
    store_stats(rig->store, stats);
    assert_int_equal(stats[STAT_damaged_values], 1);
    assert_int_equal(stats[STAT_damaged_blocks], 1);
    assert_int_equal(rig_put(rig, &key, T0 + 1, 6, 99, true, NULL), KHO_ECONFLICT);
    assert_int_equal(rig_put(rig, &key, T0 + 1, 6, 100, true, NULL), 0);
    rig_run(rig);
    assert_int_equal(check(rig, 1, 5, 1, 100), 0);
    memset(stats, 0, sizeof stats);
    store_stats(rig->store, stats);
    assert_int_equal(stats[STAT_damaged_values], 0);
}

/* A lost commit sets a new damage marker even if it directly follows a loss that was already
 * repaired. */
static void known_damage_grows(void **state)
{
    struct rig *rig = *state;
    put_twenty(rig);
    for (uint32_t pass = 0; pass < 3; pass++) {
        memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), page(5 + pass) + 20, 1);
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 1);
        assert_int_equal(check(rig, 1, 5 + pass, 1, 100), KHO_EUNKNOWN);
        rig_map_build(rig, 2 + pass, 0, 1);
        assert_int_equal(rig_map_set(rig), 0);
        assert_int_equal(rig_clear_markers(rig), 0);
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    }
    for (uint32_t i = 0; i < 20; i++)
        assert_int_equal(check(rig, 1, i, 1, 100), i >= 5 && i <= 7 ? KHO_ENOTFOUND : 0);
}

/* Corruption of a block's header is detected even if the preceding block of the same commit is
 * known to be corrupt and was already repaired. */
static void neighbour_of_known_damage(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 100);
    rig_ready(rig);
    for (uint32_t i = 100; i < 103; i++)
        put(rig, 1, i, 1, 20000);
    rig_run(rig);
    rig_pass(rig, 60);
    /* Each block holds 20,000 bytes plus headers, and the first starts at offset 192 of the first
     * commit. */
    uint64_t block = 4096 + 192, span = kho_round_up(192 + 48 + 16 + 20000, 64);
    struct inode *segment = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    assert_int_equal(kho_load32(segment->data + block), 0x426F686B);
    assert_int_equal(kho_load32(segment->data + block + span), 0x426F686B);
    memory_disk_flip(segment, block + 30, 1);
    assert_int_equal(check(rig, 1, 100, 1, 20000), KHO_EDAMAGED);
    assert_int_equal(rig_put(rig, &key, T0 + 1, 101, 20000, true, NULL), 0);
    rig_run(rig);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    for (uint32_t i = 100; i < 103; i++)
        assert_int_equal(check(rig, 1, i, 1, 20000), 0);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), block + span + 30, 1);
    for (int pass = 0; pass < 2; pass++) {
        rig_crash(rig);
        assert_int_equal(store_markers(rig->store, NULL, 0), 1);
        assert_int_equal(check(rig, 1, 101, 1, 20000), KHO_EUNKNOWN);
    }
}

int main(void)
{
#define STORE_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        STORE_TEST(corruption_everywhere),        STORE_TEST(corruption_repaired),
        STORE_TEST(corruption_found_by_read),     STORE_TEST(written_as_corruption_is_found),
        STORE_TEST(corruption_found_at_shutdown), STORE_TEST(copy_heals),
        STORE_TEST(known_damage_grows),           STORE_TEST(neighbour_of_known_damage),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
