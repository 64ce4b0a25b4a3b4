/* dataset.c: owns the rules by which names, data sets and grants pass between collections
 * (dataset.h).
 *
 * Grants are moved and never copied. A replaced collection thus has none in the trash, and bringing
 * it back cannot revive a grant that was withdrawn meanwhile. */
#include "client/lib/admin/dataset.h"

#include <stdlib.h>

#include <internal/base/family_name.h>
#include <internal/base/name_marker.h>
#include <internal/proto/erasure.h>

#include "client/lib/map/map_draft.h"
#include "client/lib/rpc/clock_skew.h"

bool dataset_has_other_current(const struct map_update_parts *parts,
                               const struct map_collection *collection)
{
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const struct map_collection *other = &parts->collections[i];
        if (other != collection && other->dataset == collection->dataset &&
            map_collection_is_current(other))
            return true;
    }
    return false;
}

static struct family_presence presence_of(const struct map_update_parts *parts, uint64_t dataset)
{
    struct family_presence presence = {.dataset = dataset};
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const struct map_collection *one = &parts->collections[i];
        family_presence_add(&presence, one->dataset, one->kind, one->state);
    }
    return presence;
}

/* Returns true if the data set has no complete ordinary collection, not even in the trash. */
static bool dataset_is_orphaned(const struct map_update_parts *parts, uint64_t dataset)
{
    const struct family_presence presence = presence_of(parts, dataset);
    return !presence.in_use && !presence.in_trash;
}

/* Returns the collection that was last dropped under this name, or else a ledger that has outlived
 * it, or NULL. It does not count if its data set continues under another name, or is a spare copy.
 * `incoming` is the data set for family_continues(), or 0 if that rule does not apply. */
static const struct map_collection *predecessor_find(const struct map_update_parts *parts,
                                                     const char *name, uint64_t incoming)
{
    const struct map_collection *newest = NULL, *ledger = NULL;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const struct map_collection *other = &parts->collections[i];
        if (strcmp(other->former_name, name) == 0 &&
            (newest == NULL || other->trashed_s >= newest->trashed_s))
            newest = other;
        if (ledger_is_orphan_of(other->name, name) && dataset_is_orphaned(parts, other->dataset) &&
            (ledger == NULL || !family_outranks(ledger->dataset, other->dataset)))
            ledger = other;
    }

    if (newest == NULL || dataset_has_other_current(parts, newest) ||
        (ledger != NULL && family_outranks(ledger->dataset, newest->dataset)))
        newest = ledger;
    if (newest == NULL || presence_of(parts, newest->dataset).is_spare)
        return NULL;
    return incoming == 0 || family_continues(incoming, newest->dataset) ? newest : NULL;
}

/* Merges the data set `from` into `to`. The copies of `from` become copies of `to`. */
static void dataset_relabel(struct map_update_parts *parts, uint64_t from, uint64_t to)
{
    for (uint32_t i = 0; from != to && i < parts->parts.collection_count; i++) {
        uint64_t *dataset = &parts->collections[i].dataset;

        /* The ledger of an original reaches its copy anyway, and must still reach its restores. */
        if (*dataset == from && parts->collections[i].kind == KHO_COLLECTION_LEDGER &&
            family_is_copy(to, from))
            continue;

        if (*dataset == from)
            *dataset = to;
        else if (*dataset != to && family_is_copy(*dataset, from))
            *dataset = family_copy_id(to, *dataset);
    }
}

/* Returns the number of holds that have not been released. */
static uint32_t holds_count(const struct map_update_parts *parts)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        count += parts->collections[i].kind == KHO_COLLECTION_HOLD &&
                 parts->collections[i].state != KHO_COLLECTION_TRASHED;
    return count;
}

/* Returns true if the fence of a whole site covers the collection. */
static bool collection_needs_fence(const struct map_collection *collection)
{
    return collection->kind == KHO_COLLECTION_ORDINARY &&
           collection->state == KHO_COLLECTION_LIVE &&
           strncmp(collection->name, "kho.", strlen("kho.")) != 0;
}

void dataset_extend_fence(const struct map_update_parts *parts, struct map_collection *collection)
{
    uint32_t count = 0, fenced = 0;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const struct map_collection *other = &parts->collections[i];
        if (other != collection && collection_needs_fence(other)) {
            count++;
            fenced += other->fenced;
        }
    }
    collection->fenced |= collection_needs_fence(collection) && count > 0 && fenced == count;
}

int dataset_add(struct map_update_parts *parts, const struct map_collection *settings)
{
    int status = map_draft_add_collection(parts, settings);
    if (status != 0)
        return status;

    struct map_collection *collection = &parts->collections[parts->parts.collection_count - 1];
    const struct map_collection *predecessor =
        predecessor_find(parts, collection->name, settings->dataset);
    dataset_extend_fence(parts, collection);

    /* A collection that does not begin as LIVE is filled with copied records. The flag lets it
     * continue the backups that an earlier collection has made under its name. */
    collection->inherited = collection->state != KHO_COLLECTION_LIVE;

    if (map_collection_is_current(collection) && dataset_has_other_current(parts, collection))
        return KHO_ECOLLECTIONEXISTS;
    if (collection->kind == KHO_COLLECTION_HOLD && holds_count(parts) > KHO_HOLDS_MAX)
        return KHO_ETOOLARGE;

    /* Holds and ledgers keep the data set that the caller has given. */
    if (collection->kind != KHO_COLLECTION_ORDINARY)
        return 0;

    /* A copy depends on the ledgers of its original, so it shares their quarantine. */
    for (const struct map_collection *other = parts->collections; other < collection; other++)
        if (family_is_copy(collection->dataset, other->dataset))
            collection->quarantined |= other->quarantined;

    /* The name continues its data set, so that earlier erasures and holds still apply. */
    if (predecessor == NULL)
        return 0;
    collection->quarantined |= predecessor->quarantined;

    /* Nothing says whether a new collection under a copy's name is for the same people. In the
     * family, its erasures could delete unrelated records, and outside it, erased ones could
     * return. */
    if (settings->dataset == 0 && !family_is_root(predecessor->dataset))
        return -ENOTUNIQ;

    /* If the caller has chosen a data set, as a restore does, the predecessor's is merged into
     * it. */
    if (settings->dataset == 0)
        collection->dataset = predecessor->dataset;
    dataset_relabel(parts, predecessor->dataset, collection->dataset);
    return 0;
}

/* Moves the grants of the collection `from` to the collection `to`, and returns their number. If
 * `to` is 0, they are removed when the map is signed. */
static uint32_t grants_move(struct map_update_parts *parts, uint32_t from, uint32_t to)
{
    const struct map_security *security = &parts->parts.security;
    uint32_t moved = 0;
    for (uint32_t i = 0; parts->entries.grants != NULL && i < security->grant_count; i++) {
        struct kho_grant grant;
        map_grant(security, i, &grant);
        if (grant.collection != from)
            continue;
        grant.collection = to;
        map_grant_encode(&grant, parts->entries.grants + (size_t)i * MAP_GRANT);
        moved++;
    }
    return moved;
}

/* Gives `collection` the grants and the settings of `holder`. Its id and its layout stay. */
static void rules_inherit(struct map_update_parts *parts, struct map_collection *collection,
                          const struct map_collection *holder)
{
    const struct map_collection own = *collection;
    *collection = *holder;
    collection->id = own.id;
    collection->since = own.since;
    collection->loss_epoch = own.loss_epoch;
    collection->replicas = own.replicas;
    collection->separator = own.separator;

    /* The flag lets the collection continue the holder's backups, although its id differs. */
    collection->inherited = true;
    collection->quarantined |= own.quarantined;
    if (holder->state != KHO_COLLECTION_MIRRORED)
        collection->state = own.state;
    else
        collection->fenced = false; /* a failback has replaced the outdated records */

    grants_move(parts, own.id, 0);
    grants_move(parts, holder->id, own.id);
}

/* Returns an unused id for a copy of `original` that begins with this change of the map. */
static uint64_t dataset_copy_id(const struct map_update_parts *parts, uint64_t original)
{
    for (uint32_t seed = (uint32_t)parts->parts.epoch;; seed++) {
        uint64_t id = family_copy_id(original, map_default_dataset(&parts->parts.cluster, seed));
        bool used = false;
        for (uint32_t i = 0; i < parts->parts.collection_count; i++)
            used |= parts->collections[i].dataset == id;
        if (!used)
            return id;
    }
}

/* Call this before a collection leaves its data set, whose quarantine then needs a ledger to keep
 * it. A full map has no room for one, but must still allow a drop. */
static void quarantine_preserve(struct map_update_parts *parts,
                                const struct map_collection *leaving)
{
    if (leaving->quarantined && leaving->state != KHO_COLLECTION_FILLING)
        (void)map_draft_add_ledger(parts, leaving->id);
}

/* Call this before a collection is dropped. If it is a copy whose originals are not in use, its
 * name must keep the family's erasures, for which it needs a ledger of its own. A full map has no
 * room for one, but must still allow a drop. */
static void erasures_preserve(struct map_update_parts *parts, const struct map_collection *leaving)
{
    if (family_is_root(leaving->dataset) || !map_collection_is_current(leaving) ||
        dataset_has_other_current(parts, leaving) || presence_of(parts, leaving->dataset).is_spare)
        return;

    bool obeys_ledger = false;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        obeys_ledger |= parts->collections[i].kind == KHO_COLLECTION_LEDGER &&
                        family_reaches(parts->collections[i].dataset, leaving->dataset);
    if (obeys_ledger)
        (void)map_draft_add_ledger(parts, leaving->id);
}

/* Returns true if the ledger is named after a collection. Only such names have a third dot. */
static bool ledger_records_name(const struct map_collection *ledger)
{
    const char *last_dot = strrchr(ledger->name, '.');
    return last_dot != NULL && last_dot > ledger->name + strlen("kho.erased");
}

/* If the collection `deleted` was the last of its data set, this names the ledgers after it.
 * They keep its quarantine for its successor. The ledgers of a copy with an original keep the
 * name from ledger_keep_name() instead, because earlier erasures depend on it. */
static void ledgers_mark(struct map_update_parts *parts, const struct map_collection *deleted)
{
    if (deleted->kind != KHO_COLLECTION_ORDINARY || deleted->state == KHO_COLLECTION_FILLING ||
        !dataset_is_orphaned(parts, deleted->dataset))
        return;
    const char *name = deleted->former_name[0] != '\0' ? deleted->former_name : deleted->name;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        struct map_collection *ledger = &parts->collections[i];
        if (ledger->kind != KHO_COLLECTION_LEDGER || ledger->dataset != deleted->dataset)
            continue;

        bool keeps_name =
            ledger_records_name(ledger) && presence_of(parts, ledger->dataset).has_original;
        if (!keeps_name && !name_marker_is(ledger->name))
            ledger_orphan_name(ledger->id, name, ledger->name);
        ledger->quarantined = deleted->quarantined;
    }
}

/* Call this before a copy gives up its name. Its own ledger may have erasures from the time when it
 * had its original's name, and the earlier points of that name must still get those erasures
 * (R14.13). A map keeps no former names, so the copy's ledger is named as after a drop. Returns
 * that ledger, or NULL if there is none. */
static struct map_collection *ledger_keep_name(struct map_update_parts *parts,
                                               const struct map_collection *copy)
{
    if (!map_collection_is_current(copy) || !presence_of(parts, copy->dataset).has_original ||
        strncmp(copy->name, "kho.", strlen("kho.")) == 0)
        return NULL;

    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        struct map_collection *ledger = &parts->collections[i];
        if (ledger->kind != KHO_COLLECTION_LEDGER || ledger->dataset != copy->dataset ||
            name_marker_is(ledger->name))
            continue;

        if (!ledger_records_name(ledger))
            ledger_orphan_name(ledger->id, copy->name, ledger->name);
        return ledger;
    }
    return NULL;
}

/* The circumstances of a rename. */
struct renaming {
    const char *name;                      /* the new name */
    const struct map_collection *holder;   /* the collection that has it now, or NULL */
    const struct map_collection *previous; /* the holder, or else the name's predecessor, or NULL */
    bool comes_into_use; /* the collection leaves the trash, or ends its filling */
    bool is_restored;    /* of collection_is_restored() */
};

/* A collection that is being loaded has its source's data set, unless the id is its own default.
 * Backups and mirrors identify the data set by that id, so it must survive a merge. */
static bool collection_is_restored(const struct map_update_parts *parts,
                                   const struct map_collection *collection, bool has_holder)
{
    bool is_loaded = collection->state == KHO_COLLECTION_FILLING ||
                     (collection->state == KHO_COLLECTION_MIRRORED && !has_holder);
    return is_loaded &&
           collection->dataset != map_default_dataset(&parts->parts.cluster, collection->id);
}

/* Decides the data set of an ordinary collection that is about to be renamed. */
static void dataset_follow_name(struct map_update_parts *parts, struct map_collection *collection,
                                const struct renaming *renaming)
{
    const struct map_collection *previous = renaming->previous;

    /* If the data set stays in use under another name, it keeps its holds and its ledgers. */
    bool is_copy = dataset_has_other_current(parts, collection);

    /* The former name keeps the data set, because a restore may bring the original back. */
    const struct map_collection before = *collection;
    bool returns_renamed =
        before.state == KHO_COLLECTION_TRASHED && strcmp(before.former_name, renaming->name) != 0;
    if (returns_renamed)
        quarantine_preserve(parts, collection);

    /* A name with a history continues its data set, so that its erasures and holds still apply.
     * Under a fresh name, a collection that cannot keep its data set begins a copy of it (R14.13).
     * In a merge, the name's id survives unless the collection is restored. A data set that stays
     * in use is not merged, and the collection only leaves it. */
    if (previous != NULL && is_copy)
        collection->dataset = previous->dataset;
    else if (previous != NULL && renaming->is_restored)
        dataset_relabel(parts, previous->dataset, collection->dataset);
    else if (previous != NULL)
        dataset_relabel(parts, collection->dataset, previous->dataset);
    else if ((is_copy && renaming->comes_into_use) || returns_renamed)
        collection->dataset = dataset_copy_id(parts, collection->dataset);

    /* The collection has left its data set. If it was the last one, the ledgers must record its
     * former name, so that predecessor_find() finds them. */
    if (previous == NULL && returns_renamed)
        ledgers_mark(parts, &before);

    /* The fence of the former name does not bind a copy that returns beside the collection in use.
     * dataset_rename() decides whether the new name is fenced. */
    if (returns_renamed && is_copy)
        collection->fenced = false;
    collection->quarantined |= previous != NULL && previous->quarantined;
}

void dataset_rename(struct map_update_parts *parts, struct map_collection *collection,
                    const char *name, const struct map_collection *holder, bool take_over)
{
    const uint64_t dataset = collection->dataset;
    const bool is_restored = collection_is_restored(parts, collection, holder != NULL);
    const uint64_t incoming = is_restored || !family_is_root(dataset) ? dataset : 0;
    const struct map_collection *previous =
        holder != NULL ? holder : predecessor_find(parts, name, incoming);
    struct map_collection *named_ledger = ledger_keep_name(parts, collection);

    bool comes_into_use = collection->state == KHO_COLLECTION_TRASHED ||
                          (collection->state == KHO_COLLECTION_FILLING && take_over);
    const struct renaming renaming = {.name = name,
                                      .holder = holder,
                                      .previous = previous,
                                      .comes_into_use = comes_into_use,
                                      .is_restored = is_restored};
    if (collection->kind == KHO_COLLECTION_ORDINARY)
        dataset_follow_name(parts, collection, &renaming);

    /* That name means something only in the copy's family. If the copy leaves that, the ledger
     * stays, and the caller stores its entries for the new data set too. */
    if (named_ledger != NULL && !family_same(named_ledger->dataset, dataset))
        named_ledger->dataset = dataset;

    /* Only a promotion opens a mirror's copy to writers, unless it returns under another name. */
    bool is_mirrored =
        collection->was_mirrored && holder == NULL && strcmp(collection->former_name, name) == 0;
    if (comes_into_use)
        collection->state = is_mirrored ? KHO_COLLECTION_MIRRORED : KHO_COLLECTION_LIVE;

    /* Moving a collection's grants to itself only counts them. It gets its predecessor's grants
     * only if it has none. */
    if (holder != NULL)
        rules_inherit(parts, collection, holder);
    else if (previous != NULL && comes_into_use &&
             grants_move(parts, collection->id, collection->id) == 0)
        grants_move(parts, previous->id, collection->id);

    snprintf(collection->name, sizeof collection->name, "%s", name);
    collection->former_name[0] = '\0';
    collection->trashed_s = 0;
    collection->was_mirrored = false;

    /* A restore or an undrop must not open a fenced name or site to writers (R12.6). */
    if (comes_into_use && holder == NULL && !is_mirrored) {
        collection->fenced |= previous != NULL && previous->fenced;
        dataset_extend_fence(parts, collection);
    }
}

int dataset_quarantine(struct map_update_parts *parts, uint64_t dataset, bool quarantined)
{
    bool changed = false;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        struct map_collection *one = &parts->collections[i];
        if (!family_reaches(dataset, one->dataset) || one->kind == KHO_COLLECTION_HOLD)
            continue;
        changed |= one->quarantined != quarantined;
        one->quarantined = quarantined;
    }
    return changed ? 0 : -EALREADY;
}

/* Adds an empty marker that records the same as `marker`, for another data set. The backups know a
 * ledger by its name, so it gets a new number. */
static void name_marker_renew(struct map_update_parts *parts, struct map_collection marker,
                              uint64_t dataset)
{
    uint32_t number = 1;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const char *name = parts->collections[i].name;
        if (strncmp(name, marker.name, NAME_MARKER_STEM_LEN) == 0)
            number = kho_max(number, (uint32_t)strtoul(name + NAME_MARKER_STEM_LEN, NULL, 10) + 1);
    }

    name_marker_renumber(marker.name, number);
    marker.dataset = dataset;
    (void)map_draft_add_collection(parts, &marker);
}

int dataset_supersede(struct map_update_parts *parts, uint64_t dataset, uint64_t successor)
{
    uint16_t kept = 0;
    if (!family_supersedes(successor, dataset))
        return successor == dataset ? -EALREADY : KHO_ECHANGED;

    /* A thief may have written to a marker too, so the successor gets new ones. A full map must not
     * prevent the recovery. */
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const struct map_collection *one = &parts->collections[i];
        if (one->dataset == dataset && name_marker_is(one->name))
            name_marker_renew(parts, *one, successor);
    }

    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const struct map_collection one = parts->collections[i];
        if (one.kind != KHO_COLLECTION_LEDGER || !family_supersedes(successor, one.dataset))
            parts->collections[kept++] = one;
    }
    parts->parts.collection_count = kept;
    dataset_relabel(parts, dataset, successor);
    (void)dataset_quarantine(parts, successor, true);
    return 0;
}

void dataset_end_mirroring(struct map_update_parts *parts)
{
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        if (parts->collections[i].state == KHO_COLLECTION_MIRRORED)
            return;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        parts->collections[i].was_mirrored = false;
}

void dataset_drop(struct client *client, struct map_update *change, struct map_update_parts *parts,
                  struct map_collection *collection, bool permanently)
{
    erasures_preserve(parts, collection);

    /* A filling collection is an incomplete copy, so it is not kept in the trash. */
    if (permanently || collection->state == KHO_COLLECTION_FILLING ||
        collection->state == KHO_COLLECTION_TRASHED) {
        quarantine_preserve(parts, collection);
        const struct map_collection deleted = *collection;
        const struct map_collection *last = &parts->collections[--parts->parts.collection_count];
        memmove(collection, collection + 1, (size_t)(last - collection) * sizeof *collection);
        ledgers_mark(parts, &deleted);

        /* Nodes delete the records when they get this map, so it must be committed first. */
        change->discards_records = true;
        return;
    }

    /* A clock that is behind must not shorten the time in the trash, so this takes the later of the
     * client's time and the time that a majority of the nodes has reached. The time also orders the
     * collections of one name, even if they go within one second. */
    uint64_t time_s = kho_max(change->now.wall_ms, skew_majority_time(client, change->now)) / 1000;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        if (strcmp(parts->collections[i].former_name, collection->name) == 0)
            time_s = kho_max(time_s, parts->collections[i].trashed_s + 1);

    /* The name in the trash is not stored. Readers of the map derive it from the id. */
    memcpy(collection->former_name, collection->name, sizeof collection->name);
    collection->was_mirrored = collection->state == KHO_COLLECTION_MIRRORED;
    collection->state = KHO_COLLECTION_TRASHED;
    collection->trashed_s = time_s;
}

bool dataset_is_predecessor(const struct map *map, uint32_t id, uint32_t of)
{
    struct map_collection old, other;
    if (id == of || !map_find_collection(map, id, &old) || !map_find_collection(map, of, &other) ||
        old.state != KHO_COLLECTION_TRASHED || old.kind != other.kind)
        return false;
    const char *name = other.state == KHO_COLLECTION_TRASHED ? other.former_name : other.name;
    return strcmp(old.former_name, name) == 0 ||
           (old.dataset == other.dataset && old.kind == KHO_COLLECTION_ORDINARY);
}
