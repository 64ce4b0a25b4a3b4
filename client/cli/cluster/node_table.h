/* nodes.h: what a person is told of nodes, from the numbers that they give: two tables, the first
 * of what each is and holds, the second of what it does with its disk and memory. */
#ifndef KHO_CLI_NODES_H
#define KHO_CLI_NODES_H

#include "client/cli/util/print.h"

/* A way in which a reachable node can be unhealthy; see node/doc/health.md. */
struct node_condition {
    const char *code;  /* a stable name for programs */
    const char *stat;  /* the statistic that is not 0 in this condition; NULL: `forked` is set */
    int exit;          /* of `kho status` */
    const char *state; /* for people */
};
/* At most 32 conditions, followed by an entry whose code is NULL. */
extern const struct node_condition node_conditions[];

bool node_has(const struct kho_node_status *node, const struct node_condition *condition);
enum { NODE_CONDITION_TEXT_MAX = 160 };
/* Writes the condition's state and, if it has one, its measured value. */
void node_condition_text(const struct kho_node_status *node, const struct node_condition *condition,
                         char *ret_text);

/* The number of that name, or 0. */
uint64_t node_number(const struct kho_node_status *node, const char *name);
/* Some of what it stored may be gone, or its word for it is no vote. */
bool node_damaged(const struct kho_node_status *node);
/* What `kho status` ends with for it. */
int node_exit(const struct kho_node_status *node);
/* What should be known first, and whether it is good. */
const char *node_state(const struct kho_node_status *node, enum table_mark *ret_mark);

/* The caller ends the table. A node that can't be asked has a row with the cause. `states` is
 * NULL, or has one entry per node, which replaces the node's state unless it is NULL. */
void nodes_table(const struct kho_node_status *nodes, char *const *states, size_t count,
                 struct table *ret_table);
/* Only of nodes that answered; without any it has no rows. */
void nodes_work_table(const struct kho_node_status *nodes, size_t count, struct table *ret_table);

#endif
