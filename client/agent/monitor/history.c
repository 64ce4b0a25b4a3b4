/* history.c: see history.h.
 *
 * A node contributes to an interval only if it reported its counters at both ends, and has not
 * restarted in between. A write reaches every replica of its partition, so the nodes' sum is
 * divided by the number of replicas per partition that the contributing nodes hold. A get reads the
 * value from one replica, so reads are not divided. */
#include "client/agent/monitor/history.h"

#include <internal/base/base.h>

#include "client/agent/monitor/snapshot_node.h"
#include "client/cli/util/print.h"

static const char *const verdict_names[] = {
    [KHO_HEALTHY] = "healthy", [KHO_DEGRADED] = "degraded", [KHO_UNAVAILABLE] = "unavailable"};

static uint64_t increase(const json_t *before, const json_t *after)
{
    json_int_t from = json_integer_value(before), to = json_integer_value(after);
    return from >= 0 && to > from ? (uint64_t)(to - from) : 0;
}

static void add_latency(uint64_t *buckets, const json_t *before, const json_t *after)
{
    const json_t *from = json_object_get(before, "buckets"),
                 *to = json_object_get(after, "buckets");
    for (size_t i = 0; i < KHO_LATENCY_BUCKETS; i++)
        buckets[i] += increase(json_array_get(from, i), json_array_get(to, i));
}

/* Adds the durations of a node's requests of one kind to `buckets`. Returns their records. */
static double add_operation(uint64_t *buckets, const char *name, const json_t *node_before,
                            const json_t *node_after)
{
    const json_t *before = json_object_get(json_object_get(node_before, "operations"), name);
    const json_t *after = json_object_get(json_object_get(node_after, "operations"), name);
    add_latency(buckets, json_object_get(before, "latency"), json_object_get(after, "latency"));
    return (double)increase(json_object_get(before, "entries"), json_object_get(after, "entries"));
}

static bool has_counters(const json_t *node)
{
    return json_is_object(json_object_get(node, "operations"));
}

static void measure(struct history_point *point, const struct history_interval *interval)
{
    const json_t *nodes = json_object_get(interval->after, "nodes");
    double writes = 0, reads = 0, replicas = 0;
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *after = json_array_get(nodes, i);
        const json_t *before = snapshot_node(interval->before, member_text(after, "name"));
        if (!has_counters(before) || !has_counters(after) || snapshot_node_restarted(before, after))
            continue;
        writes += add_operation(point->buckets[HISTORY_WRITE], "write", before, after);
        reads += add_operation(point->buckets[HISTORY_READ], "read", before, after);
        add_latency(point->buckets[HISTORY_COMMIT], json_object_get(before, "commit_latency"),
                    json_object_get(after, "commit_latency"));
        replicas += member_number(after, "partitions");
    }
    if (replicas == 0)
        return;
    writes *= member_number(interval->after, "partitions") / replicas;
    point->writes += writes;
    point->reads += reads;
    point->own_writes += interval->own_writes;
    point->own_reads += interval->own_reads;
    point->measured_ms += interval->duration_ms;
}

void history_add(struct history *history, const struct history_interval *interval)
{
    struct history_point *point =
        &history->points[(history->count + HISTORY_POINTS - 1) % HISTORY_POINTS];
    if (history->count == 0 || point->duration_ms >= HISTORY_POINT_MS) {
        point = &history->points[history->count++ % HISTORY_POINTS];
        *point = (struct history_point){.worst = KHO_HEALTHY};
    }
    history->elapsed_ms += interval->duration_ms;
    point->at_ms = (json_int_t)member_count(interval->after, "taken_at_ms");
    point->end_ms = history->elapsed_ms;
    point->duration_ms += interval->duration_ms;
    for (enum kho_verdict verdict = point->worst; verdict <= KHO_UNAVAILABLE; verdict++)
        if (member_is(interval->after, "health", verdict_names[verdict]))
            point->worst = verdict;
    measure(point, interval);
}

/* Hedged reads, read repair and lagging replicas make `own_records` inexact. A rest below a
 * tenth of it is therefore reported as 0. */
static json_t *rate_json(double all_records, uint64_t own_records, uint64_t duration_ms)
{
    if (duration_ms == 0)
        return json_null();
    double records = all_records - (double)own_records;
    return json_real(records < 1 + (double)own_records / 10 ? 0
                                                            : records * 1000 / (double)duration_ms);
}

/* Interpolates within the bucket, as Prometheus's histogram_quantile() does. */
static json_t *p99_ms_json(const uint64_t *buckets)
{
    double rank = 0;
    for (unsigned i = 0; i < KHO_LATENCY_BUCKETS; i++)
        rank += 0.99 * (double)buckets[i];
    if (rank == 0)
        return json_null();
    double low_us = 0;
    for (unsigned i = 0; i + 1 < KHO_LATENCY_BUCKETS; i++) {
        double high_us = (double)kho_latency_bound_us(i), count = (double)buckets[i];
        if (rank <= count)
            return json_real((low_us + (high_us - low_us) * rank / count) / 1000);
        rank -= count;
        low_us = high_us;
    }
    return json_real(low_us / 1000);
}

json_t *history_json(const struct history *history)
{
    json_t *list = exit_if_null(json_array());
    for (uint64_t i = history->count - kho_min(history->count, HISTORY_POINTS); i < history->count;
         i++) {
        const struct history_point *point = &history->points[i % HISTORY_POINTS];
        if (history->elapsed_ms - point->end_ms >= (uint64_t)HISTORY_POINTS * HISTORY_POINT_MS)
            continue;
        json_array_append_new(
            list, json_pack("{s:I, s:o, s:o, s:o, s:o, s:o, s:s}", "at_ms", point->at_ms,
                            "writes_per_second",
                            rate_json(point->writes, point->own_writes, point->measured_ms),
                            "reads_per_second",
                            rate_json(point->reads, point->own_reads, point->measured_ms),
                            "write_p99_ms", p99_ms_json(point->buckets[HISTORY_WRITE]),
                            "read_p99_ms", p99_ms_json(point->buckets[HISTORY_READ]),
                            "commit_p99_ms", p99_ms_json(point->buckets[HISTORY_COMMIT]), "health",
                            verdict_names[point->worst]));
    }
    return list;
}
