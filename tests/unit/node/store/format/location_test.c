/* location_test.c: tests how the index encodes the location of a block. */
#include "node/store/format/block.h"
#include "node/store/format/location.h"
#include "node/store/index/index.h"
#include "tests/lib/unit.h"

/* A location can represent every size up to the largest block, and rounds it up only slightly. */
static void locations(void **state)
{
    (void)state;
    for (uint32_t bytes = 1; bytes <= 192 + KHO_RECORD_MAX; bytes += 1 + bytes / 1000) {
        uint64_t location = location_encode(7, 64 * 1234, bytes);
        assert_true(location_bytes(location) >= bytes);
        if (bytes <= 192 + BLOCK_RAW_MAX)
            assert_true(location_bytes(location) < bytes + 512);
        else
            assert_true(location_bytes(location) <= bytes + bytes / 10 * 3);
        assert_int_equal(location_slot(location), 7);
        assert_int_equal(location_offset(location), 64 * 1234);
        assert_true(location < LOCATION_UNKNOWN);
    }
    uint64_t last =
        location_encode(LOCATION_SLOTS_MAX - 1, (256u << 20) - 64, 192 + KHO_RECORD_MAX);
    assert_true(last < LOCATION_UNKNOWN);
    assert_int_equal(location_slot(last), LOCATION_SLOTS_MAX - 1);
    assert_int_equal(location_offset(last), (256u << 20) - 64);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(locations),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
