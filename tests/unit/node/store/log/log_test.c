/* log_test.c: tests how records are grouped into commits. Commits have a bounded size, never span
 * segments, and always have the capacity that the log promised. */
#include "node/store/format/footer.h"
#include "node/store/format/location.h"
#include "node/store/log/log_space.h"
#include "node/store/store_internal.h"
#include "tests/lib/node/store_fixture.h"

#include <errno.h>

static int put(struct rig *rig, uint32_t number, uint32_t len, uint64_t *ret_sequence)
{
    struct rig_key key = rig_key(1, number);
    return rig_put(rig, &key, T0 + 1, number + 1, len, false, ret_sequence);
}

/* The writes of one step form one commit. While the maximum number of commits is in flight, the
 * writes of later steps accumulate in the next commit. */
static void group_commit(void **state)
{
    struct rig *rig = *state;
    uint64_t sequence[20];
    rig_ready(rig);
    uint64_t before = store_durable(rig->store);
    for (uint32_t i = 0; i < 10; i++)
        assert_int_equal(put(rig, i, 100, &sequence[i]), 0);
    for (uint32_t i = 0; i < 10; i++)
        assert_int_equal(sequence[i], before + 1);
    assert_int_equal(store_sequence_accepted(rig->store), before + 1);
    rig_run(rig);
    assert_int_equal(store_durable(rig->store), before + 1);
    rig->hold_commits = true;
    for (uint32_t i = 0; i < 20; i++) {
        assert_int_equal(put(rig, 100 + i, 100, &sequence[i]), 0);
        rig_run(rig);
    }
    assert_int_equal(rig->held_count, 4);
    for (uint32_t i = 0; i < 20; i++)
        assert_int_equal(sequence[i], before + 2 + (i < 4 ? i : 4));
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    assert_int_equal(store_durable(rig->store), before + 6);
    assert_int_equal(rig_stat(rig, STAT_commits), before + 6);
}

/* Small records are compressed together, so the log is smaller than the data written. */
static void packed(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    uint64_t before = rig_stat(rig, STAT_commit_bytes), bytes = 0;
    for (uint32_t i = 0; i < 1000; i++) {
        assert_int_equal(put(rig, i, 300, NULL), 0);
        bytes += KHO_RECORD_HEADER + KHO_LINEAGE_SIZE + 20 + 300;
    }
    rig_run(rig);
    assert_true(rig_stat(rig, STAT_commit_bytes) - before < bytes * 8 / 10);
}

/* While no commit completes, the capacity check predicts which writes are accepted, and all of them
 * are eventually stored. */
static void capacity_is_honoured(void **state)
{
    struct rig *rig = *state;
    uint32_t taken = 0;
    rig->options.segment_bytes = 32u << 20;
    rig_ready(rig);
    rig->hold_commits = true;
    while (store_has_capacity(rig->store, 5100, 1)) {
        assert_int_equal(put(rig, taken, 5000, NULL), 0);
        if (++taken % 50 == 0)
            rig_run(rig);
        assert_true(taken < 20000);
    }
    assert_true(taken > 500);
    assert_false(store_has_capacity(rig->store, 100000, 20));
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    assert_true(store_has_capacity(rig->store, 100000, 20));
    for (uint32_t i = 0; i < taken; i += 17) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_check(rig, &key, T0 + 1, i + 1, 5000), 0);
    }
}

/* Converts the records of a commit to footer entries. Returns their number. */
static uint32_t commit_list(const uint8_t *commit, const struct commit_header *header,
                            const struct identity *identity, struct footer_entry *to)
{
    uint32_t offset = COMMIT_HEADER, count = 0;
    struct block_header block;
    while (commit_next_block(commit, header, identity, &offset, &block) == 1) {
        const uint8_t *body = commit + (block.offset - header->offset) + BLOCK_HEADER;
        uint8_t *raw = malloc(block.raw_len);
        uint32_t at = 0;
        struct record r;
        assert_non_null(raw);
        assert_int_equal(block_unpack(NULL, &block, body, raw), 0);
        while (block_next(raw, block.raw_len, &at, &r) == 1) {
            struct rig_key key = {.collection = r.collection, .key_len = r.key_len};
            memcpy(key.key, r.key, r.key_len);
            rig_key_locate(&key);
            to[count++] =
                (struct footer_entry){.collection = r.collection,
                                      .partition = key.partition,
                                      .fingerprint = key_fingerprint(key.hash),
                                      .version = r.version,
                                      .value_bytes = r.raw_len,
                                      .location = (uint32_t)location_encode(
                                          0, block.offset, BLOCK_HEADER + block.stored_len),
                                      .tombstone = record_is_tombstone(&r)};
        }
        free(raw);
    }
    assert_int_equal(count, header->records);
    return count;
}

static int entry_order(const struct footer_entry *a, const struct footer_entry *b)
{
    if (a->partition != b->partition)
        return a->partition < b->partition ? -1 : 1;
    if (a->collection != b->collection)
        return a->collection < b->collection ? -1 : 1;
    return key_fingerprint_compare(a->fingerprint, b->fingerprint);
}

/* Asserts that the footer has exactly the entries in `listed`, with equal keys in log order. */
static void footer_same(uint8_t *bytes, const struct footer_header *header,
                        const struct identity *identity, struct footer_entry *listed,
                        uint32_t count)
{
    struct footer footer;
    struct footer_cursor cursor;
    struct footer_entry e;
    uint32_t at = 0;
    for (uint32_t i = 1; i < count; i++) {
        struct footer_entry moved = listed[i];
        uint32_t to = i;
        for (; to > 0 && entry_order(&listed[to - 1], &moved) > 0; to--)
            listed[to] = listed[to - 1];
        listed[to] = moved;
    }
    assert_int_equal(footer_open(bytes, header, identity, &footer), 0);
    assert_int_equal(header->entries, count);
    footer_begin(&cursor, &footer);
    while (footer_next_run(&cursor))
        for (; cursor.left > 0; at++) {
            footer_next_entry(&cursor, &e);
            assert_int_equal(entry_order(&e, &listed[at]), 0);
            assert_int_equal(version_compare(e.version, listed[at].version), 0);
            assert_int_equal(e.value_bytes, listed[at].value_bytes);
            assert_int_equal(e.location, listed[at].location);
            assert_int_equal(e.tombstone, listed[at].tombstone);
        }
    assert_int_equal(at, count);
}

/* Checks the commits and footers of a segment file in disk order. Returns the number of commits,
 * and sets *ret_open to the number of records that no footer covers. */
static uint32_t block_iter(struct rig *rig, uint64_t id, uint64_t *sequence,
                           struct kho_id *predecessor, uint32_t *ret_footers, uint32_t *ret_open)
{
    static struct footer_entry listed[FOOTER_ENTRIES_MAX];
    const struct inode *f = memory_disk_file(&rig->disk, FILE_SEGMENT, id);
    struct identity identity = {.incarnation = rig->options.incarnation, .cluster = {{9, 9, 9, 9}}};
    struct commit_header header;
    struct kho_id checksum;
    struct footer_header footer;
    uint64_t at = segment_start(4096), from = at, first = *sequence + 1;
    uint32_t commits = 0, count = 0;
    *ret_footers = 0;
    for (;;) {
        struct commit_check check;
        if (footer_header_decode(f->stable + at, &identity, &footer) == 0) {
            assert_int_equal(footer.from, from);
            assert_int_equal(footer.first, first);
            assert_int_equal(footer.last, *sequence);
            assert_int_equal(footer.epoch, 1);
            assert_int_equal(footer.footers, *ret_footers);
            assert_memory_equal(&footer.predecessor, predecessor, 16);
            footer_same(f->stable + at, &footer, &identity, listed, count);
            count = 0;
            from = at += footer.length;
            assert_int_equal(at % SEGMENT_PAGE, 0);
            first = *sequence + 1;
            ++*ret_footers;
        }
        if (commit_header_decode(f->stable + at, &identity, &header, &checksum) != 0)
            break;
        count += commit_list(f->stable + at, &header, &identity, listed + count);
        assert_int_equal(header.sequence, ++*sequence);
        assert_memory_equal(&header.predecessor, predecessor, 16);
        assert_true(header.durable < header.sequence);
        assert_int_equal(header.offset, at);
        assert_int_equal(header.epoch, 1);
        assert_true(header.length <= 3u << 20);
        commit_check(f->stable + at, &header, &identity, &check);
        assert_true(check.intact);
        *predecessor = checksum;
        at += header.length;
        if (header.length >= LARGE_COMMIT_BYTES + SEGMENT_PAGE)
            assert_int_equal(at % SEGMENT_PAGE, 0);
        commits++;
    }
    *ret_open = count;
    assert_true(all_zero(f->stable + at, f->size - at));
    return commits;
}

/* Asserts that the commits form one chain through all segments, that none spans two segments, and
 * that footers describe all commits except at the end of the log. */
static void chain_under(struct rig *rig, uint32_t alignment)
{
    struct kho_id predecessor = {{0}};
    uint64_t sequence = 0;
    uint32_t commits = 0, footers, open;
    rig->options.footer_entries = 20;
    rig->options.alignment = alignment;
    rig_ready(rig);
    for (uint32_t i = 0; i < 400; i++) {
        uint32_t len = i % 50 == 0    ? 1500000
                       : i % 3 == 0   ? 20000
                       : i % 11 == 10 ? RIG_TOMBSTONE
                                      : 200;
        /* Use two collections, and write the same key every fourth time. */
        struct rig_key key = rig_key(1 + i % 2, i % 4 == 0 ? 0 : i);
        while (rig_put(rig, &key, T0 + i, i + 1, len, false, NULL) == -EAGAIN)
            rig_run(rig);
        if (i % 7 == 0)
            rig_run(rig);
    }
    rig_run(rig);
    rig_pass(rig, 100);
    uint64_t segments = rig_stat(rig, STAT_segments);
    assert_true(segments > 2);
    for (uint64_t id = 1; id <= segments; id++) {
        commits += block_iter(rig, id, &sequence, &predecessor, &footers, &open);
        assert_true(footers > 2 || id + 1 >= segments);
        assert_true(open == 0 || id + 1 >= segments);
    }
    assert_int_equal(sequence, store_durable(rig->store));
    assert_int_equal(commits, rig_stat(rig, STAT_commits));
}

/* With page alignment, the commits form one chain through all segments. */
static void chain(void **state)
{
    chain_under(*state, SEGMENT_PAGE);
}

/* With sector alignment, the chain is intact, and footers and large commits still end on a page
 * boundary. */
static void chain_of_sectors(void **state)
{
    chain_under(*state, SECTOR);
}

/* Values of 16 MiB can be written one after another, interleaved with small ones. */
static void large_values(void **state)
{
    struct rig *rig = *state;
    rig->options.segment_bytes = 64u << 20;
    rig_ready(rig);
    for (uint32_t i = 0; i < 5; i++) {
        while (put(rig, i, KHO_VALUE_MAX - i, NULL) == -EAGAIN)
            rig_run(rig);
        assert_int_equal(put(rig, 100 + i, 10, NULL), 0);
        rig_run(rig);
    }
    rig_crash(rig);
    for (uint32_t i = 0; i < 5; i++) {
        struct rig_key key = rig_key(1, i), small = rig_key(1, 100 + i);
        assert_int_equal(rig_check(rig, &key, T0 + 1, i + 1, KHO_VALUE_MAX - i), 0);
        assert_int_equal(rig_check(rig, &small, T0 + 1, 101 + i, 10), 0);
    }
}

/* A version names only one value, even while its write is still in flight (R6). Repeating the write
 * succeeds, a different value or a tombstone is a conflict, and lower versions are superseded in
 * any order. */
static void same_key_in_flight(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 7);
    uint64_t first, again, lower, higher;
    rig_ready(rig);
    rig->hold_commits = true;
    assert_int_equal(rig_put(rig, &key, T0 + 5, 1, 100, false, &first), 0);
    rig_run(rig);
    assert_int_equal(rig_put(rig, &key, T0 + 5, 1, 100, false, &again), 0);
    assert_int_equal(again, first);
    assert_int_equal(rig_put(rig, &key, T0 + 5, 2, 100, false, &again), KHO_ECONFLICT);
    assert_int_equal(rig_put(rig, &key, T0 + 5, 1, RIG_TOMBSTONE, false, &again), KHO_ECONFLICT);
    assert_int_equal(rig_put(rig, &key, T0 + 9, 3, RIG_TOMBSTONE, false, &higher), 0);
    rig_run(rig);
    assert_true(higher > first);
    assert_int_equal(rig_put(rig, &key, T0 + 9, 3, 10, false, &again), KHO_ECONFLICT);
    /* Write the older version that is still in flight, and then one that was never written. */
    assert_int_equal(rig_put(rig, &key, T0 + 5, 1, 100, false, &again), 0);
    assert_int_equal(rig_put(rig, &key, T0 + 7, 4, 100, false, &lower), 0);
    assert_int_equal(lower, higher);
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    assert_int_equal(rig_check(rig, &key, T0 + 9, 3, RIG_TOMBSTONE), 0);
    rig_crash(rig);
    assert_int_equal(rig_check(rig, &key, T0 + 9, 3, RIG_TOMBSTONE), 0);
}

/* A write that passed the capacity check always fits in the last segment, even if its commit grows
 * large and must be padded to a page boundary. */
static void capacity_includes_padding(void **state)
{
    enum { SIZE = LARGE_COMMIT_BYTES + 1000, BOTH = 2 * SIZE };
    struct rig *rig = *state;
    uint32_t promised = 0, refused = 0;
    rig->options.alignment = SECTOR;
    rig_ready(rig);
    for (uint32_t left = BOTH; left < 2 * BOTH; left += SECTOR) {
        struct log log = rig->store->log;
        queue_init(&log.ready);
        log.next = LOG_NO_SEGMENT;
        log.position = manifest_segment(&log.shared->manifest, log.current)->size - left;
        /* `before` is the number of records already in the commit. */
        for (uint32_t before = 0; before <= 1; before++) {
            struct commit commit = {.used = COMMIT_HEADER + before * 512, .entry_count = before};
            log.filling = before > 0 ? &commit : NULL;
            if (log_check_capacity(&log, BOTH, 2) != 0) {
                refused++;
                continue;
            }
            promised++;
            commit.used += (uint32_t)block_span(SIZE);
            commit.entry_count++;
            log.filling = &commit;
            assert_int_equal(log_check_space(&log, block_span(SIZE) + BLOCK_ALIGN, 1, false), 0);
        }
    }
    assert_true(promised > 0 && refused > 0);
}

/* If a fifth of the memory cannot hold all commit buffers, fewer commits are in flight and writes
 * still succeed. */
static void little_memory(void **state)
{
    struct rig *rig = *state;
    rig->options.memory_max = 48u << 20;
    rig->options.commits_max = 8;
    rig_ready(rig);
    rig->hold_commits = true;
    for (uint32_t i = 0; i < 10; i++) {
        assert_int_equal(put(rig, i, 100, NULL), 0);
        rig_run(rig);
    }
    assert_in_range(rig->held_count, 1, 4);
    rig->hold_commits = false;
    rig_release(rig);
    rig_run(rig);
    for (uint32_t i = 0; i < 10; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_check(rig, &key, T0 + 1, i + 1, 100), 0);
    }
}

/* If a commit's write fails or is short, earlier commits are applied, later ones are not, and all
 * further writes are refused (R4). */
static void failure_in_flight(void **state)
{
    struct rig *rig = *state;
    for (int which = 0; which < 36; which++) {
        rig_fini(rig);
        rig_init(rig);
        rig->reversed = which % 2 == 1;
        bool footers = which >= 12; /* A footer follows each commit, and its write may fail too. */
        rig->options.footer_entries = footers ? 1 : FOOTER_ENTRIES;
        rig_ready(rig);
        rig->hold_commits = true;
        for (uint32_t i = 0; i < 3; i++) {
            assert_int_equal(put(rig, i, 9000, NULL), 0);
            rig_run(rig);
        }
        assert_true(footers ? rig->held_count > 3 : rig->held_count == 3);
        rig->disk.fail_kind = OP_WRITE;
        rig->disk.fail_after = (uint32_t)(footers ? (which - 12) / 8 : which / 4);
        rig->disk.fail_count = which / 2 % 2 == 0 ? 1 : 2;
        rig->disk.fail_error = which % 12 < 6 ? -EIO : 0;
        rig->hold_commits = false;
        rig_release(rig);
        rig_run(rig);
        rig->disk.fail_count = 0;
        struct rig_key key = rig_key(1, 50);
        assert_int_equal(rig_put(rig, &key, T0 + 1, 51, 10, false, NULL), KHO_EREADONLY);
        uint32_t applied = 0;
        for (uint32_t i = 0; i < 3; i++) {
            struct rig_key k = rig_key(1, i);
            int status = rig_check(rig, &k, T0 + 1, i + 1, 9000);
            assert_true(status == 0 || status == KHO_ENOTFOUND);
            assert_true(status == KHO_ENOTFOUND ||
                        applied == i); /* Commits are applied in order. */
            applied += status == 0;
        }
        assert_true(applied < 3 || footers);
    }
}

/* A repeated write waits for the commit of the first one, although many keys share each hash chain
 * and the chains still lead into commits that were applied and whose slots were reused. */
static void repeated_among_many(void **state)
{
    enum { KEYS = 9000, ROUNDS = 3 };
    static uint64_t first[ROUNDS * KEYS];
    struct rig *rig = *state;
    uint64_t again;
    rig->options.segment_bytes = 32u << 20;
    rig_ready(rig);
    for (uint32_t from = 0; from < ROUNDS * KEYS; from += KEYS) {
        for (uint32_t i = from; i < from + KEYS; i++)
            assert_int_equal(put(rig, i, 1, &first[i]), 0);
        uint64_t durable = store_durable(rig->store);
        for (uint32_t i = 0; i < from + KEYS; i++) {
            assert_int_equal(put(rig, i, 1, &again), 0);
            assert_int_equal(again, i < from ? durable : first[i]);
        }
        rig_run(rig);
        assert_int_equal(rig_stat(rig, STAT_records_written), from + KEYS);
    }
}

int main(void)
{
#define LOG_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        LOG_TEST(group_commit),         LOG_TEST(packed),
        LOG_TEST(capacity_is_honoured), LOG_TEST(chain),
        LOG_TEST(chain_of_sectors),     LOG_TEST(large_values),
        LOG_TEST(same_key_in_flight),   LOG_TEST(little_memory),
        LOG_TEST(failure_in_flight),    LOG_TEST(capacity_includes_padding),
        LOG_TEST(repeated_among_many),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
