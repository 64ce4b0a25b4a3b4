/* monitor_data_test.c: tests what the monitor derives from snapshots: the history, the forecast,
 * the events, the metrics and the responses of its site. */
#include <stdlib.h>

#include <internal/proto/wire.h>

#include "client/agent/monitor/events.h"
#include "client/agent/monitor/forecast.h"
#include "client/agent/monitor/history.h"
#include "client/agent/monitor/metrics.h"
#include "client/agent/monitor/site.h"
#include "client/agent/monitor/snapshot_node.h"
#include "tests/lib/unit.h"

enum { NODES = 3, GIB = 1 << 30 };

/* Returns a histogram with `count` durations between 512 and 1,024 microseconds. */
static json_t *latency(int count)
{
    json_t *buckets = json_array();
    for (int i = 0; i < KHO_LATENCY_BUCKETS; i++)
        json_array_append_new(buckets, json_integer(i == 5 ? count : 0));
    return json_pack("{s:i, s:o}", "sum_us", count * 1000, "buckets", buckets);
}

static json_t *operation(int count)
{
    return json_pack("{s:i, s:i, s:o}", "ok", count, "entries", count, "latency", latency(count));
}

/* Returns a healthy cluster of three nodes, each of which has counted these records. */
static json_t *cluster(int writes, int reads)
{
    json_t *nodes = json_array();
    for (int i = 0; i < NODES; i++)
        json_array_append_new(
            nodes, json_pack("{s:o, s:s, s:b, s:i, s:s, s:[], s:{s:i}, s:o, s:{s:o, s:o}}", "name",
                             json_sprintf("%c", 'a' + i), "zone", "z", "reachable", 1, "partitions",
                             64, "version", "1.0", "conditions", "stats", "uptime_ms", 1000,
                             "commit_latency", latency(writes), "operations", "write",
                             operation(writes), "read", operation(reads)));
    return json_pack("{s:s, s:s, s:i, s:i, s:o}", "health", "healthy", "cluster", "01", "epoch", 1,
                     "partitions", 64, "nodes", nodes);
}

static void set_stat(json_t *snapshot, const char *node, const char *name, json_int_t value)
{
    json_object_set_new(json_object_get(snapshot_node(snapshot, node), "stats"), name,
                        json_integer(value));
}

static void set_down(json_t *snapshot, const char *name)
{
    json_t *node = snapshot_node(snapshot, name);
    json_object_set_new(node, "reachable", json_false());
    json_object_del(node, "stats");
    json_object_del(node, "operations");
    json_object_set_new(snapshot, "health", json_string("degraded"));
}

static void assert_number(const json_t *object, const char *key, double expected)
{
    assert_true(json_is_number(json_object_get(object, key)));
    assert_float_equal(json_number_value(json_object_get(object, key)), expected, 0.001);
}

/* Returns the point of an interval of 2 s, and frees the snapshots. */
static json_t *point_between(json_t *before, json_t *after, uint64_t own)
{
    struct history *history = calloc(1, sizeof *history);
    history_add(history, &(struct history_interval){before, after, 2000, own, own});
    json_t *points = history_json(history), *point = json_incref(json_array_get(points, 0));
    json_decref(points);
    json_decref(before);
    json_decref(after);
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
    json_t *after = cluster(600, 0);
    set_down(after, "a");
    set_stat(after, "b", "uptime_ms", 5);
    json_object_set_new(json_object_get(snapshot_node(after, "b"), "operations"), "write",
                        operation(7));
    json_t *point = point_between(cluster(500, 0), after, 0);
    assert_number(point, "writes_per_second", 50);
    assert_string_equal(member_text(point, "health"), "degraded");
    json_decref(point);
}

/* The history covers one hour, whatever the interval. */
static void test_history_length(void **state)
{
    (void)state;
    static const struct {
        unsigned interval_ms, points;
    } cases[] = {{2000, HISTORY_POINTS}, {60000, 60}};
    json_t *snapshot = cluster(0, 0);
    for (size_t i = 0; i < 2; i++) {
        struct history *history = calloc(1, sizeof *history);
        for (unsigned ms = cases[i].interval_ms; ms <= 7200000; ms += cases[i].interval_ms) {
            json_object_set_new(snapshot, "taken_at_ms", json_integer(ms));
            history_add(history, &(struct history_interval){.after = snapshot,
                                                            .duration_ms = cases[i].interval_ms});
        }
        json_t *points = history_json(history);
        assert_int_equal(json_array_size(points), cases[i].points);
        assert_number(json_array_get(points, 0), "at_ms", 3600000 + 3600000.0 / cases[i].points);
        json_decref(points);
        free(history);
    }
    json_decref(snapshot);
}

/* The forecast needs an hour of growth, and names the node and the resource that fill first. */
static void test_forecast(void **state)
{
    (void)state;
    struct forecast forecast = {NULL};
    json_t *snapshot = cluster(0, 0), *capacity = NULL;
    set_stat(snapshot, "a", "disk_total", GIB);
    set_stat(snapshot, "b", "disk_total", GIB);
    set_stat(snapshot, "b", "disk_free", 1);
    set_stat(snapshot, "b", "memory_max", GIB);
    for (json_int_t minute = 0; minute <= 60; minute++) {
        set_stat(snapshot, "a", "disk_free", (3 * 1440 + 60 - minute) * 1000);
        set_stat(snapshot, "b", "index_bytes", minute * 10);
        forecast_add(&forecast, snapshot, (uint64_t)minute * 60000);
        json_decref(capacity);
        capacity = forecast_json(&forecast, snapshot);
        assert_int_equal(json_is_null(json_object_get(capacity, "days_left")), minute < 60);
    }
    assert_number(capacity, "days_left", 3);
    assert_string_equal(member_text(capacity, "node"), "a");
    assert_string_equal(member_text(capacity, "limit"), "disk");
    assert_int_equal(member_count(capacity, "disk_total"), 2LL * GIB);
    json_decref(capacity);

    set_stat(snapshot, "a", "disk_reserve", 1440000); /* the growth of one day */
    capacity = forecast_json(&forecast, snapshot);
    assert_number(capacity, "days_left", 2);
    json_decref(capacity);

    set_stat(snapshot, "b", "memory_bytes", GIB - 14400);
    capacity = forecast_json(&forecast, snapshot);
    assert_number(capacity, "days_left", 1);
    assert_string_equal(member_text(capacity, "limit"), "memory");
    json_decref(capacity);
    json_decref(snapshot);
    forecast_fini(&forecast);
}

/* Checks the codes of the events between two snapshots, oldest first. */
static void assert_events(const json_t *before, const json_t *after, const char *expected)
{
    char codes[400] = "";
    json_t *events = json_array();
    events_add(events, before, after);
    for (size_t i = json_array_size(events); i-- > 0;)
        snprintf(codes + strlen(codes), sizeof codes - strlen(codes), "%s%s",
                 member_text(json_array_get(events, i), "code"), i > 0 ? " " : "");
    assert_string_equal(codes, expected);
    json_decref(events);
}

/* Each change of the cluster is one event, and only the newest events are kept. */
static void test_events(void **state)
{
    (void)state;
    json_t *quiet = cluster(0, 0), *bad = cluster(0, 0), *changed = cluster(0, 0);
    assert_events(NULL, quiet, "monitor_started");
    assert_events(quiet, quiet, "");

    set_down(bad, "a");
    json_object_set_new(snapshot_node(bad, "b"), "conditions", json_pack("[s]", "disk_low"));
    assert_events(quiet, bad, "node_down condition_started health_changed");
    assert_events(bad, bad, "");
    assert_events(bad, quiet, "node_up condition_ended health_changed");
    assert_events(NULL, bad, "monitor_started node_down condition_started health_changed");

    set_stat(changed, "a", "uptime_ms", 5);
    json_array_remove(json_object_get(changed, "nodes"), 2);
    json_object_set_new(changed, "epoch", json_integer(2));
    json_object_set_new(changed, "partitions_rebalancing", json_integer(8));
    /* The rebalance started while the earlier snapshot was being taken. */
    json_object_set_new(quiet, "rebalancing", json_object());
    assert_events(quiet, changed, "map_changed rebalance_started node_restarted node_removed");
    assert_events(changed, quiet, "map_changed rebalance_finished node_added");

    json_t *running =
        json_pack("{s:s, s:{s:{s:s}}}", "health", "", "jobs", "repair", "state", "running");
    json_t *idle = json_pack("{s:s, s:{s:{s:s, s:i}}}", "health", "", "jobs", "repair", "state",
                             "idle", "finished_at_ms", 9);
    assert_events(running, idle, "repair_finished");
    assert_events(idle, idle, "");

    json_t *events = json_array();
    for (int i = 0; i < EVENTS_MAX; i++)
        json_array_append_new(events, json_object());
    events_add(events, quiet, bad);
    assert_int_equal(json_array_size(events), EVENTS_MAX);
    json_decref(json_pack("[oooooo]", events, running, idle, quiet, bad, changed));
}

static char *metrics_of(const json_t *snapshot)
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
    json_t *snapshot = cluster(7, 0);
    json_object_set_new(snapshot, "collection_stats",
                        json_pack("[{s:s, s:i}]", "name", "a\"b\\c\nd", "records", 3));
    json_object_set_new(snapshot, "problems",
                        json_pack("[{s:s}, {s:s}]", "code", "x", "code", "x"));
    char *text = metrics_of(snapshot);
    assert_contains(text, "\nkho_collection_records{collection=\"a\\\"b\\\\c\\nd\"} 3\n");
    assert_contains(text, "gauge\nkho_cluster_problems{code=\"x\"} 2\n#");
    assert_contains(text,
                    "commit_duration_seconds_bucket{node=\"a\",zone=\"z\",le=\"0.000512\"} 0\n");
    assert_contains(text,
                    "commit_duration_seconds_bucket{node=\"a\",zone=\"z\",le=\"0.001024\"} 7\n");
    assert_contains(text, "commit_duration_seconds_bucket{node=\"a\",zone=\"z\",le=\"+Inf\"} 7\n");
    assert_contains(text, "commit_duration_seconds_sum{node=\"a\",zone=\"z\"} 0.007\n");
    free(text);
    json_decref(snapshot);
}

/* Every statistic, including any that is added later, has a metric of the right type and unit. */
static void test_every_statistic(void **state)
{
    (void)state;
#define STAT_NAME(name, description) #name,
    static const char *const names[] = {KHO_STATS(STAT_NAME)};
    for (size_t i = 0; i < STAT_COUNT; i++) {
        json_t *snapshot = json_pack("{s:[{s:{s:i}}]}", "nodes", "stats", names[i], 7000000);
        const char *unit = strrchr(names[i], '_') != NULL ? strrchr(names[i], '_') : "";
        char *text = metrics_of(snapshot);
        bool counts = strstr(kho_stat_description(names[i]), "since start") != NULL;
        const char *from_ms = counts ? "_seconds_total{node=\"\",zone=\"\"} 7000\n"
                                     : "_seconds{node=\"\",zone=\"\"} 7000\n";
        const char *from_us = counts ? "_seconds_total{node=\"\",zone=\"\"} 7\n"
                                     : "_seconds{node=\"\",zone=\"\"} 7\n";
        assert_contains(text, strcmp(unit, "_ms") == 0   ? from_ms
                              : strcmp(unit, "_us") == 0 ? from_us
                                                         : "} 7000000\n");
        assert_int_equal(strstr(text, "_total counter\n") != NULL, counts);
        free(text);
        json_decref(snapshot);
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
    json_t *status = json_pack("{s:o}", "snapshot", cluster(0, 0));
    site_publish(&site, status, 2000);
    assert_response(&site, "/health", 2100, 200, "\"healthy\",\"stale\":false");
    assert_response(&site, "/metrics", 2100, 200, "\nkho_monitor_stale 0\n");
    assert_response(&site, "/health", 2101, 503, "\"healthy\",\"stale\":true");
    assert_response(&site, "/metrics", 2101, 200, "\nkho_monitor_stale 1\n");
    assert_response(&site, "/status.json", 2101, 200, "\"age_ms\":101,\"stale\":true");
    json_decref(status);
    site_fini(&site);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rates),           cmocka_unit_test(test_rates_without_a_node),
        cmocka_unit_test(test_history_length),  cmocka_unit_test(test_forecast),
        cmocka_unit_test(test_events),          cmocka_unit_test(test_metrics),
        cmocka_unit_test(test_every_statistic), cmocka_unit_test(test_stale),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
