/* attested_copy.c: models R11 in a register collection. A hostile reader cannot forge a record,
 * roll it back, or bring it back after a delete.
 *
 * All replicas start with the value X. An honest client deletes the key, and another one then puts
 * Y. Their messages reach any replicas at any time. A repair purges the tombstone as in R7, and
 * the nodes enter each epoch one by one. A former replica still has X.
 *
 * The reader obtains an attestation of everything that a node ever has, keeps it for ever, and
 * sends any copy to any replica. It can always ask for the current purge generation, so that guard
 * is left out. Honest write-backs and repairs are among its steps. Each state is checked for what a
 * get would return from every pair of replicas.
 *
 * The model shows that only the epoch protects a purge, and that this is enough: every replica has
 * the tombstone before the epoch of the purge begins, so nobody attests X in that epoch. It assumes
 * what R7 does, that the delete itself has ended when its tombstone is old enough to purge.
 *
 * The implementation is in include/proto/attestation.h and node/server/data/attested.c. */
#include "tests/model/models.h"

#include <base/base.h>

enum { NODES = 3, EPOCHS = 3 };
/* The versions of the key, in ascending order. */
enum version { ABSENT, VALUE_X, TOMBSTONE, VALUE_Y, FORGED };
static const char *const version_names[] = {"nothing", "X", "the tombstone", "Y", "a forged value"};

enum copy_clause { ATTESTED, BY_REPLICA, SAME_EPOCH, CHECKED_BEFORE };

static const struct clause copy_clauses[] = {
    [ATTESTED] = {"attested", "a copy needs an attestation of exactly its record", "purge", NULL},
    [BY_REPLICA] = {"by-replica", "only a current replica may attest", "purge", NULL},
    [SAME_EPOCH] = {"same-epoch", "an attestation is valid only in its epoch", "purge", NULL},
    [CHECKED_BEFORE] = {"checked-before",
                        "all replicas have the tombstone before the epoch of the purge begins",
                        "purge", NULL},
};

static const struct scenario copy_scenarios[] = {
    {"purge", "a delete, a put, a purge, another epoch, and a reader that replays anything", NULL},
};

enum purge_phase { FIRST_CHECK, SECOND_CHECK, PURGING };
/* What a check of the purge has seen. Other keys' tombstones keep a purge going, so it also
 * proceeds if no replica has this one. */
enum seen { UNCHECKED, SEEN_TOMBSTONE, SEEN_NONE };

struct replica {
    uint8_t version; /* enum version */
    uint8_t epoch;
    uint8_t seen;   /* enum seen, in the current check */
    bool watermark; /* it has purged up to the tombstone's counter */
    uint8_t unused[4];
};

struct state {
    struct replica nodes[NODES];
    uint8_t attested[EPOCHS]; /* for each epoch, the set of versions that the reader can prove */
    uint8_t epoch;            /* the newest one */
    uint8_t phase;            /* enum purge_phase */
    uint8_t purge_epoch;
    uint8_t expected; /* enum seen: the result that each check must have */
    bool delete_ended;
    uint8_t visible; /* the highest version that a put, a delete or a get may have completed with */
    uint8_t node_names[NODES];
};

/* Gives the reader every attestation that it can get now, and notes what a majority has. */
static void observe(struct state *s)
{
    for (uint32_t i = 0; i < NODES; i++) {
        const struct replica *node = &s->nodes[i], *other = &s->nodes[(i + 1) % NODES];
        if (node->version != ABSENT)
            s->attested[node->epoch] |= (uint8_t)(1u << node->version);
        s->visible = (uint8_t)kho_max(s->visible, kho_min(node->version, other->version));
    }
}

static void copy_begin(void *state, const void *bounds)
{
    struct state *s = state;
    (void)bounds;
    for (uint32_t i = 0; i < NODES; i++) {
        s->nodes[i].version = VALUE_X;
        s->node_names[i] = (uint8_t)i;
    }
    observe(s);
}

static void store_step(struct search *search, const struct state *s, uint32_t i, uint8_t version,
                       const char *sender)
{
    const struct replica *node = &s->nodes[i];
    if (version <= node->version ||
        (version == TOMBSTONE && node->version == ABSENT && node->watermark))
        return;
    struct state next = *s;
    next.nodes[i].version = version;
    search_step(search, &next, "node %u stores %s from the %s", s->node_names[i],
                version_names[version], sender);
}

static void reader_steps(struct search *search, const struct state *s, uint32_t i)
{
    uint32_t provable = s->attested[s->nodes[i].epoch];
    for (uint32_t epoch = 0; epoch < EPOCHS && !search_enabled(search, SAME_EPOCH); epoch++)
        provable |= s->attested[epoch];
    if (!search_enabled(search, BY_REPLICA))
        provable |= 1u << VALUE_X;
    if (!search_enabled(search, ATTESTED))
        provable |= 1u << FORGED;
    for (uint8_t version = VALUE_X; version <= FORGED; version++)
        if ((provable >> version & 1) != 0)
            store_step(search, s, i, version, "reader");
}

static void check_step(struct search *search, const struct state *s, uint32_t i)
{
    const struct replica *node = &s->nodes[i];
    uint8_t seen = node->version == TOMBSTONE ? SEEN_TOMBSTONE : SEEN_NONE;
    if (node->seen != UNCHECKED || node->epoch != s->purge_epoch ||
        (s->expected != UNCHECKED && s->expected != seen))
        return;
    struct state next = *s;
    next.nodes[i].seen = next.expected = seen;
    next.delete_ended = true;
    search_step(search, &next, "the repair finds %s on node %u", version_names[node->version],
                s->node_names[i]);
}

static void phase_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    bool first = s->phase == FIRST_CHECK, checked = true;
    for (uint32_t i = 0; i < NODES; i++) {
        checked &= s->nodes[i].seen != UNCHECKED;
        next.nodes[i].seen = UNCHECKED;
    }
    next.phase++;
    if (!first && checked) {
        search_step(search, &next, "the repair decides to purge");
    } else if (first && s->epoch == s->purge_epoch &&
               (checked || !search_enabled(search, CHECKED_BEFORE))) {
        next.purge_epoch = ++next.epoch;
        search_step(search, &next, "the watermark rises in epoch %u", next.epoch);
    }
}

/* A node purges on request, and again whenever it restarts. */
static void purge_step(struct search *search, const struct state *s, uint32_t i)
{
    struct state next = *s;
    next.nodes[i].watermark = true;
    if (s->nodes[i].version == TOMBSTONE)
        next.nodes[i].version = ABSENT;
    search_step(search, &next, "node %u purges", s->node_names[i]);
}

static void copy_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++) {
        if (!s->delete_ended && s->nodes[i].epoch == 0)
            store_step(search, s, i, TOMBSTONE, "writer");
        store_step(search, s, i, VALUE_Y, "writer");
        reader_steps(search, s, i);
        if (s->phase == PURGING)
            purge_step(search, s, i);
        else
            check_step(search, s, i);
        if (s->nodes[i].epoch < s->epoch) {
            struct state next = *s;
            next.nodes[i].epoch = s->epoch;
            search_step(search, &next, "node %u enters epoch %u", s->node_names[i], s->epoch);
        }
    }
    if (s->phase != PURGING)
        phase_step(search, s);
    if (s->phase != FIRST_CHECK && s->epoch + 1 < EPOCHS) {
        struct state next = *s;
        next.epoch++;
        search_step(search, &next, "an admin commits epoch %u", next.epoch);
    }
}

static void copy_canonicalize(void *state)
{
    struct state *s = state;
    observe(s);
    nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
}

static const char *copy_violation(const void *state)
{
    const struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++) {
        uint64_t found = kho_max(s->nodes[i].version, s->nodes[(i + 1) % NODES].version);
        if (found == FORGED)
            return "a get returns a value that nobody has written";
        if (found == VALUE_X && s->visible == TOMBSTONE)
            return "a get returns the record, although its delete has completed";
        if (found < s->visible && s->visible != TOMBSTONE)
            return "a get returns an older version than one that has completed";
    }
    return NULL;
}

const struct model model_attested_copy = {
    .name = "copies",
    .rules = "R11, R7",
    .scenarios = copy_scenarios,
    .scenario_count = KHO_COUNT_OF(copy_scenarios),
    .clauses = copy_clauses,
    .clause_count = KHO_COUNT_OF(copy_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = copy_begin,
    .expand = copy_expand,
    .canonicalize = copy_canonicalize,
    .violation = copy_violation,
};
