/* preview_memory_test.c: the calls that predict a placement fail cleanly if any allocation fails.
 * The linker redirects malloc() and calloc() to the wrappers below. The leak checker of the test
 * build verifies that all other memory is freed. */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include <internal/api/admin.h>
#include <internal/proto/map.h>

/* Allocation number `fail_at` fails, unless that is 0. */
static uint32_t allocations, fail_at;

void *__real_malloc(size_t size);
void *__real_calloc(size_t count, size_t size);
void *__wrap_malloc(size_t size);
void *__wrap_calloc(size_t count, size_t size);

void *__wrap_malloc(size_t size)
{
    return ++allocations == fail_at ? NULL : __real_malloc(size);
}

void *__wrap_calloc(size_t count, size_t size)
{
    return ++allocations == fail_at ? NULL : __real_calloc(count, size);
}

/* A failed preview names the cause and leaves the map untouched. */
static void test_cluster_preview(void **state)
{
    (void)state;
    static uint8_t bytes[KHO_MAP_SIZE_MAX];
    const struct kho_cluster_plan plan = {.addresses = "a:1,b:1,c:1,d:1", .partitions = 16};
    for (uint32_t n = 1;; n++) {
        char message[200] = "";
        struct map map;
        allocations = 0;
        fail_at = n;
        int rc = kho_cluster_preview(&plan, bytes, message, sizeof message);
        fail_at = 0;
        if (allocations < n) {
            assert_true(n > 4 && rc > 0);
            assert_int_equal(map_decode(bytes, (size_t)rc, &map), 0);
            assert_int_equal(map.node_count, 4);
            return;
        }
        assert_int_equal(rc, -ENOMEM);
        assert_non_null(strstr(message, "out of memory"));
        assert_int_equal(kho_load64(bytes), 0);
    }
}

/* A failed computation leaves the shares untouched. */
static void test_node_shares(void **state)
{
    (void)state;
    enum { NODES = 4 };
    struct kho_map_node nodes[NODES];
    double shares[NODES] = {0};
    for (int i = 0; i < NODES; i++)
        nodes[i] = (struct kho_map_node){.weight = 100, .state = KHO_STATE_UP};
    for (uint32_t n = 1;; n++) {
        allocations = 0;
        fail_at = n;
        int rc = kho_node_shares(nodes, NODES, 3, shares);
        fail_at = 0;
        bool failed = allocations >= n;
        assert_int_equal(rc, failed ? -ENOMEM : 0);
        for (int i = 0; i < NODES; i++)
            assert_int_equal((int)(shares[i] * 100 + 0.5), failed ? 0 : 75);
        if (!failed) {
            assert_true(n > 2);
            return;
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_cluster_preview),
        cmocka_unit_test(test_node_shares),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
