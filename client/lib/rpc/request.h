/* request.h: requests on a session, from the queue to the last frame of the response. */
#ifndef KHO_CLIENT_LIB_RPC_REQUEST_H
#define KHO_CLIENT_LIB_RPC_REQUEST_H

#include <internal/base/quantities.h>

#include "client/lib/rpc/types.h"

/* The timeout of a request that is then repeated or sent to another node (see `stall_ns`). */
#define REQUEST_TIMEOUT_NS (3000 * MS_NS)

/* Queues a request on the given session, which may be a seed's. To address a node of the map, use
 * request_send() in routing.h. */
void request_send_on(struct client *client, struct request *request, struct session *session,
                     struct kho_now now);
/* The `end` callback of a request whose outcome does not matter. */
void request_ignore_end(struct client *client, struct request *request, int status,
                        struct kho_now now);
/* Abandons a request. Its `end` callback does not run, and a response is ignored. If it was already
 * sent, the node may still execute it. It does nothing if the request is neither queued nor in
 * flight. */
void request_drop(struct client *client, struct request *request);

/* --- For this directory and send.c ------------------------------------------------------------ */

/* Runs when the current map has changed. Ends the session's queued and sent requests with
 * KHO_EEPOCHOLD, except for MAP, MAP_PUSH and STATUS (see routing_map_install()). */
void request_epoch_changed(struct client *client, struct session *session, struct kho_now now);
/* Returns the entry that a response frame belongs to, or NULL if the frame is unsolicited. */
struct inflight *request_inflight_find(struct session *session, const struct wire_header *header);
/* Frees an entry after the last frame of its response, and ends its request unless it was dropped.
 */
void request_end_answered(struct client *client, struct session *session, struct inflight *inflight,
                          int status, struct kho_now now);
/* Frees the entry of a request that the shard has deferred, and queues the request again for the
 * end of the session's pause (deferral.h). */
void request_defer(struct client *client, struct session *session, struct inflight *inflight,
                   struct kho_now now);
/* Ends the requests in flight after the connection broke, except those that can be sent again. */
void request_end_sent(struct client *client, struct session *session, int status,
                      struct kho_now now);
/* Ends the requests that wait to be sent. Large puts of key ops stay, unless the session is
 * retired. */
void request_end_pending(struct client *client, struct session *session, int status,
                         struct kho_now now);
/* Ends the requests whose deadline has passed. */
void request_expire(struct client *client, struct session *session, struct kho_now now);
/* Assigns a free in-flight entry to the request. Returns NULL if all entries are in use. */
struct inflight *request_inflight_assign(struct session *session, struct request *request,
                                         uint32_t bytes, bool is_key_op_frame, struct kho_now now);

#endif
