/* types.h: the state of put, del, append, get and stat calls in flight.
 *
 * A kv call has one key op per key, and a key op has one replica op per replica. A replica op is
 * idle, waits in its session's queue, or is part of a request frame in flight. key_op.c
 * moves a key op through its states, and lifetime.c does that for a call. */
#ifndef KHO_CLIENT_LIB_KV_STATE_TYPES_H
#define KHO_CLIENT_LIB_KV_STATE_TYPES_H

#include <internal/proto/attestation.h>

#include "client/lib/base/arena.h"
#include "client/lib/base/quorum.h"
#include "client/lib/rpc/routing.h"

#define KV_CALL_ARENA_MIN (4u << 10)
#define KV_CALL_ARENA_MAX (256u << 10)

struct kv_call;
struct proof;
struct request_frame;
struct run;
struct voucher_set;
struct vouching;
struct write_block;
struct large_write;

enum replica_op_stage : uint8_t {
    REPLICA_OP_IDLE,
    REPLICA_OP_WAITING, /* in session->waiting[kind], or in session->large_writes */
    REPLICA_OP_SENT,    /* in flight, in a request frame or as a large write */
    REPLICA_OP_DEFERRED /* in session->deferred or session->deferred_again */
};

/* What a replica has told a read or a ballot about the key. */
enum replica_report : uint8_t {
    REPORT_NONE,
    REPORT_VERSION, /* it has reported its version; in a ballot, with a promise */
    REPORT_UNKNOWN  /* it cannot tell what it has (R2), or can promise no ballot */
};

/* How a replica has responded to a proposal. */
enum replica_proposal : uint8_t { PROPOSAL_OPEN, PROPOSAL_ACKED, PROPOSAL_REFUSED };

/* The part of a key op that concerns one replica. */
struct replica_op {
    struct queue link;
    struct key_op *key_op;
    struct session *session;
    struct request_frame *frame; /* while SENT: the frame that carries the op, as entry `index` */
    struct large_write *large; /* while WAITING or SENT: the op's own request, for a large value */
    union {
        uint32_t index; /* while it is in a frame */
        uint32_t load;  /* while it waits, or is a large write: its part of a load */
    };
    enum replica_op_kind kind;
    enum replica_op_stage stage;
    bool attested; /* the request needs a frame with KHO_FRAME_ATTESTED */
    bool suspect;  /* the report is not a vote (R3) */
    enum replica_report report;
    enum wire_state state; /* the state of `version` */
    enum replica_proposal proposal;
    bool was_deferred : 1; /* the shard has deferred this proposal before */
    bool maybe_stored : 1; /* a finished request may have stored the proposal (doubt.c) */
    bool unconfirmed : 1;  /* the report is from an unconfirmed shard (R16.8) */
    bool vouched : 1;      /* the request needs a frame with KHO_FRAME_VOUCHED */
    int16_t error;       /* why the replica refused the latest request that was sent to it, or 0 */
    int16_t value_error; /* why it cannot supply the value, although it may still vote, or 0 */
    struct version version; /* what it has reported to a read */
};

/* The predicates below depend on the order of these states. */
enum key_op_state : uint8_t {
    KEY_OP_UNRESOLVED, /* the collection has not been found in a map yet */
    KEY_OP_QUEUED,     /* it waits for its key, the rewrite budget or a window */
    /* The key op is running. */
    KEY_OP_STARTING,           /* it decides whether an attempt begins with a ballot or a read */
    KEY_OP_AWAITING_CLOCKS,    /* it needs the replicas' time to draw a ballot */
    KEY_OP_PREPARING,          /* it collects promises */
    KEY_OP_READING_PARENT,     /* it has promises, and reads the origin of the record to replace */
    KEY_OP_BACKING_OFF,        /* it releases the promises of a ballot, and pauses */
    KEY_OP_PROPOSING,          /* it has sent a record, and collects acknowledgements */
    KEY_OP_READING,            /* it looks for a chosen version */
    KEY_OP_READING_TO_REWRITE, /* it has found none for too long, and fetches the highest record */
    KEY_OP_WITHDRAWN,          /* it has given up its replica ops, as for a new map */
    /* The key op has its result. */
    KEY_OP_RETAINED,          /* an applied write is still on its way to some replicas */
    KEY_OP_AWAITING_CATCH_UP, /* it will not reach them without a rewrite (catch_up.h) */
    KEY_OP_ENDED
};

/* Why a replica may have stored an earlier proposal of a write (doubt.c). */
enum write_doubt : uint8_t {
    DOUBT_NONE,
    DOUBT_SENT, /* this key op has sent the proposal */
    DOUBT_TOKEN /* an earlier call has sent it, and the caller presents that call's token */
};

struct key_op {
    /* Hash table links (key_queue.c). They are used only while this key op is first for its key. */
    struct key_op *bucket_next, **bucket_link;
    struct key_hash hash;
    struct queue link;    /* in the queue that it waits in while it is KEY_OP_QUEUED */
    struct queue waiters; /* the key ops for the same key that wait for this one to end */
    struct kv_call *call;
    uint32_t index;
    uint32_t partition;
    struct replica_op *replica_ops;
    /* The write block that holds this record with its current version, or NULL. */
    struct write_block *write_block;
    struct arena_chunk *own_values; /* what a stat has fetched with its `reserved_bytes` */
    /* The record that is being sent or was last read. It has no collection or lineage while the
     * call is unresolved. */
    struct record record;
    const uint8_t *raw;     /* the uncompressed value for a get, or its start for a look-up */
    struct run *run;        /* the run that a put is part of (run.h), or NULL */
    struct proof *proof;    /* a rewrite's attestations, in the call's memory; NULL until needed */
    uint32_t value_len_max; /* read: the limit from its item (items.h), or 0 */
    uint32_t ballot_epoch;  /* write: the epoch of its proposal (R8), or 0 if it has made none */
    uint32_t ballot_scope;  /* write: identifies its proposal's cluster and collection */
    uint32_t window_period; /* when it entered the write window, or 0 if it is not in it */
    enum key_op_state state;
    enum write_doubt doubt;
    uint8_t replica_count; /* replicas of either placement; 0 while it has no replica ops */
    struct placements placements;
    replica_mask_t acks;  /* the replicas that have the write */
    bool pooled_key : 1;  /* the key was generated before this call (append_keys.h) */
    bool fresh_key : 1;   /* the key was generated for this call, and has had no ballot yet */
    bool have_record : 1; /* read: the value or header of `record` has arrived */
    bool want_value : 1;  /* read: the value is needed, for a get or a rewrite */
    bool queried_all : 1; /* read: every replica has been queried, or is about to be */
    bool standalone : 1;  /* write: the record is not sent in a write block */
    bool attested : 1;    /* the record is read and written with attestations (proof.h) */
    bool vouched : 1;     /* the ballot's promises and its proposal have vouchers (vouching.h) */
    bool held : 1;        /* it is queued in client->held (congestion.h) */
    bool key_is_late : 1; /* its caller, or that of a write before it in the key queue, gave up */
    bool skipped : 1;     /* write: it has lost its turn, and waits in no queue for its end */
    bool paused : 1;      /* write: it is at the front of its key queue, and waits for a busy key */
    bool superseded : 1;  /* put: it is queued in `run`, and ends with the last put of that */
    uint8_t run_index;    /* its place in `run` while it is superseded */
    uint8_t run_distance; /* how far its version's counter is below that of its proposal */
    uint16_t run_puts_max; /* the limit on its key's next run (congestion.h), or 0 for none */
    int error; /* the status if the read or the ballot fails; 0 stands for KHO_EUNAVAILABLE */
    /* A hash of the set of replicas: the sum of their sessions' `id_hash`. Records with equal
     * hashes may share a write block. A collision is harmless, because a session that needs only
     * some records of a block sends them individually. */
    uint32_t replica_set;
    uint32_t reserved_bytes; /* a stat's part of the rewrite budget (rewrite_budget.h), or 0 */
    /* The next ballot must exceed this version. Its initial value is the version of the previous
     * write in the key queue. */
    struct version highest_version;
};

struct key_condition {
    enum kho_condition kind;
    struct version version;
    /* KHO_IF_VERSION_KEEP_AGE is a KHO_IF_NEWER with the next version, which also requires that the
     * record has this one. Otherwise this is zero. */
    struct version previous;
    uint64_t born_ms; /* if this is not 0, the put gets an aged version (aged_version.h) */
};

enum kv_call_state {
    KV_CALL_UNRESOLVED, /* its collection has not been found in a map yet */
    KV_CALL_RUNNING,
    KV_CALL_RETAINED, /* all results are known, but it is in client->retained for lagging replicas
                       */
    KV_CALL_SETTLED   /* nothing is left to write, and flushes have been notified */
};

struct kv_call {
    struct call call; /* must be the first member */
    struct queue retained_link;
    struct pooled_block proposers; /* one struct proposer per key op, once the call is running */
    /* Set for a call that the client makes for its own use (kv_call_start_internal()). */
    void (*internal_end)(struct client *client, struct kv_call *call, struct kho_now now);
    enum client_verb verb;
    uint64_t serial; /* order of submission, for flush */
    uint32_t count;
    uint32_t preparing_count; /* key ops for which key_op_is_preparing() is true */
    uint64_t catch_up_ns;     /* when a catch-up is due, or CLIENT_NEVER */
    uint32_t ended_count;
    uint32_t retained_count;      /* key ops that continue in the background */
    uint32_t replica_ops_per_key; /* replica ops allocated per key op */
    uint32_t batch_turn;          /* read: selects the replicas if the call is a small batch */
    enum kv_call_state state;
    bool delivered;       /* nobody needs the results any more */
    bool is_catch_up;     /* the call brings writes to replicas that refused them (catch_up.c) */
    bool is_erasure;      /* the call is a step of an erasure (erase_records.c) */
    bool follows_loss;    /* that erasure has ERASE_AFTER_LOSS */
    bool has_expiry;      /* some item has an expiry time */
    bool has_non_object;  /* some item does not fit into a collection of objects */
    bool has_backed_off;  /* a key op has backed off, so writes are not deferred (send.c) */
    int unresolved_error; /* why the current map does not let the call start */
    uint32_t collection;
    struct key_scheme key_scheme;
    uint8_t replicas;
    enum write_class write_class; /* once the call is resolved */
    bool in_ledger;               /* the collection is a ledger, where a put may be applied twice */
    bool in_objects;              /* it is a collection of objects */
    struct lock lock;             /* that of the collection */
    uint64_t bytes;               /* total size of keys and values */
    uint64_t run_bytes;           /* the memory of the runs that its puts own or have owned */
    char collection_name[KHO_NAME_MAX + 1];
    struct label label; /* an internal call has that of the call which it serves */
    struct key_op *key_ops;
    struct kho_result *results;
    struct key_condition *conditions; /* NULL if no item has a condition or a token */
    struct vouching *vouchings;       /* one per key op, or NULL until one needs vouchers */
    uint8_t *copy_at;                 /* the destination of the next item's key and value */
    struct replica_op *replica_ops;
    /* A larger array of replica ops, allocated if a later map needed more of them, or NULL. */
    struct replica_op *replica_ops_allocated;
    struct arena_chunk *arena; /* the values that a read call has received */
    struct detail **details;   /* a hash table of the results' details (error_detail.c), or NULL */
    const char *denial;        /* the result detail for KHO_EDENIED, or NULL until needed */
    size_t block_bytes;
    /* Unused bytes at the end of the call's allocation, for values that are read. */
    uint32_t free_bytes;
    uint8_t *free_at;
};

/* A replica's response to a PREPARE, or to a PROBE, for which `entry` has only `probe`. */
struct version_response {
    struct wire_prepare_response entry;
    bool suspect;
    uint64_t wall_ms; /* the replica's time */
};

/* A replica's response to a READ. */
struct record_response {
    int status; /* 0, or why the replica cannot supply the record */
    bool suspect;
    enum wire_state state; /* `record` is zeroed if this is WIRE_ABSENT */
    /* If the read needs the value, it is in the call's memory, and its hash has been checked. */
    struct record record;
    const uint8_t *raw;         /* as in struct key_op */
    const uint8_t *attestation; /* borrowed; NULL unless the READ was attested */
};

/* A request in flight that carries replica ops of one kind. */
struct request_frame {
    struct request request; /* must be the first member */
    struct session *session;
    uint8_t kind;
    bool attested;         /* the frame has KHO_FRAME_ATTESTED */
    bool had_large_value;  /* the response had a large value, so its latency is not recorded */
    struct queue unhedged; /* in one of the session's lists of that name, or in none */
    uint64_t send_serial;  /* serial number of the send that carries the frame */
    uint64_t sent_ns;
    uint32_t hedged; /* READ, PROBE: entries that were hedged or need no hedge */
    uint32_t count;
    uint64_t loads[TRAFFIC_KINDS]; /* what its entries add to the session's windows */
    uint32_t label_bytes;          /* the sum of its entries' label_size() */
    uint32_t voucher_bytes;        /* the size of the vouchers before its entries */
    struct voucher_set *vouchers;  /* those vouchers, while a vouched write is being packed */
    uint32_t responded; /* entries answered so far; only a READ's may come out of order */
    /* READ: the large value being received. It is discarded if `large_replica_op` is NULL. */
    bool large_in_progress;
    struct replica_op *large_replica_op;
    struct record_response large; /* its key was checked on arrival, so the key pointer is NULL */
    uint8_t large_lineage[KHO_LINEAGE_SIZE];
    uint8_t large_attestation[ATTESTATION_SIZE];
    uint8_t *large_bytes; /* the value, in the call's memory; NULL if the read does not need it */
    uint32_t large_received;
    struct replica_op *replica_ops[]; /* an entry is NULL once it is detached */
};

/* The write of a value that needs frames of its own. */
struct large_write {
    struct request request; /* must be the first member */
    struct replica_op *replica_op;
    uint8_t body[]; /* replica_op_preamble_encode()'s output, then the record's header */
};

_Static_assert(offsetof(struct request_frame, request) == 0 &&
                   offsetof(struct large_write, request) == 0,
               "session_destroy() frees both through their request");

/* Returns true if the frame has room for more entries, whose labels need `label_bytes`. `bytes` is
 * the size of the body with those entries, and `capacity` that of the body and all labels. */
static inline bool request_frame_fits(const struct request_frame *frame, uint32_t bytes,
                                      uint32_t label_bytes, uint32_t capacity)
{
    label_bytes += frame->label_bytes;
    return label_bytes <= UINT16_MAX && frame->voucher_bytes + bytes + label_bytes <= capacity;
}

static inline bool kv_call_is_write(const struct kv_call *call)
{
    return call->verb == CLIENT_PUT || call->verb == CLIENT_DEL || call->verb == CLIENT_APPEND;
}

/* Returns true if the call's purpose is to store records on all replicas. */
static inline bool kv_call_stores(const struct kv_call *call)
{
    return kv_call_is_write(call) || call->is_catch_up;
}

static inline struct write_window *key_op_write_window(struct client *client,
                                                       const struct key_op *key_op)
{
    return &client->write_windows[key_op->call->write_class];
}

/* Allocates `len` bytes that live as long as the call. Returns NULL if memory runs out. */
static inline uint8_t *kv_call_allocate_value(struct client *client, struct kv_call *call,
                                              size_t len)
{
    if (len <= call->free_bytes) {
        uint8_t *value = call->free_at;
        call->free_at += len;
        call->free_bytes -= (uint32_t)len;
        return value;
    }
    size_t chunk_bytes = call->arena == NULL ? KV_CALL_ARENA_MIN : call->arena->size * 2;
    return arena_allocate(client, &call->arena, len, kho_min(chunk_bytes, KV_CALL_ARENA_MAX));
}

/* Returns true if the key op is a stat that returns the summary of a head (object_access.h). */
static inline bool key_op_is_look_up(const struct key_op *key_op)
{
    return key_op->call->verb == CLIENT_STAT && key_op->value_len_max != 0;
}
/* Returns the key's id in `busy_keys`. */
static inline uint64_t key_op_busy_id(const struct key_op *key_op)
{
    return key_op->hash.high ^ key_op->call->collection;
}
static inline bool key_op_is_running(const struct key_op *key_op)
{
    return key_op->state >= KEY_OP_STARTING && key_op->state < KEY_OP_RETAINED;
}
/* Returns true if the key op is on its way to a proposal. */
static inline bool key_op_is_preparing(const struct key_op *key_op)
{
    if (key_op->state == KEY_OP_STARTING)
        return kv_call_is_write(key_op->call);
    return key_op->state >= KEY_OP_AWAITING_CLOCKS && key_op->state < KEY_OP_PROPOSING;
}
static inline bool key_op_is_reading(const struct key_op *key_op)
{
    return key_op->state == KEY_OP_READING || key_op->state == KEY_OP_READING_TO_REWRITE;
}
static inline bool key_op_has_result(const struct key_op *key_op)
{
    return key_op->state >= KEY_OP_RETAINED;
}
static inline bool key_op_is_retained(const struct key_op *key_op)
{
    return key_op->state == KEY_OP_RETAINED || key_op->state == KEY_OP_AWAITING_CATCH_UP;
}
/* Returns true if a replica may have stored an earlier attempt of the write. */
static inline bool key_op_in_doubt(const struct key_op *key_op)
{
    return key_op->doubt != DOUBT_NONE;
}

static inline struct key_condition key_op_condition(const struct key_op *key_op)
{
    const struct key_condition *conditions = key_op->call->conditions;
    return conditions != NULL ? conditions[key_op->index] : (struct key_condition){0};
}

/* Returns true if the write must learn whether it was applied before it goes on (doubt.c). */
static inline bool key_op_needs_verdict(const struct key_op *key_op)
{
    if (!key_op_in_doubt(key_op) || key_op->call->in_ledger)
        return false;
    return !key_op->call->is_erasure || key_op_condition(key_op).kind != KHO_ALWAYS;
}
/* Returns the condition that the key's present record must meet. */
static inline struct key_condition key_op_requirement(const struct key_op *key_op)
{
    struct key_condition condition = key_op_condition(key_op);

    /* A pooled key must be unused. The lowest version also excludes a key that was deleted. */
    if (key_op->pooled_key)
        return (struct key_condition){.kind = KHO_IF_ABSENT, .version = {.counter = 1}};

    if (version_is_zero(condition.previous))
        return condition;
    return (struct key_condition){.kind = KHO_IF_VERSION, .version = condition.previous};
}

/* Returns true if the key's present record decides whether the write is applied. */
static inline bool key_op_is_conditional(const struct key_op *key_op)
{
    return key_op_requirement(key_op).kind != KHO_ALWAYS || key_op->call->lock.period_s != 0;
}

/* Runs a statement with `r` pointing to each replica op of the key op. */
#define REPLICA_FOREACH(r, key_op)                                                                 \
    for (struct replica_op *r = (key_op)->replica_ops;                                             \
         r < (key_op)->replica_ops + (key_op)->replica_count; r++)

static inline replica_mask_t replica_op_bit(const struct replica_op *replica_op)
{
    return replica_bit((uint32_t)(replica_op - replica_op->key_op->replica_ops));
}

#endif
