/* shedding_test.c: the nodes keep their queues short if the clients are too many to do so (R18).
 * All times are virtual. */
#include "tests/scenario/lib/overload.h"

/* One call per client is already too much, so only the nodes can keep their queues short. */
static void test_many_clients_beyond_a_limit(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_LIMIT, LOAD_PUT, 200, SHORT_MS);
    expect_goodput(t, 500, 60);
    end(t);
}

static void test_many_clients_beyond_the_disks(void **state)
{
    (void)state;
    struct trial *t = begin(BOTTLENECK_DISK, LOAD_GET, 200, SHORT_MS);
    expect_goodput(t, 500, 60);
    assert_true(sum_of_nodes(t, STAT_shed_by_disk) > 0);
    assert_int_equal(sum_of_nodes(t, STAT_shed_by_limit), 0);
    end(t);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_many_clients_beyond_a_limit),
        cmocka_unit_test(test_many_clients_beyond_the_disks),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
