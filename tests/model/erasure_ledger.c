/* erasure_ledger.c: models an erasure that runs beside a restore (R14.11, R14.12). Once both have
 * ended, no collection of the data set has the erased value. A newer value is never deleted.
 *
 * The data set has one key. The restore fills a copy from a backup that has the old value, and the
 * copy then takes over the name. The erasure deletes the key in the collections that it has found
 * at its start, and then writes the entry. After its receipt, the citizen may register again. Each
 * write is one step, because ballots.c covers the replicas.
 *
 * The implementation is in client/lib/erasure/ and client/tools/ops/erasure/ledger.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum { ORIGINAL, COPY, COLLECTIONS };
enum value { ABSENT, OLD, TOMBSTONE, NEW }; /* in the order of their versions */
enum erasure_step { RESOLVING, DELETING, RECORDING, CHECKING, RECEIPT };
enum restore_step { CREATING, FILLING, SWITCHING, APPLYING, RESTORED };

enum ledger_clause { REACHES_COPIES, NOTICES_SWITCH, APPLIES_AFTER, ONLY_OLDER };

static const struct clause ledger_clauses[] = {
    [REACHES_COPIES] = {"reaches-copies", "an erasure deletes in the trash and in filling copies",
                        "restore", NULL},
    [NOTICES_SWITCH] = {"notices-switch", "an erasure starts again if a copy has come into use",
                        "restore", NULL},
    [APPLIES_AFTER] = {"applies-after", "a restore applies the ledger again after the switch",
                       "restore", NULL},
    [ONLY_OLDER] = {"only-older", "an entry suppresses only older values", "restore", NULL},
};

static const struct scenario ledger_scenarios[] = {
    {"restore", "one erasure, one restore with a take-over, and a new registration", NULL},
};

struct state {
    uint8_t values[COLLECTIONS]; /* enum value */
    bool covered[COLLECTIONS];   /* the erasure has found the collection */
    uint8_t erasure, restore;    /* their next steps */
    uint8_t found_current;       /* the collection in use when the erasure began */
    bool has_entry;
    bool restore_knows;  /* the restore has read the entry before it began to fill the copy */
    bool registered;     /* the citizen has registered again */
    bool lost_new_value; /* the ledger has deleted that record */
};

static void ledger_begin(void *state, const void *bounds)
{
    (void)bounds;
    ((struct state *)state)->values[ORIGINAL] = OLD;
}

static uint32_t current(const struct state *s)
{
    return s->restore > SWITCHING ? COPY : ORIGINAL;
}

static bool must_cover(struct search *search, const struct state *s, uint32_t i)
{
    bool exists = i == ORIGINAL || s->restore > CREATING;
    return i == current(s) || (exists && search_enabled(search, REACHES_COPIES));
}

static void erasure_step(struct search *search, const struct state *s)
{
    static const char *const names[] = {"finds its collections", "deletes the key",
                                        "writes the entry", "checks its collections"};
    struct state next = *s;
    next.erasure++;
    next.has_entry |= s->erasure == RECORDING;
    if (s->erasure == RESOLVING)
        next.found_current = (uint8_t)current(s);
    if (s->erasure == CHECKING && s->found_current != current(s) &&
        search_enabled(search, NOTICES_SWITCH))
        next.erasure = RESOLVING;
    for (uint32_t i = 0; i < COLLECTIONS; i++) {
        if (s->erasure == RESOLVING)
            next.covered[i] = must_cover(search, s, i);
        if (s->erasure == DELETING && s->covered[i])
            next.values[i] = TOMBSTONE;
    }
    search_step(search, &next, "the erasure %s", names[s->erasure]);
}

static void restore_step(struct search *search, const struct state *s)
{
    static const char *const names[] = {"reads the ledger and creates the copy", "fills the copy",
                                        "takes over the name", "applies the ledger"};
    struct state next = *s;
    uint8_t value = s->values[COPY];
    next.restore++;
    if (s->restore == CREATING)
        next.restore_knows = s->has_entry;
    if (s->restore == FILLING && !s->restore_knows && value < OLD)
        next.values[COPY] = OLD;
    if (s->restore == APPLYING && s->has_entry && search_enabled(search, APPLIES_AFTER) &&
        (value == OLD || !search_enabled(search, ONLY_OLDER))) {
        next.values[COPY] = TOMBSTONE;
        next.lost_new_value = value == NEW;
    }
    search_step(search, &next, "the restore %s", names[s->restore]);
}

/* An erasure of a group deletes only the keys that a listing shows, so it may miss the copy's. */
static void listing_step(struct search *search, const struct state *s)
{
    struct state next = *s;
    next.erasure++;
    if (s->covered[ORIGINAL])
        next.values[ORIGINAL] = TOMBSTONE;
    search_step(search, &next, "the erasure deletes the key where its group has it");
}

static void ledger_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    if (s->erasure < RECEIPT)
        erasure_step(search, s);
    if (s->erasure == DELETING && s->values[COPY] == ABSENT)
        listing_step(search, s);
    if (s->restore < RESTORED)
        restore_step(search, s);
    if (s->erasure == RECEIPT && !s->registered) {
        struct state next = *s;
        next.registered = true;
        next.values[current(s)] = NEW;
        search_step(search, &next, "the citizen registers again");
    }
}

static void ledger_canonicalize(void *state)
{
    (void)state; /* the collections have different parts */
}

static const char *ledger_violation(const void *state)
{
    const struct state *s = state;
    if (s->lost_new_value)
        return "the ledger has deleted a record that is newer than the erasure";
    bool ended = s->erasure == RECEIPT && s->restore == RESTORED;
    return ended && (s->values[ORIGINAL] == OLD || s->values[COPY] == OLD)
               ? "a collection has the erased value"
               : NULL;
}

const struct model model_erasure_ledger = {
    .name = "erasure-ledger",
    .rules = "R14.11, R14.12",
    .scenarios = ledger_scenarios,
    .scenario_count = KHO_COUNT_OF(ledger_scenarios),
    .clauses = ledger_clauses,
    .clause_count = KHO_COUNT_OF(ledger_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = ledger_begin,
    .expand = ledger_expand,
    .canonicalize = ledger_canonicalize,
    .violation = ledger_violation,
};
