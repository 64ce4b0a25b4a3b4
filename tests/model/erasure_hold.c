/* erasure_hold.c: models a legal hold that is added while its record is erased (R14.7). The two
 * never both succeed.
 *
 * The hold names one record. The seal changes the map, and the erasure learns of that at its next
 * step. A delete or a put of entries is still completed then, and the erasure starts again.
 *
 * The implementation is in client/lib/erasure/, and in client/tools/ops/hold/hold.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum erasure_step { SEARCHING, DELETING, RECORDING, SEARCHING_LATE, RECEIPT, REFUSED };
enum hold_step { COPYING, SEALING, CHECKING, HELD, FAILED };

enum hold_clause { CHECKS, RESTARTS, SEARCHES_LATE };

static const struct clause hold_clauses[] = {
    [CHECKS] = {"checks", "a hold reads the ledger after its seal", "record", NULL},
    [RESTARTS] = {"restarts", "a new map restarts an erasure that writes its entries", "record",
                  NULL},
    [SEARCHES_LATE] = {"searches-late", "an erasure that has deleted searches the holds again",
                       "record", NULL},
};

static const struct scenario hold_scenarios[] = {{"record", "the key has a record", NULL}};

struct state {
    uint8_t erasure, hold; /* their next steps */
    bool is_deleted, has_entry;
    bool is_sealed;
    bool knows_seal;   /* the map of the erasure's attempt has the sealed hold */
    bool has_searched; /* in this attempt */
};

static void hold_begin(void *state, const void *bounds)
{
    (void)state, (void)bounds;
}

static void erasure_step(struct search *search, const struct state *s)
{
    static const char *const names[] = {"begins an attempt", "deletes the record",
                                        "writes the entry", "searches the holds again"};
    struct state next = *s;
    next.erasure++;
    if (s->erasure == SEARCHING) {
        next.knows_seal = s->is_sealed;
        next.has_searched = !s->is_deleted;
        if (next.has_searched && s->is_sealed)
            next.erasure = REFUSED;
    } else if (s->erasure == DELETING) {
        next.is_deleted = true;
    } else if (s->erasure == RECORDING) {
        next.has_entry = true;
        if (s->knows_seal != s->is_sealed && search_enabled(search, RESTARTS))
            next.erasure = SEARCHING;
        else if (s->has_searched || !search_enabled(search, SEARCHES_LATE))
            next.erasure = RECEIPT;
    } else if (s->knows_seal) {
        next.erasure = REFUSED;
    }
    search_step(search, &next, "the erasure %s", names[s->erasure]);
}

static void hold_step(struct search *search, const struct state *s)
{
    static const char *const names[] = {"copies the record", "is sealed", "reads the ledger"};
    struct state next = *s;
    next.hold++;
    if ((s->hold == COPYING && s->is_deleted) ||
        (s->hold == CHECKING && s->has_entry && search_enabled(search, CHECKS)))
        next.hold = FAILED;
    next.is_sealed = next.hold == CHECKING || next.hold == HELD;
    search_step(search, &next, "the hold %s", names[s->hold]);
}

static void hold_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    if (s->erasure < RECEIPT)
        erasure_step(search, s);
    if (s->hold < HELD)
        hold_step(search, s);
}

static void hold_canonicalize(void *state)
{
    (void)state; /* nothing is symmetric */
}

static const char *hold_violation(const void *state)
{
    const struct state *s = state;
    return s->erasure == RECEIPT && s->hold == HELD ? "the hold has the erased record" : NULL;
}

const struct model model_erasure_hold = {
    .name = "erasure-hold",
    .rules = "R14.7",
    .scenarios = hold_scenarios,
    .scenario_count = KHO_COUNT_OF(hold_scenarios),
    .clauses = hold_clauses,
    .clause_count = KHO_COUNT_OF(hold_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = hold_begin,
    .expand = hold_expand,
    .canonicalize = hold_canonicalize,
    .violation = hold_violation,
};
