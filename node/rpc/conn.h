/* conn.h: one client connection: its buffered input, its unsent responses, flow control and
 * closing. This module does not interpret frames.
 *
 * Responses are written directly into send buffers. conn_frame_reserve() reserves space for an
 * entry, and opens a frame if necessary. The caller writes the entry and then calls
 * conn_frame_added(). conn_frame_end() seals the last frame of a response; to seal a frame is to
 * write its header and checksum. A frame is sealed early, with KHO_FRAME_MORE, if it is full, if
 * another response needs the buffer, or at the end of a step. The frames in one buffer leave in one
 * send. Only one send is in flight at a time, while the next buffer fills. Large values are sent
 * without copying, from the memory that they were read into.
 *
 * A connection closes in phases. In CONN_DRAINING it sends the remaining responses. In CONN_CLOSING
 * it waits for its requests to end, and discards their responses. After OP_CLOSE, its entry in the
 * connection table is free again. */
#ifndef KHO_NODE_RPC_CONN_H
#define KHO_NODE_RPC_CONN_H

#include "node/rpc/account_limits.h"
#include "node/rpc/buffers.h"

#include <internal/proto/wire_codec.h>

enum {
    CONN_REQUESTS_MAX = 256,   /* the limit on requests in flight */
    CONN_BYTES_MAX = 8 << 20,  /* the limit on the total size of those requests */
    CONN_UNSENT_MAX = 1 << 20, /* reading pauses at this many unsent response bytes */
    /* The limit on buffered input, which may still arrive after reading pauses. */
    CONN_INPUT_MAX = 1 << 20,
    CONN_RIGHTS_CACHED = 8 /* the collections for which a connection remembers its rights */
};

enum conn_phase : uint8_t { CONN_FREE = 0, CONN_OPEN, CONN_DRAINING, CONN_CLOSING };

/* The reason why reading from the connection is paused. A "large value" is one that does not fit
 * into a frame, and therefore travels in several DATA frames. */
enum conn_wait : uint8_t {
    CONN_WAIT_NOTHING = 0,
    CONN_WAIT_OWN_LIMIT,  /* too much is in flight or unsent; reading resumes at half the limit */
    CONN_WAIT_STORE,      /* the store has no capacity for more writes */
    CONN_WAIT_WRITES,     /* the disk has a long queue of writes (write_queue.h) */
    CONN_WAIT_BUDGET,     /* the buffer budget is exhausted */
    CONN_WAIT_LARGE,      /* there is no memory for another large value */
    CONN_WAIT_SIGNATURES, /* this step has reached its limit of signature operations */
    CONN_WAIT_POOL,       /* the pool of requests is exhausted */
    CONN_WAIT_AUDIT,      /* the audit log is slow, or its buffer is full (auditing.h) */
    CONN_WAIT_RATE        /* the client has exceeded its rate limit (account_limits.h) */
};

/* The state that all connections of a shard share. */
struct conn_shared {
    struct shard_env *env;
    struct store *store;
    struct buffer_budget budget;
    struct accounts accounts;
    uint64_t crowded_responses; /* a counter that STATUS reports */
    /* The work for services and for tools in the current second (overload.c). */
    uint64_t service_work, tool_work;
    bool resuming;       /* the current frame is being retried after a wait */
    struct kho_now now;  /* the time of the current step */
    struct queue dirty;  /* connections that may have something to send */
    struct queue closed; /* closed connections whose unfinished requests must be ended */
    struct queue lru;    /* all connections, least recently used first; linked by conn.lru_link */
    uint32_t open_count; /* the number of connections in `lru` */
    uint32_t admitted_count; /* of those, the connections that were neither refused nor evicted */
    uint64_t last_user_request_ns; /* the time of the last user put or get (for KHO_FRAME_QUIET) */

    /* The connections that the next sweep visits. They include all that are neither idle nor in
     * CONN_CLOSING, which the simulator checks after every step. */
    struct queue watched;
    uint64_t sweep_at_ns;    /* when the next sweep is due, or UINT64_MAX if none is needed */
    uint64_t first_expiry_s; /* no admitted client's certificate ends earlier; may be UINT64_MAX */
};

/* Caches the client's rights (KHO_RIGHT_*) on a few collections, for one epoch and one second. */
struct conn_rights {
    uint64_t epoch, time_s;
    uint32_t collections[CONN_RIGHTS_CACHED];
    uint8_t rights[CONN_RIGHTS_CACHED];
};

/* Caches the index of the connection's CLIENT entry, for one audit block and one map. */
struct conn_audit {
    uint64_t block, epoch;
    uint16_t client;
};

/* A kind of count that the connection need not log again yet (R13.1). */
struct conn_count {
    uint64_t until_ns;
    uint32_t collection;
    uint8_t type;
};
enum { CONN_COUNTS = 4 };

struct request;
struct read_slot;

/* What a connection has been promised, and how promptly it writes (gathering.h). */
struct conn_promises {
    uint64_t since_ns; /* when it got the first promise after its latest write */
    uint64_t delay_ns; /* the time from a promise to the latest write that had one */
    uint64_t sequence; /* the commit of its latest write */
    uint32_t count;    /* of the promises since `since_ns`, up to a limit */
    bool has_delay;    /* it has made such a write, and has released no promise since */
};

struct conn {
    struct conn_shared *shared;
    int32_t handle;
    enum conn_phase phase;
    uint8_t ops_in_flight;
    enum conn_wait wait_reason;
    bool receiving; /* whether the last OP_RECEIVE told the driver to read from the socket */
    bool want_receiving;
    bool receive_op_in_flight;
    bool send_in_flight;
    bool close_issued;
    bool admitted;        /* counted in shared->admitted_count */
    bool accepts_notices; /* the client accepts NOTICE frames */
    bool short_checksums; /* its responses get short checksums (wire.h) */
    bool is_tool;         /* the client is no service, but a command or a job (overload.h) */
    bool is_crowded;      /* its latest bytes have waited for many others (crowding.h) */
    bool admin; /* the client connected as an admin, and has sent no user put or get since */
    /* Its coroutines (coroutine.h) wait for a read slot or for memory, so `work_link` is in
     * server->starved. */
    bool starved;
    bool awaits_audit; /* a coroutine waits for the audit log, rather than for a slot or memory */
    bool awaits_disk;  /* likewise, for the earlier reads of its tenant (shedding_defers_read()) */
    /* The waiting frame is a repair or admin request, so it may use the capacity that
     * user requests must leave free. */
    bool wait_may_use_reserve;
    struct principal peer; /* its role is KHO_ROLE_NONE without TLS */
    uint64_t purpose;      /* the id of the purpose that the client stated in its HELLO */
    uint32_t release;      /* the version of the client's library; see release_number() */
    struct account *account;
    struct conn_rights rights;
    struct conn_count counts[CONN_COUNTS];
    struct conn_audit audit;
    bool map_served;       /* the first MAP request, which is exempt from rate limits, was served */
    struct queue lru_link; /* in shared->lru */
    struct queue watched_link;                       /* in shared->watched */
    struct queue dirty_link;                         /* in shared->dirty */
    struct queue closed_link;                        /* in shared->closed */
    struct queue paused_link;                        /* in server->paused */
    struct queue work_link;                          /* in server->runnable or server->starved */
    struct queue readable_link;                      /* in server->cpu_queue */
    uint64_t readable_since_ns, readable_since_turn; /* when it joined that queue */
    struct queue promised_link;                      /* in server->gathering */
    struct conn_promises promises;
    uint64_t wait_bytes; /* the memory or store capacity that the waiting frame needs */
    uint32_t wait_records;
    uint64_t shares[CONN_SHARES]; /* how much of each resource it has taken (fair_queue.h) */
    /* For shedding.c: the time that the rate limit needs for the waiting frame if it is of the
     * first round, and otherwise 0; and the frames that were shed since `shed_since_ns`. */
    uint64_t queued_ns, shed_since_ns;
    uint32_t shed_count;
    bool queued_put;          /* that frame is a PREPARE */
    uint64_t next_warning_ns; /* when conn_warn_of_queue() may send another heartbeat */
    uint64_t opened_ns;
    uint64_t received_ns; /* when bytes last arrived while no frame was waiting */
    /* When the client last sent or read bytes that the node was waiting for. */
    uint64_t last_progress_ns;
    uint64_t received_bytes;       /* the total bytes received */
    uint64_t incoming_value_bytes; /* the total size of the incoming large values */
    /* The start of the current measurement of how fast the client sends its large values: the time,
     * and the value of `received_bytes` at that time. rate_start_ns is 0 unless other connections
     * wait for large-value memory. */
    uint64_t rate_start_ns, rate_start_bytes;

    /* Bytes that were received but not consumed: a partial frame, or whole frames while reading is
     * paused. */
    uint8_t *input;
    uint32_t input_offset, input_len, input_size;

    /* The number of requests in flight, and their total size. */
    uint32_t requests_in_flight;
    uint64_t request_bytes;

    /* Responses. `send_queue` holds the buffers that wait to be sent, and new frames go into its
     * last one. `sending` is the buffer that is being sent, and `frame` is the frame that is being
     * written. */
    struct queue send_queue;
    struct response_buffer *sending;
    uint64_t unsent_bytes;
    struct {
        const void *owner;
        struct response_buffer *buffer; /* NULL if no frame is open */
        uint64_t request;
        uint32_t offset; /* where the frame starts in buffer->data */
        uint32_t len;
        uint16_t count;
        uint8_t type, flags;
    } frame;

    /* The state of requests that take several steps, and of values that span several frames. */
    struct queue coroutines;       /* coroutines, linked by request.link */
    struct queue incoming_values;  /* incomplete WRITE_LARGE requests, linked by request.link */
    struct queue large_send_queue; /* large values that wait to be sent, linked by read_slot.link */
    struct read_slot *large_slot;  /* the read whose large value is being sent */
    uint32_t large_sent_bytes;
    uint64_t expected_bytes; /* the response bytes that the reads in flight will produce */

    struct op send_op, receive_op, close_op;
    /* The buffer for a NOTICE frame. It is being sent if `send_in_flight` is set and `sending` is
     * NULL. */
    uint8_t notice[KHO_FRAME_HEADER];
};

void conn_shared_init(struct conn_shared *shared, struct shard_env *env, struct store *store);

/* Initialises the connection and responds to its HELLO. If hello->status is not 0, the connection
 * closes after the response. `account` is what accounts_get() has just returned for the peer. */
void conn_open(struct conn *conn, struct conn_shared *shared, int32_t handle, uint32_t client_flags,
               struct account *account, const struct wire_hello_node *hello);
/* Sends the remaining responses, then closes the connection. */
void conn_drain(struct conn *conn);
/* Discards the remaining responses and closes the connection. */
void conn_abort(struct conn *conn);
void conn_completed(struct conn *conn, struct op *op);
/* Seals the open frame, starts a send and continues any close. Call it at the end of a step. */
void conn_flush(struct conn *conn);
/* Issues OP_CLOSE if the connection is closing and has no requests left. */
void conn_close_if_done(struct conn *conn);
void conn_fini(struct conn *conn);
/* These add a request of `bytes` to the connection's in-flight totals, and remove it again. */
void conn_request_began(struct conn *conn, uint32_t bytes);
void conn_request_ended(struct conn *conn, uint32_t bytes);

/* Ends the wait of the connection's next frame, if any, and gives up its place in the queues. */
void conn_end_wait(struct conn *conn);
void conn_want_receive(struct conn *conn, bool want);
/* Appends bytes to the input buffer. Returns false if that exceeds CONN_INPUT_MAX or there is no
 * memory. */
bool conn_buffer_input(struct conn *conn, const uint8_t *bytes, size_t len);
/* Returns the buffered input, or NULL if there is none. */
static inline const uint8_t *conn_input(const struct conn *conn)
{
    return conn->input_len == 0 ? NULL : conn->input + conn->input_offset;
}
void conn_input_consume(struct conn *conn, size_t len);

/* Reserves `bytes` for one entry of a response, and returns where to write it. Returns NULL if the
 * connection is in CONN_CLOSING, or if there is no memory, which closes the connection. `type` and
 * `request` (the request's id) go into the frame header.
 *
 * `owner` identifies the response, and is normally its struct request. Consecutive entries with the
 * same owner share a frame. If `owner` is NULL, the entry gets its own frame. The body of a new
 * frame starts with `header_bytes` zeros, which the caller can fill in later through
 * conn_frame_body(). */
uint8_t *conn_frame_reserve(struct conn *conn, const void *owner, uint8_t type, uint64_t request,
                            uint32_t header_bytes, uint32_t bytes);
void conn_frame_added(struct conn *conn, uint32_t bytes, uint32_t entries);
/* Queues a frame whose body is sent without copying. `pin` keeps the body in the store's memory
 * (store_read_retain()), and is released after the send. */
void conn_frame_zero_copy(struct conn *conn, uint8_t type, uint64_t request, uint8_t flags,
                          const uint8_t *body, uint32_t len, void *pin);
/* Adds flags to the open frame and to the frames that continue it. */
void conn_frame_add_flags(struct conn *conn, uint8_t flags);
/* Returns the body of the open frame if it belongs to `owner`, else NULL. */
uint8_t *conn_frame_body(struct conn *conn, const void *owner);
/* Seals the open frame as the last one of its response. */
void conn_frame_end(struct conn *conn, uint8_t flags, int32_t status);
/* Seals the open frame, if any, with KHO_FRAME_MORE, which tells the client that more frames of the
 * same response follow. */
void conn_frame_seal_partial(struct conn *conn);

/* Records that `len` bytes have arrived from the client. */
void conn_received(struct conn *conn, size_t len);
/* A connection is closed if its client makes no progress for this long while the node waits for it
 * to complete a frame or a value, or to read its responses. The shorter timeout applies if other
 * connections wait for memory. */
static const uint64_t CONN_STALL_NS = 60ull * 1000 * 1000 * 1000;
static const uint64_t CONN_STALL_LOW_MEMORY_NS = 4ull * 1000 * 1000 * 1000;
/* While other connections wait for large-value memory, a client must send 1/16 of the total size of
 * its incomplete large values per CONN_STALL_LOW_MEMORY_NS. A value may therefore take about a
 * minute. */
enum { CONN_MIN_PROGRESS_DIVISOR = 16 };
/* The interval between sweeps. A sweep calls conn_sweep() for each watched connection, to find
 * stalled clients and to send heartbeats. A client waits at least four times as long before it
 * treats a silent connection as failed. */
static const uint64_t CONN_SWEEP_NS = 500ull * 1000 * 1000;
/* Has the sweeps visit the connection until it is idle again. Call it when the node or the client
 * starts to wait for the other. */
void conn_arm_sweep(struct conn *conn);
/* Lowers shared->first_expiry_s to the end of the connection's certificate, if it is served. */
void conn_note_expiry(const struct conn *conn);
/* Closes the connection if its client has stalled, and sends a heartbeat if the client waits for
 * the node. Returns true if the connection needs another sweep. `large_memory_awaited` is set if
 * some connection waits for memory to receive a large value. */
bool conn_sweep(struct conn *conn, bool large_memory_awaited);
/* Sends a marked heartbeat (crowding.h), unless the client has recently got one. */
void conn_warn_of_queue(struct conn *conn);
/* Returns true if the connection is open and has no request, response or partial frame. */
bool conn_idle(const struct conn *conn);
/* Closes a connection to make room for another. If it is idle and `notify` is set, the client is
 * told not to reconnect until it has a request. Otherwise its remaining responses are discarded. */
void conn_evict(struct conn *conn, bool notify);
static inline struct tenant *conn_tenant(const struct conn *conn)
{
    return &conn->account->tenants[conn->is_tool];
}
/* Returns a rough measure of work, by which the loads of different clients are compared. */
static inline uint64_t conn_work(uint64_t operations, uint64_t bytes)
{
    return operations + bytes / 1024;
}
/* Charges work to the connection's principal, and to its rate limit. */
static inline void conn_charge(struct conn *conn, uint64_t operations, uint64_t bytes)
{
    struct conn_shared *shared = conn->shared;
    account_charge(&shared->accounts, conn->account, operations, bytes, shared->now.mono_ns);

    uint64_t work = conn_work(operations, bytes);
    if (conn->is_tool) {
        shared->tool_work += work;
    } else {
        shared->service_work += work;
        conn->account->load.cpu_work += work;
    }
}
/* Returns true if the principal has exceeded its rate limit, so the connection must pause. */
static inline bool conn_throttled(const struct conn *conn)
{
    struct conn_shared *shared = conn->shared;
    struct account *account = conn->account;
    if (!account->limited || !account_throttled(&shared->accounts, account, shared->now.mono_ns))
        return false;

    if (!conn->is_tool)
        account->load.paused_until_ns = account->throttled_until_ns;
    return true;
}
/* Returns true if the connection's next frame must wait for the rate limit. A new frame does not
 * overtake those that wait already. */
static inline bool conn_must_await_limit(const struct conn *conn)
{
    return conn_throttled(conn) || (conn->account->waiters > 0 && !conn->shared->resuming);
}

#endif
