/* response.h: the callbacks through which responses, and their absence, reach key ops. */
#ifndef KHO_CLIENT_LIB_KV_RESPONSE_H
#define KHO_CLIENT_LIB_KV_RESPONSE_H

#include "client/lib/kv/state/types.h"

/* The `frame` and `end` callbacks (rpc/types.h) of a request that carries replica ops. */
void request_frame_response(struct client *client, struct request *request,
                            const struct wire_header *header, const uint8_t *body, size_t len,
                            struct kho_now now);
void request_frame_end(struct client *client, struct request *request, int status,
                       struct kho_now now);
/* Notes that a key op's WRITE_LARGE was packed into a send buffer, and sets its callbacks. */
void response_expect_large(struct request *request);
/* Moves the READs that are queued on a broken or silent session to other replicas. A queued PROBE
 * stays on the session, and its key op probes all other replicas too. */
void response_move_reads(struct client *client, struct session *session, struct kho_now now);
/* Moves or hedges the reads that are overdue on this session. It is due at hedge_deadline(). */
void response_tick(struct client *client, struct session *session, struct kho_now now);

#endif
