/* channel.h: the shared memory between one worker and its host relay.
 *
 * A *worker* is a completion queue with the option relay, and the *host relay* is the process that
 * runs its client. Each worker has a channel of its own, which no other worker maps. A channel has
 * a ring of bytes for each direction, which carries frames of any size, and a journal of tokens.
 * The reader of a ring zeroes what it has copied out, so no value stays in shared memory.
 *
 * Neither side ever waits for the other here. The relay keeps its own positions in private memory,
 * and checks the worker's, so nothing that a worker writes can lead it outside the mapping.
 *
 * One thread at a time may use a channel. */
#ifndef KHO_CLIENT_LIB_HOST_RELAY_CHANNEL_H
#define KHO_CLIENT_LIB_HOST_RELAY_CHANNEL_H

#include <stdalign.h>
#include <stdatomic.h>

#include <internal/api/client.h>
#include <internal/base/base.h>

enum {
    RING_SIZE = 256 << 10,
    /* A worker's inflight_bytes_max is at most this, so that its calls cannot fill the queues of
     * the client that it shares. */
    WORKER_BYTES_MAX = 4 << 20,
    /* The values that a worker's gets in flight may return. */
    GET_BYTES_MAX = 64 << 20,
    /* The values that one request may write or return. A larger batch comes in parts. */
    PART_BYTES_MAX = GET_BYTES_MAX / 2,
    /* Each of a worker's two lines has at most one batch of the largest size in flight. */
    JOURNAL_SLOTS = 2 * KHO_BATCH_MAX,
    WORKERS_MAX = 4096,
    WORKERS_PER_FUTEX = 32
};

/* A message in private memory. A ring carries `len`, followed by that many bytes. */
struct frame {
    struct queue link;
    uint64_t len;
    uint8_t bytes[];
};

struct ring {
    alignas(64) atomic_uint written; /* the bytes so far, modulo 2^32 */
    atomic_uint wants_room;          /* the writer has more, and must be woken after a read */
    alignas(64) atomic_uint read;
    alignas(64) uint8_t bytes[RING_SIZE];
};

/* What a worker must report for a write if the relay does not respond. */
struct journal_note {
    struct kho_token token;
    struct kho_version version;
    uint8_t key[16]; /* the key of an append */
};

/* The slot of one record that is being written. The notes alternate, so that the relay's death in
 * the middle of one leaves the previous one intact. */
struct journal_slot {
    _Atomic uint64_t state; /* 4 * the call's id + the valid note (1 or 2) or 0; 0 if unused */
    atomic_uint next;       /* the slot of the call's next record, or the next free one */
    struct journal_note notes[2];
};

struct channel_memory {
    /* Set while a thread of the worker waits on the board. Otherwise the relay wakes the worker
     * through their socket. */
    alignas(64) atomic_uint attended;
    /* The id of the latest erasure that the relay has begun. The highest bit forbids any other. */
    _Atomic uint64_t erasure_id;
    struct ring requests, responses;
    struct journal_slot journal[JOURNAL_SLOTS]; /* only the pages in use take memory */
};

/* The one page that all workers map, for reading only. It has no data. */
struct board {
    /* Not 0 while the relay may sleep, and different each time. A worker that has written must then
     * wake it through the bell, an eventfd. */
    alignas(64) atomic_uint sleep;
    /* Worker i waits on futex i / 32 with the bit i % 32, so one system call wakes 32 workers. */
    alignas(64) atomic_uint futexes[WORKERS_MAX / WORKERS_PER_FUTEX];
};

struct channel {
    struct channel_memory *memory; /* NULL if the channel is closed */
    struct kho_heap heap;
    struct ring *in, *out;
    uint32_t read, written;
    struct queue outbox;    /* the frames that are not completely in the ring */
    uint64_t sent;          /* the bytes of the first of them that are */
    struct frame *incoming; /* the frame that is partly received, or NULL */
    uint64_t received;
    uint32_t free_slot, slots_used; /* the worker's list of free slots, and its highest slot + 1 */
    bool must_wake;                 /* the peer has new bytes or new room; the caller clears this */
};

/* Creates zeroed shared memory whose size cannot change, and maps it. With `read_only`, nobody else
 * can write it. Returns its descriptor, or -errno. */
int shared_memory_create(size_t size, bool read_only, void **ret_memory);
/* Maps such memory. Forked children and core dumps do not get it. Returns NULL and sets errno after
 * a failure. */
void *shared_memory_map(int fd, size_t size, bool read_only);

/* Takes over the mapping `memory`, which must be unused. */
void channel_init(struct channel *channel, struct channel_memory *memory, bool is_relay,
                  const struct kho_heap *heap);
/* Unmaps the memory, and frees all frames. Repeating it is safe. */
void channel_fini(struct channel *channel);

/* Takes over a frame, and writes as much as fits into the ring. NULL writes only earlier frames. */
void channel_send(struct channel *channel, struct frame *frame);
/* Reads from the ring. Returns 1 and a frame that the caller frees, 0 if no frame is complete yet,
 * or -EPROTO or -ENOMEM, after which the channel must be closed. */
int channel_receive(struct channel *channel, struct frame **ret_frame);

/* --- The journal ------------------------------------------------------------------------------ */

/* For the worker: reserves a chain of `count` slots for the call `id`, and returns the first. */
uint32_t journal_reserve(struct channel *channel, uint64_t id, size_t count);
/* For the worker: frees the slot *slot, and advances *slot along its chain. The relay cannot
 * propose that record from now on. Returns its latest note, which is valid until the next
 * reservation, or NULL if the record has never been proposed. */
const struct journal_note *journal_revoke(struct channel *channel, uint32_t *slot);

/* For the worker: returns the id of the latest erasure that the relay has begun, or 0. If that is
 * below `limit`, the relay can begin none from now on. */
uint64_t journal_revoke_erasures(struct channel *channel, uint64_t limit);

/* For the relay: stores the `count` slots of the chain that begins at `first`. If the chain ends
 * early, the remaining ones get a number that journal_write() refuses. */
void journal_follow(const struct channel *channel, uint32_t first, size_t count,
                    uint32_t *ret_slots);
/* For the relay: notes a proposal of the call `id`. Returns false if the worker has revoked the
 * slot or the channel is closed. The proposal must then not be sent. */
bool journal_write(struct channel *channel, uint32_t slot, uint64_t id,
                   const struct kho_result *doubt);
/* For the relay: notes that it begins the erasure `id`. Returns false if it must not do so. */
bool journal_begin_erasure(struct channel *channel, uint64_t id);

/* --- The board -------------------------------------------------------------------------------- */

/* Wakes the threads that wait on `futex` with one of the `bits`. */
void board_wake(const atomic_uint *futex, uint32_t bits);
/* Waits for board_wake() or the monotonic time `until_ns`, unless `futex` differs from `seen`. It
 * may return early, and `futex` may have been unmapped. */
void board_wait(const atomic_uint *futex, uint32_t seen, uint32_t bits, uint64_t until_ns);

#endif
