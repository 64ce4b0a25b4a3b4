/* forged_test.c: tests recovery from data that kho never wrote. It covers headers with correct
 * checksums but a wrong location, length, order or partition, footers that never reached the disk,
 * and more damage than can be logged individually. Recovery must not misinterpret anything or lose
 * unaffected records. */
#include "tests/lib/node/forged.h"

enum { LEN = 100, MANY = 60 };

static void put(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    while (rig_put(rig, &key, T0 + 1, number + 1, len, false, NULL) == -EAGAIN)
        rig_run(rig);
    rig_run(rig);
}

static int check(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    return rig_check(rig, &key, T0 + 1, number + 1, len);
}

static void expect_present(struct rig *rig, uint32_t from, uint32_t to)
{
    for (uint32_t i = from; i < to; i++)
        assert_int_equal(check(rig, i, LEN), 0);
}

static void reset_rig(struct rig *rig)
{
    rig_fini(rig);
    rig_init(rig);
}

/* Simulates a power failure without restarting the store. */
static void power_off(struct rig *rig)
{
    store_destroy(rig->store);
    rig->store = NULL;
    memory_disk_crash(&rig->disk);
}

/* --- Commits ---------------------------------------------------------------------------------- */

/* A last commit with a correct checksum is rejected if its length is unaligned or exceeds the
 * segment, or if its sequence number or predecessor is wrong. It is not torn, so the shard becomes
 * suspect. Earlier records survive and the log continues. */
static void no_commit(void **state)
{
    struct rig *rig = *state;
    for (uint32_t which = 0; which < 5; which++) {
        uint64_t offsets[16];
        struct commit_header headers[16];
        reset_rig(rig);
        rig_ready(rig);
        for (uint32_t i = 0; i < 5; i++)
            put(rig, i, LEN);
        power_off(rig);
        struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
        assert_int_equal(commits_find(file, offsets, headers, 16), 5);
        struct commit_header *last = &headers[4];
        if (which == 0)
            last->length += SECTOR;
        else if (which == 1)
            last->length = 4u << 20;
        else if (which == 2)
            last->sequence = headers[2].sequence;
        else if (which == 3)
            last->predecessor.bytes[3] ^= 1;
        if (which == 2)
            last->durable = 0;
        commit_reseal(file, offsets[4], last);
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        /* Case 4 is the control, in which the header is unchanged. */
        assert_int_equal(store_suspect(rig->store), which < 4);
        assert_int_equal(check(rig, 4, LEN), which < 4 ? KHO_ENOTFOUND : 0);
        for (uint32_t pass = 0; pass < 2; pass++) {
            expect_present(rig, 0, 4);
            expect_present(rig, 100, 100 + pass * 5);
            for (uint32_t i = 0; i < 5; i++)
                put(rig, 100 + pass * 5 + i, LEN);
            rig_crash(rig);
            assert_int_equal(store_markers(rig->store, NULL, 0), which < 4);
        }
    }
}

/* If the first of three large commits in flight never reached the disk, all three are dropped, even
 * while readahead is still in flight (R3). */
static void cut_while_reading(void **state)
{
    struct rig *rig = *state;
    rig->options.segment_bytes = 8u << 20;
    rig_ready(rig);
    put(rig, 0, LEN);
    rig->hold_commits = true;
    for (uint32_t i = 1; i < 4; i++)
        put(rig, i, 900000);
    assert_int_equal(rig->held_count, 3);
    for (uint32_t i = 1; i < 3; i++)
        memory_disk_tear(&rig->disk, rig->held[i], UINT64_MAX);
    rig->hold_commits = false;
    for (uint32_t pass = 0; pass < 2; pass++) {
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), 0);
        assert_int_equal(check(rig, 0, LEN), 0);
        for (uint32_t i = 1; i < 4; i++)
            assert_int_equal(check(rig, i, 900000), KHO_ENOTFOUND);
        expect_present(rig, 100, 100 + pass);
        put(rig, 100 + pass, LEN);
    }
}

/* --- Footers ---------------------------------------------------------------------------------- */

/* Changes the footer field that `which` selects, and recomputes the checksums. */
static void footer_forge(struct inode *file, const struct footer_header *header, uint32_t which)
{
    uint8_t *bytes = file->data + header->offset;
    size_t last_run =
        (size_t)header->footers * FOOTER_REF + (size_t)(header->runs - 1) * FOOTER_RUN;
    switch (which) {
    case 0: /* Wrong segment. */
        kho_store64(bytes + 8, header->segment + 1);
        break;
    case 1: /* Wrong offset. */
        kho_store64(bytes + FORGE_OFFSET, header->offset + 4096);
        break;
    case 2: /* Unaligned length. */
        kho_store32(bytes + FORGE_LENGTH, header->length + SECTOR);
        break;
    case 3: /* The length is one page too large. */
        kho_store32(bytes + FORGE_LENGTH, header->length + 4096);
        break;
    case 4: /* The length extends past the end of the segment. */
        kho_store32(bytes + FORGE_LENGTH, (uint32_t)(file->size - header->offset) + 4096);
        break;
    case 5: /* The covered range starts too early. */
        kho_store64(bytes + FORGE_FROM, header->from - 4096);
        break;
    case 6: /* A partition that is not in the map. */
        kho_store16(bytes + FOOTER_HEADER + last_run + 4, 1000);
        break;
    case 7: /* Wrong preceding commit. */
        bytes[FORGE_PREDECESSOR] ^= 1;
        break;
    default: /* Unchanged. */
        break;
    }
    footer_reseal(file, header->offset);
}
enum { FOOTER_FORGERIES = 9 };

/* Writes records until a third segment exists, with a footer every 10 entries, and then cuts the
 * power. The last segment is unsealed. If `marked` is set, the log ends with an empty commit.
 * Returns the number of records. */
static uint32_t write_with_footers(struct rig *rig, bool marked)
{
    uint32_t count = 0;
    rig->options.segment_bytes = 1u << 20;
    rig->options.footer_entries = 10;
    rig_ready(rig);
    for (; memory_disk_file(&rig->disk, FILE_SEGMENT, 3) == NULL; count++)
        put(rig, count, LEN);
    for (uint32_t i = 0; i < 25; i++)
        put(rig, count++, LEN);
    if (marked)
        rig_pass(rig, 60);
    power_off(rig);
    return count;
}

/* A forged footer with correct checksums is ignored, and its records are recovered from the blocks.
 * This holds for the first, a middle and the last footer of a segment. If the forgery can conceal a
 * commit, it is reported as damage. */
static void no_footer(void **state)
{
    static struct footer_header headers[128];
    struct rig *rig = *state;
    uint32_t tried = 0, hidden = 0;
    for (uint32_t which = 0; which < FOOTER_FORGERIES; which++)
        for (uint64_t id = 1; id <= 2; id++)
            for (uint32_t at = 0; at < 3; at++) {
                reset_rig(rig);
                uint32_t records = write_with_footers(rig, which % 2 == 0);
                struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, id);
                uint32_t count = footers_find(file, headers, KHO_COUNT_OF(headers));
                assert_true(count >= 2);
                uint32_t victim = at == 0 ? 0 : at == 1 ? count / 2 : count - 1;
                footer_forge(file, &headers[victim], which);
                rig_start(rig);
                assert_int_equal(store_phase(rig->store), STORE_READY);
                /* A footer that is one page too long conceals the next commit, and one with a wrong
                 * predecessor breaks the chain to it. */
                bool lies = (which == 3 || which == 7) && id == 2;
                for (uint32_t pass = 0; pass < 2; pass++) {
                    bool reported = store_unknown_marker(rig->store, 0) != 0;
                    if (reported && !lies)
                        fail_msg("forgery %u, segment %llu, footer %u of %u: %s", which,
                                 (unsigned long long)id, victim, count, rig->last_event);
                    for (uint32_t i = 0; i < records + pass; i++)
                        if (check(rig, i, LEN) != (reported ? KHO_EUNKNOWN : 0))
                            fail_msg("forgery %u, segment %llu, footer %u of %u: record %u: %d",
                                     which, (unsigned long long)id, victim, count, i,
                                     check(rig, i, LEN));
                    hidden += reported && pass == 0;
                    put(rig, records + pass, LEN);
                    rig_crash(rig);
                }
                tried++;
            }
    print_message("%u forged footers tried, %u reported as damage\n", tried, hidden);
    assert_true(tried > 40 && hidden > 0);
}

/* Footers that never reached the disk lose no record, even at an epoch change, and later writes get
 * their own footers. If the checkpoint says that they were written, the shard is suspect. */
static void footers_never_came(void **state)
{
    static struct footer_header headers[128];
    struct rig *rig = *state;
    for (uint32_t which = 0; which < 4; which++) {
        reset_rig(rig);
        rig->options.footer_entries = 10;
        if (which > 0)
            rig->options.segment_bytes = 1u << 20;
        rig_ready(rig);
        uint32_t records = 0;
        for (; records < 14; records++)
            put(rig, records, LEN);
        rig_map_build(rig, 2, 0, 1);
        assert_int_equal(rig_map_set(rig), 0);
        for (; records < 18; records++)
            put(rig, records, LEN);
        while (which > 0 && memory_disk_file(&rig->disk, FILE_SEGMENT, 3) == NULL)
            put(rig, records++, LEN);
        power_off(rig);
        struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
        uint32_t count = footers_find(file, headers, KHO_COUNT_OF(headers));
        assert_int_equal(which == 0 ? count : 2, 2);
        /* Zero all footers, only the last one of a sealed segment, or all but the last. */
        uint32_t from = which == 2 ? count - 1 : 0, to = which == 3 ? count - 1 : count;
        for (uint32_t i = from; i < to; i++)
            memory_disk_fill(file, headers[i].offset, headers[i].length, 0);
        for (uint32_t pass = 0; pass < 3; pass++) {
            rig_start(rig);
            assert_int_equal(store_phase(rig->store), STORE_READY);
            assert_int_equal(store_markers(rig->store, NULL, 0), which > 0);
            assert_int_equal(store_suspect(rig->store), which > 0);
            expect_present(rig, 0, records);
            for (uint32_t i = 0; i < 12; i++)
                put(rig, records++, LEN);
            power_off(rig);
        }
        rig_start(rig);
        expect_present(rig, 0, records);
    }
}

/* Returns true if `op` writes a footer. */
static bool is_footer(const struct op *op)
{
    return op->purpose == PURPOSE_FOOTER;
}

/* A torn last footer makes the shard suspect if nothing proves that the log continued in the next
 * segment (R3). This is the crash of store_crash_test.c, except that the next segment's file is
 * missing or its first commit names another predecessor. The remaining records are correct. */
static void no_proof_of_continuation(void **state)
{
    struct rig *rig = *state;
    for (uint32_t which = 0; which < 3; which++) {
        uint32_t count = 0, in_first = 0;
        reset_rig(rig);
        rig->options.segment_bytes = 1u << 20;
        rig_ready(rig);
        rig->holds = is_footer;
        for (; rig->held_count == 0; count++)
            put(rig, count, 30000);
        in_first = count - 1;
        rig->holds = NULL;
        memory_disk_tear(&rig->disk, rig->held[0], 0xFFFFFFFFFFFFFFFE);
        power_off(rig);
        rig->held_count = 0;
        struct inode *next = memory_disk_file(&rig->disk, FILE_SEGMENT, 2);
        uint64_t offsets[4];
        struct commit_header headers[4];
        assert_int_equal(commits_find(next, offsets, headers, 4), 1);
        if (which == 0) {
            memory_disk_remove(&rig->disk, next);
        } else if (which == 1) {
            headers[0].predecessor.bytes[0] ^= 1;
            headers[0].durable = 0;
            commit_reseal(next, offsets[0], &headers[0]);
        }
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_suspect(rig->store), which < 2);
        /* The records of the missing file are unknown from the first startup on. */
        if (which == 0)
            assert_int_equal(check(rig, in_first, 30000), KHO_EUNKNOWN);
        put(rig, 1000, LEN);
        rig_crash(rig);
        assert_int_equal(store_suspect(rig->store), which < 2);
        rig_map_build(rig, 2, 0, 1);
        assert_int_equal(rig_map_set(rig), 0);
        if (which < 2)
            assert_int_equal(rig_clear_markers(rig), 0);
        for (uint32_t i = 0; i < in_first; i++)
            assert_int_equal(check(rig, i, 30000), 0);
        assert_int_equal(check(rig, in_first, 30000), which < 2 ? KHO_ENOTFOUND : 0);
        assert_int_equal(check(rig, 1000, LEN), 0);
    }
}

/* --- Extensive damage ------------------------------------------------------------------------- */

/* If there are too many corrupt blocks to log individually, one damage marker covers all of them,
 * the other records survive, and the next startup finds nothing new. */
static void much_damage(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < MANY; i++)
        put(rig, i, LEN);
    rig_pass(rig, 60);
    power_off(rig);
    struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    for (uint32_t i = 1; i < MANY; i += 2)
        memory_disk_flip(file, 4096 + i * 4096 + COMMIT_HEADER + BLOCK_HEADER + 20, 1);
    for (uint32_t pass = 0; pass < 2; pass++) {
        uint64_t stats[STAT_COUNT] = {0};
        rig_start(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
        assert_int_equal(store_markers(rig->store, NULL, 0), 1);
        store_stats(rig->store, stats);
        assert_int_equal(stats[STAT_damaged_blocks], MANY / 2);
        if (pass == 0)
            assert_non_null(strstr(rig->last_event, "30 damaged ranges were found"));
        assert_int_equal(check(rig, 1, LEN), KHO_EUNKNOWN);
        power_off(rig);
    }
    rig_start(rig);
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    assert_int_equal(rig_clear_markers(rig), 0);
    for (uint32_t i = 0; i < MANY; i++)
        assert_int_equal(check(rig, i, LEN), i % 2 == 1 ? KHO_ENOTFOUND : 0);
}

/* --- Cleanup ---------------------------------------------------------------------------------- */

/* It is safe to finalise a module that was never initialised, as a startup without memory does. */
static void never_initialised(void **state)
{
    struct replay replay = {0};
    struct footer_load footer_load = {0};
    struct index_load index_load = {0};
    struct readahead readahead = {0};
    struct entry_sort entry_sort = {0};
    struct prealloc prealloc = {0};
    struct log log = {0};
    struct recovery recovery = {0};
    (void)state;
    replay_fini(&replay);
    footer_load_fini(&footer_load);
    index_load_fini(&index_load);
    readahead_fini(&readahead);
    entry_sort_fini(&entry_sort);
    prealloc_fini(&prealloc);
    log_fini(&log);
    recovery_fini(&recovery);
    assert_null(replay.shared);
}

int main(void)
{
#define FORGED_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        FORGED_TEST(no_commit),
        FORGED_TEST(cut_while_reading),
        FORGED_TEST(no_footer),
        FORGED_TEST(footers_never_came),
        FORGED_TEST(no_proof_of_continuation),
        FORGED_TEST(much_damage),
        cmocka_unit_test(never_initialised),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
