/* replica_count_test.c: a secured cluster raises its replica count, and each of the two placements
 * needs its own majority meanwhile (R5). */
#include "tests/scenario/lib/story.h"

#include "client/lib/client.h"

enum { RECORDS = 40 };

/* The old replicas of the first partition are the first nodes. */
static struct story *begin(unsigned nodes, unsigned standbys, uint8_t replicas, unsigned partitions)
{
    struct cluster_options options = story_options();
    options.nodes = nodes + standbys;
    options.standbys = standbys;
    options.replicas = replicas;
    options.partitions = partitions;
    struct story *s = story_begin(&options, 21);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    return s;
}

static const struct map *map_of(struct story *s)
{
    return client_map(s->admin->client);
}

static int set_replicas(struct story *s, unsigned replicas)
{
    return story_change(
        s, (struct kho_node_change){.verb = KHO_NODE_SET_REPLICAS, .replicas = replicas});
}

static void create(struct story *s, const char *name, unsigned replicas)
{
    struct call_result result = {0};
    const struct kho_collection_info settings = {
        .name = name, .replicas = replicas, .separator = -1};
    assert_int_equal(
        story_finish(s, &result,
                     submit_collection_create_with(&result, s->admin, &settings, 10000)),
        0);
}

static unsigned replicas_of(struct story *s, const char *name)
{
    struct map_collection collection;
    int index = map_collection_by_name(map_of(s), name);
    assert_true(index >= 0);
    map_collection(map_of(s), (uint32_t)index, &collection);
    return collection.replicas;
}

/* Leaves exactly the nodes in the mask `up` running. */
static void run_only(struct story *s, unsigned up)
{
    for (unsigned i = 0; i < s->cluster->options.nodes; i++) {
        if ((up >> i & 1) == 0 && s->nodes[i].up)
            node_kill(&s->nodes[i]);
        else if ((up >> i & 1) != 0 && !s->nodes[i].up)
            story_start(s, i);
    }
    story_run_ms(s, 15000);
}

static bool is_majority(unsigned nodes, unsigned count)
{
    return (unsigned)__builtin_popcount(nodes & ((1u << count) - 1)) > count / 2;
}

/* Tries every set of running nodes, before the rebalance has finished and afterwards. */
static void expect_quorums(uint8_t from, unsigned to)
{
    struct story *s = begin(to, 0, from, 1);
    unsigned all = (1u << to) - 1;
    assert_int_equal(set_replicas(s, to), 0);
    story_run_ms(s, 1000);
    for (int finished = 0; finished < 2; finished++) {
        for (unsigned up = 1; up <= all; up++) {
            bool works = is_majority(up, to) && (finished || is_majority(up, from));
            char key[16];
            snprintf(key, sizeof key, "k%d-%u", finished, up);
            run_only(s, up);
            struct outcome put = story_write(s, s->client, CLIENT_PUT, key, "v", NULL, 10000);
            assert_int_equal(put.status, works ? 0 : KHO_EUNAVAILABLE);
            assert_int_equal(story_read(s, s->client, CLIENT_GET, "r0", 10000).status,
                             works ? 0 : KHO_EUNAVAILABLE);
        }
        assert_int_equal(story_repair(s, NULL), 0);
        assert_int_equal(map_of(s)->partitions_rebalancing, 0);
    }
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_verified(s);
    story_end(s);
}

/* From 1 to 3, a quorum is the old replica and one other. */
static void test_quorums_from_one_to_three(void **state)
{
    (void)state;
    expect_quorums(1, 3);
}

/* From 3 to 5, a quorum is two old replicas and any third one. */
static void test_quorums_from_three_to_five(void **state)
{
    (void)state;
    expect_quorums(3, 5);
}

/* Collections with the cluster's count follow, and others keep theirs. A cancellation restores the
 * old map, and lowers the count of a collection that was created meanwhile. */
static void test_collections_follow_and_return(void **state)
{
    (void)state;
    struct story *s = begin(5, 0, 3, 16);
    create(s, "two", 2);
    create(s, "three", 3);
    assert_int_equal(set_replicas(s, 5), 0);
    assert_int_equal(map_of(s)->partitions_rebalancing, 16);
    create(s, "four", 4);
    assert_int_equal(replicas_of(s, "records"), 5);
    assert_int_equal(replicas_of(s, "two"), 2);
    assert_int_equal(replicas_of(s, "three"), 5);
    story_fill(s, "s", RECORDS);

    node_kill(&s->nodes[4]);
    assert_int_equal(set_replicas(s, 3), 0);
    assert_int_equal(map_of(s)->partitions_rebalancing, 0);
    assert_int_equal(replicas_of(s, "records"), 3);
    assert_int_equal(replicas_of(s, "two"), 2);
    assert_int_equal(replicas_of(s, "four"), 3);
    for (uint32_t cell = 0; cell < 16 * 3; cell++)
        assert_int_equal(map_replica(map_of(s), cell / 3, cell % 3),
                         cluster_map_replica(&s->cluster->options, cell / 3, cell % 3));
    story_expect_filled(s, s->client, "s", RECORDS);
    story_end(s);
}

/* A node that misses the cancellation and the next rise does not bring a deleted record back. */
static void test_absent_node_discards_its_first_copy(void **state)
{
    (void)state;
    struct story *s = begin(3, 0, 1, 1);
    assert_int_equal(set_replicas(s, 3), 0);
    story_put(s, "k", "value");
    story_flush(s);
    assert_int_equal(story_probe(s, 2, "k").state, WIRE_PRESENT);
    node_kill(&s->nodes[2]);
    assert_int_equal(set_replicas(s, 1), 0);
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, "k", NULL, NULL, 0).status, 0);
    run_only(s, 7);
    assert_int_equal(set_replicas(s, 3), 0);
    story_run_ms(s, 1000);
    assert_int_equal(story_probe(s, 2, "k").state, WIRE_ABSENT);
    assert_int_equal(story_repair(s, NULL), 0);
    run_only(s, 6);
    story_expect(s, "k", NULL);
    story_end(s);
}

/* The count is not lowered, and not raised without enough running nodes or during a rebalance. */
static void test_refusals(void **state)
{
    (void)state;
    struct story *s = begin(5, 0, 3, 16);
    uint64_t epoch = map_of(s)->epoch;
    assert_int_equal(set_replicas(s, 1), -ERANGE);
    assert_int_equal(set_replicas(s, 7), -EINVAL);
    run_only(s, 15);
    assert_int_equal(set_replicas(s, 5), KHO_EUNAVAILABLE);
    assert_int_equal(map_of(s)->epoch, epoch);
    run_only(s, 31);
    assert_int_equal(set_replicas(s, 4), 0);
    assert_int_equal(set_replicas(s, 5), KHO_EREBALANCING);
    assert_int_equal(set_replicas(s, 2), -ERANGE);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(set_replicas(s, 3), -ERANGE);
    story_end(s);
}

/* A node that is lost during the rise blocks it, until the node is replaced. */
static void test_lost_node_is_replaced(void **state)
{
    char address[32];
    (void)state;
    struct story *s = begin(5, 1, 3, 16);
    snprintf(address, sizeof address, "n5:%u", VNET_PORT + 5u);
    assert_int_equal(set_replicas(s, 5), 0);
    run_only(s, 0x2F);
    story_fill(s, "s", RECORDS);
    assert_int_not_equal(story_repair(s, NULL), 0);
    assert_int_equal(map_of(s)->partitions_rebalancing, 16);
    assert_int_equal(story_change(s, (struct kho_node_change){.verb = KHO_NODE_REPLACE,
                                                              .name = "n4",
                                                              .replacement = "n5",
                                                              .address = address}),
                     0);
    assert_int_equal(map_of(s)->previous_count, 9); /* the rows in which n4 is an old replica */
    story_fill(s, "t", RECORDS);
    (void)story_repair(s, NULL); /* it fills the replicas, but reports that n4 is down */
    assert_int_equal(
        story_change(s, (struct kho_node_change){.verb = KHO_NODE_REMOVE, .name = "n4"}), 0);
    story_expect_verified(s);
    run_only(s, 0x2C);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_filled(s, s->client, "s", RECORDS);
    story_expect_filled(s, s->client, "t", RECORDS);
    story_end(s);
}

/* A new node misses the map that adds it, so its first map is a later one. It has lost nothing, and
 * must not count as damaged: with one replica, its partitions would fail until a repair. */
static void test_new_node_misses_its_first_map(void **state)
{
    (void)state;
    for (uint8_t replicas = 1; replicas <= 3; replicas += 2) {
        struct story *s = begin(3, 1, replicas, 16);
        struct call_result add = {0}, push = {0};
        char address[32];
        snprintf(address, sizeof address, "n3:%u", VNET_PORT + 3u);
        const struct kho_node_change wanted = {
            .verb = KHO_NODE_ADD, .name = "n3", .address = address};
        uint64_t epoch = map_of(s)->epoch, end_ns = s->sim.now_ns + SIM_S;
        assert_int_equal(submit_node_change(&add, s->admin, &wanted, 10000), 0);
        while (shard_map(s->nodes[0].shards[0].shard)->epoch == epoch && s->sim.now_ns < end_ns)
            cluster_run(s->cluster, 1000);
        assert_null(shard_map(s->nodes[3].shards[0].shard));
        node_kill(&s->nodes[3]);
        assert_int_equal(story_finish(s, &add, 0), 0);
        create(s, "later", 0);
        run_only(s, 0xF);
        assert_int_equal(story_finish(s, &push, submit_map_push(&push, s->admin, 10000)), 0);
        assert_int_equal(shard_map(s->nodes[3].shards[0].shard)->epoch, epoch + 2);

        story_expect_filled(s, s->client, "r", RECORDS);
        assert_int_equal(story_repair(s, NULL), 0);
        assert_int_equal(map_of(s)->partitions_rebalancing, 0);
        story_expect_filled(s, s->client, "r", RECORDS);
        story_expect_verified(s);
        story_end(s);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_quorums_from_one_to_three),
        cmocka_unit_test(test_quorums_from_three_to_five),
        cmocka_unit_test(test_collections_follow_and_return),
        cmocka_unit_test(test_absent_node_discards_its_first_copy),
        cmocka_unit_test(test_refusals),
        cmocka_unit_test(test_lost_node_is_replaced),
        cmocka_unit_test(test_new_node_misses_its_first_map),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
