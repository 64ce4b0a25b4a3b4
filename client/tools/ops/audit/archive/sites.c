/* sites.c: see sites.h.
 *
 * The archived maps show that a data set has left or returned, but a collector may have missed the
 * map that did it. The nodes' events between two maps then have the exact time.
 *
 * Failure: without such an event, the period reaches to the map that is further out. A site that is
 * cut off logs no outage, and its mirror may be promoted long before the fence. Unless an outage or
 * the mirror's last copy dates the failover, the period therefore reaches to the previous turn. */
#include "client/tools/ops/audit/archive/sites.h"

#include <internal/base/family.h>
#include <internal/base/quantities.h>

#include "client/tools/ops/audit/archive/targets.h"
#include "client/tools/ops/base/memory.h"

enum {
    /* A map has its signer's time, and an event that of a node, which may get the map late. */
    SLACK_MS = 3600 * 1000,
    /* A site that was down is fenced only after its return, and normally within this time. */
    RETURN_MS = 24 * 3600 * 1000,
    /* A fence that no archived map shows is found this far outside the searched period. */
    UNSEEN_MS = 14 * RETURN_MS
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

/* Returns true for an event that makes the statement about a collection with this name. */
static bool states(const struct access *event, const char *name, const char *statement)
{
    char *text = ops_format("collection '%s' is %s", name, statement);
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

/* Finds the events of a period in the archive of `search`. Call search_fini() afterwards. */
static void events_find(const struct search *search, struct period period, struct search *ret)
{
    const int status = search_open(ret, search->dir);
    ret->period = period;
    ret->events = true;
    if (status == 0)
        search_run(ret);
}

/* Returns true if an admin has followed the turn's collection after its fence. That is a mirror's
 * last copy, which cannot run once its target is promoted. */
static bool was_mirrored_after(const struct search *search, const struct turn *turn,
                               uint64_t fence_ms)
{
    static const struct crypto_bytes ANY_KEY = {(const uint8_t *)"k", 1};
    struct search feeds;
    const int status = search_open(&feeds, search->dir);
    feeds.period = (struct period){fence_ms, fence_ms + RETURN_MS};
    if (status == 0 && search_add(&feeds, turn->name, ANY_KEY, false) == 0)
        search_run(&feeds);

    bool found = false;
    for (size_t i = 0; i < feeds.access_count; i++) {
        const struct access *access = &feeds.accesses[i];
        found |= access->collection == turn->collection &&
                 (access->verbs & 1u << VERB_FOLLOWED) != 0 &&
                 strcmp(access_sender(access).role, "admin") == 0;
    }
    search_fini(&feeds);
    return found;
}

/* What the events between two turns show. */
struct shown {
    struct period away; /* a bound that they do not show is UINT64_MAX or 0 respectively */
    uint64_t fence_ms;  /* of the first fence, or UINT64_MAX */
};

static const struct shown NOTHING_SHOWN = {{UINT64_MAX, 0}, UINT64_MAX};

static struct shown read_events(const struct search *search, const struct turn *before,
                                const struct turn *turn)
{
    struct search events;
    struct shown shown = NOTHING_SHOWN;
    events_find(search, events_period(turn), &events);
    for (size_t i = 0; i < events.access_count; i++) {
        const struct access *event = &events.accesses[i];
        const uint64_t epoch = access_map_epoch(event);
        if (epoch <= turn->after_epoch || epoch > turn->epoch)
            continue;

        if (states(event, before->name, "now fenced") || states(event, turn->name, "now fenced"))
            shown.fence_ms = kho_min(shown.fence_ms, event->time_ms);
        if (states(event, turn->name, "now live") || states(event, turn->name, "no longer fenced"))
            shown.away.until_ms = event->until_ms;
    }

    if (shown.fence_ms != UINT64_MAX)
        shown.away.from_ms = outage_start_ms(&events, shown.fence_ms);
    search_fini(&events);
    return shown;
}

struct absence {
    struct period period;     /* it ends at UINT64_MAX if the data set has not returned */
    uint64_t left_ms;         /* when it is known to have left; the period may begin earlier */
    const struct turn *first; /* the data set's first turn in its archive */
};

struct absences {
    struct absence *items;
    size_t count;
};

/* Returns the absence that begins between two turns. */
static struct absence absence_begin(const struct search *search, const struct turn *first,
                                    const struct turn *before, const struct turn *turn,
                                    const struct shown *shown)
{
    if (shown->fence_ms == UINT64_MAX)
        return (struct absence){{turn->after_ms, UINT64_MAX}, turn->after_ms, first};

    const uint64_t left_ms = shown->away.from_ms;
    const bool is_dated =
        left_ms < shown->fence_ms || was_mirrored_after(search, before, shown->fence_ms);
    return (struct absence){
        {is_dated ? left_ms : kho_min(before->at_ms, left_ms), UINT64_MAX}, left_ms, first};
}

/* Adds the periods in which the data set of the turn `first` was away. */
static void absences_add(struct absences *absences, const struct search *search,
                         const struct turn *first)
{
    const struct turn *before = first, *end = search->maps.turns + search->maps.turn_count;
    uint32_t served = first->collection; /* the latest collection that was in service */
    if (first->is_away || first->has_arrived)
        *ARRAY_PUSH(absences->items, absences->count) =
            (struct absence){{0, first->is_away ? UINT64_MAX : first->at_ms}, 0, first};

    for (const struct turn *turn = first + 1; turn < end; turn++) {
        /* A data set that never returns is away until another one serves under its name. */
        const bool succeeds = before->is_away && strcmp(turn->name, before->name) == 0;
        if (turn->dataset != first->dataset && !succeeds)
            continue;

        /* A turn that is far from the searched period needs no exact time. */
        struct period reach = events_period(turn);
        reach.from_ms = kho_min(reach.from_ms, before->at_ms);
        const struct shown shown = periods_overlap(reach, search->period)
                                       ? read_events(search, before, turn)
                                       : NOTHING_SHOWN;
        const bool has_left = !before->is_away && (turn->is_away || shown.fence_ms != UINT64_MAX);
        if (has_left)
            *ARRAY_PUSH(absences->items, absences->count) =
                absence_begin(search, first, before, turn, &shown);

        if (!turn->is_away && (before->is_away || has_left)) {
            KHO_ASSERT(absences->items != nullptr);
            struct absence *last = &absences->items[absences->count - 1];
            last->period.until_ms = shown.away.until_ms != 0 ? shown.away.until_ms : turn->at_ms;

            /* A fence that was merely lifted has not followed the loss of the site. */
            if (turn->collection == served)
                last->period.from_ms = last->left_ms;
        }
        served = turn->is_away ? served : turn->collection;
        before = turn;
    }
}

/* Returns the data set that had a name in an epoch, or else the first one that got it later. */
static uint64_t dataset_named(const struct maps *maps, const char *name, uint64_t epoch)
{
    uint64_t dataset = 0;
    for (size_t i = 0; i < maps->collection_count; i++) {
        const struct known_collection *known = &maps->collections[i];
        if (strcmp(known->name, name) == 0 && (dataset == 0 || known->epoch <= epoch))
            dataset = family_line(known->dataset);
    }
    return dataset;
}

/* Works like states() for the name that a data set had at the time. */
static bool states_of(const struct access *event, const struct maps *maps, uint64_t dataset,
                      const char *statement)
{
    for (size_t i = 0; event->action == AUDIT_ACTION_MAP && i < maps->collection_count; i++) {
        const struct known_collection *known = &maps->collections[i];
        if (family_line(known->dataset) == dataset && states(event, known->name, statement) &&
            dataset_named(maps, known->name, access_map_epoch(event)) == dataset)
            return true;
    }
    return false;
}

static bool absences_include(const struct absences *absences, const struct turn *first,
                             uint64_t time_ms)
{
    for (size_t i = 0; i < absences->count; i++)
        if (absences->items[i].first == first &&
            periods_overlap(absences->items[i].period, (struct period){time_ms, time_ms}))
            return true;
    return false;
}

/* Adds the fences that have left no turn, because the collector has missed their maps. */
static void unseen_fences_add(struct absences *absences, const struct search *events,
                              const struct turn *first)
{
    /* The first fence may have begun before the events. */
    struct period fence = {events->period.from_ms, UINT64_MAX};
    bool is_unseen = !absences_include(absences, first, fence.from_ms), is_open = false;
    for (size_t i = 0; i < events->access_count; i++) {
        const struct access *event = &events->accesses[i];
        if (states_of(event, &events->maps, first->dataset, "no longer fenced")) {
            if (is_unseen)
                *ARRAY_PUSH(absences->items, absences->count) =
                    (struct absence){{fence.from_ms, event->until_ms}, fence.from_ms, first};
            is_unseen = is_open = false;
        } else if (!is_open && states_of(event, &events->maps, first->dataset, "now fenced")) {
            fence.from_ms = event->time_ms;
            is_unseen = is_open = !absences_include(absences, first, event->time_ms);
        }
    }

    if (is_open)
        *ARRAY_PUSH(absences->items, absences->count) =
            (struct absence){fence, fence.from_ms, first};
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
    struct search events;
    const struct period around = {
        search->period.from_ms - kho_min(search->period.from_ms, UNSEEN_MS),
        kho_min(search->period.until_ms, UINT64_MAX - UNSEEN_MS) + UNSEEN_MS};
    events_find(search, around, &events);

    for (size_t i = 0; i < search->maps.turn_count; i++) {
        const struct turn *turn = &search->maps.turns[i];
        bool is_named = false;
        for (size_t k = 0; k < search->target_count; k++)
            is_named |= search->targets[k].is_named &&
                        family_line(search->targets[k].known->dataset) == turn->dataset;
        if (is_named && turn == first_turn(search, turn->dataset)) {
            absences_add(&absences, search, turn);
            unseen_fences_add(&absences, &events, turn);
        }
    }
    search_fini(&events);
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
static bool stands_in(const struct search *other, const struct absences *others,
                      const struct absence *absence)
{
    const struct turn *theirs = first_turn(other, absence->first->dataset);
    if (theirs == nullptr || other->target_count == 0)
        return false;
    if (absence->left_ms == 0)
        return held_since_ms(theirs) < held_since_ms(absence->first);

    /* If the other site had left for good, a third one has taken over from this one. */
    for (const struct absence *one = others->items; one < others->items + others->count; one++)
        if (one->first == theirs && one->period.until_ms == UINT64_MAX && one->left_ms != 0 &&
            one->left_ms <= absence->left_ms)
            return false;
    return other->maps.has_mirrored || !theirs->has_arrived || theirs->at_ms >= absence->left_ms;
}

/* `all` has the absences of each site, and `absences` those of `search`. */
static void gaps_add(const struct search *first, const struct absences *all, struct search *search,
                     const struct absences *absences)
{
    const struct period searched = {kho_max(search->period.from_ms, search->head.expired_ms),
                                    search->period.until_ms};
    for (size_t i = 0; i < absences->count; i++) {
        const struct absence *absence = &absences->items[i];
        struct period open = absence->period;
        bool is_covered = false;
        const struct absences *others = all;
        for (const struct search *other = first; other != nullptr; other = other->next, others++) {
            if (other == search || !stands_in(other, others, absence))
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
        gaps_add(first, all, search, own);
    }
    for (size_t i = 0; i < count; i++)
        free(all[i].items);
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
