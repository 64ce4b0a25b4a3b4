/* shedding.h: refuses new gets and puts that would join a long queue (R18).
 *
 * A node cannot know how long a caller will wait. If it queued every request, an overload would
 * leave it serving only those whose callers have given up. It therefore keeps its queues short, and
 * answers the excess with KHO_EBUSY. Those calls then wait in their clients, which know the
 * deadlines (client/lib/kv/replica/congestion.h).
 *
 * Only the *first round* of a call is shed: a PROBE, a PREPARE or a READ that names keys. A write
 * that has its promises is never shed, and neither is any request with an admin's or an auditor's
 * certificate. Listings, feeds and repairs ask by fingerprint, and are not shed either. The
 * exception is a listing with only the right `group`, which reads its records by key, and then
 * tries again. A request is shed only if its own principal has a queue, so a light service is never
 * refused for the load of another. */
#ifndef KHO_NODE_RPC_SHEDDING_H
#define KHO_NODE_RPC_SHEDDING_H

#include "node/rpc/request.h"

/* Returns true if the frame is the first round of gets or puts. */
bool shedding_is_first_round(const struct wire_header *header, const uint8_t *body, uint32_t len);
/* Returns true if a frame of the first round must be refused, and then counts it. */
bool shedding_refuses(struct conn *conn, const struct wire_header *header);
/* Notes that a frame of the first round has begun to wait for the rate limit. It keeps its place in
 * the queue until conn_end_wait(). Its tenant then takes turns by share (fair_queue.h). */
void shedding_note_queued(struct conn *conn, const struct wire_header *header);

/* Notes whether a request waits for the disk. Only a READ of the first round is counted. One that
 * waits for its client must not be, or a slow client would get the service's other ones shed. */
void shedding_note_disk_wait(struct request *request, bool waits);
/* These note each read of any request. `used_disk` is false if the cache had the record. */
void shedding_note_read_begun(struct request *request);
void shedding_note_read_ended(struct request *request, bool used_disk);
/* Returns true if the tenant's reads in flight are all that the disk can do in a short time. The
 * disk knows no turns, so further reads must wait in the shard. That also covers the listings and
 * the batches, which shedding does not limit. */
bool shedding_defers_read(const struct conn *conn);

#endif
