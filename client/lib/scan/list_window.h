/* list_window.h: limits how many listings of groups a client runs during an overload (R18).
 *
 * A service lists a group as it gets a key, once per request of its users, so these calls can
 * arrive without bound. They share one congestion window (congestion_window.h). Other listings,
 * scans and feeds need none, because each asks for a page only after it has got the previous one.
 */
#ifndef KHO_CLIENT_LIB_SCAN_LIST_WINDOW_H
#define KHO_CLIENT_LIB_SCAN_LIST_WINDOW_H

#include "client/lib/base/context.h"

/* A listing's place in the window. A zeroed struct has none. */
struct list_ticket {
    struct queue link; /* while it is held */
    struct call *call;
    enum { TICKET_NONE, TICKET_HELD, TICKET_RUNNING } state;
    uint64_t started_ns;
};

/* Returns true if the call may run, or runs already. Otherwise it is held, and its timer is set to
 * fire when its turn or its deadline has come. */
bool list_window_enter(struct client *client, struct list_ticket *ticket, struct call *call,
                       struct kho_now now);
/* Returns true if a listing that has its place must not begin yet, because the shards of its
 * partition are paced. It then loses its place, and its timer is set to fire when it may enter
 * again, or at its deadline. `replicas` is the collection's number of replicas. */
bool list_window_pauses(struct client *client, struct list_ticket *ticket, uint32_t partition,
                        uint32_t replicas, struct kho_now now);
/* Returns the attempt of a listing that runs, for its requests. */
struct window_attempt list_window_attempt(const struct client *client,
                                          const struct list_ticket *ticket, struct kho_now now);
/* Gives up the ticket's place, if it has one, because its call ends with `status`. */
void list_window_leave(struct client *client, struct list_ticket *ticket, int status,
                       struct kho_now now);

#endif
