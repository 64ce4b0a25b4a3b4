/* request.h: requests on a session, from the queue to the last frame of the response. */
#ifndef KHO_CLIENT_LIB_RPC_REQUEST_H
#define KHO_CLIENT_LIB_RPC_REQUEST_H

#include "client/lib/base/context.h"

/* The timeout of a request that is then repeated or sent to another node (see `stall_ns`). */
#define REQUEST_TIMEOUT_NS (3000 * CLIENT_MS_NS)

struct request;
struct inflight;

/* Receives one frame of a response, including each DATA frame after a READ response with
 * KHO_FRAME_LARGE. `body` is borrowed for the call. header->status is always 0, because a refusal
 * of the whole request goes to `end`. The callback may send and drop other requests. It may also
 * drop this one, and `end` then does not run. */
typedef void (*request_frame_fn)(struct client *client, struct request *request,
                                 const struct wire_header *header, const uint8_t *body, size_t len,
                                 struct kho_now now);
/* Runs exactly once when the request ends, and never from within request_send(). The owner may free
 * the request or send it again from the callback. `status` is one of:
 * - 0, after the last frame, or the error status of the response.
 * - KHO_EDEADLINE. It is KHO_ECONNLIMIT or KHO_ENODEBUSY instead if the node admitted no connection
 *   before the deadline.
 * - KHO_EUNAVAILABLE: the node is unreachable, or serves a newer epoch than the client uses
 *   (epoch.h), or the connection broke after the request was sent. In the last case the request may
 *   have been executed.
 * - KHO_EINCARNATION, KHO_EROLLEDBACK, KHO_ECLUSTER or KHO_EVERSION: the peer is not the node that
 *   the map names.
 * - KHO_EEPOCHOLD: a newer map has been installed, possibly one that this node sent.
 * - KHO_EBEHIND or KHO_ENOMAP: the node has an older map, or none.
 * - KHO_EMALFORMED or -ENOMEM. */
typedef void (*request_end_fn)(struct client *client, struct request *request, int status,
                               struct kho_now now);

/* A request. The owner zeroes it, sets the members up to `user_data`, and sends it. The struct and
 * the bytes that it points to must stay valid until the request ends or is dropped. */
struct request {
    uint8_t type;   /* enum wire_type, except WIRE_DATA */
    uint8_t flags;  /* KHO_FRAME_COPY, KHO_FRAME_ATTESTED; the session adds KHO_FRAME_MORE */
    uint16_t count; /* number of entries */
    /* True if the request contains reads or writes of a key-value call. It is then the first member
     * of a block from client_allocate(), which session_destroy() frees. Such a request keeps
     * waiting if the node is unreachable. */
    bool carries_key_ops;
    const uint8_t *body; /* borrowed; must fit into one frame with its header */
    uint32_t body_len;
    /* The label of the call that the request belongs to, or NULL. It must fit into the frame too.
     */
    const struct label *label;
    /* For WRITE_LARGE, the value, which follows the body as DATA frames; otherwise NULL. */
    const uint8_t *data;
    uint32_t data_len;
    uint64_t deadline_ns; /* CLIENT_NEVER if there is none */
    /* If not 0, the deadline only serves to detect a stall. Each response frame with a body extends
     * it to at least this long after the frame's arrival. A slow node also gets twice its longest
     * recent response time on top, up to 30 s. The owner must enforce its call's deadline. */
    uint64_t stall_ns;
    bool strict; /* no extra time for a slow node, so that the owner has time to try another */
    request_frame_fn frame; /* if NULL, response frames are ignored */
    request_end_fn end;
    void *owner;        /* private to the owner */
    uint64_t user_data; /* private to the owner */

    /* Private to the session. */
    struct queue link;       /* in a queue of the session until it is sent */
    struct session *session; /* NULL unless the request is queued or in flight */
    uint32_t inflight_index; /* index in session->inflights once sent */
    bool sent;
    /* True if the request may be sent again after the connection breaks. Only some read-only
     * requests may, only once, and only if no part of the response has arrived. */
    bool may_resend;
};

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
/* Ends the requests in flight after the connection broke, except those that can be sent again. */
void request_end_sent(struct client *client, struct session *session, int status,
                      struct kho_now now);
/* Ends the requests that wait to be sent. */
void request_end_pending(struct client *client, struct session *session, int status,
                         struct kho_now now);
/* Ends the requests whose deadline has passed. */
void request_expire(struct client *client, struct session *session, struct kho_now now);
/* Assigns a free in-flight entry to the request. Returns NULL if all entries are in use. */
struct inflight *request_inflight_assign(struct session *session, struct request *request,
                                         uint32_t bytes, bool is_key_op_frame, struct kho_now now);

#endif
