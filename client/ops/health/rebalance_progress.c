/* rebalance_progress.c: see rebalance_progress.h. If the query fails, the snapshot gets no member.
 */
#include "client/ops/health/rebalance_progress.h"

#include "client/cli/util/member.h"
#include "client/cli/util/print.h"

struct query {
    struct waited_status waited;
    struct kho_rebalance_status result;
    char node[33], collection[65]; /* copies of the borrowed strings in `result` */
    char why[256];
    struct rebalance_sample sample;
};

static void query_cb(struct kho *client, int status, const struct kho_rebalance_status *result,
                     void *arg)
{
    struct query *query = arg;
    waited_status_cb(client, status, &query->waited);
    query->result = *result;
    snprintf(query->node, sizeof query->node, "%s", result->node != NULL ? result->node : "");
    snprintf(query->collection, sizeof query->collection, "%s",
             result->collection != NULL ? result->collection : "");
    query->sample = (struct rebalance_sample){.epoch = result->epoch,
                                              .at_ms = uv_hrtime() / 1000000,
                                              .records_left = result->records_left,
                                              .bytes_left = result->bytes_left};
}

/* Returns true if the query has succeeded and the cluster is rebalancing. */
static bool query_run(struct connection *connection, uint32_t deadline_ms, struct query *query)
{
    *query = (struct query){.waited.done = false};
    if (kho_rebalance_status(connection->client, deadline_ms, query_cb, query) != 0)
        return false;
    connection_wait(connection, &query->waited.done);
    return query->waited.status == 0 && query->result.partitions > 0;
}

/* Returns why the rebalance is blocked, as the rest of a sentence that starts with "node NAME ".
 * Returns NULL if it is not blocked. `node` is that node's entry in the snapshot. */
static const char *blocked_reason(struct query *query, const json_t *node, bool copying)
{
    const json_t *stats = json_object_get(node, "stats");
    struct small_text time, version;
    /* A node that is only too slow for a short deadline blocks nothing. */
    bool down = !member_flag(node, "reachable");
    switch (query->result.cause) {
    case KHO_REBALANCE_SOURCE_UNREACHABLE:
        return down ? "is unreachable, and too few other nodes hold the data to be copied" : NULL;
    case KHO_REBALANCE_SOURCE_DAMAGED:
        return "is damaged in that partition, and too few other nodes hold the data to be copied; "
               "run 'kho repair'";
    case KHO_REBALANCE_TARGET_UNREACHABLE:
        return down ? "is unreachable, and without it records would have fewer replicas than "
                      "before; start it, or cancel the change ('kho node undrain' for a draining "
                      "node, 'kho node remove' for a joining one)"
                    : NULL;
    case KHO_REBALANCE_RECORD_LOST:
        snprintf(query->why, sizeof query->why,
                 "has a record of %s, written %s (version %s), whose value no reachable node has",
                 query->collection, version_time(query->result.version, &time),
                 version_text(query->result.version, &version));
        return query->why;
    default:
        if (copying ||
            (member_count(stats, "readonly") == 0 && member_count(stats, "disk_full") == 0 &&
             member_count(stats, "memory_full") == 0))
            return NULL;
        snprintf(query->why, sizeof query->why, "rejects writes (%s)", member_text(node, "state"));
        return query->why;
    }
}

static void add_rate(json_t *json, const struct rebalance_sample *before,
                     const struct rebalance_sample *after)
{
    if (before->epoch != after->epoch || before->at_ms >= after->at_ms || after->records_left == 0)
        return;
    double seconds = (double)(after->at_ms - before->at_ms) / 1000;
    if (after->records_left >= before->records_left) {
        json_object_set_new(json, "idle", json_true());
        return;
    }
    double records = (double)(before->records_left - after->records_left);
    json_object_set_new(json, "seconds_left",
                        json_real((double)after->records_left / records * seconds));
    if (after->bytes_left < before->bytes_left)
        member_set_count(json, "bytes_per_second",
                         (uint64_t)((double)(before->bytes_left - after->bytes_left) / seconds));
}

static json_t *progress_json(const json_t *snapshot, struct query *query,
                             const struct rebalance_sample *before)
{
    const struct kho_rebalance_status *result = &query->result;
    const json_t *nodes = json_object_get(snapshot, "nodes");
    const json_t *authority = member_find(nodes, "name", member_text(snapshot, "authority"));
    json_t *json = exit_if_null(json_object());
    member_set_count(json, "partitions", result->partitions);
    member_set_count(json, "partitions_complete", result->partitions_complete);
    member_set_count(json, "partitions_blocked", result->partitions_blocked);
    member_set_count(json, "records", result->records);
    member_set_count(json, "records_left", result->records_left);
    member_set_count(json, "bytes", result->bytes);
    member_set_count(json, "bytes_left", result->bytes_left);
    add_rate(json, before, &query->sample);
    const char *why = blocked_reason(query, member_find(nodes, "name", query->node),
                                     member_known(json, "seconds_left"));
    if (why != NULL) {
        member_set_count(json, "blocked_partition", result->partition);
        json_object_set_new(json, "blocked_node", json_string(query->node));
        json_object_set_new(json, "why", json_string(why));
    }
    if (!member_flag(snapshot, "in_etcd") && !member_flag(authority, "reachable"))
        json_object_set(json, "authority_unreachable", json_object_get(snapshot, "authority"));
    return json;
}

void rebalance_progress_add(struct connection *connection, json_t *snapshot, uint32_t deadline_ms,
                            uint32_t sample_ms, struct rebalance_sample *sample)
{
    struct query query;
    bool rebalancing = query_run(connection, deadline_ms, &query);
    if (rebalancing && sample_ms > 0 && sample->epoch != query.sample.epoch &&
        query.sample.records_left > 0) {
        *sample = query.sample;
        connection_sleep(connection, sample_ms);
        rebalancing = query_run(connection, deadline_ms, &query);
    }
    if (!rebalancing)
        return;
    json_object_set_new(snapshot, "rebalancing", progress_json(snapshot, &query, sample));
    *sample = query.sample;
}
