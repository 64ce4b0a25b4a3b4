/* locks.c: models R20. Once a value is chosen in a locked collection, no service replaces it.
 *
 * The only client is hostile, and has the right to write. It asks any node to vouch for any new
 * record under any ballot, and to sign any rewrite (R11). It keeps all signatures, and sends each
 * write that they allow to any replica, or never. Racing creators, torn writes, a replica that has
 * missed the first write and the reads that finish such writes are all among its steps. A repeated
 * put that proposed anything would have a new origin, so it is one of the other values.
 *
 * Time stands still. A value is either new, so its lock is running, or old. A wrong clock may show
 * any time at each step. The client's clock plays no part, because it may claim any date.
 *
 * Not modelled: suspects, epochs and rebalances, for which a voucher counts like a signed promise
 * (attested_rewrite.c), and the unlocked records of uploads.
 *
 * The implementation is in node/server/data/locked.c and vouched.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { NODES = 3, BALLOTS = 5 };
enum value { NOTHING, VALUE_X, VALUE_Y, TOMBSTONE, BACKDATED, RESTORED, VALUES };
static const char *const value_names[] = {
    "nothing", "X", "Y", "a tombstone", "a value that is dated back", "the old value"};

enum locks_clause {
    VOUCHED,
    QUORUM,
    NAMES_RECORD,
    KEY_IS_FREE,
    NOT_BACKDATED,
    BASE_NOT_OLDER,
    BASE_HAS_ENDED,
    OBEYS_PROMISE
};

static const struct clause locks_clauses[] = {
    [VOUCHED] = {"vouched", "even a replica without a record needs vouchers for a write", "race",
                 NULL},
    [QUORUM] = {"quorum", "a write has the vouchers of a quorum", "clock", NULL},
    [NAMES_RECORD] = {"names-record", "a voucher is valid for only one record", "race", NULL},
    [KEY_IS_FREE] = {"key-is-free", "a replica with a locked value vouches for no new record",
                     "race", NULL},
    [NOT_BACKDATED] = {"not-backdated", "a replica vouches for no value that is dated back",
                       "clock", NULL},
    [BASE_NOT_OLDER] = {"base-not-older", "the attested base is not below the replica's record",
                        "ended", NULL},
    [BASE_HAS_ENDED] = {"base-has-ended", "the lock of the attested base has ended", "race", NULL},
    [OBEYS_PROMISE] = {"obeys-promise", "a replica refuses a write below its promise", "race",
                       NULL},
};

struct locks_bounds {
    uint8_t values; /* the set of new records that the client may propose */
    uint8_t ballot_max;
    bool wrong_clock; /* node 0 has one */
    bool restored;    /* the key starts with an old value, which has the recent ballot 1 */
};

static const struct scenario locks_scenarios[] = {
    {"race", "two values and a delete for a new key, with three ballots",
     &(struct locks_bounds){.values = 1 << VALUE_X | 1 << VALUE_Y | 1 << TOMBSTONE,
                            .ballot_max = 3}},
    {"clock", "two values, of which one is dated back, with three ballots and one wrong clock",
     &(struct locks_bounds){
         .values = 1 << VALUE_X | 1 << BACKDATED, .ballot_max = 3, .wrong_clock = true}},
    {"ended", "two values for a restored key whose lock has ended, with three ballots",
     &(struct locks_bounds){
         .values = 1 << VALUE_X | 1 << VALUE_Y, .ballot_max = 4, .restored = true}},
};

struct replica {
    uint8_t ballot; /* of its record, or 0 */
    uint8_t promise;
    uint8_t stored;                 /* the set of ballots that it has ever stored */
    uint8_t signed_values[BALLOTS]; /* for each ballot, the set of values that it has signed */
    bool has_wrong_clock;
};

struct state {
    struct replica nodes[NODES];
    uint8_t value_of[BALLOTS]; /* the value that is stored under each ballot */
    uint8_t chosen;            /* a set of ballots */
    bool is_forked;
    uint8_t node_names[NODES];
};

static uint8_t bit(uint32_t index)
{
    return (uint8_t)(1u << index);
}

static bool is_value(uint8_t value)
{
    return value != NOTHING && value != TOMBSTONE;
}

/* --- Promises --------------------------------------------------------------------------------- */

/* Returns true if the client can attest a record that lifts the lock of the node's own. */
static bool has_base(const struct search *search, const struct state *s, const struct replica *node)
{
    for (uint32_t ballot = 1; ballot < BALLOTS; ballot++) {
        const uint8_t value = s->value_of[ballot];
        const bool has_ended = value >= TOMBSTONE || !search_enabled(search, BASE_HAS_ENDED);
        if (value != NOTHING && has_ended &&
            (ballot >= node->ballot || !search_enabled(search, BASE_NOT_OLDER)))
            return true;
    }
    return false;
}

static bool may_vouch(const struct search *search, const struct state *s,
                      const struct replica *node, uint8_t value)
{
    const struct locks_bounds *bounds = search_bounds(search);
    if ((bounds->values & bit(value)) == 0)
        return false;
    if (node->has_wrong_clock)
        return true;
    if (value == BACKDATED && search_enabled(search, NOT_BACKDATED))
        return false;
    return !is_value(s->value_of[node->ballot]) || has_base(search, s, node) ||
           !search_enabled(search, KEY_IS_FREE);
}

/* R11.3: some attested record between the node's own and the ballot has this value. */
static bool may_rewrite(const struct state *s, const struct replica *node, uint32_t ballot,
                        uint8_t value)
{
    for (uint32_t named = kho_max(node->ballot, 1); named < ballot; named++)
        if (s->value_of[named] == value)
            return true;
    return false;
}

static void promise_step(struct search *search, const struct state *s, uint32_t i, uint8_t ballot,
                         uint8_t value)
{
    const struct replica *node = &s->nodes[i];
    if (ballot <= node->ballot || ballot <= node->promise ||
        !(may_vouch(search, s, node, value) || may_rewrite(s, node, ballot, value)))
        return;
    struct state next = *s;
    next.nodes[i].promise = ballot;
    next.nodes[i].signed_values[ballot] =
        search_enabled(search, NAMES_RECORD) ? bit(value) : bit(VALUE_X) | bit(VALUE_Y);
    search_step(search, &next, "node %u signs ballot %u for %s", s->node_names[i], ballot,
                value_names[value]);
}

/* --- Writes ----------------------------------------------------------------------------------- */

static bool may_store(const struct search *search, const struct state *s,
                      const struct replica *node, uint8_t ballot, uint8_t value)
{
    if (ballot <= node->ballot || (ballot < node->promise && search_enabled(search, OBEYS_PROMISE)))
        return false;
    if (node->ballot == 0 && value <= VALUE_Y && !search_enabled(search, VOUCHED))
        return true;

    uint32_t signers = 0;
    for (uint32_t k = 0; k < NODES; k++)
        signers += (s->nodes[k].signed_values[ballot] & bit(value)) != 0;
    return signers >= (search_enabled(search, QUORUM) ? 2 : 1);
}

static void store_step(struct search *search, const struct state *s, uint32_t i, uint8_t ballot,
                       uint8_t value)
{
    if (!may_store(search, s, &s->nodes[i], ballot, value))
        return;
    struct state next = *s;
    next.is_forked = s->value_of[ballot] != NOTHING && s->value_of[ballot] != value;
    next.value_of[ballot] = value;
    next.nodes[i].ballot = ballot;
    next.nodes[i].stored |= bit(ballot);

    uint32_t holders = 0;
    for (uint32_t k = 0; k < NODES; k++)
        holders += (next.nodes[k].stored & bit(ballot)) != 0;
    next.chosen |= holders >= 2 ? bit(ballot) : 0;
    search_step(search, &next, "node %u stores %s under ballot %u", s->node_names[i],
                value_names[value], ballot);
}

/* --- The model -------------------------------------------------------------------------------- */

static void locks_begin(void *state, const void *opaque_bounds)
{
    const struct locks_bounds *bounds = opaque_bounds;
    struct state *s = state;
    for (uint32_t i = 0; i < NODES; i++) {
        s->node_names[i] = (uint8_t)i;
        s->nodes[i].ballot = bounds->restored;
    }
    s->nodes[0].has_wrong_clock = bounds->wrong_clock;
    s->value_of[1] = bounds->restored ? RESTORED : NOTHING;
}

static void locks_expand(struct search *search, const void *state)
{
    const struct locks_bounds *bounds = search_bounds(search);
    for (uint32_t i = 0; i < NODES; i++)
        for (uint8_t ballot = 1; ballot <= bounds->ballot_max; ballot++)
            for (uint8_t value = VALUE_X; value < VALUES; value++) {
                promise_step(search, state, i, ballot, value);
                store_step(search, state, i, ballot, value);
            }
}

static void locks_canonicalize(void *state)
{
    struct state *s = state;
    nodes_sort(s->nodes, sizeof s->nodes[0], s->node_names, NODES);
}

static const char *locks_violation(const void *state)
{
    const struct state *s = state;
    if (s->is_forked)
        return "two records are stored under one ballot";
    for (uint32_t low = 1; low < BALLOTS; low++) {
        const uint8_t value = s->value_of[low];
        const bool is_locked = (s->chosen & bit(low)) != 0 && is_value(value) && value != RESTORED;
        for (uint32_t high = low + 1; is_locked && high < BALLOTS; high++)
            if (s->value_of[high] != NOTHING && s->value_of[high] != value)
                return "a higher ballot replaces a chosen value that has just been written";
    }
    return NULL;
}

const struct model model_locks = {
    .name = "locks",
    .rules = "R20",
    .scenarios = locks_scenarios,
    .scenario_count = KHO_COUNT_OF(locks_scenarios),
    .clauses = locks_clauses,
    .clause_count = KHO_COUNT_OF(locks_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = offsetof(struct state, node_names),
    .init_state = locks_begin,
    .expand = locks_expand,
    .canonicalize = locks_canonicalize,
    .violation = locks_violation,
};
