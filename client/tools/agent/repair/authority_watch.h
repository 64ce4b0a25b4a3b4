/* authority_watch.h: finds out whether the map authority can take a change, and notes that in the
 * daemon's job record, from which `kho status` reports it.
 *
 * The daemon reads the map from etcd regularly. Other faults, such as a missing permission to
 * write, show only in a real change. A repair makes one whenever the witnesses are due, but does
 * not fail with it, so the daemon checks that the epoch has risen. */
#ifndef KHO_CLIENT_TOOLS_AGENT_REPAIR_AUTHORITY_WATCH_H
#define KHO_CLIENT_TOOLS_AGENT_REPAIR_AUTHORITY_WATCH_H

#include "client/tools/agent/repair/status_record.h"
#include "client/tools/ops/cluster/connection.h"

/* The owner zeroes the struct, and sets `record`. It must not move until the client is closed. */
struct authority_watch {
    struct record *record;
    uint64_t next_read_ms;
    uint64_t due_epoch; /* the epoch that the running repair must raise, or 0 */
    unsigned read_failures, change_failures; /* in a row */
};

/* Starts to read the map from etcd, if etcd is the authority and a read is due. */
void authority_watch_poll(struct authority_watch *watch, struct kho *client, uint64_t now_ms);
/* Call these around a repair. `undisturbed` says that it succeeded, and the nodes can write. */
void authority_watch_repair_begins(struct authority_watch *watch, struct kho *client);
void authority_watch_repair_ended(struct authority_watch *watch, struct kho *client,
                                  bool undisturbed);

#endif
