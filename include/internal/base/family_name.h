/* family_name.h: decides whether the name of a dropped collection keeps its data set (R14.13).
 *
 * The library applies this rule when it edits a map, and the tools use it to predict that. */
#ifndef KHO_INTERNAL_BASE_FAMILY_NAME_H
#define KHO_INTERNAL_BASE_FAMILY_NAME_H

#include <kho/kho.h>

#include <internal/base/family.h>

/* What a map has of a data set. Set `dataset`, and add each collection of the map. */
struct family_presence {
    uint64_t dataset;
    bool in_use, in_trash;    /* it has such an ordinary collection, which is complete */
    bool has_ledger;          /* it has a ledger of its own */
    bool has_original;        /* it is a copy of another data set in the map */
    bool has_relative_in_use; /* another data set of its family has a collection in use */
};

/* Adds a collection with this data set. `kind` and `state` are as in struct kho_collection_info. */
static inline void family_presence_add(struct family_presence *presence, uint64_t dataset,
                                       unsigned kind, unsigned state)
{
    const bool is_own = dataset == presence->dataset;
    presence->has_ledger |= is_own && kind == KHO_COLLECTION_LEDGER;
    presence->has_original |= family_has_original(presence->dataset, dataset);
    if (kind != KHO_COLLECTION_ORDINARY || state == KHO_COLLECTION_FILLING)
        return;

    const bool in_use = state != KHO_COLLECTION_TRASHED;
    presence->in_use |= is_own && in_use;
    presence->in_trash |= is_own && !in_use;
    presence->has_relative_in_use |= !is_own && in_use && family_same(dataset, presence->dataset);
}

/* Returns true if the data set stays with the name under which it was dropped. An original always
 * does. A copy does if services may have used it in the original's place. */
static inline bool family_stays_with_name(const struct family_presence *presence)
{
    if (family_is_root(presence->dataset))
        return true;

    /* An original and a relative in use both suggest that the copy was a spare one. Its own ledger
     * may have erasures that were made under its name, so that outweighs one of the two. */
    if (presence->has_ledger)
        return !(presence->has_original && presence->has_relative_in_use);
    return !presence->has_original && !presence->has_relative_in_use;
}

#endif
