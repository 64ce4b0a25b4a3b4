/* import_batch_test.c: tests which records an import skips, and how it retries a write that is in
 * doubt. */
#include "client/tools/ops/transfer/import_batch.h"
#include "client/tools/ops/transfer/key_set.h"
#include "tests/lib/unit.h"

#include <internal/proto/key.h>

static struct batch *batch_of_one(enum batch_step step)
{
    const struct format_record record = {.key = (const uint8_t *)"k", .key_len = 1};
    struct batch *batch = batch_create(NULL, 1, 0);
    batch_add(batch, &record, 0);
    batch->step = step;
    return batch;
}

/* A record that was expected to be new does not replace a different one. */
static void test_key_is_not_new(void **state)
{
    (void)state;
    struct batch *batch = batch_of_one(BATCH_CREATE);
    assert_int_equal(batch_collect_waiting(batch), 1);
    assert_int_equal(batch->items[0].condition, KHO_IF_ABSENT);
    batch_apply_put_results(batch, &(struct kho_result){.status = KHO_ECHANGED}, 1);
    assert_int_equal(batch->step, BATCH_STAT);
    assert_int_equal(batch_collect_waiting(batch), 1);
    batch_apply_read_results(batch, &(struct kho_result){.value_len = 5}, 1);
    assert_int_equal(batch->slots[0].state, SLOT_FAILED);
    assert_true(batch->found_keys);
    batch_destroy(batch);
}

/* A guarded put of a new key accepts no erasure's tombstone. After such a
 * refusal, the batch must pass the ledger again. */
static void test_guard(void **state)
{
    (void)state;
    struct batch *batch = batch_of_one(BATCH_CREATE);
    batch->guarded = batch->checked = true;
    batch->slots[0].guarded.verdict = GUARD_ADMITTED;
    assert_int_equal(batch_collect_waiting(batch), 1);
    assert_int_equal(batch->items[0].version.counter, 1);
    batch_apply_put_results(batch, &(struct kho_result){.status = KHO_ECHANGED}, 1);
    assert_int_equal(batch_collect_waiting(batch), 1);
    batch_apply_read_results(batch,
                             &(struct kho_result){.status = KHO_ENOTFOUND, .version = {9, 0}}, 1);
    assert_false(batch->checked);
    assert_int_equal(batch->slots[0].guarded.verdict, GUARD_UNCHECKED);
    batch->checked = true;
    batch->slots[0].guarded.verdict = GUARD_ADMITTED;
    assert_int_equal(batch_collect_waiting(batch), 1);
    assert_int_equal(batch->items[0].version.counter, 9);
    batch_destroy(batch);
}

/* A guarded put replaces an unreadable record only on the condition of the import's own tombstone.
 */
static void test_guard_of_damaged_record(void **state)
{
    (void)state;
    struct batch *batch = batch_of_one(BATCH_STAT);
    batch->guarded = true;
    assert_int_equal(batch_collect_waiting(batch), 1);
    batch_apply_read_results(batch, &(struct kho_result){.status = KHO_EDAMAGED}, 1);
    assert_int_equal(batch->step, BATCH_DELETE);
    assert_int_equal(batch_collect_waiting(batch), 1);
    batch_apply_delete_results(batch, &(struct kho_result){.version = {9, 0}}, 1);
    assert_true(batch->step == BATCH_PUT && !batch->checked);

    batch->checked = true;
    batch->slots[0].guarded.verdict = GUARD_ADMITTED;
    assert_int_equal(batch_collect_waiting(batch), 1);
    assert_int_equal(batch->items[0].condition, KHO_IF_ABSENT);
    assert_int_equal(batch->items[0].version.counter, 9);
    batch_destroy(batch);
}

/* A write that later ones have hidden is not repeated, and does not stop the import. */
static void test_undecidable(void **state)
{
    (void)state;
    const struct kho_result result = {.status = KHO_EUNDECIDABLE, .outcome = KHO_IN_DOUBT};
    for (int creates = 0; creates < 2; creates++) {
        struct batch *batch = batch_of_one(creates ? BATCH_CREATE : BATCH_PUT);
        assert_int_equal(batch_collect_waiting(batch), 1);
        batch_apply_put_results(batch, &result, 1);
        assert_int_equal(batch->slots[0].state, SLOT_FAILED);
        assert_false(batch_error_stops_import(batch->slots[0].status));
        batch_destroy(batch);
    }
}

/* A write in doubt is repeated only after its token has shown that it was not applied. */
static void test_not_applied(void **state)
{
    (void)state;
    const struct kho_result doubt = {
        .status = KHO_EINDOUBT, .outcome = KHO_IN_DOUBT, .token = {{7}}};
    const struct kho_result verdict = {.status = KHO_ENOTAPPLIED, .outcome = KHO_NOT_APPLIED};
    for (int creates = 0; creates < 2; creates++) {
        struct batch *batch = batch_of_one(creates ? BATCH_CREATE : BATCH_PUT);
        assert_int_equal(batch_collect_waiting(batch), 1);
        batch_apply_put_results(batch, &doubt, 1);
        assert_int_equal(batch_collect_waiting(batch), 1);
        assert_true(batch_writes(batch));
        assert_int_equal(batch->items[0].token->bytes[0], 7);
        batch_apply_put_results(batch, &verdict, 1);
        assert_int_equal(batch->step, creates ? BATCH_STAT : BATCH_PUT);
        assert_int_equal(batch_collect_waiting(batch), 1);
        assert_null(batch->items[0].token);
        batch_destroy(batch);
    }
}

/* A token is presented only a few times. */
static void test_in_doubt(void **state)
{
    (void)state;
    const struct kho_result result = {.status = KHO_EINDOUBT, .outcome = KHO_IN_DOUBT};
    struct batch *batch = batch_of_one(BATCH_PUT);
    for (int i = 0; i < BATCH_TRIES_MAX; i++) {
        assert_int_equal(batch_collect_waiting(batch), 1);
        batch_apply_put_results(batch, &result, 1);
    }
    assert_int_equal(batch->slots[0].state, SLOT_FAILED);
    batch_destroy(batch);
}

/* Makes two strings with the same XXH3-128. XXH3 multiplies each pair of words, after an XOR with
 * its published constants, and also adds their sum. Here the sums are equal, and the factors
 * swapped. */
static void craft_twins(uint8_t twins[2][32])
{
    const uint64_t difference = 0xBE4BA423396CFEB8 ^ 0x1CAD21F72C81017C;
    memset(twins, 0, 2 * sizeof twins[0]);
    kho_store64(twins[0], 4);
    kho_store64(twins[0] + 8, difference ^ 4 ^ (UINT64_C(1) << 63));
    for (size_t i = 0; i < 2; i++)
        kho_store64(twins[1] + 8 * i, kho_load64(twins[0] + 8 * (1 - i)) ^ difference);
    assert_memory_not_equal(twins[0], twins[1], 32);
    assert_true(XXH128_isEqual(XXH3_128bits(twins[0], 32), XXH3_128bits(twins[1], 32)));
}

/* A record is skipped only if its bytes are equal, and not just its content hash. A different
 * record is written only if it may replace the stored one. */
static void test_crafted_value(void **state)
{
    (void)state;
    uint8_t twins[2][32];
    struct kho_result stored[3];
    struct batch *batch = batch_create(NULL, 3, 0);
    batch->step = BATCH_STAT;
    craft_twins(twins);
    for (uint8_t i = 0; i < 3; i++) {
        const struct format_record record = {
            .key = &i, .key_len = 1, .value = twins[i > 0], .value_len = 32};
        const struct kho_id hash = content_hash(twins[0], 32);
        batch_add(batch, &record, i);
        batch->slots[i].may_replace = i == 1;
        stored[i] = (struct kho_result){.value = twins[0], .value_len = 32};
        memcpy(stored[i].hash, hash.bytes, sizeof hash.bytes);
    }
    for (enum batch_step step = BATCH_STAT; step <= BATCH_GET; step++) {
        assert_int_equal(batch->step, step);
        assert_int_equal(batch_collect_waiting(batch), 3);
        batch_apply_read_results(batch, stored, 3);
    }
    assert_int_equal(batch->step, BATCH_PUT);
    assert_int_equal(batch->slots[0].state, SLOT_SKIPPED);
    assert_int_equal(batch->slots[2].state, SLOT_FAILED);
    assert_int_equal(batch->slots[2].status, KHO_ECHANGED);
    assert_int_equal(batch_collect_waiting(batch), 1);
    assert_memory_equal(batch->items[0].value, twins[1], 32);
    batch_destroy(batch);
}

/* A crafted key is not taken for a duplicate of another. */
static void test_crafted_key(void **state)
{
    (void)state;
    uint8_t twins[2][32];
    struct key_set keys = {0};
    craft_twins(twins);
    key_set_insert(&keys, twins[0], 32)->number = 1;
    assert_int_equal(key_set_insert(&keys, twins[1], 32)->number, UINT64_MAX);
    assert_int_equal(key_set_insert(&keys, twins[0], 32)->number, 1);
    key_set_fini(&keys);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_guard),          cmocka_unit_test(test_guard_of_damaged_record),
        cmocka_unit_test(test_crafted_key),    cmocka_unit_test(test_crafted_value),
        cmocka_unit_test(test_key_is_not_new), cmocka_unit_test(test_undecidable),
        cmocka_unit_test(test_in_doubt),       cmocka_unit_test(test_not_applied),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
