/* status_metrics.c: sums the metrics in the STATUS responses of a node's shards.
 *
 * Invalid metrics are treated like absent ones, so the node's statistics remain usable. If any
 * shard lacks them, the node has none, because a partial sum would look as if the counters had been
 * reset. */
#include "client/admin/cluster/status_metrics.h"

static const char *const operation_names[WIRE_OPERATIONS] = {
    [WIRE_OPERATION_WRITE] = "write",   [WIRE_OPERATION_READ] = "read",
    [WIRE_OPERATION_PROBE] = "probe",   [WIRE_OPERATION_LIST] = "list",
    [WIRE_OPERATION_STREAM] = "stream", [WIRE_OPERATION_ADMIN] = "admin"};

/* Copies a node's warnings. They may reach a terminal, so it replaces what is not printable. */
static void warnings_copy(char *to, const uint8_t *from, size_t len)
{
    for (size_t i = 0; i < len && i < WIRE_WARNINGS_MAX; i++)
        to[i] = (char)((from[i] >= ' ' && from[i] <= '~') || from[i] == '\n' ? from[i] : '?');
}

void status_metrics_add(struct status_metrics *metrics, uint32_t count, const uint8_t *body,
                        size_t len)
{
    struct wire_metrics shard;

    /* The response has `count` statistics, then the metrics, and then the text of the warnings. */
    size_t offset = (size_t)count * WIRE_STAT_VALUE;
    if (offset >= len || !wire_metrics_decode(body + offset, len - offset, &shard)) {
        metrics->incomplete = true;
        return;
    }

    offset += wire_metrics_length(body + offset);
    warnings_copy(metrics->warnings, body + offset, len - offset);

    /* The version and the warnings describe the whole node, so they are copied and not summed. */
    memcpy(metrics->sum.version, shard.version, sizeof shard.version);

    wire_histogram_add(&metrics->sum.commit_latency, &shard.commit_latency);
    for (size_t i = 0; i < WIRE_OPERATIONS; i++) {
        struct kho_operation_stats *sum = &metrics->sum.operations[i];
        sum->name = operation_names[i];
        for (size_t result = 0; result < KHO_REQUEST_RESULTS; result++)
            sum->requests[result] += shard.operations[i].requests[result];
        sum->entries += shard.operations[i].entries;
        wire_histogram_add(&sum->latency, &shard.operations[i].latency);
    }
}

void status_metrics_publish(const struct status_metrics *metrics, struct kho_node_status *result)
{
    if (result->status != 0 || metrics->incomplete || metrics->sum.version[0] == '\0')
        return;
    result->version = metrics->sum.version;
    result->warnings = metrics->warnings[0] != '\0' ? metrics->warnings : NULL;
    result->commit_latency = &metrics->sum.commit_latency;
    result->operation_count = WIRE_OPERATIONS;
    result->operations = metrics->sum.operations;
}
