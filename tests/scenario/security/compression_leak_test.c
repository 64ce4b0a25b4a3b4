/* compression_leak_test.c: the space that a write takes does not tell whether its value resembles a
 * record of another collection (block.h). */
#include "node/store/format/block.h"
#include "tests/lib/node/store_records.h"

#include <internal/proto/block_codec.h>

enum { SECRET = 1, WRONG_GUESS = 2, SECRET_BYTES = 300, VALUE_BYTES = 1000, RECORDS_MAX = 12 };

/* Records of the collections 1 and 2 in turn. Each value is the secret or a guess, and then zeros.
 */
struct batch {
    struct rig_key keys[RECORDS_MAX];
    struct store_entry entries[RECORDS_MAX];
    uint8_t values[RECORDS_MAX][VALUE_BYTES], lineage[KHO_LINEAGE_SIZE];
    uint32_t count;
};

static void batch_init(struct batch *batch, uint32_t count, uint32_t value_len, uint64_t guess)
{
    const struct version version = {.counter = T0, .writer = 5};
    *batch = (struct batch){.count = count};
    lineage_encode((struct lineage){.origin = version}, batch->lineage);
    for (uint32_t i = 0; i < count; i++) {
        uint8_t *start = rig_value(i % 2 == 0 ? SECRET : guess, SECRET_BYTES);
        memcpy(batch->values[i], start, SECRET_BYTES);
        free(start);

        const struct rig_key *key = &batch->keys[i];
        batch->keys[i] = rig_key(1 + i % 2, i);
        batch->entries[i] =
            (struct store_entry){.partition = key->partition,
                                 .hash = key->hash,
                                 .record = {.collection = key->collection,
                                            .key = key->key,
                                            .key_len = key->key_len,
                                            .version = version,
                                            .lineage = batch->lineage,
                                            .value = batch->values[i],
                                            .raw_len = value_len,
                                            .stored_len = value_len,
                                            .hash = content_hash(batch->values[i], value_len)}};
    }
}

/* Writes the batch in one step, as a node does with a WRITE or, if `as_block`, a WRITE_BLOCKS. */
static void batch_write(struct rig *rig, struct batch *batch, bool as_block)
{
    uint8_t raw[KHO_BLOCK_RAW_MAX], stored[KHO_BLOCK_RAW_MAX];
    struct received_block block = {.stored = stored, .records = batch->count};
    uint64_t sequence;
    for (uint32_t i = 0; i < batch->count; i++) {
        record_encode(&batch->entries[i].record, raw + block.raw_len);
        block.raw_len += (uint32_t)record_size(&batch->entries[i].record);
    }
    block.stored_len = compress_block(raw, block.raw_len, stored, block.raw_len - 1);

    if (as_block && block.stored_len > 0 &&
        store_write_block(rig->store, batch->entries, &block, 0, rig->now, &sequence))
        return;
    for (const struct store_entry *e = batch->entries; e < batch->entries + batch->count; e++)
        assert_int_equal(
            store_write(rig->store, e->partition, e->hash, &e->record, 0, 0, rig->now, &sequence),
            0);
}

static void batch_check(struct rig *rig, const struct batch *batch)
{
    for (uint32_t i = 0; i < batch->count; i++) {
        const struct rig_key *key = &batch->keys[i];
        const struct record *record = &batch->entries[i].record;
        struct store_read read = {.collection = key->collection,
                                  .partition = key->partition,
                                  .hash = key->hash,
                                  .key = key->key,
                                  .key_len = key->key_len};
        struct store_done done;
        if (!store_read(rig->store, &read, rig->now)) {
            rig_run(rig);
            assert_true(store_next_done(rig->store, &done));
        }
        assert_int_equal(read.status, 0);
        assert_int_equal(read.record.raw_len, record->raw_len);
        assert_memory_equal(read.record.value, record->value, record->raw_len);
        store_read_end(rig->store, &read);
    }
}

/* Returns the bytes that the blocks of a batch take in a new store. */
static uint64_t stored_bytes(uint32_t count, uint32_t value_len, uint64_t guess, bool as_block)
{
    void *state;
    struct batch batch;
    setup(&state);
    struct rig *rig = state;
    rig_ready(rig);
    batch_init(&batch, count, value_len, guess);
    batch_write(rig, &batch, as_block);
    rig_run(rig);
    batch_check(rig, &batch);
    rig_crash(rig);
    batch_check(rig, &batch);

    uint64_t bytes = 0;
    const struct inode *file = memory_disk_file(&rig->disk, FILE_SEGMENT, 1);
    for (uint64_t at = 0; at < 16 * page(0); at += BLOCK_ALIGN)
        if (kho_load32(file->data + at) == BLOCK_MAGIC)
            bytes += block_span(kho_load32(file->data + at + 76));
    teardown(&state);
    return bytes;
}

/* A right guess takes as much space as a wrong one, whether or not the records compress. */
static void test_guess_is_not_confirmed(void **state)
{
    (void)state;
    for (int as_block = 0; as_block < 2; as_block++) {
        uint64_t few = stored_bytes(2, SECRET_BYTES, SECRET, as_block);
        assert_true(few > UINT64_C(2) * SECRET_BYTES);
        assert_int_equal(few, stored_bytes(2, SECRET_BYTES, WRONG_GUESS, as_block));
        assert_int_equal(stored_bytes(RECORDS_MAX, VALUE_BYTES, SECRET, as_block),
                         stored_bytes(RECORDS_MAX, VALUE_BYTES, WRONG_GUESS, as_block));
    }
}

/* Collections whose writes alternate are still compressed. */
static void test_collections_are_compressed(void **state)
{
    (void)state;
    assert_in_range(stored_bytes(RECORDS_MAX, VALUE_BYTES, WRONG_GUESS, false), 1,
                    RECORDS_MAX * VALUE_BYTES / 4);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_guess_is_not_confirmed),
        cmocka_unit_test(test_collections_are_compressed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
