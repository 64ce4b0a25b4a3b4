/* pull_test.c: a pull gives every small record that is wanted once, in its present version, blocks
 * as they are stored where nothing else is in them, and stands in nobody's way. */
#include "tests/lib/node/store_fixture.h"

#include "node/store/read/stream.h"
#include "node/store/store_internal.h"

#include <lz4.h>
#include <stdlib.h>

enum { KEYS = 600, PAGE = 300 << 10 };

/* What came, by key. */
struct basket {
    uint8_t versions[2][KEYS];
    uint32_t records, blocks, pages;
};

static uint8_t wanted[RIG_PARTITIONS];
static uint32_t scanned; /* the collection; 0: all are pulled */

static void open_block(const struct store_pulled_block *block, struct basket *basket)
{
    uint8_t raw[KHO_BLOCK_RAW_MAX];
    uint32_t offset = 0, records = 0;
    struct record record;
    assert_true(block->raw_len <= sizeof raw);
    assert_int_equal(LZ4_decompress_safe((const char *)block->stored, (char *)raw,
                                         (int)block->stored_len, sizeof raw),
                     block->raw_len);
    while (block_next(raw, block->raw_len, &offset, &record) == 1) {
        char key[64] = {0};
        memcpy(key, record.key, record.key_len);
        uint32_t number = (uint32_t)atoi(key + strlen("citizen-"));
        assert_true(number < KEYS && record.collection >= 1 && record.collection <= 2);
        assert_int_equal(record.codec, KHO_CODEC_NONE);
        uint8_t *version = &basket->versions[record.collection - 1][number];
        assert_int_equal(*version, 0);
        *version = (uint8_t)(record.version.counter - T0);
        records++;
    }
    assert_int_equal(offset, block->raw_len);
    assert_int_equal(records, block->records);
    basket->records += records;
    basket->blocks++;
}

/* Pulls all there is, page by page; between pages the pull rests for so long. */
static int pull_all(struct rig *rig, struct basket *basket, uint64_t rest_ms)
{
    struct wire_pull_ask ask = {.limit = PAGE,
                                .collection = scanned,
                                .everywhere =
                                    memchr(wanted, KHO_PULL_NOTHING, sizeof wanted) == NULL};
    struct wire_pull_head head = {0};
    memset(basket, 0, sizeof *basket);
    while (!head.done) {
        struct store_pulled_block block;
        enum store_pulled pulled;
        int error = store_pull(rig->store, rig, &ask, wanted);
        if (error != 0)
            return error;
        assert_int_equal(store_pull(rig->store, basket, &ask, wanted), KHO_EBUSY);
        uint32_t units = 100;
        while ((pulled = store_pull_next(rig->store, &units, &block)) != STORE_PULLED_END) {
            if (pulled == STORE_PULLED_BLOCK)
                open_block(&block, basket);
            else if (pulled == STORE_PULLED_PAUSES)
                units = 100;
            else if (pulled == STORE_PULLED_WAITS)
                rig_run(rig);
            else
                break;
        }
        store_pull_place(rig->store, &head);
        store_pull_end(rig->store, rig, rig->now);
        if (pulled == STORE_PULLED_FAILED)
            return KHO_EBUSY;
        ask.from = head.next;
        basket->pages++;
        rig_pass(rig, rest_ms);
    }
    return 0;
}

static void want(uint32_t from, uint32_t to)
{
    memset(wanted, KHO_PULL_NOTHING, sizeof wanted);
    memset(wanted + from, 0, to - from);
}

/* Versions 1 to 3; some keys are large, deleted, or were never overwritten. */
static uint32_t length_of(uint32_t i, uint32_t version)
{
    if (i % 50 == 7)
        return 30000;
    return i % 20 == 3 && version == 3 ? RIG_TOMBSTONE : 200 + i % 90;
}

static uint8_t last_version(uint32_t i)
{
    return i % 5 == 0 ? 1 : 3;
}

static void fill(struct rig *rig)
{
    rig_ready(rig);
    for (uint32_t version = 1; version <= 3; version++)
        for (uint32_t i = 0; i < KEYS; i++) {
            if (version > last_version(i))
                continue;
            for (uint32_t c = 1; c <= 2; c++) {
                struct rig_key key = rig_key(c, i);
                assert_int_equal(
                    rig_put(rig, &key, T0 + version, i, length_of(i, version), false, NULL), 0);
            }
            if (i % 40 == 0)
                rig_run(rig);
        }
    rig_run(rig);
}

static void check(const struct basket *basket, uint32_t from, uint32_t to)
{
    for (uint32_t c = 1; c <= 2; c++)
        for (uint32_t i = 0; i < KEYS; i++) {
            uint32_t partition = rig_key(c, i).partition;
            bool there = partition >= from && partition < to && length_of(i, 3) != 30000;
            assert_int_equal(basket->versions[c - 1][i], there ? last_version(i) : 0);
        }
}

/* All partitions, or some; from a segment that is written to, and after a start; with the window
 * kept between the pages, or given back. */
static void every_record_once(void **state)
{
    struct rig *rig = *state;
    struct basket basket;
    fill(rig);
    uint64_t memory = rig->world.memory_bytes;
    for (uint32_t pass = 0; pass < 4; pass++) {
        want(0, RIG_PARTITIONS);
        assert_int_equal(pull_all(rig, &basket, pass % 2 == 0 ? 1 : 2000), 0);
        assert_true(basket.pages > 2);
        check(&basket, 0, RIG_PARTITIONS);
        want(3, 9);
        assert_int_equal(pull_all(rig, &basket, pass % 2 == 0 ? 1 : 2000), 0);
        check(&basket, 3, 9);
        rig_pass(rig, 2000);
        if (pass < 2)
            assert_true(rig->world.memory_bytes <= memory);
        if (pass == 1)
            rig_crash(rig);
    }
    /* One copy of each collection: who would be the second has none of it. */
    memset(wanted, 1, sizeof wanted);
    assert_int_equal(pull_all(rig, &basket, 1), 0);
    assert_int_equal(basket.records, 0);
}

/* A block with nothing else in it goes as it is stored, not packed again. */
static void as_stored(void **state)
{
    struct rig *rig = *state;
    struct wire_pull_ask ask = {.limit = 64 << 20};
    struct store_pulled_block block;
    uint32_t units = 1u << 20, whole = 0, count = 0;
    enum store_pulled pulled;
    rig_ready(rig);
    for (uint32_t i = 0; i < KEYS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0 + 1, i, 300, false, NULL), 0);
    }
    rig_run(rig);
    want(0, RIG_PARTITIONS);
    assert_int_equal(store_pull(rig->store, rig, &ask, wanted), 0);
    while ((pulled = store_pull_next(rig->store, &units, &block)) != STORE_PULLED_END) {
        const struct pull *pull = &rig->store->pull;
        if (pulled == STORE_PULLED_WAITS)
            rig_run(rig);
        if (pulled != STORE_PULLED_BLOCK)
            continue;
        count++;
        whole += block.stored >= pull->walk.window.buffer &&
                 block.stored < pull->walk.window.buffer + pull->walk.window.room;
    }
    store_pull_end(rig->store, rig, rig->now);
    assert_true(count > 10);
    assert_true(whole >= count - 2);
}

/* Compaction empties and gives back what is being pulled from: no record is told twice in one
 * version or in an old one, and segments go as if nobody pulled. */
static void beside_compaction(void **state)
{
    struct rig *rig = *state;
    struct basket basket;
    fill(rig);
    want(0, RIG_PARTITIONS);
    struct rig_key large = rig_key(1, 7); /* never pulled, and nearly all of it dead */
    for (uint32_t i = 4; i < 250; i++) {
        assert_int_equal(rig_put(rig, &large, T0 + i, i, 30000, false, NULL), 0);
        rig_run(rig);
    }
    rig->store->depot.options.compact_rate = 1u << 30;
    rig->store->depot.options.compact_dead_percent = 10;
    struct wire_pull_ask ask = {.limit = PAGE};
    struct store_pulled_block block;
    uint32_t units = 1u << 20, waits = 0;
    enum store_pulled pulled;
    assert_int_equal(store_pull(rig->store, rig, &ask, wanted), 0);
    while ((pulled = store_pull_next(rig->store, &units, &block)) != STORE_PULLED_END)
        for (uint32_t i = 0; pulled == STORE_PULLED_WAITS && i < 300; i++, waits++)
            rig_pass(rig, 20);
    store_pull_end(rig->store, rig, rig->now);
    assert_true(waits > 0);
    assert_true(rig->store->compact.retire.segments > 0);
    assert_int_equal(pull_all(rig, &basket, 1), 0);
    check(&basket, 0, RIG_PARTITIONS);
}

/* A read that fails for want of memory ends the page; a block that rots is left out. */
static void failing_reads(void **state)
{
    struct rig *rig = *state;
    struct basket basket;
    fill(rig);
    want(0, RIG_PARTITIONS);
    rig->disk.fail_kind = OP_READ;
    rig->disk.fail_count = 1000;
    rig->disk.fail_error = -ENOMEM;
    assert_int_equal(pull_all(rig, &basket, 1), KHO_EBUSY);
    rig->disk.fail_count = 0;
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 4096 + 192 + 192 + 50, 1);
    assert_int_equal(pull_all(rig, &basket, 1), 0);
    assert_in_range(basket.records, 2 * KEYS / 2, 2 * KEYS - 24 - 1);
}

/* A place that no page has told, anywhere: the pull begins at the segment's start, or ends. */
static void from_nowhere(void **state)
{
    struct rig *rig = *state;
    static const uint64_t offsets[] = {1,         64, 4096 + 64, 1ull << 40, UINT64_MAX / 64 * 64,
                                       UINT64_MAX};
    fill(rig);
    want(0, RIG_PARTITIONS);
    for (uint64_t segment = 0; segment < 4; segment++)
        for (size_t i = 0; i < KHO_COUNT_OF(offsets); i++) {
            struct wire_pull_ask ask = {.from = {segment, offsets[i], UINT64_MAX}, .limit = PAGE};
            struct store_pulled_block block;
            enum store_pulled pulled;
            uint32_t units = 1u << 20;
            assert_int_equal(store_pull(rig->store, rig, &ask, wanted), 0);
            while ((pulled = store_pull_next(rig->store, &units, &block)) != STORE_PULLED_END)
                if (pulled == STORE_PULLED_WAITS)
                    rig_run(rig);
            store_pull_end(rig->store, rig, rig->now);
        }
}

/* A scan gets its collection alone, out of blocks of one or of both; and once something in a
 * segment is overwritten, no block of it goes unopened. */
static void one_collection(void **state)
{
    struct rig *rig = *state;
    struct basket basket;
    rig_ready(rig);
    for (uint32_t i = 0; i < KEYS; i++) {
        struct rig_key key = rig_key(1 + (i < KEYS / 2 ? i : i / 40) % 2, i);
        assert_int_equal(rig_put(rig, &key, T0 + 1, i, 200, false, NULL), 0);
        if (i % 40 == 39)
            rig_run(rig);
    }
    for (uint32_t pass = 0; pass < 3; pass++) {
        uint32_t to = pass == 1 ? 5 : RIG_PARTITIONS, changed = (KEYS / 80 - 1) * 80;
        struct rig_key key = rig_key(1, changed);
        if (pass == 2)
            assert_int_equal(rig_put(rig, &key, T0 + 2, 0, 200, false, NULL), 0);
        rig_run(rig);
        want(0, to);
        scanned = 1;
        assert_int_equal(pull_all(rig, &basket, 1), 0);
        scanned = 0;
        for (uint32_t i = 0; i < KEYS; i++) {
            bool there = (i < KEYS / 2 ? i : i / 40) % 2 == 0 && rig_key(1, i).partition < to;
            assert_int_equal(basket.versions[0][i], there + (pass == 2 && i == changed));
            assert_int_equal(basket.versions[1][i], 0);
        }
    }
}

int main(void)
{
#define PULL_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        PULL_TEST(every_record_once), PULL_TEST(one_collection), PULL_TEST(as_stored),
        PULL_TEST(beside_compaction), PULL_TEST(failing_reads),  PULL_TEST(from_nowhere),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
