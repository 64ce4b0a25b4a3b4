/* map_diff_test.c: tests the description of the changes between two cluster maps. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <cmocka.h>

#include <internal/proto/map.h>

#include "client/tools/ops/policy/map_diff.h"

/* A map with one partition, which is on the first node. */
struct fixture {
    struct map_node nodes[3];
    struct map_collection collections[2];
    uint16_t authority;
    bool rebalancing;
    struct map_security security;
    uint8_t bytes[4096];
};

static void make(struct fixture *f)
{
    memset(f, 0, sizeof *f);
    for (unsigned i = 0; i < 3; i++)
        f->nodes[i] = (struct map_node){.name = {(char)('a' + i)},
                                        .incarnation = {{(uint8_t)(i + 1)}},
                                        .address = "h",
                                        .port = (uint16_t)(i + 1),
                                        .shards = 1,
                                        .weight = 100,
                                        .state = MAP_NODE_UP};
    for (unsigned i = 0; i < 2; i++)
        f->collections[i] = (struct map_collection){
            .name = {(char)('x' + i)}, .id = i + 1, .separator = KHO_NO_SEPARATOR, .since = 1};
}

static size_t encode(struct fixture *f)
{
    static const uint16_t table[] = {0};
    static const uint32_t since[] = {1};
    static const uint8_t previous[16] = {[4] = 1};
    struct map_parts parts = {.cluster = {{1}},
                              .epoch = 9,
                              .partitions = 1,
                              .replicas = 1,
                              .width = 1,
                              .authority = f->authority,
                              .node_count = 3,
                              .nodes = f->nodes,
                              .collection_count = 2,
                              .collections = f->collections,
                              .table = table,
                              .since = since,
                              .security = f->security,
                              .previous = previous,
                              .previous_count = f->rebalancing};
    map_encode(&parts, f->bytes);
    return map_size(&parts);
}

static void expect(struct fixture *before, struct fixture *after, const char *line)
{
    char *text = map_diff(before->bytes, encode(before), after->bytes, encode(after));
    assert_string_equal(text, line);
    free(text);
}

static void test_nodes(void **state)
{
    struct fixture before, after;
    (void)state;
    make(&before);
    make(&after);
    expect(&before, &after, "nodes and collections are unchanged");
    after.nodes[0].port = 9;
    after.nodes[0].incarnation.bytes[0] = 9;
    after.nodes[1].weight = 50;
    strcpy(after.nodes[1].zone, "hue");
    after.nodes[2].name[0] = 'd';
    after.authority = 1;
    expect(&before, &after,
           "node a has a new data directory; node a moved from h:1 to h:9; node b moved from zone "
           "'' to 'hue'; node b has weight 50 (was 100); node d added at h:3 in zone '' (up); node "
           "c removed; the map authority is now node b (was node a)");
}

static void test_collections(void **state)
{
    struct fixture before, after;
    (void)state;
    make(&before);
    make(&after);
    after.collections[0].name[0] = 'w';
    after.collections[1].id = 3;
    expect(&before, &after,
           "collection 'y' deleted; collection 'x' renamed to 'w'; collection 'y' created");
}

static void test_rebalancing(void **state)
{
    struct fixture before, after;
    (void)state;
    make(&before);
    make(&after);
    after.nodes[1].state = MAP_NODE_DRAINING;
    after.rebalancing = true;
    expect(&before, &after, "node b is now draining (was up); rebalancing of 1 partition started");
    expect(&after, &before, "node b is now up (was draining); rebalancing ended");
}

static void test_security(void **state)
{
    struct fixture before, after;
    uint8_t grant[MAP_GRANT], limit[MAP_LIMIT], revocation[MAP_REVOCATION] = {0xAB};
    (void)state;
    make(&before);
    make(&after);
    map_grant_encode(&(struct kho_grant){"tax", "audit", 1, KHO_RIGHT_READ, 9}, grant);
    map_limit_encode(&(struct kho_limit){"tax", 1, 0}, limit);
    before.security = (struct map_security){
        .level = KHO_SECURITY_ENFORCED, .chain = grant, .chain_len = 1, .signature_len = 1};
    after.security = (struct map_security){.level = KHO_SECURITY_ENFORCED,
                                           .grant_count = 1,
                                           .limit_count = 1,
                                           .revocation_count = 1,
                                           .chain_len = 1,
                                           .signature_len = 1,
                                           .grants = grant,
                                           .limits = limit,
                                           .revocations = revocation,
                                           .chain = grant};
    expect(&before, &after,
           "key ab00000000000000 revoked; grant of tax on 'x' for 'audit' added; limit of tax set");
    expect(&after, &before, "grant of tax on 'x' for 'audit' removed; limit of tax removed");
    expect(&after, &after, "nodes and collections are unchanged");
}

static void test_privacy(void **state)
{
    struct fixture before, after;
    uint8_t auditor[MAP_AUDITOR] = "lan", lost[MAP_LOST];
    (void)state;
    make(&before);
    make(&after);
    map_lost_directory_encode(&(struct kho_lost_directory){{0xAB}, "c", 9}, lost);
    before.security = after.security = (struct map_security){
        .level = KHO_SECURITY_ENFORCED, .chain = lost, .chain_len = 1, .signature_len = 1};
    after.security.auditors = auditor;
    after.security.lost = lost;
    after.security.auditor_count = after.security.lost_count = 1;
    after.collections[0].unaudited = true;
    expect(&before, &after,
           "auditing of 'x' turned off; data directory ab000000 of node "
           "c listed as lost; auditor lan added");
    expect(&after, &before,
           "auditor lan removed; auditing of 'x' turned on; data "
           "directory ab000000 of node c declared destroyed");
    expect(&after, &after, "nodes and collections are unchanged");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_nodes), cmocka_unit_test(test_collections),
        cmocka_unit_test(test_rebalancing), cmocka_unit_test(test_security),
        cmocka_unit_test(test_privacy)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
