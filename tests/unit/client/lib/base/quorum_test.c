/* quorum_test.c: tests that during rebalancing a quorum needs a majority in both the old and the
 * new placement (R5). */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include "client/lib/base/quorum.h"

enum { NODES = 6, R = 3 };

struct fixture {
    struct map_node nodes[NODES];
    uint16_t table[2 * R];
    uint32_t since[2 * R];
    uint8_t row[64];
    uint8_t *bytes;
    struct map map;
};

/* Builds a map in which partition 0 moves from the nodes `before` to nodes 0, 1 and 3. Partition 1
 * does not move. */
static void make(struct fixture *m, const uint16_t before[R])
{
    static const uint16_t table[2 * R] = {0, 1, 3, 0, 1, 2};
    memset(m, 0, sizeof *m);
    for (uint32_t i = 0; i < NODES; i++) {
        struct map_node *n = &m->nodes[i];
        snprintf(n->name, sizeof n->name, "n%u", i);
        snprintf(n->address, sizeof n->address, "h%u", i);
        n->incarnation.bytes[0] = (uint8_t)(i + 1);
        n->port = 1;
        n->shards = 1;
        n->weight = 1;
        n->state = MAP_NODE_UP;
    }
    memcpy(m->table, table, sizeof table);
    kho_store32(m->row, 0);
    for (uint32_t k = 0; k < R; k++)
        kho_store16(m->row + 4 + k * 2, before[k]);
    struct map_parts parts = {.cluster = {{1}},
                              .epoch = 2,
                              .partitions = 2,
                              .replicas = R,
                              .width = R,
                              .node_count = NODES,
                              .nodes = m->nodes,
                              .table = m->table,
                              .since = m->since,
                              .previous = m->row,
                              .previous_count = 1};
    m->bytes = malloc(map_size(&parts));
    assert_non_null(m->bytes);
    map_encode(&parts, m->bytes);
    assert_int_equal(map_decode(m->bytes, map_size(&parts), &m->map), 0);
}

/* Replica indexes cover the new placement first, then the nodes that are only in the old one. A
 * partition that does not move has one placement. */
static void replica_indexes(void **state)
{
    struct fixture m;
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    (void)state;
    make(&m, (const uint16_t[]){2, 1, 0});
    assert_int_equal(placements_nodes(&m.map, 0, R, nodes, &placements), 4);
    assert_int_equal(nodes[3], 2);
    assert_int_equal(placements.current, 7);
    assert_int_equal(placements.previous, 11); /* replica indexes 0, 1 and 3 */
    assert_int_equal(placements_all(placements), 15);
    assert_int_equal(placements_nodes(&m.map, 1, R, nodes, &placements), 3);
    assert_false(placements_joint(placements));
    /* A collection with fewer replicas uses the first nodes of each placement. */
    assert_int_equal(placements_nodes(&m.map, 0, 1, nodes, &placements), 2);
    assert_int_equal(nodes[1], 2);
    assert_int_equal(placements.current, 1);
    assert_int_equal(placements.previous, 2);
    free(m.bytes);
    make(&m, (const uint16_t[]){2, 4, 5});
    assert_int_equal(placements_nodes(&m.map, 0, R, nodes, &placements), 6);
    assert_int_equal(placements.previous, 56);
    free(m.bytes);
}

/* For every subset of the replicas, the quorum check agrees with a direct count of the nodes. */
static void majorities(void **state)
{
    static const uint16_t befores[][R] = {{2, 1, 0}, {2, 4, 5}, {0, 1, 3}, {3, 4, 5}};
    (void)state;
    for (size_t b = 0; b < KHO_COUNT_OF(befores); b++) {
        struct fixture m;
        uint16_t nodes[REPLICA_INDEXES_MAX];
        struct placements placements;
        uint32_t quorums = 0;
        make(&m, befores[b]);
        uint32_t count = placements_nodes(&m.map, 0, R, nodes, &placements);
        for (uint32_t set = 0; set < 1u << count; set++) {
            uint32_t now = 0, before = 0;
            for (uint32_t c = 0; c < count; c++)
                for (uint32_t k = 0; k < R && (set >> c & 1) != 0; k++) {
                    now += nodes[c] == m.table[k];
                    before += nodes[c] == befores[b][k];
                }
            bool both = now >= 2 && before >= 2;
            quorums += both;
            assert_int_equal(placements_have_quorum(placements, (replica_mask_t)set), both);
            /* Without suspects the result is the same. If all are suspect, a quorum needs every
             * replica of both placements. */
            assert_int_equal(placements_voted(placements, (replica_mask_t)set, (replica_mask_t)set),
                             both);
            assert_int_equal(placements_voted(placements, 0, (replica_mask_t)set),
                             now == R && before == R);
        }
        assert_true(quorums > 0 && quorums < 1u << count);
        free(m.bytes);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(replica_indexes),
                                       cmocka_unit_test(majorities)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
