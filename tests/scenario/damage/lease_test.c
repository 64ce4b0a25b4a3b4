/* lease_test.c: of several clients that could repair, which one does? */
#include "tests/scenario/lib/story.h"

#include <errno.h>

struct told {
    int status;
    struct kho_lease lease;
    char name[KHO_LEASE_NAME + 1];
};

static struct told ask(struct client_end *end, const char *name, uint32_t ttl_ms)
{
    struct answer a = {0};
    assert_int_equal(answer_lease(&a, end, name, ttl_ms, 10000), 0);
    assert_true(answer_wait(&a, end, 20 * SIM_S));
    struct told told = {.status = a.status, .lease = a.lease};
    snprintf(told.name, sizeof told.name, "%s", a.lease.name);
    answer_fini(&a);
    return told;
}

static struct client_end *another(struct story *s)
{
    struct client_end *end = &s->cluster->clients[cluster_client_add(s->cluster)];
    struct outcome read = story_read(s, end, CLIENT_GET, "r0", 10000);
    assert_int_equal(read.status, 0);
    return end;
}

/* It is the first one's while that renews it; when it died, the other one's as soon as it is over;
 * and at once where it was given back. */
static void test_one_works(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    story_fill(s, "r", 3);
    struct client_end *second = another(s);
    struct client_end *first = &s->cluster->clients[0];
    struct told told = ask(first, "first", 5000);
    assert_int_equal(told.status, 0);
    assert_true(told.lease.held);
    for (int i = 0; i < 4; i++) {
        story_run_ms(s, 3000);
        assert_true(ask(first, "first", 5000).lease.held);
        told = ask(second, "second", 5000);
        assert_int_equal(told.status, 0);
        assert_false(told.lease.held);
        assert_string_equal(told.name, "first");
        assert_true(told.lease.left_ms > 4000 && told.lease.left_ms <= 5000);
    }
    client_end_crash(first);
    assert_false(ask(second, "second", 5000).lease.held);
    story_run_ms(s, 5000);
    assert_true(ask(second, "second", 5000).lease.held);
    client_end_start(first);
    assert_false(ask(first, "first", 5000).lease.held);
    assert_true(ask(second, "second", 0).lease.held);
    assert_true(ask(first, NULL, 5000).lease.held);
    assert_string_equal(ask(second, "second", 5000).name, "");
    story_end(s);
}

/* The home keeps it; while that is away, the next node that answers, for all. */
static void test_home_away(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 2);
    story_fill(s, "r", 3);
    struct client_end *second = another(s);
    struct client_end *first = &s->cluster->clients[0];
    unsigned home = client_map(first->client)->home;
    assert_true(ask(first, "first", 5000).lease.held);
    node_kill(&s->nodes[home]);
    assert_true(ask(first, "first", 5000).lease.held);
    assert_false(ask(second, "second", 5000).lease.held);
    node_kill(&s->nodes[(home + 1) % 3]);
    node_kill(&s->nodes[(home + 2) % 3]);
    assert_int_equal(ask(first, "first", 5000).status, KHO_EUNAVAILABLE);
    for (unsigned i = 0; i < 3; i++)
        story_start(s, i);
    story_run_ms(s, 5000); /* both reach the home again */
    /* What they kept is forgotten: who asks first has it. */
    assert_true(ask(second, "second", 5000).lease.held);
    assert_false(ask(first, "first", 5000).lease.held);
    story_end(s);
}

/* Two that repair at once, since neither reached who keeps the lease, do no harm. */
static void test_two_at_once(void **state)
{
    (void)state;
    for (uint64_t seed = 10; seed < 20; seed++) {
        struct story *s = story_begin(NULL, seed);
        story_fill(s, "r", 40);
        struct client_end *second = another(s);
        node_kill(&s->nodes[1]);
        story_fill(s, "r", 20); /* anew */
        story_fill(s, "q", 40);
        story_start(s, 1);
        struct answer a = {0}, b = {0};
        assert_int_equal(answer_repair(&a, &s->cluster->clients[0], NULL), 0);
        assert_int_equal(answer_repair(&b, second, NULL), 0);
        story_fill(s, "w", 10);
        assert_true(answer_wait(&a, &s->cluster->clients[0], 600 * SIM_S));
        assert_true(answer_wait(&b, second, 600 * SIM_S));
        assert_int_equal(a.status, 0);
        assert_int_equal(b.status, 0);
        answer_fini(&a);
        answer_fini(&b);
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
        cmocka_unit_test(test_one_works),
        cmocka_unit_test(test_home_away),
        cmocka_unit_test(test_two_at_once),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
