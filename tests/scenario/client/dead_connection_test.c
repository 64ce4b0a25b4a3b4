/* dead_connection_test.c: a power cut ends a node's connections without telling its idle clients.
 * Once the node is back, their first call must succeed, whichever request it begins with. */
#include "tests/scenario/lib/story.h"

enum { NODES = 3 };

/* Lets the clients become idle, cuts the power of all nodes, and starts them again. */
static void cut_power(struct story *s)
{
    story_run_ms(s, 3000);
    for (unsigned node = 0; node < NODES; node++)
        node_power_cut(&s->nodes[node]);
    for (unsigned node = 0; node < NODES; node++)
        story_start(s, node);
}

/* Returns a story whose admin has a dead connection to every shard. */
static struct story *begin(void)
{
    struct story *s = story_begin(nullptr, 1);
    story_put(s, "k", "v");
    story_flush(s);
    assert_int_equal(story_repair(s, nullptr), 0);
    cut_power(s);
    return s;
}

/* Checks a call's status and its number of results, and ends the story. */
static void expect_results(struct story *s, struct call_result *call, int submitted, size_t count)
{
    story_await(s, call, submitted);
    assert_int_equal(call->status, 0);
    assert_int_equal(call->count, count);
    call_result_fini(call);
    story_end(s);
}

static void test_records(void **state)
{
    (void)state;
    struct call_result call = {};
    struct story *s = begin();
    story_expect(s, "k", "v");
    expect_results(s, &call, submit_list(&call, s->admin, "records", nullptr, 10, 0, 0), 1);
}

static void test_repair(void **state)
{
    (void)state;
    struct story *s = begin();
    assert_int_equal(story_repair(s, nullptr), 0);
    story_end(s);
}

static void test_map_refresh(void **state)
{
    (void)state;
    struct call_result call = {};
    struct story *s = begin();
    expect_results(s, &call, submit_map_refresh(&call, s->admin, 0), 0);
}

static void test_map_change(void **state)
{
    (void)state;
    struct story *s = begin();
    assert_int_equal(story_create(s, "other"), 0);
    story_end(s);
}

static void test_lease(void **state)
{
    (void)state;
    struct call_result call = {};
    struct story *s = begin();
    assert_int_equal(story_finish(s, &call, submit_lease(&call, s->admin, "daemon", 1000, 0)), 0);
    story_end(s);
}

static void test_audit(void **state)
{
    (void)state;
    struct call_result call = {};
    struct kho_audit_request request = {};
    static struct fake_crypto auditor;
    const struct kho_security_change add = {.action = KHO_SECURITY_ADD_AUDITOR, .auditor = "court"};
    struct story *s = story_begin(nullptr, 1);
    assert_int_equal(story_security_change(s->admin, add), 0);
    fake_crypto_init(&auditor, KHO_ROLE_AUDITOR, "court", 0);
    sim_client_restart_as(s->client, &auditor.crypto);
    cut_power(s);

    memcpy(request.incarnation, s->nodes[0].incarnation.bytes, sizeof request.incarnation);
    assert_int_equal(story_finish(s, &call, submit_audit(&call, s->client, &request, 0)), 0);
    story_end(s);
}

/* The call omits the nodes that do not respond, so its status alone would show nothing. */
static void test_principals(void **state)
{
    (void)state;
    struct call_result call = {};
    uint64_t connections = 0;
    struct story *s = begin();
    story_await(s, &call, submit_principals(&call, s->admin, 0));
    for (size_t i = 0; i < call.count; i++)
        connections += call.principals[i].connections;
    assert_true(connections >= NODES);
    call_result_fini(&call);
    story_end(s);
}

static void test_erasure(void **state)
{
    (void)state;
    struct call_result call = {};
    const struct kho_item item = {.key = "k", .key_len = 1};
    const struct kho_erasure erasure = {"records", &item, 1, .flags = 0};
    struct story *s = begin();
    assert_int_equal(story_finish(s, &call, submit_erase(&call, s->admin, &erasure, 0)), 0);
    story_expect(s, "k", nullptr);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_records),     cmocka_unit_test(test_repair),
        cmocka_unit_test(test_map_refresh), cmocka_unit_test(test_map_change),
        cmocka_unit_test(test_lease),       cmocka_unit_test(test_audit),
        cmocka_unit_test(test_principals),  cmocka_unit_test(test_erasure),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
