/* floors.c: R7: deletes stay deleted, though their tombstones are dropped in the end; and what was
 * written after a delete isn't taken for what it deleted.
 *
 * Modelled: a put of X and a delete, whose messages come late, or are sent again after an epoch
 * change; somebody slow who copies X (a write-back, or repair) with the drop numbers that he was
 * told; tombstones that are noted node by node, before and after the map's floor rises, and dropped
 * node by node; another key's tombstone, for which the floor rises, too; an older tombstone that
 * one replica has yet; starts that drop again what was dropped; older versions that lie on in
 * segments and show through when what covered them is gone; a replica that loses its newest entry,
 * hides and is repaired under a raised epoch; a replica that is replaced by an empty one, and the
 * former one that returns. Gets are no operations here: in each state every pair of replicas is
 * asked what a get of them would return. Not modelled: single steps of an epoch change (damage.c,
 * mapchange.c: here all follow it at once); the age of a tombstone, since any message may be as
 * late as it likes here.
 *
 * The rule in the code: node/store_write.c floor_check() (stale, drop numbers), client/mend.c (told
 * before the source is read), client/item.c item_write_failed() (who may stamp anew),
 * client/repair_drop.c (noting, the floor, dropping), node/sift.c (nothing older),
 * node/store_drop.c (dropping, and again at a start), node/store_map.c partitions_discard() and
 * node/enter.c (a former replica's data). */
#include "tests/model/models.h"

#include <base/base.h>

enum { NODES = 3, MAJORITY = 2, OPS = 2, COUNTER_MAX = 5, OTHERS_FLOOR = 3 };
enum { PUT, DELETE };

enum floors_clause {
    FIRST_HAND_FLOOR,
    DELETE_FLOOR,
    COPY_EPOCH,
    DROP_NUMBER,
    COPY_GUARDS,
    STAMP_ABOVE_FLOOR,
    ALL_HAVE,
    OLDER_GONE,
    OLDER_GONE_EVERYWHERE,
    NOTED_BEFORE,
    NOTED_AGAIN,
    CURRENT_EPOCH,
    JOINER_FLOOR,
    FORMER_DISCARDS,
    RESTAMP_ALL_REFUSED,
    RESTAMP_SENT_ONCE
};

static const struct clause floors_clauses[] = {
    [FIRST_HAND_FLOOR] = {"first-hand-floor",
                          "a first-hand write at or below the floor of an absent key is refused",
                          "resend", NULL},
    [DELETE_FLOOR] = {"delete-floor", "a first-hand delete at or below it always is", "others",
                      NULL},
    [COPY_EPOCH] = {"copy-epoch", "a copy is written under the epoch of its source", "damage",
                    NULL},
    [DROP_NUMBER] =
        {"drop-number",
         "nor is one written where a tombstone was dropped since its source was read", "drop",
         "the floor rises in an epoch of its own before anything is dropped, and a copy "
         "from before it is of an older epoch; kept as the second guard (copy-guards)"},
    [COPY_GUARDS] = {"copy-guards", "one of these two guards a replica that dropped a tombstone",
                     "drop", NULL},
    [STAMP_ABOVE_FLOOR] = {"stamp-above-floor", "a stamp is above the floor", "resend",
                           "without it a put is refused as stale for ever, but nothing is lost"},
    [ALL_HAVE] = {"all-have", "a tombstone is dropped once all replicas have it", "drop", NULL},
    [OLDER_GONE] = {"older-gone", "and no segment there holds an older version", "drop", NULL},
    [OLDER_GONE_EVERYWHERE] = {"older-gone-all", "nor one of any other replica", "damage", NULL},
    [NOTED_BEFORE] = {"noted-before", "all are noted before the floor rises", "damage", NULL},
    [NOTED_AGAIN] = {"noted-again", "and once more when it has risen", "damage", NULL},
    [CURRENT_EPOCH] = {"epoch", "nor what was noted before another epoch change", "twice", NULL},
    [JOINER_FLOOR] = {"joiner-floor", "a joiner has the floor from the start", "join", NULL},
    [FORMER_DISCARDS] = {"former-discards", "a former replica discards what it held", "return",
                         NULL},
    [RESTAMP_ALL_REFUSED] = {"restamp-refused",
                             "a stale write is stamped anew only where no replica can have it",
                             "stale", NULL},
    [RESTAMP_SENT_ONCE] = {"restamp-once", "and if it was sent once", "restamp", NULL},
};

struct floors_bounds {
    bool there;     /* X was put before, and all have it */
    bool copier;    /* somebody copies X */
    bool no_delete; /* the key isn't deleted */
    bool clocks;    /* say what they like: a stamp may be higher than it has to be */
    bool late;      /* the put was stamped, and then the floor rose */
    bool restamp;   /* a stale write may be stamped anew */
    bool resend;    /* the put's messages may all be sent again */
    uint8_t others; /* so many replicas drop another key's tombstone */
    uint8_t damages;
    uint8_t joins; /* the second brings the former replica back */
};

static const struct world floors_worlds[] = {
    {"drop", "a put, a delete, somebody copies",
     &(struct floors_bounds){.copier = true, .clocks = true}},
    {"resend", "a put that is sent again, a delete",
     &(struct floors_bounds){.resend = true, .clocks = true}},
    {"others", "a put, a delete, somebody copies, one drops another key's tombstone",
     &(struct floors_bounds){.copier = true, .others = 1}},
    {"damage", "X is there; a delete, somebody copies, a replica loses its newest entry",
     &(struct floors_bounds){.there = true, .copier = true, .clocks = true, .damages = 1}},
    {"twice", "the same without such clocks, and it or another loses it again",
     &(struct floors_bounds){.there = true, .copier = true, .damages = 2}},
    {"join", "a put, a delete, a replica is replaced by an empty one",
     &(struct floors_bounds){.joins = 1}},
    {"return", "X is there; a delete, a replica is replaced, and comes back",
     &(struct floors_bounds){.there = true, .clocks = true, .joins = 2}},
    {"stale", "one has an old tombstone yet; a put, stale elsewhere, a delete, somebody copies",
     &(struct floors_bounds){.late = true, .copier = true, .restamp = true}},
    {"restamp", "a put that is sent again, refused as stale, stamped anew; a delete",
     &(struct floors_bounds){.restamp = true, .resend = true, .clocks = true}},
};

enum { NOT_SENT, WAITING, ON_ITS_WAY, ACKED, REFUSED };
enum { IDLE, ASKING, WRITING, DONE };

struct node {
    uint8_t current; /* what the index has; 0: nothing */
    uint8_t older;   /* what else lies in a segment */
    uint8_t dropped; /* tombstones up to here go at each start */
    uint8_t hides;
    uint8_t joined; /* it is the incarnation that came in, not the first one */
    uint8_t noted;  /* that it has the tombstone, and nothing older */
    uint8_t again;  /* once more, since the floor rose */
    uint8_t others_dropped;
    uint8_t listed;
    uint8_t told[OPS], sent[OPS];
    uint8_t copied; /* the copier is done with it */
    uint8_t moved;  /* its drop number has, since the copier was told it */
};

struct op {
    uint8_t phase, version;
    uint8_t twice; /* it was sent more than once */
    uint8_t again; /* it was stamped anew */
};

struct state {
    struct node nodes[NODES];
    struct op ops[OPS];
    uint8_t floor;          /* the map's */
    uint8_t raised;         /* since all were noted */
    uint8_t others_floor;   /* it rose for another key's tombstone */
    uint8_t copier_version; /* what it read; 0: nothing yet */
    uint8_t listed_version;
    uint8_t epoch_raised; /* since the damage */
    uint8_t newest;       /* acknowledged or read */
    uint8_t dropped;      /* the highest tombstone that was dropped */
    uint8_t seen;         /* X was acknowledged or read before it was deleted */
    uint8_t told_story;   /* what gets returned so far: X; X and then not; … */
    uint8_t damages, joins, broken;
    uint8_t former[2]; /* current, older of the replica that was replaced */
    uint8_t names[NODES];
};

enum { NOTHING_BROKEN, DELETED_IS_BACK, LOST, TWICE };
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

/* For a sentence; up to four of them in one. */
static const char *said(uint8_t version)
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

/* --- What a replica takes --------------------------------------------------------------------- */

static void stores(struct node *node, uint8_t version)
{
    if (version <= node->current)
        return;
    if (node->current != 0)
        node->older = node->current;
    node->current = version;
}

/* Is a first-hand write refused as stale? */
static bool stale(struct search *search, const struct state *s, const struct node *node,
                  uint8_t version)
{
    bool has_floor = !node->joined || search_keeps(search, JOINER_FLOOR);
    if (version <= node->current || !has_floor || counter_of(version) > s->floor)
        return false;
    if (node->current == 0 && search_keeps(search, FIRST_HAND_FLOOR))
        return true;
    return is_tombstone(version) && search_keeps(search, DELETE_FLOOR);
}

/* --- What gets would return ------------------------------------------------------------------- */

/* A get that hears two replicas returns the higher version: who lacks it takes it. */
static void pair_asked(struct state *s, uint32_t i, uint32_t k)
{
    const struct node *high = &s->nodes[i], *low = &s->nodes[k];
    uint8_t found = high->current;
    if (high->hides || low->hides || found < low->current || found >= s->newest)
        return;
    if (found == 0 && s->dropped >= s->newest)
        return; /* it was deleted */
    if (found != 0 && is_tombstone(s->newest) && is_value(found) && s->seen)
        s->broken = DELETED_IS_BACK;
    else if (found == 0 || is_value(s->newest))
        s->broken = LOST;
}

static void promises_checked(struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++)
        for (uint32_t k = 0; k < NODES; k++)
            if (i != k)
                pair_asked(s, i, k);
}

/* Each step ends here. */
#define STEP(search, next, ...)                                                                    \
    do {                                                                                           \
        promises_checked(next);                                                                    \
        search_step(search, next, __VA_ARGS__);                                                    \
    } while (0)

/* Two replicas agree: a get returns that at once, and later ones must not go back. */
static void get_steps(struct search *search, const struct state *s, uint32_t i, uint32_t k)
{
    struct state next = *s;
    uint8_t found = s->nodes[i].current;
    if (found != s->nodes[k].current || s->nodes[i].hides || s->nodes[k].hides)
        return;
    if (is_value(found)) {
        next.seen |= !is_tombstone(s->newest);
        if (s->told_story == X_GONE)
            next.broken = TWICE;
        next.told_story = X_SEEN;
    } else if (s->told_story == X_SEEN) {
        next.told_story = X_GONE;
    }
    next.newest = (uint8_t)kho_max(s->newest, found);
    STEP(search, &next, "a get of n%d and n%d returns %s", s->names[i], s->names[k], said(found));
}

/* --- The put and the delete ------------------------------------------------------------------- */

static void op_asks(struct state *s, uint32_t op)
{
    s->ops[op].phase = ASKING;
    s->ops[op].version = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].told[op] = s->nodes[i].sent[op] = 0;
}

static void stamp_steps(struct search *search, const struct state *s, uint32_t op, uint32_t i,
                        uint32_t k)
{
    const struct floors_bounds *bounds = search_bounds(search);
    const struct node *one = &s->nodes[i], *two = &s->nodes[k];
    if (one->told[op] == 0 || two->told[op] == 0)
        return;
    uint32_t above = counter_of((uint8_t)(kho_max(one->told[op], two->told[op]) - 1));
    if (search_keeps(search, STAMP_ABOVE_FLOOR))
        above = (uint32_t)kho_max(above, s->floor);
    for (uint32_t counter = above + 1;
         counter <= above + 1 + bounds->clocks && counter <= COUNTER_MAX; counter++) {
        struct state next = *s;
        next.ops[op].phase = WRITING;
        next.ops[op].version = (uint8_t)(counter * 2 + op);
        for (uint32_t to = 0; to < NODES; to++) {
            next.nodes[to].told[op] = 0;
            next.nodes[to].sent[op] = bounds->restamp && op == PUT ? WAITING : ON_ITS_WAY;
        }
        STEP(search, &next, "%s, having heard n%d and n%d, takes counter %u", op_names[op],
             s->names[i], s->names[k], counter);
    }
}

static void asking_steps(struct search *search, const struct state *s, uint32_t op)
{
    for (uint32_t i = 0; i < NODES; i++) {
        struct state next = *s;
        struct node *node = &next.nodes[i];
        if (node->told[op] != 0 || node->hides)
            continue;
        node->told[op] = node->current + 1;
        STEP(search, &next, "n%d tells %s %s", s->names[i], op_names[op], said(node->current));
    }
    for (uint32_t i = 0; i < NODES; i++)
        for (uint32_t k = i + 1; k < NODES; k++)
            stamp_steps(search, s, op, i, k);
}

static void message_steps(struct search *search, const struct state *s, uint32_t op, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint8_t version = s->ops[op].version;
    if (node->sent[op] == WAITING) {
        node->sent[op] = ON_ITS_WAY;
        STEP(search, &next, "%s is sent to n%d", op_names[op], s->names[i]);
        return;
    }
    if (node->sent[op] != ON_ITS_WAY)
        return;
    if (stale(search, s, node, version)) {
        node->sent[op] = REFUSED;
        STEP(search, &next, "n%d refuses %s as stale (floor %d)", s->names[i], said(version),
             s->floor);
        return;
    }
    stores(node, version);
    node->sent[op] = ACKED;
    STEP(search, &next, "n%d stores and acknowledges %s", s->names[i], said(version));
}

static void ends(struct state *s, uint32_t op)
{
    s->ops[op].phase = DONE;
    s->seen |= op == PUT && !is_tombstone(s->newest);
    s->newest = (uint8_t)kho_max(s->newest, s->ops[op].version);
}

/* What was noted is void. */
static void noted_anew(struct state *s)
{
    s->raised = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].noted = s->nodes[i].again = 0;
}

static void stale_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct floors_bounds *bounds = search_bounds(search);
    struct state next = *s;
    uint32_t refused = 0, nowhere = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        refused += s->nodes[i].sent[op] == REFUSED;
        nowhere += s->nodes[i].sent[op] == REFUSED || s->nodes[i].sent[op] == WAITING;
    }
    bool all =
        nowhere == NODES || (refused >= MAJORITY && !search_keeps(search, RESTAMP_ALL_REFUSED));
    bool once = !s->ops[op].twice || !search_keeps(search, RESTAMP_SENT_ONCE);
    if (!bounds->restamp || refused == 0 || !all || !once || s->ops[op].again)
        return;
    next.ops[op].again = true;
    op_asks(&next, op);
    if (op == DELETE)
        noted_anew(&next);
    STEP(search, &next, "%s, refused as stale, is stamped anew", op_names[op]);
}

/* Its connections broke, or the epoch changed: what was answered is unheard. */
static void op_sent_again(struct state *s, uint32_t op)
{
    s->ops[op].twice = true;
    for (uint32_t i = 0; i < NODES; i++)
        if (s->nodes[i].sent[op] != NOT_SENT)
            s->nodes[i].sent[op] = ON_ITS_WAY;
}

static void writing_steps(struct search *search, const struct state *s, uint32_t op)
{
    const struct floors_bounds *bounds = search_bounds(search);
    struct state next = *s;
    uint32_t acks = 0, sent = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        acks += s->nodes[i].sent[op] == ACKED;
        sent += s->nodes[i].sent[op] > ON_ITS_WAY;
    }
    if (acks >= MAJORITY) {
        ends(&next, op);
        STEP(search, &next, "%s ends with %s", op_names[op], said(s->ops[op].version));
        next = *s; /* or nobody hears them */
    } else {
        stale_steps(search, s, op);
    }
    if (!bounds->resend || op != PUT || s->ops[op].twice || sent == 0)
        return;
    op_sent_again(&next, op);
    STEP(search, &next, "%s lost its connections, and is sent to all again", op_names[op]);
}

static void op_steps(struct search *search, const struct state *s, uint32_t op)
{
    struct state next = *s;
    if (s->ops[op].phase == IDLE) {
        op_asks(&next, op);
        STEP(search, &next, "%s begins", op_names[op]);
    }
    if (s->ops[op].phase == ASKING)
        asking_steps(search, s, op);
    for (uint32_t i = 0; i < NODES && s->ops[op].phase >= WRITING; i++)
        message_steps(search, s, op, i);
    if (s->ops[op].phase == WRITING)
        writing_steps(search, s, op);
}

/* --- Epochs ----------------------------------------------------------------------------------- */

static void copier_begins_anew(struct state *s)
{
    s->copier_version = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].copied = s->nodes[i].moved = false;
}

/* All follow a new epoch: what was told, read or noted under the old one is void. */
static void epoch_change(struct search *search, struct state *s)
{
    for (uint32_t op = 0; op < OPS; op++) {
        if (s->ops[op].phase == ASKING)
            op_asks(s, op);
        if (s->ops[op].phase == WRITING)
            op_sent_again(s, op);
    }
    if (search_keeps(search, COPY_EPOCH) && search_keeps(search, COPY_GUARDS))
        copier_begins_anew(s);
    if (search_keeps(search, CURRENT_EPOCH))
        noted_anew(s);
}

/* --- The copier ------------------------------------------------------------------------------- */

/* floor_check() of node/store_write.c, for a copy. */
static bool copy_dropped(struct search *search, const struct state *s, const struct node *node)
{
    return s->copier_version != 0 && node->moved && node->current == 0 &&
           counter_of(s->copier_version) <= node->dropped && search_keeps(search, DROP_NUMBER) &&
           search_keeps(search, COPY_GUARDS);
}

/* It is told the drop numbers right before it reads: sooner would only refuse more. */
static void copier_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct node *node = &s->nodes[i];
    struct state next = *s;
    if (node->copied)
        return;
    next.nodes[i].copied = true;
    if (copy_dropped(search, s, node)) {
        copier_begins_anew(&next);
        STEP(search, &next, "n%d refuses the copy of %s, since it has dropped a tombstone",
             s->names[i], said(s->copier_version));
    } else if (s->copier_version != 0) {
        stores(&next.nodes[i], s->copier_version);
        STEP(search, &next, "n%d takes the copy of %s", s->names[i], said(s->copier_version));
    } else if (is_value(node->current) && !node->hides) {
        next.copier_version = node->current;
        STEP(search, &next, "the copier reads %s from n%d", said(node->current), s->names[i]);
    }
}

/* A get, or repair, brings the tombstone to who lacks it; who has dropped it doesn't take it. */
static void mend_step(struct search *search, const struct state *s, uint32_t from, uint32_t to)
{
    struct state next = *s;
    const struct node *source = &s->nodes[from], *node = &s->nodes[to];
    uint8_t version = source->current;
    if (version <= node->current || !is_tombstone(version) || source->hides ||
        (node->current == 0 && counter_of(version) <= node->dropped))
        return;
    stores(&next.nodes[to], version);
    STEP(search, &next, "%s is copied from n%d to n%d", said(version), s->names[from],
         s->names[to]);
}

/* --- Dropping --------------------------------------------------------------------------------- */

/* Does it have the tombstone, and nothing older? */
static bool stands(struct search *search, const struct state *s, const struct node *node)
{
    bool older = node->older != 0 && search_keeps(search, OLDER_GONE_EVERYWHERE) &&
                 search_keeps(search, OLDER_GONE);
    return !node->hides && !older && node->current == s->ops[DELETE].version;
}

/* All are noted, twice: the floor rises between. */
static void note_steps(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    bool first = !s->raised;
    if (!search_keeps(search, first ? NOTED_BEFORE : NOTED_AGAIN) ||
        (first ? s->nodes[i].noted : s->nodes[i].again))
        return;
    if (stands(search, s, &s->nodes[i])) {
        if (first)
            next.nodes[i].noted = true;
        else
            next.nodes[i].again = true;
        STEP(search, &next, "it is noted%s that n%d has the tombstone", first ? "" : " again",
             s->names[i]);
    } else if (!first) {
        noted_anew(&next);
        STEP(search, &next, "n%d doesn't stand as was noted: all is noted anew", s->names[i]);
    }
}

/* A map with a higher floor, which all follow. */
static void raise_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    uint8_t noted[NODES];
    for (uint32_t i = 0; i < NODES; i++)
        noted[i] = s->nodes[i].noted;
    epoch_change(search, &next);
    for (uint32_t i = 0; i < NODES; i++)
        next.nodes[i].noted = noted[i];
    next.raised = true;
    next.floor = (uint8_t)kho_max(s->floor, counter_of(s->ops[DELETE].version));
    STEP(search, &next, "the floor rises to %d", next.floor);
}

/* The end of store_drop(). */
static void node_dropped(const struct state *s, struct node *node, uint8_t counter)
{
    if (counter <= node->dropped)
        return;
    node->dropped = counter;
    node->moved |= s->copier_version != 0;
}

/* Each drops it when it likes; once one has, all may, whatever happened since. */
static void drop_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint8_t tombstone = s->ops[DELETE].version;
    if (node->current != tombstone || (node->older != 0 && search_keeps(search, OLDER_GONE)))
        return;
    node->current = node->older;
    node->older = 0;
    node_dropped(&next, node, counter_of(tombstone));
    next.dropped = (uint8_t)kho_max(s->dropped, tombstone);
    STEP(search, &next, "n%d drops %s, and has %s now", s->names[i], said(tombstone),
         said(node->current));
}

static void tombstone_steps(struct search *search, const struct state *s)
{
    uint32_t noted = 0, again = 0, all = search_keeps(search, ALL_HAVE) ? NODES : MAJORITY;
    if (s->ops[DELETE].phase < WRITING)
        return;
    for (uint32_t i = 0; i < NODES; i++) {
        noted += s->nodes[i].noted;
        again += s->nodes[i].again;
    }
    if (!s->raised && (noted >= all || !search_keeps(search, NOTED_BEFORE)))
        raise_step(search, s);
    bool agreed = s->raised && (again >= all || !search_keeps(search, NOTED_AGAIN));
    for (uint32_t i = 0; i < NODES; i++) {
        note_steps(search, s, i);
        if (agreed || s->dropped == s->ops[DELETE].version)
            drop_step(search, s, i);
    }
}

/* A start finds the tombstones that were dropped, and drops them again. */
static void restart_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (node->current == 0 || !is_tombstone(node->current) ||
        counter_of(node->current) > node->dropped)
        return;
    node->current = node->older;
    node->older = 0;
    STEP(search, &next, "n%d starts again without %s, and has %s", s->names[i],
         said(s->nodes[i].current), said(node->current));
}

static void segment_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct floors_bounds *bounds = search_bounds(search);
    const struct node *node = &s->nodes[i];
    struct state next = *s;
    uint32_t dropped = 0;
    for (uint32_t k = 0; k < NODES; k++)
        dropped += s->nodes[k].others_dropped;
    if (node->older != 0) {
        next.nodes[i].older = 0;
        STEP(search, &next, "n%d compacts %s away", s->names[i], said(node->older));
    }
    next = *s;
    if (node->others_dropped || dropped == bounds->others)
        return;
    if (!s->others_floor) {
        for (uint32_t k = 0; k < NODES; k++)
            if (s->nodes[k].hides ||
                (s->nodes[k].current != 0 && is_tombstone(s->nodes[k].current)))
                return; /* one for all: what is at or below it has to be noted, too */
        next.others_floor = true;
        epoch_change(search, &next);
        next.floor = (uint8_t)kho_max(s->floor, OTHERS_FLOOR);
        STEP(search, &next, "the floor rises to %d for another key's tombstone", next.floor);
        return;
    }
    next.nodes[i].others_dropped = true;
    node_dropped(&next, &next.nodes[i], OTHERS_FLOOR);
    STEP(search, &next, "n%d drops another key's tombstone@%d", s->names[i], OTHERS_FLOOR);
}

/* --- Damage and joiners ----------------------------------------------------------------------- */

static bool some_hides(const struct state *s)
{
    bool hides = false;
    for (uint32_t i = 0; i < NODES; i++)
        hides |= s->nodes[i].hides;
    return hides;
}

static void damage_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct floors_bounds *bounds = search_bounds(search);
    struct state next = *s;
    struct node *node = &next.nodes[i];
    if (s->damages == bounds->damages || node->current == 0 || some_hides(s))
        return;
    next.damages++;
    next.epoch_raised = false;
    node->current = node->older;
    node->older = 0;
    node->hides = true;
    STEP(search, &next, "n%d loses %s, has %s now, and hides", s->names[i],
         said(s->nodes[i].current), said(node->current));
}

static void join_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct floors_bounds *bounds = search_bounds(search);
    struct state next = *s;
    struct node *node = &next.nodes[i];
    bool back = s->joins == 1;
    if (s->joins == bounds->joins || some_hides(s) || (back && !node->joined))
        return;
    if (!back) {
        next.former[0] = node->current;
        next.former[1] = node->older;
    }
    bool keeps = back && !search_keeps(search, FORMER_DISCARDS);
    next.joins++;
    next.epoch_raised = true;
    node->current = keeps ? s->former[0] : 0;
    node->older = keeps ? s->former[1] : 0;
    node->dropped = 0;
    node->joined = true;
    node->hides = true;
    for (uint32_t op = 0; op < OPS; op++)
        if (node->sent[op] > ON_ITS_WAY)
            node->sent[op] = NOT_SENT;
    node->noted = node->again = 0;
    epoch_change(search, &next);
    STEP(search, &next, "n%d is replaced by %s, which has %s", s->names[i],
         back ? "the one that was there before" : "an empty one", said(node->current));
}

/* The others are listed, and what they have is copied. */
static void repair_steps(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    struct node *node = &next.nodes[i];
    uint32_t listed = 0;
    if (!s->nodes[i].hides)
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
        STEP(search, &next, "repair lists n%d: %s", s->names[k], said(s->nodes[k].current));
    }
    if (listed < NODES - 1)
        return;
    next = *s;
    bool gone = is_tombstone(s->listed_version) && node->current == 0 &&
                counter_of(s->listed_version) <= node->dropped;
    if (s->listed_version != 0 && !gone)
        stores(node, s->listed_version);
    node->hides = false;
    next.listed_version = next.epoch_raised = 0;
    for (uint32_t k = 0; k < NODES; k++)
        next.nodes[k].listed = false;
    STEP(search, &next, "repair is done with n%d, which has %s now", s->names[i],
         said(node->current));
}

/* --- The model -------------------------------------------------------------------------------- */

/* An older tombstone of the key was dropped by two, and the third will do so at its next start. */
static void begins_late(struct state *s)
{
    s->ops[PUT] = (struct op){.phase = WRITING, .version = 4};
    s->floor = OTHERS_FLOOR;
    for (uint32_t i = 0; i < NODES; i++) {
        s->nodes[i].sent[PUT] = WAITING;
        s->nodes[i].dropped = 1;
    }
    s->nodes[0].current = 2 + DELETE;
}

static void floors_begin(void *state, const void *with)
{
    const struct floors_bounds *bounds = with;
    struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++) {
        s->names[i] = (uint8_t)i;
        s->nodes[i].current = bounds->there ? 2 : 0;
    }
    if (bounds->late)
        begins_late(s);
    if (!bounds->there)
        return;
    s->ops[PUT] = (struct op){.phase = DONE, .version = 2};
    s->newest = 2;
    s->seen = true;
}

static void floors_expand(struct search *search, const void *state)
{
    const struct floors_bounds *bounds = search_bounds(search);
    const struct state *s = state;
    op_steps(search, s, PUT);
    if (!bounds->no_delete)
        op_steps(search, s, DELETE);
    tombstone_steps(search, s);
    for (uint32_t i = 0; i < NODES; i++) {
        for (uint32_t k = i + 1; k < NODES; k++)
            get_steps(search, s, i, k);
        for (uint32_t k = 0; k < NODES; k++)
            mend_step(search, s, k, i);
        if (bounds->copier)
            copier_steps(search, s, i);
        segment_steps(search, s, i);
        restart_step(search, s, i);
        damage_steps(search, s, i);
        join_steps(search, s, i);
        repair_steps(search, s, i);
    }
}

/* What nobody looks at any more leaves nothing behind. */
static void floors_sort(void *state)
{
    struct state *s = state;
    bool copying = false;
    for (uint32_t i = 0; i < NODES; i++) {
        struct node *node = &s->nodes[i];
        for (uint32_t op = 0; op < OPS; op++)
            if (s->ops[op].phase == DONE && node->sent[op] > ON_ITS_WAY)
                node->sent[op] = NOT_SENT;
        copying |= !node->copied;
    }
    if (!copying)
        s->copier_version = 0;
    for (uint32_t i = 0; i < NODES; i++)
        s->nodes[i].moved &= s->copier_version != 0 && !s->nodes[i].copied;
    columns_sort(s->nodes, sizeof s->nodes[0], s->names, NODES);
}

static const char *floors_broken(const void *state)
{
    static const char *const promises[] = {
        [DELETED_IS_BACK] = "a get returns X, which was there before the delete that was "
                            "acknowledged",
        [LOST] = "a get misses X, which was acknowledged or read",
        [TWICE] = "X was read, was gone, and is back, though it was put once"};
    return promises[((const struct state *)state)->broken];
}

const struct model model_floors = {
    .name = "floors",
    .rules = "R7",
    .worlds = floors_worlds,
    .world_count = KHO_COUNT_OF(floors_worlds),
    .clauses = floors_clauses,
    .clause_count = KHO_COUNT_OF(floors_clauses),
    .state_size = sizeof(struct state),
    .state_hashed = offsetof(struct state, names),
    .begin = floors_begin,
    .expand = floors_expand,
    .sort = floors_sort,
    .broken = floors_broken,
};
