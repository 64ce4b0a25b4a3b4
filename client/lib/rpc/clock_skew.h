/* clock_skew.h: compares the nodes' clocks, and tells a node if its clock is wrong. A node cannot
 * detect that by itself, because nodes never talk to each other.
 *
 * Every HELLO and every response carries the node's wall time. The cluster's time is the clock of
 * the node with which the most clocks agree, to within KHO_CLOCK_SKEW_MAX_MS. The client's own
 * clock counts as one of them and breaks ties, but is never the reference itself. A client with a
 * wrong clock therefore cannot make nodes that agree with each other look wrong. */
#ifndef KHO_CLIENT_LIB_RPC_CLOCK_SKEW_H
#define KHO_CLIENT_LIB_RPC_CLOCK_SKEW_H

#include <internal/base/quantities.h>

#include "client/lib/rpc/types.h"

struct skew_reference {
    uint32_t nodes;    /* nodes whose clocks were compared */
    uint32_t agreeing; /* of those, how many agree with the cluster's time */
    /* True if the cluster's time is known. It is unknown if no node has reported its clock, or if
     * only one node has and the client's clock disagrees with it. */
    bool known;
    uint64_t offset_ms; /* the cluster's time minus the client's, modulo 2^64 */
};

/* Returns what the node's clock shows now, going by its last report, or 0 if it has made none. */
static inline uint64_t skew_node_time(const struct session *session, struct kho_now now)
{
    uint64_t age_ns = now.mono_ns - kho_min(session->wall_received_ns, now.mono_ns);
    return session->wall_ms == 0 ? 0 : session->wall_ms + age_ns / MS_NS;
}

/* Returns the time that stands in for a node that has not been heard: that of the client's clock,
 * but at least the map's. That limits the error if the client shares a node's slow clock (R15.7).
 */
static inline uint64_t skew_stand_in_time(const struct client *client, struct kho_now now)
{
    return kho_max(now.wall_ms, client->map.changed_ms);
}

/* Determines the cluster's time from the nodes that responded recently. */
struct skew_reference skew_reference(const struct client *client, struct kho_now now);
/* Returns how far the session's node is ahead of the cluster's time (negative: behind), or
 * KHO_CLOCK_SKEW_UNKNOWN. `session` may be NULL. */
int64_t skew_of(const struct session *session, const struct skew_reference *reference,
                struct kho_now now);
/* Returns the latest time that a majority of the nodes have reached, going by their recent reports,
 * or 0 if too few have reported. While a node is away, one slow clock can hold it back, so it may
 * end a period, but must not date anything by itself. */
uint64_t skew_majority_time(const struct client *client, struct kho_now now);
/* Returns the same, but skew_stand_in_time() stands in for each node without a recent report. With
 * three or more nodes, of which a majority has reported, one wrong clock cannot move it (R15.7). */
uint64_t skew_median_time(const struct client *client, struct kho_now now);
/* Returns an estimate of the current time that a minority of wrong clocks cannot move ahead, or 0
 * if fewer than `nodes_min` nodes have responded recently. It is the time that a majority of the
 * nodes have reached. If less than a majority has responded, it is the earliest of their clocks. */
uint64_t skew_cautious_time(const struct client *client, uint32_t nodes_min, struct kho_now now);
/* Guards against a wrong time `wall_ms` from a single node (R15.6). Returns it unchanged if it is
 * at most KHO_CLOCK_SKEW_MAX_MS ahead of the client's clock, or the cluster has one node. Otherwise
 * the result is at most skew_cautious_time(), and is 0 until two nodes have responded. */
uint64_t skew_confirmed_time(const struct client *client, uint64_t wall_ms, struct kho_now now);
/* Sends a health report to one shard without waiting for the response. It does nothing if the
 * session is NULL or not up, if its peer is not the map's node, or if a report is already in
 * flight. Services and auditors send no reports. */
void skew_report(struct client *client, struct session *session,
                 const struct wire_health_report *report, struct kho_now now);
/* Runs when a session comes up. If most nodes agree on the time, it tells each node that disagrees
 * how far off its clock is. */
void skew_session_up(struct client *client, struct session *session, struct kho_now now);

#endif
