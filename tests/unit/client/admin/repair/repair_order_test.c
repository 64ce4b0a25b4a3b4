/* repair_order_test.c: tests the order in which a repair handles partitions. */
#include "client/admin/repair/repair_partition.h"
#include "client/admin/repair/repair_state.h"
#include "tests/lib/unit.h"

/* Each partition that needs repair is returned once, in order of increasing number of intact,
 * reachable replicas. */
static void test_fewest_copies_first(void **state)
{
    (void)state;
    uint8_t work[2] = {0xff, 0x7f}; /* all but the last of 16 */
    uint8_t backfills[2] = {0};
    uint8_t copies[16] = {3, 2, 1, 2, 0, 3, 1, REPLICA_INDEXES_MAX, 2, 1, 3, 3, 2, 1, 0, 1};
    static const uint32_t order[15] = {4, 14, 2, 6, 9, 13, 1, 3, 8, 12, 0, 5, 10, 11, 7};
    struct repair repair = {
        .needs_work = work, .backfilling = backfills, .copies = copies, .partitions = 16};
    uint32_t partition = 0;
    for (size_t i = 0; i < KHO_COUNT_OF(order); i++) {
        assert_true(repair_next_partition(&repair, &partition));
        assert_int_equal(partition, order[i]);
    }
    assert_false(repair_next_partition(&repair, &partition));
    assert_false(repair_next_partition(&repair, &partition));
}

/* While a backfill is pending for partitions with one intact replica, the repair starts no
 * partition that has more intact replicas. */
static void test_backfill_before_others(void **state)
{
    (void)state;
    uint8_t work[1] = {0xff};
    uint8_t backfills[1] = {0x06}; /* two partitions with one intact replica */
    uint8_t copies[8] = {2, 1, 1, 1, 0, 3, 2, 1};
    static const uint32_t order[] = {4, 3, 7};
    uint8_t planned = 0;
    struct repair repair = {.needs_work = work,
                            .backfilling = backfills,
                            .copies = copies,
                            .partitions = 8,
                            .backfill = (struct repair_backfill *)(void *)&planned,
                            .backfill_copies = 1};
    uint32_t partition = 0;
    for (size_t i = 0; i < KHO_COUNT_OF(order); i++) {
        assert_true(repair_next_partition(&repair, &partition));
        assert_int_equal(partition, order[i]);
    }
    assert_false(repair_next_partition(&repair, &partition));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_fewest_copies_first),
                                       cmocka_unit_test(test_backfill_before_others)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
