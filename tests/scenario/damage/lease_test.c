/* lease_test.c: the repair lease decides which of several clients repairs. */
#include "tests/scenario/lib/story.h"

#include <errno.h>

struct lease_outcome {
    int status;
    struct kho_lease lease;
    char name[KHO_LEASE_NAME + 1];
};

static struct lease_outcome request_lease(struct sim_client *sim_client, const char *name,
                                          uint32_t ttl_ms)
{
    struct call_result a = {0};
    assert_int_equal(submit_lease(&a, sim_client, name, ttl_ms, 10000), 0);
    assert_true(call_result_wait(&a, sim_client, 20 * SIM_S));
    struct lease_outcome reply = {.status = a.status, .lease = a.lease};
    snprintf(reply.name, sizeof reply.name, "%s", a.lease.name);
    call_result_fini(&a);
    return reply;
}

static struct sim_client *add_client(struct story *s)
{
    struct sim_client *sim_client = story_add_admin(s);
    struct outcome read = story_read(s, sim_client, CLIENT_GET, "r0", 10000);
    assert_int_equal(read.status, 0);
    return sim_client;
}

/* A client keeps the lease as long as it renews it. If the holder dies, another client gets the
 * lease when it expires. A released lease is available at once. */
static void test_one_holder(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    story_fill(s, "r", 3);
    struct sim_client *second = add_client(s);
    struct sim_client *first = s->admin;
    struct lease_outcome reply = request_lease(first, "first", 5000);
    assert_int_equal(reply.status, 0);
    assert_true(reply.lease.held);
    for (int i = 0; i < 4; i++) {
        story_run_ms(s, 3000);
        assert_true(request_lease(first, "first", 5000).lease.held);
        reply = request_lease(second, "second", 5000);
        assert_int_equal(reply.status, 0);
        assert_false(reply.lease.held);
        assert_string_equal(reply.name, "first");
        assert_true(reply.lease.left_ms > 4000 && reply.lease.left_ms <= 5000);
    }
    sim_client_crash(first);
    assert_false(request_lease(second, "second", 5000).lease.held);
    story_run_ms(s, 5000);
    assert_true(request_lease(second, "second", 5000).lease.held);
    sim_client_start(first);
    assert_false(request_lease(first, "first", 5000).lease.held);
    assert_true(request_lease(second, "second", 0).lease.held);
    assert_true(request_lease(first, NULL, 5000).lease.held);
    assert_string_equal(request_lease(second, "second", 5000).name, "");
    story_end(s);
}

/* The map authority manages the lease. While it is unreachable, all clients use the next node that
 * responds. */
static void test_authority_unreachable(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    story_fill(s, "r", 3);
    struct sim_client *second = add_client(s);
    struct sim_client *first = s->admin;
    unsigned authority = client_map(first->client)->authority;
    assert_true(request_lease(first, "first", 5000).lease.held);
    node_kill(&s->nodes[authority]);
    assert_true(request_lease(first, "first", 5000).lease.held);
    assert_false(request_lease(second, "second", 5000).lease.held);
    node_kill(&s->nodes[(authority + 1) % 3]);
    node_kill(&s->nodes[(authority + 2) % 3]);
    assert_int_equal(request_lease(first, "first", 5000).status, KHO_EUNAVAILABLE);
    for (unsigned i = 0; i < 3; i++)
        story_start(s, i);
    story_run_ms(s, 5000); /* both clients reconnect to the authority */
    /* The lease is kept only in memory, so after the restart the first client to request it gets
     * it. */
    assert_true(request_lease(second, "second", 5000).lease.held);
    assert_false(request_lease(first, "first", 5000).lease.held);
    story_end(s);
}

/* Two concurrent repairs do no harm. The lease does not rule them out, because clients that cannot
 * reach the map authority request it from another node. */
static void test_two_at_once(void **state)
{
    (void)state;
    for (uint64_t seed = 10; seed < 20; seed++) {
        struct story *s = story_begin(NULL, seed);
        story_fill(s, "r", 40);
        struct sim_client *second = add_client(s);
        node_kill(&s->nodes[1]);
        story_fill(s, "r", 20); /* overwrites existing records */
        story_fill(s, "q", 40);
        story_start(s, 1);
        struct call_result a = {0}, b = {0};
        assert_int_equal(submit_repair(&a, s->admin, NULL), 0);
        assert_int_equal(submit_repair(&b, second, NULL), 0);
        story_fill(s, "w", 10);
        assert_true(call_result_wait(&a, s->admin, 600 * SIM_S));
        assert_true(call_result_wait(&b, second, 600 * SIM_S));
        assert_int_equal(a.status, 0);
        assert_int_equal(b.status, 0);
        call_result_fini(&a);
        call_result_fini(&b);
        story_flush(s);
        story_expect_verified(s);
        story_expect_filled(s, second, "r", 40);
        story_expect_filled(s, second, "q", 40);
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_holder),
        cmocka_unit_test(test_authority_unreachable),
        cmocka_unit_test(test_two_at_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
