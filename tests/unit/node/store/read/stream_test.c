/* stream_test.c: tests streaming the log. A stream returns the current version of every requested
 * small record once, passes blocks through unchanged if possible, and does not block other work. */
#include "tests/lib/node/store_fixture.h"

#include "node/store/read/stream.h"
#include "node/store/store_internal.h"

#include <lz4.h>
#include <stdlib.h>

enum { KEYS = 600, PAGE = 300 << 10 };

/* The versions received so far, by collection and key. */
struct received {
    uint8_t versions[2][KEYS];
    uint32_t records, blocks, pages;
};

static uint8_t wanted[RIG_PARTITIONS];
static uint32_t scanned; /* The collection to stream, or 0 for all. */

static void open_block(const struct store_stream_block *block, struct received *received)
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
        uint8_t *version = &received->versions[record.collection - 1][number];
        assert_int_equal(*version, 0);
        *version = (uint8_t)(record.version.counter - T0);
        records++;
    }
    assert_int_equal(offset, block->raw_len);
    assert_int_equal(records, block->records);
    received->records += records;
    received->blocks++;
}

/* Streams everything page by page, and pauses for `rest_ms` between pages. Returns 0 or an
 * error. */
static int stream_all(struct rig *rig, struct received *received, uint64_t rest_ms)
{
    struct wire_stream_request request = {
        .limit = PAGE,
        .collection = scanned,
        .all_partitions = memchr(wanted, KHO_STREAM_NOTHING, sizeof wanted) == NULL};
    struct wire_stream_header header = {0};
    memset(received, 0, sizeof *received);
    while (!header.done) {
        struct store_stream_block block;
        enum store_stream_result next;
        int error = store_stream_begin(rig->store, rig, &request, wanted);
        if (error != 0)
            return error;
        assert_int_equal(store_stream_begin(rig->store, received, &request, wanted), KHO_EBUSY);
        uint32_t units = 100;
        while ((next = store_stream_next(rig->store, &units, &block)) != STORE_STREAM_END) {
            if (next == STORE_STREAM_BLOCK)
                open_block(&block, received);
            else if (next == STORE_STREAM_YIELD)
                units = 100;
            else if (next == STORE_STREAM_WAIT)
                rig_run(rig);
            else
                break;
        }
        store_stream_position(rig->store, &header);
        store_stream_end(rig->store, rig, rig->now);
        if (next == STORE_STREAM_FAILED)
            return KHO_EBUSY;
        request.from = header.next;
        received->pages++;
        rig_pass(rig, rest_ms);
    }
    return 0;
}

static void want(uint32_t from, uint32_t to)
{
    memset(wanted, KHO_STREAM_NOTHING, sizeof wanted);
    memset(wanted + from, 0, to - from);
}

/* Returns the value length of key i in a version from 1 to 3. Some keys are large or deleted. */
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

static void check(const struct received *received, uint32_t from, uint32_t to)
{
    for (uint32_t c = 1; c <= 2; c++)
        for (uint32_t i = 0; i < KEYS; i++) {
            uint32_t partition = rig_key(c, i).partition;
            bool there = partition >= from && partition < to && length_of(i, 3) != 30000;
            assert_int_equal(received->versions[c - 1][i], there ? last_version(i) : 0);
        }
}

/* A stream returns each record of the requested partitions once. This holds before and after a
 * restart, and whether or not the read window is freed between pages. */
static void every_record_once(void **state)
{
    struct rig *rig = *state;
    struct received received;
    fill(rig);
    uint64_t memory = rig->env.memory_bytes;
    for (uint32_t pass = 0; pass < 4; pass++) {
        want(0, RIG_PARTITIONS);
        assert_int_equal(stream_all(rig, &received, pass % 2 == 0 ? 1 : 2000), 0);
        assert_true(received.pages > 2);
        check(&received, 0, RIG_PARTITIONS);
        want(3, 9);
        assert_int_equal(stream_all(rig, &received, pass % 2 == 0 ? 1 : 2000), 0);
        check(&received, 3, 9);
        rig_pass(rig, 2000);
        if (pass < 2)
            assert_true(rig->env.memory_bytes <= memory);
        if (pass == 1)
            rig_crash(rig);
    }
    /* Each collection has one replica, so a stream for the second replica is empty. */
    memset(wanted, 1, sizeof wanted);
    assert_int_equal(stream_all(rig, &received, 1), 0);
    assert_int_equal(received.records, 0);
}

/* A block that contains only requested records is returned as stored, without recompression. */
static void as_stored(void **state)
{
    struct rig *rig = *state;
    struct wire_stream_request request = {.limit = 64 << 20};
    struct store_stream_block block;
    uint32_t units = 1u << 20, whole = 0, count = 0;
    enum store_stream_result next;
    rig_ready(rig);
    for (uint32_t i = 0; i < KEYS; i++) {
        struct rig_key key = rig_key(1, i);
        assert_int_equal(rig_put(rig, &key, T0 + 1, i, 300, false, NULL), 0);
    }
    rig_run(rig);
    want(0, RIG_PARTITIONS);
    assert_int_equal(store_stream_begin(rig->store, rig, &request, wanted), 0);
    while ((next = store_stream_next(rig->store, &units, &block)) != STORE_STREAM_END) {
        const struct stream *stream = &rig->store->stream;
        if (next == STORE_STREAM_WAIT)
            rig_run(rig);
        if (next != STORE_STREAM_BLOCK)
            continue;
        count++;
        whole += block.stored >= stream->block_iter.read_window.buffer &&
                 block.stored < stream->block_iter.read_window.buffer +
                                    stream->block_iter.read_window.capacity;
    }
    store_stream_end(rig->store, rig, rig->now);
    assert_true(count > 10);
    assert_true(whole >= count - 2);
}

/* A stream does not prevent compaction from reclaiming segments, and afterwards returns no
 * duplicate or outdated record. */
static void beside_compaction(void **state)
{
    struct rig *rig = *state;
    struct received received;
    fill(rig);
    want(0, RIG_PARTITIONS);
    /* This key is too large to be streamed, and its old versions create dead space. */
    struct rig_key large = rig_key(1, 7);
    for (uint32_t i = 4; i < 250; i++) {
        assert_int_equal(rig_put(rig, &large, T0 + i, i, 30000, false, NULL), 0);
        rig_run(rig);
    }
    rig->store->shared.options.compact_rate = 1u << 30;
    rig->store->shared.options.compact_dead_percent = 10;
    struct wire_stream_request request = {.limit = PAGE};
    struct store_stream_block block;
    uint32_t units = 1u << 20, waits = 0;
    enum store_stream_result next;
    assert_int_equal(store_stream_begin(rig->store, rig, &request, wanted), 0);
    while ((next = store_stream_next(rig->store, &units, &block)) != STORE_STREAM_END)
        for (uint32_t i = 0; next == STORE_STREAM_WAIT && i < 300; i++, waits++)
            rig_pass(rig, 20);
    store_stream_end(rig->store, rig, rig->now);
    assert_true(waits > 0);
    assert_true(rig->store->compaction.reclaim.segments > 0);
    assert_int_equal(stream_all(rig, &received, 1), 0);
    check(&received, 0, RIG_PARTITIONS);
}

/* A read that fails for lack of memory ends the page with an error, and a corrupt block is
 * skipped. */
static void failing_reads(void **state)
{
    struct rig *rig = *state;
    struct received received;
    fill(rig);
    want(0, RIG_PARTITIONS);
    rig->disk.fail_kind = OP_READ;
    rig->disk.fail_count = 1000;
    rig->disk.fail_error = -ENOMEM;
    assert_int_equal(stream_all(rig, &received, 1), KHO_EBUSY);
    rig->disk.fail_count = 0;
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), 4096 + 192 + 192 + 50, 1);
    assert_int_equal(stream_all(rig, &received, 1), 0);
    assert_in_range(received.records, 2 * KEYS / 2, 2 * KEYS - 24 - 1);
}

/* If the first read of a page fails, an immediate retry of that page reads the disk again. */
static void failed_page_is_retried(void **state)
{
    struct rig *rig = *state;
    struct wire_stream_request request = {.limit = PAGE};
    fill(rig);
    want(0, RIG_PARTITIONS);
    rig->disk.fail_kind = OP_READ;
    rig->disk.fail_error = -ENOMEM;
    rig->disk.fail_count = 1;

    for (int attempt = 0; attempt < 2; attempt++) {
        struct store_stream_block block;
        enum store_stream_result next;
        uint32_t units = 1u << 20;
        assert_int_equal(store_stream_begin(rig->store, rig, &request, wanted), 0);
        while ((next = store_stream_next(rig->store, &units, &block)) == STORE_STREAM_WAIT)
            rig_run(rig);
        assert_int_equal(next, attempt == 0 ? STORE_STREAM_FAILED : STORE_STREAM_BLOCK);

        struct wire_stream_header header;
        store_stream_position(rig->store, &header);
        store_stream_end(rig->store, rig, rig->now);
        request.from = header.next;
    }
}

/* An arbitrary resume position is harmless: the stream starts at the beginning of the segment, or
 * ends. */
static void arbitrary_position(void **state)
{
    struct rig *rig = *state;
    static const uint64_t offsets[] = {1,         64, 4096 + 64, 1ull << 40, UINT64_MAX / 64 * 64,
                                       UINT64_MAX};
    fill(rig);
    want(0, RIG_PARTITIONS);
    for (uint64_t segment = 0; segment < 4; segment++)
        for (size_t i = 0; i < KHO_COUNT_OF(offsets); i++) {
            struct wire_stream_request request = {.from = {segment, offsets[i], UINT64_MAX},
                                                  .limit = PAGE};
            struct store_stream_block block;
            enum store_stream_result next;
            uint32_t units = 1u << 20;
            assert_int_equal(store_stream_begin(rig->store, rig, &request, wanted), 0);
            while ((next = store_stream_next(rig->store, &units, &block)) != STORE_STREAM_END)
                if (next == STORE_STREAM_WAIT)
                    rig_run(rig);
            store_stream_end(rig->store, rig, rig->now);
        }
}

/* A scan receives only its own collection, even from mixed blocks. Once any record of a segment is
 * overwritten, each block of that segment is filtered record by record, instead of being passed
 * through. */
static void one_collection(void **state)
{
    struct rig *rig = *state;
    struct received received;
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
        assert_int_equal(stream_all(rig, &received, 1), 0);
        scanned = 0;
        for (uint32_t i = 0; i < KEYS; i++) {
            bool there = (i < KEYS / 2 ? i : i / 40) % 2 == 0 && rig_key(1, i).partition < to;
            assert_int_equal(received.versions[0][i], there + (pass == 2 && i == changed));
            assert_int_equal(received.versions[1][i], 0);
        }
    }
}

/* A writer can put the image of a block into a value, and then resume a scan there. If the image
 * were returned, its hash would tell the writer whether it had guessed the bytes that follow. */
static void imitated_block(void **state)
{
    enum { OFFSET = 16384, STORED = 100 };
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 7);
    rig_ready(rig);
    assert_int_equal(rig_put(rig, &key, T0 + 1, 7, 30000, false, NULL), 0);
    rig_run(rig);
    uint8_t *image = memory_disk_file(&rig->disk, FILE_SEGMENT, 1)->data + OFFSET;
    struct block_header header = {.sequence = 1,
                                  .segment = 1,
                                  .offset = OFFSET,
                                  .collection = 1,
                                  .raw_len = 2 * STORED,
                                  .stored_len = STORED,
                                  .records = 1,
                                  .codec = KHO_CODEC_LZ4,
                                  .body_hash = content_hash(image + BLOCK_HEADER, STORED)};
    block_header_encode(&header, &rig->store->shared.manifest.identity, image);

    struct wire_stream_request request = {
        .from = {1, OFFSET, UINT64_MAX}, .limit = PAGE, .collection = 1, .all_partitions = true};
    struct store_stream_block block;
    enum store_stream_result next;
    uint32_t units = 1u << 20;
    want(0, RIG_PARTITIONS);
    assert_int_equal(store_stream_begin(rig->store, rig, &request, wanted), 0);
    while ((next = store_stream_next(rig->store, &units, &block)) == STORE_STREAM_WAIT)
        rig_run(rig);
    assert_int_equal(next, STORE_STREAM_END);
    store_stream_end(rig->store, rig, rig->now);
}

/* Returns the bytes that a scan of the collection 2 reads from the disk. */
static uint64_t scan_cost(struct rig *rig)
{
    static struct received received;
    uint64_t before = rig->store->stream.block_iter.read_window.bytes_read;
    want(0, RIG_PARTITIONS);
    scanned = 2;
    assert_int_equal(stream_all(rig, &received, 0), 0);
    scanned = 0;
    assert_int_equal(received.records, KEYS);
    return rig->store->stream.block_iter.read_window.bytes_read - before;
}

/* Writes `bytes` to the collection 1, in records of `len` bytes. */
static void write_other(struct rig *rig, uint32_t bytes, uint32_t len)
{
    static uint32_t number;
    for (uint32_t i = 0; i < bytes / len; i++) {
        struct rig_key key = rig_key(1, number++);
        assert_int_equal(rig_put(rig, &key, T0 + 1, number, len, false, NULL), 0);
    }
    rig_run(rig);
}

/* A scan reads at most twice as much beside a far larger collection as it does alone. That holds
 * in sealed and open segments, for large and small records, and after a restart. */
static void other_collections_are_not_read(void **state)
{
    static const uint32_t other_lens[] = {0, 500, 200000};
    uint64_t alone = 0;
    for (size_t k = 0; k < KHO_COUNT_OF(other_lens); k++) {
        teardown(state);
        setup(state);
        struct rig *rig = *state;
        rig_ready(rig);
        for (uint32_t i = 0; i < KEYS; i++) {
            struct rig_key key = rig_key(2, i);
            if (i % 50 == 0 && other_lens[k] != 0)
                write_other(rig, 800000, other_lens[k]);
            assert_int_equal(rig_put(rig, &key, T0 + 1, i, 1000, false, NULL), 0);
            if (i % 50 == 49)
                rig_run(rig);
        }
        for (int i = 0; i < 12 && other_lens[k] != 0; i++)
            write_other(rig, 800000, other_lens[k]);
        alone = k == 0 ? scan_cost(rig) : alone;
        assert_in_range(scan_cost(rig), alone / 2, 2 * alone);
        rig_crash(rig);
        assert_in_range(scan_cost(rig), alone / 2, 2 * alone);
    }
}

/* A stream omits large records, so it does not read their values. */
static void large_values_are_not_read(void **state)
{
    enum { LARGE = 200000, EVERY = 10 };
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < KEYS; i++) {
        struct rig_key key = rig_key(2, i), large = rig_key(2, KEYS + i);
        assert_int_equal(rig_put(rig, &key, T0 + 1, i, 200, false, NULL), 0);
        if (i % EVERY == 0) {
            assert_int_equal(rig_put(rig, &large, T0 + 1, i, LARGE, false, NULL), 0);
            rig_run(rig);
        }
    }
    rig_run(rig);
    assert_in_range(scan_cost(rig), 1, KEYS / EVERY * LARGE / 8);
}

static uint32_t read_count;

static bool count_reads(const struct op *op)
{
    read_count += op->kind == OP_READ;
    return false;
}

/* A scan reads each range of its collection with one request, although it searches the range for
 * headers up to its last position. */
static void one_read_per_range(void **state)
{
    enum { RANGES = 20 };
    static struct received received;
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < RANGES; i++) {
        struct rig_key key = rig_key(2, i);
        assert_int_equal(rig_put(rig, &key, T0 + 1, i, 1000, false, NULL), 0);
        rig_run(rig); /* padding follows the record, and often ends the range */
        write_other(rig, 200000 + i * 4096, 200000 + i * 4096);
    }
    want(0, RIG_PARTITIONS);
    rig->holds = count_reads;
    scanned = 2;
    assert_int_equal(stream_all(rig, &received, 0), 0);
    scanned = 0;
    assert_int_equal(received.records, RANGES);
    assert_int_equal(read_count, RANGES);
}

static uint64_t read_bytes;

static bool count_read_bytes(const struct op *op)
{
    read_bytes += op->kind == OP_READ ? op->len : 0;
    return false;
}

/* A client that pauses between pages loses the read buffer, but causes hardly more reading. */
static void pauses_repeat_few_reads(void **state)
{
    struct rig *rig = *state;
    struct received received;
    fill(rig);
    want(0, RIG_PARTITIONS);
    rig->holds = count_read_bytes;
    assert_int_equal(stream_all(rig, &received, 0), 0);
    uint64_t without_pauses = read_bytes;
    read_bytes = 0;
    assert_int_equal(stream_all(rig, &received, 2000), 0);
    assert_in_range(read_bytes, 1, without_pauses + without_pauses / 5);
}

int main(void)
{
#define STREAM_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
#define ENCRYPTED_TEST(name)                                                                       \
    {                                                                                              \
        #name "_encrypted", name, setup_encrypted, teardown, NULL                                  \
    }
    const struct CMUnitTest tests[] = {
        STREAM_TEST(every_record_once),
        STREAM_TEST(one_collection),
        STREAM_TEST(as_stored),
        STREAM_TEST(beside_compaction),
        STREAM_TEST(failing_reads),
        STREAM_TEST(failed_page_is_retried),
        STREAM_TEST(arbitrary_position),
        STREAM_TEST(imitated_block),
        ENCRYPTED_TEST(every_record_once),
        ENCRYPTED_TEST(as_stored),
        ENCRYPTED_TEST(arbitrary_position),
        STREAM_TEST(other_collections_are_not_read),
        STREAM_TEST(large_values_are_not_read),
        STREAM_TEST(one_read_per_range),
        STREAM_TEST(pauses_repeat_few_reads),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
