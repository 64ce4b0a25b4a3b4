/* store_map_test.c: tests how a new cluster map affects stored data: discarded versions and
 * partitions, wiped directories, and readmission. */
#include "node/store/store_internal.h"
#include "tests/lib/node/store_records.h"

#include <errno.h>

/* Builds a map like rig_map_build(), but for another cluster. */
static void another_map_build(struct rig *rig, uint64_t epoch)
{
    rig_map_build(rig, epoch, 0, 1);
    rig->map[8] ^= 1;
    struct kho_id hash = map_hash(rig->map, rig->map_bytes);
    memcpy(rig->map + 32, hash.bytes, 16);
}

/* A map is refused if it is foreign, is older, or differs from the current map of the same epoch.
 * An acknowledged map is durable. */
static void map_rules(void **state)
{
    struct rig *rig = *state;
    bool done;
    rig_start(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_null(store_map(rig->store));
    struct file_found found[4];
    assert_int_equal(memory_disk_list(&rig->disk, found, 4),
                     2);                  /* The first is the blank manifest. */
    assert_true(found[1].name.temporary); /* A preallocated segment. */
    assert_true(store_deadline(rig->store) > rig->now.mono_ns); /* The store has nothing to do. */
    struct rig_key key = rig_key(1, 1);
    assert_int_equal(rig_put(rig, &key, T0, 1, 1, false, NULL), KHO_ENOMAP);
    rig_map_build(rig, 3, 0, 1);
    rig->map[200] ^= 1;
    assert_int_equal(rig_map_set(rig), KHO_EMAP);
    rig_map_build(rig, 3, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(store_map(rig->store)->epoch, 3);
    assert_int_equal(store_map_self(rig->store), 0);
    assert_int_equal(store_map_set(rig->store, rig->map, rig->map_bytes, NULL, 0, rig->now, &done),
                     0);
    assert_true(done);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), KHO_EEPOCHOLD);
    rig_map_build(rig, 3, 0, 2);
    assert_int_equal(rig_map_set(rig), KHO_EMAP);
    another_map_build(rig, 4);
    assert_int_equal(rig_map_set(rig), KHO_ECLUSTER);
    rig_map_build(rig, 4, 0, 1);
    rig->map[KHO_MAP_HEADER + 32] ^= 1;
    struct kho_id hash = map_hash(rig->map, rig->map_bytes);
    memcpy(rig->map + 32, hash.bytes, 16);
    assert_int_equal(rig_map_set(rig), KHO_EINCARNATION);
    rig_crash(rig);
    assert_int_equal(store_map(rig->store)->epoch, 3);
}

/* If the first map cannot be written after the manifest was, the directory is not bound to that
 * cluster. Another cluster can use it, immediately or after a restart. */
static void first_map_fails(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 1);
    for (int restart = 0; restart < 2; restart++) {
        rig_start(rig);
        /* At epoch 2 the node may have lost data, so a damage marker is set. */
        rig_map_build(rig, 2, 0, 1);
        rig->disk.fail_kind = OP_OPEN;
        rig->disk.fail_after = 1; /* Opening the manifest succeeds. */
        rig->disk.fail_count = 1;
        rig->disk.fail_error = -ENOSPC;
        assert_int_equal(rig_map_set(rig), KHO_ENOSPACE);
        assert_null(store_map(rig->store));
        if (restart == 1)
            rig_crash(rig);
        another_map_build(rig, 1);
        assert_int_equal(rig_map_set(rig), 0);
        assert_int_equal(rig_put(rig, &key, T0, 1, 10, false, NULL), 0);
        rig_run(rig);
        rig_crash(rig);
        assert_int_equal(rig_check(rig, &key, T0, 1, 10), 0);
        rig_fini(rig);
        rig_init(rig);
    }
}

static int discard(struct rig *rig, const struct rig_key *key, uint64_t counter)
{
    struct version version;
    rig_probe(rig, key, &version);
    version.counter = counter;
    return store_discard(rig->store, 1, key->partition, key->hash, version, rig->now);
}

/* A version can be discarded only if no write of it can still be acknowledged (R2). The request is
 * therefore refused until the epoch is higher than the one in which the damage was found, and while
 * a write of the key is in flight. It is also refused if the value is intact. */
static void discard_refused(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 5);
    put_twenty(rig);
    assert_int_equal(discard(rig, &key, T0 + 1), -ENOENT);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), page(5) + 450, 1);
    assert_int_equal(check(rig, 1, 5, 1, 100), KHO_EDAMAGED);
    assert_int_equal(discard(rig, &key, T0 + 1), KHO_EDAMAGEMARKER);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(discard(rig, &key, T0 + 2), -ENOENT);
    rig->hold_commits = true;
    assert_int_equal(rig_put(rig, &key, T0 + 1, 6, 100, true, NULL), 0);
    rig_run(rig);
    assert_int_equal(discard(rig, &key, T0 + 1), KHO_EBUSY);
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    assert_int_equal(discard(rig, &key, T0 + 1), -ENOENT);
    assert_int_equal(check(rig, 1, 5, 1, 100), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
}

/* After a version is discarded, its partition responds "unknown", because an older version may have
 * existed. That lasts until repair has restored the older version and cleared the damage
 * markers. */
static void discards_version(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 5);
    uint64_t stats[STAT_COUNT] = {0};
    put_twenty(rig);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), page(5) + 450, 1);
    assert_int_equal(check(rig, 1, 5, 1, 100), KHO_EDAMAGED);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_VALUE_UNKNOWN);
    assert_int_equal(discard(rig, &key, T0 + 1), 0);
    rig_run(rig);
    assert_non_null(strstr(rig->last_event, "discarded version"));
    assert_int_equal(discard(rig, &key, T0 + 1), -ENOENT);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_UNKNOWN);
    store_stats(rig->store, stats);
    assert_int_equal(stats[STAT_damaged_values], 0);
    assert_int_equal(stats[STAT_records], 19);
    assert_int_equal(rig_put(rig, &key, T0, 6, 100, true, NULL), 0);
    rig_run(rig);
    rig_map_build(rig, 3, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    assert_int_equal(rig_check(rig, &key, T0, 6, 100), 0);
    for (uint32_t i = 0; i < 20; i++)
        assert_int_equal(i == 5 ? 0 : check(rig, 1, i, 1, 100), 0);
}

/* A discard also forgets an older write that was acknowledged over the lost value. The repair that
 * listed the replicas before that write must not make this one vote again. */
static void discard_needs_later_epoch(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 5);
    put_twenty(rig);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), page(5) + 450, 1);
    assert_int_equal(check(rig, 1, 5, 1, 100), KHO_EDAMAGED);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_put(rig, &key, T0, 6, 100, false, NULL), 0);
    rig_run(rig);
    assert_int_equal(discard(rig, &key, T0 + 1), 0);
    rig_run(rig);
    int status = rig_clear_markers(rig);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_UNKNOWN);
    assert_int_equal(status, KHO_EDAMAGEMARKER);
}

/* Whichever of its files a shard loses, it either refuses to start, or does not deny its record. */
static void emptied(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 1);
    struct file_found found[16];
    for (unsigned lost = 1; lost < 16; lost++) { /* a bit per kind of file, and bit 0 encrypts */
        rig_fini(rig);
        rig_init(rig);
        if ((lost & 1) != 0)
            rig_encrypt(rig);
        rig_ready(rig);
        put(rig, 1, 1, 1, 10);
        rig_stop(rig);
        for (size_t n = memory_disk_list(&rig->disk, found, 16); n-- > 0;)
            if ((lost >> found[n].name.kind & 1) != 0)
                memory_disk_remove(
                    &rig->disk, memory_disk_file(&rig->disk, found[n].name.kind, found[n].name.id));
        rig_kill(rig);
        if ((lost & (1u << FILE_MANIFEST | 1u << FILE_MAP)) != 0)
            assert_int_equal(store_phase(rig->store), STORE_FAILED);
        else
            assert_int_not_equal(rig_probe(rig, &key, NULL), WIRE_ABSENT);
    }
}

/* A blank manifest is valid only in its own shard, and only while that has no other file. */
static void blank_manifest_misplaced(void **state)
{
    struct rig *rig = *state;
    const struct kho_id other = {{99}}, *own = &rig->options.incarnation;
    memory_disk_format(&rig->disk, &other, 0);
    rig_start(rig);
    assert_int_equal(store_phase(rig->store), STORE_FAILED);
    memory_disk_format(&rig->disk, own, 1);
    rig_kill(rig);
    assert_int_equal(store_phase(rig->store), STORE_FAILED);
    memory_disk_format(&rig->disk, own, 0);
    rig_kill(rig);
    rig_map_build(rig, 5, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    memory_disk_format(&rig->disk, own, 0);
    rig_kill(rig);
    assert_int_equal(store_phase(rig->store), STORE_FAILED);
}

/* Neither corrupt values, even after their repair, nor a lost version in one partition explain a
 * shorter log. A reported rollback does, also after its repair (R16.6). */
static void lesser_damage_hides_no_rollback(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    struct manifest *manifest = &rig->store->shared.manifest;
    struct damage_marker *marker =
        manifest_open_marker(manifest, WIRE_MARKER_CORRUPTION, 1, 0, true);
    for (uint32_t p = 0; p < RIG_PARTITIONS; p++)
        manifest_marker_set(manifest, marker, p);
    assert_false(store_damaged_since(rig->store, 1));
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    assert_false(store_damaged_since(rig->store, 1));

    marker = manifest_open_marker(manifest, WIRE_MARKER_CORRUPTION, 2, 0, false);
    manifest_marker_set(manifest, marker, 0);
    assert_false(store_damaged_since(rig->store, 2));
    store_report_rollback(rig->store, 2, rig->now);
    assert_true(store_damaged_since(rig->store, 2));
    rig_map_build(rig, 3, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    assert_true(store_damaged_since(rig->store, 2));
    assert_false(store_damaged_since(rig->store, 3));
}

/* A readmitted directory sets its "wiped" damage marker before the map takes effect, and the marker
 * can be cleared under the same map. */
static void readmitted(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 1);
    struct wire_marker marker;
    rig_start(rig);
    rig_map_build(rig, 5, 5, 1);
    assert_int_equal(rig_map_set(rig), 0);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, &marker, 1), 1);
    assert_int_equal(marker.kind, WIRE_MARKER_WIPED);
    assert_int_equal(marker.partitions, RIG_PARTITIONS);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_UNKNOWN);
    put(rig, 1, 1, 1, 10);
    rig_run(rig);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_UNKNOWN);
    assert_int_equal(store_marker_clear(rig->store, marker.id, RIG_PARTITIONS, NULL, 0), -ENOENT);
    assert_int_equal(rig_clear_markers(rig), 0);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    assert_int_equal(check(rig, 1, 1, 1, 10), 0);
    rig_map_build(rig, 6, 5, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

/* If a node becomes a replica again, its earlier data is permanently discarded, and later writes
 * are kept (R5). */
static void former_replica_discards(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put(rig, 1, 1, 1, 10);
    rig_run(rig);
    rig_map_build(rig, 4, 0, 4);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(check(rig, 1, 1, 1, 10), KHO_ENOTFOUND);
    put(rig, 1, 2, 1, 10);
    rig_run(rig);
    rig_crash(rig);
    assert_int_equal(check(rig, 1, 1, 1, 10), KHO_ENOTFOUND);
    assert_int_equal(check(rig, 1, 2, 1, 10), 0);
}

/* If a node becomes a replica again, its writes in flight are discarded too, and their reserved
 * memory is freed (R5). Writes under the new map are unaffected. */
static void former_replica_discards_in_flight(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 20; i++)
        put(rig, 1, i, 1, 10);
    rig_run(rig);
    rig->hold_commits = true;
    for (uint32_t i = 10; i < 30; i++) {
        put(rig, 1, i, 2, 10);
        if (i % 10 == 5)
            rig_run(rig);
    }
    assert_true(rig->held_count > 0);
    rig_map_build(rig, 4, 0, 4);
    assert_int_equal(rig_map_set(rig), 0);
    for (uint32_t i = 25; i < 35; i++)
        put(rig, 1, i, 3, 10);
    rig_run(rig);
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    for (int pass = 0; pass < 2; pass++) {
        uint64_t stats[STAT_COUNT] = {0};
        for (uint32_t i = 0; i < 35; i++)
            assert_int_equal(check(rig, 1, i, 3, 10), i < 25 ? KHO_ENOTFOUND : 0);
        store_stats(rig->store, stats);
        assert_int_equal(stats[STAT_records], 10);
        rig_crash(rig);
    }
}

/* The live-record counts of segments stay correct when some partitions, one with a corrupt record,
 * and then a collection are discarded. rig_map_set() verifies them by recounting. */
static void discards_some_partitions(void **state)
{
    struct rig *rig = *state;
    uint32_t odd = 0, corrupted = 0;
    rig_ready(rig);
    for (uint32_t i = 0; i < 40; i++) {
        put(rig, 1 + i % 2, i, 1, 100);
        rig_run(rig);
    }
    while (rig_key(1, corrupted).partition % 2 == 0)
        corrupted += 2;
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), page(corrupted) + 450, 1);
    assert_int_equal(check(rig, 1, corrupted, 1, 100), KHO_EDAMAGED);
    assert_int_equal(rig_stat(rig, STAT_damaged_values), 1);
    rig->odd_since = 2;
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    for (uint32_t i = 0; i < 40; i++) {
        struct rig_key key = rig_key(1 + i % 2, i);
        odd += key.partition % 2;
        if (key.partition % 2 == 0)
            assert_int_equal(check(rig, 1 + i % 2, i, 1, 100), 0);
    }
    assert_in_range(odd, 1, 39);
    assert_int_equal(rig_stat(rig, STAT_records), 40 - odd);
    assert_int_equal(rig_stat(rig, STAT_damaged_values), 0);
    rig->one_collection = true;
    rig_map_build(rig, 3, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    uint32_t left = 0;
    for (uint32_t i = 0; i < 40; i += 2)
        left += rig_key(1, i).partition % 2 == 0;
    assert_int_equal(rig_stat(rig, STAT_records), left);
}

/* A quiet shard gets a year's hourly maps, which are more than a segment can have footers. */
static void a_year_of_epochs(void **state)
{
    enum { EPOCHS = 9000, KEYS = 100 };
    struct rig *rig = *state;
    rig->options.segment_bytes = 32u << 20;
    rig_ready(rig);
    for (uint32_t i = 0; i < EPOCHS; i++) {
        struct rig_key key = rig_key(1, i % KEYS);
        rig_map_build(rig, 2 + i, 0, 1);
        assert_int_equal(rig_map_set(rig), 0);
        assert_int_equal(rig_put(rig, &key, T0 + 1 + i, i, 100, false, NULL), 0);
        rig_run(rig);
        if (i % 3000 != 2999)
            continue;
        rig_crash(rig);
        assert_int_equal(rig_check(rig, &key, T0 + 1 + i, i, 100), 0);
        assert_int_equal(rig_stat(rig, STAT_records), KEYS);
        assert_int_equal(rig_stat(rig, STAT_damaged_blocks), 0);
    }
}

int main(void)
{
#define STORE_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        STORE_TEST(map_rules),
        STORE_TEST(a_year_of_epochs),
        STORE_TEST(first_map_fails),
        STORE_TEST(discard_refused),
        STORE_TEST(discards_version),
        STORE_TEST(discard_needs_later_epoch),
        STORE_TEST(emptied),
        STORE_TEST(blank_manifest_misplaced),
        STORE_TEST(readmitted),
        STORE_TEST(lesser_damage_hides_no_rollback),
        STORE_TEST(discards_some_partitions),
        STORE_TEST(former_replica_discards),
        STORE_TEST(former_replica_discards_in_flight),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
