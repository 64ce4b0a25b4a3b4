/* watermarks.c: models R7. Deleted records stay deleted although their tombstones are eventually
 * purged, and a write that follows a delete is not mistaken for the deleted record.
 *
 * Modelled:
 *
 * - a put of the value X and a delete, whose messages are delayed, or resent after an epoch change;
 * - a slow copier of X (a write-back or a repair), which sends with each copy the target's purge
 *   generation that it was given before it read X;
 * - the purge: each node is checked for the tombstone before and after the map's purge watermark
 *   rises, and then each node purges it;
 * - another key's tombstone, which also raises the watermark;
 * - an older tombstone that one replica still has;
 * - restarts, which purge again the tombstones that they find in the log;
 * - older versions that remain in segments and reappear when nothing shadows them;
 * - a replica that loses its newest entry, responds "unknown", and is repaired in a raised epoch;
 * - a replica that is replaced by an empty one, and the return of the former replica.
 *
 * Gets are not modelled as operations. Instead, each state is checked for what a get would return
 * from every pair of replicas.
 *
 * Not modelled: the single steps of an epoch change (see damage.c and mapchange.c; here all nodes
 * change at once), and the age of a tombstone, because any message may be delayed without limit
 * here.
 *
 * The implementation is in:
 *
 * - node/store/store_write.c: refuses stale writes and compares purge generations;
 * - client/lib/reconcile/reconcile.c: gets the purge generations before it reads the source;
 * - client/lib/kv/quorum/write.c: decides whether a refused write may get a new version;
 * - client/lib/repair/purge.c: checks the replicas, raises the watermark, and purges;
 * - node/store/maintenance/purge_check.c: finds tombstones that shadow no older version;
 * - node/store/store_purge.c: purges, and purges again at startup;
 * - node/store/store_map.c and node/store/recovery/index_load.c: discard a former replica's
 *   data. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES = 3, MAJORITY = 2, OPS = 2, COUNTER_MAX = 5, OTHER_KEY_WATERMARK = 3 };
enum { PUT, DELETE };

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
    RETRY_SENT_ONCE
};

static const struct clause watermarks_clauses[] = {
    [FIRST_HAND_WATERMARK] =
        {"first-hand-watermark",
         "a first-hand write at or below the watermark of an absent key is refused", "resend",
         NULL},
    [DELETE_WATERMARK] = {"delete-watermark",
                          "a first-hand delete at or below the watermark is always refused",
                          "others", NULL},
    [COPY_EPOCH] = {"copy-epoch", "a copy is written under the epoch of its source", "damage",
                    NULL},
    [PURGE_GENERATION] =
        {"purge-generation",
         "a copy is refused if the target has purged a tombstone since the source was read",
         "purge",
         "the watermark rises in its own epoch before any purge, so an earlier copy has an older "
         "epoch; this clause is kept as a second guard (see copy-guards)"},
    [COPY_GUARDS] =
        {"copy-guards",
         "copy-epoch or purge-generation protects a replica that has purged a tombstone", "purge",
         NULL},
    [ABOVE_WATERMARK] = {"above-watermark", "a new version is above the watermark", "resend",
                         "without it a put is refused as stale for ever, but nothing is lost"},
    [ALL_HAVE] = {"all-have", "a tombstone is purged once all replicas have it", "purge", NULL},
    [OLDER_GONE] = {"older-gone",
                    "a replica purges a tombstone only if its segments hold no older version",
                    "purge", NULL},
    [OLDER_GONE_EVERYWHERE] =
        {"older-gone-all",
         "a tombstone is purged only if no replica's segments hold an older version", "damage",
         NULL},
    [CHECKED_BEFORE] = {"checked-before", "all replicas are checked before the watermark rises",
                        "damage", NULL},
    [CHECKED_AGAIN] = {"checked-again",
                       "all replicas are checked again after the watermark has risen", "damage",
                       NULL},
    [CURRENT_EPOCH] = {"epoch", "checks from before another epoch change do not count", "twice",
                       NULL},
    [JOINER_WATERMARK] = {"joiner-watermark", "a joining replica has the watermark from the start",
                          "join", NULL},
    [FORMER_DISCARDS] = {"former-discards", "a former replica discards what it held", "return",
                         NULL},
    [RETRY_ALL_REFUSED] = {"retry-refused",
                           "a stale write gets a new version only if no replica can have it",
                           "stale", NULL},
    [RETRY_SENT_ONCE] = {"retry-once", "a stale write gets a new version only if it was sent once",
                         "retry", NULL},
};

struct watermarks_bounds {
    bool preloaded;        /* all replicas start with X */
    bool copier;           /* a copier copies X */
    bool no_delete;        /* the key is not deleted */
    bool arbitrary_clocks; /* clocks are arbitrary, so a counter may be higher than necessary */
    bool late_put;    /* the watermark rose after the put chose its version (see init_late_put()) */
    bool retry_stale; /* a stale write may get a new version */
    bool resend;      /* all messages of the put may be resent */
    uint8_t other_key_purges; /* the number of replicas that purge another key's tombstone */
    uint8_t damages;
    /* How often a replica is replaced; the second time, the former replica returns. */
    uint8_t joins;
};

static const struct scenario watermarks_scenarios[] = {
    {"purge", "a put, a delete, a copier",
     &(struct watermarks_bounds){.copier = true, .arbitrary_clocks = true}},
    {"resend", "a put that is sent again, a delete",
     &(struct watermarks_bounds){.resend = true, .arbitrary_clocks = true}},
    {"others", "a put, a delete, a copier, a replica purges another key's tombstone",
     &(struct watermarks_bounds){.copier = true, .other_key_purges = 1}},
    {"damage", "X is stored; a delete, a copier, a replica loses its newest entry",
     &(struct watermarks_bounds){
         .preloaded = true, .copier = true, .arbitrary_clocks = true, .damages = 1}},
    {"twice", "X is stored; a delete, a copier, two losses of a newest entry, exact clocks",
     &(struct watermarks_bounds){.preloaded = true, .copier = true, .damages = 2}},
    {"join", "a put, a delete, a replica is replaced by an empty one",
     &(struct watermarks_bounds){.joins = 1}},
    {"return", "X is stored; a delete, a replica is replaced, and comes back",
     &(struct watermarks_bounds){.preloaded = true, .arbitrary_clocks = true, .joins = 2}},
    {"stale",
     "one replica still has an old tombstone; a put that is stale on the others, a delete, a "
     "copier",
     &(struct watermarks_bounds){.late_put = true, .copier = true, .retry_stale = true}},
    {"retry", "a put that is sent again, refused as stale and given a new version; a delete",
     &(struct watermarks_bounds){.retry_stale = true, .resend = true, .arbitrary_clocks = true}},
};

enum { NOT_SENT, WAITING_TO_SEND, IN_TRANSIT, ACKED, REFUSED };
enum { IDLE, QUERYING, WRITING, DONE };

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
    uint8_t reported_version[OPS], write_state[OPS];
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
    uint8_t listed_version;
    uint8_t epoch_raised;     /* the epoch has risen since the damage */
    uint8_t newest_version;   /* the newest version that was acknowledged or read */
    uint8_t purged_tombstone; /* the highest tombstone that was purged */
    uint8_t x_was_visible;    /* X was acknowledged or read before it was deleted */
    uint8_t read_history;     /* what gets have returned so far: NOTHING_SEEN, X_SEEN or X_GONE */
    uint8_t damages, joins, violation;
    uint8_t former[2]; /* `current` and `older` of the replica that was replaced */
    uint8_t node_names[NODES];
};

enum { NO_VIOLATION, DELETED_IS_BACK, LOST, APPLIED_TWICE };
enum { NOTHING_SEEN, X_SEEN, X_GONE };

static const char *const op_names[OPS] = {"the put of X", "the delete"};

static uint8_t counter_of(uint8_t version)
{
    return version / 2;
}
static bool is_tombstone(uint8_t version)
{
    return version % 2 == DELETE;
}
static bool is_value(uint8_t version)
{
    return version != 0 && !is_tombstone(version);
}

/* Formats a version. The result is in one of four rotating static buffers. */
static const char *version_text(uint8_t version)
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

/* --- Writes at a replica ---------------------------------------------------------------------- */

static void node_store(struct node *node, uint8_t version)
{
    if (version <= node->current)
        return;
    if (node->current != 0)
        node->older = node->current;
    node->current = version;
}

/* Returns true if the node refuses a first-hand write as stale. A first-hand write is a new version
 * from its writer, as opposed to a write-back or a repair copy. */
static bool refuses_as_stale(struct search *search, const struct state *s, const struct node *node,
                             uint8_t version)
{
    bool has_watermark = !node->joined || search_enabled(search, JOINER_WATERMARK);
    if (version <= node->current || !has_watermark || counter_of(version) > s->watermark)
        return false;
    if (node->current == 0 && search_enabled(search, FIRST_HAND_WATERMARK))
        return true;
    return is_tombstone(version) && search_enabled(search, DELETE_WATERMARK);
}

/* --- What gets would return ------------------------------------------------------------------- */

/* Records a violation if a get that nodes i and k respond to would return an outdated result. It
 * skips the pair if k has the higher version, because the get returns the higher version and writes
 * it back. */
static void check_pair(struct state *s, uint32_t i, uint32_t k)
{
    const struct node *high = &s->nodes[i], *low = &s->nodes[k];
    uint8_t found = high->current;
    if (high->damaged || low->damaged || found < low->current || found >= s->newest_version)
        return;
    if (found == 0 && s->purged_tombstone >= s->newest_version)
        return; /* the record was deleted and its tombstone purged */
    if (found != 0 && is_tombstone(s->newest_version) && is_value(found) && s->x_was_visible)
        s->violation = DELETED_IS_BACK;
    else if (found == 0 || is_value(s->newest_version))
        s->violation = LOST;
}

static void check_guarantees(struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++)
        for (uint32_t k = 0; k < NODES; k++)
            if (i != k)
                check_pair(s, i, k);
}

/* Checks what every possible get would return in the state `next`, and then passes the step to the
 * search. Every step of this model uses it. */
#define STEP(search, next, ...)                                                                    \
    do {                                                                                           \
        check_guarantees(next);                                                                    \
        search_step(search, next, __VA_ARGS__);                                                    \
    } while (0)

/* If two replicas agree, a get returns their version at once. Later gets must not return an older
 * one. */
static void get_steps(struct search *search, const struct state *s, uint32_t i, uint32_t k)
{
    struct state next = *s;
    uint8_t found = s->nodes[i].current;
    if (found != s->nodes[k].current || s->nodes[i].damaged || s->nodes[k].damaged)
        return;
    if (is_value(found)) {
        next.x_was_visible |= !is_tombstone(s->newest_version);
        if (s->read_history == X_GONE)
            next.violation = APPLIED_TWICE;
        next.read_history = X_SEEN;
    } else if (s->read_history == X_SEEN) {
        next.read_history = X_GONE;
    }
    next.newest_version = (uint8_t)kho_max(s->newest_version, found);
    STEP(search, &next, "a get of n%d and n%d returns %s", s->node_names[i], s->node_names[k],
         version_text(found));
}

/* --- The put and the delete ------------------------------------------------------------------- */

static void op_begin_query(struct state *s, uint32_t op)
{
    s->ops[op].phase = QUERYING;
    s->ops[op].version = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].reported_version[op] = s->nodes[i].write_state[op] = 0;
}

static void version_steps(struct search *search, const struct state *s, uint32_t op, uint32_t i,
                          uint32_t k)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    const struct node *one = &s->nodes[i], *two = &s->nodes[k];
    if (one->reported_version[op] == 0 || two->reported_version[op] == 0)
        return;
    uint32_t above =
        counter_of((uint8_t)(kho_max(one->reported_version[op], two->reported_version[op]) - 1));
    if (search_enabled(search, ABOVE_WATERMARK))
        above = (uint32_t)kho_max(above, s->watermark);
    for (uint32_t counter = above + 1;
         counter <= above + 1 + bounds->arbitrary_clocks && counter <= COUNTER_MAX; counter++) {
        struct state next = *s;
        next.ops[op].phase = WRITING;
        next.ops[op].version = (uint8_t)(counter * 2 + op);
        for (uint32_t to = 0; to < NODES; to++) {
            next.nodes[to].reported_version[op] = 0;
            next.nodes[to].write_state[op] =
                bounds->retry_stale && op == PUT ? WAITING_TO_SEND : IN_TRANSIT;
        }
        STEP(search, &next, "%s has the responses of n%d and n%d, and chooses counter %u",
             op_names[op], s->node_names[i], s->node_names[k], counter);
    }
}

static void query_steps(struct search *search, const struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        struct node *node = &next.nodes[i];
        if (node->reported_version[op] != 0 || node->damaged)
            continue;
        node->reported_version[op] = node->current + 1;
        STEP(search, &next, "n%d responds to %s with %s", s->node_names[i], op_names[op],
             version_text(node->current));
    }
    for (uint32_t i = 0; i < NODES; i++)
        for (uint32_t k = i + 1; k < NODES; k++)
            version_steps(search, s, op, i, k);
}

static void message_steps(struct search *search, const struct state *s, uint32_t op, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint8_t version = s->ops[op].version;
    if (node->write_state[op] == WAITING_TO_SEND) {
        node->write_state[op] = IN_TRANSIT;
        STEP(search, &next, "%s is sent to n%d", op_names[op], s->node_names[i]);
        return;
    }
    if (node->write_state[op] != IN_TRANSIT)
        return;
    if (refuses_as_stale(search, s, node, version)) {
        node->write_state[op] = REFUSED;
        STEP(search, &next, "n%d refuses %s as stale (watermark %d)", s->node_names[i],
             version_text(version), s->watermark);
        return;
    }
    node_store(node, version);
    node->write_state[op] = ACKED;
    STEP(search, &next, "n%d stores and acknowledges %s", s->node_names[i], version_text(version));
}

static void op_complete(struct state *s, uint32_t op)
{
    s->ops[op].phase = DONE;
    s->x_was_visible |= op == PUT && !is_tombstone(s->newest_version);
    s->newest_version = (uint8_t)kho_max(s->newest_version, s->ops[op].version);
}

/* Discards the results of the purge's two checks of each node (see check_steps()), so the purge
 * starts over. */
static void checks_reset(struct state *s)
{
    s->watermark_raised = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].checked = s->nodes[i].rechecked = 0;
}

static void stale_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    struct state next = *s;
    uint32_t refused = 0, not_stored = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        refused += s->nodes[i].write_state[op] == REFUSED;
        not_stored += s->nodes[i].write_state[op] == REFUSED ||
                      s->nodes[i].write_state[op] == WAITING_TO_SEND;
    }
    bool all_replicas =
        not_stored == NODES || (refused >= MAJORITY && !search_enabled(search, RETRY_ALL_REFUSED));
    bool sent_once = !s->ops[op].was_resent || !search_enabled(search, RETRY_SENT_ONCE);
    if (!bounds->retry_stale || refused == 0 || !all_replicas || !sent_once ||
        s->ops[op].got_new_version)
        return;
    next.ops[op].got_new_version = true;
    op_begin_query(&next, op);
    if (op == DELETE)
        checks_reset(&next);
    STEP(search, &next, "%s, refused as stale, gets a new version", op_names[op]);
}

/* Resends a write after its connections broke or the epoch changed. Earlier responses no longer
 * count. */
static void op_resend(struct state *s, uint32_t op)
{
    s->ops[op].was_resent = true;
    for (uint32_t i = 0; i < NODES; i++)
        if (s->nodes[i].write_state[op] != NOT_SENT)
            s->nodes[i].write_state[op] = IN_TRANSIT;
}

static void writing_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    struct state next = *s;
    uint32_t acks = 0, responses = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        acks += s->nodes[i].write_state[op] == ACKED;
        responses += s->nodes[i].write_state[op] > IN_TRANSIT;
    }
    if (acks >= MAJORITY) {
        op_complete(&next, op);
        STEP(search, &next, "%s ends with %s", op_names[op], version_text(s->ops[op].version));
        next = *s; /* alternatively, the acknowledgements are lost */
    } else {
        stale_steps(search, s, op);
    }
    if (!bounds->resend || op != PUT || s->ops[op].was_resent || responses == 0)
        return;
    op_resend(&next, op);
    STEP(search, &next, "%s lost its connections, and is sent to all again", op_names[op]);
}

static void op_steps(struct search *search, const struct state *s, uint32_t op)
{
    struct state next = *s;
    if (s->ops[op].phase == IDLE) {
        op_begin_query(&next, op);
        STEP(search, &next, "%s begins", op_names[op]);
    }
    if (s->ops[op].phase == QUERYING)
        query_steps(search, s, op);
    for (uint32_t i = 0; i < NODES && s->ops[op].phase >= WRITING; i++)
        message_steps(search, s, op, i);
    if (s->ops[op].phase == WRITING)
        writing_steps(search, s, op);
}

/* --- Epochs ----------------------------------------------------------------------------------- */

static void copier_restart(struct state *s)
{
    s->copier_version = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].copied = s->nodes[i].generation_changed = false;
}

/* All nodes and clients adopt a new epoch. Responses, the copier's read and the purge's checks from
 * the old epoch no longer count. */
static void epoch_change(struct search *search, struct state *s)
{
    for (uint32_t op = 0; op < OPS; op++) {
        if (s->ops[op].phase == QUERYING)
            op_begin_query(s, op);
        if (s->ops[op].phase == WRITING)
            op_resend(s, op);
    }
    if (search_enabled(search, COPY_EPOCH) && search_enabled(search, COPY_GUARDS))
        copier_restart(s);
    if (search_enabled(search, CURRENT_EPOCH))
        checks_reset(s);
}

/* --- The copier ------------------------------------------------------------------------------- */

/* Returns true if the node refuses the copy because of a purge (node/store/store_write.c). */
static bool copy_refused(struct search *search, const struct state *s, const struct node *node)
{
    return s->copier_version != 0 && node->generation_changed && node->current == 0 &&
           counter_of(s->copier_version) <= node->purged_counter &&
           search_enabled(search, PURGE_GENERATION) && search_enabled(search, COPY_GUARDS);
}

/* The copier reads X from node i or, once it has read X, writes it to node i. It fetches the
 * targets' purge generations immediately before the read. Fetching them earlier need not be
 * modelled, because that would only cause more refusals. */
static void copier_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct node *node = &s->nodes[i];
    struct state next = *s;
    if (node->copied)
        return;
    next.nodes[i].copied = true;
    if (copy_refused(search, s, node)) {
        copier_restart(&next);
        STEP(search, &next, "n%d refuses the copy of %s, since it has purged a tombstone",
             s->node_names[i], version_text(s->copier_version));
    } else if (s->copier_version != 0) {
        node_store(&next.nodes[i], s->copier_version);
        STEP(search, &next, "n%d accepts the copy of %s", s->node_names[i],
             version_text(s->copier_version));
    } else if (is_value(node->current) && !node->damaged) {
        next.copier_version = node->current;
        STEP(search, &next, "the copier reads %s from n%d", version_text(node->current),
             s->node_names[i]);
    }
}

/* A get or a repair copies the tombstone to a replica that lacks it, unless that replica has purged
 * it. */
static void reconcile_step(struct search *search, const struct state *s, uint32_t from, uint32_t to)
{
    struct state next = *s;
    const struct node *source = &s->nodes[from], *node = &s->nodes[to];
    uint8_t version = source->current;
    if (version <= node->current || !is_tombstone(version) || source->damaged ||
        (node->current == 0 && counter_of(version) <= node->purged_counter))
        return;
    node_store(&next.nodes[to], version);
    STEP(search, &next, "%s is copied from n%d to n%d", version_text(version), s->node_names[from],
         s->node_names[to]);
}

/* --- Purging ---------------------------------------------------------------------------------- */

/* Returns true if the node has the tombstone and no older version. */
static bool is_purgeable(struct search *search, const struct state *s, const struct node *node)
{
    bool older = node->older != 0 && search_enabled(search, OLDER_GONE_EVERYWHERE) &&
                 search_enabled(search, OLDER_GONE);
    return !node->damaged && !older && node->current == s->ops[DELETE].version;
}

/* The purge checks that node i has the tombstone and no older version. Every node is checked twice,
 * before and after the watermark rises. */
static void check_steps(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    bool first = !s->watermark_raised;
    if (!search_enabled(search, first ? CHECKED_BEFORE : CHECKED_AGAIN) ||
        (first ? s->nodes[i].checked : s->nodes[i].rechecked))
        return;
    if (is_purgeable(search, s, &s->nodes[i])) {
        if (first)
            next.nodes[i].checked = true;
        else
            next.nodes[i].rechecked = true;
        STEP(search, &next, "the purge confirms%s that n%d has the tombstone",
             first ? "" : " again", s->node_names[i]);
    } else if (!first) {
        checks_reset(&next);
        STEP(search, &next, "n%d fails the second check, so all checks start over",
             s->node_names[i]);
    }
}

/* Commits a map with a higher watermark, which all nodes adopt. */
static void raise_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    uint8_t checked[NODES];
    for (uint32_t i = 0; i < NODES; i++)
        checked[i] = s->nodes[i].checked;
    epoch_change(search, &next);
    for (uint32_t i = 0; i < NODES; i++)
        next.nodes[i].checked = checked[i];
    next.watermark_raised = true;
    next.watermark = (uint8_t)kho_max(s->watermark, counter_of(s->ops[DELETE].version));
    STEP(search, &next, "the watermark rises to %d", next.watermark);
}

/* Records a purge on the node, as node/store/store_purge.c does. */
static void node_record_purge(const struct state *s, struct node *node, uint8_t counter)
{
    if (counter <= node->purged_counter)
        return;
    node->purged_counter = counter;
    node->generation_changed |= s->copier_version != 0;
}

/* Node i purges the tombstone, at any time after the checks. Once one node has purged it, the
 * others may do so too, even if the checks have been reset since. */
static void purge_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint8_t tombstone = s->ops[DELETE].version;
    if (node->current != tombstone || (node->older != 0 && search_enabled(search, OLDER_GONE)))
        return;
    node->current = node->older;
    node->older = 0;
    node_record_purge(&next, node, counter_of(tombstone));
    next.purged_tombstone = (uint8_t)kho_max(s->purged_tombstone, tombstone);
    STEP(search, &next, "n%d purges %s, and has %s now", s->node_names[i], version_text(tombstone),
         version_text(node->current));
}

static void tombstone_steps(struct search *search, const struct state *s)
{
    uint32_t checked = 0, rechecked = 0,
             all_replicas = search_enabled(search, ALL_HAVE) ? NODES : MAJORITY;
    if (s->ops[DELETE].phase < WRITING)
        return;
    for (uint32_t i = 0; i < NODES; i++) {
        checked += s->nodes[i].checked;
        rechecked += s->nodes[i].rechecked;
    }
    if (!s->watermark_raised &&
        (checked >= all_replicas || !search_enabled(search, CHECKED_BEFORE)))
        raise_step(search, s);
    bool agreed = s->watermark_raised &&
                  (rechecked >= all_replicas || !search_enabled(search, CHECKED_AGAIN));
    for (uint32_t i = 0; i < NODES; i++) {
        check_steps(search, s, i);
        if (agreed || s->purged_tombstone == s->ops[DELETE].version)
            purge_step(search, s, i);
    }
}

/* A restart drops any tombstone whose counter is at most `purged_counter`. If a segment still holds
 * an older version of the key, that version becomes current. */
static void restart_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (node->current == 0 || !is_tombstone(node->current) ||
        counter_of(node->current) > node->purged_counter)
        return;
    node->current = node->older;
    node->older = 0;
    STEP(search, &next, "n%d starts again without %s, and has %s", s->node_names[i],
         version_text(s->nodes[i].current), version_text(node->current));
}

static void segment_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    const struct node *node = &s->nodes[i];
    struct state next = *s;
    uint32_t purged = 0;
    for (uint32_t k = 0; k < NODES; k++)
        purged += s->nodes[k].purged_other_key;
    if (node->older != 0) {
        next.nodes[i].older = 0;
        STEP(search, &next, "n%d removes %s by compaction", s->node_names[i],
             version_text(node->older));
    }
    next = *s;
    if (node->purged_other_key || purged == bounds->other_key_purges)
        return;
    if (!s->raised_for_other_key) {
        for (uint32_t k = 0; k < NODES; k++)
            if (s->nodes[k].damaged ||
                (s->nodes[k].current != 0 && is_tombstone(s->nodes[k].current)))
                /* All keys share the watermark. It cannot rise for another key while this key has a
                 * damaged replica or a tombstone, which would have to be checked first. */
                return;
        next.raised_for_other_key = true;
        epoch_change(search, &next);
        next.watermark = (uint8_t)kho_max(s->watermark, OTHER_KEY_WATERMARK);
        STEP(search, &next, "the watermark rises to %d for another key's tombstone",
             next.watermark);
        return;
    }
    next.nodes[i].purged_other_key = true;
    node_record_purge(&next, &next.nodes[i], OTHER_KEY_WATERMARK);
    STEP(search, &next, "n%d purges another key's tombstone@%d", s->node_names[i],
         OTHER_KEY_WATERMARK);
}

/* --- Damage and joining replicas -------------------------------------------------------------- */

static bool any_damaged(const struct state *s)
{
    bool damaged = false;
    for (uint32_t i = 0; i < NODES; i++)
        damaged |= s->nodes[i].damaged;
    return damaged;
}

static void damage_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (s->damages == bounds->damages || node->current == 0 || any_damaged(s))
        return;
    next.damages++;
    next.epoch_raised = false;
    node->current = node->older;
    node->older = 0;
    node->damaged = true;
    STEP(search, &next, "n%d loses %s, has %s now, and is marked as damaged", s->node_names[i],
         version_text(s->nodes[i].current), version_text(node->current));
}

static void join_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    struct state next = *s;
    struct node *node = &next.nodes[i];
    bool former_returns = s->joins == 1;
    if (s->joins == bounds->joins || any_damaged(s) || (former_returns && !node->joined))
        return;
    if (!former_returns) {
        next.former[0] = node->current;
        next.former[1] = node->older;
    }
    bool keeps = former_returns && !search_enabled(search, FORMER_DISCARDS);
    next.joins++;
    next.epoch_raised = true;
    node->current = keeps ? s->former[0] : 0;
    node->older = keeps ? s->former[1] : 0;
    node->purged_counter = 0;
    node->joined = true;
    node->damaged = true;
    for (uint32_t op = 0; op < OPS; op++)
        if (node->write_state[op] > IN_TRANSIT)
            node->write_state[op] = NOT_SENT;
    node->checked = node->rechecked = 0;
    epoch_change(search, &next);
    STEP(search, &next, "n%d is replaced by %s, which has %s", s->node_names[i],
         former_returns ? "the former replica" : "an empty one", version_text(node->current));
}

/* Repairs node i: raises the epoch, lists the other replicas, and copies their newest version. */
static void repair_steps(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint32_t listed = 0;
    if (!s->nodes[i].damaged)
        return;
    if (!s->epoch_raised) {
        next.epoch_raised = true;
        epoch_change(search, &next);
        STEP(search, &next, "repair raises the epoch");
        return;
    }
    for (uint32_t k = 0; k < NODES; k++) {
        listed += s->nodes[k].listed;
        if (k == i || s->nodes[k].listed)
            continue;
        next = *s;
        next.nodes[k].listed = true;
        next.listed_version = (uint8_t)kho_max(s->listed_version, s->nodes[k].current);
        STEP(search, &next, "repair lists n%d: %s", s->node_names[k],
             version_text(s->nodes[k].current));
    }
    if (listed < NODES - 1)
        return;
    next = *s;
    bool already_purged = is_tombstone(s->listed_version) && node->current == 0 &&
                          counter_of(s->listed_version) <= node->purged_counter;
    if (s->listed_version != 0 && !already_purged)
        node_store(node, s->listed_version);
    node->damaged = false;
    next.listed_version = next.epoch_raised = 0;
    for (uint32_t k = 0; k < NODES; k++)
        next.nodes[k].listed = false;
    STEP(search, &next, "repair is done with n%d, which has %s now", s->node_names[i],
         version_text(node->current));
}

/* --- The model -------------------------------------------------------------------------------- */

/* Sets up a state in which the put has chosen a version that is now below the watermark, but has
 * not been sent. Two replicas have purged an older tombstone of the key. The third will purge it at
 * its next restart. */
static void init_late_put(struct state *s)
{
    s->ops[PUT] = (struct op){.phase = WRITING, .version = 4};
    s->watermark = OTHER_KEY_WATERMARK;
    for (uint32_t i = 0; i < NODES; i++) {
        s->nodes[i].write_state[PUT] = WAITING_TO_SEND;
        s->nodes[i].purged_counter = 1;
    }
    s->nodes[0].current = 2 + DELETE;
}

static void watermarks_begin(void *state, const void *arg)
{
    const struct watermarks_bounds *bounds = arg;
    struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++) {
        s->node_names[i] = (uint8_t)i;
        s->nodes[i].current = bounds->preloaded ? 2 : 0;
    }
    if (bounds->late_put)
        init_late_put(s);
    if (!bounds->preloaded)
        return;
    s->ops[PUT] = (struct op){.phase = DONE, .version = 2};
    s->newest_version = 2;
    s->x_was_visible = true;
}

static void watermarks_expand(struct search *search, const void *state)
{
    const struct watermarks_bounds *bounds = search_bounds(search);
    const struct state *s = state;
    op_steps(search, s, PUT);
    if (!bounds->no_delete)
        op_steps(search, s, DELETE);
    tombstone_steps(search, s);
    for (uint32_t i = 0; i < NODES; i++) {
        for (uint32_t k = i + 1; k < NODES; k++)
            get_steps(search, s, i, k);
        for (uint32_t k = 0; k < NODES; k++)
            reconcile_step(search, s, k, i);
        if (bounds->copier)
            copier_steps(search, s, i);
        segment_steps(search, s, i);
        restart_step(search, s, i);
        damage_steps(search, s, i);
        join_steps(search, s, i);
        repair_steps(search, s, i);
    }
}

/* Resets fields that no longer affect any step, so that equivalent states merge, and sorts the
 * nodes. */
static void watermarks_sort(void *state)
{
    struct state *s = state;
    bool copying = false;
    for (uint32_t i = 0; i < NODES; i++) {
        struct node *node = &s->nodes[i];
        for (uint32_t op = 0; op < OPS; op++)
            if (s->ops[op].phase == DONE && node->write_state[op] > IN_TRANSIT)
                node->write_state[op] = NOT_SENT;
        copying |= !node->copied;
    }
    if (!copying)
        s->copier_version = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].generation_changed &= s->copier_version != 0 && !s->nodes[i].copied;
    nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
}

static const char *watermarks_violation(const void *state)
{
    static const char *const descriptions[] = {
        [DELETED_IS_BACK] = "a get returns X, although its delete was acknowledged",
        [LOST] = "a get misses X, which was acknowledged or read",
        [APPLIED_TWICE] = "X was read, was gone, and is back, though it was put once"};
    return descriptions[((const struct state *)state)->violation];
}

const struct model model_watermarks = {
    .name = "watermarks",
    .rules = "R7",
    .scenarios = watermarks_scenarios,
    .scenario_count = KHO_COUNT_OF(watermarks_scenarios),
    .clauses = watermarks_clauses,
    .clause_count = KHO_COUNT_OF(watermarks_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = watermarks_begin,
    .expand = watermarks_expand,
    .canonicalize = watermarks_sort,
    .violation = watermarks_violation,
};
