/* history.c: see history.h.
 *
 * A node contributes to an interval only if it reported its counters at both ends, and has not
 * restarted in between. A write reaches every replica of its partition, so the nodes' sum is
 * divided by the number of replicas per partition that the contributing nodes hold. A get reads the
 * value from one replica, so reads are not divided. */
#include "client/tools/agent/monitor/history.h"

#include <internal/base/base.h>

static uint64_t increase(uint64_t before, uint64_t after)
{
    return after > before ? after - before : 0;
}

static void add_latency(uint64_t *buckets, const struct kho_latency *before,
                        const struct kho_latency *after)
{
    for (size_t i = 0; i < KHO_LATENCY_BUCKETS; i++)
        buckets[i] += increase(before->buckets[i], after->buckets[i]);
}

/* Adds the latencies of one kind of request to `buckets`. Returns the increase in records. */
static double add_operation(uint64_t *buckets, enum wire_operation kind,
                            const struct wire_metrics *before, const struct wire_metrics *after)
{
    add_latency(buckets, &before->operations[kind].latency, &after->operations[kind].latency);
    return (double)increase(before->operations[kind].entries, after->operations[kind].entries);
}

/* Adds what the nodes have served between two snapshots to the point. */
static void measure(struct history_point *point, const struct snapshot *before,
                    const struct snapshot *after, uint64_t duration_ms)
{
    double writes = 0, reads = 0, replicas = 0;
    LIST_EACH (node, after->nodes) {
        const struct snapshot_node *earlier = snapshot_node(before, node->name);
        if (earlier == NULL || !earlier->has_metrics || !node->has_metrics ||
            snapshot_node_restarted(earlier, node))
            continue;

        const struct wire_metrics *from = &earlier->metrics, *to = &node->metrics;
        writes += add_operation(point->buckets[HISTORY_WRITE], WIRE_OPERATION_WRITE, from, to);
        reads += add_operation(point->buckets[HISTORY_READ], WIRE_OPERATION_READ, from, to);
        add_latency(point->buckets[HISTORY_COMMIT], &from->commit_latency, &to->commit_latency);
        replicas += node->health.partitions;
    }
    if (replicas == 0)
        return;

    /* Each replica has counted the same write, so divide by the number of replicas per partition
     * that these nodes hold. */
    writes *= after->partitions / replicas;
    point->writes += writes;
    point->reads += reads;

    /* A snapshot makes its own requests after it has read the nodes' counters, so this interval
     * contains those of the earlier snapshot. */
    point->own_writes += before->own_writes;
    point->own_reads += before->own_reads;
    point->measured_ms += duration_ms;
}

void history_add(struct history *history, const struct snapshot *before,
                 const struct snapshot *after, uint64_t duration_ms)
{
    struct history_point *point =
        &history->points[(history->count + HISTORY_POINTS - 1) % HISTORY_POINTS];
    if (history->count == 0 || point->duration_ms >= HISTORY_POINT_MS) {
        point = &history->points[history->count++ % HISTORY_POINTS];
        *point = (struct history_point){.worst = KHO_HEALTHY};
    }

    history->elapsed_ms += duration_ms;
    point->at_ms = (json_int_t)after->taken_at_ms;
    point->end_ms = history->elapsed_ms;
    point->duration_ms += duration_ms;
    if (after->verdict > point->worst)
        point->worst = after->verdict;

    if (before != NULL)
        measure(point, before, after, duration_ms);
}

/* Returns records per second, without the monitor's own records, or null if nothing was measured.
 * Hedged reads, rewrites and lagging replicas make `own_records` inexact. So it returns 0 if the
 * other records are fewer than about a tenth of `own_records`. */
static json_t *rate_json(double all_records, uint64_t own_records, uint64_t duration_ms)
{
    if (duration_ms == 0)
        return json_null();
    double records = all_records - (double)own_records;
    return json_real(records < 1 + (double)own_records / 10 ? 0
                                                            : records * 1000 / (double)duration_ms);
}

/* Returns the 99th percentile, interpolated in its bucket as by PromQL's histogram_quantile(). */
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
    json_t *list = abort_if_null(json_array());
    for (uint64_t i = history->count - kho_min(history->count, HISTORY_POINTS); i < history->count;
         i++) {
        const struct history_point *point = &history->points[i % HISTORY_POINTS];

        /* With long intervals between snapshots, the ring covers more than the last hour. */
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
