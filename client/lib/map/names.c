/* names.c: see names.h.
 *
 * The first of these decides a name's data set: the collection that has the name, its row, the
 * collection that was last dropped under it, a ledger that is named after it, and its hash. */
#include "client/lib/map/names.h"

#include <internal/base/family.h>
#include <internal/proto/erasure.h>

/* What a map has of a data set and its family. */
struct presence {
    uint64_t dataset; /* the data set, or one that has superseded it */
    bool in_use;      /* it has a current collection, other than an unfinished one of a mirror */
    bool in_trash;
    bool is_spare; /* it is a copy, and an original is in use */
    bool has_family, has_ledger;
};

static struct presence presence_of(const struct map *map, uint64_t dataset)
{
    struct presence presence = {.dataset = dataset};
    struct map_collection one;
    uint64_t followed = dataset;
    bool stays = false;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        map_collection(map, i, &one);
        if (family_supersedes(one.dataset, presence.dataset))
            presence.dataset = one.dataset;
        followed = family_follow(followed, one.dataset);
        stays |= family_same(one.dataset, dataset) &&
                 (one.kind == KHO_COLLECTION_ORDINARY || family_is_root(one.dataset));
    }

    /* After a distrust in a copy, only that copy may show where the family has gone. */
    if (!stays && presence.dataset == dataset)
        presence.dataset = followed;

    for (uint32_t i = 0; i < map->collection_count; i++) {
        map_collection(map, i, &one);
        if (!family_akin(one.dataset, dataset))
            continue;

        const bool is_own = family_same_line(one.dataset, dataset);
        const bool is_current = map_collection_is_current(&one) && !name_is_internal(one.name);
        presence.has_family = true;
        presence.has_ledger |= one.kind == KHO_COLLECTION_LEDGER;
        presence.in_use |= is_own && is_current;
        presence.in_trash |=
            is_own && one.kind == KHO_COLLECTION_ORDINARY && one.state == KHO_COLLECTION_TRASHED;
        presence.is_spare |= is_current && family_has_original(presence.dataset, one.dataset);
    }
    return presence;
}

/* Returns the data set of the collection that was last dropped under the name, or 0. A ledger can
 * be named after one that has left the trash. An original never lost its name to an unrelated copy,
 * so it was the later owner. */
static uint64_t last_dropped(const struct map *map, uint64_t hash)
{
    uint64_t dropped = 0, dropped_s = 0, orphan = 0;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection one;
        map_collection(map, i, &one);
        if (one.kind == KHO_COLLECTION_ORDINARY && one.state == KHO_COLLECTION_TRASHED &&
            name_hash(one.former_name) == hash && one.trashed_s >= dropped_s) {
            dropped = one.dataset;
            dropped_s = one.trashed_s;
        }

        if (one.kind != KHO_COLLECTION_LEDGER || ledger_orphan_hash(one.name) != hash ||
            (family_is_root(orphan) && !family_is_root(one.dataset)))
            continue;
        const struct presence presence = presence_of(map, one.dataset);
        if (!presence.in_use && !presence.in_trash)
            orphan = one.dataset;
    }

    if (dropped == 0 || orphan == 0)
        return dropped != 0 ? dropped : orphan;
    const bool outranks = family_is_root(orphan) && !family_is_root(dropped);
    return outranks || presence_of(map, dropped).in_use ? orphan : dropped;
}

struct name_owner names_owner(const struct map *map, uint64_t hash)
{
    struct name_owner owner = {.row = {.hash = hash, .role = NAME_OWN}, .is_known = true};
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection one;
        map_collection(map, i, &one);
        if (name_hash(one.name) == hash) {
            owner.row.dataset = one.dataset;
            owner.in_use = true;
            return owner;
        }
    }

    const size_t index = name_rows_find(map->names, hash);
    if (index < map->names.count)
        owner.row = name_row_at(map->names, index);
    else
        owner.row.dataset = last_dropped(map, hash);

    const bool has_trace = owner.row.dataset != 0;
    if (!has_trace)
        owner.row.dataset = name_default_dataset(map->cluster.bytes, hash);
    const struct presence presence = presence_of(map, owner.row.dataset);
    owner.row.dataset = presence.dataset;
    owner.is_known = (has_trace && owner.row.renamed != NAME_FORGOTTEN) || presence.has_family;

    if (owner.row.role == NAME_OWN && presence.in_use && family_is_root(presence.dataset))
        owner.row.role = NAME_FORMER;
    owner.is_vacant = owner.row.role == NAME_OWN && !presence.in_use && !presence.is_spare;
    return owner;
}

uint64_t names_pattern_hash(const char *name)
{
    char pattern[KHO_NAME_MAX + 1];
    size_t len = 0;
    for (const char *at = name; *at != '\0' && len < KHO_NAME_MAX; len++) {
        const size_t digits = strspn(at, "0123456789");
        pattern[len] = digits > 0 ? (char)'#' : *at;
        at += kho_max(digits, 1);
    }
    pattern[len] = '\0';
    return strchr(pattern, '#') != NULL ? name_hash(pattern) : 0;
}

struct name_owner names_find(const struct map *map, const char *name)
{
    const struct name_owner owner = names_owner(map, name_hash(name));
    const bool is_settled = owner.is_known || owner.row.renamed == NAME_FORGOTTEN;
    const uint64_t pattern = is_settled ? 0 : names_pattern_hash(name);
    if (pattern == 0 || name_rows_find(map->names, pattern) == map->names.count)
        return owner;

    /* The row's data set is that of only one of the copies, so the name continues none. */
    return (struct name_owner){.row = names_owner(map, pattern).row, .is_known = true};
}

bool names_leads_to_root(const struct map *map, uint64_t hash, uint64_t dataset)
{
    /* Only these bits survive every copy and distrust. A chance match merely keeps a row. */
    const uint64_t derived = name_default_dataset(map->cluster.bytes, hash);
    if (family_same(family_line(derived), family_line(dataset)) ||
        name_dataset_is_reissued(dataset, derived))
        return true;

    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection one;
        map_collection(map, i, &one);
        const bool has_trace =
            one.kind == KHO_COLLECTION_LEDGER
                ? ledger_orphan_hash(one.name) == hash
                : one.state == KHO_COLLECTION_TRASHED && name_hash(one.former_name) == hash;
        if (family_akin(one.dataset, derived) || (has_trace && family_is_root(one.dataset)))
            return true;
    }
    return false;
}

/* Returns true if a row keeps a copy's name for its family already, through its pattern. */
static bool pattern_covers(const struct map *map, const struct map_collection *one)
{
    const uint64_t pattern = names_pattern_hash(names_name_of(one));
    const size_t index = name_rows_find(map->names, pattern);
    return one->kind == KHO_COLLECTION_ORDINARY && !family_is_root(one->dataset) && pattern != 0 &&
           index < map->names.count &&
           family_akin(name_row_at(map->names, index).dataset, one->dataset);
}

/* Returns true if a copy's name will need no row but that of its pattern. */
static bool shares_row(const struct map *map, const struct map_collection *one)
{
    return pattern_covers(map, one) &&
           !names_leads_to_root(map, name_hash(names_name_of(one)), one->dataset);
}

size_t names_room(const struct map *map)
{
    size_t taken = map->names.count;
    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection one;
        map_collection(map, i, &one);
        if (one.kind == KHO_COLLECTION_HOLD)
            taken += 1;
        else if (one.kind == KHO_COLLECTION_ORDINARY && one.state != KHO_COLLECTION_FILLING &&
                 !name_is_internal(names_name_of(&one)))
            taken += NAMES_ROWS_PER_COLLECTION - shares_row(map, &one);
    }
    return NAME_ROWS_MAX - kho_min(taken, NAME_ROWS_MAX);
}

size_t names_rows_needed(const struct map *map, const char *name, uint64_t dataset)
{
    const struct name_owner owner = names_owner(map, name_hash(name));
    const bool is_root = family_is_root(dataset);
    if (!owner.is_known) {
        const struct name_owner pattern = names_find(map, name);
        const bool shares =
            !is_root && pattern.is_known && family_akin(pattern.row.dataset, dataset);
        return NAMES_ROWS_PER_COLLECTION - (size_t)shares;
    }

    /* Each further copy under a known name can still leave a row for withdrawn grants. */
    const bool continues =
        is_root || owner.in_use || owner.is_vacant || family_same_line(owner.row.dataset, dataset);
    return continues ? 0 : 1;
}

bool names_is_outdated(const struct map *map, struct name_row row, uint32_t until_s)
{
    if (row.added_s > until_s)
        return false;
    if (row.role == NAME_RELEASED || row.role == NAME_WITHDRAWN || row.role == NAME_MERGED)
        return true;
    if (family_is_root(row.dataset) && presence_of(map, row.dataset).has_family)
        return false;

    /* A main name that implies its data set continues that with or without its row. */
    const bool is_implied =
        row.role == NAME_OWN && row.dataset == name_default_dataset(map->cluster.bytes, row.hash);
    return is_implied || !names_leads_to_root(map, row.hash, row.dataset);
}

bool names_has_role(const struct map *map, uint64_t dataset, enum name_role role)
{
    for (size_t i = 0; i < map->names.count; i++) {
        const struct name_row row = name_row_at(map->names, i);
        if (row.role == role && family_same_line(row.dataset, dataset))
            return true;
    }
    return false;
}

enum name_verdict names_judge(const struct map *map, struct name_owner owner, uint64_t dataset,
                              unsigned reasons)
{
    const uint64_t named = owner.row.dataset;
    if (!owner.is_known)
        return NAME_FREE;
    if (family_akin(named, dataset))
        return NAME_RELATED;

    const bool is_main = owner.row.role == NAME_OWN && family_is_root(named);
    if ((reasons & NAME_ARRIVES) != 0 && is_main && family_is_root(dataset) &&
        !names_has_role(map, named, NAME_FORMER) &&
        ((reasons & NAME_PLANNED) != 0 || !names_has_role(map, dataset, NAME_FORMER)) &&
        !presence_of(map, dataset).in_use)
        return NAME_NAMESAKE;
    if (owner.in_use || reasons == 0)
        return NAME_REFUSED;

    /* A source may have forgotten what its target remembers, and the mirror must still follow it.
     * Only erasures that would be left without a name forbid that. */
    const struct presence presence = presence_of(map, named);
    if ((reasons & NAME_FOLLOWS) != 0)
        return is_main && presence.has_ledger ? NAME_REFUSED : NAME_FREE;
    return presence.has_family ? NAME_REFUSED : NAME_FREE;
}

static void name_visit(const struct map *map, uint64_t hash, kho_name_row_cb cb, void *arg)
{
    const struct name_owner owner = names_owner(map, hash);
    if (owner.is_known && !owner.in_use && name_rows_find(map->names, hash) == map->names.count)
        cb(owner.row, false, arg);
}

void names_visit(const struct map *map, uint64_t dataset, kho_name_row_cb cb, void *arg)
{
    for (size_t i = 0; i < map->names.count; i++) {
        struct name_row row = name_row_at(map->names, i);
        if (row.renamed != NAME_FORGOTTEN)
            row.renamed = 0; /* an id means nothing in another cluster */
        if (row.role != NAME_WITHDRAWN && (dataset == 0 || family_akin(row.dataset, dataset)))
            cb(row, false, arg);
    }

    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection one;
        map_collection(map, i, &one);
        const char *name = names_name_of(&one);
        if ((dataset != 0 && !family_akin(one.dataset, dataset)) || pattern_covers(map, &one))
            continue;

        if (one.kind == KHO_COLLECTION_LEDGER && ledger_orphan_hash(name) != 0)
            name_visit(map, ledger_orphan_hash(name), cb, arg);
        else if (one.kind == KHO_COLLECTION_HOLD && one.state == KHO_COLLECTION_TRASHED)
            cb((struct name_row){name_hash(name), one.dataset, 0, NAME_RELEASED, 0}, false, arg);
        else if (map_collection_is_current(&one) && !name_is_internal(name))
            cb((struct name_row){name_hash(name), one.dataset, 0, NAME_OWN, 0}, true, arg);
        else if (one.state == KHO_COLLECTION_TRASHED && !name_is_internal(name))
            name_visit(map, name_hash(name), cb, arg);
    }
}
