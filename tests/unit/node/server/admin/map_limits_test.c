/* map_limits_test.c: which pushed maps a node refuses, at the exact limits. */
#include "node/server/admin/map_limits.h"
#include "tests/lib/unit.h"

static const uint64_t NOW_MS = 1700000000000, LIMIT = 1716777216, SKIP = 1048576;

/* A map of two nodes, one partition and one collection. */
struct draft {
    struct map_node nodes[2];
    struct map_collection collection;
    uint16_t table[2];
    uint32_t since[2];
    struct map_parts parts;
    uint8_t bytes[1024];
    struct map map;
};

static void draft_init(struct draft *d, uint64_t epoch)
{
    *d = (struct draft){.collection = {.name = "c", .id = 1, .replicas = 2, .since = 1},
                        .table = {0, 1},
                        .since = {1, 1}};
    for (uint8_t i = 0; i < 2; i++)
        d->nodes[i] = (struct map_node){.name = {(char)('a' + i)},
                                        .incarnation = {{(uint8_t)(i + 1)}},
                                        .address = "127.0.0.1",
                                        .port = (uint16_t)(7000 + i),
                                        .shards = 1,
                                        .state = MAP_NODE_UP};
    d->parts = (struct map_parts){.cluster = {{1}},
                                  .epoch = epoch,
                                  .partitions = 1,
                                  .replicas = 2,
                                  .width = 2,
                                  .node_count = 2,
                                  .collection_count = 1,
                                  .nodes = d->nodes,
                                  .collections = &d->collection,
                                  .table = d->table,
                                  .since = d->since};
}

static const struct map *draft_map(struct draft *d)
{
    map_encode(&d->parts, d->bytes);
    assert_int_equal(map_decode(d->bytes, map_size(&d->parts), &d->map), 0);
    return &d->map;
}

static int push(struct draft *current, struct draft *next, enum map_trust standing)
{
    const char *reason = NULL;
    int status = map_limits_check(current != NULL ? draft_map(current) : NULL, draft_map(next),
                                  standing, NOW_MS, &reason);
    assert_int_equal(reason != NULL, status == KHO_EMAPLIMIT);
    return status;
}

static int skip_to(uint64_t from, uint64_t to, enum map_trust standing)
{
    struct draft current, next;
    draft_init(&current, from);
    draft_init(&next, to);
    return push(from > 0 ? &current : NULL, &next, standing);
}

/* A node limits the epoch to a maximum that it derives from its clock, so that no map can use up
 * all epoch numbers. A map that is not known to be committed may skip epochs, but only to an epoch
 * of at most half that limit. The other half remains for ordinary changes, which raise the epoch by
 * one. */
static void epochs_cannot_be_exhausted(void **state)
{
    (void)state;
    assert_int_equal(skip_to(5, 5 + SKIP, MAP_UNCONFIRMED), 0);
    assert_int_equal(skip_to(5, 6 + SKIP, MAP_UNCONFIRMED), KHO_EMAPLIMIT);
    assert_int_equal(skip_to(LIMIT / 2 - SKIP, LIMIT / 2, MAP_UNCONFIRMED), 0);
    assert_int_equal(skip_to(LIMIT / 2, LIMIT / 2 + 6, MAP_UNCONFIRMED), KHO_EMAPLIMIT);
    assert_int_equal(skip_to(LIMIT - 1, LIMIT, MAP_PROPOSED), 0);
    assert_int_equal(skip_to(LIMIT, LIMIT + 1, MAP_PROPOSED), KHO_EBUSY);
    for (int standing = 0; standing < 3; standing++) {
        assert_int_equal(skip_to(0, UINT32_MAX, (enum map_trust)standing), KHO_EMAPLIMIT);
        assert_int_equal(skip_to(5, UINT32_MAX, (enum map_trust)standing), KHO_EMAPLIMIT);
    }
}

/* A lagging node accepts a committed map, and a new node its first map, with any epoch up to the
 * limit. Both can therefore catch up with the other nodes. */
static void every_node_can_catch_up(void **state)
{
    (void)state;
    assert_int_equal(skip_to(5, LIMIT, MAP_COMMITTED), 0);
    assert_int_equal(skip_to(0, LIMIT, MAP_UNCONFIRMED), 0);
    assert_int_equal(skip_to(5, LIMIT + 11, MAP_COMMITTED), KHO_EMAPLIMIT);
    /* If the current epoch is far above the limit, the epoch can still rise by up
     * to 16 per map. */
    assert_int_equal(skip_to(1u << 31, (1u << 31) + 16, MAP_UNCONFIRMED), 0);
    assert_int_equal(skip_to(1u << 31, (1u << 31) + 17, MAP_UNCONFIRMED), KHO_EMAPLIMIT);
}

static int watermark_to(uint64_t from, uint64_t to, enum map_trust standing)
{
    struct draft current, next;
    draft_init(&current, 5);
    draft_init(&next, 6);
    current.parts.watermark = from;
    next.parts.watermark = to;
    return push(&current, &next, standing);
}

/* A map cannot set the purge watermark too far ahead, and a proposed map cannot lower it. */
static void purge_watermark_is_bounded(void **state)
{
    (void)state;
    uint64_t day = (NOW_MS + 86400000) << 20, decades = (NOW_MS + 1577880000000) << 20;
    assert_int_equal(watermark_to(0, day, MAP_PROPOSED), 0);
    assert_int_equal(watermark_to(0, day + 1, MAP_PROPOSED), KHO_EMAPLIMIT);
    assert_int_equal(watermark_to(0, decades, MAP_UNCONFIRMED), 0);
    assert_int_equal(watermark_to(decades, decades + 1, MAP_COMMITTED), KHO_EMAPLIMIT);
    assert_int_equal(watermark_to(decades + 1, decades + 1, MAP_PROPOSED), 0);
    assert_int_equal(watermark_to(day, day - 1, MAP_PROPOSED), KHO_EMAPLIMIT);
    assert_int_equal(watermark_to(day, day - 1, MAP_UNCONFIRMED), 0);
}

/* A map is refused if it changes collections or replicas beyond the limits. */
static void other_fields_are_bounded(void **state)
{
    (void)state;
    struct draft current, next;
    draft_init(&current, 5);
    for (int field = 0; field < 6; field++) {
        draft_init(&next, 6);
        next.collection.id = field == 0 ? 1030 : field == 1 ? 1031 : field == 2 ? 6 : 1;
        next.collection.since = field == 2 ? 7 : 1;
        next.collection.separator = field == 3 ? '/' : 0;
        next.parts.replicas = field == 4 ? 1 : 2;
        next.since[1] = field == 5 ? 6 : 1;
        assert_int_equal(push(&current, &next, MAP_UNCONFIRMED), field == 0 ? 0 : KHO_EMAPLIMIT);
    }
    /* A collection's separator cannot change, even in a committed map that skips epochs. */
    draft_init(&next, 9);
    next.collection.separator = '/';
    assert_int_equal(push(&current, &next, MAP_COMMITTED), KHO_EMAPLIMIT);
}

/* While a partition moves from one node to the other, a map may mark neither of them as new. */
static void rebalance_keeps_both_replicas(void **state)
{
    static const uint8_t previous_row[10] = {[6] = 1}; /* partition 0, node 0, since epoch 1 */
    struct draft current, next;
    (void)state;
    draft_init(&current, 5);
    current.parts.replicas = current.parts.width = current.collection.replicas = 1;
    current.table[0] = 1;
    current.parts.previous = previous_row;
    current.parts.previous_count = 1;

    for (uint16_t node = 0; node < 2; node++) {
        draft_init(&next, 6);
        next.parts.replicas = next.parts.width = next.collection.replicas = 1;
        next.table[0] = node;
        assert_int_equal(push(&current, &next, MAP_PROPOSED), 0);
        next.since[0] = 6;
        assert_int_equal(push(&current, &next, MAP_PROPOSED), KHO_EMAPLIMIT);
    }
}

/* The replica count rises only through a map with both placements, and falls only from that map. */
static void replica_count_needs_a_rebalance(void **state)
{
    enum { ONE, RISING, TWO, STAGES };
    static const bool allowed[STAGES][STAGES] = {
        [ONE] = {true, true, false}, [RISING] = {true, true, true}, [TWO] = {false, false, true}};
    (void)state;
    for (int pair = 0; pair < STAGES * STAGES; pair++) {
        const int stages[2] = {pair / STAGES, pair % STAGES};
        struct draft maps[2];
        for (unsigned i = 0; i < 2; i++) {
            draft_init(&maps[i], 5 + i);
            maps[i].parts.replicas = maps[i].parts.width = stages[i] == ONE ? 1 : 2;
            maps[i].parts.previous_width = stages[i] == RISING;
            maps[i].collection.replicas = maps[i].parts.replicas;
        }
        assert_int_equal(push(&maps[0], &maps[1], MAP_PROPOSED),
                         allowed[stages[0]][stages[1]] ? 0 : KHO_EMAPLIMIT);
        /* A node that was away may have missed the maps in between. */
        maps[1].parts.epoch = 9;
        assert_int_equal(push(&maps[0], &maps[1], MAP_COMMITTED), 0);
    }
}

/* A map may turn a feature on, but not off. */
static void test_features(void **state)
{
    (void)state;
    struct draft off, on;
    draft_init(&off, 5);
    draft_init(&on, 6);
    on.parts.feature_level = 1;
    assert_int_equal(push(&off, &on, MAP_PROPOSED), 0);
    off.parts.epoch = 9;
    assert_int_equal(push(&on, &off, MAP_COMMITTED), KHO_EMAPLIMIT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_features),
        cmocka_unit_test(epochs_cannot_be_exhausted),
        cmocka_unit_test(every_node_can_catch_up),
        cmocka_unit_test(purge_watermark_is_bounded),
        cmocka_unit_test(replica_count_needs_a_rebalance),
        cmocka_unit_test(other_fields_are_bounded),
        cmocka_unit_test(rebalance_keeps_both_replicas),
    };
    return cmocka_run_group_tests_name("map_limits", tests, NULL, NULL);
}
