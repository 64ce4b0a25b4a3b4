/* selection.c: see selection.h.
 *
 * A restore by time starts from the data set's last point before that time, the *base*. That is
 * right only if the base's collection was still in use then, and if its chain has all that was
 * saved of the time in between. A later full point cannot replace the base, because it lacks the
 * records that were changed or deleted before it was taken.
 *
 * Failure: if the directory does not show which collection is meant, the request is refused. A
 * point's number is never ambiguous, so the admin can always go on with --point. */
#include "client/tools/ops/backup/restore/selection.h"

#include <internal/base/family.h>

#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/text.h"

static const struct point *header_of(const struct inventory *inventory,
                                     const struct catalog_entry *entry)
{
    return &inventory_point(inventory, entry)->header;
}

/* Returns the collection's first point that ended after `after_ms`, or with `latest` its last. */
static const struct catalog_entry *point_of(const struct inventory *inventory,
                                            struct identity collection, uint64_t after_ms,
                                            bool latest)
{
    const struct catalog_entry *found = NULL;
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;
        if (!identity_equal(point_identity(point), collection) || point->ended_ms <= after_ms)
            continue;

        if (found == NULL || (point->ended_ms >= header_of(inventory, found)->ended_ms) == latest)
            found = &inventory->catalog.entries[i];
    }
    return found;
}

/* --- Refusals --------------------------------------------------------------------------------- */

/* Adds a point to the choices of a refusal, unless it is NULL. */
static void offer(const struct inventory *inventory, const struct catalog_entry *entry,
                  const char *purpose, struct ops_error *error)
{
    struct small_text time;
    if (entry == NULL)
        return;

    ops_detail(error, "for %s, from %s, restore '%s --point %u'", purpose,
               zoned_time(header_of(inventory, entry)->ended_ms, &time), entry->collection,
               entry->number);
}

/* Refuses a time that lies between the points `earlier` and `later`. The latter may be NULL. */
static int refuse_time(const struct inventory *inventory, const struct catalog_entry *earlier,
                       const struct catalog_entry *later, uint64_t at_ms, const char *change,
                       struct ops_error *error)
{
    struct small_text time;
    ops_fail(error, OPS_EUSAGE,
             "nothing was restored, because %s was %s after its point %u, and the backups do not "
             "show its state at %s; choose a point instead of --at",
             earlier->collection, change, earlier->number, zoned_time(at_ms, &time));
    offer(inventory, earlier, "the state before that change", error);
    offer(inventory, later, "the state after it", error);
    return OPS_EUSAGE;
}

/* Refuses a name whose latest point is of a collection that is now called `renamed`. */
static int refuse_name(const struct inventory *inventory, const struct catalog_entry *last,
                       const struct sighting *renamed, struct ops_error *error)
{
    const struct sighting *holder = timeline_last_named(&inventory->timeline, last->collection);
    ops_fail(error, OPS_EUSAGE,
             "nothing was restored, because the latest point of %s is of the collection that was "
             "renamed to %s, and another collection has got its name",
             last->collection, renamed->name);
    ops_detail(error, "for the renamed collection, restore '%s', or '%s --point %u'", renamed->name,
               last->collection, last->number);

    const struct catalog_entry *own = inventory_latest(inventory, holder->dataset);
    if (own == NULL)
        ops_detail(error, "the other collection has no backup in %s", inventory->catalog.dir);
    offer(inventory, own, "the other collection", error);
    return OPS_EUSAGE;
}

/* Fails for a name that has no point before `at_ms`, or none at all if that is 0. */
static int refuse_missing(const struct inventory *inventory, const char *name, uint32_t number,
                          uint64_t at_ms, struct ops_error *error)
{
    const struct catalog *catalog = &inventory->catalog;
    const struct catalog_entry *first = catalog_find(catalog, name, 0);
    struct small_text time;
    struct point point;
    if (first == NULL || at_ms == 0)
        return ops_fail(error, KHO_ENOCOLLECTION,
                        "%s holds no %s of %s; 'kho backup ls %s' lists its points", catalog->dir,
                        inventory->later.count > 0 ? "such trusted point"
                        : number != 0              ? "such point"
                                                   : "backup",
                        name, shell_path(catalog->dir).text);

    /* A first point that cannot be read may be the one that is needed. */
    while (first > catalog->entries && strcmp(first[-1].collection, name) == 0)
        first--;
    int rc = catalog_header(first, &point, error);
    if (rc != 0)
        return rc;

    ops_fail(error, KHO_ENOCOLLECTION, "%s holds no backup of %s from before %s", catalog->dir,
             name, zoned_time(at_ms, &time));
    ops_detail(error, "give a time after %s, or the name that the collection had then",
               zoned_time(point.ended_ms, &time));
    return KHO_ENOCOLLECTION;
}

/* --- Times ------------------------------------------------------------------------------------ */

/* Fails if another collection may have had the role of the one in `point` at the time. */
static int check_alternative(const struct inventory *inventory, const struct catalog_entry *point,
                             enum timeline_role role, uint64_t at_ms, struct ops_error *error)
{
    const struct sighting sighting = inventory_sighting(inventory, point);
    const struct sighting *alternative =
        timeline_alternative(&inventory->timeline, &sighting, role, at_ms);
    if (alternative == NULL)
        return 0;

    return refuse_time(inventory, point,
                       point_of(inventory, alternative->collection, sighting.until_ms, false),
                       at_ms, "replaced by another collection", error);
}

static int chain_at(const struct inventory *inventory, const struct catalog_entry *base,
                    uint64_t at_ms, struct point_chain *ret_chain, struct ops_error *error)
{
    struct point_chain chain;
    int rc = catalog_chain_at(&inventory->catalog, base, at_ms, &chain, error);
    if (rc == 0)
        rc = check_alternative(inventory, base, TIMELINE_DATASET, at_ms, error);
    if (rc != 0)
        return rc;

    /* If the chain ends before the time, a later chain of the collection has the missing writes. */
    const struct catalog_entry *later =
        point_of(inventory, point_identity(&chain.point), chain.point.ended_ms, false);
    if (later != NULL && chain.point.ended_ms < at_ms &&
        kho_feed_cursor_time_ms(&chain.point.to) < at_ms)
        return refuse_time(
            inventory, chain.last, later, at_ms,
            strcmp(later->collection, base->collection) != 0 ? "renamed" : "replaced for a while",
            error);

    *ret_chain = chain;
    return 0;
}

/* --- Names ------------------------------------------------------------------------------------ */

/* Returns the name's last readable point that ended before a time, or NULL. */
static const struct catalog_entry *named_before(const struct inventory *inventory, const char *name,
                                                uint64_t at_ms)
{
    const struct catalog_entry *found = NULL;
    for (size_t i = 0; i < inventory->catalog.count; i++) {
        const struct point *point = &inventory->points[i].header;
        if (strcmp(point->collection, name) == 0 && point->ended_ms < at_ms)
            found = &inventory->catalog.entries[i];
    }
    return found;
}

/* Returns the last point before `at_ms`, or the latest one if that is 0, of the data set that has
 * had the name last. That may have no point under this name yet. */
static const struct catalog_entry *point_of_holder(const struct inventory *inventory,
                                                   const char *name, uint64_t at_ms)
{
    const struct sighting *holder = timeline_last_named(&inventory->timeline, name);
    return holder != NULL ? inventory_latest_before(inventory, holder->dataset, at_ms) : NULL;
}

static int name_at(const struct inventory *inventory, const char *name, uint64_t at_ms,
                   struct point_chain *ret_chain, struct ops_error *error)
{
    const struct catalog_entry *named = named_before(inventory, name, at_ms);
    const struct catalog_entry *base =
        named != NULL
            ? inventory_latest_before(inventory, header_of(inventory, named)->dataset, at_ms)
            : point_of_holder(inventory, name, at_ms);
    if (base == NULL)
        return refuse_missing(inventory, name, 0, at_ms, error);

    struct point_chain chain;
    int rc = chain_at(inventory, base, at_ms, &chain, error);

    /* An unrelated collection may have got the name by then. A successor does not count. */
    if (rc == 0 && named != NULL &&
        (base == named || timeline_displaced(&inventory->timeline,
                                             header_of(inventory, named)->dataset, name) != NULL))
        rc = check_alternative(inventory, named, TIMELINE_NAME, at_ms, error);

    if (rc == 0)
        *ret_chain = chain;
    return rc;
}

/* Returns the data set that has had the name last, if that is another one in the family of
 * `dataset`. Returns 0 otherwise. */
static uint64_t relative_named(const struct inventory *inventory, uint64_t dataset,
                               const char *name)
{
    const struct timeline *timeline = &inventory->timeline;
    const struct sighting *holder = timeline_last_named(timeline, name);
    if (holder == NULL)
        return 0;

    const uint64_t own = inventory_current(inventory, timeline_last_successor(timeline, dataset));
    const uint64_t named =
        inventory_current(inventory, timeline_last_successor(timeline, holder->dataset));
    return named != own && family_same(named, own) ? named : 0;
}

/* Returns the last point of a collection that has taken over from the one in `last`, and has had no
 * backup since. Without such a collection, it returns `last`. */
static const struct catalog_entry *point_of_replacement(const struct inventory *inventory,
                                                        const struct catalog_entry *last)
{
    const struct sighting saved = inventory_sighting(inventory, last);
    const struct sighting *replacement = timeline_replacement(&inventory->timeline, &saved);
    return replacement != NULL ? point_of(inventory, replacement->collection, 0, true) : last;
}

/* Returns the latest point of the collection that has the name of `named`, which is the last point
 * under that name. The collection may have got the name later, or have been renamed since. */
static const struct catalog_entry *latest_of_name(const struct inventory *inventory,
                                                  const struct catalog_entry *named)
{
    const char *name = named->collection;
    const uint64_t dataset = header_of(inventory, named)->dataset;
    const struct catalog_entry *last = NULL;
    if (relative_named(inventory, dataset, name) != 0)
        last = point_of_holder(inventory, name, 0);
    else
        last = inventory_latest(inventory, dataset);
    if (last == NULL)
        return named;

    const struct catalog_entry *own = point_of_replacement(inventory, last);
    if (own != last)
        ops_warn(inventory->observer,
                 "warning: %s has taken over the name %s, so its point %u is used; for the "
                 "collection that it has replaced, restore '%s --point %u'",
                 own->collection, name, own->number, last->collection, last->number);
    return own;
}

int selection_of_name(const struct inventory *inventory, const char *name, uint32_t number,
                      uint64_t at_ms, struct point_chain *ret_chain, struct ops_error *error)
{
    const struct timeline *timeline = &inventory->timeline;
    const struct catalog_entry *last = catalog_find(&inventory->catalog, name, number);
    const struct point *point = last != NULL ? header_of(inventory, last) : NULL;

    /* The caller refuses the points of holds, ledgers and the policy. */
    bool is_readable = last != NULL && point->id != 0;
    if (is_readable && (point->kind != KHO_COLLECTION_ORDINARY || point->collection_id == 0))
        return catalog_chain(&inventory->catalog, last, ret_chain, error);
    if (at_ms != 0)
        return name_at(inventory, name, at_ms, ret_chain, error);

    if (number == 0 && is_readable) {
        const struct sighting *renamed = timeline_displaced(timeline, point->dataset, name);
        if (renamed != NULL && relative_named(inventory, point->dataset, name) == 0)
            return refuse_name(inventory, last, renamed, error);

        last = latest_of_name(inventory, last);
    } else if (number == 0 && last == NULL) {
        last = point_of_holder(inventory, name, 0);
        last = last != NULL ? point_of_replacement(inventory, last) : NULL;
    }

    return last != NULL ? catalog_chain(&inventory->catalog, last, ret_chain, error)
                        : refuse_missing(inventory, name, number, 0, error);
}

/* --- The collections of a policy -------------------------------------------------------------- */

/* Returns the latest point for a collection of a policy, or NULL. If it has replaced another since
 * the data set's last point, its own points count, which may be from before it joined that. */
static const struct catalog_entry *latest_of_listed(const struct inventory *inventory,
                                                    const struct inventory_head *head,
                                                    const struct kho_collection_info *listed)
{
    const struct identity identity = identity_of(head->cluster, listed->id);
    const struct catalog_entry *last = inventory_latest(inventory, listed->dataset);
    const struct catalog_entry *own = point_of(inventory, identity, 0, true);
    if (last == NULL) {
        uint64_t successor =
            own != NULL
                ? timeline_last_successor(&inventory->timeline, header_of(inventory, own)->dataset)
                : 0;
        return family_same_line(successor, listed->dataset) ? own : NULL;
    }

    const struct sighting saved = inventory_sighting(inventory, last);
    const struct sighting *present = timeline_last_of(&inventory->timeline, listed->dataset);
    if (identity_equal(saved.collection, identity) || present == NULL ||
        !identity_equal(present->collection, identity))
        return last;

    return own != NULL ? own : point_of_replacement(inventory, last);
}

/* Works like selection_of_listed() for an ordinary collection, without a time. */
static int latest_chain(const struct inventory *inventory, const struct inventory_head *head,
                        const struct kho_collection_info *listed, const struct catalog_entry *last,
                        struct point_chain *ret_chain, struct ops_error *error)
{
    const struct point *point = header_of(inventory, last);
    bool same_cluster = memcmp(point->cluster, head->cluster, sizeof point->cluster) == 0;
    if (same_cluster && point->collection_id != listed->id)
        return SELECTION_ONLY_REPLACED;

    /* After a failover or a restore, the earlier cluster has the last backup of the same records.
     */
    if (!same_cluster)
        ops_incomplete(
            inventory->observer,
            "warning: %s has had no backup since it moved to another cluster, so it gets the "
            "records of point %u of %s",
            listed->name, last->number, last->collection);
    return catalog_chain(&inventory->catalog, last, ret_chain, error);
}

int selection_of_listed(const struct inventory *inventory, const struct inventory_head *head,
                        const struct kho_collection_info *listed, uint64_t at_ms,
                        struct point_chain *ret_chain, struct ops_error *error)
{
    const bool is_hold = listed->kind == KHO_COLLECTION_HOLD;
    const struct catalog_entry *last =
        is_hold      ? catalog_find(&inventory->catalog, listed->name, 0)
        : at_ms != 0 ? inventory_latest_before(inventory, listed->dataset, at_ms)
                     : latest_of_listed(inventory, head, listed);
    if (last == NULL) {
        *ret_chain = (struct point_chain){.last = NULL};
        return 0;
    }
    if (is_hold)
        return catalog_chain(&inventory->catalog, last, ret_chain, error);
    if (at_ms == 0)
        return latest_chain(inventory, head, listed, last, ret_chain, error);

    int rc = chain_at(inventory, last, at_ms, ret_chain, error);
    if (rc == OPS_EUSAGE)
        ops_detail(error, "first restore that point with '--as %s', and then repeat this command",
                   listed->name);
    return rc;
}

uint64_t selection_dataset(const struct inventory *inventory, const struct point_chain *chain,
                           const char *name, const char *new_name)
{
    const uint64_t saved = chain->point.dataset;
    const uint64_t named = strcmp(name, new_name) == 0 ? relative_named(inventory, saved, name) : 0;
    return named != 0
               ? named
               : inventory_current(inventory, timeline_last_successor(&inventory->timeline, saved));
}
