/* store_block_test.c: tests writing blocks that the client has compressed, through the store's
 * interface. */
#include "tests/lib/node/store_records.h"

#include <lz4.h>

/* A block under construction. Its records match those that rig_put() writes. */
struct rig_block {
    struct store_entry entries[64];
    uint8_t keys[64][64];
    uint8_t raw[KHO_BLOCK_RAW_MAX];
    char stored[2 * KHO_BLOCK_RAW_MAX];
    uint32_t count, raw_len, stored_len;
};

static void block_add(struct rig_block *block, uint32_t number, uint64_t version, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    uint8_t value[32]; /* Every value from rig_value() starts with these 32 bytes. */
    memset(value, 'k', sizeof value);
    assert_true(len <= sizeof value);
    memcpy(block->keys[block->count], key.key, key.key_len);
    struct record record = {.collection = 1,
                            .key_len = key.key_len,
                            .version = {.counter = T0 + version, .writer = 5},
                            .raw_len = len,
                            .stored_len = len,
                            .hash = content_hash(value, len),
                            .key = block->keys[block->count],
                            .value = value};
    uint8_t *at = block->raw + block->raw_len;
    block->raw_len += (uint32_t)record_encode(&record, at);
    record.value = at + KHO_RECORD_HEADER + KHO_LINEAGE_SIZE + record.key_len;
    block->entries[block->count++] =
        (struct store_entry){.record = record, .hash = key.hash, .partition = key.partition};
}

static bool block_write_as(struct rig *rig, struct rig_block *block, bool copies,
                           uint64_t *ret_sequence)
{
    int n = LZ4_compress_default((const char *)block->raw, block->stored, (int)block->raw_len,
                                 sizeof block->stored);
    assert_true(n > 0 && (uint32_t)n < block->raw_len);
    block->stored_len = (uint32_t)n;
    const struct received_block received = {.stored = (const uint8_t *)block->stored,
                                            .stored_len = block->stored_len,
                                            .raw_len = block->raw_len,
                                            .records = block->count};
    return store_write_block(rig->store, block->entries, &received, copies ? STORE_WRITE_COPY : 0,
                             rig->now, ret_sequence);
}

static bool block_write(struct rig *rig, struct rig_block *block, uint64_t *ret_sequence)
{
    return block_write_as(rig, block, false, ret_sequence);
}

/* A compressed block becomes durable together with individual records, and is readable after a
 * crash. */
static void block_crash_read(void **state)
{
    struct rig *rig = *state;
    static struct rig_block block;
    uint64_t sequence = 0;
    rig_ready(rig);
    put(rig, 1, 500, 1, 100);
    memset(&block, 0, sizeof block);
    for (uint32_t i = 0; i < 40; i++)
        block_add(&block, i, 1, i % 4);
    assert_true(block_write(rig, &block, &sequence));
    put(rig, 1, 501, 1, 100);
    assert_true(sequence > store_durable(rig->store));
    rig_run(rig);
    assert_true(sequence <= store_durable(rig->store));
    for (int pass = 0; pass < 2; pass++) {
        for (uint32_t i = 0; i < 40; i++)
            assert_int_equal(check(rig, 1, i, 1, i % 4), 0);
        assert_int_equal(check(rig, 1, 500, 1, 100), 0);
        assert_int_equal(check(rig, 1, 501, 1, 100), 0);
        rig_crash(rig);
        assert_int_equal(store_phase(rig->store), STORE_READY);
    }
}

/* A block is declined entirely if it contains an existing version, an outdated version, or the same
 * key twice. Nothing of it is stored, and its reservations are released. */
static void block_declined(void **state)
{
    struct rig *rig = *state;
    static struct rig_block block;
    uint64_t sequence = 0;
    rig_ready(rig);
    put(rig, 1, 7, 2, 3);
    for (int c = 0; c < 5; c++) {
        memset(&block, 0, sizeof block);
        for (uint32_t i = 100; i < 120; i++)
            block_add(&block, i, 1, 3);
        if (c == 0)
            block_add(&block, 7, 2, 3); /* The same version is in flight. */
        if (c == 1)
            rig_run(rig);
        if (c == 1)
            block_add(&block, 7, 2, 3); /* The same version is durable. */
        if (c == 2)
            block_add(&block, 7, 1, 3); /* An outdated version. */
        if (c >= 3)
            block_add(&block, 110, 2, 3); /* A duplicate key. */
        if (c == 4)
            block.entries[20].hash.low ^= 1; /* Another hash with the same fingerprint. */
        assert_false(block_write(rig, &block, &sequence));
    }
    rig_run(rig);
    for (uint32_t i = 100; i < 120; i++)
        assert_int_equal(check(rig, 1, i, 1, 3), KHO_ENOTFOUND);
    assert_int_equal(check(rig, 1, 7, 2, 3), 0);
    /* The block is accepted without the duplicate. */
    block.count--;
    block.raw_len -=
        KHO_RECORD_HEADER + KHO_LINEAGE_SIZE + block.entries[block.count].record.key_len + 3;
    assert_true(block_write(rig, &block, &sequence));
    rig_run(rig);
    for (uint32_t i = 100; i < 120; i++)
        assert_int_equal(check(rig, 1, i, 1, 3), 0);
}

/* A block that repair copies from another node follows the same rules as a single copied record. A
 * counter far in the future is accepted, because other nodes have accepted it (R6). Absent keys
 * below the purge watermark are declined, because they may have been deleted (R7). */
static void copied_blocks(void **state)
{
    struct rig *rig = *state;
    static struct rig_block block;
    const uint64_t ahead = version_counter_at(3 * 24 * 3600 * 1000ull);
    uint64_t sequence = 0;
    rig_ready(rig);
    memset(&block, 0, sizeof block);
    for (uint32_t i = 0; i < 40; i++)
        block_add(&block, i, ahead, 3);
    assert_false(block_write(rig, &block, &sequence));
    assert_true(block_write_as(rig, &block, true, &sequence));
    rig_run(rig);
    assert_int_equal(check(rig, 1, 5, ahead, 3), 0);
    rig->watermark = T0 + 100;
    rig_map_build(rig, 2, 0, 1);
    assert_int_equal(rig_map_set(rig), 0);
    memset(&block, 0, sizeof block);
    for (uint32_t i = 50; i < 90; i++)
        block_add(&block, i, 1, 3);
    rig->now.wall_ms += rig->options.tombstone_ms + 1;
    for (uint32_t p = 0; p < RIG_PARTITIONS; p++)
        assert_int_equal(store_purge(rig->store, p, T0 + 100, rig->now), 0);
    assert_false(block_write_as(rig, &block, true, &sequence));
}

/* At the memory limit, a block of updates is accepted, but a block with a new key is not. */
static void block_at_the_bound(void **state)
{
    struct rig *rig = *state;
    static struct rig_block block;
    uint64_t sequence = 0;
    rig_ready(rig);
    for (uint32_t i = 0; i < 40; i++)
        put(rig, 1, i, 1, 3);
    rig_run(rig);
    rig->env.memory_max = rig->env.memory_bytes;
    for (uint32_t first = 0; first < 2; first++) {
        memset(&block, 0, sizeof block);
        for (uint32_t i = first; i < first + 40; i++)
            block_add(&block, i, 2 + first, 3);
        assert_int_equal(block_write(rig, &block, &sequence), first == 0);
        rig_run(rig);
    }
    for (uint32_t i = 0; i < 40; i++)
        assert_int_equal(check(rig, 1, i, 2, 3), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(block_crash_read, setup, teardown),
        cmocka_unit_test_setup_teardown(block_declined, setup, teardown),
        cmocka_unit_test_setup_teardown(copied_blocks, setup, teardown),
        cmocka_unit_test_setup_teardown(block_at_the_bound, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
