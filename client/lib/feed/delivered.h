/* delivered.h: remembers the versions that a feed has delivered but that its cursor has not yet
 * passed. The next round (pass over the keys) lists them again, and skips those found here.
 *
 * A round passes the keys in order, so two sorted arrays are enough: the previous round's is
 * searched, and the current round's is appended to. If an array is full or cannot grow, a version
 * is forgotten, and is then merely delivered twice. A zeroed struct is empty. */
#ifndef KHO_CLIENT_LIB_FEED_DELIVERED_H
#define KHO_CLIENT_LIB_FEED_DELIVERED_H

#include "client/lib/reconcile/list_merge.h"

/* The most versions that are remembered per round (5 MiB). At half a million writes per second,
 * that covers the duration of one round plus KHO_FEED_LAG_MS. */
#define DELIVERED_MAX (1u << 17)

struct delivered_version {
    struct position position;
    struct version version;
};

struct delivered_round {
    struct delivered_version *versions;
    uint32_t count, capacity;
};

struct delivered {
    struct delivered_round previous, current;
};

void delivered_fini(struct client *client, struct delivered *delivered);
/* Returns the version of this key that the previous round noted, or zero. */
struct version delivered_find(const struct delivered *delivered, struct position position);
/* Notes a version in the current round. `position` must be after those noted before. */
void delivered_add(struct client *client, struct delivered *delivered, struct position position,
                   struct version version);
void delivered_end_round(struct delivered *delivered);

#endif
