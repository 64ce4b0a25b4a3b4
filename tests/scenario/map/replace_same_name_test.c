/* replace_same_name_test.c: a new data directory takes over the name and the partitions of a lost
 * node, unless the old directory may still be needed. */
#include "tests/scenario/lib/story.h"

#include <errno.h>

enum { RECORDS = 60, PARTITIONS = 16, DEADLINE_MS = 10000 };

/* The nodes after the first `members` run, but are not in the map. */
static struct story *begin(unsigned members, unsigned standbys, uint64_t seed)
{
    struct cluster_options options = story_options();
    options.nodes = members + standbys;
    options.standbys = standbys;
    options.partitions = PARTITIONS;
    struct story *s = story_begin(&options, seed);
    story_fill(s, "r", RECORDS);
    story_flush(s);
    return s;
}

static const struct map *map_of(const struct story *s)
{
    return client_map(s->admin->client);
}

/* Starts a change of node `node`. Its address is that of the simulated machine `machine`. */
static void change_submit(struct story *s, struct call_result *result, enum kho_node_verb verb,
                          unsigned node, unsigned machine)
{
    char address[32];
    snprintf(address, sizeof address, "n%u:%u", machine, VNET_PORT + machine);
    const struct kho_node_change change = {.verb = verb,
                                           .name = s->nodes[node].name,
                                           .replacement = s->nodes[node].name,
                                           .address = address};
    assert_int_equal(submit_node_change(result, s->admin, &change, DEADLINE_MS), 0);
}

static int change(struct story *s, enum kho_node_verb verb, unsigned node, unsigned machine)
{
    struct call_result result = {0};
    change_submit(s, &result, verb, node, machine);
    return story_finish(s, &result, 0);
}

static void wipe(struct story *s, unsigned node)
{
    story_wipe(s, node);
    story_run_ms(s, 3000);
}

/* Writes more records, repairs, and checks that all replicas are complete. */
static void end_repaired(struct story *s)
{
    story_expect_filled(s, s->client, "r", RECORDS);
    story_fill(s, "w", 30);
    story_flush(s);
    assert_int_equal(story_repair(s, NULL), 0);
    assert_int_equal(map_of(s)->previous_count, 0);
    story_expect_filled(s, s->client, "r", RECORDS);
    story_expect_filled(s, s->client, "w", 30);
    story_expect_verified(s);
    story_end(s);
}

/* An old member or the joining node loses its disk during a rebalance. Its replacement does not
 * disturb the rebalance, which then finishes. */
static void test_during_a_rebalance(void **state)
{
    (void)state;
    for (unsigned joining = 0; joining < 2; joining++) {
        struct story *s = begin(4, 1, 81);
        unsigned lost = joining ? 4 : (map_of(s)->authority + 1u) % 4;
        assert_int_equal(change(s, KHO_NODE_ADD, 4, 4), 0);
        uint32_t rebalancing = map_of(s)->previous_count;
        assert_true(rebalancing > 0);
        wipe(s, lost);
        assert_int_equal(change(s, KHO_NODE_REPLACE, lost, lost), 0);
        assert_int_equal(map_of(s)->previous_count, rebalancing);
        end_repaired(s);
    }
}

/* The map authority loses its disk. Another node becomes the authority in the same change. */
static void test_authority_at_its_address(void **state)
{
    (void)state;
    struct story *s = begin(3, 0, 82);
    unsigned lost = map_of(s)->authority;
    wipe(s, lost);
    assert_int_equal(change(s, KHO_NODE_REPLACE, lost, lost), 0);
    assert_int_not_equal(map_of(s)->authority, lost);
    end_repaired(s);
}

/* An authority that is only unreachable may still commit maps, so a node at another address cannot
 * replace it until an admin has declared it lost. */
static void test_authority_at_a_new_address(void **state)
{
    (void)state;
    struct story *s = begin(3, 1, 83);
    struct call_result result = {0};
    unsigned lost = map_of(s)->authority;
    uint64_t epoch = map_of(s)->epoch;
    story_certify(s, 3, s->nodes[lost].name);
    node_kill(&s->nodes[lost]);
    story_run_ms(s, 3000);
    assert_int_equal(change(s, KHO_NODE_REPLACE, lost, 3), KHO_EAUTHORITYUNREACHABLE);
    assert_int_equal(map_of(s)->epoch, epoch);
    const struct kho_node_change force = {
        .verb = KHO_NODE_SET_AUTHORITY, .name = s->nodes[(lost + 1) % 3].name, .force = 1};
    assert_int_equal(
        story_finish(s, &result, submit_node_change(&result, s->admin, &force, DEADLINE_MS)), 0);
    assert_int_equal(change(s, KHO_NODE_REPLACE, lost, 3), 0);
    end_repaired(s);
}

/* The old node sends its digests, and stops while the call waits for another replica that hangs.
 * Its data directory is then still needed, so the replacement is refused. */
static void test_old_node_stops_during_the_call(void **state)
{
    (void)state;
    struct story *s = begin(3, 1, 84);
    struct call_result result = {0};
    unsigned old = (map_of(s)->authority + 1u) % 3, hung = (old + 1) % 3;
    uint64_t epoch = map_of(s)->epoch;
    story_certify(s, 3, s->nodes[old].name);
    node_pause(&s->nodes[hung], 30 * SIM_S);
    change_submit(s, &result, KHO_NODE_REPLACE, old, 3);
    story_run_ms(s, 100);
    assert_false(result.done);
    node_kill(&s->nodes[old]);
    assert_int_equal(story_finish(s, &result, 0), KHO_EOVERLAP);
    assert_int_equal(map_of(s)->epoch, epoch);
    story_end(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_during_a_rebalance),
        cmocka_unit_test(test_authority_at_its_address),
        cmocka_unit_test(test_authority_at_a_new_address),
        cmocka_unit_test(test_old_node_stops_during_the_call),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
