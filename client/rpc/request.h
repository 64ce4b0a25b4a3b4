/* request.h: requests on a session, from the queue to the last frame of the response. */
#ifndef KHO_CLIENT_RPC_REQUEST_H
#define KHO_CLIENT_RPC_REQUEST_H

#include "client/base/context.h"

struct request;
struct way;

/* One frame of an answer. `body` is lent for the call. Also DATA frames that follow a READ answer
 * with KHO_FRAME_LARGE. head->status is 0 here: refusals of the whole request come as the end. The
 * handler may send and drop other requests; dropping this one is allowed, too (no end then). */
typedef void (*request_frame_fn)(struct client *client, struct request *request,
                                 const struct wire_head *head, const uint8_t *body, size_t len,
                                 struct kho_now now);
/* The end, exactly once, never within request_send: 0 after the last frame; the answer's status;
 * KHO_EDEADLINE, or KHO_ECONNLIMIT or KHO_ENODEBUSY if the node admitted no connection until then;
 * KHO_EUNAVAILABLE (the connection broke after it was sent, so it may have been
 * carried out; or the node is unreachable, or is in a newer epoch
 * than the client stays in: epoch.h); KHO_EINCARNATION, KHO_EROLLEDBACK, KHO_ECLUSTER, KHO_EVERSION
 * (who answers at the address isn't the map's node);
 * KHO_EEPOCHOLD (a newer map was installed; or the node told one, which is installed already);
 * KHO_EBEHIND, KHO_ENOMAP (the node's map is older or none); KHO_EMALFORMED; -ENOMEM. From then on
 * the request is the owner's again: it may be freed or sent anew within. */
typedef void (*request_end_fn)(struct client *client, struct request *request, int status,
                               struct kho_now now);

/* Filled by its owner, who keeps it and the bytes that it points to until the end or the drop.
 * Zero it, fill the first part, send it. */
struct request {
    uint8_t type;   /* enum wire_type, not DATA */
    uint8_t flags;  /* KHO_FRAME_COPY or 0; the session adds MORE where data follow */
    uint16_t count; /* of entries */
    /* The request carries key ops, and is the first member of a block from client_allocate().
     * session_destroy() frees that block. If the node is unreachable, such a request keeps waiting.
     */
    bool key_ops;
    const uint8_t *body; /* lent; at most KHO_FRAME_MAX - KHO_FRAME_HEAD */
    uint32_t body_len;
    const uint8_t
        *data; /* WRITE_LARGE: the value, sent as DATA frames behind the body; else NULL */
    uint32_t data_len;
    uint64_t deadline_ns;   /* CLIENT_NEVER: none of its own */
    uint64_t stall_ns;      /* each frame of the response leaves at least this long for the next */
    request_frame_fn frame; /* may be NULL: frames are skipped */
    request_end_fn end;
    void *owner;  /* the owner's own */
    uint64_t tag; /* the owner's own */

    /* The session's. */
    struct queue link;       /* in session->pending while not sent, else alone */
    struct session *session; /* NULL: not under way */
    uint32_t way;            /* index in session->ways once sent */
    bool sent;
    bool may_resend; /* read-only, with no partial response, and not yet resent */
};

/* Sends a request to a shard of a node of the map in force. It waits for the session to be up, in
 * order of sending. It goes to nodes that hold an older map or none, too: those refuse what they
 * must. 0, or -ENOMEM (nothing happened). */
int request_send(struct client *client, struct request *request, uint32_t node, uint32_t shard,
                 struct kho_now now);
/* The same on a session at hand (a seed's, too). */
void request_send_on(struct client *client, struct request *request, struct session *session,
                     struct kho_now now);
/* Forgets a request: its end won't be called, an answer is ignored. If it may be on its way already
 * it is not called back. Takes one that isn't under way. */
void request_drop(struct client *client, struct request *request);

/* --- For client/rpc and send.c -----------------------------------------------------------------
 */

/* Ends requests that were asked under an older map with KHO_EEPOCHOLD (see route_map_install). */
void session_epoch_changed(struct client *client, struct session *session, struct kho_now now);
/* A whole answer frame of wire_frame_length() bytes. */
void request_answered(struct client *client, struct session *session, const uint8_t *frame,
                      struct kho_now now);
/* Ends all that are under way (the connection broke), except those that can be sent again. */
void request_end_sent(struct client *client, struct session *session, int status,
                      struct kho_now now);
/* Ends all that wait. */
void request_end_pending(struct client *client, struct session *session, int status,
                         struct kho_now now);
/* Ends those whose deadline has passed. */
void request_expire(struct client *client, struct session *session, struct kho_now now);
/* Takes a free way for a request, or returns NULL when all are taken. */
struct way *request_way(struct session *session, struct request *request, uint32_t bytes,
                        bool batch, struct kho_now now);

#endif
