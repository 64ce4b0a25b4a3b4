/* routing_test.c: which seeds a client asks, and which map it uses if the nodes have different
 * ones.
 */
#include "tests/scenario/client/client_story.h"

#include "client/lib/rpc/routing.h"

#define expect_epoch(sim_client, epoch)                                                            \
    assert_int_equal(story_counter(sim_client, "map.epoch"), epoch)

/* Gives the nodes a map of epoch 3 with the new collection "ballast-0". */
static void push_larger_map(unsigned nodes)
{
    s->cluster->options.filler_collections = 1;
    push_map(nodes, 3);
}

/* A verification needs the newest map, so it fetches that from the only node that has it. If that
 * node goes down and the others get a different map of its epoch, a service adopts theirs. */
static void test_one_node_ahead(void **state)
{
    (void)state;
    struct call_result call = {0};
    begin();
    push_map(N2, 3);
    expect(CLIENT_PUT, 0);
    story_finish(s, &call, submit_verify(&call, s->admin, NULL, 50));
    expect_epoch(s->admin, 3);
    expect_epoch(s->client, 1);
    sim_client_crash(s->admin);
    kill_nodes(N2);
    push_larger_map(N0 | N1);
    expect(CLIENT_PUT, 0);
    assert_int_equal(client_map(s->client->client)->collection_count, 3);
    story_end(s);
}

/* Only one node has a newer map. The client fetches it twice: at its start, and when it looks for
 * an unknown collection. Both times it returns to the majority's map, with one shard or several. */
static void test_map_too_early(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    for (options.shards = 1; options.shards <= 3; options.shards += 2) {
        begin_with(options);
        push_larger_map(N2);
        strcpy(s->cluster->seeds, "n2:7002");
        story_restart_client(s);
        for (int i = 0; i < 2; i++) {
            struct call_result call = {0};
            const struct kho_item item = {.key = "k", .key_len = 1};
            assert_in_range(expect(CLIENT_PUT, 0).took_ms + expect(CLIENT_GET, 0).took_ms, 0, 20);
            expect_epoch(s->client, 1);
            story_run_ms(s, 2000);
            story_finish(s, &call,
                         submit_records(&call, s->client, CLIENT_GET, "ballast-0", &item, 1, 100));
        }
        story_end(s);
    }
}

/* A client at once finds a collection that is newer than its map, or that there is none. */
static void test_young_collection(void **state)
{
    (void)state;
    const struct kho_item item = {.key = "k", .key_len = 1};
    struct call_result call = {0};
    begin();
    assert_int_equal(story_create(s, "young"), 0);
    story_admit(s, "young");
    for (int known = 1; known >= 0; known--) {
        assert_int_equal(
            submit_records(&call, s->client, CLIENT_PUT, known ? "young" : "none", &item, 1, 5), 0);
        assert_int_equal(story_outcome(s, &call).status, known ? 0 : KHO_ENOCOLLECTION);
    }
    story_end(s);
}

static int status_in(const char *collection, enum client_verb verb)
{
    const struct kho_item item = {.key = "k", .key_len = 1};
    struct call_result call = {0};
    story_await(s, &call,
                verb == CLIENT_LIST
                    ? submit_list(&call, s->client, collection, NULL, 9, 0, 0)
                    : submit_records(&call, s->client, verb, collection, &item, 1, 0));
    int status = call.count > 0 ? call.results[0].status : call.status;
    call_result_fini(&call);
    return status;
}

/* Whoever follows the advice to create a collection can use it at once, even if a node is down. */
static void test_collection_created_after_a_miss(void **state)
{
    (void)state;
    for (int run = 0; run < 4; run++) {
        enum client_verb verb = run % 2 == 0 ? CLIENT_PUT : CLIENT_LIST;
        begin();
        kill_nodes(run < 2 ? 0 : N2);
        assert_int_equal(status_in("young", verb), KHO_ENOCOLLECTION);
        assert_int_equal(story_create(s, "young"), 0);
        story_admit(s, "young");
        assert_int_equal(status_in("young", verb), 0);
        story_end(s);
    }
}

static unsigned connections(void)
{
    return traffic[0].connections + traffic[1].connections + traffic[2].connections;
}

static void restart_staggered(void)
{
    story_restart_client(s);
    routing_stagger_seeds(s->client->client, sim_client_now(s->client));
}

/* A seed's connection goes on to serve its node, also if the first call has had to wait for it. */
static void test_seed_serves_its_node(void **state)
{
    (void)state;
    for (uint64_t delay_ms = 0; delay_ms <= 5; delay_ms += 5) {
        begin();
        delay(N1 | N2, delay_ms);
        story_restart_client(s);
        expect(CLIENT_PUT, 0);
        story_run_ms(s, 5000);
        expect(CLIENT_GET, 0);
        FOR_NODES (node, ALL_NODES)
            assert_int_equal(traffic[node].connections, 1);
        story_end(s);
    }
}

/* A short command's call ends before the other seeds are asked. They are asked later, so that a
 * newer map still arrives. */
static void test_staggered_seeds(void **state)
{
    (void)state;
    begin();
    restart_staggered();
    story_run_ms(s, 50);
    assert_int_equal(connections(), 1);
    expect(CLIENT_PUT, 0);
    assert_int_equal(connections(), NODES);

    push_map(N2, 3);
    for (int i = 0; i < 8; i++) {
        restart_staggered();
        story_run_ms(s, 150);
        const struct client *client = s->client->client;
        assert_int_equal(kho_max(client->map.epoch, client->newer_map.epoch), 3);
    }
    story_end(s);
}

/* A first seed that is down costs no time, and one that hangs costs 100 ms. */
static void test_staggered_seed_fails(void **state)
{
    (void)state;
    for (int hangs = 0; hangs < 2; hangs++) {
        uint64_t longest_ms = 0;
        begin();
        (hangs ? mute : kill_nodes)(N0);
        for (int i = 0; i < 12; i++) {
            restart_staggered();
            longest_ms = kho_max(longest_ms, expect(CLIENT_GET, 0).took_ms);
        }
        assert_in_range(longest_ms, hangs ? 100 : 0, hangs ? 120 : 20);
        heal();
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_node_ahead),
        cmocka_unit_test(test_map_too_early),
        cmocka_unit_test(test_young_collection),
        cmocka_unit_test(test_collection_created_after_a_miss),
        cmocka_unit_test(test_seed_serves_its_node),
        cmocka_unit_test(test_staggered_seeds),
        cmocka_unit_test(test_staggered_seed_fails),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
