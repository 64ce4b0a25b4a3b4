/* status_test.c: tests how node statistics are collected from all shards, combined and
 * displayed. */
#include "tests/lib/client/fake_cluster.h"

#include "client/tools/cli/health/node_table.h"
#include "client/tools/cli/output/table.h"

#include <string.h>

/* --- Collection ------------------------------------------------------------------------------- */

/* A node's statistics are the sums over its shards, except those that describe the whole node. */
static void test_shards_combined(void **state)
{
    (void)state;
    struct fake_cluster *cluster = fake_create();
    struct client_options options = fake_options(cluster);
    struct fake_done done = {0};
    cluster->shards = 2;
    for (int i = 0; i < FAKE_NODES; i++) {
        fake_node_map(cluster, i, 1);
        for (uint64_t shard = 0; shard < 2; shard++) {
            uint64_t *stats = cluster->nodes[i].stats[shard];
            stats[STAT_records] = 100 + shard;
            stats[STAT_dead_bytes] = 7;
            stats[STAT_disk_free] = 5000 + shard;
            stats[STAT_disk_total] = 9000;
            stats[STAT_disk_reserve] = 800;
            stats[STAT_uptime_ms] = stats[STAT_commit_p99_us] = 50 + shard;
            stats[STAT_cpu_us] = stats[STAT_resident_bytes] = 70 + shard;
            stats[STAT_scrub_age] = 3600 * (2 - shard);
            stats[STAT_epoch] = 4 - shard;
        }
    }
    assert_int_equal(client_create(&options, 42, cluster->now, &cluster->client), 0);
    assert_int_equal(client_status(cluster->client, 5000, &done, cluster->now, NULL), 0);
    fake_run(cluster, 60000, &done);
    assert_true(done.completed);
    assert_int_equal(done.done.status, 0);
    assert_int_equal(done.node_count, FAKE_NODES);
    const struct kho_node_status *node = &done.nodes[1];
    assert_int_equal(node->status, 0);
    for (size_t i = 0; i < STAT_COUNT; i++)
        assert_string_equal(node->stat_names[i], node_stat_names[i]);
    assert_int_equal(node_stat(node, STAT_records), 201);
    assert_int_equal(node_stat(node, STAT_dead_bytes), 14);
    assert_int_equal(node_stat(node, STAT_disk_free), 5001);
    assert_int_equal(node_stat(node, STAT_disk_total), 9000);
    assert_int_equal(node_stat(node, STAT_disk_reserve), 800);
    assert_int_equal(node_stat(node, STAT_uptime_ms), 51);
    assert_int_equal(node_stat(node, STAT_commit_p99_us), 51);
    assert_int_equal(node_stat(node, STAT_cpu_us), 71);
    assert_int_equal(node_stat(node, STAT_resident_bytes), 71);
    assert_int_equal(node_stat(node, STAT_scrub_age), 7200);
    assert_int_equal(node_stat(node, STAT_epoch), 3);
    fake_destroy(cluster);
}

/* --- Display ---------------------------------------------------------------------------------- */

struct shown {
    uint64_t stats[STAT_COUNT];
    struct kho_node_status node;
};

static struct shown *shown_make(const char *name)
{
    struct shown *shown = calloc(1, sizeof *shown);
    assert_non_null(shown);
    shown->node = (struct kho_node_status){.name = name,
                                           .address = "10.0.0.1",
                                           .port = 7700,
                                           .zone = "north",
                                           .epoch = 3,
                                           .stat_count = STAT_COUNT,
                                           .stats = shown->stats};
    return shown;
}

/* Builds a table from the node as a snapshot describes it. */
static void build(void (*builder)(const struct snapshot *, struct table *),
                  const struct shown *shown, struct table *ret_table)
{
    struct snapshot_node node = {.port = shown->node.port, .status = shown->node.status};
    strcpy(node.name, shown->node.name);
    strcpy(node.address, shown->node.address);
    memcpy(node.stats, shown->stats, sizeof node.stats);
    builder(&(struct snapshot){.nodes = {&node, 1}}, ret_table);
}

/* Returns the text of the first row in the column with this title. */
static const char *cell(const struct table *table, const char *title)
{
    for (size_t i = 0; i < table->columns; i++)
        if (strcmp(table->titles[i] + (table->titles[i][0] == '>'), title) == 0)
            return table->cells[i].text;
    fail_msg("there is no column %s", title);
    return NULL;
}

/* The status tables show each statistic in readable units. */
static void test_numbers_shown(void **state)
{
    (void)state;
    struct shown *shown = shown_make("a");
    struct table table;
    shown->stats[STAT_records] = 2000000;
    shown->stats[STAT_segment_bytes] = 3ull << 30;
    shown->stats[STAT_sealed_bytes] = 2ull << 30;
    shown->stats[STAT_dead_bytes] = 1ull << 29;
    shown->stats[STAT_compaction_read_bytes] = 5ull << 20;
    shown->stats[STAT_scrubbed_bytes] = 640 << 10;
    shown->stats[STAT_scrub_age] = 3 * 86400 + 4 * 3600 + 3599;
    shown->stats[STAT_cache_hits] = 98;
    shown->stats[STAT_disk_reads] = 2;
    shown->stats[STAT_disk_free] = 9ull << 40;
    shown->stats[STAT_key_room] = 1500000;
    build(node_table_usage, shown, &table);
    assert_int_equal(table.count, table.columns);
    assert_string_equal(cell(&table, "NODE"), "a");
    assert_string_equal(cell(&table, "KEY ROOM"), "1,500,000");
    assert_string_equal(cell(&table, "LOG"), "3.0 GiB");
    assert_string_equal(cell(&table, "DEAD"), "25 %");
    assert_string_equal(cell(&table, "COMPACTED"), "5.0 MiB");
    assert_string_equal(cell(&table, "SCRUBBED"), "640 KiB");
    assert_string_equal(cell(&table, "SCRUB AGE"), "3 d 04 h");
    assert_string_equal(cell(&table, "CACHE"), "98 %");
    table_fini(&table);
    build(node_table_states, shown, &table);
    assert_string_equal(cell(&table, "ADDRESS"), "10.0.0.1:7700");
    assert_string_equal(cell(&table, "RECORDS"), "2,000,000");
    assert_string_equal(cell(&table, "DISK FREE"), "9.0 TiB");
    assert_string_equal(cell(&table, "STATE"), "up");
    table_fini(&table);
    free(shown);
}

/* An empty node shows no percentages, and an unreachable node has no row in the second table. */
static void test_nothing_to_show(void **state)
{
    (void)state;
    struct shown *shown = shown_make("a");
    struct table table;
    build(node_table_usage, shown, &table);
    assert_string_equal(cell(&table, "DEAD"), "-");
    assert_string_equal(cell(&table, "SCRUB AGE"), "-");
    assert_string_equal(cell(&table, "CACHE"), "-");
    assert_string_equal(cell(&table, "LOG"), "0 B");
    table_fini(&table);
    shown->node.status = KHO_EDEADLINE;
    build(node_table_usage, shown, &table);
    assert_int_equal(table.count, 0);
    table_fini(&table);
    build(node_table_states, shown, &table);
    assert_string_equal(cell(&table, "RECORDS"), "-");
    assert_string_equal(cell(&table, "STATE"), "unreachable");
    table_fini(&table);
    free(shown);
}

/* A node's state shows its most severe condition. */
static void test_states(void **state)
{
    (void)state;
    static const enum wire_stat worse[] = {STAT_damage_markers, STAT_readonly, STAT_suspect};
    static const char *const words[] = {"damaged", "read-only", "suspect"};
    struct shown *shown = shown_make("a");
    assert_string_equal(node_state(&shown->node), "up");
    assert_true(node_healthy(&shown->node));
    shown->stats[STAT_disk_low] = 1;
    assert_string_equal(node_state(&shown->node), "disk low");
    assert_false(node_healthy(&shown->node));
    assert_false(node_healthy(&shown->node));
    shown->stats[STAT_memory_full] = 1;
    assert_string_equal(node_state(&shown->node), "memory full");
    shown->stats[STAT_disk_full] = 1;
    assert_string_equal(node_state(&shown->node), "disk full");
    assert_false(node_healthy(&shown->node));
    for (size_t i = 0; i < KHO_COUNT_OF(worse); i++) {
        shown->stats[worse[i]] = 1;
        assert_string_equal(node_state(&shown->node), words[i]);
        assert_false(node_healthy(&shown->node));
    }
    shown->node.status = KHO_EINCARNATION;
    assert_string_equal(node_state(&shown->node), "error");
    assert_false(node_healthy(&shown->node));
    free(shown);
}

/* A stalled disk, stalled writes, a wrong clock and an outdated map each have their own node state
 * and a message that includes the measured value. */
static void test_conditions(void **state)
{
    (void)state;
    static const struct {
        enum wire_stat stat;
        uint64_t value;
        const char *code, *text;
    } known[] = {
        {STAT_disk_stalled_ms, 35000, "disk_stalled", "disk stalled: check the device (35 s)"},
        {STAT_writes_stalled_ms, 12000, "writes_stalled",
         "writes stalled: see the node's log (12 s)"},
        {STAT_clock_behind_ms, 172800000, "clock_behind",
         "clock behind: synchronise it (2 d 00 h)"},
        {STAT_clock_ahead_ms, 61000, "clock_ahead", "clock ahead: synchronise it (1 min 01 s)"},
        {STAT_epochs_behind, 2, "map_outdated",
         "outdated map: the next read or write relays the current one (epoch 3, the cluster is at "
         "5)"},
    };
    for (size_t i = 0; i < KHO_COUNT_OF(known); i++) {
        struct shown *shown = shown_make("a");
        const struct node_condition *condition = node_conditions;
        char text[NODE_CONDITION_TEXT_MAX];
        shown->stats[known[i].stat] = known[i].value;
        while (condition->code != NULL && !node_has_condition(&shown->node, condition))
            condition++;
        assert_string_equal(condition->code, known[i].code);
        assert_string_equal(node_state(&shown->node), finding_kinds[condition->finding].label.en);
        assert_false(node_healthy(&shown->node));
        node_condition_text(&shown->node, condition, text);
        assert_string_equal(text, known[i].text);
        assert_false(node_healthy(&shown->node));
        assert_false(condition->damage);
        free(shown);
    }
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        assert_true(c->stat == STAT_COUNT ||
                    kho_stat_description(node_stat_names[c->stat]) != NULL);
}

/* Durations are printed in units that suit their length. */
static void test_seconds(void **state)
{
    (void)state;
    static const struct {
        double seconds;
        const char *text;
    } known[] = {{0, "0.0 s"},
                 {9.94, "9.9 s"},
                 {59.4, "59 s"},
                 {60, "1 min 00 s"},
                 {119.9, "1 min 59 s"},
                 {3600, "1 h 00 min"},
                 {7199, "1 h 59 min"},
                 {2 * 86400 - 1, "47 h 59 min"},
                 {2 * 86400, "2 d 00 h"},
                 {14 * 86400 + 23 * 3600 + 3599, "14 d 23 h"}};
    struct small_text text;
    for (size_t i = 0; i < KHO_COUNT_OF(known); i++)
        assert_string_equal(human_seconds(known[i].seconds, &text), known[i].text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_shards_combined), cmocka_unit_test(test_numbers_shown),
        cmocka_unit_test(test_nothing_to_show), cmocka_unit_test(test_states),
        cmocka_unit_test(test_conditions),      cmocka_unit_test(test_seconds),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
