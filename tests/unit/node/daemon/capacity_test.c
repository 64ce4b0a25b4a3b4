/* capacity_test.c: the node knows how much disk it needs. */
#include "node/daemon/capacity.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include <internal/base/quantities.h>

/* A volume needs space for three segments per shard, plus the reserved free space. On a small
 * volume, the default segment size is reduced. */
static void test_volume(void **state)
{
    (void)state;
    char text[CAPACITY_TEXT_MAX];
    assert_true(capacity_volume_fits("d", 7 * GIB, 8, 256 * MIB, GIB, text));
    assert_false(capacity_volume_fits("d", 7 * GIB - 1, 8, 256 * MIB, GIB, text));
    assert_non_null(strstr(text, "the volume of d is too small: 7167 MiB are available, but 7168 "
                                 "MiB are needed (8 shards with 3 segments of 256 MiB each"));
    assert_int_equal(capacity_segment_bytes(UINT64_MAX, 256, GIB), 256 * MIB);
    assert_int_equal(capacity_segment_bytes(7 * GIB, 8, GIB), 256 * MIB);
    assert_int_equal(capacity_segment_bytes(7 * GIB - 1, 8, GIB), 128 * MIB);
    assert_int_equal(capacity_segment_bytes(3 * GIB, 8, GIB), 64 * MIB);
    assert_int_equal(capacity_segment_bytes(0, 8, GIB), 32 * MIB);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_volume),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
