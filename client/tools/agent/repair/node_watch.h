/* node_watch.h: tracks which nodes this daemon can reach, and for how long the others have been
 * unreachable. It does no I/O: repair.c supplies the status responses and the time. */
#ifndef KHO_CLIENT_TOOLS_AGENT_REPAIR_NODE_WATCH_H
#define KHO_CLIENT_TOOLS_AGENT_REPAIR_NODE_WATCH_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <internal/api/admin.h>

struct watched_node {
    char name[33];
    uint8_t incarnation[16];
    int status;        /* 0, or the error of the status request */
    uint64_t since_ms; /* when the node entered this status */
    /* For an unreachable node: the start of its outage timer. The timer restarts when a majority of
     * the nodes or its zone returns, and after a gap between checks (HEALTH_GAP_MS). */
    uint64_t outage_start_ms;
    char zone[33];
    uint64_t markers; /* the number of its damage markers */
    /* The next four masks have one bit per entry of node_conditions (node_conditions.h). A
     * condition starts only when two consecutive checks find it, so that a briefly outdated map
     * during a normal map change is not reported. While the node is unreachable, its conditions
     * stay as they were. */
    uint32_t seen;               /* conditions found at the last check */
    uint32_t conditions;         /* conditions that have started and not ended */
    uint32_t started, ended;     /* conditions that started or ended at the last check */
    bool changed;                /* the status changed at the last check */
    uint64_t previous_status_ms; /* if `changed`: how long the previous status lasted */
    bool unhealthy; /* the node has had an error or a condition, and has not yet recovered */
    bool recovered; /* `unhealthy` became false at the last check */
    /* The result and the time of the last attempt to replace the node during its current outage.
     * Both are 0 if there was none. */
    int replace_status;
    uint64_t replace_attempt_ms;
};

/* The state of all nodes at the last check. The caller initialises it to zero. */
struct node_watch {
    struct watched_node *nodes;
    size_t count;
    uint64_t checked_ms; /* time of the last check, or 0 */
    bool majority;       /* a majority of the nodes responded at that check */
};

/* If two checks are further apart than this, a node may have been up in between, so its outage
 * timer restarts. */
#define HEALTH_GAP_MS 30000u

/* Returns true if `status` means that the node did not respond at all, as opposed to returning an
 * error. */
bool node_watch_is_unreachable(int status);
/* Records the nodes that kho_health() reported. Returns true if something has changed, so that a
 * new repair may find more work than the last one did. */
bool node_watch_update(struct node_watch *health, const struct kho_node_status *nodes, size_t count,
                       uint64_t now_ms);
/* Returns a node that has been unreachable for at least `after_ms` and should be replaced, or NULL.
 * Among several, it picks the one whose last replacement attempt is oldest, and then the one that
 * was lost first.
 *
 * It returns NULL unless a majority of the nodes respond, because the daemon itself may be cut off.
 * It also skips a zone of several nodes that is entirely unreachable. Such an outage suggests a
 * power or network failure, and the zone holds too much data to move. */
const struct watched_node *node_watch_to_replace(const struct node_watch *health,
                                                 uint64_t after_ms);
/* Records an attempt to replace a node. After a failure, other lost nodes are tried before this one
 * is tried again. After a success, all nodes can be tried again immediately. */
void node_watch_record_replace_attempt(struct node_watch *health, const char *name, int status,
                                       uint64_t now_ms);
void node_watch_fini(struct node_watch *health);

#endif
