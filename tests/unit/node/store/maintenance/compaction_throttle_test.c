/* compaction_throttle_test.c: tests that compaction obeys its rate limit and yields to application
 * load. */
#include "tests/lib/node/overwrite_rig.h"

/* Prepares a store with a compaction rate of 1 MiB/s. The fraction of dead bytes is just above the
 * threshold, or far above it if `far_more` is set. */
static void slow_rate(struct rig *rig, struct model *model, bool far_more)
{
    rig_ready(rig);
    fill(rig, model, 7); /* with more, a segment is wholly dead, and is freed at the start */
    uint64_t dead_percent = rig_stat(rig, STAT_dead_bytes) * 100 / rig_stat(rig, STAT_sealed_bytes);
    rig_stop(rig);
    rig->options.compact_rate = 1u << 20;
    rig->options.compact_dead_percent = far_more ? 10 : (uint32_t)dead_percent - 3;
    assert_true(!far_more || dead_percent > 30);
    rig_kill(rig);
}

/* Returns true if compaction has read no more than its rate allows in `tenths` tenths of a
 * second. */
static bool within_rate(const struct rig *rig, uint32_t tenths)
{
    return rig_stat(rig, STAT_compaction_read_bytes) <= tenths * (105u << 10) + (256u << 10);
}

static void check_throttled(struct rig *rig, bool far_more)
{
    struct model model = {0};
    slow_rate(rig, &model, far_more);
    for (uint32_t i = 1; i <= 10; i++) {
        rig_pass(rig, 100);
        assert_true(within_rate(rig, i));
    }
    assert_true(rig_stat(rig, STAT_compaction_read_bytes) > 0);
    settle(rig);
    check_all(rig, &model);
}

/* Compaction obeys its rate limit when the dead fraction is just above the threshold. */
static void throttled(void **state)
{
    check_throttled(*state, false);
}

/* Without writes, compaction obeys its rate limit even if much of the log is dead. */
static void throttled_without_writes(void **state)
{
    check_throttled(*state, true);
}

/* Compaction exceeds its rate limit if applications write so fast that it would fall behind. */
static void outrun_by_writes(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    bool within = true;
    slow_rate(rig, &model, true);
    for (uint32_t i = 1; i <= 40 && within; i++) {
        for (uint32_t k = 0; k < 3; k++)
            put(rig, &model, 1, (i * 3 + k) % KEYS, 30000);
        rig_pass(rig, 100);
        within = within_rate(rig, i);
    }
    assert_false(within);
    settle(rig);
    check_all(rig, &model);
}

/* Returns the bytes that compaction reads in five seconds. In each second, applications read 200
 * records and write `writes` records of 30,000 bytes. */
static uint64_t compacted_under_load(struct rig *rig, struct model *model, uint32_t writes)
{
    uint64_t before = rig_stat(rig, STAT_compaction_read_bytes);
    for (uint32_t tick = 0; tick < 1000; tick++) {
        assert_int_equal(check(rig, model, 2, 1), 0);
        if (tick % 200 < writes)
            put(rig, model, 1, 1, 30000);
        rig_pass(rig, 5);
    }
    return rig_stat(rig, STAT_compaction_read_bytes) - before;
}

/* Under a read-only load compaction runs at a sixteenth of its rate, and it speeds up as writes
 * increase. */
static void yields_to_load(void **state)
{
    enum { RATE = 256 << 10 };
    struct rig *rig = *state;
    struct model model = {0};
    slow_rate(rig, &model, true);
    rig->store->shared.options.compact_rate = RATE;
    (void)compacted_under_load(rig, &model, 0); /* Let compaction notice the load. */
    assert_in_range(compacted_under_load(rig, &model, 0) / 5, RATE / 32, RATE / 8);
    assert_in_range(compacted_under_load(rig, &model, 1) / 5, RATE / 4, RATE * 5 / 4);
    check_all(rig, &model);
}

/* If disk space runs low while compaction is in a long throttling pause, it resumes immediately. */
static void low_space_ends_pause(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    slow_rate(rig, &model, true);
    rig->store->shared.options.compact_rate = 100;
    settle(rig);
    uint64_t before = rig_stat(rig, STAT_compaction_read_bytes);
    settle(rig);
    assert_int_equal(rig_stat(rig, STAT_compaction_read_bytes), before);
    rig->disk.free_bytes = 1u << 20;
    settle(rig);
    assert_true(rig_stat(rig, STAT_compaction_read_bytes) > before);
    check_all(rig, &model);
}

enum { SMALL_RECORDS = 12000, SMALL_LEN = 300 };

/* Fills segments with small records that have not been reclustered. */
static void small_records(struct rig *rig, uint32_t records)
{
    rig_ready(rig);
    rig->store->shared.options.compact_rate = 0;
    for (uint32_t i = 0; i < records; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0, i, SMALL_LEN, false, NULL), 0);
        if (i % 100 == 99)
            rig_run(rig);
    }
}

/* Runs for two seconds with `reads` reads per second. Returns the bytes reclustered in the last
 * second. */
static uint64_t reclustered_under_load(struct rig *rig, uint32_t reads)
{
    uint64_t before = 0;
    for (uint32_t second = 0; second < 2; second++) {
        before = rig->store->compaction.copier.bytes_in;
        for (uint32_t k = 0; k < reads; k++) {
            struct rig_key key = rig_key(1, k);
            assert_int_equal(rig_check(rig, &key, T0, k, SMALL_LEN), 0);
        }
        for (uint32_t i = 0; i < 1000; i++)
            rig_pass(rig, 1);
    }
    return rig->store->compaction.copier.bytes_in - before;
}

/* A light application load slows reclustering down, and without load it runs at its configured
 * rate. */
static void recluster_yields_to_load(void **state)
{
    enum { RATE = 400 << 10 };
    struct rig *rig = *state;
    small_records(rig, SMALL_RECORDS);
    rig->options.recluster_rate = rig->store->shared.options.recluster_rate = RATE;
    enable_compaction(rig);
    uint64_t alone = reclustered_under_load(rig, 0), beside = reclustered_under_load(rig, 300);
    assert_in_range(alone, RATE / 2, RATE * 3 / 2);
    assert_in_range(beside, 1, RATE / 2);
}

/* Reclustering stops within a burst of reads, without waiting for the next sample of the load. */
static void recluster_yields_to_burst(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 0);
    small_records(rig, SMALL_RECORDS);
    rig->options.recluster_rate = rig->store->shared.options.recluster_rate = 400 << 10;
    enable_compaction(rig);
    assert_true(reclustered_under_load(rig, 0) > 0);
    const struct compaction *compaction = &rig->store->compaction;
    for (uint64_t sampled_ns = compaction->pace.clients.sampled_ns;
         compaction->pace.clients.sampled_ns == sampled_ns;)
        rig_pass(rig, 1);
    for (uint32_t i = 0; i < 6000; i++)
        assert_int_equal(rig_check(rig, &key, T0, 0, SMALL_LEN), 0);
    uint64_t before = compaction->copier.bytes_in;
    for (uint32_t i = 0; i < 90; i++)
        rig_pass(rig, 10);
    assert_int_equal(compaction->copier.bytes_in, before);
    assert_true(reclustered_under_load(rig, 0) + reclustered_under_load(rig, 0) > 0);
}

/* With no dead space and little load, full segments are reclustered by partition exactly once. */
static void reclusters_when_idle(void **state)
{
    enum { RECORDS = SMALL_RECORDS, LEN = SMALL_LEN };
    struct rig *rig = *state;
    small_records(rig, SMALL_RECORDS);
    uint64_t waits = rig_stat(rig, STAT_unclustered_bytes);
    assert_true(waits > 1u << 20);
    rig->options.recluster_rate = rig->store->shared.options.recluster_rate = 8u << 20;
    enable_compaction(rig);
    /* Reclustering waits while the load is heavy. */
    for (uint32_t i = 0; i < 2; i++) {
        for (uint32_t k = 0; k < 6000; k++) {
            struct rig_key key = rig_key(1, k);
            assert_int_equal(rig_check(rig, &key, T0, k, LEN), 0);
        }
        rig_pass(rig, 1000);
    }
    assert_int_equal(rig_stat(rig, STAT_unclustered_bytes), waits);
    for (uint32_t i = 0; i < 500; i++)
        rig_pass(rig, 20);
    assert_int_equal(rig_stat(rig, STAT_unclustered_bytes), 0);
    assert_true(rig_stat(rig, STAT_compaction_copied_bytes) >= waits);
    rig_stop(rig);
    rig_kill(rig);
    assert_int_equal(rig_stat(rig, STAT_unclustered_bytes), 0);
    for (uint32_t i = 0; i < 500; i++)
        rig_pass(rig, 20);
    assert_int_equal(rig_stat(rig, STAT_compaction_copied_bytes), 0);
    for (uint32_t i = 0; i < RECORDS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_check(rig, &key, T0, i, LEN), 0);
    }
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

/* Writes a record per second, and returns whether compaction has its buffers afterwards. */
static bool has_buffers_after_writing(struct rig *rig, struct model *model, uint32_t seconds)
{
    for (uint32_t i = 0; i < seconds; i++) {
        put(rig, model, 1, i % KEYS, 100);
        rig_pass(rig, 1000);
    }
    return rig->store->compaction.copier.memory != NULL;
}

/* Checks that compaction keeps its buffers between victims while clients write. */
static void write_between_victims(struct rig *rig, struct model *model)
{
    rig_ready(rig);
    rig->env.memory_max = 192u << 20;
    fill(rig, model, 8);
    store_tune(rig->store, &(struct shard_tuning){.compact_rate = 1u << 30});
    assert_true(has_buffers_after_writing(rig, model, 60));
    uint64_t begun = rig->store->compaction.started_count;
    assert_true(has_buffers_after_writing(rig, model, 5));
    assert_int_equal(rig->store->compaction.started_count, begun);
}

static void buffers_freed_after_writes(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    write_between_victims(rig, &model);
    for (uint32_t i = 0; i < 35; i++)
        rig_pass(rig, 1000);
    assert_null(rig->store->compaction.copier.memory);
}

static void buffers_freed_in_a_shortage(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    write_between_victims(rig, &model);
    size_t bytes = rig->env.memory_max / 100 * 92 - rig->env.memory_bytes;
    void *others = env_allocate(&rig->env, bytes, 0);
    bool kept = has_buffers_after_writing(rig, &model, 2);
    env_release(&rig->env, others, bytes);
    assert_false(kept);
}

/* In a small shard, a tenth of the memory is less than the largest value. The idle buffers must not
 * keep that value out while other clients write. */
static void buffers_freed_for_a_large_value(void **state)
{
    struct rig *rig = *state;
    struct model model = {0};
    write_between_victims(rig, &model);
    rig->env.memory_max = 128u << 20;
    size_t bytes = rig->env.memory_max / 100 * 89 - rig->env.memory_bytes;
    void *others = env_allocate(&rig->env, bytes, 0);
    has_buffers_after_writing(rig, &model, 2);
    uint64_t free_bytes = rig->env.memory_max - rig->env.memory_bytes;
    env_release(&rig->env, others, bytes);
    assert_true(free_bytes > KHO_VALUE_MAX + (1u << 20));
}

/* The next tests allocate memory on behalf of the shard's other components. The cache always leaves
 * an eighth of the memory free, so it is then limited to 12 MiB. */
enum { MANY_RECORDS = 40000 };
struct others {
    void *memory;
    size_t bytes;
};
static struct others warm_cache(struct rig *rig)
{
    struct shard_env *env = &rig->env;
    small_records(rig, MANY_RECORDS);
    env->memory_max = 192u << 20;
    struct others others = {.bytes = (168u << 20) - (12u << 20) - env->memory_bytes};
    others.memory = env_allocate(env, others.bytes, 0);
    assert_non_null(others.memory);
    for (uint32_t i = 0; i < MANY_RECORDS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_check(rig, &key, T0, i, SMALL_LEN), 0);
    }
    assert_true(cache_bytes(rig->store->reader.cache) > 10u << 20);
    return others;
}

/* The cache gives up memory for reclustering, which would otherwise never run on a shard that has
 * served reads for a while. */
static void reclusters_with_warm_cache(void **state)
{
    struct rig *rig = *state;
    bool sorts = false;
    struct others others = warm_cache(rig);
    assert_true(rig_stat(rig, STAT_unclustered_bytes) > 0);
    rig->options.recluster_rate = rig->store->shared.options.recluster_rate = 8u << 20;
    enable_compaction(rig);
    for (uint32_t i = 0; i < 1000; i++) {
        rig_pass(rig, 20);
        sorts |= rig->store->compaction.copier.recluster.memory != NULL;
    }
    env_release(&rig->env, others.memory, others.bytes);
    assert_int_equal(rig_stat(rig, STAT_unclustered_bytes), 0);
    assert_true(sorts);
}

/* The cache gives up memory so that a new key is not refused. */
static void new_keys_with_a_warm_cache(void **state)
{
    struct rig *rig = *state;
    struct others others = warm_cache(rig);
    struct rig_key key = rig_key(1, MANY_RECORDS);
    rig->env.memory_max = rig->env.memory_bytes / 15 * 16 - (1u << 20);
    int status = rig_put(rig, &key, T0, 0, SMALL_LEN, false, NULL);
    env_release(&rig->env, others.memory, others.bytes);
    assert_int_equal(status, 0);
}

/* Compaction terminates for tiny records, even on a nearly full disk, although headers and padding
 * dominate and copying cannot reduce them. */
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
        enable_compaction(rig);
        for (int i = 0; i < 5; i++)
            settle(rig);
        uint64_t compacted = rig_stat(rig, STAT_compaction_read_bytes);
        for (int i = 0; i < 5; i++)
            settle(rig);
        assert_int_equal(rig_stat(rig, STAT_compaction_read_bytes), compacted);
    }
}

/* Unused space in a segment that compaction wrote does not dilute its dead fraction. If it was
 * sealed half full and a sixth of that is dead, the fraction is a sixth and not a twelfth. */
static void sealed_at_half(void **state)
{
    struct rig *rig = *state;
    rig->options.compact_dead_percent = 10;
    small_records(rig, SMALL_RECORDS);
    struct manifest *manifest = &rig->store->shared.manifest;
    for (uint32_t i = 0; i < manifest->segments.count; i++) {
        struct segment *s = manifest_segment(manifest, i);
        if (!s->sealed)
            continue;
        s->copied_bytes = s->stored = s->end * 5 / 6 - s->live_records * 24;
        s->size = 2 * s->end;
    }
    enable_compaction(rig);
    settle(rig);
    assert_true(rig_stat(rig, STAT_compacted_segments) > 0);
}

int main(void)
{
#define COMPACT_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        COMPACT_TEST(throttled),
        COMPACT_TEST(throttled_without_writes),
        COMPACT_TEST(outrun_by_writes),
        COMPACT_TEST(yields_to_load),
        COMPACT_TEST(low_space_ends_pause),
        COMPACT_TEST(reclusters_when_idle),
        COMPACT_TEST(recluster_yields_to_load),
        COMPACT_TEST(recluster_yields_to_burst),
        COMPACT_TEST(reclusters_with_warm_cache),
        COMPACT_TEST(new_keys_with_a_warm_cache),
        COMPACT_TEST(buffers_freed_after_writes),
        COMPACT_TEST(buffers_freed_in_a_shortage),
        COMPACT_TEST(buffers_freed_for_a_large_value),
        COMPACT_TEST(smallest_records),
        COMPACT_TEST(sealed_at_half),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
