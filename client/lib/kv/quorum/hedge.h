/* hedge.h: sends a read to another replica if the first one responds late. */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_HEDGE_H
#define KHO_CLIENT_LIB_KV_QUORUM_HEDGE_H

#include "client/lib/kv/state/types.h"

/* Fills a new client's hedge budget, which is a token bucket that limits the number of hedges. */
void hedge_init(struct client *client);
/* Adds a fraction of one hedge to the budget. A read calls it whenever it asks a quorum. */
void hedge_budget_add(struct client *client);
/* Notes that the key op receives a value that needs frames of its own. */
void hedge_note_large(struct client *client, const struct key_op *key_op, struct kho_now now);
/* Notes that a frame was packed at `now` into the session's next send buffer, which will get the
 * serial number session->send_serial + 1. A READ or PROBE frame can be hedged from then on. `first`
 * is the key op of its first entry. */
void hedge_frame_packed(const struct client *client, struct request_frame *frame,
                        const struct key_op *first, struct kho_now now);
/* Notes that the driver has completed a send. The response time of the frames in that send is
 * measured from now. */
void hedge_sent(struct session *session, uint64_t send_serial, struct kho_now now);
/* Notes that the request in a frame has ended with `status`. If the node responded to a READ or
 * PROBE, its latency is recorded, unless the response had a large value or attestations. */
void hedge_frame_ended(struct client *client, struct request_frame *frame, int status,
                       struct kho_now now);
/* Returns true if the node is silent, so that the reads in its queue should go elsewhere. */
bool hedge_must_move_reads(const struct client *client, const struct session *session,
                           struct kho_now now);
/* Hedges the reads that are overdue on this session. */
void hedge_session(struct client *client, struct session *session, struct kho_now now);
/* Returns when hedge_session() is next due, or CLIENT_NEVER. */
uint64_t hedge_deadline(const struct client *client, const struct session *session);

#endif
