/* pending_set.h: the records of one partition that a scan has yet to return, identified by
 * fingerprint and version.
 *
 * The set is a fixed-size hash table with open addressing. The hash preserves order, so inserting a
 * sorted listing writes the table sequentially. A lookup in random order costs one CPU cache miss.
 * Entries are never removed, only marked as returned. A zeroed set has no slots, and is valid for
 * every function.
 *
 * A scan reads a shard's log once for each time that these sets fill its memory, so a slot has only
 * 8 bytes:
 * - The *tag* is 20 bits of the fingerprint. About two keys in a million find a slot that has their
 *   tag already. Keys that share a slot also share its state, and none of them can be taken. One
 *   listing therefore returns them all, and a collision neither loses nor repeats a key.
 * - The *check* is 44 bits of a randomly seeded hash of the whole fingerprint and the version. If a
 *   source sends another version of a pending key, it passes with a probability of 2^-44. */
#ifndef KHO_CLIENT_LIB_SCAN_PENDING_SET_H
#define KHO_CLIENT_LIB_SCAN_PENDING_SET_H

#include "client/lib/base/context.h"

struct pending_set {
    struct pending_set_slot *slots;
    uint64_t seed; /* of the checks */
    uint32_t slot_count;
    uint32_t hash_shift; /* a slot is chosen by the 32 fingerprint bits from this bit up */
    /* The number of slots that have been pending, and of those that still are. */
    uint32_t added, pending;
};

#define PENDING_SET_RECORDS_MAX (1u << 26)

/* Returns the memory needed for this many records, at 10 bytes each. `records` must not exceed
 * PENDING_SET_RECORDS_MAX. */
size_t pending_set_bytes(uint32_t records);
/* Allocates a set for this many records. Set `grouped` if keys with a common prefix share some
 * fingerprint bits (key.h). The hash then skips those bits. Returns 0 or -ENOMEM. */
int pending_set_init(struct client *client, struct pending_set *pending_set, uint32_t records,
                     bool grouped);
void pending_set_fini(struct client *client, struct pending_set *pending_set);

/* Adds a listed key. `version` is the one that may be taken, or zero if there is none. Returns true
 * if the key is pending. Otherwise the caller must return the record itself, and the key never
 * becomes pending. A key may be added again, with the same result, but only before any is taken. */
bool pending_set_add(struct pending_set *pending_set, struct key_fingerprint fingerprint,
                     struct version version);
bool pending_set_contains(const struct pending_set *pending_set,
                          struct key_fingerprint fingerprint);
/* If this version is pending, marks it as returned and returns true. */
bool pending_set_take(struct pending_set *pending_set, struct key_fingerprint fingerprint,
                      struct version version);
/* Prefetches the slots that a lookup of this fingerprint will read into the CPU cache. */
void pending_set_prefetch(const struct pending_set *pending_set,
                          struct key_fingerprint fingerprint);

#endif
