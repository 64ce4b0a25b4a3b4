/* monitor_data_test.c: tests what the monitor derives from snapshots: the history, the forecast,
 * the events, the metrics and the responses of its site. */
#include <stdlib.h>

#include <internal/base/quantities.h>
#include <internal/proto/wire.h>

#include "client/tools/agent/monitor/events.h"
#include "client/tools/agent/monitor/forecast.h"
#include "client/tools/agent/monitor/history.h"
#include "client/tools/agent/monitor/metrics.h"
#include "client/tools/agent/monitor/site.h"
#include "tests/lib/unit.h"

enum { NODES = 3 };

/* Returns a histogram with `count` durations between 512 and 1,024 microseconds. */
static struct kho_latency latency(uint64_t count)
{
    return (struct kho_latency){.sum_us = count * 1000, .buckets[5] = count};
}

/* Returns a healthy cluster of three nodes, each of which has counted these records. */
static struct snapshot *cluster(uint64_t writes, uint64_t reads)
{
    static const char *const names[] = {"write", "read", "probe", "list", "stream", "admin"};
    const uint64_t counts[WIRE_OPERATIONS] = {writes, reads};
    struct snapshot *snapshot = malloc(sizeof *snapshot);
    struct snapshot_node node = {.zone = "z",
                                 .role = "member",
                                 .health.partitions = 64,
                                 .stats[STAT_uptime_ms] = 1000,
                                 .has_metrics = true,
                                 .metrics = {.version = "1.0", .commit_latency = latency(writes)}};
    *snapshot = (struct snapshot){.has_map = true, .epoch = 1, .partitions = 64};
    for (size_t i = 0; i < WIRE_OPERATIONS; i++)
        node.metrics.operations[i] =
            (struct kho_operation_stats){names[i], {counts[i]}, counts[i], latency(counts[i])};
    for (node.name[0] = 'a'; node.name[0] < 'a' + NODES; node.name[0]++)
        *LIST_PUSH(snapshot->nodes) = node;
    return snapshot;
}

static void set_down(struct snapshot *snapshot, const char *name)
{
    *snapshot_node(snapshot, name) = (struct snapshot_node){
        .name = {name[0]}, .status = KHO_EUNAVAILABLE, .health.partitions = 64};
    snapshot->verdict = KHO_DEGRADED;
}

static const char *text_of(const json_t *object, const char *key)
{
    return json_string_value(json_object_get(object, key));
}

static void assert_number(const json_t *object, const char *key, double expected)
{
    assert_true(json_is_number(json_object_get(object, key)));
    assert_float_equal(json_number_value(json_object_get(object, key)), expected, 0.001);
}

/* Returns the point of an interval of 2 s, and frees the snapshots. */
static json_t *point_between(struct snapshot *before, struct snapshot *after, unsigned own)
{
    struct history *history = calloc(1, sizeof *history);
    if (before != NULL)
        before->own_writes = before->own_reads = own;
    history_add(history, before, after, 2000);
    json_t *points = history_json(history), *point = json_incref(json_array_get(points, 0));
    json_decref(points);
    snapshot_destroy(before);
    snapshot_destroy(after);
    free(history);
    return point;
}

/* Rates count each record once, and leave out the monitor's own. */
static void test_rates(void **state)
{
    (void)state;
    json_t *point = point_between(cluster(10, 10), cluster(112, 24), 2);
    assert_number(point, "writes_per_second", 50);
    assert_number(point, "reads_per_second", 20);
    assert_number(point, "write_p99_ms", 0.512 + 0.99 * 0.512);
    json_decref(point);

    point = point_between(cluster(10, 10), cluster(115, 10), 100);
    assert_number(point, "writes_per_second", 0);
    assert_number(point, "reads_per_second", 0);
    assert_true(json_is_null(json_object_get(point, "read_p99_ms")));
    json_decref(point);

    point = point_between(NULL, cluster(10, 10), 0);
    assert_true(json_is_null(json_object_get(point, "writes_per_second")));
    json_decref(point);
}

/* A node that is down or has restarted does not distort the rate of writes. */
static void test_rates_without_a_node(void **state)
{
    (void)state;
    struct snapshot *after = cluster(600, 0);
    set_down(after, "a");
    snapshot_node(after, "b")->stats[STAT_uptime_ms] = 5;
    snapshot_node(after, "b")->metrics.operations[WIRE_OPERATION_WRITE].entries = 7;
    json_t *point = point_between(cluster(500, 0), after, 0);
    assert_number(point, "writes_per_second", 50);
    assert_string_equal(text_of(point, "health"), "degraded");
    json_decref(point);
}

/* The history covers one hour, whatever the interval. */
static void test_history_length(void **state)
{
    (void)state;
    static const struct {
        unsigned interval_ms, points;
    } cases[] = {{2000, HISTORY_POINTS}, {60000, 60}};
    struct snapshot *snapshot = cluster(0, 0);
    for (size_t i = 0; i < 2; i++) {
        struct history *history = calloc(1, sizeof *history);
        for (unsigned ms = cases[i].interval_ms; ms <= 7200000; ms += cases[i].interval_ms) {
            snapshot->taken_at_ms = ms;
            history_add(history, NULL, snapshot, cases[i].interval_ms);
        }
        json_t *points = history_json(history);
        assert_int_equal(json_array_size(points), cases[i].points);
        assert_number(json_array_get(points, 0), "at_ms", 3600000 + 3600000.0 / cases[i].points);
        json_decref(points);
        free(history);
    }
    snapshot_destroy(snapshot);
}

/* The forecast needs an hour of growth, and names the node and the resource that fill first. */
static void test_forecast(void **state)
{
    (void)state;
    struct forecast forecast = {NULL};
    struct snapshot *snapshot = cluster(0, 0);
    json_t *capacity = NULL;
    snapshot_node(snapshot, "a")->stats[STAT_disk_total] = GIB;
    snapshot_node(snapshot, "b")->stats[STAT_disk_total] = GIB;
    snapshot_node(snapshot, "b")->stats[STAT_disk_free] = 1;
    for (json_int_t minute = 0; minute <= 60; minute++) {
        snapshot_node(snapshot, "a")->stats[STAT_disk_free] = (3 * 1440 + 60 - minute) * 1000;
        snapshot_node(snapshot, "b")->stats[STAT_key_room] = GIB - minute * 10;
        forecast_add(&forecast, snapshot, (uint64_t)minute * 60000);
        json_decref(capacity);
        capacity = forecast_json(&forecast, snapshot);
        assert_int_equal(json_is_null(json_object_get(capacity, "days_left")), minute < 60);
    }
    assert_number(capacity, "days_left", 3);
    assert_string_equal(text_of(capacity, "node"), "a");
    assert_string_equal(text_of(capacity, "limit"), "disk");
    assert_int_equal(json_integer_value(json_object_get(capacity, "disk_total")), 2LL * GIB);
    json_decref(capacity);

    snapshot_node(snapshot, "a")->stats[STAT_disk_reserve] = 1440000; /* the growth of one day */
    capacity = forecast_json(&forecast, snapshot);
    assert_number(capacity, "days_left", 2);
    json_decref(capacity);

    snapshot_node(snapshot, "b")->stats[STAT_key_room] = 14400;
    capacity = forecast_json(&forecast, snapshot);
    assert_number(capacity, "days_left", 1);
    assert_string_equal(text_of(capacity, "limit"), "memory");
    json_decref(capacity);
    snapshot_destroy(snapshot);
    forecast_fini(&forecast);
}

/* Free space that turns into dead data is not growth. */
static void test_forecast_of_an_aging_node(void **state)
{
    (void)state;
    struct forecast forecast = {NULL};
    struct snapshot *snapshot = cluster(0, 0);
    uint64_t *stats = snapshot_node(snapshot, "a")->stats;
    stats[STAT_disk_total] = 1000000;
    for (uint64_t minute = 0; minute <= 60; minute++) {
        stats[STAT_disk_free] = 600000 - minute * 5000;
        stats[STAT_reclaimable_bytes] = minute * 5000;
        forecast_add(&forecast, snapshot, minute * 60000);
    }

    json_t *capacity = forecast_json(&forecast, snapshot);
    assert_true(json_is_null(json_object_get(capacity, "days_left")));
    assert_int_equal(json_integer_value(json_object_get(capacity, "disk_used")), 400000);
    json_decref(capacity);
    forecast_fini(&forecast);
    snapshot_destroy(snapshot);
}

/* Checks the codes of the events between two snapshots, oldest first. */
static void assert_events(const struct snapshot *before, const struct snapshot *after,
                          const char *expected)
{
    char codes[400] = "";
    json_t *events = json_array();
    events_add(events, before, after);
    for (size_t i = json_array_size(events); i-- > 0;)
        snprintf(codes + strlen(codes), sizeof codes - strlen(codes), "%s%s",
                 text_of(json_array_get(events, i), "code"), i > 0 ? " " : "");
    assert_string_equal(codes, expected);
    json_decref(events);
}

/* Each change of the cluster is one event, and only the newest events are kept. */
static void test_events(void **state)
{
    (void)state;
    struct snapshot *quiet = cluster(0, 0), *bad = cluster(0, 0), *changed = cluster(0, 0);
    assert_events(NULL, quiet, "monitor_started");
    assert_events(quiet, quiet, "");

    set_down(bad, "a");
    snapshot_node(bad, "b")->stats[STAT_disk_low] = 1;
    assert_events(quiet, bad, "node_down condition_started health_changed");
    assert_events(bad, bad, "");
    assert_events(bad, quiet, "node_up condition_ended health_changed");
    assert_events(NULL, bad, "monitor_started node_down condition_started health_changed");

    snapshot_node(changed, "a")->stats[STAT_uptime_ms] = 5;
    changed->nodes.count = 2;
    changed->epoch = changed->map_changed_at_ms = 2;
    changed->partitions_rebalancing = 8;
    /* The rebalance started while the earlier snapshot was being taken. */
    quiet->rebalance.measured = true;
    assert_events(quiet, changed, "map_changed rebalance_started node_restarted node_removed");
    assert_events(changed, quiet, "map_changed rebalance_finished node_added");
    assert_events(&(struct snapshot){.epoch = 1}, &(struct snapshot){.epoch = 3}, ""); /* routine */

    const struct snapshot running = {.has_repair = true, .repair.state = JOB_RUNNING};
    const struct snapshot idle = {.has_repair = true, .repair.finished_at_ms = 9};
    assert_events(&running, &idle, "repair_finished");
    assert_events(&idle, &idle, "");

    json_t *events = json_array();
    for (int i = 0; i < EVENTS_MAX; i++)
        json_array_append_new(events, json_object());
    events_add(events, quiet, bad);
    assert_int_equal(json_array_size(events), EVENTS_MAX);
    json_decref(events);
    snapshot_destroy(quiet);
    snapshot_destroy(bad);
    snapshot_destroy(changed);
}

static char *metrics_of(const struct snapshot *snapshot)
{
    char *text;
    size_t len;
    FILE *out = open_memstream(&text, &len);
    metrics_write_snapshot(out, snapshot);
    fclose(out);
    return text;
}

static void assert_contains(const char *text, const char *part)
{
    if (strstr(text, part) == NULL)
        fail_msg("'%s' is missing from:\n%s", part, text);
}

/* Labels are escaped, and histograms are cumulative and in seconds. */
static void test_metrics(void **state)
{
    (void)state;
    struct snapshot *snapshot = cluster(7, 0);
    snapshot->has_contents = true;
    *LIST_PUSH(snapshot->collections) =
        (struct snapshot_collection){.name = "a\"b\\c\nd", .contents.records = 3};
    LIST_PUSH(snapshot->problems)->code = "x";
    LIST_PUSH(snapshot->problems)->code = "x";
    snapshot_node(snapshot, "b")->stats[STAT_version_lead_ms] = 90000;
    char *text = metrics_of(snapshot);
    assert_contains(text, "\nkho_collection_records{collection=\"a\\\"b\\\\c\\nd\"} 3\n");
    assert_contains(text, "\nkho_cluster_version_lead_seconds 90\n");
    assert_contains(text, "gauge\nkho_cluster_problems{code=\"x\"} 2\n#");
    assert_contains(text,
                    "commit_duration_seconds_bucket{node=\"a\",zone=\"z\",le=\"0.000512\"} 0\n");
    assert_contains(text,
                    "commit_duration_seconds_bucket{node=\"a\",zone=\"z\",le=\"0.001024\"} 7\n");
    assert_contains(text, "commit_duration_seconds_bucket{node=\"a\",zone=\"z\",le=\"+Inf\"} 7\n");
    assert_contains(text, "commit_duration_seconds_sum{node=\"a\",zone=\"z\"} 0.007\n");
    free(text);
    snapshot_destroy(snapshot);
}

/* Every statistic, including any that is added later, has a metric of the right type and unit. */
static void test_every_statistic(void **state)
{
    (void)state;
    const char *const *names = node_stat_names;
    for (size_t i = 0; i < STAT_COUNT; i++) {
        struct snapshot_node node = {.role = "member"};
        node.stats[i] = 7000000;
        const char *unit = strrchr(names[i], '_') != NULL ? strrchr(names[i], '_') : "";
        char *text = metrics_of(&(struct snapshot){.nodes = {&node, 1}});
        bool counts = strstr(kho_stat_description(names[i]), "since start") != NULL;
        const char *from_ms = counts ? "_seconds_total{node=\"\",zone=\"\"} 7000\n"
                                     : "_seconds{node=\"\",zone=\"\"} 7000\n";
        const char *from_us = counts ? "_seconds_total{node=\"\",zone=\"\"} 7\n"
                                     : "_seconds{node=\"\",zone=\"\"} 7\n";
        assert_contains(text, strcmp(unit, "_ms") == 0   ? from_ms
                              : strcmp(unit, "_us") == 0 ? from_us
                                                         : "} 7000000\n");
        /* The sample follows the TYPE line of its metric. */
        const char *line = strstr(text, "} 7");
        while (*line != '\n')
            line--;
        assert_int_equal(strncmp(line - 14, "_total counter", 14) == 0, counts);
        free(text);
    }
}

static void assert_response(struct site *site, const char *path, uint64_t now_ms, unsigned status,
                            const char *part)
{
    char *text;
    size_t len;
    const char *type;
    FILE *out = open_memstream(&text, &len);
    assert_int_equal(site_respond(site, path, now_ms, out, &type), status);
    fclose(out);
    assert_contains(text, part);
    json_t *json = json_loads(text, 0, NULL);
    assert_int_equal(json != NULL, strcmp(type, "application/json") == 0);
    json_decref(json);
    free(text);
}

/* /health fails before the first snapshot, and all documents say when the latest one is stale. */
static void test_stale(void **state)
{
    (void)state;
    struct site site;
    site_init(&site, 1000);
    site_set_timing(&site, 10, 100);
    assert_response(&site, "/health", 1000, 503, "\"unknown\"");
    assert_response(&site, "/status.json", 1000, 200, "\"snapshot\":null");
    struct snapshot *snapshot = cluster(0, 0);
    site_publish(&site, snapshot, json_object(), 2000);
    assert_response(&site, "/health", 2100, 200, "\"healthy\",\"stale\":false");
    assert_response(&site, "/metrics", 2100, 200, "\nkho_monitor_stale 0\n");
    assert_response(&site, "/health", 2101, 503, "\"healthy\",\"stale\":true");
    assert_response(&site, "/metrics", 2101, 200, "\nkho_monitor_stale 1\n");
    assert_response(&site, "/status.json", 2101, 200, "\"age_ms\":101,\"stale\":true");
    snapshot_destroy(snapshot);
    site_fini(&site);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rates),
        cmocka_unit_test(test_rates_without_a_node),
        cmocka_unit_test(test_history_length),
        cmocka_unit_test(test_forecast),
        cmocka_unit_test(test_forecast_of_an_aging_node),
        cmocka_unit_test(test_events),
        cmocka_unit_test(test_metrics),
        cmocka_unit_test(test_every_statistic),
        cmocka_unit_test(test_stale),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
