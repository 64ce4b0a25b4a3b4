/* node_conditions.h: derives a node's health from its statistics. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_NODE_CONDITIONS_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_NODE_CONDITIONS_H

#include <stdbool.h>
#include <stdint.h>

#include <internal/api/admin.h>
#include <internal/base/stats.h>

#include "client/tools/ops/health/codes/codes.h"

/* A way in which a reachable node can be unhealthy; see node/doc/monitoring.md. */
struct node_condition {
    const char *code;          /* a stable name for programs */
    enum finding_code finding; /* the row with its texts */
    enum wire_stat stat;       /* is nonzero during the condition; STAT_COUNT for a map conflict */
    bool damage;               /* the node's data or map may be wrong, or its disk has failed */
};
/* At most 32 conditions, followed by an entry whose code is NULL. */
extern const struct node_condition node_conditions[];

bool node_has_condition(const struct kho_node_status *node, const struct node_condition *condition);
enum { NODE_CONDITION_TEXT_MAX = 160 };
/* Writes the condition's label, its message and, if it has one, its measured value. */
void node_condition_text(const struct kho_node_status *node, const struct node_condition *condition,
                         char *ret_text);

extern const char *const node_stat_names[STAT_COUNT];
/* Returns a statistic, or 0 if the node has not responded. */
uint64_t node_stat(const struct kho_node_status *node, enum wire_stat stat);
/* Returns true if the node responded and has no condition. */
bool node_healthy(const struct kho_node_status *node);
/* Returns the label for the STATE column. The label is
 * "unreachable", "error", the node's most serious condition or, for a healthy node, "up" or its
 * state in the map. */
const char *node_state(const struct kho_node_status *node);

#endif
