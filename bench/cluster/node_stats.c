/* node_stats.c: sums the responses to one kho_status(). A node that does not respond adds nothing,
 * and makes the reading incomplete. */
#include "bench/cluster/node_stats.h"

#include <stdio.h>
#include <string.h>

#include "bench/util/message.h"
#include "client/tools/ops/cluster/node_conditions.h"

static void node_add(struct node_stats *sum, const struct kho_node_status *node)
{
#define ADD(name) (sum->name += (double)node_stat(node, STAT_##name))
    ADD(records);
    ADD(segments);
    ADD(segment_bytes);
    ADD(index_bytes);
    ADD(memory_max);
    ADD(disk_free);
    ADD(resident_bytes);
    ADD(cpu_us);
    ADD(reads);
    ADD(disk_reads);
    ADD(compacted_segments);
    ADD(compaction_read_bytes);
#undef ADD
    sum->responded++;

    if (node->version != NULL && sum->version[0] == '\0')
        snprintf(sum->version, sizeof sum->version, "%s", node->version);
    else if (node->version != NULL && strcmp(node->version, sum->version) != 0)
        snprintf(sum->other_version, sizeof sum->other_version, "%s", node->version);
}

static void on_status(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct node_stats_query *query = arg;
    for (size_t i = 0; i < count; i++) {
        if (nodes[i].status != 0 && query->stats.failed_name[0] == '\0')
            snprintf(query->stats.failed_name, sizeof query->stats.failed_name, "%s",
                     nodes[i].name);
        if (nodes[i].status != 0)
            continue;
        node_add(&query->stats, &nodes[i]);
    }
    query->stats.nodes = count;
    query->stats.complete = count > 0 && query->stats.responded == count;
    if (status == 0 && query->stats.responded == 0)
        status = KHO_EUNAVAILABLE;
    waited_status_cb(client, status, &query->waited);
}

int node_stats_start(struct connection *connection, uint32_t deadline_ms,
                     struct node_stats_query *query)
{
    *query = (struct node_stats_query){.waited.done = false};
    uv_update_time(&connection->loop);
    return kho_status(connection->client, deadline_ms, on_status, query);
}

int node_stats_read(struct connection *connection, uint32_t deadline_ms,
                    struct node_stats *ret_stats)
{
    struct node_stats_query query;
    int error = node_stats_start(connection, deadline_ms, &query);
    error = connection_await_or_abandon(connection, error, &query.waited);
    *ret_stats = query.stats;
    return error;
}

bool node_stats_report_failed(const struct node_stats *stats, const char *remedy)
{
    if (stats->failed_name[0] == '\0')
        return false;
    warnx("node %s does not respond; %s", stats->failed_name, remedy);
    return true;
}
