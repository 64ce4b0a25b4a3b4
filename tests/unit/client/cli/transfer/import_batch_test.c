/* import_batch_test.c: tests how an import retries a write that is in doubt. */
#include "client/cli/transfer/import_batch.h"
#include "tests/lib/unit.h"

/* Returns a batch whose only record has been sent once, and is in doubt. */
static struct batch *batch_in_doubt(void)
{
    const struct format_record record = {.key = (const uint8_t *)"k", .key_len = 1};
    const struct kho_result result = {
        .status = KHO_EINDOUBT, .outcome = KHO_IN_DOUBT, .token = {{7}}};
    struct batch *batch = batch_create(NULL, 1, 0);
    batch_add(batch, &record, 0);
    assert_int_equal(batch_collect_waiting(batch), 1);
    batch_apply_put_results(batch, &result, 1);
    assert_int_equal(batch_collect_waiting(batch), 1);
    assert_int_equal(batch->items[0].token->bytes[0], 7);
    return batch;
}

/* If the token shows that the write was not applied, the record is written again without it. */
static void test_not_applied(void **state)
{
    (void)state;
    const struct kho_result result = {.status = KHO_ENOTAPPLIED, .outcome = KHO_NOT_APPLIED};
    struct batch *batch = batch_in_doubt();
    batch_apply_put_results(batch, &result, 1);
    assert_int_equal(batch_collect_waiting(batch), 1);
    assert_null(batch->items[0].token);
    batch_destroy(batch);
}

/* A write whose outcome can never be known is not retried, and does not stop the import. */
static void test_undecidable(void **state)
{
    (void)state;
    const struct kho_result result = {.status = KHO_EUNDECIDABLE, .outcome = KHO_IN_DOUBT};
    struct batch *batch = batch_in_doubt();
    batch_apply_put_results(batch, &result, 1);
    assert_int_equal(batch->slots[0].state, SLOT_FAILED);
    assert_false(batch_error_stops_import(batch->slots[0].status));
    batch_destroy(batch);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_not_applied),
        cmocka_unit_test(test_undecidable),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
