/* audit_pacer.h: makes a bulk job wait for the audit collector.
 *
 * The nodes log every record that a job writes, and keep the entries until the collector has stored
 * them. A job can write faster than that, and a full log would stop the services (R13). The pacer
 * therefore allows a job a number of records at a time, and asks the nodes for their backlog before
 * it allows more. The first few thousand records need no query, so a small job never waits.
 *
 * Waiting helps only while a collector frees the logs. None may run yet after a disaster, and one
 * that doubts its directory acknowledges nothing until a log is 60 % full. If the backlog has not
 * fallen for 15 s, the job therefore continues at AUDIT_PACE_URGENT, until the backlog falls again.
 * The connection remembers that, so a job does not wait again for each of its collections.
 *
 * A job does not wait if no auditor is listed, or for a node that does not respond or has no
 * partitions. If all nodes fall silent while a log is filling up, it waits for up to 30 s. */
#ifndef KHO_CLIENT_TOOLS_OPS_CLUSTER_AUDIT_PACER_H
#define KHO_CLIENT_TOOLS_OPS_CLUSTER_AUDIT_PACER_H

#include <stdatomic.h>

#include "client/tools/ops/cluster/connection.h"

/* How much of a shard's log the backlog may take before a job waits, in percent. */
enum audit_pace {
    AUDIT_PACE_BULK = 20,   /* this is below the warning audit_backlog */
    AUDIT_PACE_URGENT = 70, /* for work that protects data; this is below the first refusals */
    AUDIT_PACE_NONE = 101   /* for a collection that is not audited */
};

enum { AUDIT_PACER_POLL_MS = 20 }; /* how long a waiting job should sleep between two looks */

/* All members are private. The struct needs no cleanup. */
struct audit_pacer {
    enum audit_pace pace;
    _Atomic uint64_t written, allowed; /* in records since the start */
    uint64_t step;                     /* the records that the latest query has allowed */
    uint64_t queried_records, queried_ms;
    uint64_t answered_ms; /* when a node has last responded to a query */
    bool near_limit;      /* the latest result was at least AUDIT_PACE_BULK */
    uint64_t warning_due_ms;
};

/* Returns the pace of a bulk job that writes to a collection. NULL counts as audited. */
enum audit_pace audit_pace_of(const struct kho_collection_info *collection);
void audit_pacer_init(struct audit_pacer *pacer, enum audit_pace pace);
/* Changes the pace from the next query on. Only the thread that polls may call it. */
void audit_pacer_set_pace(struct audit_pacer *pacer, enum audit_pace pace);

/* Any thread may call these two. A writer counts the records that it sends, and starts no further
 * batch unless the pacer allows it. */
void audit_pacer_count(struct audit_pacer *pacer, uint64_t records);
bool audit_pacer_allows(const struct audit_pacer *pacer);

/* Queries the nodes if that is due, and returns audit_pacer_allows(). It warns if the job must
 * wait, and if it stops waiting for a backlog that does not fall. The thread of `connection` calls
 * it often, also while the job waits, but not from a callback of its loop. A query runs that loop,
 * for at most two seconds. */
bool audit_pacer_poll(struct audit_pacer *pacer, struct connection *connection,
                      const struct ops_observer *observer);

/* For a job with one thread: waits until the pacer allows a batch, and counts its `records`.
 * Returns 0, or KHO_ECANCELED once `proceed`, which may be NULL, has returned false in the wait. */
int audit_pacer_await(struct audit_pacer *pacer, uint64_t records, struct connection *connection,
                      const struct ops_observer *observer, bool (*proceed)(void));

#endif
