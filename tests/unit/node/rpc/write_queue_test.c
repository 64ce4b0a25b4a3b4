/* write_queue_test.c: a limit on the queue of writes does not shed puts on an idle disk for long.
 */
#include "node/rpc/write_queue.h"
#include "tests/lib/unit.h"

#include <internal/base/queue_times.h>

/* After a stall, the disk seems to write 1 MB per second, and the tenant's last record had 16 MiB.
 * Both are only guesses about the next put, which may be small. */
static void test_one_put_blocks_its_tenant_briefly(void **state)
{
    (void)state;
    static struct server server;
    static struct account account;
    static struct conn conn = {.shared = &server.shared, .account = &account};
    server.write_queue.limited_until_ns = KHO_OVERLOAD_KEPT_NS;
    server.write_queue.done.bytes = 1000000;
    server.write_queue.done.busy_ns = 1000000000;
    conn_tenant(&conn)->record_bytes = 16 << 20;

    assert_true(write_queue_admits(&conn));
    assert_false(write_queue_admits(&conn));

    server.shared.now.mono_ns += 2 * KHO_SHORT_QUEUE_NS;
    assert_true(write_queue_admits(&conn));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_put_blocks_its_tenant_briefly),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
