/* attested_rewrite.c: models R11. A hostile reader cannot forge a record, roll it back, store two
 * values under one ballot, or bring a record back after a delete.
 *
 * Honest writers take any free ballot, collect promises, and propose a successor of the highest
 * record that those report (R8). The reader obtains an attestation of everything that a node ever
 * has. It asks any node to sign any ballot, including a writer's, for any record. It keeps the
 * signatures for ever, and sends every rewrite that they allow. Honest rewrites are among its
 * steps.
 *
 * A record is chosen if a quorum has stored it. Reads and writes are linearizable if every record
 * with a higher ballot than a chosen one has the same value or a successor of it, so each state is
 * checked for that. A promise that another key or a restart raises only refuses more, so a restart
 * keeps the promise exactly, which is the worst case.
 *
 * Not modelled: the single steps of an epoch change and the end of a rebalance (see ballots.c),
 * holds, and the limits on ballots, which affect only progress.
 *
 * The implementation is in include/internal/proto/attestation.h, node/server/data/attested.c and
 * node/store/store_promise.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

/* Nodes 0 to 2 are the old placement. During a rebalance, nodes 1 to 3 are the new one. */
enum { NODES = 4, OLD_PLACEMENT = 0x7, NEW_PLACEMENT = 0xE, BALLOTS = 5, WRITERS = 2 };
/* VALUE_NONE stands for a key without a record, and for the tombstone that would rewrite it. */
enum value { VALUE_NONE, VALUE_X, VALUE_Y, VALUE_Z, FORGED, VALUES };
static const char *const value_names[] = {"nothing", "X", "Y", "Z", "a forged value"};

enum rewrite_clause {
    NAMED_ATTESTED,
    NAMED_EXISTS,
    NAMED_NOT_OLDER,
    ABOVE_NAMED,
    PROMISED_ONCE,
    PROMISE_MARK,
    NAMES_RECORD,
    QUORUM,
    SUSPECTS,
    BOTH_PLACEMENTS,
    SAME_EPOCH,
    OBEYS_PROMISE,
    NO_COPY
};

static const struct clause rewrite_clauses[] = {
    [NAMED_ATTESTED] = {"named-attested", "a PREPARE names a record that a replica has attested",
                        "rewrites", NULL},
    [NAMED_EXISTS] = {"named-exists", "a reader cannot rewrite a key that has no record", "absent",
                      NULL},
    [NAMED_NOT_OLDER] = {"named-not-older", "a replica with a higher version signs no promise",
                         "rewrites", NULL},
    [ABOVE_NAMED] = {"above-named", "the ballot is above the version of the named record",
                     "writers",
                     "a quorum has promised the ballot of an attested record, so it signs no lower "
                     "one; this clause is kept as a second guard"},
    [PROMISED_ONCE] = {"promised-once", "a ballot must be strictly above the promise", "rewrites",
                       NULL},
    [PROMISE_MARK] = {"promise-mark", "a restart does not lower a promise", "rewrites", NULL},
    [NAMES_RECORD] = {"names-record", "a signed promise is valid for only one record", "rewrites",
                      NULL},
    [QUORUM] = {"quorum", "a rewrite has the promises of a quorum of distinct replicas", "rewrites",
                NULL},
    [SUSPECTS] = {"suspects", "the promise of a suspect counts only if all replicas have promised",
                  "suspect", NULL},
    [BOTH_PLACEMENTS] = {"both-placements", "a rewrite has a quorum in each placement", "rebalance",
                         NULL},
    [SAME_EPOCH] = {"same-epoch", "an attestation is valid only in its epoch", "purge", NULL},
    [OBEYS_PROMISE] = {"obeys-promise", "a replica refuses a rewrite below its promise", "writers",
                       NULL},
    [NO_COPY] = {"no-copy", "a reader sends no copy", "writers", NULL},
};

struct rewrite_bounds {
    uint8_t writers;
    uint8_t ballot_max;
    bool absent;    /* the key starts without a record instead of with X under ballot 1 */
    bool suspect;   /* one replica may lose its last write */
    bool rebalance; /* the second epoch has two placements */
    bool purge;     /* Y is a tombstone, which is purged in the second epoch */
};

static const struct scenario rewrite_scenarios[] = {
    {"rewrites", "a write and a hostile reader, with three ballots",
     &(struct rewrite_bounds){.writers = 1, .ballot_max = 4}},
    {"writers", "two writes and a hostile reader, with three ballots",
     &(struct rewrite_bounds){.writers = 2, .ballot_max = 4}},
    {"absent", "the same for a key without a record",
     &(struct rewrite_bounds){.writers = 2, .ballot_max = 4, .absent = true}},
    {"suspect", "a write and a hostile reader; a replica loses its last write",
     &(struct rewrite_bounds){.writers = 1, .ballot_max = 4, .suspect = true}},
    {"rebalance", "a write and a hostile reader, with two ballots; a rebalance begins",
     &(struct rewrite_bounds){.writers = 1, .ballot_max = 3, .rebalance = true}},
    {"purge", "a delete and a hostile reader; the tombstone is purged",
     &(struct rewrite_bounds){.writers = 1, .ballot_max = 4, .purge = true}},
};

struct replica {
    uint8_t ballot; /* of its record, or 0 */
    uint8_t promise;
    uint8_t stored;   /* the set of ballots that it has ever stored */
    uint8_t promised; /* the set of writers that count its promise */
    bool suspect;
    uint8_t signed_as_suspect;      /* a set of ballots */
    uint8_t signed_values[BALLOTS]; /* for each ballot, the set of values that it has signed */
};

struct writer {
    uint8_t ballot;  /* 0 until it starts */
    uint8_t highest; /* the highest ballot that its promises report */
    bool proposing, ended;
};

enum violation { HOLDS, FORKED, FORGERY, KEY_CREATED };

struct state {
    struct replica nodes[NODES];
    struct writer writers[WRITERS];
    uint8_t value_of[BALLOTS]; /* the value that is stored under each ballot */
    uint8_t history[VALUES];   /* the set of a value and all of its predecessors */
    uint8_t attested;          /* the set of ballots whose records the reader can prove */
    uint8_t chosen;            /* a set of ballots */
    uint8_t checked;           /* the ballot of the tombstone that a repair has found everywhere */
    uint8_t watermark;
    bool second_epoch, joint, symmetric;
    uint8_t violation;
    uint8_t node_names[NODES];
};

static uint8_t bit(uint32_t index)
{
    return (uint8_t)(1u << index);
}

/* --- Quorums ---------------------------------------------------------------------------------- */

static bool voted(uint32_t placement, uint32_t responded, uint32_t suspects)
{
    return __builtin_popcount(responded & ~suspects & placement) >= 2 ||
           (responded & placement) == placement;
}

static bool is_quorum(const struct state *s, uint32_t responded, uint32_t suspects)
{
    return voted(OLD_PLACEMENT, responded, suspects) &&
           (!s->joint || voted(NEW_PLACEMENT, responded, suspects));
}

/* --- Replicas --------------------------------------------------------------------------------- */

static bool may_promise(const struct search *search, const struct state *s, uint32_t i,
                        uint32_t ballot)
{
    const struct replica *node = &s->nodes[i];
    return ballot > node->ballot && ballot > s->watermark &&
           (ballot > node->promise ||
            (ballot == node->promise && !search_enabled(search, PROMISED_ONCE)));
}

static void store_step(struct search *search, const struct state *s, uint32_t i, uint8_t ballot,
                       uint8_t value, const char *sender)
{
    if (ballot <= s->nodes[i].ballot || (s->nodes[i].ballot == 0 && ballot <= s->watermark))
        return;
    struct state next = *s;
    if (value == FORGED || value == VALUE_NONE)
        next.violation = value == FORGED ? FORGERY : KEY_CREATED;
    else if (s->value_of[ballot] != VALUE_NONE && s->value_of[ballot] != value)
        next.violation = FORKED;
    next.value_of[ballot] = value;
    next.nodes[i].ballot = ballot;
    next.nodes[i].stored |= bit(ballot);
    next.attested |= bit(ballot);
    uint32_t holders = 0;
    for (uint32_t k = 0; k < NODES; k++)
        holders |= (next.nodes[k].stored & bit(ballot)) != 0 ? bit(k) : 0;
    next.chosen |= is_quorum(s, holders, 0) ? bit(ballot) : 0;
    search_step(search, &next, "node %u stores %s under ballot %u from the %s", s->node_names[i],
                value_names[value], ballot, sender);
}

static void fault_steps(struct search *search, const struct state *s, uint32_t i)
{
    const struct rewrite_bounds *bounds = search_bounds(search);
    const struct replica *node = &s->nodes[i];
    struct state next = *s;
    if (!search_enabled(search, PROMISE_MARK)) {
        next.nodes[i].promise = 0;
        search_step(search, &next, "node %u restarts", s->node_names[i]);
    }
    if (node->ballot != 0 && node->ballot <= s->watermark) {
        next = *s;
        next.nodes[i].ballot = 0;
        search_step(search, &next, "node %u purges", s->node_names[i]);
    }
    if (bounds->suspect && node->ballot > 1 &&
        !(s->nodes[0].suspect || s->nodes[1].suspect || s->nodes[2].suspect)) {
        next = *s;
        next.nodes[i].ballot = (uint8_t)(31 - __builtin_clz(node->stored & ~bit(node->ballot)));
        next.nodes[i].suspect = true;
        search_step(search, &next, "node %u loses its last write", s->node_names[i]);
    }
}

/* --- Honest clients --------------------------------------------------------------------------- */

static void writer_prepare_step(struct search *search, const struct state *s, uint32_t w,
                                uint32_t i)
{
    uint8_t ballot = s->writers[w].ballot;
    if (!may_promise(search, s, i, ballot))
        return;
    struct state next = *s;
    struct writer *writer = &next.writers[w];
    uint32_t responded = 0, suspects = 0;
    next.nodes[i].promise = ballot;
    next.nodes[i].promised |= bit(w);
    writer->highest = (uint8_t)kho_max(writer->highest, s->nodes[i].ballot);
    for (uint32_t k = 0; k < NODES; k++) {
        responded |= (next.nodes[k].promised & bit(w)) != 0 ? bit(k) : 0;
        suspects |= next.nodes[k].suspect ? bit(k) : 0;
    }
    if (is_quorum(s, responded, suspects)) {
        next.history[VALUE_Y + w] = bit(VALUE_Y + w) | s->history[s->value_of[writer->highest]];
        *writer = (struct writer){.ballot = ballot, .proposing = true};
        for (uint32_t k = 0; k < NODES; k++)
            next.nodes[k].promised &= (uint8_t)~bit(w);
    }
    search_step(search, &next, "node %u promises ballot %u to the writer of %s", s->node_names[i],
                ballot, value_names[VALUE_Y + w]);
}

static void writer_steps(struct search *search, const struct state *s, uint32_t w, uint32_t nodes)
{
    const struct rewrite_bounds *bounds = search_bounds(search);
    const struct writer *writer = &s->writers[w];
    if (writer->ballot == 0) {
        /* The writers are interchangeable, so the second one takes the higher ballot. */
        uint8_t below = w == 0 ? 1 : s->writers[w - 1].ballot;
        for (uint8_t ballot = below + 1; below > 0 && ballot <= bounds->ballot_max; ballot++) {
            struct state next = *s;
            next.writers[w].ballot = ballot;
            search_step(search, &next, "the writer of %s draws ballot %u", value_names[VALUE_Y + w],
                        ballot);
        }
        return;
    }
    for (uint32_t i = 0; i < nodes && !writer->ended; i++) {
        if (!writer->proposing)
            writer_prepare_step(search, s, w, i);
        else if (writer->ballot >= s->nodes[i].promise)
            store_step(search, s, i, writer->ballot, (uint8_t)(VALUE_Y + w), "writer");
    }
}

static void epoch_steps(struct search *search, const struct state *s)
{
    const struct rewrite_bounds *bounds = search_bounds(search);
    struct state next = *s;
    uint8_t ballot = s->nodes[0].ballot;
    if (bounds->purge && s->checked == 0) {
        next.checked = ballot;
        if (s->value_of[ballot] == VALUE_Y && s->nodes[1].ballot == ballot &&
            s->nodes[2].ballot == ballot)
            search_step(search, &next, "a repair finds the tombstone Y on all replicas");
        return;
    }
    next.second_epoch = true;
    next.joint = bounds->rebalance;
    next.watermark = s->checked;
    next.writers[0].ended = s->writers[0].ballot != 0;
    if (search_enabled(search, SAME_EPOCH)) {
        next.attested = 0;
        for (uint32_t i = 0; i < NODES; i++) {
            memset(next.nodes[i].signed_values, 0, BALLOTS);
            next.attested |= s->nodes[i].ballot != 0 ? bit(s->nodes[i].ballot) : 0;
        }
    }
    search_step(search, &next, bounds->purge ? "the watermark rises" : "a rebalance begins");
}

/* --- The reader ------------------------------------------------------------------------------- */

/* Asks node i to sign each ballot for the value, which the reader says has the version `named`. */
static void sign_steps(struct search *search, const struct state *s, uint32_t i, uint32_t named,
                       uint32_t value)
{
    const struct rewrite_bounds *bounds = search_bounds(search);
    if (s->nodes[i].ballot > named && search_enabled(search, NAMED_NOT_OLDER))
        return;
    for (uint8_t ballot = 2; ballot <= bounds->ballot_max; ballot++) {
        if (!may_promise(search, s, i, ballot) ||
            (ballot <= named && search_enabled(search, ABOVE_NAMED)))
            continue;
        struct state next = *s;
        next.nodes[i].promise = ballot;
        next.nodes[i].signed_values[ballot] |=
            search_enabled(search, NAMES_RECORD) ? bit(value) : bit(value) | bit(FORGED);
        next.nodes[i].signed_as_suspect |= s->nodes[i].suspect ? bit(ballot) : 0;
        search_step(search, &next, "node %u signs ballot %u for %s", s->node_names[i], ballot,
                    value_names[value]);
    }
}

static bool rewrite_proven(const struct search *search, const struct state *s, uint32_t ballot,
                           uint32_t value)
{
    uint32_t signers = 0, suspects = 0;
    for (uint32_t i = 0; i < NODES; i++) {
        signers |= (s->nodes[i].signed_values[ballot] & bit(value)) != 0 ? bit(i) : 0;
        if ((s->nodes[i].signed_as_suspect & bit(ballot)) != 0 && search_enabled(search, SUSPECTS))
            suspects |= bit(i);
    }
    if (!search_enabled(search, QUORUM))
        return signers != 0;
    if (s->joint && !search_enabled(search, BOTH_PLACEMENTS))
        return voted(NEW_PLACEMENT, signers, suspects);
    return is_quorum(s, signers, suspects);
}

static void reader_steps(struct search *search, const struct state *s, uint32_t nodes)
{
    for (uint8_t ballot = 1; ballot < BALLOTS; ballot++) {
        for (uint32_t i = 0; i < nodes && (s->attested & bit(ballot)) != 0; i++) {
            sign_steps(search, s, i, ballot, s->value_of[ballot]);
            if (!search_enabled(search, NO_COPY))
                store_step(search, s, i, ballot, s->value_of[ballot], "reader's copy");
        }
        for (uint8_t value = VALUE_NONE; value < VALUES; value++) {
            bool proven = rewrite_proven(search, s, ballot, value);
            for (uint32_t i = 0; i < nodes && proven; i++)
                if (ballot >= s->nodes[i].promise || !search_enabled(search, OBEYS_PROMISE))
                    store_step(search, s, i, ballot, value, "reader");
        }
    }
    for (uint32_t i = 0; i < nodes; i++) {
        if (!search_enabled(search, NAMED_ATTESTED))
            sign_steps(search, s, i, 1, FORGED);
        if (!search_enabled(search, NAMED_EXISTS))
            sign_steps(search, s, i, 0, VALUE_NONE);
    }
}

/* --- The model -------------------------------------------------------------------------------- */

static void rewrite_begin(void *state, const void *opaque_bounds)
{
    const struct rewrite_bounds *bounds = opaque_bounds;
    struct state *s = state;
    s->symmetric = !bounds->rebalance;
    for (uint32_t i = 0; i < NODES; i++)
        s->node_names[i] = (uint8_t)i;
    if (bounds->absent)
        return;
    for (uint32_t i = 0; i < 3; i++)
        s->nodes[i] = (struct replica){.ballot = 1, .stored = bit(1)};
    s->value_of[1] = VALUE_X;
    s->history[VALUE_X] = bit(VALUE_X);
    s->attested = s->chosen = bit(1);
}

static void rewrite_expand(struct search *search, const void *state)
{
    const struct rewrite_bounds *bounds = search_bounds(search);
    const struct state *s = state;
    uint32_t nodes = s->joint ? 4 : 3;
    for (uint32_t w = 0; w < bounds->writers; w++)
        writer_steps(search, s, w, nodes);
    reader_steps(search, s, nodes);
    for (uint32_t i = 0; i < nodes; i++)
        fault_steps(search, s, i);
    if ((bounds->purge || bounds->rebalance) && !s->second_epoch)
        epoch_steps(search, s);
}

static void rewrite_canonicalize(void *state)
{
    struct state *s = state;
    if (s->symmetric)
        nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, 3);
}

static const char *rewrite_violation(const void *state)
{
    static const char *const descriptions[] = {
        [FORKED] = "two values are stored under one ballot",
        [FORGERY] = "a replica stores a value that nobody has written",
        [KEY_CREATED] = "a reader has created a record for a key that nobody has written"};
    const struct state *s = state;
    if (s->violation != HOLDS)
        return descriptions[s->violation];
    for (uint32_t low = 1; low < BALLOTS; low++)
        for (uint32_t high = low + 1; (s->chosen & bit(low)) != 0 && high < BALLOTS; high++)
            if (s->value_of[high] != VALUE_NONE &&
                (s->history[s->value_of[high]] & bit(s->value_of[low])) == 0)
                return "a higher ballot has a value that does not follow from a chosen one";
    return NULL;
}

const struct model model_attested_rewrite = {
    .name = "rewrites",
    .rules = "R11, R8",
    .scenarios = rewrite_scenarios,
    .scenario_count = KHO_COUNT_OF(rewrite_scenarios),
    .clauses = rewrite_clauses,
    .clause_count = KHO_COUNT_OF(rewrite_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = rewrite_begin,
    .expand = rewrite_expand,
    .canonicalize = rewrite_canonicalize,
    .violation = rewrite_violation,
};
