/* conn.h: one client's connection, without knowing what its frames mean: bytes that wait to be
 * read, answers that wait to be sent, receiving on and off, and the way to its end.
 *
 * Answers are written in place: conn_frame() gives room for one more entry in the frame that is
 * open, or opens one; conn_frame_added() keeps it; conn_frame_end() seals the last frame of an
 * answer. A frame is sealed with KHO_FRAME_MORE when it is full, when another answer wants the
 * buffer, and at the end of a turn. All that was written in a turn leaves in one send, of which one
 * is under way at a time; meanwhile the next buffer gathers. The parts of a large value aren't
 * written: they are sent from the memory that they were read into.
 *
 * A connection ends in steps: CONN_DRAINING sends what is written; CONN_CLOSING waits until its
 * requests have ended, silently; then OP_CLOSE, and its slot is free again. */
#ifndef KHO_NODE_CONN_H
#define KHO_NODE_CONN_H

#include "node/rpc/buffers.h"

#include <proto/wire_codec.h>

enum {
    CONN_FRAMES_MAX = 256,     /* requests in flight */
    CONN_BYTES_MAX = 8 << 20,  /* bytes of those requests */
    CONN_UNSENT_MAX = 1 << 20, /* answers written and not sent, before reading pauses */
    CONN_HELD_MAX = 1 << 20    /* bytes that the driver still delivers after a stop */
};

enum conn_phase { CONN_FREE = 0, CONN_OPEN, CONN_DRAINING, CONN_CLOSING };

/* Why the connection isn't read for the time being. */
enum conn_wait {
    CONN_WAIT_NOTHING = 0,
    CONN_WAIT_ITSELF, /* too much in flight or unsent: until it falls to half */
    CONN_WAIT_ROOM,   /* the store takes no more for now */
    CONN_WAIT_SHARE,  /* the serving side's memory is used up */
    CONN_WAIT_LARGE,  /* no buffer for a large value is free */
    CONN_WAIT_POOL    /* no request struct is free */
};

/* What all connections of a shard share. */
struct conn_host {
    struct shard_world *world;
    struct store *store;
    struct share share;
    struct kho_now now;   /* of this step */
    struct queue dirty;   /* connections that may have something to send */
    struct queue gone;    /* closed ones: what they can't finish is to be ended */
    struct queue in_use;  /* of conn.use: all slots in use, least recently used first */
    uint32_t open;        /* slots in use */
    uint32_t admitted;    /* of those, the connections that were neither refused nor evicted */
    uint64_t served_ns;   /* when a service asked for records last (KHO_FRAME_QUIET) */
    uint64_t sweep_at_ns; /* when conn_sweep() is due; UINT64_MAX: no connection needs it */
};

struct request;
struct read_slot;

struct conn {
    struct conn_host *host;
    int32_t handle;
    uint8_t phase;   /* enum conn_phase */
    uint8_t ops;     /* under way */
    uint8_t waiting; /* enum conn_wait */
    bool receiving;  /* what the driver was told last */
    bool want_receiving;
    bool receive_busy;
    bool send_busy;
    bool close_pushed;
    bool admitted;       /* counted in host->admitted */
    bool notices;        /* the client accepts NOTICE frames */
    bool admin;          /* it came as an admin and has not put or got records since */
    bool starved;        /* its jobs wait for a read slot: `work` is in serve->starved */
    bool copy_waits;     /* what waits is a copy or admin's: it may use the reserve */
    struct queue use;    /* in host->in_use */
    struct queue dirty;  /* in host->dirty */
    struct queue gone;   /* in host->gone */
    struct queue paused; /* in serve->paused */
    struct queue work;   /* in serve->work or serve->starved */
    uint64_t wait_bytes; /* room that what waits needs */
    uint32_t wait_records;
    uint64_t opened_ns;
    uint64_t progress_ns;        /* when the peer last moved something that it was waited for */
    uint64_t received;           /* bytes */
    uint64_t value_bytes;        /* of the large values that are coming */
    uint64_t slow_ns, slow_from; /* since when others wait for its value's memory, and `received` */

    /* Bytes received and not consumed: a partial frame, or whole ones while reading pauses. */
    uint8_t *input;
    uint32_t input_from, input_len, input_size;

    /* Requests in flight. */
    uint32_t frames;
    uint64_t frame_bytes;

    /* Answers. `out` holds what is not being sent; its last buffer gathers. */
    struct queue out;
    struct reply_buffer *sending;
    uint64_t unsent;
    struct {
        const void *owner;
        struct reply_buffer *buffer; /* NULL: no frame is open */
        uint64_t request;
        uint32_t at;
        uint32_t len;
        uint16_t count;
        uint8_t type, flags;
    } frame;

    /* The serving side's: requests that need more than one step, values that come or go in parts.
     */
    struct queue jobs;       /* of struct request.link */
    struct queue assemblies; /* of struct request.link: WRITE_LARGE */
    struct queue large_wait; /* of struct read_slot.link */
    struct read_slot *large; /* whose value is being sent */
    uint32_t large_sent;
    uint64_t expected; /* bytes of answers whose reads are under way */

    struct op send_op, receive_op, close_op;
    uint8_t notice[KHO_FRAME_HEAD]; /* being sent if `send_busy` is set and `sending` is NULL */
};

void conn_host_init(struct conn_host *host, struct shard_world *world, struct store *store);

/* Takes the slot into use and answers its HELLO; a status other than 0 is sent, then it closes. */
void conn_open(struct conn *conn, struct conn_host *host, int32_t handle, uint32_t client_flags,
               const struct wire_hello_node *hello);
/* Sends what is written, then closes. */
void conn_drain(struct conn *conn);
/* Drops what is written and closes. */
void conn_abort(struct conn *conn);
void conn_completed(struct conn *conn, struct op *op);
/* At the end of a turn: seals, sends, goes on with closing. */
void conn_flush(struct conn *conn);
/* Pushes OP_CLOSE if nothing holds the connection any more. */
void conn_settle(struct conn *conn);
void conn_fini(struct conn *conn);
/* A request of `bytes` is in flight, until it has ended. */
void conn_request_began(struct conn *conn, uint32_t bytes);
void conn_request_ended(struct conn *conn, uint32_t bytes);

void conn_want_receive(struct conn *conn, bool want);
/* Keeps bytes for later, behind those kept already. False: past the bound or no memory. */
bool conn_hold(struct conn *conn, const uint8_t *bytes, size_t len);
/* The bytes kept. */
static inline const uint8_t *conn_held(const struct conn *conn)
{
    return conn->input_len == 0 ? NULL : conn->input + conn->input_from;
}
void conn_held_consume(struct conn *conn, size_t len);

/* Room for one entry of `bytes` in an answer of `owner` (NULL: of nobody's, in a frame of its own).
 * A frame opened for it begins with `head_bytes` of zeros. NULL: the connection is closing and
 * nobody will read it. */
uint8_t *conn_frame(struct conn *conn, const void *owner, uint8_t type, uint64_t request,
                    uint32_t head_bytes, uint32_t bytes);
void conn_frame_added(struct conn *conn, uint32_t bytes, uint32_t entries);
/* A frame of its own whose body is sent from where it lies, in memory of the store that is kept for
 * it (store_read_keep) and given back when it has been sent. */
void conn_frame_apart(struct conn *conn, uint8_t type, uint64_t request, uint8_t flags,
                      const uint8_t *body, uint32_t len, void *kept);
/* Flags for the frames of this answer from the open one on. */
void conn_frame_flags(struct conn *conn, uint8_t flags);
/* The first byte of the open frame's body, if it is `owner`'s, or NULL. */
uint8_t *conn_frame_body(struct conn *conn, const void *owner);
/* Seals the open frame as the last of its answer. */
void conn_frame_end(struct conn *conn, uint8_t flags, int32_t status);
/* Seals the open frame, if any, with KHO_FRAME_MORE. */
void conn_frame_close(struct conn *conn);

/* The peer has sent so much. */
void conn_received(struct conn *conn, size_t len);
/* A peer that owes something (the rest of a frame or of a value, or taking its answers) and has
 * moved nothing for so long is closed; sooner where others wait for the memory that it holds. */
static const uint64_t CONN_STALL_NS = 60ull * 1000 * 1000 * 1000;
static const uint64_t CONN_STALL_PRESSED_NS = 4ull * 1000 * 1000 * 1000;
/* What a peer must send in that time of the values whose memory others wait for: they may take a
 * minute. */
enum { CONN_PRESSED_PART = 16 };
/* The interval between sweeps, and so between heartbeats. A client waits at least four times as
 * long before it doubts a silent connection. */
static const uint64_t CONN_SWEEP_NS = 500ull * 1000 * 1000;
/* Something is owed from now on: the sweep is armed. */
void conn_owes(struct conn *conn);
/* Closes the connection if its peer has stalled, and sends a heartbeat if the peer waits for the
 * node. Returns true if the connection needs another sweep. `large_wanted`: some connection waits
 * for the memory of a large value. */
bool conn_sweep(struct conn *conn, bool large_wanted);
/* Returns true if the connection is open and has no request, response or partial frame. */
bool conn_idle(const struct conn *conn);
/* Closes an idle connection, and tells the client to stay away until it has work. */
void conn_evict(struct conn *conn);

#endif
