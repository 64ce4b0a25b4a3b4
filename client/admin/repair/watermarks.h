/* watermarks.h: queries the replicas of one partition for their purge watermark and purge
 * generation (R7). A copy must carry the purge generation that its target reported before the
 * source was read. */
#ifndef KHO_CLIENT_ADMIN_REPAIR_WATERMARKS_H
#define KHO_CLIENT_ADMIN_REPAIR_WATERMARKS_H

#include "client/lib/base/quorum.h"
#include "client/lib/reconcile/reconcile.h"
#include "client/lib/rpc/routing.h"

struct watermarks;

struct watermarks_replica {
    struct watermarks *watermarks;
    bool requested;
    struct request request;
    uint8_t body[WIRE_PROBE_REQUEST];
};

/* Called once when the query ends, unless it was stopped. `status` is 0, even if some replicas did
 * not respond, or KHO_EEPOCHOLD. */
typedef void (*watermarks_end_fn)(struct client *client, struct watermarks *watermarks, int status,
                                  struct kho_now now);

struct watermarks {
    /* The owner zeroes the struct and sets these fields. */
    uint32_t collection; /* any collection of the map */
    uint32_t partition;
    uint8_t replicas; /* number of replicas in `nodes`, over both placements */
    uint16_t nodes[REPLICA_INDEXES_MAX];
    replica_mask_t query; /* the replicas to query; at least one */
    uint64_t deadline_ns;
    watermarks_end_fn end;
    void *owner;

    struct reconcile_watermarks result;
    struct watermarks_replica per_replica[REPLICA_INDEXES_MAX];
};

/* Sends the requests. Returns 0, or -ENOMEM with no request in flight. */
int watermarks_start(struct client *client, struct watermarks *watermarks, struct kho_now now);
/* Cancels the requests in flight. A zeroed struct is allowed. */
void watermarks_stop(struct client *client, struct watermarks *watermarks);

#endif
