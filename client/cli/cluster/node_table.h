/* node_table.h: presents the statistics of nodes as health conditions and as two tables. The first
 * table shows each node's identity and state, the second its use of disk and memory. */
#ifndef KHO_CLIENT_CLI_CLUSTER_NODE_TABLE_H
#define KHO_CLIENT_CLI_CLUSTER_NODE_TABLE_H

#include "client/cli/util/print.h"

/* A way in which a reachable node can be unhealthy; see node/doc/health.md. */
struct node_condition {
    const char *code;   /* a stable name for programs */
    const char *stat;   /* the statistic that is not 0 in this condition; NULL for a map conflict */
    bool damage;        /* the node's data or map may be wrong, or its disk has failed */
    const char *state;  /* a short label for the STATE column */
    const char *advice; /* the consequence or the remedy */
    const char *remedy; /* what to do on the node; NULL if `kho repair` ends the condition */
};
/* At most 32 conditions, followed by an entry whose code is NULL. */
extern const struct node_condition node_conditions[];

bool node_has_condition(const struct kho_node_status *node, const struct node_condition *condition);
enum { NODE_CONDITION_TEXT_MAX = 160 };
/* Writes the condition's state, its advice and, if it has one, its measured value. */
void node_condition_text(const struct kho_node_status *node, const struct node_condition *condition,
                         char *ret_text);

/* Returns the statistic with this name, or 0 if the node does not report it. */
uint64_t node_stat(const struct kho_node_status *node, const char *name);
/* Returns true if the node may have lost data: it has damage markers, or the end of its log is
 * suspect (R3). */
bool node_damaged(const struct kho_node_status *node);
/* Returns true if the node responded and has no condition. */
bool node_healthy(const struct kho_node_status *node);
/* Returns the label for the STATE column, and stores its colour in *ret_mark. The label is
 * "unreachable", "error", the node's most serious condition or, for a healthy node, "up" or its
 * role. */
const char *node_state(const struct kho_node_status *node, enum table_mark *ret_mark);

/* The functions below take the member "nodes" of a snapshot, or one of its elements; see
 * client/doc/status-json.md. */

/* Returns the version of a node that responded, or "unknown" if its report is invalid. */
const char *node_version(const json_t *node);
/* Returns the colour of the node's state. */
enum table_mark node_mark(const json_t *node);
/* Builds the first table, with one row per node. The caller calls table_fini(). */
void node_table_states(const json_t *nodes, struct table *ret_table);
/* Builds the second table, with one row per node that responded. */
void node_table_usage(const json_t *nodes, struct table *ret_table);

#endif
