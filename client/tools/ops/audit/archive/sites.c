/* sites.c: see sites.h.
 *
 * The archived maps show that a data set has left or returned, but a collector may have missed the
 * map that did it. The nodes' events between two maps then have the exact time.
 *
 * Failure: without such an event, the period reaches to the map that is further out. A site that is
 * cut off logs no outage, and another may take over long before the fence. Unless a mirror dates
 * that, or the fence was called off, the period therefore reaches back to the time when the data
 * set last came into service. */
#include "client/tools/ops/audit/archive/sites.h"

#include <stdlib.h>

#include <internal/base/family.h>
#include <internal/base/quantities.h>

#include "client/tools/ops/audit/archive/targets.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"

enum {
    /* A map has its signer's time, and an event that of a node, which may get the map late. */
    SLACK_MS = 3600 * 1000,
    /* A site that was down is fenced only after its return, and normally within this time. */
    RETURN_MS = 24 * 3600 * 1000,
    /* A fence that no archived map shows is found this long before the searched period. */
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

/* Returns true if a collection has belonged to a data set. */
static bool is_of_dataset(const struct maps *maps, uint32_t collection, uint64_t dataset)
{
    for (size_t i = 0; i < maps->collection_count; i++)
        if (maps->collections[i].scheme.collection == collection &&
            family_line(maps->collections[i].dataset) == dataset)
            return true;
    return false;
}

/* Finds the look-ups of a key (reserved.h) under a turn's name. Call search_fini() afterwards. */
static void lookups_find(const struct search *search, const struct turn *turn, const char *text,
                         struct period period, struct search *ret)
{
    const struct crypto_bytes key = {(const uint8_t *)text, strlen(text)};
    const int status = search_open(ret, search->dir);
    ret->period = period;
    if (status == 0 && search_add(ret, turn->name, key, false) == 0)
        search_run(ret);
}

static bool is_lookup_in(const struct search *search, const struct turn *turn,
                         const struct access *access)
{
    return is_of_dataset(&search->maps, access->collection, turn->dataset) &&
           (access->verbs & (1u << VERB_FOUND_NOTHING | 1u << VERB_LOOKED_UP)) != 0;
}

static bool is_of_admin(const struct access *access)
{
    return strcmp(access_sender(access).role, "admin") == 0;
}

/* Returns true if an admin has looked up a key in the data set of a turn. `collection` is the id of
 * the one that counts, or 0 for any. */
static bool shows_lookup(const struct search *search, const struct turn *turn, uint32_t collection,
                         const char *text, struct period period)
{
    struct search found;
    bool is_shown = false;
    lookups_find(search, turn, text, period, &found);
    for (size_t i = 0; i < found.access_count; i++) {
        const struct access *access = &found.accesses[i];
        is_shown |= (collection == 0 || access->collection == collection) &&
                    is_lookup_in(search, turn, access) && is_of_admin(access);
    }
    search_fini(&found);
    return is_shown;
}

/* Returns true if a restore has brought the turn's collection from another cluster. If the restore
 * could not log that, an admin may have done so later. */
static bool is_restored(const struct search *search, const struct turn *turn)
{
    return shows_lookup(search, turn, turn->collection, RESTORED_KEY,
                        (struct period){events_period(turn).from_ms, UINT64_MAX});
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
    const struct turn
        *arrival; /* the turn that has ended it with another site's records, or NULL */
    /* What the look-ups of FENCED_KEY and PROMOTED_KEY say. */
    bool is_noted;     /* there is one */
    bool was_promoted; /* a mirror has found its copy promoted */
    uint64_t since_ms; /* no copy has served before this time; 0 if that is unknown */
};

struct absences {
    struct absence *items;
    size_t count;
};

static struct absence absence_of(const struct turn *first, struct period period)
{
    return (struct absence){.period = period, .left_ms = period.from_ms, .first = first};
}

/* Returns true if the absence is a fence after which the same collection has served again. */
static bool is_called_off(const struct absence *absence)
{
    return absence->period.until_ms != UINT64_MAX && absence->arrival == nullptr &&
           !absence->was_promoted;
}

/* Returns the absence that begins between a turn and the previous one. */
static struct absence absence_begin(const struct turn *first, const struct turn *turn,
                                    const struct shown *shown)
{
    if (shown->fence_ms == UINT64_MAX)
        return absence_of(first, (struct period){turn->after_ms, UINT64_MAX});
    return (struct absence){
        .period = {shown->fence_ms, UINT64_MAX}, .left_ms = shown->away.from_ms, .first = first};
}

/* Adds the periods in which the data set of the turn `first` was away. */
static void absences_add(struct absences *absences, const struct search *search,
                         const struct turn *first)
{
    const struct turn *before = first, *end = search->maps.turns + search->maps.turn_count;
    uint32_t served = first->collection; /* the latest collection that was in service */
    if (first->is_away || first->has_arrived)
        *ARRAY_PUSH(absences->items, absences->count) =
            (struct absence){.period = {0, first->is_away ? UINT64_MAX : first->at_ms},
                             .first = first,
                             .arrival = first->is_away ? nullptr : first};

    for (const struct turn *turn = first + 1; turn < end; turn++) {
        /* A data set that never returns is away until another one serves under its name. */
        const bool succeeds = before->is_away && strcmp(turn->name, before->name) == 0;
        if (turn->dataset != first->dataset && !succeeds)
            continue;

        /* A return long before the searched period needs no exact time. */
        const bool is_relevant = events_period(turn).until_ms >= search->period.from_ms;
        const struct shown shown =
            turn->is_away || is_relevant ? read_events(search, before, turn) : NOTHING_SHOWN;
        const bool has_left = !before->is_away && (turn->is_away || shown.fence_ms != UINT64_MAX);
        if (has_left)
            *ARRAY_PUSH(absences->items, absences->count) = absence_begin(first, turn, &shown);

        if (!turn->is_away && (before->is_away || has_left)) {
            KHO_ASSERT(absences->items != nullptr);
            struct absence *last = &absences->items[absences->count - 1];
            last->period.until_ms = shown.away.until_ms != 0 ? shown.away.until_ms : turn->at_ms;

            /* Otherwise a fence was merely lifted. */
            if (turn->collection != served || last->left_ms == 0)
                last->arrival = turn;
        } else if (!turn->is_away && is_relevant && is_restored(search, turn)) {
            /* The backup is that of a site which has had the data set beside this one. */
            *ARRAY_PUSH(absences->items, absences->count) =
                (struct absence){.period = {turn->at_ms, turn->at_ms},
                                 .left_ms = turn->at_ms,
                                 .first = first,
                                 .arrival = turn};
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
                    absence_of(first, (struct period){fence.from_ms, event->until_ms});
            is_unseen = is_open = false;
        } else if (!is_open && states_of(event, &events->maps, first->dataset, "now fenced")) {
            fence.from_ms = event->time_ms;
            is_unseen = is_open = !absences_include(absences, first, event->time_ms);
        }
    }

    if (is_open)
        *ARRAY_PUSH(absences->items, absences->count) = absence_of(first, fence);
}

/* Returns the data set's first absence that had not ended by a time, or NULL. */
static struct absence *absence_at_or_after(const struct absences *absences,
                                           const struct turn *first, uint64_t time_ms)
{
    struct absence *found = nullptr;
    for (size_t i = 0; i < absences->count; i++) {
        struct absence *one = &absences->items[i];
        if (one->first == first && one->period.until_ms >= time_ms &&
            (found == nullptr || one->period.until_ms < found->period.until_ms))
            found = one;
    }
    return found;
}

/* Applies the look-ups of PROMOTED_KEY, or else those of FENCED_KEY. A promotion that no absence
 * follows lasts until the end of the archive. A mirror may run as a service, so anybody can report
 * one. A service's report must therefore never shorten a gap. */
static void notes_apply(struct absences *absences, const struct search *search,
                        const struct turn *first, bool of_promotions)
{
    struct search found;
    lookups_find(search, first, of_promotions ? PROMOTED_KEY : FENCED_KEY,
                 (struct period){0, UINT64_MAX}, &found);
    for (size_t i = 0; i < found.access_count; i++) {
        const struct access *note = &found.accesses[i];
        const uint64_t since_ms = strtoull(access_sender(note).actor.text, nullptr, 10);
        if (!is_lookup_in(search, first, note) || (!of_promotions && !is_of_admin(note)))
            continue;

        struct absence *absence = absence_at_or_after(absences, first, note->time_ms);
        if (absence == nullptr && of_promotions) {
            const uint64_t end_ms = kho_max(sites_collected_ms(&search->head), note->time_ms);
            absence = ARRAY_PUSH(absences->items, absences->count);
            *absence = absence_of(first, (struct period){kho_min(since_ms, note->time_ms), end_ms});
            absence->since_ms = since_ms;
        }
        if (absence == nullptr ||
            (!of_promotions && absence->period.from_ms > note->time_ms + SLACK_MS))
            continue;

        absence->is_noted |= is_of_admin(note);
        absence->was_promoted |= of_promotions;
        const bool is_first_date = absence->since_ms == 0 && is_of_admin(note);
        if (since_ms != 0 && (is_first_date || since_ms < absence->since_ms))
            absence->since_ms = since_ms;
    }
    search_fini(&found);
}

/* Returns the earliest time at which another site may have taken over, if this one has served since
 * `served_ms`. Only a mirror can date that, and it knows nothing of a restored backup. */
static uint64_t takeover_ms(const struct search *search, const struct absence *absence,
                            uint64_t served_ms)
{
    if (absence->arrival != nullptr && is_restored(search, absence->arrival))
        return served_ms;
    if (absence->since_ms != 0)
        return kho_max(absence->since_ms, served_ms);
    return is_called_off(absence) ? absence->left_ms : served_ms;
}

/* Returns true for a fence that was called off, and during which no copy could take over. */
static bool is_harmless(const struct absence *absence)
{
    return is_called_off(absence) && absence->is_noted && absence->since_ms == 0;
}

/* Lets each absence begin when another site may have taken over. */
static void absences_date(struct absences *absences, const struct search *search)
{
    for (size_t i = 0; i < absences->count; i++) {
        struct absence *one = &absences->items[i];
        uint64_t served_ms = one->first->after_ms;
        for (size_t k = 0; k < absences->count; k++) {
            const struct absence *other = &absences->items[k];
            if (k != i && other->first == one->first && !is_harmless(other) &&
                other->period.until_ms <= one->period.from_ms)
                served_ms = kho_max(served_ms, other->period.until_ms);
        }
        one->period.from_ms = kho_min(takeover_ms(search, one, served_ms), one->left_ms);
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

/* Returns true for the first turn of a searched data set. A copy is away only together with its
 * original, or has stayed behind, so it does not count. */
static bool begins_searched(const struct search *search, const struct turn *turn)
{
    bool is_named = false;
    for (size_t i = 0; i < search->target_count; i++)
        is_named |= search->targets[i].is_named &&
                    family_line(search->targets[i].known->dataset) == turn->dataset;
    return is_named && turn == first_turn(search, turn->dataset);
}

static struct absences absences_find(const struct search *search)
{
    struct absences absences = {.count = 0};
    struct search events;
    const struct period around = {
        search->period.from_ms - kho_min(search->period.from_ms, UNSEEN_MS), UINT64_MAX};
    events_find(search, around, &events);

    for (size_t i = 0; i < search->maps.turn_count; i++) {
        const struct turn *turn = &search->maps.turns[i];
        if (begins_searched(search, turn)) {
            absences_add(&absences, search, turn);
            unseen_fences_add(&absences, &events, turn);
            notes_apply(&absences, search, turn, false);
            notes_apply(&absences, search, turn, true);
        }
    }
    search_fini(&events);
    absences_date(&absences, search);
    return absences;
}

/* --- Several sites ---------------------------------------------------------------------------- */

/* If an archive ends before the answer, its site may have served on. That counts as an absence, so
 * that a site which has taken over afterwards closes it. */
static void archive_end_add(struct absences *absences, const struct search *search)
{
    const uint64_t end_ms = sites_collected_ms(&search->head);
    for (size_t i = 0; end_ms < search->until_ms && i < search->maps.turn_count; i++) {
        const struct turn *turn = &search->maps.turns[i];
        if (begins_searched(search, turn) && !absences_include(absences, turn, UINT64_MAX))
            *ARRAY_PUSH(absences->items, absences->count) =
                absence_of(turn, (struct period){end_ms, UINT64_MAX});
    }
}

/* Returns true if a promotion or a restore has brought the turn's data set from the cluster of
 * `source` to that of `search`, at or after a time. `collection` is as in shows_lookup(). */
static bool came_from(const struct search *search, const struct turn *turn, uint32_t collection,
                      const struct search *source, uint64_t since_ms)
{
    char key[HEALTH_KEY_SIZE];
    cluster_key(SOURCE_KEY_PREFIX, source->head.cluster.bytes, key);
    return shows_lookup(search, turn, collection, key, (struct period){since_ms, UINT64_MAX});
}

/* Returns true if the cluster of `other` has had the data set during an absence of `search`. */
static bool stands_in(const struct search *other, const struct search *search,
                      const struct absence *absence)
{
    const struct turn *theirs = first_turn(other, absence->first->dataset);
    if (theirs == nullptr || other->target_count == 0)
        return false;
    if (absence->arrival != nullptr)
        return came_from(search, absence->arrival, absence->arrival->collection, other,
                         absence->period.from_ms);

    /* A mirror's target that was never promoted leaves it to the other archive to show gaps. */
    if (absence->left_ms == 0 && (!theirs->is_away || theirs->at_ms < absence->first->at_ms) &&
        !came_from(search, absence->first, 0, other, 0))
        return true;

    /* A restore from before the site has left was merely a trial. */
    const struct period earlier = {absence->period.from_ms, absence->left_ms};
    const bool has_tried = shows_lookup(other, theirs, 0, RESTORED_KEY, earlier);
    return came_from(other, theirs, 0, search, has_tried ? earlier.until_ms : earlier.from_ms);
}

/* Returns true if the data set has left another site for good, after it had left this one for good.
 * That site's own absence then shows what is missing. */
static bool has_moved_on(const struct absences *others, const struct absence *absence)
{
    for (const struct absence *one = others->items; one < others->items + others->count; one++)
        if (one->first->dataset == absence->first->dataset && one->period.until_ms == UINT64_MAX &&
            one->left_ms > absence->period.from_ms)
            return absence->period.until_ms == UINT64_MAX;
    return false;
}

/* Returns true if a fence was called off, and another site has kept only a copy throughout. */
static bool has_stood_by(const struct absences *others, const struct absence *absence)
{
    for (const struct absence *one = others->items; one < others->items + others->count; one++)
        if (one->first->dataset == absence->first->dataset && one->left_ms <= absence->left_ms &&
            one->period.until_ms >= absence->period.until_ms && !one->was_promoted &&
            is_called_off(absence))
            return true;
    return false;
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
        if (!periods_overlap(open, searched) || is_harmless(absence))
            continue;

        const struct absences *others = all;
        for (const struct search *other = first; other != nullptr; other = other->next, others++) {
            if (other == search ||
                !(has_stood_by(others, absence) || stands_in(other, search, absence)))
                continue;
            const uint64_t collected_ms = sites_collected_ms(&other->head);
            is_covered |= collected_ms >= kho_min(open.until_ms, search->until_ms) ||
                          has_moved_on(others, absence);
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
        archive_end_add(own, search);
    }

    own = all;
    for (struct search *search = first; search != nullptr; search = search->next, own++)
        gaps_add(first, all, search, own);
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
