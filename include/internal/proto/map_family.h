/* map_family.h: what a map has of a family of data sets (base/family.h).
 *
 * An erasure covers a whole family, and begins in a collection whose originals are not in use.
 * It begins in a dropped copy only if no relative is in use (R14.13). The client and the node must
 * agree on that. */
#ifndef KHO_INTERNAL_PROTO_MAP_FAMILY_H
#define KHO_INTERNAL_PROTO_MAP_FAMILY_H

#include <internal/base/family.h>
#include <internal/proto/map.h>

/* Finds a collection in use of which the data set is a copy. It prefers the root of the family.
 * Returns false if there is none. */
static inline bool map_find_original(const struct map *map, uint64_t dataset,
                                     struct map_collection *ret_original)
{
    bool found = false;
    MAP_FOREACH_CANDIDATE (i, map, MAP_COLLECTIONS_BY_FAMILY, map_family_hash(dataset)) {
        struct map_collection other;
        map_collection(map, i, &other);
        if (!map_collection_is_current(&other) || !family_is_copy(dataset, other.dataset) ||
            (found && !family_is_root(other.dataset)))
            continue;

        *ret_original = other;
        found = true;
    }
    return found;
}

/* Finds a collection in use in which an erasure must begin instead of in the data set. That is an
 * original, or any relative if the data set is a copy that is out of use. Returns false if an
 * erasure may begin in the data set itself. */
static inline bool map_find_preferred_relative(const struct map *map, uint64_t dataset,
                                               struct map_collection *ret_relative)
{
    if (family_is_root(dataset))
        return false;
    if (map_find_original(map, dataset, ret_relative))
        return true;

    struct map_collection relative = {.id = 0};
    MAP_FOREACH_CANDIDATE (i, map, MAP_COLLECTIONS_BY_FAMILY, map_family_hash(dataset)) {
        struct map_collection other;
        map_collection(map, i, &other);
        if (!map_collection_is_current(&other) || !family_same(other.dataset, dataset))
            continue;
        if (other.dataset == dataset)
            return false;
        relative = other;
    }
    if (relative.id == 0)
        return false;

    /* That relative may be a copy of yet another one. */
    if (!map_find_original(map, relative.dataset, ret_relative))
        *ret_relative = relative;
    return true;
}

/* Returns the data set whose ledger records the erasures of the family of `dataset`. */
static inline uint64_t map_family_root(const struct map *map, uint64_t dataset)
{
    uint64_t root = family_is_root(dataset) ? dataset : family_default_root(dataset);
    MAP_FOREACH_CANDIDATE (i, map, MAP_COLLECTIONS_BY_FAMILY, map_family_hash(dataset)) {
        struct map_collection other;
        map_collection(map, i, &other);
        if (family_has_original(dataset, other.dataset) && family_is_root(other.dataset))
            root = other.dataset;
    }
    return root;
}

#endif
