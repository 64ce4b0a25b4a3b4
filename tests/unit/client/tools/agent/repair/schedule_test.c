/* schedule_test.c: tests what the repair daemon logs, how long it waits between repairs, and how it
 * tracks the health of nodes. */
#include <internal/base/stats.h>

#include "client/tools/agent/repair/node_watch.h"
#include "client/tools/agent/repair/schedule.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

/* With nothing to repair, the daemon logs nothing and spends at most 5 % of its time checking. */
static void test_quiet(void **state)
{
    (void)state;
    struct schedule schedule = {.interval_ms = 5000};
    struct kho_repair_result nothing = {.partitions = 0};
    assert_false(schedule_repair_begins(&schedule, &nothing));
    assert_false(schedule_repair_ended(&schedule, &nothing, 0, 10));
    assert_int_equal(schedule.pause_ms, 5000);
    assert_false(schedule_repair_ended(&schedule, &nothing, 0, 1000));
    assert_int_equal(schedule.pause_ms, 20000);
    assert_false(schedule_repair_ended(&schedule, &nothing, 0, 60000));
    assert_int_equal(schedule.pause_ms, SCHEDULE_PAUSE_MAX_MS);
    /* An unreachable node also makes a check slow, but the daemon must notice its return soon. */
    nothing.nodes_unreached = 1;
    assert_false(schedule_repair_ended(&schedule, &nothing, KHO_EUNAVAILABLE, 5000));
    assert_int_equal(schedule.pause_ms, 5000);
}

/* A repair logs one line when it starts, however often it reports progress, and one when it
 * ends. */
static void test_two_lines(void **state)
{
    (void)state;
    struct schedule schedule = {.interval_ms = 5000};
    struct kho_repair_result r = {.partitions = 7, .partitions_differing = 7};
    for (int round = 0; round < 2; round++) {
        assert_true(schedule_repair_begins(&schedule, &r));
        assert_false(schedule_repair_begins(&schedule, &r));
        r.records_copied = 100;
        assert_false(schedule_repair_begins(&schedule, &r));
        assert_true(schedule_repair_ended(&schedule, &r, 0, 90000));
        assert_int_equal(schedule.pause_ms, 5000);
    }
}

/* Damage that cannot be repaired is logged once, retried at growing intervals, and logged again
 * when it changes. */
static void test_unrepairable_damage(void **state)
{
    (void)state;
    struct schedule schedule = {.interval_ms = 5000};
    struct kho_repair_result r = {.partitions = 64, .markers_found = 128};
    assert_true(schedule_repair_begins(&schedule, &r));
    assert_true(schedule_repair_ended(&schedule, &r, KHO_EOVERLAP, 100));
    uint32_t rest = schedule.pause_ms;
    for (int round = 0; round < 12; round++) {
        assert_false(schedule_repair_begins(&schedule, &r));
        assert_false(schedule_repair_ended(&schedule, &r, KHO_EOVERLAP, 100));
        assert_true(schedule.pause_ms > rest || rest == SCHEDULE_PAUSE_MAX_MS);
        rest = schedule.pause_ms;
    }
    assert_int_equal(rest, SCHEDULE_PAUSE_MAX_MS);
    r.markers_found = 64;
    assert_true(schedule_repair_begins(&schedule, &r));
    r.markers_cleared = 64;
    assert_true(schedule_repair_ended(&schedule, &r, 0, 100));
    assert_int_equal(schedule.pause_ms, 5000);
}

static struct kho_node_status node(const char *name, int status)
{
    static const uint64_t none[STAT_COUNT];
    return (struct kho_node_status){
        .name = name, .zone = "", .status = status, .stat_count = STAT_COUNT, .stats = none};
}

/* A node is reported when it becomes unreachable and when it returns, but not in between. */
static void test_nodes(void **state)
{
    (void)state;
    struct node_watch health = {.count = 0};
    struct kho_node_status nodes[] = {node("a", 0), node("b", 0)};
    assert_true(node_watch_update(&health, nodes, 2, 1000));
    assert_false(health.nodes[0].changed || health.nodes[1].changed);
    assert_false(node_watch_update(&health, nodes, 2, 3000));
    nodes[1] = node("b", KHO_EDEADLINE);
    assert_true(node_watch_update(&health, nodes, 2, 5000));
    assert_true(health.nodes[1].changed);
    nodes[1] = node("b", KHO_EUNAVAILABLE);
    assert_false(node_watch_update(&health, nodes, 2, 7000));
    assert_false(health.nodes[1].changed);
    assert_int_equal(health.nodes[1].since_ms, 5000);
    nodes[1] = node("b", KHO_EINCARNATION); /* it was reinitialised */
    assert_true(node_watch_update(&health, nodes, 2, 8000));
    assert_true(health.nodes[1].changed);
    nodes[1] = node("b", 0);
    assert_true(node_watch_update(&health, nodes, 2, 9000));
    assert_true(health.nodes[1].changed);
    assert_int_equal(health.nodes[1].previous_status_ms, 1000);
    /* New damage triggers a repair immediately. The repair reports it, so the node is not marked as
     * changed. */
    nodes[0].stats = (const uint64_t[STAT_COUNT]){[STAT_damage_markers] = 1};
    assert_true(node_watch_update(&health, nodes, 2, 11000));
    assert_false(health.nodes[0].changed);
    assert_false(node_watch_update(&health, nodes, 2, 13000));
    assert_true(node_watch_update(&health, nodes, 1, 15000));
    node_watch_fini(&health);
}

/* Runs a health check every two seconds from `from_ms` to `to_ms`. */
static void check_health(struct node_watch *health, const struct kho_node_status *nodes,
                         size_t count, uint64_t from_ms, uint64_t to_ms)
{
    for (uint64_t ms = from_ms; ms <= to_ms; ms += 2000)
        node_watch_update(health, nodes, count, ms);
}

/* A node counts as lost after it has been continuously unreachable for the given time. The node
 * that has been unreachable longest comes first. */
static void test_lost(void **state)
{
    (void)state;
    struct node_watch health = {.count = 0};
    struct kho_node_status nodes[] = {node("a", 0), node("b", 0), node("c", 0), node("d", 0),
                                      node("e", 0)};
    check_health(&health, nodes, 5, 2000, 10000);
    nodes[3].status = KHO_EUNAVAILABLE;
    check_health(&health, nodes, 5, 12000, 18000);
    assert_null(node_watch_to_replace(&health, 10000));
    nodes[1].status = KHO_EDEADLINE;
    check_health(&health, nodes, 5, 20000, 22000);
    assert_string_equal(node_watch_to_replace(&health, 10000)->name, "d");
    check_health(&health, nodes, 5, 24000, 40000);
    assert_string_equal(node_watch_to_replace(&health, 10000)->name, "d");
    /* If replacing one lost node is blocked, the daemon tries to replace another, whose loss may be
     * the cause. */
    node_watch_record_replace_attempt(&health, "d", KHO_EREBALANCING, 40000);
    assert_string_equal(node_watch_to_replace(&health, 10000)->name, "b");
    node_watch_record_replace_attempt(&health, "b", KHO_EREBALANCING, 41000);
    assert_string_equal(node_watch_to_replace(&health, 10000)->name, "d");
    assert_int_equal(node_watch_to_replace(&health, 10000)->replace_status, KHO_EREBALANCING);
    node_watch_record_replace_attempt(&health, "b-2", 0, 41500);
    assert_int_equal(node_watch_to_replace(&health, 10000)->replace_attempt_ms, 0);
    nodes[3].status = 0; /* reachable for one check */
    check_health(&health, nodes, 5, 42000, 42000);
    nodes[3].status = KHO_EUNAVAILABLE;
    check_health(&health, nodes, 5, 44000, 44000);
    assert_string_equal(node_watch_to_replace(&health, 10000)->name, "b");
    /* A wiped node is reachable, so it is not lost. An admin must readmit it. */
    nodes[1].status = KHO_EINCARNATION;
    check_health(&health, nodes, 5, 46000, 46000);
    assert_null(node_watch_to_replace(&health, 10000));
    node_watch_fini(&health);
}

/* No node counts as lost if the daemon has just started, was paused, or may itself be cut off. */
static void test_not_lost(void **state)
{
    (void)state;
    struct node_watch health = {.count = 0};
    struct kho_node_status nodes[] = {node("a", 0), node("b", 0), node("c", KHO_EDEADLINE)};
    check_health(&health, nodes, 3, 100000, 108000);
    assert_null(node_watch_to_replace(&health, 10000));
    check_health(&health, nodes, 3, 110000, 110000);
    assert_non_null(node_watch_to_replace(&health, 10000));
    check_health(&health, nodes, 3, 112000 + HEALTH_GAP_MS, 112000 + HEALTH_GAP_MS);
    assert_null(node_watch_to_replace(&health, 10000));
    check_health(&health, nodes, 3, 150000, 180000);
    assert_non_null(node_watch_to_replace(&health, 10000));
    nodes[1].status = KHO_EUNAVAILABLE;
    check_health(&health, nodes, 3, 182000, 300000);
    assert_null(node_watch_to_replace(&health, 10000));
    nodes[1].status = 0; /* the other nodes return first */
    check_health(&health, nodes, 3, 302000, 310000);
    assert_null(node_watch_to_replace(&health, 10000));
    check_health(&health, nodes, 3, 312000, 312000);
    assert_string_equal(node_watch_to_replace(&health, 10000)->name, "c");
    node_watch_fini(&health);
}

/* Node c is lost, and then so is its replacement c-2, the only other node in its zone. The daemon
 * does not mistake that for a zone outage, and reports c-2 as lost. */
static void test_lost_successor(void **state)
{
    (void)state;
    struct kho_node_status nodes[4] = {node("a", 0), node("b", 0), node("c", KHO_EUNAVAILABLE),
                                       node("c-2", KHO_EUNAVAILABLE)};
    struct node_watch health = {.nodes = NULL};
    for (size_t i = 0; i < 4; i++)
        nodes[i].zone = i < 2 ? nodes[i].name : "c";
    nodes[3].status = 0;
    node_watch_update(&health, nodes, 4, 1000);
    node_watch_update(&health, nodes, 4, 11000);
    assert_string_equal(node_watch_to_replace(&health, 10000)->name, "c");
    node_watch_record_replace_attempt(&health, "c", KHO_EUNAVAILABLE, 11000);
    nodes[3].status = KHO_EUNAVAILABLE;
    nodes[1].zone = "a";
    struct kho_node_status five[5] = {nodes[0], nodes[1], nodes[2], nodes[3], node("d", 0)};
    five[4].zone = "d";
    node_watch_update(&health, five, 5, 12000);
    node_watch_update(&health, five, 5, 22000);
    assert_string_equal(node_watch_to_replace(&health, 10000)->name, "c-2");
    node_watch_fini(&health);
}

/* If a whole zone is unreachable, the daemon assumes a power or network outage and replaces no
 * node. Once the zone returns, each of its nodes gets the full time. */
static void test_lost_zone(void **state)
{
    (void)state;
    struct node_watch health = {.count = 0};
    struct kho_node_status nodes[] = {node("a", 0), node("b", 0), node("c", 0), node("d", 0),
                                      node("e", 0)};
    for (int i = 0; i < 5; i++)
        nodes[i].zone = i < 2 ? "north" : "south";
    nodes[0].status = nodes[1].status = KHO_EUNAVAILABLE;
    check_health(&health, nodes, 5, 2000, 60000);
    assert_null(node_watch_to_replace(&health, 10000));
    nodes[1].status = 0;
    check_health(&health, nodes, 5, 62000, 70000);
    assert_null(node_watch_to_replace(&health, 10000));
    check_health(&health, nodes, 5, 72000, 72000);
    assert_string_equal(node_watch_to_replace(&health, 10000)->name, "a");
    node_watch_fini(&health);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_quiet),
        cmocka_unit_test(test_two_lines),
        cmocka_unit_test(test_unrepairable_damage),
        cmocka_unit_test(test_nodes),
        cmocka_unit_test(test_lost),
        cmocka_unit_test(test_not_lost),
        cmocka_unit_test(test_lost_successor),
        cmocka_unit_test(test_lost_zone),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
