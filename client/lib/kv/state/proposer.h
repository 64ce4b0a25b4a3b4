/* proposer.h: what the parts in quorum/ remember about a key op (R8). */
#ifndef KHO_CLIENT_LIB_KV_STATE_PROPOSER_H
#define KHO_CLIENT_LIB_KV_STATE_PROPOSER_H

#include <internal/base/quantities.h>

#include "client/lib/kv/state/run.h"

/* How long a read waits for the replicas to agree: the longer of these two durations. */
#define PROPOSER_PATIENCE_NS          (20 * MS_NS)
#define PROPOSER_PATIENCE_ROUND_TRIPS UINT64_C(4)
/* The cap on a measured round trip, so that one stalled response does not inflate later waits. */
#define PROPOSER_ROUND_TRIP_MAX_NS (200 * MS_NS)
#define BALLOT_LOSSES_MAX          8u /* the count of a key op's lost ballots stops at this value */

/* This bit of a ballot's writer id marks a rewrite. It tells the next writer that the record's
 * origin may differ from its ballot, so that the origin must be read. */
#define BALLOT_WRITER_REWRITE 1u

enum ballot_kind : uint8_t {
    BALLOT_WRITE,  /* it proposes the caller's record */
    BALLOT_REWRITE /* it proposes the record that was read */
};

/* The worst that the current round of a ballot has met. */
enum ballot_contention : uint8_t {
    BALLOT_UNCONTENDED,
    BALLOT_CONTENDED, /* a replica has refused this ballot, but may accept a later one */
    BALLOT_OVERTAKEN  /* a replica has refused it because of a higher promise */
};

struct ballot {
    /* The current ballot (ballot.c). */
    struct version version;
    struct version bound;      /* a promise that reports a higher version is not counted */
    struct version highest;    /* the highest version that the promises report */
    struct version unpromised; /* the highest version that the refusals report */
    uint64_t drawn_ns;
    uint64_t refused_after_ns;      /* its age when a replica first refused its proposal, or 0 */
    replica_mask_t promised, votes; /* `votes` omits the promises of suspects (R3) */
    replica_mask_t disk_full, index_full; /* the replicas that have said so (fullness.h) */
    enum wire_state highest_state;        /* the state of `highest` */
    enum ballot_kind kind;
    enum ballot_contention contention;
    uint8_t position; /* the lowest that a replica has reported (wire.h), or 0 */

    /* What the earlier ballots mean for the next one (draw.c). */
    uint8_t losses;              /* the number of lost ballots, which determines the backoff */
    uint8_t position_max;        /* the highest `position` so far */
    uint64_t first_loss_ns;      /* when the first one was lost */
    uint64_t passed_counter;     /* the key's highest version that a refusal has reported */
    uint64_t passed_ns;          /* when that was first reported */
    uint32_t fastest_ns;         /* the shortest round trip of the lost ballots */
    uint16_t ahead_ms;           /* how far ahead of the nodes' time the ballot is drawn */
    replica_mask_t far_replicas; /* replicas whose promise is too high for an attested ballot */
    bool beyond_limit;           /* the ballot was too far ahead for a restricted client (R11.7) */
    bool insist;                 /* PREPARE asks replicas to accept a ballot over a day ahead */
    bool hears_all;              /* the promises of a quorum did not suffice for a proposal */
    bool must_attest;            /* a full replica has refused a rewrite without attestations */
    bool passes_over;    /* a rewrite knows of a higher version, which cannot be rewritten */
    uint8_t far_retries; /* how many proposals were too far ahead for a needed replica */
};

/* The search for a chosen version (chosen.c). */
struct chosen_search {
    struct version at_least; /* the lowest version that the read may return */
    uint64_t asked_ns;       /* when it last sent requests; 0 once their round trip is noted */
    uint64_t disagreed_ns;   /* when it first found no chosen version, or 0 */
    uint8_t repeats;         /* how many times it has repeated its requests */
};

/* The caller's write (write.c). */
struct key_writer {
    bool must_read; /* the condition seems to be false, so the next attempt begins with a read */
    bool has_base;  /* a read showed that the record at the ballot's `bound` meets the condition */
    bool proves_base;      /* the PREPAREs carry the attestation of that record (lock.h) */
    bool own_saved;        /* the caller's record is saved in `own` while the key op reads */
    struct version parent; /* the parent for the next proposal */
    /* The members from here on are rarely used, and are not initialised. */
    struct record own;
    uint8_t own_lineage[KHO_LINEAGE_SIZE];
};

struct proposer {
    uint8_t lineage[KHO_LINEAGE_SIZE]; /* the encoded origin and parent of the key op's record */
    uint64_t wake_ns;                  /* when key_op_on_timer() is due, or 0 */
    uint64_t started_ns;               /* when the key op last left a queue or met a new map */
    uint32_t round_trip_ns;            /* the response time of the latest PREPARE or read */
    bool awaits_peer;                  /* the latest result of unconfirmed_must_wait() */
    uint64_t awaited_since_ns;         /* when that wait began, or 0 if responses have ended it */
    struct ballot ballot;
    struct chosen_search search;
    struct key_writer writer; /* must be the last member */
};

static inline bool versions_equal(struct version a, struct version b)
{
    return version_compare(a, b) == 0;
}

static inline struct proposer *proposer_of(const struct key_op *key_op)
{
    return (struct proposer *)key_op->call->proposers.block + key_op->index;
}
static inline struct ballot *ballot_of(const struct key_op *key_op)
{
    return &proposer_of(key_op)->ballot;
}
static inline struct key_writer *writer_of(const struct key_op *key_op)
{
    return &proposer_of(key_op)->writer;
}

/* Returns how many puts the current ballot supersedes. A rewrite applies none. */
static inline uint32_t ballot_superseded(const struct key_op *key_op)
{
    return key_op->run != NULL && ballot_of(key_op)->kind == BALLOT_WRITE ? key_op->run->count : 0;
}

/* Makes the key op hold another record of its key. The value is borrowed. */
static inline void key_op_set_record(struct key_op *key_op, struct record record)
{
    record_encode_lineage(&record, proposer_of(key_op)->lineage);
    record.lineage = proposer_of(key_op)->lineage;
    record.collection = key_op->record.collection;
    record.key = key_op->record.key;
    record.key_len = key_op->record.key_len;
    key_op->record = record;
}

static inline void proposer_note_round_trip(struct proposer *proposer, uint64_t sent_ns,
                                            struct kho_now now)
{
    uint64_t took_ns = now.mono_ns - kho_min(sent_ns, now.mono_ns);
    proposer->round_trip_ns = (uint32_t)kho_min(took_ns, PROPOSER_ROUND_TRIP_MAX_NS);
}

static inline uint64_t proposer_patience_ns(const struct proposer *proposer)
{
    return kho_max(PROPOSER_PATIENCE_NS, PROPOSER_PATIENCE_ROUND_TRIPS * proposer->round_trip_ns);
}

#endif
