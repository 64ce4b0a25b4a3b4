/* identity.c: see identity.h. It reads the results of the rules in client/lib/control/dataset.c,
 * which changes names and data sets.
 *
 * Failure: sightings come from files that a service has written, so they may contradict each other.
 * Every search ends nevertheless. */
#include "client/tools/ops/identity/identity.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <internal/base/family.h>
#include <internal/base/name_marker.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/identity/sightings.h"

struct identity identity_of(const uint8_t cluster[16], uint32_t id)
{
    struct identity identity = {.id = id};
    memcpy(identity.cluster, cluster, sizeof identity.cluster);
    return identity;
}

bool identity_equal(struct identity a, struct identity b)
{
    return a.id == b.id && same_cluster(a, b);
}

/* --- One map ---------------------------------------------------------------------------------- */

const struct kho_collection_info *identity_current(const struct kho_collection_info *collections,
                                                   size_t count, uint64_t dataset)
{
    for (size_t i = 0; i < count; i++) {
        const struct kho_collection_info *one = &collections[i];
        if (one->dataset == dataset && is_complete(one->kind, one->state) &&
            one->state != KHO_COLLECTION_TRASHED)
            return one;
    }
    return NULL;
}

bool identity_last_dropped(const struct kho_map *map, uint64_t dataset,
                           struct kho_map_collection *ret_entry)
{
    bool found = false;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(map, i, &one);
        if (one.kind != KHO_COLLECTION_ORDINARY || one.state != KHO_COLLECTION_TRASHED ||
            !family_same_line(one.dataset, dataset) ||
            (found && one.trashed_s < ret_entry->trashed_s))
            continue;

        *ret_entry = one;
        found = true;
    }
    return found;
}

struct kho_map_collection identity_entry(const struct kho_map *map, uint32_t id)
{
    struct kho_map_collection one = {};
    for (uint32_t i = 0; i < map->collection_count && one.id != id; i++)
        kho_map_collection(map, i, &one);
    return one.id == id ? one : (struct kho_map_collection){};
}

uint64_t identity_dataset_of(const struct kho_map *map, const char *name)
{
    const struct name_owner owner = kho_map_name(map, name);
    return owner.in_use || (owner.is_known && owner.is_vacant) ? owner.row.dataset : 0;
}

/* --- Collecting sightings --------------------------------------------------------------------- */

void timeline_add(struct timeline *timeline, const struct sighting *sighting)
{
    *ARRAY_PUSH(timeline->sightings, timeline->count) = *sighting;
}

/* Returns a time up to which an entry of the trash was certainly in use. Two entries of one name
 * never have the same second, so one that directly follows another may be dated too late. */
static uint64_t trashed_ms(const struct kho_map *map, const struct kho_map_collection *entry)
{
    uint64_t time_s = entry->trashed_s;
    for (bool lowered = true; lowered;) {
        lowered = false;
        for (uint32_t i = map->collection_count; i-- > 0;) {
            struct kho_map_collection other;
            kho_map_collection(map, i, &other);
            if (time_s == 0 || other.trashed_s != time_s - 1 ||
                strcmp(other.former_name, entry->former_name) != 0)
                continue;

            time_s--;
            lowered = true;
        }
    }
    return kho_min(time_s * SECOND_MS, map->configured_ms);
}

void timeline_add_map(struct timeline *timeline, const struct kho_map *map, bool in_force)
{
    const uint64_t seen_ms = in_force ? UINT64_MAX : map->changed_ms;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(map, i, &one);
        bool is_ledger_of_copy = one.kind == KHO_COLLECTION_LEDGER &&
                                 (!family_is_root(one.dataset) || name_marker_is(one.name));
        if (!is_complete(one.kind, one.state) && !is_ledger_of_copy)
            continue;

        /* The periodic changes since `configured_ms` have not touched any collection. */
        struct sighting sighting = {.collection = identity_of(map->cluster, one.id),
                                    .kind = one.kind,
                                    .state = one.state,
                                    .dataset = one.dataset,
                                    .epoch = map->epoch,
                                    .seen_ms = seen_ms,
                                    .from_ms = map->configured_ms,
                                    .until_ms = seen_ms,
                                    .trashed_s = one.trashed_s};
        sighting.was_renamed = kho_map_has_role(map, one.dataset, NAME_FORMER);
        if (is_trashed(&sighting))
            sighting.from_ms = sighting.until_ms = trashed_ms(map, &one);

        snprintf(sighting.name, sizeof sighting.name, "%s",
                 is_trashed(&sighting) ? one.former_name : one.name);
        timeline_add(timeline, &sighting);
    }
}

void timeline_fini(struct timeline *timeline)
{
    free(timeline->sightings);
    *timeline = (struct timeline){.count = 0};
}

/* --- Names and data sets ---------------------------------------------------------------------- */

/* Returns the later of two sightings. `known` may be NULL. Within one map, a collection in use is
 * later than those in the trash, which are ordered by their times. */
static const struct sighting *later_of(const struct sighting *known, const struct sighting *other)
{
    if (known == NULL || seen_later(other, known))
        return other;
    if (seen_later(known, other) || !is_trashed(known))
        return known;
    return !is_trashed(other) || other->until_ms >= known->until_ms ? other : known;
}

const struct sighting *timeline_last_named(const struct timeline *timeline, const char *name)
{
    const struct sighting *last = NULL;
    SIGHTING_FOREACH (one, timeline)
        if (counts(one) && strcmp(one->name, name) == 0)
            last = later_of(last, one);
    return last;
}

const struct sighting *timeline_last_of(const struct timeline *timeline, uint64_t dataset)
{
    const struct sighting *last = NULL;
    SIGHTING_FOREACH (one, timeline)
        if (counts(one) && family_same_line(one->dataset, dataset))
            last = later_of(last, one);
    return last;
}

/* Returns true if `one` shows a collection that was created for the people of `last`, which had
 * vanished before. A copy neither passes its name on nor gets one. */
static bool renews(const struct timeline *timeline, const struct sighting *last,
                   const struct sighting *one)
{
    if (strcmp(one->name, last->name) != 0 || !family_is_root(last->dataset) ||
        !family_is_root(one->dataset))
        return false;

    /* An admin has forgotten the name in between, in whichever cluster has created both. */
    if (name_dataset_is_reissued(one->dataset, last->dataset))
        return false;

    /* Only the same cluster continues a name. Another may have got its data set from there. */
    const uint64_t created = name_default_dataset(last->collection.cluster, name_hash(last->name));
    const bool is_saved_there = one->saved && same_cluster(one->collection, last->collection) &&
                                last->dataset != created &&
                                !name_dataset_is_reissued(one->dataset, created);
    if (one->dataset != created && !is_saved_there)
        return false;

    SIGHTING_FOREACH (other, timeline)
        if (other->dataset == one->dataset && other->was_renamed &&
            same_cluster(other->collection, one->collection) && !seen_later(other, one))
            return false;
    return true;
}

uint64_t timeline_successor(const struct timeline *timeline, uint64_t dataset)
{
    const struct sighting *last = timeline_last_of(timeline, dataset);
    const struct sighting *merged = NULL, *renewed = NULL;
    SIGHTING_FOREACH (one, timeline) {
        if (last == NULL || !counts(one) || !seen_later(one, last))
            continue;

        /* A collection that has left the trash as a copy leaves its data set to its former name. */
        if (identity_equal(one->collection, last->collection) &&
            (merged == NULL || seen_later(merged, one)))
            merged = one;

        if ((renewed == NULL || seen_later(renewed, one)) && renews(timeline, last, one))
            renewed = one;
    }

    if (merged != NULL && !family_is_copy(merged->dataset, last->dataset))
        return merged->dataset;
    return renewed != NULL ? renewed->dataset : 0;
}

struct datasets timeline_lineage(const struct timeline *timeline, uint64_t dataset)
{
    struct datasets lineage = {};
    while (dataset_note(&lineage, dataset))
        dataset = timeline_successor(timeline, dataset);
    return lineage;
}

uint64_t timeline_last_successor(const struct timeline *timeline, uint64_t dataset)
{
    const struct datasets lineage = timeline_lineage(timeline, dataset);
    const uint64_t last = lineage.count > 0 ? lineage.ids[lineage.count - 1] : 0;
    free(lineage.ids);
    return last;
}

struct datasets timeline_successors(const struct timeline *timeline,
                                    const struct sighting *sighting)
{
    struct datasets successors = timeline_lineage(timeline, sighting->dataset);

    /* The collection itself may have left its data set, which has then continued without it. */
    SIGHTING_FOREACH (one, timeline)
        if (identity_equal(one->collection, sighting->collection) && seen_later(one, sighting))
            dataset_note(&successors, one->dataset);
    return successors;
}

const struct sighting *timeline_displaced(const struct timeline *timeline, uint64_t dataset,
                                          const char *name)
{
    const uint64_t successor = timeline_last_successor(timeline, dataset);
    const struct sighting *last = timeline_last_of(timeline, successor);
    const struct sighting *holder = timeline_last_named(timeline, name);
    bool displaced =
        last != NULL && holder != NULL && strcmp(last->name, name) != 0 &&
        !family_same_line(timeline_last_successor(timeline, holder->dataset), successor);
    return displaced ? last : NULL;
}

/* --- Names that have passed on ---------------------------------------------------------------- */

/* Returns the latest point of each collection that has any. */
static struct timeline latest_points(const struct timeline *timeline)
{
    struct timeline points = {.count = 0};
    SIGHTING_FOREACH (one, timeline) {
        if (!one->saved)
            continue;

        size_t at = 0;
        while (at < points.count &&
               !identity_equal(points.sightings[at].collection, one->collection))
            at++;
        if (at == points.count)
            timeline_add(&points, one);
        else if (seen_later(one, &points.sightings[at]))
            points.sightings[at] = *one;
    }
    return points;
}

const struct sighting *timeline_replacement(const struct timeline *timeline,
                                            const struct sighting *point)
{
    /* A collection without any point is passed over, because a restore could not use it. */
    struct timeline points = latest_points(timeline);
    const struct sighting *last = NULL;
    bool is_replacement = false;
    SIGHTING_FOREACH (one, timeline) {
        if (!counts(one) || !family_same_line(one->dataset, point->dataset) ||
            !used_after(one, point))
            continue;

        SIGHTING_FOREACH (own, &points) {
            if (!identity_equal(own->collection, one->collection) || later_of(last, one) != one)
                continue;

            last = one;
            is_replacement = !family_same_line(own->dataset, point->dataset) &&
                             !identity_equal(own->collection, point->collection);
        }
    }
    timeline_fini(&points);
    return is_replacement ? last : NULL;
}

/* --- Times ------------------------------------------------------------------------------------ */

static bool has_role(const struct sighting *one, const struct sighting *point,
                     enum timeline_role role)
{
    return counts(one) && (role == TIMELINE_NAME ? strcmp(one->name, point->name) == 0
                                                 : family_same_line(one->dataset, point->dataset));
}

/* What the maps of the points before and after a time say about the trash. Its dates are rounded to
 * seconds, so they can put a drop on the wrong side of a point, whereas epochs cannot. */
struct bracket {
    struct timeline earlier; /* the entries that the earlier point's map has already */
    uint64_t later_epoch;    /* of the collection's first point after the time, or UINT64_MAX */
};

/* The caller frees `earlier`. */
static struct bracket bracket_of(const struct timeline *timeline, const struct sighting *point,
                                 uint64_t time_ms)
{
    struct bracket bracket = {.later_epoch = UINT64_MAX};
    SIGHTING_FOREACH (one, timeline) {
        if (is_trashed(one) && same_cluster(one->collection, point->collection) &&
            one->epoch == point->epoch)
            timeline_add(&bracket.earlier, one);
        if (one->saved && one->from_ms >= time_ms &&
            identity_equal(one->collection, point->collection))
            bracket.later_epoch = kho_min(bracket.later_epoch, one->epoch);
    }
    return bracket;
}

/* Returns true if `one` is an entry of the trash that did not get there between the two points. */
static bool dropped_outside(const struct bracket *bracket, const struct sighting *one)
{
    if (!is_trashed(one))
        return false;

    SIGHTING_FOREACH (known, &bracket->earlier)
        if (identity_equal(known->collection, one->collection) &&
            known->trashed_s == one->trashed_s)
            return true;

    /* If it got there before the later point, that point's own map has the entry too. */
    return one->epoch > bracket->later_epoch;
}

/* The sightings of one cluster that are closest to a time. One that spans it is on both sides. */
struct neighbours {
    const struct sighting *before, *after;
};

static struct neighbours neighbours_find(const struct timeline *timeline,
                                         const struct sighting *point, enum timeline_role role,
                                         uint64_t time_ms)
{
    struct neighbours found = {.before = point};
    struct bracket bracket = bracket_of(timeline, point, time_ms);
    SIGHTING_FOREACH (one, timeline) {
        if (!has_role(one, point, role) || !same_cluster(one->collection, point->collection))
            continue;
        if (!identity_equal(one->collection, point->collection) && dropped_outside(&bracket, one))
            continue;

        /* A take-over ends one collection's time as it begins another's, so the entry of the trash
         * is the earlier one if both have the same time. */
        const struct sighting *before = found.before, *after = found.after;
        if (one->from_ms <= time_ms && (one->until_ms > before->until_ms ||
                                        (one->until_ms == before->until_ms && !is_trashed(one))))
            found.before = one;
        if (one->until_ms >= time_ms && (after == NULL || one->from_ms < after->from_ms ||
                                         (one->from_ms == after->from_ms && is_trashed(one))))
            found.after = one;
    }

    timeline_fini(&bracket.earlier);
    return found;
}

/* No map says when a failover or a restore has moved a data set or a name to another cluster. Only
 * a later point of the same collection shows that this had not happened by the time. */
static const struct sighting *alternative_elsewhere(const struct timeline *timeline,
                                                    const struct sighting *point,
                                                    enum timeline_role role, uint64_t time_ms)
{
    const struct sighting *alternative = NULL;
    SIGHTING_FOREACH (one, timeline) {
        if (one->saved && one->from_ms >= time_ms &&
            identity_equal(one->collection, point->collection))
            return NULL;

        /* Any cluster may have a collection with the name, so that counts only if it was saved. */
        if (has_role(one, point, role) && (role == TIMELINE_DATASET || one->saved) &&
            one->state == KHO_COLLECTION_LIVE &&
            !same_cluster(one->collection, point->collection) && one->until_ms > point->until_ms &&
            (alternative == NULL || one->from_ms < alternative->from_ms))
            alternative = one;
    }
    return alternative;
}

const struct sighting *timeline_alternative(const struct timeline *timeline,
                                            const struct sighting *point, enum timeline_role role,
                                            uint64_t time_ms)
{
    const struct neighbours near = neighbours_find(timeline, point, role, time_ms);
    if (near.after != NULL && !identity_equal(near.after->collection, point->collection))
        return near.after;

    /* A collection that was already in the trash again matters only if none has followed it. */
    bool had_left = is_trashed(near.before) && time_ms - near.before->until_ms >= SECOND_MS;
    if (!identity_equal(near.before->collection, point->collection) &&
        !(had_left && near.after != NULL))
        return near.before;

    return alternative_elsewhere(timeline, point, role, time_ms);
}

/* --- Relations -------------------------------------------------------------------------------- */

enum relation identity_relation(uint64_t dataset, const struct sighting *other)
{
    if (other->kind == KHO_COLLECTION_LEDGER)
        return RELATION_NONE;
    if (family_same_line(other->dataset, dataset))
        return RELATION_MEMBER;
    return family_is_copy(other->dataset, dataset) ? RELATION_COPY : RELATION_NONE;
}

struct datasets timeline_datasets_of(const struct timeline *timeline, struct identity collection)
{
    struct datasets datasets = {.count = 0};
    SIGHTING_FOREACH (one, timeline)
        if (identity_equal(one->collection, collection))
            dataset_note(&datasets, one->dataset);
    return datasets;
}
