/* ledger_filter_test.c: a filter accepts exactly the entries that may suppress one of its keys. */
#include "client/tools/ops/erasure/ledger_filter.h"

#include <string.h>

#include "tests/lib/unit.h"

static bool accepts(struct ledger_filter *filter, uint16_t separator, const char *erased)
{
    const struct ledger_entry entry =
        ledger_entry_of(separator, erased, strlen(erased), (struct version){1, 0});
    return ledger_filter_accepts(filter, &entry);
}

static void keys_objects_and_groups_are_found_under_any_separator(void **state)
{
    static const char *const keys[] = {"hanoi:7/name", "hue:8/name", "9", "10/tax", "11/tax"};
    struct ledger_filter filter = {0};
    (void)state;
    assert_false(accepts(&filter, KHO_NO_SEPARATOR, "9"));

    for (size_t i = 0; i < KHO_COUNT_OF(keys); i++)
        ledger_filter_add(&filter, keys[i], strlen(keys[i]));

    for (size_t i = 0; i < KHO_COUNT_OF(keys); i++) {
        assert_true(accepts(&filter, KHO_NO_SEPARATOR, keys[i]));
        assert_true(accepts(&filter, LEDGER_OBJECT, keys[i]));
    }
    assert_true(accepts(&filter, '/', "hanoi:7/tax"));
    assert_true(accepts(&filter, ':', "hanoi:8"));

    assert_false(accepts(&filter, KHO_NO_SEPARATOR, "hanoi:7/tax"));
    assert_false(accepts(&filter, LEDGER_OBJECT, "hanoi:7/tax"));
    assert_false(accepts(&filter, '/', "hanoi:8"));
    ledger_filter_fini(&filter);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(keys_objects_and_groups_are_found_under_any_separator),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
