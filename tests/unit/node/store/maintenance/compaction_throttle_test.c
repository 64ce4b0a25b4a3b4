/* compact_pace_test.c: compaction works as fast as it may, and beside services as they let it. */
#include "tests/lib/node/overwrite_rig.h"

/* It reads no more of the disk than it may, with a share of dead bytes that is just enough to begin
 * or, since nobody writes, far more. */
static void slow_rate(struct rig *rig, struct shelf *shelf, bool far_more)
{
    rig_ready(rig);
    fill(rig, shelf, 8);
    uint64_t share = rig_stat(rig, STAT_dead_bytes) * 100 / rig_stat(rig, STAT_sealed_bytes);
    rig_stop(rig);
    rig->options.compact_rate = 1u << 20;
    rig->options.compact_dead_percent = far_more ? 10 : (uint32_t)share - 3;
    assert_true(!far_more || share > 30);
    rig_kill(rig);
}

/* After so many tenths of a second. */
static bool within_pace(const struct rig *rig, uint32_t tenths)
{
    return rig_stat(rig, STAT_compacted_in) <= tenths * (105u << 10) + (256u << 10);
}

static void check_paced(struct rig *rig, bool far_more)
{
    struct shelf shelf = {0};
    slow_rate(rig, &shelf, far_more);
    for (uint32_t i = 1; i <= 10; i++) {
        rig_pass(rig, 100);
        assert_true(within_pace(rig, i));
    }
    assert_true(rig_stat(rig, STAT_compacted_in) > 0);
    settle(rig);
    check_all(rig, &shelf);
}

static void paced(void **state)
{
    check_paced(*state, false);
}

static void paced_without_writes(void **state)
{
    check_paced(*state, true);
}

/* Services write nearly as much as it may read: the pace would be outrun. */
static void paced_no_longer(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    bool within = true;
    slow_rate(rig, &shelf, true);
    for (uint32_t i = 1; i <= 40 && within; i++) {
        for (uint32_t k = 0; k < 3; k++)
            put(rig, &shelf, 1, (i * 3 + k) % KEYS, 30000);
        rig_pass(rig, 100);
        within = within_pace(rig, i);
    }
    assert_false(within);
    settle(rig);
    check_all(rig, &shelf);
}

/* What it reads of the disk in five seconds, in each of which services read 200 records and write
 * so many of 30,000 bytes. */
static uint64_t compacted_beside(struct rig *rig, struct shelf *shelf, uint32_t writes)
{
    uint64_t before = rig_stat(rig, STAT_compacted_in);
    for (uint32_t tick = 0; tick < 1000; tick++) {
        assert_int_equal(check(rig, shelf, 2, 1), 0);
        if (tick % 200 < writes)
            put(rig, shelf, 1, 1, 30000);
        rig_pass(rig, 5);
    }
    return rig_stat(rig, STAT_compacted_in) - before;
}

/* Beside services that only read it goes at a sixteenth of its pace, and faster as they write. */
static void eased_beside_services(void **state)
{
    enum { RATE = 256 << 10 };
    struct rig *rig = *state;
    struct shelf shelf = {0};
    slow_rate(rig, &shelf, true);
    rig->store->depot.options.compact_rate = RATE;
    (void)compacted_beside(rig, &shelf, 0); /* until it has noticed them */
    assert_in_range(compacted_beside(rig, &shelf, 0) / 5, RATE / 32, RATE / 8);
    assert_in_range(compacted_beside(rig, &shelf, 1) / 5, RATE / 4, RATE * 5 / 4);
    check_all(rig, &shelf);
}

/* The disk runs short while it rests for minutes behind a slice: it goes on at once. */
static void short_ends_a_pause(void **state)
{
    struct rig *rig = *state;
    struct shelf shelf = {0};
    slow_rate(rig, &shelf, true);
    rig->store->depot.options.compact_rate = 100;
    settle(rig);
    uint64_t before = rig_stat(rig, STAT_compacted_in);
    settle(rig);
    assert_int_equal(rig_stat(rig, STAT_compacted_in), before);
    rig->disk.free_bytes = 1u << 20;
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_in) > before);
    check_all(rig, &shelf);
}

enum { SMALL_RECORDS = 12000, SMALL_LEN = 300 };

/* Full segments of small records, as they were written. */
static void small_records(struct rig *rig, uint32_t records)
{
    rig_ready(rig);
    rig->store->depot.options.compact_rate = 0;
    for (uint32_t i = 0; i < records; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0, i, SMALL_LEN, false, NULL), 0);
        if (i % 100 == 99)
            rig_run(rig);
    }
}

/* Reads that many of them and lets two seconds go by: what was regrouped in the second of them. */
static uint64_t regrouped_beside(struct rig *rig, uint32_t reads)
{
    uint64_t before = 0;
    for (uint32_t second = 0; second < 2; second++) {
        before = rig->store->compact.bytes_in;
        for (uint32_t k = 0; k < reads; k++) {
            struct rig_key key = rig_key(1, k);
            assert_int_equal(rig_check(rig, &key, T0, k, SMALL_LEN), 0);
        }
        for (uint32_t i = 0; i < 1000; i++)
            rig_pass(rig, 1);
    }
    return rig->store->compact.bytes_in - before;
}

/* Services that ask for little slow it down; with none it goes at its pace. */
static void at_leisure_beside_services(void **state)
{
    enum { RATE = 400 << 10 };
    struct rig *rig = *state;
    small_records(rig, SMALL_RECORDS);
    rig->options.regroup_rate = rig->store->depot.options.regroup_rate = RATE;
    switch_on(rig);
    uint64_t alone = regrouped_beside(rig, 0), beside = regrouped_beside(rig, 300);
    assert_in_range(alone, RATE / 2, RATE * 3 / 2);
    assert_in_range(beside, 1, RATE / 2);
}

/* Nothing is dead, and nobody asks for much: the records of full segments are put in the order of
 * their partitions, once. */
static void at_leisure(void **state)
{
    enum { RECORDS = SMALL_RECORDS, LEN = SMALL_LEN };
    struct rig *rig = *state;
    small_records(rig, SMALL_RECORDS);
    uint64_t waits = rig_stat(rig, STAT_as_written);
    assert_true(waits > 1u << 20);
    rig->options.regroup_rate = rig->store->depot.options.regroup_rate = 8u << 20;
    switch_on(rig);
    /* Services ask for much: it waits. */
    for (uint32_t i = 0; i < 2; i++) {
        for (uint32_t k = 0; k < 6000; k++) {
            struct rig_key key = rig_key(1, k);
            assert_int_equal(rig_check(rig, &key, T0, k, LEN), 0);
        }
        rig_pass(rig, 1000);
    }
    assert_int_equal(rig_stat(rig, STAT_as_written), waits);
    for (uint32_t i = 0; i < 500; i++)
        rig_pass(rig, 20);
    assert_int_equal(rig_stat(rig, STAT_as_written), 0);
    assert_true(rig_stat(rig, STAT_compacted_out) >= waits);
    rig_stop(rig);
    rig_kill(rig);
    assert_int_equal(rig_stat(rig, STAT_as_written), 0);
    for (uint32_t i = 0; i < 500; i++)
        rig_pass(rig, 20);
    assert_int_equal(rig_stat(rig, STAT_compacted_out), 0);
    for (uint32_t i = 0; i < RECORDS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_check(rig, &key, T0, i, LEN), 0);
    }
    assert_int_equal(store_episodes(rig->store, NULL, 0), 0);
}

/* Others have so much of the memory that the cache, which leaves an eighth, ends at 12 MiB. */
enum { MANY_RECORDS = 40000 };
struct others {
    void *memory;
    size_t bytes;
};
static struct others warm_cache(struct rig *rig)
{
    struct shard_world *world = &rig->world;
    small_records(rig, MANY_RECORDS);
    world->memory_max = 192u << 20;
    struct others others = {.bytes = (168u << 20) - (12u << 20) - world->memory_bytes};
    others.memory = world_allocate(world, others.bytes, 0);
    assert_non_null(others.memory);
    for (uint32_t i = 0; i < MANY_RECORDS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_check(rig, &key, T0, i, SMALL_LEN), 0);
    }
    assert_true(cache_bytes(rig->store->reader.cache) > 10u << 20);
    return others;
}

/* What the cache has is given up for it, or nothing would ever be put in order where services have
 * read a while. */
static void at_leisure_with_a_warm_cache(void **state)
{
    struct rig *rig = *state;
    bool sorts = false;
    struct others others = warm_cache(rig);
    assert_true(rig_stat(rig, STAT_as_written) > 0);
    rig->options.regroup_rate = rig->store->depot.options.regroup_rate = 8u << 20;
    switch_on(rig);
    for (uint32_t i = 0; i < 1000; i++) {
        rig_pass(rig, 20);
        sorts |= rig->store->compact.regroup.memory != NULL;
    }
    world_release(&rig->world, others.memory, others.bytes);
    assert_int_equal(rig_stat(rig, STAT_as_written), 0);
    assert_true(sorts);
}

/* Nor is a new key refused for want of what the cache has. */
static void new_keys_with_a_warm_cache(void **state)
{
    struct rig *rig = *state;
    struct others others = warm_cache(rig);
    struct rig_key key = rig_key(1, MANY_RECORDS);
    rig->world.memory_max = rig->world.memory_bytes / 15 * 16 - (1u << 20);
    int status = rig_put(rig, &key, T0, 0, SMALL_LEN, false, NULL);
    world_release(&rig->world, others.memory, others.bytes);
    assert_int_equal(status, 0);
}

/* Of the smallest records heads and padding are the most, and no copy makes that less: it ends, on
 * a disk that is nearly full, too. */
static void smallest_records(void **state)
{
    struct rig *rig = *state;
    for (int full = 0; full < 2; full++) {
        teardown(state);
        setup(state);
        rig = *state;
        rig->options.reserve_bytes = 1u << 20;
        rig->options.compact_dead_percent = 5;
        rig_ready(rig);
        for (uint32_t i = 0; i < 250000; i++) {
            struct rig_key key = rig_key(1, i);
            assert_int_equal(rig_put(rig, &key, T0, i, 1, false, NULL), 0);
            if (i % 20 == 19)
                rig_run(rig);
        }
        rig->disk.free_bytes = full == 1 ? 3u << 20 : rig->disk.free_bytes;
        switch_on(rig);
        for (int i = 0; i < 5; i++)
            settle(rig);
        uint64_t compacted = rig_stat(rig, STAT_compacted_in);
        for (int i = 0; i < 5; i++)
            settle(rig);
        assert_int_equal(rig_stat(rig, STAT_compacted_in), compacted);
    }
}

/* Compaction wrote a segment that was sealed at half, and a sixth of that is dead: the other half,
 * which it doesn't hope to get back, doesn't make that a twelfth. */
static void sealed_at_half(void **state)
{
    struct rig *rig = *state;
    rig->options.compact_dead_percent = 10;
    small_records(rig, SMALL_RECORDS);
    struct manifest *manifest = &rig->store->depot.manifest;
    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        struct segment *s = manifest_segment(manifest, i);
        if (!s->sealed)
            continue;
        s->copied = s->stored = s->end * 5 / 6 - s->live_records * 24;
        s->size = 2 * s->end;
    }
    switch_on(rig);
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) > 0);
}

int main(void)
{
#define COMPACT_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        COMPACT_TEST(paced),
        COMPACT_TEST(paced_without_writes),
        COMPACT_TEST(paced_no_longer),
        COMPACT_TEST(eased_beside_services),
        COMPACT_TEST(short_ends_a_pause),
        COMPACT_TEST(at_leisure),
        COMPACT_TEST(at_leisure_beside_services),
        COMPACT_TEST(at_leisure_with_a_warm_cache),
        COMPACT_TEST(new_keys_with_a_warm_cache),
        COMPACT_TEST(smallest_records),
        COMPACT_TEST(sealed_at_half),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
