/* node_watch.c: see node_watch.h. Nodes are identified by name. The state of a node that has left
 * the map is discarded. */
#include "client/tools/agent/repair/node_watch.h"

#include <stdlib.h>
#include <string.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/node_conditions.h"

bool node_watch_is_unreachable(int status)
{
    return status == KHO_EUNAVAILABLE || status == KHO_EDEADLINE;
}

static const struct watched_node *find_node(const struct node_watch *health, const char *name)
{
    for (size_t i = 0; i < health->count; i++)
        if (strcmp(health->nodes[i].name, name) == 0)
            return &health->nodes[i];
    return NULL;
}

/* Treats "unavailable" and "timed out" as equal, because an unreachable node alternates between
 * them. */
static bool same_status(int a, int b)
{
    return a == b || (node_watch_is_unreachable(a) && node_watch_is_unreachable(b));
}

/* Returns true if the node's zone has other nodes and none of them responds. Nodes that the daemon
 * has already failed to replace are ignored, because they went down in an earlier, separate outage.
 * For example, `node` may be the standby that was meant to replace one of them. */
static bool zone_is_unreachable(const struct node_watch *health, const struct watched_node *node)
{
    size_t others = 0;
    for (size_t i = 0; i < health->count; i++) {
        const struct watched_node *other = &health->nodes[i];
        if (other == node || node->zone[0] == '\0' || strcmp(other->zone, node->zone) != 0 ||
            other->replace_status != 0)
            continue;
        if (!node_watch_is_unreachable(other->status))
            return false;
        others++;
    }
    return others > 0;
}

/* Returns the node's state after a check. If `timer_continues` is false, the node's outage timer
 * restarts. */
static struct watched_node update_node(const struct node_watch *health,
                                       const struct kho_node_status *node, bool timer_continues,
                                       uint64_t now_ms)
{
    const struct watched_node *before = find_node(health, node->name);
    struct watched_node after = {.status = node->status,
                                 .since_ms = now_ms,
                                 .outage_start_ms = now_ms,
                                 .markers = node_stat(node, STAT_damage_markers)};
    strncpy(after.name, node->name, sizeof after.name - 1);
    strncpy(after.zone, node->zone, sizeof after.zone - 1);
    memcpy(after.incarnation, node->incarnation, sizeof after.incarnation);

    for (uint32_t i = 0; node_conditions[i].code != NULL; i++)
        after.seen |= (uint32_t)node_has_condition(node, &node_conditions[i]) << i;

    /* A condition starts once two consecutive checks have seen it, and ends when one has not. A
     * node with an error keeps its conditions. */
    if (before != NULL) {
        after.conditions = node->status != 0 ? before->conditions
                                             : after.seen & (before->seen | before->conditions);
        after.started = after.conditions & ~before->conditions;
        after.ended = before->conditions & ~after.conditions;
    }

    /* An unhealthy node recovers only if it shows no condition at all, not even an unconfirmed
     * one. */
    bool was_unhealthy = before != NULL && before->unhealthy;
    after.unhealthy = node->status != 0 || (was_unhealthy ? after.seen : after.conditions) != 0;
    after.recovered = was_unhealthy && !after.unhealthy;

    /* A new node is worth logging only if it has an error. */
    if (before == NULL) {
        after.changed = node->status != 0;
    } else if (same_status(before->status, node->status)) {
        after.since_ms = before->since_ms;
        /* The timer restarts while the node's zone has other nodes and none of them responds, so
         * that the node has the full time to return after its zone. A node whose replacement has
         * failed has already had that time. */
        bool excused = before->replace_status == 0 && zone_is_unreachable(health, before);
        after.outage_start_ms = timer_continues && !excused ? before->outage_start_ms : now_ms;
        after.replace_status = timer_continues ? before->replace_status : 0;
        after.replace_attempt_ms = timer_continues ? before->replace_attempt_ms : 0;
    } else {
        after.changed = true;
        after.previous_status_ms = now_ms - before->since_ms;
    }
    return after;
}

bool node_watch_update(struct node_watch *health, const struct kho_node_status *nodes, size_t count,
                       uint64_t now_ms)
{
    /* The extra element keeps calloc() from returning NULL for an empty list. */
    struct watched_node *after = abort_if_null(calloc(count + 1, sizeof *after));
    bool different = count != health->count;

    /* Without a majority, this daemon may be the one that is cut off, so no outage is timed. */
    size_t responding = 0;
    for (size_t i = 0; i < count; i++)
        responding += !node_watch_is_unreachable(nodes[i].status);
    bool had_majority = health->majority;
    health->majority = 2 * responding > count;
    bool timer_continues =
        had_majority && health->majority && now_ms - health->checked_ms <= HEALTH_GAP_MS;

    for (size_t i = 0; i < count; i++) {
        const struct watched_node *before = find_node(health, nodes[i].name);
        after[i] = update_node(health, &nodes[i], timer_continues, now_ms);

        /* A repair may find new work if a node is new, has another status, has recovered from a
         * condition, or has more damage. */
        different |= before == NULL || after[i].changed || after[i].ended != 0 ||
                     (nodes[i].status == 0 && after[i].markers > before->markers);
    }

    free(health->nodes);
    health->nodes = after;
    health->count = count;
    health->checked_ms = now_ms;
    return different;
}

static bool is_replaced_before(const struct watched_node *node, const struct watched_node *other)
{
    return node->replace_attempt_ms != other->replace_attempt_ms
               ? node->replace_attempt_ms < other->replace_attempt_ms
               : node->outage_start_ms < other->outage_start_ms;
}

const struct watched_node *node_watch_to_replace(const struct node_watch *health, uint64_t after_ms)
{
    const struct watched_node *lost = NULL;
    for (size_t i = 0; health->majority && i < health->count; i++) {
        const struct watched_node *node = &health->nodes[i];
        if (!node_watch_is_unreachable(node->status) ||
            health->checked_ms - node->outage_start_ms < after_ms ||
            (lost != NULL && !is_replaced_before(node, lost)) || zone_is_unreachable(health, node))
            continue;
        lost = node;
    }
    return lost;
}

void node_watch_record_replace_attempt(struct node_watch *health, const char *name, int status,
                                       uint64_t now_ms)
{
    for (size_t i = 0; i < health->count; i++) {
        struct watched_node *node = &health->nodes[i];
        if (strcmp(node->name, name) == 0) {
            node->replace_status = status;
            node->replace_attempt_ms = now_ms;
        }
        if (status == 0) /* Other replacements may be possible now, so allow them at once. */
            node->replace_attempt_ms = 0;
    }
}

void node_watch_fini(struct node_watch *health)
{
    free(health->nodes);
    *health = (struct node_watch){.nodes = NULL};
}
