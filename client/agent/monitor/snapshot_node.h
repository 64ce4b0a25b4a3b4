/* snapshot_node.h: reads the elements of a snapshot's "nodes". Any JSON argument may be NULL. */
#ifndef KHO_CLIENT_CLI_MONITOR_SNAPSHOT_NODE_H
#define KHO_CLIENT_CLI_MONITOR_SNAPSHOT_NODE_H

#include "client/cli/util/member.h"

/* Returns the node that has this name, or NULL. */
static inline json_t *snapshot_node(const json_t *snapshot, const char *name)
{
    return member_find(json_object_get(snapshot, "nodes"), "name", name);
}

/* Returns 0 if the node has not reported the statistic. */
static inline json_int_t snapshot_node_stat(const json_t *node, const char *name)
{
    return json_integer_value(json_object_get(json_object_get(node, "stats"), name));
}

static inline bool snapshot_node_has_condition(const json_t *node, const char *code)
{
    const json_t *conditions = json_object_get(node, "conditions");
    for (size_t i = 0; i < json_array_size(conditions); i++)
        if (strcmp(json_string_value(json_array_get(conditions, i)), code) == 0)
            return true;
    return false;
}

/* Returns true if a node that responded in two snapshots has restarted between them. */
static inline bool snapshot_node_restarted(const json_t *before, const json_t *after)
{
    return snapshot_node_stat(after, "uptime_ms") < snapshot_node_stat(before, "uptime_ms") ||
           snapshot_node_stat(after, "commits") < snapshot_node_stat(before, "commits") ||
           !member_is(after, "version", member_text(before, "version"));
}

#endif
