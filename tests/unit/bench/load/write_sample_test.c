/* write_sample_test.c: tests which acknowledged writes a client of kho-bench keeps for its check.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "bench/load/write_sample.h"

static struct write_sample sample;

static void add(uint64_t number, uint64_t counter)
{
    write_sample_add(&sample, &(struct sampled_write){.number = number, .version = {counter, 0}});
}

/* Each record has one entry with its highest version, in whatever order its writes are reported. */
static void highest_version_stays(void **state)
{
    enum { RECORDS = 5000 };
    static const uint64_t counters[] = {2, 3, 1};
    (void)state;
    write_sample_init(&sample, 300);
    assert_null(write_sample_find(&sample, 0));

    for (uint64_t number = 0; number < RECORDS; number++)
        for (size_t i = 0; i < 3; i++)
            add(number, counters[i]);

    size_t position = 0, count = 0;
    for (const struct sampled_write *write; (write = write_sample_next(&sample, &position));) {
        assert_ptr_equal(write_sample_find(&sample, write->number), write);
        assert_int_equal(write->version.counter, 3);
        count++;
    }
    assert_int_equal(count, sample.count);
    assert_in_range(count, RECORDS - RECORDS / 10, RECORDS);
    assert_null(write_sample_find(&sample, RECORDS));
}

/* After a long run, half of the sample is recent, and the other half covers all times evenly. */
static void whole_run_is_covered(void **state)
{
    enum { PERIODS = 10, WRITES_PER_PERIOD = 100000, SHARE = WRITE_SAMPLE_SETS / PERIODS };
    size_t position = 0, found[PERIODS] = {0};
    (void)state;
    write_sample_init(&sample, 300);
    for (uint64_t number = 0; number < PERIODS * WRITES_PER_PERIOD; number++)
        add(number, 1);

    for (const struct sampled_write *write; (write = write_sample_next(&sample, &position));)
        found[write->number / WRITES_PER_PERIOD]++;
    assert_int_equal(sample.count, WRITE_SAMPLE_MAX);
    for (size_t i = 0; i < PERIODS - 1; i++)
        assert_in_range(found[i], SHARE - 100, SHARE + 100);
    assert_true(found[PERIODS - 1] > WRITE_SAMPLE_SETS);
}

/* The values of a full sample take at most 64 MiB, whatever their size. */
static void large_values_shrink_the_sample(void **state)
{
    static const struct {
        size_t value_bytes, writes;
    } cases[] = {{4096, 16384}, {4097, 8192}, {1 << 20, 64}, {KHO_VALUE_MAX, 4}};
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        write_sample_init(&sample, cases[i].value_bytes);
        for (uint64_t number = 0; number < 200000; number++)
            add(number, 1);

        size_t position = 0, count = 0;
        while (write_sample_next(&sample, &position) != NULL)
            count++;
        assert_int_equal(count, cases[i].writes);
        assert_int_equal(sample.count, count);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(highest_version_stays),
        cmocka_unit_test(whole_run_is_covered),
        cmocka_unit_test(large_values_shrink_the_sample),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
