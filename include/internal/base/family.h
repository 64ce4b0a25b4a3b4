/* family.h: the ids of data sets that began as a *copy* of another, their *original* (R14.13).
 *
 * The id itself names the original, so the relation survives every backup, restore and mirror.
 *
 *   bits 63-32  family  the same bits of the original's id
 *   bits 31-16  parent  bits 15-0 of the original's id
 *   bits 15-0   tag     an even number that distinguishes the copies of one family
 *
 * Every other data set has an odd id that looks random, and is the root of a family.
 * Two roots share a family with a probability of 2^-32.
 *
 * A restore that distrusts erasures begins a data set that *supersedes* the present one (R14.15).
 * Its id differs only in bits 63-48, which count upward and wrap around. Such data sets form a
 * *line*. They are of different families, so no erasure of one applies to another. */
#ifndef KHO_INTERNAL_BASE_FAMILY_H
#define KHO_INTERNAL_BASE_FAMILY_H

#include <internal/base/base.h>

/* Returns an id for a copy of `original`. Bits 15-1 of `random` choose the tag. */
static inline uint64_t family_copy_id(uint64_t original, uint64_t random)
{
    uint16_t own = (uint16_t)original, parent = (uint16_t)(original >> 16);
    uint16_t tag = (uint16_t)(random & 0xFFFE);
    while (tag == own || tag == parent) /* the original must not look like a copy of its copy */
        tag = (uint16_t)(tag + 2);
    return (original >> 32 << 32) | (uint64_t)own << 16 | tag;
}

static inline bool family_is_root(uint64_t dataset)
{
    return dataset % 2 == 1;
}

static inline bool family_same(uint64_t a, uint64_t b)
{
    return a >> 32 == b >> 32;
}

/* Returns true for a copy of a copy, whose id has no bits of its root's but the family. */
static inline bool family_is_indirect_copy(uint64_t dataset)
{
    return !family_is_root(dataset) && !family_is_root(dataset >> 16);
}

/* Returns true if `dataset` is a copy of `original`. All copies in a family count for its root. */
static inline bool family_is_copy(uint64_t dataset, uint64_t original)
{
    return dataset != original && !family_is_root(dataset) && family_same(dataset, original) &&
           (family_is_root(original) || (uint16_t)(dataset >> 16) == (uint16_t)original);
}

/* A copy's id lacks some bits of its root's. If a cluster has nothing of the root, the family's
 * erasures go to the ledger of the *default root*. That data set never has a collection. */
static inline uint64_t family_default_root(uint64_t dataset)
{
    return dataset | UINT32_MAX;
}

/* Works like family_is_copy(), but the default root does not count as an original. */
static inline bool family_has_original(uint64_t dataset, uint64_t original)
{
    return family_is_copy(dataset, original) && original != family_default_root(dataset);
}

/* Returns true if the erasures of the data set `erased` apply to `dataset`. */
static inline bool family_reaches(uint64_t erased, uint64_t dataset)
{
    return dataset == erased || family_is_copy(dataset, erased) ||
           erased == family_default_root(dataset);
}

#define FAMILY_STEP (UINT64_C(1) << 48) /* the distance between two successive ids of a line */

/* Returns the bits that all data sets of a line share. */
static inline uint64_t family_line(uint64_t dataset)
{
    return dataset % FAMILY_STEP;
}

static inline bool family_same_line(uint64_t a, uint64_t b)
{
    return family_line(a) == family_line(b);
}

static inline bool family_supersedes(uint64_t later, uint64_t earlier)
{
    return family_same_line(later, earlier) && later != earlier && later - earlier <= INT64_MAX;
}

/* Returns true if two data sets are of one family, even if only one is from before a distrust. */
static inline bool family_akin(uint64_t a, uint64_t b)
{
    const uint16_t a_root = (uint16_t)(family_is_root(a) ? a : a >> 16);
    const uint16_t b_root = (uint16_t)(family_is_root(b) ? b : b >> 16);
    return family_same(a, b) || (family_same(family_line(a), family_line(b)) && a_root == b_root);
}

/* Returns the id of the data set's line that is in one family with `relative`. */
static inline uint64_t family_beside(uint64_t dataset, uint64_t relative)
{
    return relative - family_line(relative) + family_line(dataset);
}

/* Returns the id that a data set without a collection has after the distrusts that `other` shows.
 * That is its own id, unless `other` is a relative. */
static inline uint64_t family_follow(uint64_t dataset, uint64_t other)
{
    const uint64_t moved = family_beside(dataset, other);
    return family_akin(other, dataset) && family_supersedes(moved, dataset) ? moved : dataset;
}

/* Returns the id that `dataset` gets if `to` replaces `from`, whose copies become copies of `to`.
 */
static inline uint64_t family_relabel(uint64_t dataset, uint64_t from, uint64_t to)
{
    if (dataset == from || dataset == to)
        return to;
    return family_is_copy(dataset, from) ? family_copy_id(to, dataset) : dataset;
}

#endif
