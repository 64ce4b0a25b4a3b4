/* limits_test.c: a buggy client sends extreme numbers, and does no permanent damage. */
#include "tests/scenario/lib/story.h"

#include <internal/base/quantities.h>
#include <internal/proto/map.h>

static const uint64_t CENTURY_MS = 3155760000000;

/* Returns the version counter that is `ms` milliseconds ahead of node 0's clock. */
static uint64_t counter_ahead(struct story *s, uint64_t ms)
{
    return (node_now(&s->nodes[0]).wall_ms + ms) << 20;
}

static const struct map *map_of(struct story *s, unsigned node)
{
    return shard_map(s->nodes[node].shards[0].shard);
}

/* Pushes a node's own map back to it, forged with this epoch and purge watermark. Returns the
 * status. */
static int push_forged_map(struct story *s, unsigned node, uint64_t epoch, uint64_t watermark)
{
    uint8_t *bytes = story_forge_map(s, map_of(s, node), epoch, watermark);
    int status = raw_map_push(&s->nodes[node], bytes, map_of(s, node)->length);
    free(bytes);
    return status;
}

static void put_and_delete(struct story *s, const char *key)
{
    story_put(s, key, "good");
    story_expect(s, key, "good");
    assert_int_equal(story_write(s, s->client, CLIENT_DEL, key, NULL, NULL, 0).status, 0);
    story_expect(s, key, NULL);
}

static void test_highest_counter_is_refused(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 1);
    for (unsigned n = 0; n < 3; n++)
        assert_int_equal(raw_write(&s->nodes[n], "k", "bad", KHO_COUNTER_MAX, true), KHO_ETOOFAR);
    put_and_delete(s, "k");
    story_end(s);
}

/* One replica has a version with the highest allowed counter, a century ahead of the clock, and
 * another replica is down. The key can still be written and deleted. Afterwards either a read or a
 * repair copies the tombstone to the replica that was down. */
static void test_version_at_the_limit(void **state)
{
    (void)state;
    for (int by_read = 0; by_read < 2; by_read++) {
        struct story *s = story_begin(NULL, 2);
        node_kill(&s->nodes[2]);
        uint64_t limit = counter_ahead(s, CENTURY_MS);
        assert_int_equal(raw_write(&s->nodes[0], "k", "bad", limit, true), 0);
        put_and_delete(s, "k");
        sim_client_crash(s->client); /* so that it does not deliver the writes later */
        story_start(s, 2);
        sim_client_start(s->client);
        assert_int_equal(story_probe(s, 2, "k").state, WIRE_ABSENT);
        if (by_read) {
            node_kill(&s->nodes[0]);
            story_expect(s, "k", NULL);
        } else {
            assert_int_equal(story_repair(s, NULL), 0);
        }
        assert_int_equal(story_probe(s, 2, "k").state, WIRE_TOMBSTONE);
        /* Each lost ballot and each rewrite takes one more counter. */
        uint64_t counter = story_probe(s, 2, "k").version.counter;
        assert_in_range(counter, limit + 2, limit + 10);
        assert_int_equal(counter, story_probe(s, 1, "k").version.counter);
        story_end(s);
    }
}

/* A write may raise a key's counter by a day, but repeated writes cannot take it more than a
 * century ahead of the clock. The counter on one replica starts three days below that limit, and
 * new writes (not repair copies) raise it by a day each. Three succeed, and the fourth is refused.
 * The key can still be put and deleted, although the quorum includes a replica that has none of
 * these writes. */
static void test_ratchet_stops(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 3);
    uint64_t counter = counter_ahead(s, CENTURY_MS - 3 * DAY_MS);
    node_kill(&s->nodes[2]);
    assert_int_equal(raw_write(&s->nodes[0], "k", "bad", counter, true), 0);
    for (uint64_t days = 1; days <= 4; days++)
        assert_int_equal(
            raw_write(&s->nodes[0], "k", "bad", counter + (days * DAY_MS << 20), false),
            days <= 3 ? 0 : KHO_ETOOFAR);
    put_and_delete(s, "k");
    story_end(s);
}

/* A value that needs several frames can also overwrite a far-future version. */
static void test_large_value_follows_far_version(void **state)
{
    (void)state;
    enum { BYTES = 300000 };
    struct story *s = story_begin(NULL, 4);
    char *value = calloc(BYTES + 1, 1);
    uint64_t random = 1;
    assert_non_null(value);
    for (size_t i = 0; i < BYTES; i++)
        value[i] = (char)(1 + kho_splitmix(&random) % 127);
    node_kill(&s->nodes[2]);
    assert_int_equal(raw_write(&s->nodes[0], "k", "bad", counter_ahead(s, 9 * DAY_MS), true), 0);
    story_put(s, "k", value);
    assert_int_equal(story_probe(s, 1, "k").state, WIRE_PRESENT);
    free(value);
    story_end(s);
}

/* A buggy client pushes maps that each raise the epoch by the largest allowed jump, 2^20, until the
 * nodes refuse them. Enough epochs remain that an admin can still change the map. */
static void test_epochs_are_not_exhausted(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 5);
    for (unsigned n = 0; n < 3; n++) {
        assert_int_equal(push_forged_map(s, n, UINT32_MAX, 0), KHO_EMAPLIMIT);
        int status = 0;
        while (status == 0)
            status = push_forged_map(s, n, map_of(s, n)->epoch + (1u << 20), 0);
        assert_int_equal(status, KHO_EMAPLIMIT);
        assert_int_equal(map_of(s, n)->epoch, 1 + 818 * (1u << 20));
    }
    put_and_delete(s, "k");
    assert_int_equal(story_create(s, "later"), 0);
    story_end(s);
}

/* A node misses two maps that each raise the epoch by the largest allowed jump. It still accepts
 * the next map, and serves again. */
static void test_lagging_node_catches_up(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 8);
    assert_int_equal(story_create(s, "first"), 0);
    for (unsigned i = 0; i < 4; i++)
        assert_int_equal(push_forged_map(s, i % 2, map_of(s, i % 2)->epoch + (1u << 20), 0), 0);
    assert_int_equal(story_create(s, "later"), 0);
    assert_int_equal(map_of(s, 2)->epoch, 3 + 2 * (1u << 20));
    node_kill(&s->nodes[1]);
    put_and_delete(s, "k");
    story_end(s);
}

/* Two replicas have a recent tombstone and the third still has the record. A buggy client pushes a
 * map with a far-future purge watermark and sends PURGE requests. The nodes must keep the
 * tombstone. */
static void test_fresh_tombstone_stays(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 6);
    story_put(s, "k", "old");
    story_flush(s);
    uint64_t deleted = counter_ahead(s, 1), watermark = counter_ahead(s, CENTURY_MS / 2);
    for (unsigned n = 0; n < 2; n++)
        assert_int_equal(raw_write(&s->nodes[n], "k", NULL, deleted, false), 0);
    for (unsigned n = 0; n < 3; n++) {
        assert_int_equal(push_forged_map(s, n, 2, KHO_COUNTER_MAX), KHO_EMAPLIMIT);
        assert_int_equal(push_forged_map(s, n, 2, watermark), 0);
        assert_int_equal(raw_purge(&s->nodes[n], "k", deleted), KHO_ENOTPURGEABLE);
        assert_int_equal(raw_purge(&s->nodes[n], "k", watermark), KHO_ENOTPURGEABLE);
    }
    assert_int_equal(story_repair(s, NULL), 0);
    story_expect(s, "k", NULL);
    put_and_delete(s, "k");
    put_and_delete(s, "other");
    story_end(s);
}

/* A lease that is requested for 49 days expires after one minute. */
static void test_long_lease_is_shortened(void **state)
{
    (void)state;
    struct story *s = story_begin(NULL, 7);
    uint8_t body[WIRE_LEASE_REQUEST];
    wire_lease_request_encode(&(struct wire_lease_request){.holder = {{1}}, .ttl_ms = UINT32_MAX},
                              body);
    assert_int_equal(raw_request(&s->nodes[0], 0, WIRE_LEASE, 0, body, sizeof body), 0);
    for (int expired = 0; expired < 2; expired++) {
        struct call_result a = {0};
        story_run_ms(s, expired ? 1000 : 59000);
        story_await(s, &a, submit_lease(&a, s->admin, "daemon", 15000, 10000));
        assert_int_equal(a.status, 0);
        assert_int_equal(a.lease.held, expired);
        call_result_fini(&a);
    }
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_highest_counter_is_refused),
        cmocka_unit_test(test_version_at_the_limit),
        cmocka_unit_test(test_ratchet_stops),
        cmocka_unit_test(test_large_value_follows_far_version),
        cmocka_unit_test(test_epochs_are_not_exhausted),
        cmocka_unit_test(test_lagging_node_catches_up),
        cmocka_unit_test(test_fresh_tombstone_stays),
        cmocka_unit_test(test_long_lease_is_shortened),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
