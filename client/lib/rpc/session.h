/* session.h: one connection to one shard of a node, and the requests on it.
 *
 * A session connects, exchanges HELLO messages and checks the peer: its cluster, its incarnation,
 * and that its durable sequence has not decreased (R2). The session is then up.
 *
 * The connection is closed if it breaks, delivers malformed bytes, or is silent for
 * 2 s to 5 s (reachability.c) while a request is in flight. A busy node
 * sends heartbeats, so it is never silent. The owners of the requests in flight are notified, and
 * the session reconnects after a backoff of 50 ms to 2 s, with jitter. reachability.h defines when
 * a node counts as unreachable.
 *
 * An overloaded node may close (evict) or refuse a connection. The session is then parked: it
 * reconnects only when it has something to send. A session is retired, and closes permanently, when
 * its endpoint is removed (routing.h).
 *
 * Two kinds of traffic share a session, and are packed into sends at the end of a step:
 *
 * - Requests, which are whole frames. Listing, verification, repair, admin calls and large writes
 *   use them.
 * - Replica ops (kv/state/types.h), which wait in one queue per kind and are packed many to a
 *   frame. */
#ifndef KHO_CLIENT_LIB_RPC_SESSION_H
#define KHO_CLIENT_LIB_RPC_SESSION_H

#include "client/lib/base/context.h"
#include "client/lib/rpc/reachability.h"
#include "client/lib/rpc/request.h"
#include "client/lib/rpc/routing.h"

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
enum session_renewal {
    SESSION_RENEWAL_NONE,
    SESSION_RENEWAL_DRAINING,  /* the session is up, but starts no request */
    SESSION_RENEWAL_CONNECTING /* the session makes one attempt to reconnect */
};

#define SESSION_INFLIGHT_MAX      128u /* requests in flight */
#define SESSION_KEY_OP_FRAMES_MAX 64u  /* frames in flight that carry replica ops */
#define SESSION_BYTES_MAX         (8u << 20)
#define SESSION_SENDS_MAX         2u
#define SESSION_SILENCE_MIN       (2000 * CLIENT_MS_NS)
#define SESSION_SILENCE_MAX       (5000 * CLIENT_MS_NS)
#define SESSION_CONNECT_NS        (3000 * CLIENT_MS_NS)  /* timeout for TCP to connect */
#define SESSION_HELLO_NS          (10000 * CLIENT_MS_NS) /* timeout for TLS, and again for HELLO */
#define SESSION_BACKOFF_MIN       (50 * CLIENT_MS_NS)
#define SESSION_BACKOFF_MAX       (2000 * CLIENT_MS_NS)
/* For the first attempts, the backoff is at most the option unavailable_after divided by this. A
 * node therefore gets at least this many connection attempts before it is declared unreachable, if
 * each fails at once. */
#define SESSION_TRIES 8u
/* After a node refuses our epoch, reads and writes pause before they try it again. The pause is
 * half of the time since its first refusal, within these limits. It starts short, because usually a
 * new map is about to reach all nodes. */
#define SESSION_BEHIND_MIN (2 * CLIENT_MS_NS)
#define SESSION_BEHIND_NS  (200 * CLIENT_MS_NS)
/* The pause before reads and writes retry a node that has a newer epoch. It is long because the
 * node will never serve our epoch again, and each refusal carries its whole map. */
#define SESSION_AHEAD_NS (10000 * CLIENT_MS_NS)

/* One request in flight. If `used` is set and `request` is NULL, the owner has dropped the request,
 * and the response will be ignored. */
struct inflight {
    struct request *request;
    uint64_t id;
    uint64_t sent_ns;
    uint32_t bytes;
    uint8_t type;
    bool used;
    bool answered; /* a frame of the response has arrived */
    bool is_key_op_frame;
};

struct session {
    struct queue link;         /* in client->sessions */
    struct endpoint *endpoint; /* NULL once the session is closed permanently */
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
    uint64_t durable_sequence;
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
    uint64_t setup_ns;         /* time from the start of the connection attempt to the HELLO */

    /* For reconnecting with newer certificates (trust.h). `crypto_serial` is the value of
     * client->crypto_serial at the latest connect. */
    uint8_t renewal; /* enum session_renewal */
    uint32_t crypto_serial;
    uint64_t renew_s; /* when to reconnect to get the node's next certificate; Unix time */

    /* Traffic. */
    struct queue pending;                   /* the requests that wait to be sent */
    struct queue large_writes;              /* WRITE_LARGE requests, streamed one at a time */
    struct queue waiting[REPLICA_OP_KINDS]; /* the replica ops that wait to be sent, by kind */
    uint32_t waiting_count[REPLICA_OP_KINDS];
    struct inflight inflights[SESSION_INFLIGHT_MAX];
    uint32_t inflight_count;
    uint32_t key_op_frame_count;
    uint32_t inflight_bytes;
    uint64_t request_serial;
    /* For hedging, which repeats a slow read on another replica (hedge.c). `unhedged` has the READ
     * and PROBE frames not yet repeated, in sending order. `latency` has the response times of each
     * kind. `hedge_wait_ns` is when to try again after the hedge budget ran out. */
    struct queue unhedged[REPLICA_OP_KINDS];
    struct queue unhedged_large; /* frames that get more time, for large values */
    struct latency latency[REPLICA_OP_KINDS];
    uint64_t hedge_wait_ns;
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

/* Pauses reads and writes to this node for up to SESSION_BEHIND_NS, after a temporary refusal. */
void session_pause_key_ops(struct session *session, struct kho_now now);
/* Reconnects at the next tick if the session was left idle because its node was overloaded. */
void session_wake(struct session *session, struct kho_now now);
/* Returns true if a request, or a read or write of a key, waits to be sent. */
bool session_has_work(const struct session *session);
/* Probes the node for its epoch, unless such a probe is outstanding. */
void session_query_epoch(struct client *client, struct session *session, struct kho_now now);
/* Requests the node's map, unless such a request is outstanding. receive.c takes the response. */
void session_fetch_map(struct client *client, struct session *session, struct kho_now now);
/* Closes the connection to a node that has sent a map without a valid signature, and forgets the
 * epoch that it has claimed. The node counts as unreachable, and is retried after the longest
 * backoff. */
void session_distrust(struct client *client, struct session *session, struct kho_now now);
/* Closes the connection, if there is one, because of `error`, and reconnects after the backoff.
 * Requests in flight end with KHO_EUNAVAILABLE, unless they can safely be sent again
 * (request_end_sent()). Replica ops are queued again. */
void session_break(struct client *client, struct session *session, int error, struct kho_now now);

/* --- For this directory and client.c ---------------------------------------------------------- */

struct session *session_create(struct client *client, struct endpoint *endpoint, uint32_t shard,
                               struct kho_now now);
/* Closes the connection permanently, and detaches the session from its endpoint. Its requests end
 * with KHO_EUNAVAILABLE. No read or write of a key may be queued on it. session_free_retired()
 * frees it when its I/O has ended. */
void session_retire(struct client *client, struct session *session, struct kho_now now);
/* Frees the sessions passed to session_retire() whose I/O has ended. It must not be called while
 * iterating over client->sessions. */
void session_free_retired(struct client *client);
/* Frees the session at once, without running callbacks. It is for client_destroy(), when the driver
 * no longer uses its ops. */
void session_destroy(struct client *client, struct session *session);
void session_completed(struct client *client, struct session *session, struct client_op *op,
                       struct kho_now now);
/* Takes the peer's HELLO, of KHO_HELLO_NODE_SIZE bytes, and brings the session up or breaks it.
 * Returns true if it now serves a node of the map, whose epoch and clock it then knows. */
bool session_hello_received(struct client *client, struct session *session, const uint8_t *bytes,
                            struct kho_now now);
/* Disconnects from peers whose certificates the new map revokes, or whose names it has changed. */
void sessions_check_peers(struct client *client, struct kho_now now);
/* Disconnects from peers whose certificates have expired, and continues to renew connections. It
 * runs at the end of each event loop step, and sets client->trust_due_ns. */
void sessions_renew(struct client *client, struct kho_now now);
void session_tick(struct client *client, struct session *session, struct kho_now now);
uint64_t session_deadline(const struct client *client, const struct session *session);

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
