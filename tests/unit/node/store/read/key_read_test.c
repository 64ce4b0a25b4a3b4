/* key_read_test.c: tests reads that need only the key of a large record, in plain and in encrypted
 * stores. The linker's --wrap option lets the store write blocks as 0.6.0 did, without a split. */
#include "tests/lib/node/store_records.h"

#include "node/store/format/location.h"
#include "node/store/store_internal.h"

#include <errno.h>

enum { LARGE = 100000, KEY_READ_MAX = 8192 };

static bool g_writes_old_blocks;
static uint64_t g_read_bytes;

void __real_block_seal(struct block_header header, const struct identity *identity, uint8_t *block);
void __wrap_block_seal(struct block_header header, const struct identity *identity, uint8_t *block);
void __wrap_block_seal(struct block_header header, const struct identity *identity, uint8_t *block)
{
    if (!g_writes_old_blocks)
        __real_block_seal(header, identity, block);
    else if (identity_encrypts(identity))
        block_encrypt(&header, identity, block);
    else
        block_header_encode(&header, identity, block);
}

static bool count_read(const struct op *op)
{
    g_read_bytes += op->kind == OP_READ ? op->len : 0;
    return false;
}

static struct store_read read_of(const struct rig_key *key, bool (*needs)(const struct record *))
{
    return (struct store_read){
        .collection = 1, .partition = key->partition, .hash = key->hash, .needs_value = needs};
}

/* Runs the store until `count` reads are done, and returns the bytes that it has read for them. */
static uint64_t finish_reads(struct rig *rig, uint32_t count)
{
    struct store_done done;
    g_read_bytes = 0;
    rig->holds = count_read;
    rig_run(rig);
    rig->holds = NULL;
    for (uint32_t i = 0; i < count; i++)
        assert_true(store_next_done(rig->store, &done) && done.kind == STORE_DONE_READ);
    return g_read_bytes;
}

static void expect_record(struct rig *rig, struct store_read *read, uint32_t number, uint32_t len,
                          bool with_value)
{
    struct rig_key key = rig_key(1, number);
    uint8_t *value = rig_value(number + 1, len);
    assert_int_equal(read->status, 0);
    assert_int_equal(read->record.key_len, key.key_len);
    assert_memory_equal(read->record.key, key.key, key.key_len);
    assert_int_equal(read->record.raw_len, len);
    assert_memory_equal(read->record.hash.bytes, content_hash(value, len).bytes, 16);
    if (with_value)
        assert_memory_equal(read->record.value, value, len);
    free(value);
    store_read_end(rig->store, read);
}

/* Reads a key by its fingerprint, and returns the bytes that this has cost. */
static uint64_t key_cost(struct rig *rig, uint32_t number, uint32_t len)
{
    struct rig_key key = rig_key(1, number);
    struct store_read read = read_of(&key, store_needs_no_value);
    assert_false(store_read(rig->store, &read, rig->now));
    uint64_t bytes = finish_reads(rig, 1);
    expect_record(rig, &read, number, len, false);
    return bytes;
}

static void put_durably(struct rig *rig, uint32_t number, uint32_t len)
{
    put(rig, 1, number, 1, len);
    rig_run(rig);
}

/* Returns the offset of a record's block in segment 1. */
static uint64_t block_of(struct rig *rig, uint32_t number)
{
    struct rig_key key = rig_key(1, number);
    struct store_read read = read_of(&key, NULL);
    store_lookup(rig->store, &read, 1);
    return location_offset(read.location);
}

/* A key costs the same for any large value, also after a restart. */
static void a_key_costs_one_small_read(void **state)
{
    static const uint32_t lens[] = {17000, 20 << 10, LARGE, 700000};
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < KHO_COUNT_OF(lens); i++)
        put_durably(rig, i, lens[i]);

    for (int round = 0; round < 2; round++) {
        for (uint32_t i = 0; i < KHO_COUNT_OF(lens); i++) {
            assert_in_range(key_cost(rig, i, lens[i]), 1, KEY_READ_MAX);
            assert_int_equal(check(rig, 1, i, 1, lens[i]), 0);
        }
        rig_crash(rig);
    }
}

/* Around the limit of small records, a size class does not tell the kind of a block. */
static void every_size_near_the_limit(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t len = BLOCK_RAW_MAX - 200; len < BLOCK_RAW_MAX + 400; len += 17) {
        put_durably(rig, len, len);
        assert_true(key_cost(rig, len, len) > 0);
        assert_int_equal(check(rig, 1, len, 1, len), 0);
    }
}

static bool needs_even_values(const struct record *record)
{
    assert_null(record->value);
    return record->raw_len % 2 == 0;
}

/* Reads of one block that need different parts of it each get theirs, in whichever order they
 * start. */
static void readers_of_keys_and_values_meet(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < 12; i++) {
        uint32_t len = (i < 6 ? 17000 : LARGE) + i % 2;
        put_durably(rig, i, len);
        struct rig_key key = rig_key(1, i);
        struct store_read reads[] = {read_of(&key, store_needs_no_value), read_of(&key, NULL),
                                     read_of(&key, needs_even_values)};
        for (uint32_t k = 0; k < 3; k++)
            assert_false(store_read(rig->store, &reads[(i + k) % 3], rig->now));
        finish_reads(rig, 3);
        expect_record(rig, &reads[0], i, len, false);
        expect_record(rig, &reads[1], i, len, true);
        expect_record(rig, &reads[2], i, len, len % 2 == 0);
    }
    assert_int_equal(store_markers(rig->store, NULL, 0), 0);
}

/* Damage that a read of the key meets is recorded like any other (R2). */
static void damaged_key_part(void **state)
{
    static const uint32_t offsets[] = {85, 112, BLOCK_HEADER + 50,
                                       BLOCK_HEADER + BLOCK_KEY_PART - 1, 0 /* unreadable */};
    struct rig *rig = *state;
    rig_ready(rig);
    for (uint32_t i = 0; i < KHO_COUNT_OF(offsets); i++) {
        struct rig_key key = rig_key(1, i);
        put_durably(rig, i, LARGE);

        uint64_t at = block_of(rig, i) + offsets[i];
        if (offsets[i] != 0) {
            memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1), at, 1);
        } else {
            rig->disk.bad_segment = 1;
            rig->disk.bad_from = at + 600;
            rig->disk.bad_to = at + 601;
        }

        struct store_read read = read_of(&key, store_needs_no_value);
        assert_false(store_read(rig->store, &read, rig->now));
        finish_reads(rig, 1);
        assert_int_equal(read.status, offsets[i] != 0 ? KHO_EDAMAGED : -EIO);
        store_read_end(rig->store, &read);
        assert_int_equal(rig_probe(rig, &key, NULL), WIRE_VALUE_UNKNOWN);
        assert_true(store_markers(rig->store, NULL, 0) > 0);
    }
}

/* A read of the key does not see a corrupt value. The scrub does, and the record is then lost. */
static void damaged_value_part(void **state)
{
    struct rig *rig = *state;
    struct rig_key key = rig_key(1, 1);
    rig->options.scrub_ms = 2000;
    rig_ready(rig);
    put_durably(rig, 1, LARGE);
    memory_disk_flip(memory_disk_file(&rig->disk, FILE_SEGMENT, 1),
                     block_of(rig, 1) + BLOCK_HEADER + BLOCK_KEY_PART, 1);
    assert_in_range(key_cost(rig, 1, LARGE), 1, KEY_READ_MAX);

    for (int i = 0; rig_probe(rig, &key, NULL) != WIRE_VALUE_UNKNOWN; i++) {
        assert_true(i < 100);
        rig_pass(rig, 100);
    }
    struct store_read read = read_of(&key, store_needs_no_value);
    assert_true(store_read(rig->store, &read, rig->now));
    assert_int_equal(read.status, KHO_EUNKNOWN);
    store_read_end(rig->store, &read);
}

/* The key of an old block costs its value, until compaction has copied it. */
static void old_blocks_change_over(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    g_writes_old_blocks = true;
    put_durably(rig, 1, LARGE);
    g_writes_old_blocks = false;
    rig_crash(rig);
    assert_true(key_cost(rig, 1, LARGE) > LARGE);

    rig->store->shared.options.compact_rate = 1 << 30;
    for (uint64_t version = 1; memory_disk_file(&rig->disk, FILE_SEGMENT, 1) != NULL; version++) {
        assert_true(version < 200);
        put(rig, 1, 2, version, LARGE);
        rig_pass(rig, 100);
    }
    rig->store->shared.options.compact_rate = 0;
    rig_crash(rig);
    assert_in_range(key_cost(rig, 1, LARGE), 1, KEY_READ_MAX);
    assert_int_equal(check(rig, 1, 1, 1, LARGE), 0);
}

/* 0.6.0 would take a split block for damage, so a manifest that it refuses is durable first. */
static void the_manifest_changes_over_first(void **state)
{
    struct rig *rig = *state;
    rig_ready(rig);
    put_durably(rig, 1, 100);
    rig_stop(rig);

    struct inode *file = memory_disk_file(&rig->disk, FILE_MANIFEST, 0);
    XXH128_canonical_t checksum;
    kho_store16(file->data + 4, 11);
    XXH128_canonicalFromHash(&checksum,
                             XXH3_128bits_withSeed(file->data + 32, kho_load64(file->data + 8) - 32,
                                                   XXH3_64bits(file->data, 16)));
    memcpy(file->data + 16, checksum.digest, 16);
    memcpy(file->stable, file->data, 32);

    rig_crash(rig);
    assert_int_equal(store_phase(rig->store), STORE_READY);
    assert_int_equal(kho_load16(memory_disk_file(&rig->disk, FILE_MANIFEST, 0)->stable + 4), 12);
}

int main(void)
{
#define BOTH(name)                                                                                 \
    cmocka_unit_test_setup_teardown(name, setup, teardown),                                        \
    {                                                                                              \
        #name "_encrypted", name, setup_encrypted, teardown, NULL                                  \
    }
    const struct CMUnitTest tests[] = {
        BOTH(a_key_costs_one_small_read),
        BOTH(every_size_near_the_limit),
        BOTH(readers_of_keys_and_values_meet),
        BOTH(damaged_key_part),
        BOTH(damaged_value_part),
        BOTH(old_blocks_change_over),
        cmocka_unit_test_setup_teardown(the_manifest_changes_over_first, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
