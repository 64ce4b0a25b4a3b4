/* openssl_speed_test.c: tests when `kho-node check` recommends a newer OpenSSL. */
#include "node/daemon/openssl_speed.h"

#include <string.h>

#include "tests/lib/unit.h"

/* Only a release of 3.0 is slow, and only on a CPU that has the wide instructions. */
static void advice_needs_old_openssl_and_wide_cpu(void **state)
{
    (void)state;
    assert_non_null(strstr(openssl_speed_advice(0x30000130, true), "OpenSSL 3.1 or later"));
    assert_string_equal(openssl_speed_advice(0x30000130, false), "");
    assert_string_equal(openssl_speed_advice(0x30100000, true), "");
    assert_string_equal(openssl_speed_advice(0x40000000, true), "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(advice_needs_old_openssl_and_wide_cpu)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
