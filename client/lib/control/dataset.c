/* dataset.c: owns the rules by which names, data sets and grants pass between collections
 * (dataset.h).
 *
 * Grants are moved and never copied. A replaced collection thus has none in the trash, and bringing
 * it back cannot revive a grant that was withdrawn meanwhile. */
#include "client/lib/control/dataset.h"

#include <stdlib.h>

#include <internal/base/family.h>
#include <internal/base/name_marker.h>
#include <internal/base/period.h>
#include <internal/proto/erasure.h>

#include "client/lib/map/map_draft.h"
#include "client/lib/map/name_draft.h"
#include "client/lib/map/names.h"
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

/* Returns the collection of the data set that was last dropped under this name, or NULL. */
static const struct map_collection *predecessor_find(const struct map_update_parts *parts,
                                                     const char *name, uint64_t dataset)
{
    const struct map_collection *newest = NULL;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const struct map_collection *other = &parts->collections[i];
        if (other->dataset == dataset && strcmp(other->former_name, name) == 0 &&
            (newest == NULL || other->trashed_s >= newest->trashed_s))
            newest = other;
    }
    return newest;
}

/* Returns true if the collection's data set, or one of its originals, is in quarantine. An original
 * that returns also shares the quarantine of the copy that has outlived it. */
static bool dataset_is_quarantined(const struct map_update_parts *parts,
                                   const struct map_collection *collection)
{
    const uint64_t dataset = collection->dataset;
    bool returns = family_is_root(dataset), in_copy = false;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const struct map_collection *one = &parts->collections[i];
        if (one->quarantined && (one->dataset == dataset || family_is_copy(dataset, one->dataset)))
            return true;

        returns &=
            one == collection || one->dataset != dataset || one->kind != KHO_COLLECTION_ORDINARY;
        in_copy |= one->quarantined && family_is_copy(one->dataset, dataset);
    }
    return returns && in_copy;
}

/* Merges the data set `from` into `to`. The copies of `from` become copies of `to`. */
static void dataset_relabel(struct map_update_parts *parts, uint64_t from, uint64_t to)
{
    for (uint32_t i = 0; from != to && i < parts->parts.collection_count; i++) {
        struct map_collection *one = &parts->collections[i];

        /* The ledger of an original reaches its copy anyway, and must still reach its restores. */
        if (one->dataset != from || one->kind != KHO_COLLECTION_LEDGER || !family_is_copy(to, from))
            one->dataset = family_relabel(one->dataset, from, to);
    }
    if (!family_same(from, to))
        name_draft_relabel(parts, from, to);
}

/* Asks for a name for a collection of this data set. Returns 0 or -ENOTUNIQ. *ret_named becomes the
 * data set that the name continues for it, or 0. */
static int name_request(const struct map_update_parts *parts, const char *name, uint64_t dataset,
                        unsigned reasons, uint64_t *ret_named)
{
    const struct name_owner owner = names_find(parts->before, name);
    const enum name_verdict verdict =
        name_is_internal(name) ? NAME_RELATED : names_judge(parts->before, owner, dataset, reasons);
    const bool continues = owner.in_use || (owner.is_vacant && !name_is_internal(name));
    *ret_named = verdict != NAME_FREE && continues ? owner.row.dataset : 0;
    return verdict == NAME_REFUSED ? -ENOTUNIQ : 0;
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
           collection->state == KHO_COLLECTION_LIVE && !name_is_internal(collection->name);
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

/* Decides the data set of a new ordinary collection, like name_request(). */
static int dataset_choose(const struct map_update_parts *parts, struct map_collection *settings,
                          uint64_t *ret_named)
{
    if (settings->dataset != 0 || name_is_internal(settings->name))
        return name_request(
            parts, settings->name, settings->dataset,
            settings->state == KHO_COLLECTION_FILLING ? NAME_ARRIVES | NAME_PLANNED : 0, ret_named);

    /* Under any other name than the main one, a new collection may be meant for unrelated records,
     * which the family's erasures would delete. */
    const struct name_owner owner = names_find(parts->before, settings->name);
    *ret_named = settings->dataset = owner.row.dataset;
    return owner.is_vacant && family_is_root(owner.row.dataset) ? 0 : -ENOTUNIQ;
}

int dataset_add(struct map_update_parts *parts, const struct map_collection *settings)
{
    /* Holds and ledgers keep the data set that the caller has given. */
    struct map_collection wanted = *settings;
    uint64_t named = 0;
    int status =
        wanted.kind == KHO_COLLECTION_ORDINARY ? dataset_choose(parts, &wanted, &named) : 0;
    if (status == 0)
        status = map_draft_add_collection(parts, &wanted);
    if (status != 0)
        return status;

    struct map_collection *collection = &parts->collections[parts->parts.collection_count - 1];
    dataset_extend_fence(parts, collection);

    /* A collection that does not begin as LIVE is filled with copied records. The flag lets it
     * continue the backups that an earlier collection has made under its name. */
    collection->inherited = collection->state != KHO_COLLECTION_LIVE;

    if (map_collection_is_current(collection) && dataset_has_other_current(parts, collection))
        return KHO_ECOLLECTIONEXISTS;
    if (collection->kind == KHO_COLLECTION_HOLD && holds_count(parts) > KHO_HOLDS_MAX)
        return KHO_ETOOLARGE;

    /* Backups and mirrors identify a restored collection by its data set, so that id survives. */
    if (named != 0 && collection->inherited)
        dataset_relabel(parts, named, collection->dataset);
    if (collection->kind == KHO_COLLECTION_ORDINARY)
        collection->quarantined |= dataset_is_quarantined(parts, collection);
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

    /* The incoming records keep their lock, and lock_draft_finish() decides on the pin. */
    collection->pinned = own.pinned;
    if (period_ms(own.locked_for_s) >= period_ms(holder->locked_for_s)) {
        collection->locked_for_s = own.locked_for_s;
        collection->lock_history = own.lock_history;
    }

    /* The flag lets the collection continue the holder's backups, although its id differs. */
    collection->inherited = true;
    collection->quarantined |= own.quarantined;
    collection->withdrawn |= own.withdrawn;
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
    if (!leaving->quarantined || leaving->state == KHO_COLLECTION_FILLING)
        return;

    (void)map_draft_add_ledger(parts, leaving->id);
    for (uint32_t i = 0; i < parts->parts.collection_count; i++)
        parts->collections[i].quarantined |= parts->collections[i].dataset == leaving->dataset &&
                                             parts->collections[i].kind == KHO_COLLECTION_LEDGER;
}

/* Call this before a copy gives up its name. A stored ledger of its own may have erasures from the
 * time when it had its original's name, and the earlier points of that name must still get those
 * (R14.13). The ledger is therefore named after the copy, unless it has such a name already. */
static void ledger_keep_name(struct map_update_parts *parts, const struct map_collection *copy)
{
    const char *name = names_name_of(copy);
    if (copy->kind != KHO_COLLECTION_ORDINARY || family_is_root(copy->dataset) ||
        name_is_internal(name))
        return;

    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        struct map_collection *ledger = &parts->collections[i];
        if (ledger->kind == KHO_COLLECTION_LEDGER && ledger->dataset == copy->dataset &&
            !name_marker_is(ledger->name) && ledger_orphan_hash(ledger->name) == 0)
            ledger_orphan_name(ledger->id, name, ledger->name);
    }
}

/* Returns the flags of enum name_reason for a collection that is about to be renamed. A mirror
 * finishes its copy under an internal name. */
static unsigned rename_reasons(const struct map_collection *collection, bool has_holder)
{
    if (collection->state == KHO_COLLECTION_MIRRORED && !has_holder)
        return NAME_FOLLOWS | (name_is_internal(collection->name) ? NAME_ARRIVES : 0u);
    return collection->state == KHO_COLLECTION_FILLING ? NAME_ARRIVES | NAME_PLANNED : 0;
}

/* Decides the data set of an ordinary collection that gets a name. `named` is the data set that the
 * name continues, or 0. Only a namesake's is of another family. */
static void dataset_follow_name(struct map_update_parts *parts, struct map_collection *collection,
                                const char *name, uint64_t named, unsigned reasons, bool take_over)
{
    const uint64_t own = collection->dataset;
    const bool is_trashed = collection->state == KHO_COLLECTION_TRASHED;
    const bool returns_renamed = is_trashed && strcmp(collection->former_name, name) != 0;
    const bool comes_into_use =
        is_trashed || (collection->state == KHO_COLLECTION_FILLING && take_over);
    const bool is_beside = dataset_has_other_current(parts, collection);

    /* The main name moves with its collection. */
    if (family_is_root(own) && map_collection_is_current(collection) &&
        (reasons & NAME_ARRIVES) == 0)
        return;
    if (returns_renamed)
        quarantine_preserve(parts, collection);

    /* The name's data set continues, with its holds and its backups. The collection brings its own
     * along, unless that stays in use or is the original's. A collection that is being loaded keeps
     * its id, by which backups and mirrors know it. */
    if (named != 0 && (is_beside || (is_trashed && family_is_root(own))))
        collection->dataset = named;
    else if (named != 0 && reasons != 0)
        dataset_relabel(parts, named, own);
    else if (named != 0)
        dataset_relabel(parts, own, named);
    else if ((is_beside && comes_into_use) || returns_renamed)
        collection->dataset = dataset_copy_id(parts, own);

    /* The fence of the former name does not bind a copy that returns beside the collection in use.
     * dataset_rename() decides whether the new name is fenced. */
    if (returns_renamed && is_beside)
        collection->fenced = false;
    collection->quarantined |= named != 0 && dataset_is_quarantined(parts, collection);
}

int dataset_rename(struct map_update_parts *parts, struct map_collection *collection,
                   const char *name, const struct map_collection *holder, bool take_over)
{
    const unsigned reasons = rename_reasons(collection, holder != NULL);
    const bool comes_into_use = collection->state == KHO_COLLECTION_TRASHED ||
                                (collection->state == KHO_COLLECTION_FILLING && take_over);
    const bool is_original =
        family_is_root(collection->dataset) && map_collection_is_current(collection);
    uint64_t named;
    if (name_request(parts, name, collection->dataset, reasons, &named) != 0 ||
        (is_original && holder != NULL))
        return -ENOTUNIQ;

    const struct map_collection *previous = predecessor_find(parts, name, named);
    if (strcmp(names_name_of(collection), name) != 0)
        ledger_keep_name(parts, collection);
    if (collection->kind == KHO_COLLECTION_ORDINARY)
        dataset_follow_name(parts, collection, name, named, reasons, take_over);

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
    return 0;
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

/* Removes the ledgers that `successor` supersedes. */
static void ledgers_supersede(struct map_update_parts *parts, uint64_t dataset, uint64_t successor)
{
    uint16_t kept = 0;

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
}

/* Returns a ledger of the root of the copy's family, or NULL if the map has the original. */
static const struct map_collection *root_ledger_find(const struct map_update_parts *parts,
                                                     uint64_t copy)
{
    const struct map_collection *ledger = NULL;
    for (uint32_t i = 0; i < parts->parts.collection_count; i++) {
        const struct map_collection *one = &parts->collections[i];
        if (!family_is_copy(copy, one->dataset) || !family_is_root(one->dataset))
            continue;
        if (one->kind == KHO_COLLECTION_ORDINARY)
            return NULL;
        if (one->kind == KHO_COLLECTION_LEDGER && (ledger == NULL || name_marker_is(ledger->name)))
            ledger = one;
    }
    return ledger;
}

/* A copy that has outlived its original records its erasures for the root, so that moves too. Even
 * an empty successor tells a restore to ignore the saved ledger. */
static void root_supersede(struct map_update_parts *parts, uint64_t copy, uint64_t successor)
{
    for (const struct map_collection *found; (found = root_ledger_find(parts, copy)) != NULL;) {
        const struct map_collection old = *found;
        const uint64_t root = family_beside(old.dataset, successor);
        ledgers_supersede(parts, old.dataset, root);
        (void)map_draft_add_ledger_of(parts, &old, root);
        name_draft_keep_orphan(parts, old.name);
    }
}

/* The id of a copy of a copy does not show its root, so only a ledger of that root can tell where
 * the family has gone. This adds one if a row has the root's id. Returns 0 or KHO_ETOOLARGE. */
static int root_ledger_add(struct map_update_parts *parts, uint64_t copy, uint64_t successor)
{
    const struct name_rows rows = parts->parts.names;
    for (size_t i = 0; family_is_indirect_copy(copy) && i < rows.count; i++) {
        const uint64_t root = name_row_at(rows, i).dataset;
        if (family_is_root(root) && family_has_original(copy, root))
            return map_draft_add_ledger_of(parts, &(struct map_collection){.replicas = 0},
                                           family_beside(root, successor));
    }
    return 0;
}

int dataset_supersede(struct map_update_parts *parts, uint64_t dataset, uint64_t successor)
{
    if (!family_supersedes(successor, dataset))
        return successor == dataset ? -EALREADY : KHO_ECHANGED;

    ledgers_supersede(parts, dataset, successor);
    root_supersede(parts, dataset, successor);
    const int status = root_ledger_add(parts, dataset, successor);
    dataset_relabel(parts, dataset, successor);
    (void)dataset_quarantine(parts, successor, true);
    return status;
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
    /* A filling collection is an incomplete copy, so it is not kept in the trash. */
    if (permanently || collection->state == KHO_COLLECTION_FILLING ||
        collection->state == KHO_COLLECTION_TRASHED) {
        quarantine_preserve(parts, collection);
        ledger_keep_name(parts, collection);
        const struct map_collection *last = &parts->collections[--parts->parts.collection_count];
        memmove(collection, collection + 1, (size_t)(last - collection) * sizeof *collection);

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
