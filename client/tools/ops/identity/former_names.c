/* former_names.c: see former_names.h. The library keeps these traces when it edits a map
 * (client/lib/control/dataset.c).
 *
 * Failure: sightings come from files that a service has written, so they may contradict each other.
 * Every search ends nevertheless. */
#include "client/tools/ops/identity/former_names.h"

#include <internal/base/name_marker.h>
#include <internal/proto/erasure.h>

#include "client/tools/ops/identity/sightings.h"

/* --- One map ---------------------------------------------------------------------------------- */

/* Returns true if the map shows that the ledger's data set has had the name. */
static bool had_name(const struct kho_map *map, const struct kho_map_collection *ledger,
                     const char *name)
{
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(map, i, &one);
        if (one.dataset == ledger->dataset && strcmp(one.former_name, name) == 0)
            return true;
    }
    return identity_is_named_after(ledger->name, name) ||
           name_marker_records(ledger->name, name, ledger->dataset);
}

bool identity_is_named_after(const char *ledger, const char *name)
{
    return ledger_orphan_hash(ledger) == name_hash(name);
}

struct datasets identity_former_holders(const struct kho_map *map, uint64_t dataset,
                                        const char *name)
{
    struct datasets found = {.count = 0};
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(map, i, &one);
        if (one.kind == KHO_COLLECTION_LEDGER && family_same(one.dataset, dataset) &&
            !family_reaches(one.dataset, dataset) && had_name(map, &one, name))
            dataset_note(&found, one.dataset);
    }
    return found;
}

bool identity_next_marker(const struct kho_map *map, uint64_t dataset, uint32_t *at,
                          struct kho_map_collection *ret_marker)
{
    while (*at < map->collection_count) {
        kho_map_collection(map, (*at)++, ret_marker);
        if (ret_marker->kind == KHO_COLLECTION_LEDGER && ret_marker->dataset == dataset &&
            name_marker_is(ret_marker->name))
            return true;
    }
    return false;
}

/* --- Several maps and points ------------------------------------------------------------------ */

/* Returns the first sighting of the data set's line under each of its names and ids. */
static struct timeline names_of(const struct timeline *timeline, uint64_t dataset)
{
    struct timeline names = {.count = 0};
    SIGHTING_FOREACH (one, timeline) {
        if (!counts(one) || !family_same_line(one->dataset, dataset))
            continue;

        size_t at = 0;
        while (at < names.count && (names.sightings[at].dataset != one->dataset ||
                                    strcmp(names.sightings[at].name, one->name) != 0))
            at++;
        if (at == names.count)
            timeline_add(&names, one);
        else if (seen_later(&names.sightings[at], one))
            names.sightings[at] = *one;
    }
    return names;
}

/* Returns true if no sighting up to `earlier` has this ledger's name. A ledger stays for ever, so
 * only its first sighting under a name dates the drop or the rename that the name records. */
static bool named_after(const struct timeline *timeline, const struct sighting *ledger,
                        const struct sighting *earlier)
{
    SIGHTING_FOREACH (one, timeline)
        if (strcmp(one->name, ledger->name) == 0 && !seen_later(one, earlier))
            return false;
    return true;
}

/* Returns true if `one` shows that a copy in the family of `earlier` had its name after that
 * sighting. If no saved map lists the copy under that name, a ledger's name is the only trace. */
static bool got_name(const struct timeline *timeline, const struct sighting *one,
                     const struct sighting *earlier)
{
    const bool is_copy = !family_is_root(one->dataset) &&
                         name_marker_family(one->dataset) == name_marker_family(earlier->dataset);
    if (counts(one))
        return is_copy && strcmp(one->name, earlier->name) == 0 && used_after(one, earlier);
    if (one->kind != KHO_COLLECTION_LEDGER)
        return false;

    const bool was_dropped = is_copy && ledger_orphan_hash(one->name) == name_hash(earlier->name);
    const bool was_renamed = name_marker_records(one->name, earlier->name, earlier->dataset);
    return (was_dropped || was_renamed) && named_after(timeline, one, earlier);
}

/* Notes the copies that have got a name of the data set. */
static void holders_note(const struct timeline *timeline, uint64_t dataset, struct datasets *found)
{
    struct timeline names = names_of(timeline, dataset);
    SIGHTING_FOREACH (one, timeline) {
        if (family_same_line(one->dataset, dataset))
            continue;

        SIGHTING_FOREACH (former, &names)
            if (got_name(timeline, one, former))
                dataset_note(found, one->dataset);
    }
    timeline_fini(&names);
}

struct datasets timeline_former_holders(const struct timeline *timeline, uint64_t dataset)
{
    /* The list begins with the data set and those that continue it, which are removed below. */
    struct datasets found = timeline_lineage(timeline, dataset);
    const size_t own = found.count;

    /* A copy can be moved aside or merged in its turn, so the list grows while it is read. */
    for (size_t i = 0; i < found.count; i++) {
        if (i >= own)
            dataset_note(&found, timeline_successor(timeline, found.ids[i]));
        holders_note(timeline, found.ids[i], &found);
    }

    found.count -= own;
    if (found.count > 0)
        memmove(found.ids, found.ids + own, found.count * sizeof *found.ids);
    return found;
}

bool timeline_former_holders_apply(const struct timeline *timeline, uint64_t dataset,
                                   const char *asked, const char *name)
{
    const uint64_t original = timeline_last_successor(timeline, dataset);
    const char *present = timeline_last_of(timeline, original)->name;
    const struct sighting *holder = timeline_last_named(timeline, present);
    return (strcmp(present, asked) != 0 && strcmp(present, name) != 0) ||
           (!family_same_line(holder->dataset, original) && family_same(holder->dataset, original));
}
