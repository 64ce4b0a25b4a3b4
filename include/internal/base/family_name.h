/* family_name.h: decides whether the name of a dropped collection keeps its data set (R14.13).
 *
 * The library applies these rules when it edits a map, and the tools use them to predict that. */
#ifndef KHO_INTERNAL_BASE_FAMILY_NAME_H
#define KHO_INTERNAL_BASE_FAMILY_NAME_H

#include <kho/kho.h>

#include <internal/base/family.h>

/* What a map has of a data set. Set `dataset`, and add each collection of the map. */
struct family_presence {
    uint64_t dataset;
    bool in_use, in_trash; /* it has such an ordinary collection, which is complete */
    bool has_original;     /* it is a copy of another data set in the map */
    /* One of those has a collection in use, so this one is a spare copy. The name of every other
     * data set keeps it after a drop, because services may have used it under that name. */
    bool is_spare;
};

/* Adds a collection with this data set. `kind` and `state` are as in struct kho_collection_info. */
static inline void family_presence_add(struct family_presence *presence, uint64_t dataset,
                                       unsigned kind, unsigned state)
{
    const bool is_original = family_has_original(presence->dataset, dataset);
    presence->has_original |= is_original;
    if (kind != KHO_COLLECTION_ORDINARY || state == KHO_COLLECTION_FILLING)
        return;

    const bool in_use = state != KHO_COLLECTION_TRASHED;
    presence->in_use |= dataset == presence->dataset && in_use;
    presence->in_trash |= dataset == presence->dataset && !in_use;
    presence->is_spare |= is_original && in_use;
}

/* Returns true if a name that both dropped data sets have had belongs to `first`, whichever the map
 * shows later. An original never loses its name to an unrelated copy, so it was the later owner. */
static inline bool family_outranks(uint64_t first, uint64_t second)
{
    return family_is_root(first) && !family_is_root(second);
}

/* Returns true if a copy, or a collection that a restore or a mirror brings, continues the data set
 * `kept` of its free name. The name of a copy, such as "trial", says nothing about its people. */
static inline bool family_continues(uint64_t incoming, uint64_t kept)
{
    return family_is_root(kept) || family_same(incoming, kept) || family_same_line(incoming, kept);
}

#endif
