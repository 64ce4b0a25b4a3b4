/* origin_order_test.c: how an undo orders the origins and ballots that share a counter. */
#include <internal/base/aged_version.h>

#include "client/tools/ops/undo/history.h"
#include "tests/lib/unit.h"

#define BALLOT UINT32_C(0x80001234)

static void expect_order(bool objects, uint32_t first, uint32_t second, int order)
{
    const struct history history = {.settings = {.objects = objects}};
    const struct kho_version a = {.counter = 7, .writer = first};
    const struct kho_version b = {.counter = 7, .writer = second};
    assert_int_equal(history_compare(&history, a, b), order);
    assert_int_equal(history_compare(&history, b, a), -order);
}

static void a_write_back_follows_an_aged_record_and_its_ballot(void **state)
{
    (void)state;
    expect_order(false, BALLOT, AGED_WRITER, 0);
    expect_order(false, AGED_WRITER, AGED_WRITER + 2, -1);
    expect_order(false, BALLOT, AGED_WRITER + 2, -1);
    expect_order(false, BALLOT, AGED_WRITER + 2 * AGED_WRITERS, -1);
}

static void the_sweep_does_not_change_an_aged_object(void **state)
{
    (void)state;
    expect_order(true, BALLOT, AGED_WRITER, 0);
    expect_order(true, AGED_WRITER, AGED_WRITER + 2, 0);
    expect_order(true, BALLOT, AGED_WRITER + 2 * AGED_WRITERS, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_write_back_follows_an_aged_record_and_its_ballot),
        cmocka_unit_test(the_sweep_does_not_change_an_aged_object),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
