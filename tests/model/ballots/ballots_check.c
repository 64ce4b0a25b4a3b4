/* ballots_check.c: the readers of the model of R8, and the guarantees that they rely on.
 *
 * Readers are not processes here. The model assumes the worst that any number of them could do: a
 * version counts as chosen as soon as a majority of each placement has held or acknowledged it in
 * one epoch, each replica at its own time. Suspect and damaged replicas count towards that
 * majority, because a replica can lose a version but cannot invent one. */
#include "tests/model/ballots/ballots.h"

bool value_descends(const struct state *s, uint32_t value, uint32_t ancestor)
{
    while (value != ancestor && value != 0)
        value = s->ballots[value].predecessor;
    return value == ancestor;
}

/* --- Chosen versions -------------------------------------------------------------------------- */

uint32_t version_holders(const struct state *s, uint32_t version)
{
    uint32_t holders = 0;
    for (uint32_t i = 0; i < node_count(s); i++)
        holders |= (uint32_t)set_has(s->nodes[i].reported, version) << i;
    return holders;
}

void version_choose(struct state *s, uint32_t version)
{
    uint8_t value = s->ballots[version].value;
    s->chosen |= set_of(version);
    /* An append has no condition, so it follows the values that lower ballots choose while it runs.
     */
    uint8_t *replaced = &s->ballots[s->unprepared].predecessor;
    if (version < s->unprepared && value_descends(s, value, *replaced))
        *replaced = value;
    if (value_descends(s, value, s->newest))
        s->newest = value;
    else if (!value_descends(s, s->newest, value))
        s->violation = FORK;
}

void reports_update(struct search *search, struct state *s)
{
    uint32_t undecided = 0;
    for (uint32_t i = 0; i < node_count(s); i++) {
        s->nodes[i].reported |= set_of(s->nodes[i].version);
        undecided |= s->nodes[i].reported & ~(uint32_t)s->chosen;
    }
    for (; undecided != 0; undecided &= undecided - 1) {
        uint32_t version = (uint32_t)__builtin_ctz(undecided);
        uint32_t holders = version_holders(s, version);
        if ((is_majority(s, previous_placement(s), holders) &&
             is_majority(s, current_placement(s), holders)) ||
            !search_enabled(search, READ_CHOSEN))
            version_choose(s, version);
    }
    /* Reports of a chosen version no longer matter. Without them, equivalent states merge. */
    for (uint32_t i = 0; i < node_count(s); i++)
        s->nodes[i].reported &= (uint8_t)~s->chosen;
    pass_update(s);
}

/* --- Gets ------------------------------------------------------------------------------------- */

/* Returns true if `version` is the highest one that some quorum reports. A get then returns or
 * rewrites it. */
static bool is_highest_of_quorum(struct search *search, const struct state *s, uint32_t version)
{
    uint32_t votes = 0, responded = 0;
    bool reported = false;
    for (uint32_t i = 0; i < node_count(s); i++) {
        const struct node *node = &s->nodes[i];
        if (!is_replica(s, i) || node->health == DAMAGED || node->version > version)
            continue;
        reported |= node->version == version;
        responded |= set_of(i);
        if (node->health != SUSPECT || !search_enabled(search, SUSPECT_READ_NO_VOTE))
            votes |= set_of(i);
    }
    return reported && is_quorum(s, previous_placement(s), votes, responded) &&
           is_quorum(s, current_placement(s), votes, responded);
}

/* --- Writes in doubt -------------------------------------------------------------------------- */

enum verdict { IN_DOUBT, APPLIED, NOT_APPLIED };

/* Returns what the writer of ballot `b` concludes from the chosen record with this version. */
static enum verdict verdict_of(struct search *search, const struct state *s, uint32_t b,
                               uint32_t version)
{
    const struct ballot *record = &s->ballots[version];
    uint8_t origin = s->ballots[b].origin;
    if (version < b && search_enabled(search, VERDICT_ABOVE))
        return IN_DOUBT;
    if (record->origin == origin || record->parent == origin || record->parent == lineage_of(b))
        return APPLIED;
    /* A version at or below the watermark stands for a read from before the watermark rose. */
    if (b <= s->watermark && version > s->watermark && search_enabled(search, VERDICT_WATERMARK))
        return IN_DOUBT;
    bool overruled =
        record->parent < (search_enabled(search, KEPT_AGE_VERDICT) ? origin : lineage_of(b));
    return overruled || !search_enabled(search, VERDICT_PARENT) ? NOT_APPLIED : IN_DOUBT;
}

/* Returns true if `value` is write `b` or one of its successors. The writes that keep the age of
 * one value all store it unchanged under the same origin, so any of them stands for the others. */
static bool write_precedes(const struct state *s, uint32_t b, uint32_t value)
{
    const struct ballot *own = &s->ballots[b];
    for (; value != 0; value = s->ballots[value].predecessor)
        if (s->ballots[value].origin == own->origin && s->ballots[value].parent == own->parent)
            return true;
    return false;
}

/* A chosen version stays chosen, so each verdict is checked again in all later states. */
static void verdict_steps(struct search *search, const struct state *s, uint32_t version)
{
    for (uint32_t b = 1; b <= BALLOTS_MAX; b++) {
        if (s->ballots[b].value != b)
            continue;
        enum verdict verdict = verdict_of(search, s, b, version);
        if ((verdict == APPLIED && !write_precedes(s, b, s->ballots[version].value)) ||
            (verdict == NOT_APPLIED && value_descends(s, s->newest, b))) {
            struct state next = *s;
            next.violation = FALSE_VERDICT;
            search_step(search, &next, "version %u shows that write %u was %s", version, b,
                        verdict == APPLIED ? "applied" : "not applied");
        }
    }
}

void check_steps(struct search *search, const struct state *s)
{
    /* While the count rises, a write must succeed if all replicas acknowledge it. */
    if (!is_majority(s, previous_placement(s), current_placement(s) | previous_placement(s))) {
        struct state next = *s;
        next.violation = NO_QUORUM;
        search_step(search, &next, "all replicas acknowledge a write");
    }

    /* A higher ballot has got its promises after the delete had begun, so it may follow that. */
    if (s->newest < s->needless && !s->ballots[s->newest].tombstone) {
        struct state next = *s;
        next.violation = DELETE_UNDONE;
        search_step(search, &next, "a get returns value %d after the delete of ballot %d",
                    s->newest, s->needless);
    }

    for (uint32_t version = 0; version <= BALLOTS_MAX; version++) {
        if (set_has(s->chosen, version))
            verdict_steps(search, s, version);
        if (!value_descends(s, s->ballots[version].value, s->newest) &&
            is_highest_of_quorum(search, s, version)) {
            struct state next = *s;
            next.violation = STALE_READ;
            search_step(search, &next, "a quorum reports version %u, but value %d is chosen",
                        version, s->newest);
        }
    }
}
