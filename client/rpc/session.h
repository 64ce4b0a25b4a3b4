/* session.h: one connection to one (node, shard), and the requests that travel on it.
 *
 * A session connects, says HELLO, checks who answers (cluster, incarnation, a durable sequence that
 * doesn't go back: R2), and is *up*. When the connection breaks, is silent for unavailable_after
 * (but 2 s at least, 5 s at most) while something is asked, or brings bytes that break the layout,
 * it is closed and made anew after a backoff (50 ms to 2 s, with jitter); what was asked on it is
 * told. A busy node sends heartbeats, so it is never silent. reach.h says when a node counts as
 * unreachable. If the node evicts the session, the session is *parked*: it connects again only when
 * it has something to send.
 *
 * Two kinds of traffic share it, packed into sends at the end of a step:
 *   - requests: whole frames, made by list, compare, repair, admin, and the large values of items;
 *   - slots of items (item.h): waiting in queues by kind, many packed into one frame.
 */
#ifndef KHO_CLIENT_SESSION_H
#define KHO_CLIENT_SESSION_H

#include "client/base/context.h"
#include "client/rpc/latency.h"
#include "client/rpc/reachability.h"
#include "client/rpc/request.h"
#include "client/rpc/routing.h"

enum session_state {
    SESSION_BACKOFF = 1, /* waits for retry_ns */
    SESSION_CONNECTING,
    SESSION_HELLO, /* connected, HELLO sent, its answer awaited */
    SESSION_UP,
    SESSION_CLOSING /* the handle is being closed; then BACKOFF, or gone if retired */
};

#define SESSION_WAYS        128u /* requests under way */
#define SESSION_BATCHES_MAX 64u  /* of which are frames of items */
#define SESSION_BYTES_MAX   (8u << 20)
#define SESSION_SENDS_MAX   2u
#define SESSION_SILENCE_MIN (2000 * CLIENT_MS_NS)
#define SESSION_SILENCE_MAX (5000 * CLIENT_MS_NS)
#define SESSION_HELLO_NS    (3000 * CLIENT_MS_NS) /* for connect, and again for HELLO */
#define SESSION_BACKOFF_MIN (50 * CLIENT_MS_NS)
#define SESSION_BACKOFF_MAX (2000 * CLIENT_MS_NS)
#define SESSION_TRIES       8u /* before a node is given up, where nothing keeps them waiting */
/* A node of another epoch is tried again when it was so for half as long again, within these
 * bounds: a new map is on its way to all nodes, most often. */
#define SESSION_BEHIND_MIN (2 * CLIENT_MS_NS)
#define SESSION_BEHIND_NS  (200 * CLIENT_MS_NS)
/* One that is ahead won't serve our epoch again; it says so with its whole map. */
#define SESSION_AHEAD_NS (10000 * CLIENT_MS_NS)

/* One request under way. `request` NULL with `used`: its owner dropped it, the answer is awaited
 * and skipped. */
struct way {
    struct request *request;
    uint64_t id;
    uint64_t sent_ns;
    uint32_t bytes;
    uint8_t type;
    bool used;
    bool batch; /* a frame of items */
};

struct session {
    struct queue link;     /* client->sessions */
    struct remote *remote; /* NULL once retired */
    uint32_t shard;
    uint8_t state;
    bool foreign;  /* up, but not the map's node: only its newer map is asked for */
    bool given_up; /* session_unavailable() was true at the last look; items know */
    bool parked;   /* evicted or turned away while it had no work: it does not connect */
    int32_t conn;  /* handle, or -1 */
    int error;     /* why it isn't up, or why it broke last; 0: never did */
    uint32_t ops;  /* of ours that haven't ended */

    /* Who answered the last HELLO (`hello_known`), even one that was refused. What R2 remembers of
     * this incarnation: its highest durable sequence. */
    struct wire_hello_node hello;
    bool hello_known;
    bool hello_behind; /* it said an epoch below ours, and has answered nothing under ours yet */
    uint64_t durable;
    uint64_t epoch, map_hash; /* that it serves, as far as it was heard last; 0: none */
    /* Node time: wall_ms as heard at wall_heard_ns; 0: never. */
    uint64_t wall_ms;
    uint64_t wall_heard_ns;

    /* Reach. down_since: since when it is out of reach while not up, kept until the next good
     * HELLO. behind_since: since when the node refuses our epoch, as KHO_EBEHIND or because it is
     * ahead (epoch.h); 0: it doesn't. */
    uint64_t down_since_ns;
    bool failing;      /* it has been down for long enough to ask the seeds (reach.h) */
    bool unreachable;  /* a fresh connection attempt has failed (reach.h) */
    bool extended;     /* the current wait was restarted because this process had been paused */
    uint64_t heard_ns; /* when the last byte arrived, including heartbeats */
    uint64_t asked_ns; /* since when something is under way without a byte of a response */
    uint64_t moved_ns; /* the asked_ns of the silence in which waiting reads were moved */
    uint64_t behind_since_ns;
    uint64_t hold_until_ns; /* items wait: the node is behind or stopping; 0: they don't */
    uint64_t retry_ns;
    uint64_t backoff_ns;
    uint32_t tries;    /* to connect since it last answered a request, as far as that matters */
    uint64_t since_ns; /* of the state */

    /* Traffic. */
    struct queue pending;             /* of struct request */
    struct queue larges;              /* those of WRITE_LARGE, one streamed at a time */
    struct queue waiting[SLOT_KINDS]; /* of struct slot */
    uint32_t waiting_count[SLOT_KINDS];
    struct way ways[SESSION_WAYS];
    uint32_t way_count;
    uint32_t batch_count;
    uint32_t bytes_under_way;
    uint64_t request_serial;
    /* Batches of READ and PROBE that nobody has hedged yet, in order of sending; what their answers
     * took; and when to look again where the budget of hedges is used up (hedge.c). */
    struct queue unhedged[SLOT_KINDS];
    struct latency latency[SLOT_KINDS];
    uint64_t hedge_wait_ns;
    uint64_t slow_until_ns;       /* much slower than most: others are asked rather */
    uint64_t pending_deadline_ns; /* no later than the earliest of its requests, sent ones too */
    bool streaming;               /* DATA frames of ways[stream_way] are being sent */
    uint32_t stream_way;
    bool stream_last; /* in the next block, behind what waits */
    uint32_t stream_sent;
    uint32_t stream_len;
    uint32_t sends;
    uint64_t send_serial; /* of the last one */
    uint64_t asking_send; /* the one that asked where nothing was under way */
    struct send_block *flying[SESSION_SENDS_MAX]; /* the blocks of those sends */
    struct send_block *partial;                   /* a frame, or HELLO, that is only partly here */
    struct request map_request;
    bool refresh; /* client->refreshing counts its map_request */
    struct request behind_request;
    struct request report_request; /* a health report (skew.h) */
    uint8_t report_body[WIRE_HEALTH_REPORT];
    bool skew_reported; /* a report was sent on this connection */

    struct client_op connect_op;
    struct client_op close_op;
    struct client_op hello_op;
    char host[KHO_HOST_MAX + 1];
    uint8_t hello_bytes[KHO_HELLO_CLIENT_SIZE];
};

/* Items wait a while before the node is asked again. */
void session_hold(struct session *session, struct kho_now now);
/* Ends a session's parking, if any. It connects at the next tick. */
void session_wake(struct session *session, struct kho_now now);
/* Returns true if a request or a key op waits to be sent. */
bool session_has_work(const struct session *session);
/* Finds out which epoch the node serves by now, unless that is being done. */
void session_ask_epoch(struct client *client, struct session *session, struct kho_now now);
/* Asks the node for its map, unless that is being done. */
void session_fetch_map(struct client *client, struct session *session, struct kho_now now);
/* Breaks the connection (if any) for this cause and reconnects after the backoff. Requests that
 * were sent end with KHO_EUNAVAILABLE; slots of items wait again. */
void session_break(struct client *client, struct session *session, int error, struct kho_now now);

/* --- For client.c and route.c ----------------------------------------------------------------- */

struct session *session_create(struct client *client, struct remote *remote, uint32_t shard,
                               struct kho_now now);
/* Closes the connection and forgets its remote: session_sweep frees it when its ops have ended. Its
 * requests end with KHO_EUNAVAILABLE. No slot of an item is on it any more. */
void session_retire(struct client *client, struct session *session, struct kho_now now);
/* Frees the retired whose ops have ended. Not within a walk over client->sessions. */
void session_sweep(struct client *client);
/* At once, ops or not (client_destroy: the driver is done with them). Nothing is called back. */
void session_destroy(struct client *client, struct session *session);
void session_completed(struct client *client, struct session *session, struct client_op *op,
                       struct kho_now now);
void session_received(struct client *client, struct session *session, const uint8_t *bytes,
                      size_t len, struct kho_now now);
void session_tick(struct client *client, struct session *session, struct kho_now now);
uint64_t session_deadline(const struct client *client, const struct session *session);

#endif
