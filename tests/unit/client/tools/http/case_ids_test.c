/* case_ids_test.c: no form of a hold's name keeps the id of its case. */
#include <stdlib.h>
#include <string.h>

#include "client/tools/http/case_ids.h"
#include "tests/lib/unit.h"

static void test_ids_are_removed(void **state)
{
    static const char *const cases[][2] = {
        {"", ""},
        {"people kho.health kho_cluster_holds", "people kho.health kho_cluster_holds"},
        {"\"kho.hold.bribery-17.0123456789ab\"", "\"kho.hold.0123456789ab\""},
        {"kho.hold.v.2_a.0123456789ab.000003.full.", "kho.hold.0123456789ab.000003.full."},
        {"kho.hold.a.fedcba987654.0123456789ab is gone", "kho.hold.0123456789ab is gone"},
        {"kho.hold.kho.hold.a.0123456789ab", "kho.hold.0123456789ab"},
        {"kho.hold.a.0123456789ab, kho.hold.cut.0123", "kho.hold.0123456789ab, kho.hold."},
    };
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        char *text = strdup(cases[i][0]);
        text[case_ids_remove(text, strlen(text))] = '\0';
        assert_string_equal(text, cases[i][1]);
        free(text);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_ids_are_removed)};
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
