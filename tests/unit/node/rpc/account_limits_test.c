/* account_limits_test.c: tests the arithmetic of a rate limit. */
#include "node/rpc/account_limits.h"
#include "tests/lib/unit.h"

/* Eight refused ballots take as much of a rate limit as one operation. */
static void test_refusals_cost_an_eighth(void **state)
{
    (void)state;
    const uint64_t now_ns = UINT64_C(5000000000);
    const struct accounts two_shards = {.shard_count = 2};
    struct account account = {.limited = true, .operations = {.rate = 100, .empty_ns = now_ns}};
    for (int i = 0; i < 8; i++) {
        account_discount_refusal(&two_shards, &account);
        account_charge(&two_shards, &account, 1, 0, now_ns);
    }
    assert_int_equal(account.operations.empty_ns - now_ns,
                     account_cost_ns(&two_shards, &account, 1, 0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_refusals_cost_an_eighth)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
