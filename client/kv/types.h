/* types.h: the records of put, del, append, get and stat on their way.
 *
 * A call holds items; an item holds one *slot* a replica; a slot waits in its session's queue, or
 * is in a *batch* (one frame under way), or is idle. An answer comes back to the slot, which tells
 * its item, which moves on:
 *
 *   write   LINED -> STAMP -> WRITE -> ENDED (and on in the background until all R have it)
 *   read    READ -> ENDED
 *
 * Everything of a call lies in one block: struct records, items, results, slots, names, keys and
 * values; only values read come in chunks of their own. The block lives until the done was
 * delivered and no slot of it is on its way. */
#ifndef KHO_CLIENT_KV_TYPES_H
#define KHO_CLIENT_KV_TYPES_H

#include "client/base/context.h"
#include "client/base/quorum.h"
#include "client/rpc/session.h"

struct records;
struct batch;
struct bundle;
struct large;

enum slot_ask {
    SLOT_IDLE,
    SLOT_WAITING, /* in session->waiting[kind], or as a large in session->larges */
    SLOT_SENT     /* batch, or large, is under way */
};

/* One replica of one item. */
struct slot {
    struct queue link;
    struct item *item;
    struct session *session;
    struct batch *batch; /* SENT in that frame, at `index` */
    struct large *large; /* WAITING or SENT by itself */
    uint32_t index;
    uint8_t kind; /* enum slot_kind of what is asked */
    uint8_t ask;  /* enum slot_ask */
    /* What the replica told of the key. */
    uint8_t state;     /* enum wire_state */
    bool replied : 1;  /* counts as a reply: version and drops are known */
    bool suspect : 1;  /* but is no vote (R3) */
    bool unknown : 1;  /* it can't say (R2) */
    bool no_value : 1; /* its value can't be had */
    /* What became of the write. */
    bool acked : 1;
    bool refused : 1;
    bool stale : 1; /* refused as KHO_ESTALE */
    bool maybe : 1; /* it was sent and not definitely refused: the replica may have it */
    bool twice : 1; /* it was sent more than once */
    /* A read: whose drop numbers were known when it was asked last, and when it was asked for what
     * it told: those may get a copy of that (R7). */
    columns_t asked_after, told_after;
    struct version version;
    uint64_t drops;
};

enum item_phase {
    ITEM_EARLY, /* no map yet */
    ITEM_LINED, /* behind another write of its key, or ready to start */
    ITEM_STAMP,
    ITEM_WRITE,
    ITEM_READ,
    ITEM_ENDED
};

struct item {
    struct queue link;    /* behind another in its line, or in client->ready */
    struct queue waiters; /* of the head of a line: those behind it */
    struct item *bucket_next;
    struct records *call;
    uint32_t index;
    uint32_t partition;
    struct slot *slots;
    struct bundle *bundle; /* that its record is compressed in, for the present version */
    const uint8_t *key;
    /* The value bytes of the record to be written, or in hand, compressed where `codec` says so. */
    const uint8_t *value;
    const uint8_t *raw; /* get: of the record in hand, what the caller is given */
    uint32_t value_len; /* raw */
    uint32_t stored_len;
    uint16_t key_len;
    uint8_t codec;
    uint8_t phase;
    uint8_t columns; /* slots: the replicas of either layout */
    struct layouts layouts;
    columns_t votes, told; /* STAMP: unsuspected answers; all answers */
    columns_t acks;
    bool head : 1; /* of its line */
    bool tombstone : 1;
    bool stamped : 1;     /* version is set */
    bool token : 1;       /* came with a token: its version may be there from before */
    bool unprobed : 1;    /* append: stamped from node times */
    bool sent_before : 1; /* sent under an older epoch, or the token's attempt */
    bool have_record : 1; /* read: value (or head) of `version` is in hand */
    bool want_value : 1;  /* read: get, or stat that must write back */
    bool confirming : 1;  /* read: the source is asked whether it still has `version` */
    bool asked_all : 1;   /* read: every replica was asked, or is about to be */
    bool held : 1;        /* ended, and slots are still on their way */
    bool single : 1;      /* write: its record goes by itself, not in a bundle */
    uint8_t source;       /* read: the slot that is asked to confirm */
    int refusal;          /* the gravest so far */
    struct key_hash hash;
    struct kho_id content;
    struct version version;
    struct version highest; /* STAMP: told; before: the line's last */
    uint64_t floor;
    uint64_t lowest_wall_ms;
};

/* A chunk of values that were read. */
struct value_chunk {
    struct value_chunk *next;
    size_t used, size;
    uint8_t bytes[];
};

struct records {
    struct call call; /* first */
    struct queue held_link;
    enum client_verb verb;
    uint64_t serial; /* order of submission, for flush */
    uint32_t count;
    uint32_t ended;
    uint32_t held;  /* items in the background */
    uint32_t width; /* slots an item at most */
    bool delivered;
    bool all_ended;
    bool resolved; /* collection found, items hashed */
    bool settled;  /* nothing more to write: counted by flush */
    bool holding;  /* in client->held */
    uint32_t collection;
    uint16_t separator;
    uint8_t replicas, write_quorum, read_quorum;
    uint64_t bytes; /* keys and values */
    char name[KHO_NAME_MAX + 1];
    struct item *items;
    struct kho_result *results;
    struct slot *slots;
    struct slot *slots_own; /* allocated apart, when a map was wider than the block foresaw */
    struct value_chunk *chunks;
    size_t block_bytes;
    uint32_t room; /* bytes of the block behind what it holds, for values that are read */
    uint8_t *room_at;
};

/* One frame of items under way. */
struct batch {
    struct request request; /* first */
    struct session *session;
    uint8_t kind;
    bool slow_by_size;     /* a large value came with it: says nothing of the node */
    struct queue unhedged; /* in session->unhedged[kind], or alone */
    uint64_t send_serial;  /* the send that it is in */
    uint64_t sent_ns;
    uint32_t hedged; /* READ, PROBE: so many entries were asked elsewhere, too, or needn't be */
    uint32_t count;
    uint32_t answered; /* PROBE, WRITE: entries, in order */
    /* READ: a large value that is coming in; nobody wants it where large_slot is NULL. */
    bool large_open;
    bool large_suspect;
    int large_status; /* not 0: it can't be used, and why */
    struct slot *large_slot;
    struct wire_read_answer large_answer;
    struct record large;  /* key points nowhere: it was compared */
    uint8_t *large_bytes; /* in the call's chunks */
    uint32_t large_got;
    struct slot *slots[]; /* NULL: detached */
};

/* A value that needs frames of its own. */
struct large {
    struct request request; /* first */
    struct slot *slot;
    uint8_t body[WIRE_DROPS + KHO_RECORD_HEAD + KHO_KEY_MAX];
};

_Static_assert(offsetof(struct batch, request) == 0 && offsetof(struct large, request) == 0,
               "session_destroy() frees both through their request");

static inline bool records_write(const struct records *call)
{
    return call->verb == CLIENT_PUT || call->verb == CLIENT_DEL || call->verb == CLIENT_APPEND;
}
static inline struct slot *item_slot_begin(const struct item *item)
{
    return item->slots;
}
static inline struct slot *item_slot_end(const struct item *item)
{
    return item->slots + item->columns;
}
static inline columns_t slot_bit(const struct slot *slot)
{
    return column_bit((uint32_t)(slot - slot->item->slots));
}

#endif
