/* watermarks.h: the state, clauses and bounds of the model that watermarks.c describes. */
#ifndef KHO_TESTS_MODEL_WATERMARKS_H
#define KHO_TESTS_MODEL_WATERMARKS_H

#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES = 3, MAJORITY = 2, COUNTER_MAX = 5, OTHER_KEY_WATERMARK = 3 };
enum { PUT, DELETE, REWRITE, OPS };

enum watermarks_clause {
    FIRST_HAND_WATERMARK,
    DELETE_WATERMARK,
    COPY_EPOCH,
    PURGE_GENERATION,
    COPY_GUARDS,
    ABOVE_WATERMARK,
    ALL_HAVE,
    OLDER_GONE,
    OLDER_GONE_EVERYWHERE,
    CHECKED_BEFORE,
    CHECKED_AGAIN,
    CURRENT_EPOCH,
    JOINER_WATERMARK,
    FORMER_DISCARDS,
    RETRY_ALL_REFUSED,
    RETRY_SENT_ONCE,
    PROMISE_REFUSES
};

struct watermarks_bounds {
    bool preloaded;        /* all replicas start with X */
    bool copier;           /* a copier copies X */
    bool rewrite;          /* a get, a catch-up or a repair rewrites the record */
    bool outlives_epoch;   /* the writers are faulty */
    bool arbitrary_clocks; /* clocks are arbitrary, so a counter may be higher than necessary */
    bool late_put;    /* the watermark rose after the put chose its version (see init_late_put()) */
    bool retry_stale; /* a stale write may get a new version */
    bool resend;      /* all messages of the put may be resent */
    uint8_t other_key_purges; /* the number of replicas that purge another key's tombstone */
    uint8_t damages;
    /* How often a replica is replaced; the second time, the former replica returns. */
    uint8_t joins;
};

enum { NOT_SENT, PROMISED, WAITING_TO_SEND, IN_TRANSIT, ACKED, REFUSED };
enum { IDLE, PREPARING, WRITING, DONE };

struct node {
    uint8_t current;        /* the version in the index, or 0 */
    uint8_t older;          /* an older version that remains in a segment, or 0 */
    uint8_t purged_counter; /* each restart purges tombstones up to this counter */
    uint8_t damaged;
    uint8_t joined;    /* it is a replacement, not the original replica */
    uint8_t checked;   /* the first check found the tombstone and nothing older */
    uint8_t rechecked; /* the second check, after the watermark rose, found the same */
    uint8_t purged_other_key;
    uint8_t listed;
    uint8_t promise; /* it refuses the counters below this one */
    uint8_t write_state[OPS];
    uint8_t copied;             /* the copier is done with this node */
    uint8_t generation_changed; /* its purge generation has changed since the copier got it */
};

struct op {
    uint8_t phase, version;
    uint8_t was_resent;      /* the write was sent more than once */
    uint8_t got_new_version; /* the write got a new version */
};

struct state {
    struct node nodes[NODES];
    struct op ops[OPS];
    uint8_t watermark;            /* the purge watermark in the map */
    uint8_t watermark_raised;     /* the watermark has risen since the first check */
    uint8_t raised_for_other_key; /* the watermark rose for another key's tombstone */
    uint8_t copier_version;       /* the version that the copier read, or 0 */
    uint8_t listed_version, listed_promise;
    uint8_t rewritten;        /* the highest version that came with a promise to the rewrite */
    uint8_t chosen;           /* a bit per counter that a majority has stored */
    uint8_t epoch_raised;     /* the epoch has risen since the damage */
    uint8_t newest_version;   /* the newest version that was acknowledged or read */
    uint8_t purged_tombstone; /* the highest tombstone that was purged */
    uint8_t x_was_visible;    /* X was acknowledged or read before it was deleted */
    uint8_t read_history;     /* what gets have returned so far: NOTHING_SEEN, X_SEEN or X_GONE */
    uint8_t damages, joins, violation;
    uint8_t former[2]; /* `current` and `older` of the replica that was replaced */
    uint8_t node_names[NODES];
};

enum { NO_VIOLATION, DELETED_IS_BACK, LOST, APPLIED_TWICE, REWRITE_UNDOES };
enum { NOTHING_SEEN, X_SEEN, X_GONE };

static inline uint8_t counter_of(uint8_t version)
{
    return version / 2;
}
static inline bool is_tombstone(uint8_t version)
{
    return version % 2 == DELETE;
}
static inline bool is_value(uint8_t version)
{
    return version != 0 && !is_tombstone(version);
}

static inline bool is_chosen(const struct state *s, uint8_t version)
{
    return (s->chosen >> counter_of(version) & 1) != 0;
}

/* Formats a version. The result is in one of four rotating static buffers. */
static inline const char *version_text(uint8_t version)
{
    static char texts[4][24];
    static uint32_t next;
    char *text = texts[next++ % 4];
    if (version == 0)
        return "nothing";
    snprintf(text, sizeof texts[0], "%s@%d", is_tombstone(version) ? "tombstone" : "X",
             counter_of(version));
    return text;
}

static inline void node_store(struct node *node, uint8_t version)
{
    if (version <= node->current)
        return;
    if (node->current != 0)
        node->older = node->current;
    node->current = version;
}

/* Discards the results of the purge's two checks of each node (see check_steps()), so the purge
 * starts over. */
static inline void checks_reset(struct state *s)
{
    s->watermark_raised = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].checked = s->nodes[i].rechecked = 0;
}

/* These explore the steps of a write, and those of a get to which nodes i and k respond. */
void watermarks_op_steps(struct search *search, const struct state *s, uint32_t op);
void watermarks_get_steps(struct search *search, const struct state *s, uint32_t i, uint32_t k);
/* Ends the ballots of an epoch. Only a faulty writer keeps one that it has proposed. */
void watermarks_end_epoch(struct search *search, struct state *s);
/* Records a violation if a get could return an outdated result, or a rewrite has undone a write. */
void watermarks_check(struct state *s);

/* Checks what every possible get would return in the state `next`, and then passes the step to the
 * search. Every step of this model uses it. */
#define STEP(search, next, ...)                                                                    \
    do {                                                                                           \
        watermarks_check(next);                                                                    \
        search_step(search, next, __VA_ARGS__);                                                    \
    } while (0)

#endif
