/* block_lookup_test.c: tests looking up records by version in a decompressed block. */
#include "node/store/read/block_lookup.h"
#include "tests/lib/unit.h"

enum { RECORDS = 60, CAPACITY = 32 << 10 };

/* Builds a block of `records` records whose header claims `said` records. The key and value of each
 * record encode its number, and `counter_of` gives its version. */
static struct block_lookup *block_make(uint32_t records, uint32_t said,
                                       uint64_t (*counter_of)(uint32_t))
{
    static uint8_t raw[BLOCK_RAW_MAX];
    static uint64_t memory[CAPACITY / 8];
    uint32_t used = 0;
    for (uint32_t i = 0; i < records; i++) {
        uint8_t key[4], value[100];
        kho_store32(key, i);
        memset(value, (int)i, sizeof value);
        struct record r = {.collection = 1 + i % 2,
                           .key_len = sizeof key,
                           .version = {.counter = counter_of(i), .writer = 9},
                           .raw_len = i,
                           .stored_len = i,
                           .hash = content_hash(value, i),
                           .key = key,
                           .value = value};
        used += (uint32_t)record_encode(&r, raw + used);
    }
    assert_true(block_lookup_bytes(said, used) <= sizeof memory);
    struct block_lookup *d = block_lookup_init(memory, said, used);
    memcpy(block_lookup_raw(d), raw, used);
    return d;
}

/* Returns the number of matching records, and sets *ret_mine if record `number` is among them. */
static uint32_t search(const struct block_lookup *d, uint32_t number, uint64_t counter,
                       bool *ret_mine)
{
    struct block_lookup_search s =
        block_lookup_search(d, 1 + number % 2, (struct version){.counter = counter, .writer = 9});
    struct record r;
    uint32_t found = 0;
    *ret_mine = false;
    while (block_lookup_next(d, &s, &r)) {
        assert_int_equal(r.version.counter, counter);
        assert_int_equal(r.collection, 1 + number % 2);
        *ret_mine = *ret_mine || kho_load32(r.key) == number;
        found++;
    }
    return found;
}

static uint64_t counter_own(uint32_t i)
{
    return ((uint64_t)1700000000000u << 20) + i * 7919u;
}
static uint64_t counter_same(uint32_t i)
{
    (void)i;
    return 5;
}

/* Each record is found by its own version and by no other. */
static void found(void **state)
{
    bool mine;
    (void)state;
    for (uint32_t records = 1; records <= RECORDS; records++) {
        struct block_lookup *d = block_make(records, records, counter_own);
        block_lookup_fill(d);
        for (uint32_t i = 0; i < records; i++) {
            block_lookup_prefetch_slot(d, (struct version){counter_own(i), 9});
            block_lookup_prefetch_record(d, (struct version){counter_own(i), 9}, 300);
            assert_int_equal(search(d, i, counter_own(i), &mine), 1);
            assert_true(mine);
            assert_int_equal(search(d, i, counter_own(i) + 1, &mine), 0);
            assert_int_equal(search(d, i + 1, counter_own(i), &mine), 0);
        }
    }
}

/* Records with the same version are all found, each in its own collection. */
static void same_version(void **state)
{
    bool mine;
    (void)state;
    struct block_lookup *d = block_make(RECORDS, RECORDS, counter_same);
    block_lookup_fill(d);
    for (uint32_t i = 0; i < RECORDS; i++) {
        assert_int_equal(search(d, i, 5, &mine), RECORDS / 2);
        assert_true(mine);
    }
}

/* Prefetching and searching for an absent version terminate however full the table is. */
static void full(void **state)
{
    bool mine;
    (void)state;
    for (uint32_t records = 1; records <= RECORDS; records++) {
        struct block_lookup *d = block_make(records, records, counter_own);
        block_lookup_fill(d);
        for (uint64_t counter = 1; counter < 200; counter++) {
            block_lookup_prefetch_slot(d, (struct version){counter, 9});
            block_lookup_prefetch_record(d, (struct version){counter, 9}, 300);
            assert_int_equal(search(d, 1, counter, &mine), 0);
        }
    }
}

/* A wrong record count, or a record that extends past the end of the block, affects only the
 * records after that point. */
static void broken(void **state)
{
    bool mine;
    (void)state;
    for (uint32_t said = RECORDS / 2; said <= RECORDS + 10; said += RECORDS / 2 + 10) {
        struct block_lookup *d = block_make(RECORDS, said, counter_own);
        block_lookup_fill(d);
        for (uint32_t i = 0; i < RECORDS; i++)
            assert_int_equal(search(d, i, counter_own(i), &mine), i < said);
    }
    struct block_lookup *d = block_make(RECORDS, RECORDS, counter_own);
    uint8_t *at = block_lookup_raw(d);
    for (uint32_t i = 0; i < 10; i++)
        at += KHO_RECORD_HEADER + KHO_LINEAGE_SIZE + 4 + i;
    kho_store32(at + 24, UINT32_MAX);
    block_lookup_fill(d);
    for (uint32_t i = 0; i < RECORDS; i++)
        assert_int_equal(search(d, i, counter_own(i), &mine), i < 10);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(found),
        cmocka_unit_test(same_version),
        cmocka_unit_test(full),
        cmocka_unit_test(broken),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
