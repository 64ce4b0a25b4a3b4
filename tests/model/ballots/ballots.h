/* ballots.h: the state of the model of R8 and R9, and what its files share. ballots.c describes the
 * model. */
#ifndef KHO_TESTS_MODEL_BALLOTS_H
#define KHO_TESTS_MODEL_BALLOTS_H

#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES_MAX = 5, BALLOTS_MAX = 4 };

enum ballots_clause {
    PROMISE_REFUSES,
    BALLOT_ABOVE,
    PROMISE_WAITS,
    PROMISE_MARK,
    READ_CHOSEN,
    COPY_CHOSEN,
    VERDICT_ABOVE,
    VERDICT_PARENT,
    VERDICT_WATERMARK,
    WRITE_IN_EPOCH,
    PROMISES_IN_EPOCH,
    PROMISES_IN_BOTH,
    MOVE_FENCES,
    GROW_JOINT,
    NEW_OWN_MAJORITY,
    OLD_OWN_MAJORITY,
    OLD_OWN_OVERLAP,
    DAMAGED_NO_PROMISE,
    SUSPECT_PROMISE_NO_VOTE,
    SUSPECT_ALL_PROMISE,
    SUSPECT_READ_NO_VOTE,
    SUSPECT_NOT_LISTED,
    LOST_VALUE_REPORTED,
    OLDER_KEEPS_VERSION,
    DISCARD_UNKNOWN,
    DISCARD_NEW_MARKER,
    BACKFILL_APPLIED,
    BACKFILL_AGREED,
    BACKFILL_BEFORE_END,
    BACKFILL_LIVE,
    FEED_FENCES,
    FEED_WAITS,
    FEED_ABOVE_FENCE,
    FEED_READS,
    FEED_AT_LEAST,
    FEED_IN_BOTH,
    FEED_EXPIRES,
    FEED_DAMAGED_SILENT,
    FEED_SUSPECT_NO_VOTE,
    REPAIR_FENCES,
    NOW_FENCES,
    APPEND_FRESH,
    APPEND_PARENT,
    APPEND_FENCED,
    APPEND_UNDAMAGED,
    APPEND_NOT_JOINT,
    KEPT_AGE_RISES,
    KEPT_AGE_VERDICT,
    NEEDLESS_ALL_PROMISE
};

/* What a replica can lose. */
enum loss {
    LOSS_NONE,
    LOSS_RECORD, /* the record; the replica knows that, and responds "unknown" (R2) */
    LOSS_DISK,   /* the record and the promises; the replica is readmitted in a new epoch */
    LOSS_TAIL,   /* the record; the replica is only suspect (R3) */
    LOSS_VALUE   /* the value; the replica still knows the version */
};

struct ballots_bounds {
    uint8_t ballots;
    uint8_t loss;  /* enum loss; it strikes one replica, once */
    uint8_t moves; /* how many replicas a rebalance replaces */
    uint8_t from;  /* the old replica count, if a rebalance adds two replicas instead; else 0 */
    bool commits;  /* a write is in flight before it is durable, and replicas restart */
    bool deletes;  /* a write may be a delete, and one tombstone is purged */
    bool full;     /* an index is full, so the delete of an absent key stores no tombstone (R4) */
    bool append;   /* the first write is an append with an unprepared ballot */
    bool keep_age; /* a write may have KHO_IF_VERSION_KEEP_AGE */
    bool backfill; /* one replica's records are streamed to the others */
    bool feed;     /* a consumer runs any number of rounds */
    bool from_now; /* it starts with the cursor "now" */
};

enum health { INTACT, DAMAGED, SUSPECT, VALUE_DAMAGED };
enum response { NO_RESPONSE, VOTE, SUSPECT_RESPONSE };

/* A version is the number of a ballot, or 0 for none. A set of ballots or nodes is a bit mask. */
struct node {
    uint8_t version;
    uint8_t older;     /* an older version in its log, to which a loss may take it back */
    uint8_t in_flight; /* a version that is accepted but not yet durable */
    uint8_t promise;   /* it refuses the ballots below this one */
    uint8_t promised;  /* the ballots whose proposers have its promise */
    uint8_t voted;     /* those of them for which the promise is a vote */
    uint8_t reported;  /* the versions that it has held or acknowledged in this epoch */
    uint8_t health : 2;
    uint8_t value_lost : 1;
    uint8_t purged : 1;        /* `version` is a purged tombstone, so it reports no version */
    uint8_t feed_response : 2; /* enum response, in the current round */
    uint8_t listed : 1;        /* the repair pass has listed it */
    uint8_t complete : 1;      /* the repair pass has seen it with the highest version listed */
};

enum phase { UNUSED, PREPARING, SENT, EXPIRED };

/* A value is named after the ballot that first proposed it, and 0 is the initial absence. */
struct ballot {
    uint8_t phase;
    uint8_t highest;        /* the highest version that came with a promise */
    uint8_t highest_purged; /* a purged tombstone of a replica that promised; only for the checks */
    uint8_t value;          /* only for the checks */
    uint8_t predecessor;    /* the value that a new value replaces; only for the checks */
    uint8_t origin, parent, tombstone; /* as in the record; see lineage_of() */
};

/* Returns ballot `b` as an origin or a parent. These have a finer scale, which leaves room for the
 * origins of the writes that keep the age. */
static inline uint8_t lineage_of(uint32_t b)
{
    return (uint8_t)(b * BALLOTS_MAX);
}

struct consumer {
    uint8_t started, cursor;
    uint8_t delivered; /* the value that it has */
    uint8_t too_early; /* the ballots that began before it got the cursor "now" */
};

struct round {
    uint8_t active, fence;
    uint8_t required; /* the newest chosen value when the round began */
    uint8_t highest;  /* the highest version listed */
    uint8_t listed;   /* a quorum has responded */
};

/* The highest version and the highest promise of the replicas that a repair pass has listed. */
struct pass {
    uint8_t version, promise;
};

struct backfill {
    uint8_t version; /* the source's last version before the end of the stream; 0 until it begins */
    uint8_t agreed;  /* since then, its digest was equal to that of another replica */
};

enum rebalance { NOT_BEGUN, JOINT, FINISHED, CANCELLED };
enum violation {
    NO_VIOLATION,
    FORK,
    STALE_READ,
    FALSE_VERDICT,
    CHANGE_MISSED,
    FEED_WENT_BACK,
    DELETE_UNDONE,
    NO_QUORUM
};

struct state {
    struct node nodes[NODES_MAX];
    struct ballot ballots[BALLOTS_MAX + 1];
    struct consumer consumer;
    struct round round;
    struct pass pass;
    struct backfill backfill;
    uint8_t moves;                /* as in the bounds */
    uint8_t old_count, new_count; /* the sizes of the old and the new placement */
    /* The majority that each of them needs while the map is joint. */
    uint8_t old_majority, new_majority;
    uint8_t fixed_nodes;  /* how many of the first nodes have a role of their own */
    uint8_t rebalance;    /* enum rebalance */
    uint8_t watermark;    /* the purge watermark of the map */
    uint8_t loss_pending; /* the scenario's loss has yet to happen */
    uint8_t marker_new;   /* the damage marker was set in the current epoch */
    uint8_t chosen;       /* the versions that a client may know to be chosen */
    uint8_t newest;       /* the newest of their values */
    uint8_t unprepared;   /* the ballot of the append, or 0 until it is sent */
    uint8_t needless;     /* the highest ballot of a delete that has stored no tombstone, or 0 */
    uint8_t violation;
    uint8_t node_names[NODES_MAX];
};

static inline bool set_has(uint32_t set, uint32_t member)
{
    return (set >> member & 1) != 0;
}

static inline uint8_t set_of(uint32_t member)
{
    return (uint8_t)(1u << member);
}

/* --- Placements and quorums ------------------------------------------------------------------- */

static inline uint32_t node_count(const struct state *s)
{
    return (uint32_t)s->moves + s->new_count;
}

static inline uint32_t old_placement(const struct state *s)
{
    return (1u << s->old_count) - 1;
}

static inline uint32_t new_placement(const struct state *s)
{
    return ((1u << s->new_count) - 1) << s->moves;
}

/* The two placements are equal unless the map is joint. */
static inline uint32_t previous_placement(const struct state *s)
{
    return s->rebalance == FINISHED ? new_placement(s) : old_placement(s);
}

static inline uint32_t current_placement(const struct state *s)
{
    return s->rebalance == JOINT ? new_placement(s) : previous_placement(s);
}

static inline bool is_replica(const struct state *s, uint32_t i)
{
    return set_has(previous_placement(s) | current_placement(s), i);
}

static inline uint32_t set_count(uint32_t set)
{
    return (uint32_t)__builtin_popcount(set);
}

static inline bool is_majority(const struct state *s, uint32_t placement, uint32_t nodes)
{
    uint32_t majority = set_count(placement) / 2 + 1;
    if (s->rebalance == JOINT)
        majority = placement == old_placement(s) ? s->old_majority : s->new_majority;
    return set_count(nodes & placement) >= majority;
}

/* A quorum is a majority of votes, or a response from every replica (R3). */
static inline bool is_quorum(const struct state *s, uint32_t placement, uint32_t votes,
                             uint32_t responded)
{
    return is_majority(s, placement, votes) || (responded & placement) == placement;
}

static inline uint8_t visible_version(const struct node *node)
{
    return node->purged ? 0 : node->version;
}

/* --- ballots_check.c -------------------------------------------------------------------------- */

/* Returns true if `value` is `ancestor` or one of its direct or indirect successors. */
bool value_descends(const struct state *s, uint32_t value, uint32_t ancestor);
/* Returns the nodes that have held or acknowledged the version in this epoch. */
uint32_t version_holders(const struct state *s, uint32_t version);
/* Notes that clients may treat the version as chosen from now on. */
void version_choose(struct state *s, uint32_t version);
/* Notes what the replicas could now report, and which versions that shows to be chosen. */
void reports_update(struct search *search, struct state *s);
/* Reports a step to a violation if a get or a verdict can be wrong in this state. */
void check_steps(struct search *search, const struct state *s);

/* Like search_step(). Every step that can change a replica's version is reported with this. */
#define STEP(search, next, ...)                                                                    \
    (reports_update(search, next), search_step(search, next, __VA_ARGS__))

/* --- ballots_write.c -------------------------------------------------------------------------- */

void write_steps(struct search *search, const struct state *s);

/* --- ballots_repair.c ------------------------------------------------------------------------- */

void repair_steps(struct search *search, const struct state *s);
/* Notes which replicas the repair pass could now find complete. */
void pass_update(struct state *s);

/* --- ballots_feed.c --------------------------------------------------------------------------- */

void feed_steps(struct search *search, const struct state *s);
/* Forgets the current round. */
void round_reset(struct state *s);

#endif
