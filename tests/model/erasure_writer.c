/* erasure_writer.c: models the erasure of a group beside an import, an undo or a restore of keys
 * (R14.11). Once the erasure has its receipt, the group never has the old value.
 *
 * The group has one key, which starts with a value, a tombstone or nothing. The writer stores the
 * old value under a new version. The rule is checked in every state, so it also holds for a writer
 * that is paused or killed at any step. Each write is one step, because ballots.c covers the
 * replicas. No tombstone is purged meanwhile. One delete may be in doubt, and is then repeated
 * (R8). A catch-up is no step, because it keeps the tombstone's origin, which is the version here.
 *
 * The implementation is in client/lib/erasure/, and in client/tools/ops/erasure/guard.c. */
#include "tests/model/engine/models.h"

#include <internal/base/base.h>

enum value { ABSENT, TOMBSTONE, OLD };
enum erasure_step { LISTING, DELETING, RECORDING, RENEWING, RELISTING, RECEIPT };
enum writer_step { LOOKING_UP, RESERVING, READING, WRITING, ENDED };
enum { PLACEHOLDER = 1 }; /* the lowest version */

enum writer_clause { RESERVES, READS_AGAIN, CONDITIONAL, RENEWS, RELISTS, RESTARTS };

static const struct clause writer_clauses[] = {
    [RESERVES] = {"reserves", "a writer gives an absent key a placeholder", "absent", NULL},
    [READS_AGAIN] = {"reads-again", "a writer reads the ledger after each look-up", "value", NULL},
    [CONDITIONAL] = {"conditional", "a write requires the version of its look-up", "value", NULL},
    [RENEWS] = {"renews", "an erasure deletes its keys again after its entries", "value", NULL},
    [RELISTS] = {"relists", "a new tombstone counts as a further key of the group", "absent", NULL},
    [RESTARTS] = {"restarts", "an erasure starts again if a key has changed", "tombstone", NULL},
};

static const uint8_t first_values[] = {ABSENT, TOMBSTONE, OLD};

static const struct scenario writer_scenarios[] = {
    {"absent", "the key is new or purged", &first_values[ABSENT]},
    {"tombstone", "the key is deleted", &first_values[TOMBSTONE]},
    {"value", "the key has a record", &first_values[OLD]},
};

struct state {
    uint8_t value, version;  /* of the key */
    uint8_t erasure, writer; /* their next steps */
    uint8_t tombstone;       /* the version of the erasure's delete */
    uint8_t seen;            /* the version that the write requires */
    bool listed;             /* the erasure has found the key */
    bool has_entry;
    bool has_doubted; /* a delete was applied, but the erasure has not learned that */
    bool has_read;    /* the writer has read the ledger at least once */
};

static void store(struct state *s, enum value value)
{
    s->value = (uint8_t)value;
    s->version = (uint8_t)(kho_max(s->version, PLACEHOLDER) + 1);
}

static void writer_begin(void *state, const void *bounds)
{
    const uint8_t *first = bounds;
    if (*first != ABSENT)
        store(state, *first);
}

static void erasure_step(struct search *search, const struct state *s)
{
    static const char *const names[] = {"lists the group", "deletes its keys", "writes the entry",
                                        "deletes its keys again", "lists the group again"};
    struct state next = *s;
    bool changed = false;
    next.erasure++;
    if (s->erasure == LISTING) {
        next.listed = s->value != ABSENT;
    } else if (s->erasure == DELETING && s->listed) {
        store(&next, TOMBSTONE);
        next.tombstone = next.version;
    } else if (s->erasure == RECORDING) {
        next.has_entry = true;
        next.erasure = s->has_entry ? RECEIPT : RENEWING;
    } else if (s->erasure == RENEWING && s->listed) {
        changed = s->version != s->tombstone;
        if (!changed && search_enabled(search, RENEWS))
            store(&next, TOMBSTONE);
    } else if (s->erasure == RELISTING) {
        changed = s->value == OLD ||
                  (s->value == TOMBSTONE && !s->listed && search_enabled(search, RELISTS));
    }
    if (changed && search_enabled(search, RESTARTS))
        next.erasure = LISTING;
    search_step(search, &next, "the erasure %s", names[s->erasure]);
}

static void delete_in_doubt(struct search *search, const struct state *s)
{
    struct state next = *s;
    store(&next, TOMBSTONE);
    next.has_doubted = true;
    search_step(search, &next, "the erasure's delete is applied, but stays in doubt");
}

static void writer_step(struct search *search, const struct state *s)
{
    static const char *const names[] = {"looks the key up", "stores a placeholder if it needs one",
                                        "reads the ledger", "tries its write"};
    struct state next = *s;
    next.writer++;
    if (s->writer == LOOKING_UP) {
        next.seen = (uint8_t)kho_max(s->version, PLACEHOLDER);
    } else if (s->writer == RESERVING && s->value == ABSENT && search_enabled(search, RESERVES)) {
        next.value = TOMBSTONE;
        next.version = PLACEHOLDER;
    } else if (s->writer == READING && (!s->has_read || search_enabled(search, READS_AGAIN))) {
        next.has_read = true;
        next.writer = s->has_entry ? ENDED : WRITING;
    } else if (s->writer == WRITING && s->version > s->seen &&
               search_enabled(search, CONDITIONAL)) {
        next.writer = LOOKING_UP;
    } else if (s->writer == WRITING) {
        store(&next, OLD);
    }
    search_step(search, &next, "the writer %s", names[s->writer]);
}

static void writer_expand(struct search *search, const void *state)
{
    const struct state *s = state;
    if (s->erasure < RECEIPT)
        erasure_step(search, s);
    if (s->erasure == DELETING && s->listed && !s->has_doubted)
        delete_in_doubt(search, s);
    if (s->writer < ENDED)
        writer_step(search, s);
}

static void writer_canonicalize(void *state)
{
    (void)state; /* nothing is symmetric */
}

static const char *writer_violation(const void *state)
{
    const struct state *s = state;
    return s->erasure == RECEIPT && s->value == OLD ? "the group has the erased value" : NULL;
}

const struct model model_erasure_writer = {
    .name = "erasure-writer",
    .rules = "R14.11",
    .scenarios = writer_scenarios,
    .scenario_count = KHO_COUNT_OF(writer_scenarios),
    .clauses = writer_clauses,
    .clause_count = KHO_COUNT_OF(writer_clauses),
    .state_size = sizeof(struct state),
    .hashed_bytes = sizeof(struct state),
    .init_state = writer_begin,
    .expand = writer_expand,
    .canonicalize = writer_canonicalize,
    .violation = writer_violation,
};
