/* verify_deep_test.c: a deep verification reads every replica's disk, and finds corruption that the
 * digests do not show. */
#include "client/lib/base/context.h"
#include "tests/scenario/lib/story.h"

enum { RECORDS = 300 };

static struct story *begin_filled(uint64_t seed)
{
    struct story *s = story_begin(NULL, seed);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    story_run_ms(s, 200);
    return s;
}

static void start(struct story *s, struct call_result *result, uint64_t bytes_per_second)
{
    const struct kho_verify_deep_options options = {.collection = "records",
                                                    .bytes_per_second = bytes_per_second};
    *result = (struct call_result){0};
    assert_int_equal(submit_verify_deep(result, s->admin, &options), 0);
}

/* Waits for the result. Every node must have been checked completely, and only `damaged_node` may
 * have damage. -1 means no node. */
static void expect_checked(struct story *s, struct call_result *result, int damaged_node)
{
    story_await(s, result, 0);
    assert_int_equal(result->status, 0);
    assert_int_equal(result->count, 3);
    for (int i = 0; i < 3; i++) {
        const struct kho_replica_check *check = &result->checks[i];
        assert_int_equal(check->status, 0);
        assert_string_equal(check->collection, "records");
        assert_int_equal(check->records, RECORDS);
        assert_int_equal(check->records_damaged > 0, i == damaged_node);
        assert_int_equal(check->records_mismatched, 0);
    }
    call_result_fini(result);
}

/* A bit flips in a block that the first verification has left in the node's cache. The digests stay
 * equal. The second verification finds the damage, and a repair removes it. */
static void test_flipped_bit_behind_the_cache(void **state)
{
    (void)state;
    struct story *s = begin_filled(1);
    struct call_result result;
    uint8_t value[64];
    start(s, &result, 0);
    expect_checked(s, &result, -1);
    story_fill_value("r", 17, value);
    assert_true(story_corrupt(s, s->nodes[1].disk, value, sizeof value));
    story_expect_verified(s);
    start(s, &result, 0);
    expect_checked(s, &result, 1);
    assert_int_equal(story_repair(s, NULL), 0);
    start(s, &result, 0);
    expect_checked(s, &result, -1);
    story_end(s);
}

/* A throttled verification outlasts the default deadline of a call. It continues through a change
 * of the map, and counts every record once. */
static void test_throttled_across_a_map_change(void **state)
{
    (void)state;
    struct story *s = begin_filled(2);
    struct call_result result;
    start(s, &result, 1024);
    story_run_ms(s, 40000);
    assert_int_equal(story_create(s, "other"), 0);
    assert_false(result.done);
    expect_checked(s, &result, -1);
    story_end(s);
}

/* A node dies during the verification. It is reported, and the others are checked to the end. */
static void test_node_dies(void **state)
{
    (void)state;
    struct story *s = begin_filled(3);
    struct call_result result;
    start(s, &result, 8192);
    story_run_ms(s, 2000);
    node_kill(&s->nodes[2]);
    story_await(s, &result, 0);
    assert_int_equal(result.status, 0);
    assert_int_equal(result.checks[0].records, RECORDS);
    assert_int_equal(result.checks[1].status, 0);
    assert_int_equal(result.checks[2].status, KHO_EUNAVAILABLE);
    assert_true(result.checks[2].records < RECORDS);
    call_result_fini(&result);
    story_end(s);
}

/* A node gets a new map long after the others. It is still checked to the end. */
static void test_node_lags_behind_the_map(void **state)
{
    (void)state;
    struct story *s = begin_filled(5);
    struct call_result result;
    const struct map *map = client_map(s->admin->client);
    size_t len = map->length;
    uint8_t *bytes = story_forge_map(s, map, map->epoch + 1, 0);
    s->client->client->relay_enabled = s->admin->client->relay_enabled = false;
    for (unsigned node = 0; node < 2; node++)
        assert_int_equal(raw_map_push(&s->nodes[node], bytes, len), 0);
    start(s, &result, 0);
    story_run_ms(s, 20000);
    assert_false(result.done);
    assert_int_equal(raw_map_push(&s->nodes[2], bytes, len), 0);
    expect_checked(s, &result, -1);
    free(bytes);
    story_end(s);
}

/* Partitions that are checked in parallel share some shards. Each copy is still counted once. */
static void test_many_shards(void **state)
{
    (void)state;
    struct cluster_options options = story_options();
    struct call_result result;
    options.nodes = 7;
    options.shards = 3;
    options.partitions = 128;
    struct story *s = story_begin(&options, 4);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    start(s, &result, 100000); /* this rate selects the smallest pages */
    story_await(s, &result, 0);
    assert_int_equal(result.deep.records, 3 * RECORDS);
    call_result_fini(&result);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_flipped_bit_behind_the_cache),
        cmocka_unit_test(test_throttled_across_a_map_change),
        cmocka_unit_test(test_node_dies),
        cmocka_unit_test(test_node_lags_behind_the_map),
        cmocka_unit_test(test_many_shards),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
