/* scrub_test.c: tests that the scrub finds corruption anywhere in the log before a client reads it,
 * and that compaction then replaces the segment. */
#include "node/store/format/location.h"
#include "node/store/store_internal.h"
#include "tests/lib/node/store_rig.h"
#include "tests/lib/unit.h"

static const uint64_t T0 = 1700000000000ull << KHO_COUNTER_TIME_BITS;

enum { KEYS = 400, LEN = 9000, PASS_MS = 100000 };

static int setup(void **state)
{
    struct rig *rig = malloc(sizeof *rig);
    assert_non_null(rig);
    rig_init(rig);
    rig->options.segment_bytes = 1u << 20;
    rig->options.compact_dead_percent = 90;
    rig->options.scrub_ms = PASS_MS;
    rig_ready(rig);
    for (uint32_t i = 0; i < KEYS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0 + 1, i, LEN, false, NULL), 0);
        if (i % 20 == 19)
            rig_run(rig);
    }
    rig_run(rig);
    rig_pass(rig, 100);
    *state = rig;
    return 0;
}

static int teardown(void **state)
{
    rig_fini(*state);
    free(*state);
    return 0;
}

/* Advances time by one and a half scrub passes. */
static void pass(struct rig *rig)
{
    for (uint32_t i = 0; i < 150; i++)
        rig_pass(rig, PASS_MS / 100);
}

static uint32_t readable(struct rig *rig)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < KEYS; i++) {
        struct rig_key key = rig_key(1, i);
        count += rig_check(rig, &key, T0 + 1, i, LEN) == 0;
    }
    return count;
}

static uint64_t offset_of(struct rig *rig, uint32_t number, uint32_t *ret_slot)
{
    struct rig_key key = rig_key(1, number);
    struct index_entry entry;
    assert_true(
        index_get(rig->store->shared.index, 1, key.partition, key_fingerprint(key.hash), &entry));
    *ret_slot = location_slot(entry.location);
    return location_offset(entry.location);
}

static struct inode *file_in(struct rig *rig, uint32_t slot)
{
    uint64_t id = manifest_segment(&rig->store->shared.manifest, slot)->id;
    return memory_disk_file(&rig->disk, FILE_SEGMENT, id);
}

/* One pass reads all sealed data at an even rate and changes nothing. The scrub age reflects the
 * pass, also after a restart. */
static void reads_all(void **state)
{
    struct rig *rig = *state;
    uint64_t sealed = rig_stat(rig, STAT_sealed_bytes);
    assert_true(sealed >= 2u << 20);
    for (uint32_t i = 0; i < 49; i++)
        rig_pass(rig, PASS_MS / 100);
    assert_int_equal(rig_stat(rig, STAT_scrubbed_bytes), 0);
    pass(rig);
    uint64_t bytes = rig_stat(rig, STAT_scrubbed_bytes);
    assert_in_range(bytes, sealed - (sealed >> 2), 2 * sealed);
    assert_in_range(rig_stat(rig, STAT_scrub_age), 0, PASS_MS / 1000);
    assert_int_equal(rig_stat(rig, STAT_damaged_blocks), 0);
    rig_stop(rig);
    rig_kill(rig);
    rig_pass(rig, 10);
    assert_in_range(rig_stat(rig, STAT_scrub_age), 0, PASS_MS / 1000);
    assert_int_equal(readable(rig), KEYS);
}

/* A corrupt block body immediately makes its values unknown and affects only their partitions (R2).
 * If compaction is enabled, the segment is reclaimed. */
static void body(void **state)
{
    struct rig *rig = *state;
    struct wire_marker marker;
    struct rig_key key = rig_key(1, 3);
    uint32_t slot;
    uint64_t offset = offset_of(rig, 3, &slot);
    memory_disk_flip(file_in(rig, slot), offset + BLOCK_HEADER + 7, 16);
    pass(rig);
    assert_int_equal(store_markers(rig->store, &marker, 1), 1);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_VALUE_UNKNOWN);
    uint64_t unknown = rig_stat(rig, STAT_damaged_values);
    assert_in_range(unknown, 1, 4);
    assert_in_range(marker.partitions, 1, unknown);
    assert_int_equal(readable(rig), KEYS - unknown);
    assert_int_equal(rig_stat(rig, STAT_damaged_blocks), 1);
    assert_non_null(strstr(rig->last_event, "--compact-rate 0"));
    rig->store->shared.options.compact_rate = 1u << 30;
    for (uint32_t i = 0; i < 100; i++)
        rig_pass(rig, 50);
    assert_int_equal(rig_stat(rig, STAT_compacted_segments), 1);
    assert_int_equal(rig_stat(rig, STAT_damaged_blocks), 0);
    assert_int_equal(readable(rig), KEYS - unknown);
    assert_int_equal(store_markers(rig->store, &marker, 1), 1);
}

/* A corrupt commit header sets no damage marker if the segment is recompacted before the next
 * startup. */
static void corrupt_commit_header(void **state)
{
    struct rig *rig = *state;
    rig->store->shared.options.compact_rate = 1u << 30;
    struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    memory_disk_flip(file, 4096 + 40, 1);
    pass(rig);
    assert_int_equal(rig_stat(rig, STAT_compacted_segments), 1);
    assert_null(memory_disk_file(&rig->disk, FILE_SEGMENT, 1));
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    assert_int_equal(readable(rig), KEYS);
    rig_crash(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    assert_int_equal(readable(rig), KEYS);
}

/* The active segment is scrubbed too. If it is corrupt, the next commit starts a new segment, so
 * that compaction can replace the damaged one. */
static void unsealed(void **state)
{
    struct rig *rig = *state;
    struct wire_marker marker;
    struct rig_key key = rig_key(1, KEYS - 1);
    uint32_t slot;
    uint64_t offset = offset_of(rig, KEYS - 1, &slot);
    assert_false(manifest_segment(&rig->store->shared.manifest, slot)->sealed);
    memory_disk_flip(file_in(rig, slot), offset + BLOCK_HEADER + 7, 16);
    pass(rig);
    assert_int_equal(store_markers(rig->store, &marker, 1), 1);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_VALUE_UNKNOWN);
    rig->store->shared.options.compact_rate = 1u << 30;
    assert_int_equal(rig_put(rig, &key, T0 + 2, KEYS - 1, LEN, false, NULL), 0);
    rig_run(rig);
    assert_true(manifest_segment(&rig->store->shared.manifest, slot)->sealed);
    for (uint32_t i = 0; i < 100; i++)
        rig_pass(rig, 50);
    assert_int_equal(rig_stat(rig, STAT_compacted_segments), 1);
    assert_int_equal(rig_check(rig, &key, T0 + 2, KEYS - 1, LEN), 0);
}

/* A block whose header is corrupt gets a damage marker, also in the active segment of a shard that
 * receives no more writes. */
static void unsealed_header(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, KEYS - 1);
    uint32_t slot;
    uint64_t offset = offset_of(rig, KEYS - 1, &slot);
    assert_false(manifest_segment(&rig->store->shared.manifest, slot)->sealed);
    rig->store->shared.options.compact_rate = 1u << 30;
    rig->store->shared.options.recluster_rate = 0;
    memory_disk_flip(file_in(rig, slot), offset + 8, 16);
    pass(rig);
    pass(rig);
    assert_int_equal(store_markers(rig->store, NULL, 0), 1);
    assert_int_equal(rig_probe(rig, &key, NULL), WIRE_VALUE_UNKNOWN);
}

/* A scrub timestamp from a clock that was years ahead does not postpone the next scrub for
 * years. */
static void clock_goes_back(void **state)
{
    struct rig *rig = *state;
    const uint64_t years = UINT64_C(10) * 365 * 24 * 3600 * 1000;
    rig->now.wall_ms += years;
    pass(rig);
    uint64_t bytes = rig_stat(rig, STAT_scrubbed_bytes);
    assert_true(bytes > 0);
    rig->now.wall_ms -= years;
    pass(rig);
    assert_in_range(rig_stat(rig, STAT_scrubbed_bytes), bytes + bytes / 2, 4 * bytes);
    assert_in_range(rig_stat(rig, STAT_scrub_age), 0, PASS_MS / 1000);
}

/* Overdue segments are checked at once, even if the scrub was in a long pause. */
static void overdue(void **state)
{
    struct rig *rig = *state;
    const uint64_t year = UINT64_C(365) * 24 * 3600 * 1000;
    store_tune(rig->store, &(struct shard_tuning){.scrub_ms = year / 12});
    rig->now.wall_ms -= year;
    for (uint32_t i = 0; i < 30; i++)
        rig_pass(rig, 100);
    assert_in_range(rig_stat(rig, STAT_scrubbed_bytes), 1, 1u << 20);
    rig->now.wall_ms += 2 * year;
    for (uint32_t i = 0; i < 30; i++)
        rig_pass(rig, 100);
    assert_in_range(rig_stat(rig, STAT_scrub_age), 0, 3);
}

/* Every segment is checked within the period, even if that takes longer than a node stays up. */
static void frequent_restarts(void **state)
{
    struct rig *rig = *state;
    for (uint32_t start = 0; start < 60; start++) {
        for (uint32_t i = 0; i < 50; i++)
            rig_pass(rig, PASS_MS / 1000);
        assert_in_range(rig_stat(rig, STAT_scrub_age), 0, PASS_MS / 1000 + 5);
        rig_crash(rig);
    }
}

static bool first_commit(const struct op *op)
{
    return op->kind == OP_WRITE && (op->flags & OP_WRITE_DURABLE) != 0 && op->offset == 4096;
}

/* The remains of a failed write are not reported as corruption. This holds even if the first commit
 * of a segment failed and the footer after it was written. */
static void failed_write(void **state)
{
    struct rig *rig = *state;
    rig_stop(rig);
    rig->options.footer_entries = 1;
    rig_kill(rig);
    rig->holds = first_commit;
    for (uint32_t i = 0; rig->held_count == 0; i++) {
        struct rig_key key = rig_key(1, 1000 + i);
        assert_int_equal(rig_put(rig, &key, T0 + 1, i, LEN, false, NULL), 0);
        rig_run(rig);
        assert_true(i < 200);
    }
    rig->holds = NULL;
    rig->disk.fail_kind = OP_WRITE;
    rig->disk.fail_count = 1;
    rig->disk.fail_error = 0; /* A short write of half the bytes. */
    rig_release(rig);
    rig_run(rig);
    assert_int_equal(rig_stat(rig, STAT_readonly), 1);
    uint64_t bytes = rig_stat(rig, STAT_scrubbed_bytes);
    pass(rig);
    assert_true(rig_stat(rig, STAT_scrubbed_bytes) > bytes);
    assert_int_equal(rig_stat(rig, STAT_damaged_blocks), 0);
    assert_int_equal(readable(rig), KEYS);
}

/* A transient read error is not treated as corruption. */
static void transient_failure(void **state)
{
    struct rig *rig = *state;
    rig->disk.fail_kind = OP_READ;
    rig->disk.fail_count = 3;
    rig->disk.fail_error = -12; /* ENOMEM */
    pass(rig);
    assert_int_equal(rig->disk.fail_count, 0);
    assert_true(rig_stat(rig, STAT_scrubbed_bytes) > 0);
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
    assert_int_equal(readable(rig), KEYS);
}

/* A running store can disable the scrub and enable it again. */
static void period_changes(void **state)
{
    struct rig *rig = *state;
    uint64_t bytes = rig->store->scrub.bytes;
    store_tune(rig->store, &(struct shard_tuning){.scrub_ms = 0});
    pass(rig);
    assert_int_equal(rig->store->scrub.bytes, bytes);
    store_tune(rig->store, &(struct shard_tuning){.scrub_ms = PASS_MS});
    pass(rig);
    pass(rig);
    assert_true(rig->store->scrub.bytes >= bytes + (uint64_t)KEYS * LEN);
}

static uint64_t g_read_bytes;

static bool count_read(const struct op *op)
{
    g_read_bytes += op->kind == OP_READ ? op->len : 0;
    return false;
}

/* The disk reads each byte once per pass, both at a low rate and in longer bursts. */
static void reads_each_byte_once(void **state)
{
    struct rig *rig = *state;
    struct scrub *scrub = &rig->store->scrub;
    rig->holds = count_read;
    for (uint64_t period_ms = PASS_MS; period_ms >= PASS_MS / 100; period_ms /= 100) {
        uint64_t before = scrub->bytes;
        g_read_bytes = 0;
        scrub_set_period(scrub, period_ms);
        for (uint32_t i = 0; i < 400; i++)
            rig_pass(rig, period_ms / 100);
        assert_true(scrub->bytes - before >= KEYS * LEN);
        assert_in_range(g_read_bytes, scrub->bytes - before, (scrub->bytes - before) * 21 / 20);
    }
}

int main(void)
{
#define SCRUB_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        SCRUB_TEST(reads_all),
        SCRUB_TEST(reads_each_byte_once),
        SCRUB_TEST(period_changes),
        SCRUB_TEST(body),
        SCRUB_TEST(corrupt_commit_header),
        SCRUB_TEST(unsealed),
        SCRUB_TEST(clock_goes_back),
        SCRUB_TEST(failed_write),
        SCRUB_TEST(transient_failure),
        SCRUB_TEST(unsealed_header),
        SCRUB_TEST(overdue),
        SCRUB_TEST(frequent_restarts),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
