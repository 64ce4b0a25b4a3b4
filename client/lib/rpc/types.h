/* types.h: the structs that the files of this directory share.
 *
 * A client has an endpoint per node, an endpoint has a session per shard, and a session carries
 * requests. Each file calls only those in the rows below it:
 *
 *   receive.c                  passes on what a node has sent
 *   epoch.c, clock_relay.c     choose the map to use; relay the logical clocks
 *   routing.c                  owns the current map and the endpoints
 *   session.c, clock_skew.c    own a session's state and its transitions; compare the clocks
 *   request.c                  owns the queued requests, and those in flight
 *   reachability.c, trust.c    report whether a node responds, and whether it is accepted
 *   refusal.c                  limits the attempts to connect after a refused certificate
 *   cause.c, relocation.c      explain errors; remember where nodes were found
 *   activity.h                 tracks the sessions that a step must visit */
#ifndef KHO_CLIENT_LIB_RPC_TYPES_H
#define KHO_CLIENT_LIB_RPC_TYPES_H

#include <internal/base/quantities.h>

#include "client/lib/base/context.h"

struct request;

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
 *   before the deadline, and KHO_ENODEBUSY if it was still deferring the request.
 * - KHO_EUNAVAILABLE: the node is unreachable, or serves a newer epoch than the client uses
 *   (epoch.h), or the connection broke after the request was sent. In the last case the request may
 *   have been executed.
 * - KHO_EINCARNATION, KHO_EROLLEDBACK or KHO_ECLUSTER: the peer is not the node that the map names.
 * - KHO_EVERSION or KHO_EFEATURE: its release does not work with this one.
 * - KHO_EEPOCHOLD: a newer map has been installed, possibly one that this node sent.
 * - KHO_EBEHIND or KHO_ENOMAP: the node has an older map, or none.
 * - KHO_EMALFORMED or -ENOMEM. */
typedef void (*request_end_fn)(struct client *client, struct request *request, int status,
                               struct kho_now now);

/* A request. The owner zeroes it, sets the members up to `user_data`, and sends it. The struct and
 * the bytes that it points to must stay valid until the request ends or is dropped.
 *
 * If the shard answers a record of a request with KHO_FRAME_COPY with KHO_EBUSY, the session
 * repeats the request after a pause (deferral.h), and the owner does not see that response. */
struct request {
    enum wire_type type; /* except WIRE_DATA */
    uint8_t flags;       /* KHO_FRAME_COPY, KHO_FRAME_ATTESTED; the session adds KHO_FRAME_MORE */
    uint16_t count;      /* number of entries */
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
    /* If set, the response may pace the session's congestion window (congestion_window.h). */
    struct window_attempt attempt;
    request_frame_fn frame; /* if NULL, response frames are ignored */
    request_end_fn end;
    void *owner;        /* private to the owner */
    uint64_t user_data; /* private to the owner */

    /* Private to the session. */
    struct queue link;          /* in a queue of the session until it is sent */
    struct session *session;    /* NULL unless the request is queued or in flight */
    uint32_t inflight_index;    /* index in session->inflights once sent */
    uint64_t deferred_until_ns; /* it is not sent before this time (request_defer()) */
    bool sent;
    /* True if the request may be sent again after the connection breaks. Only some idempotent
     * requests may, only once, and only if no part of the response has arrived. */
    bool may_resend;
};

/* The address and the sessions of a node of the map, a seed, or an ad hoc connection. A node keeps
 * its endpoint across maps while its incarnation, address, port and shard count stay the same.
 * Otherwise the endpoint is retired and replaced. */
struct endpoint {
    char name[33]; /* empty for a seed */
    char address[KHO_HOST_MAX + 1];
    uint16_t port;
    bool seed;
    /* True for a temporary connection from routing_adhoc_open(). Then `seed` is true as well. */
    bool adhoc;
    struct endpoint *next_adhoc;
    uint32_t node;             /* index in the current map; for a seed, in client->seeds */
    struct kho_id incarnation; /* zero for a seed */
    uint32_t shards;
    bool other_zone;                   /* the client has a zone, and the node is not in it */
    struct node_observations observed; /* passed on to the endpoint that replaces this one */
    /* When refused sessions first and last tried to connect again, or 0 (refusal.h). */
    struct endpoint_refusal {
        uint64_t since_ns, attempt_ns;
    } refusal;
    struct session *sessions[]; /* one per shard; NULL until needed */
};

enum session_state {
    SESSION_BACKOFF = 1, /* waiting for `retry_ns` */
    SESSION_CONNECTING,
    SESSION_HELLO, /* connected, and waiting for the node's HELLO */
    SESSION_UP,
    /* The connection is being closed. The session then enters BACKOFF, where it is freed if it is
     * retired. */
    SESSION_CLOSING
};

/* The progress of reconnecting in order to use newer certificates (trust.h). */
enum session_renewal : uint8_t {
    SESSION_RENEWAL_NONE,
    SESSION_RENEWAL_DRAINING,  /* the session is up, but starts no request */
    SESSION_RENEWAL_CONNECTING /* the session makes one attempt to reconnect */
};

#define SESSION_INFLIGHT_MAX      128u /* requests in flight */
#define SESSION_KEY_OP_FRAMES_MAX 64u  /* frames in flight that carry replica ops */
#define SESSION_BYTES_MAX         (8u << 20)
#define SESSION_SENDS_MAX         2u
#define SESSION_SILENCE_MIN       (2000 * MS_NS)
#define SESSION_SILENCE_MAX       (5000 * MS_NS)
#define SESSION_CONNECT_NS        (3000 * MS_NS)  /* timeout for TCP to connect */
#define SESSION_HELLO_NS          (10000 * MS_NS) /* timeout for TLS, and again for HELLO */
#define SESSION_BACKOFF_MIN       (50 * MS_NS)
#define SESSION_BACKOFF_MAX       (2000 * MS_NS)
/* For the first attempts, the backoff is at most the option unavailable_after divided by this. A
 * node therefore gets at least this many connection attempts before it is declared unreachable, if
 * each fails at once. */
#define SESSION_TRIES 8u
/* After a node refuses our epoch, reads and writes pause before they try it again. The pause is
 * half of the time since its first refusal, within these limits. It starts short, because usually a
 * new map is about to reach all nodes. */
#define SESSION_BEHIND_MIN (2 * MS_NS)
#define SESSION_BEHIND_NS  (200 * MS_NS)
/* The pause before reads and writes retry a node that has a newer epoch. It is long because the
 * node will never serve our epoch again, and each refusal carries its whole map. */
#define SESSION_AHEAD_NS (10000 * MS_NS)

/* One request in flight. If `used` is set and `request` is NULL, the owner has dropped the request,
 * and the response will be ignored. */
struct inflight {
    struct request *request;
    uint64_t id;
    uint64_t sent_ns;
    struct window_attempt attempt; /* the request's */
    uint32_t bytes;
    uint32_t dropped_load; /* what a dropped large write still adds to the window of writes */
    uint8_t type;
    bool used;
    bool answered; /* a frame of the response has arrived */
    bool is_key_op_frame;
};

struct session {
    struct queue link;          /* in client->sessions */
    struct queue activity_link; /* in a list of client->activity, unless the session is idle */
    bool active;                /* that list is `active` */
    struct endpoint *endpoint;  /* NULL once the session is closed permanently */
    uint32_t shard;
    uint32_t id_hash; /* a hash of the node's address and the shard */
    uint8_t state;
    /* The session is up, but the peer's incarnation differs from the one in our map. The peer has a
     * newer map, which may list its incarnation, so the client requests the peer's map and sends
     * nothing else. */
    bool incarnation_mismatch;
    bool was_up;      /* the session has been up before, so the next connection is a reconnect */
    bool unavailable; /* the last result of session_unavailable() */
    /* The overloaded node closed or refused the connection; the session reconnects only when it has
     * work. */
    bool parked;
    int32_t conn; /* connection handle, or -1 */
    int error;    /* why the session is not up, or why it last broke; 0 if there is no error */
    uint32_t driver_ops; /* connect, send and close ops that the driver has not completed */

    /* `hello` is the peer's last HELLO, even a refused one, and is valid if `hello_known` is set.
     * `durable_sequence` is the highest durable sequence number seen from this incarnation (R2). */
    struct wire_hello_node hello;
    bool hello_known;
    bool hello_behind; /* the HELLO had an older epoch, and no request has succeeded since */
    bool quiet;        /* the latest response had the flag KHO_FRAME_QUIET */
    bool crowded;      /* it had the flag KHO_FRAME_CROWDED */
    bool unconfirmed;  /* it had the flag KHO_FRAME_UNCONFIRMED */
    bool full;         /* the shard's latest word on its room was that it is full (fullness.h) */
    uint64_t durable_sequence;
    uint64_t boot;       /* the first bytes of `boot` in the last accepted HELLO */
    uint64_t loss_epoch; /* the shard's epoch before its log became shorter, or 0 (rollback.c) */
    uint64_t epoch, map_hash; /* the map that the node last reported; 0 if none */
    /* The node's wall time, as received at `wall_received_ns`, or 0 if it is unknown. */
    uint64_t wall_ms;
    uint64_t wall_received_ns;

    /* Reachability. `down_since_ns` is when the node stopped responding, and is kept until the next
     * accepted HELLO. `epoch_refused_since_ns` is when the node began to refuse our epoch, because
     * it is behind or ahead (epoch.h), or 0. */
    uint64_t down_since_ns;
    /* The node has been down for 500 ms or more. If most nodes are, the seeds are queried. */
    bool failing;
    bool unreachable;      /* the node is unreachable, as reachability.h defines it */
    bool slow;             /* the latest attempt got a TCP connection, but no HELLO */
    bool awaited;          /* `slow` is set, and the client waits as it needs this node */
    bool timeout_extended; /* the current wait was restarted because this process had been paused */
    uint64_t needed_until_ns;  /* the latest deadline of a call that cannot do without the node */
    uint64_t last_received_ns; /* when the last byte arrived, including heartbeats */
    /* When the current wait for a response began. It restarts whenever response bytes arrive. */
    uint64_t waiting_since_ns;
    /* The value of `waiting_since_ns` when hedge.c last moved the queued reads to other replicas.
     * While the two are equal, the node has not responded since, and the reads are not moved
     * again. */
    uint64_t reads_moved_ns;
    uint64_t epoch_refused_since_ns;
    uint64_t paused_until_ns; /* no reads or writes are sent before this time; 0 if no pause */
    uint64_t retry_ns;
    uint64_t backoff_ns;
    uint32_t connect_attempts; /* attempts since the last successful response, up to a limit */
    uint64_t state_since_ns;   /* when the current state began */
    uint64_t queued_until_ns;  /* until then, a long queue at the shard explains any silence */
    uint64_t setup_ns;         /* time from the start of the connection attempt to the HELLO */

    /* For reconnecting with newer certificates (trust.h). `crypto_serial` is the value of
     * client->crypto_serial at the latest connect. */
    enum session_renewal renewal;
    uint32_t crypto_serial;
    uint64_t renew_s; /* when to reconnect to get the node's next certificate; Unix time */

    /* Traffic. */
    struct queue pending;                   /* the requests that wait to be sent */
    struct queue large_writes;              /* WRITE_LARGE requests, streamed one at a time */
    struct queue waiting[REPLICA_OP_KINDS]; /* the replica ops that wait to be sent, by kind */
    uint32_t waiting_count[REPLICA_OP_KINDS];
    /* The writes that the shard was too busy to store (deferral.h). Those that it has
     * deferred more than once are older, and are repeated first. */
    struct queue deferred, deferred_again;
    uint64_t repeat_bytes;      /* how much of them may be repeated now */
    uint64_t deferred_until_ns; /* the end of their latest pause */
    uint64_t deferral_ns;       /* the length of that pause; 0 once the shard has stored a write */
    struct inflight inflights[SESSION_INFLIGHT_MAX];
    uint32_t inflight_count;
    uint32_t key_op_frame_count;
    uint32_t inflight_bytes;
    uint64_t request_serial;
    struct congestion_window windows[TRAFFIC_KINDS];
    /* For hedging, which repeats a slow read on another replica (hedge.c). `unhedged` has the READ
     * and PROBE frames not yet repeated, in sending order. `latency` has the response times of each
     * kind. `hedge_wait_ns` is when to try again after the hedge budget ran out. */
    struct queue unhedged[REPLICA_OP_KINDS];
    struct queue unhedged_large; /* frames that get more time, for large values */
    struct latency latency[REPLICA_OP_KINDS];
    uint64_t hedge_wait_ns;
    /* `lag_ns` is the longest recent response time of a read, as of `lag_noted_ns`. If most
     * replicas lag, no read is late before `patience_ns`, which is otherwise 0. */
    uint64_t lag_ns, lag_noted_ns, patience_ns;
    /* Until this time, reads prefer other replicas, because this one is slow. */
    uint64_t slow_until_ns;
    struct latency_window response_times; /* of all requests, including those that timed out */
    /* A lower bound on the deadlines of the queued and sent requests. */
    uint64_t pending_deadline_ns;
    bool streaming; /* DATA frames of inflights[stream_inflight] are being sent */
    uint32_t stream_inflight;
    bool stream_goes_last; /* in the next buffer, the large value goes after the waiting ops */
    uint32_t stream_sent;
    uint32_t stream_len;
    uint32_t sends_in_flight;
    uint64_t send_serial; /* serial number of the latest send */
    /* Serial of the send that started the current wait for a response. */
    uint64_t first_send_serial;
    struct send_buffer *send_buffers[SESSION_SENDS_MAX]; /* the buffers of the sends in flight */
    struct send_buffer *partial_input;                   /* a partly received frame or HELLO */
    struct request map_request;
    bool counted_in_refresh; /* `map_request` is counted in client->refreshes_pending */
    struct request epoch_probe;
    struct request report_request; /* a health report (clock_skew.h) */
    uint8_t report_body[WIRE_HEALTH_REPORT];
    bool skew_reported;           /* a report was sent on this connection */
    bool clock_answered;          /* `clock_request` has succeeded */
    uint64_t clock_serial;        /* the latest client->clocks.serial that the shard has accepted */
    struct request clock_request; /* the CLOCK request that relays logical clocks (clock_relay.h) */

    struct client_op connect_op;
    struct client_op close_op;
    struct client_op hello_op;
    char host[KHO_HOST_MAX + 1];
    uint8_t hello_bytes[KHO_HELLO_CLIENT_SIZE];
};

static inline bool session_connected(const struct session *session)
{
    return session->state == SESSION_HELLO || session->state == SESSION_UP;
}

/* Returns true if the session is up, and its peer is the node that the map names. */
static inline bool session_serving(const struct session *session)
{
    return session->state == SESSION_UP && !session->incarnation_mismatch;
}

#endif
