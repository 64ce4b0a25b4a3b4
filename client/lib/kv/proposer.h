/* proposer.h: the state of a key op in the protocol (R8), and how its four parts call each other.
 *
 *   cas.c      what the caller asked for: the condition, the verdict and the result
 *   ballot.c   one ballot: the promises, and then the proposal
 *   chosen.c   a read that ends with a chosen record, and rewrites one if it must
 *   catch_up.c a read that brings an applied write to a replica that has refused it
 *
 * A write runs ballots until one is chosen. It reads if it needs the record to decide its
 * condition, or a verdict on a proposal in doubt. A read runs a ballot only to rewrite. In each
 * case the key op holds the record that is being sent or was last read. */
#ifndef KHO_CLIENT_LIB_KV_PROPOSER_H
#define KHO_CLIENT_LIB_KV_PROPOSER_H

#include "client/lib/kv/cas.h"

struct reader_view;

/* How long a read waits for the replicas to agree: the longer of these two durations. */
#define CAS_PATIENCE_NS          (20 * CLIENT_MS_NS)
#define CAS_PATIENCE_ROUND_TRIPS UINT64_C(4)
/* The cap on a measured round trip, so that one stalled response does not inflate later waits. */
#define CAS_ROUND_TRIP_MAX_NS (200 * CLIENT_MS_NS)
#define BALLOT_LOSSES_MAX     8u /* the count of a key op's lost ballots stops at this value */

/* This bit of a ballot's writer id marks a rewrite. It tells the next writer that the record's
 * origin may differ from its ballot, so that the origin must be read. */
#define CAS_WRITER_REWRITE 1u

enum proposer_step {
    PROPOSER_IDLE,
    PROPOSER_READING,
    PROPOSER_AWAITING_CLOCKS, /* too few replicas have reported their time recently */
    PROPOSER_PREPARING,
    PROPOSER_READING_PARENT, /* reading the origin of a rewritten record that a promise reported */
    PROPOSER_PROPOSING,
    PROPOSER_BACKING_OFF /* pausing after a lost ballot, and releasing its promises */
};

struct proposer {
    uint8_t lineage[KHO_LINEAGE_SIZE]; /* the encoded origin and parent of the key op's record */
    uint64_t wake_ns;                  /* when the pause from cas_sleep() ends, or 0 */
    uint8_t step;                      /* enum proposer_step */

    /* The ballot. */
    uint8_t losses;         /* the number of lost ballots, which determines the backoff */
    uint8_t promised_state; /* enum wire_state of `promised_version` */
    bool rewriting : 1;     /* the ballot proposes the record that was read, not the caller's */
    bool contended : 1;     /* a replica has refused this ballot, but may accept a later one */
    bool overtaken : 1;     /* a replica has refused the ballot because of a higher promise */
    bool beyond_limit : 1;  /* the ballot was too far ahead for a restricted client (R11.7) */
    bool insist : 1;        /* PREPARE asks replicas to accept a ballot that is over a day ahead */
    /* The write. */
    bool must_read : 1; /* the next attempt begins with a read */
    bool has_base : 1;  /* a read showed that the record of version `bound` meets the condition */
    bool own_saved : 1; /* the caller's record is saved in `own` while the key op reads */
    /* The read. */
    bool overdue : 1; /* the replicas have disagreed for too long, so the read will rewrite */
    uint8_t asks;     /* how many times the read has repeated its requests */

    replica_mask_t far_replicas; /* replicas whose promise is too high for an attested ballot */

    uint16_t ahead_ms;      /* how far ahead of the nodes' time the ballot is drawn */
    uint32_t round_trip_ns; /* the response time of the latest PREPARE or read */
    uint64_t drawn_ns;
    uint64_t asked_ns; /* when the read last sent requests; 0 after `round_trip_ns` is set */
    struct version ballot;
    struct version bound;            /* a promise that reports a higher version is not counted */
    struct version promised_version; /* the highest version that the promises report */
    struct version at_least;         /* the lowest version that the read may return */
    uint64_t disagreed_ns;           /* when the read first found no chosen version, or 0 */

    /* The members from here on are rarely used, and are not initialised. */
    struct version base_origin;
    uint64_t first_loss_ns; /* when the first ballot was lost; valid if `losses` is not 0 */
    struct record own;
    uint8_t own_lineage[KHO_LINEAGE_SIZE];
};

static inline struct proposer *proposer_of(const struct key_op *key_op)
{
    return (struct proposer *)key_op->call->proposers.block + key_op->index;
}

static inline void proposer_note_round_trip(struct proposer *proposer, uint64_t sent_ns,
                                            struct kho_now now)
{
    uint64_t took_ns = now.mono_ns - kho_min(sent_ns, now.mono_ns);
    proposer->round_trip_ns = (uint32_t)kho_min(took_ns, CAS_ROUND_TRIP_MAX_NS);
}

static inline uint64_t proposer_patience_ns(const struct proposer *proposer)
{
    return kho_max(CAS_PATIENCE_NS, CAS_PATIENCE_ROUND_TRIPS * proposer->round_trip_ns);
}

/* --- cas.c ------------------------------------------------------------------------------------ */

static inline bool cas_reads_parent(const struct key_op *key_op)
{
    return key_op->phase == KEY_OP_QUERY && proposer_of(key_op)->step == PROPOSER_READING_PARENT;
}

/* Schedules the key op to continue after `pause_ns`, unless a wake-up is already scheduled. */
void cas_sleep(struct client *client, struct key_op *key_op, uint64_t pause_ns, struct kho_now now);
/* Begins the key op's next attempt. */
void cas_attempt(struct client *client, struct key_op *key_op, struct kho_now now);
/* Continues a write whose ballot has the promises that it needs. */
void cas_promised(struct client *client, struct key_op *key_op, struct kho_now now);
/* Handles a READ response in PROPOSER_READING_PARENT. `record` is NULL if none was returned. */
void cas_parent_response(struct client *client, struct key_op *key_op, const struct record *record,
                         struct kho_now now);
/* Continues a key op whose read has found a chosen record of version `at_least` or higher. */
void cas_read_done(struct client *client, struct key_op *key_op, struct kho_now now);
/* Ends a write as applied. The key op holds a chosen record, which is its own or a later one. */
void cas_applied(struct client *client, struct key_op *key_op, struct kho_now now);

/* --- ballot.c --------------------------------------------------------------------------------- */

/* Draws a ballot and asks for promises. The caller has set `bound` and `rewriting`. */
void ballot_begin(struct client *client, struct key_op *key_op, struct kho_now now);
/* Sends the key op's record under the ballot, which has its promises. */
void ballot_propose(struct client *client, struct key_op *key_op, struct kho_now now);
/* Releases the ballot's promises, if it has any, and calls cas_attempt() after a random pause. */
void ballot_back_off(struct client *client, struct key_op *key_op, struct kho_now now);
/* Re-examines the ballot's responses and acts on them, for example after a replica has failed. */
void ballot_advance(struct client *client, struct key_op *key_op, struct kho_now now);
/* Handles the response to a PREPARE, or to a PROBE, for which only `response->probe` is set. */
void ballot_query_response(struct client *client, struct replica_op *replica_op,
                           const struct wire_prepare_response *response, bool suspect,
                           uint64_t wall_ms, struct kho_now now);
/* Handles a replica's response to a proposal, even if the write has already ended as applied. */
void ballot_write_response(struct client *client, struct replica_op *replica_op, int status,
                           struct kho_now now);

/* --- chosen.c --------------------------------------------------------------------------------- */

/* Starts a read that ends in cas_read_done(). The caller has set `at_least`. */
void chosen_read(struct client *client, struct key_op *key_op, struct kho_now now);
/* Takes the next action of a read that has the votes of a quorum. */
void chosen_decide(struct client *client, struct key_op *key_op, struct reader_view *view,
                   struct kho_now now);
/* Continues a read whose pause is over. */
void chosen_wake(struct client *client, struct key_op *key_op, struct kho_now now);

/* --- catch_up.c ------------------------------------------------------------------------------- */

/* Schedules a catch-up at the call's `catch_up_ns` if an applied write needs one, and returns true
 * if it did. The write must have no request outstanding. */
bool catch_up_schedule(struct client *client, struct key_op *key_op, struct kho_now now);
/* Starts the catch-up for the writes of an ended call that wait for one. This may free the call. */
void catch_up_start(struct client *client, struct kv_call *call, struct kho_now now);
/* Returns true if the read of a catch-up has shown that a rewrite is needed. Otherwise the key op
 * waits for a response or has ended. */
bool catch_up_needs_rewrite(struct client *client, struct key_op *key_op, struct kho_now now);

#endif
