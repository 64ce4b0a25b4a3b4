/* sites.c: see sites.h.
 *
 * The archived maps show that a data set has left or returned, but a collector may have missed the
 * map that did it. The nodes' events between two maps then have the exact time.
 *
 * Failure: without such an event, the period reaches to the map that is further out. */
#include "client/tools/ops/audit/archive/sites.h"

#include <internal/base/family.h>
#include <internal/base/quantities.h>

#include "client/tools/ops/audit/archive/targets.h"
#include "client/tools/ops/base/memory.h"

enum {
    /* A map has its signer's time, and an event that of a node, which may get the map late. */
    SLACK_MS = 3600 * 1000,
    /* A site that was down is fenced only after its return, and normally within this time. */
    RETURN_MS = 24 * 3600 * 1000
};

uint64_t sites_collected_ms(const struct checkpoint *head)
{
    uint64_t collected_ms = UINT64_MAX;
    for (uint32_t i = 0; i < head->chain_count; i++)
        if (!head->chains[i].departed)
            collected_ms = kho_min(collected_ms, head->chains[i].collected_ms);
    return collected_ms != 0 && collected_ms != UINT64_MAX ? collected_ms : head->time_ms;
}

/* --- The periods of one site ------------------------------------------------------------------ */

/* Returns true for an event that makes the statement about a collection with the turn's name. */
static bool states(const struct access *event, const struct turn *turn, const char *statement)
{
    char *text = ops_format("collection '%s' is %s", turn->name, statement);
    const bool found = event->action == AUDIT_ACTION_MAP &&
                       memmem(event->text->data, event->text->len, text, strlen(text)) != nullptr;
    free(text);
    return found;
}

/* Returns the start of the earliest outage that has ended shortly before a fence, or else the time
 * of the fence. */
static uint64_t outage_start_ms(const struct search *events, uint64_t fence_ms)
{
    static const char STOPPED[] = "the shard stopped", STARTED[] = "the shard started";
    uint64_t start_ms = fence_ms;
    for (size_t i = 0; i < events->gap_count; i++) {
        const struct gap *gap = &events->gaps[i];
        if ((gap->flaws & FLAW_CRASH) != 0 && gap->until_ms + RETURN_MS >= fence_ms)
            start_ms = kho_min(start_ms, gap->from_ms);
    }

    uint64_t stopped_ms = fence_ms;
    for (size_t i = 0; i < events->access_count; i++) {
        const struct access *event = &events->accesses[i];
        const struct crypto_bytes *text = event->text;
        if (event->action != AUDIT_ACTION_NOTE)
            continue;
        if (kho_bytes_equal(text->data, text->len, STOPPED, strlen(STOPPED)))
            stopped_ms = event->time_ms;
        else if (kho_bytes_equal(text->data, text->len, STARTED, strlen(STARTED)) &&
                 event->time_ms + RETURN_MS >= fence_ms)
            start_ms = kho_min(start_ms, stopped_ms);
    }
    return start_ms;
}

/* Returns the period whose events can date a turn. */
static struct period events_period(const struct turn *turn)
{
    return (struct period){turn->after_ms - kho_min(turn->after_ms, RETURN_MS),
                           turn->at_ms + SLACK_MS};
}

/* Returns from when to when the events between two turns show the data set as away. A bound that
 * they do not show is UINT64_MAX or 0 respectively. */
static struct period read_events(const struct search *search, const struct turn *before,
                                 const struct turn *turn)
{
    struct search events;
    struct period away = {UINT64_MAX, 0};
    const int status = search_open(&events, search->dir);
    events.period = events_period(turn);
    events.events = true;
    if (status == 0)
        search_run(&events);

    for (size_t i = 0; i < events.access_count; i++) {
        const struct access *event = &events.accesses[i];
        const uint64_t epoch = access_map_epoch(event);
        if (epoch <= turn->after_epoch || epoch > turn->epoch)
            continue;

        if (states(event, before, "now fenced") || states(event, turn, "now fenced"))
            away.from_ms = kho_min(away.from_ms, outage_start_ms(&events, event->time_ms));
        if (states(event, turn, "now live") || states(event, turn, "no longer fenced"))
            away.until_ms = event->until_ms;
    }
    search_fini(&events);
    return away;
}

struct absence {
    struct period period;     /* it ends at UINT64_MAX if the data set has not returned */
    const struct turn *first; /* the data set's first turn in its archive */
};

struct absences {
    struct absence *items;
    size_t count;
};

/* Adds the periods in which the data set of the turn `first` was away. */
static void absences_add(struct absences *absences, const struct search *search,
                         const struct turn *first)
{
    const struct turn *before = first, *end = search->maps.turns + search->maps.turn_count;
    if (first->is_away || first->has_arrived)
        *ARRAY_PUSH(absences->items, absences->count) =
            (struct absence){{0, first->is_away ? UINT64_MAX : first->at_ms}, first};

    for (const struct turn *turn = first + 1; turn < end; turn++) {
        /* A data set that never returns is away until another one serves under its name. */
        const bool succeeds = before->is_away && strcmp(turn->name, before->name) == 0;
        if (turn->dataset != first->dataset && !succeeds)
            continue;

        /* A turn that is far from the searched period needs no exact time. */
        const bool matters = periods_overlap(events_period(turn), search->period);
        const struct period shown =
            matters ? read_events(search, before, turn) : (struct period){UINT64_MAX, 0};
        const bool is_fenced = shown.from_ms != UINT64_MAX;
        const bool has_left = !before->is_away && (turn->is_away || is_fenced);
        if (has_left)
            *ARRAY_PUSH(absences->items, absences->count) =
                (struct absence){{is_fenced ? shown.from_ms : turn->after_ms, UINT64_MAX}, first};
        if (!turn->is_away && (before->is_away || has_left)) {
            KHO_ASSERT(absences->items != nullptr);
            absences->items[absences->count - 1].period.until_ms =
                shown.until_ms != 0 ? shown.until_ms : turn->at_ms;
        }
        before = turn;
    }
}

/* Returns the first turn of a data set in an archive, or NULL. */
static const struct turn *first_turn(const struct search *search, uint64_t dataset)
{
    for (size_t i = 0; i < search->maps.turn_count; i++)
        if (search->maps.turns[i].dataset == dataset)
            return &search->maps.turns[i];
    return nullptr;
}

/* A copy is away only together with its original, or has stayed behind, so it does not count. */
static struct absences absences_find(const struct search *search)
{
    struct absences absences = {.count = 0};
    for (size_t i = 0; i < search->maps.turn_count; i++) {
        const struct turn *turn = &search->maps.turns[i];
        bool is_named = false;
        for (size_t k = 0; k < search->target_count; k++)
            is_named |= search->targets[k].is_named &&
                        family_line(search->targets[k].known->dataset) == turn->dataset;
        if (is_named && turn == first_turn(search, turn->dataset))
            absences_add(&absences, search, turn);
    }
    return absences;
}

/* --- Several sites ---------------------------------------------------------------------------- */

/* Returns since when an archive's cluster is known to have the data set, or 0 if it began there. */
static uint64_t held_since_ms(const struct turn *first)
{
    return first->is_away || first->has_arrived ? first->at_ms : 0;
}

/* Returns true if another archive's cluster is the one that an absence leads to. That rules out a
 * cluster in which a restore was merely tried earlier. */
static bool stands_in(const struct search *other, const struct absence *absence)
{
    const struct turn *theirs = first_turn(other, absence->first->dataset);
    if (theirs == nullptr || other->target_count == 0)
        return false;
    if (absence->period.from_ms == 0)
        return held_since_ms(theirs) < held_since_ms(absence->first);
    return other->maps.has_mirrored || !theirs->has_arrived ||
           theirs->at_ms >= absence->period.from_ms;
}

static void gaps_add(const struct search *first, struct search *search,
                     const struct absences *absences)
{
    const struct period searched = {kho_max(search->period.from_ms, search->head.expired_ms),
                                    search->period.until_ms};
    for (size_t i = 0; i < absences->count; i++) {
        const struct absence *absence = &absences->items[i];
        struct period open = absence->period;
        bool is_covered = false;
        for (const struct search *other = first; other != nullptr; other = other->next) {
            if (other == search || !stands_in(other, absence))
                continue;
            const uint64_t collected_ms = sites_collected_ms(&other->head);
            is_covered |= collected_ms >= kho_min(open.until_ms, search->until_ms);
            open.from_ms = kho_max(open.from_ms, collected_ms);
        }

        if (!is_covered && periods_overlap(open, searched))
            *ARRAY_PUSH(search->gaps, search->gap_count) = (struct gap){
                .elsewhere = true,
                .from_ms = open.from_ms,
                .until_ms = kho_min(open.until_ms, kho_max(search->until_ms, open.from_ms))};
    }
}

void sites_find_gaps(struct search *first)
{
    struct absences *all = nullptr;
    size_t count = 0;
    uint64_t latest_ms = 0, serving_ms = 0;
    for (const struct search *search = first; search != nullptr; search = search->next) {
        const struct absences own = *ARRAY_PUSH(all, count) = absences_find(search);
        bool serves = search->target_count > 0;
        for (size_t i = 0; i < own.count; i++)
            serves &= own.items[i].period.until_ms != UINT64_MAX;
        latest_ms = kho_max(latest_ms, sites_collected_ms(&search->head));
        serving_ms = kho_max(serving_ms, serves ? sites_collected_ms(&search->head) : 0);
    }

    /* The answer ends with the archive of the site that is in service. */
    struct absences *own = all;
    for (struct search *search = first; search != nullptr; search = search->next, own++) {
        search->until_ms = serving_ms != 0 ? serving_ms : latest_ms;
        gaps_add(first, search, own);
        free(own->items);
    }
    free(all);
}

void sites_join_accesses(struct search *first)
{
    uint8_t site = 1;
    for (struct search *other = first->next; other != nullptr; other = other->next, site++) {
        for (size_t i = 0; i < other->access_count; i++) {
            other->accesses[i].site = site;
            *ARRAY_PUSH(first->accesses, first->access_count) = other->accesses[i];
        }
        other->access_count = 0;
    }
    accesses_sort_by_time(first->accesses, first->access_count);
}

const struct search *sites_origin(const struct search *first, const struct access *access)
{
    for (unsigned site = access->site; site > 0; site--)
        first = first->next;
    return first;
}
