/* pending_set.h: the records of one partition that a scan has yet to return, identified by
 * fingerprint and version.
 *
 * The set is a fixed-size hash table with open addressing. The hash preserves order, so inserting a
 * sorted listing writes the table sequentially. A lookup in random order costs one CPU cache miss.
 * Entries are never removed, only marked as returned. A zeroed set has no slots, and is valid for
 * every function. */
#ifndef KHO_CLIENT_LIB_SCAN_PENDING_SET_H
#define KHO_CLIENT_LIB_SCAN_PENDING_SET_H

#include "client/lib/base/context.h"

struct pending_set_slot {
    uint64_t fingerprint_high;
    uint64_t counter; /* 0 if the slot is free */
    uint32_t writer;
    uint8_t fingerprint_low;
    bool returned;
};

struct pending_set {
    struct pending_set_slot *slots;
    uint32_t slot_count;
    uint32_t hash_shift; /* a slot is chosen by the 32 fingerprint bits from this bit up */
    /* Number of records added, and how many of them have not been returned. */
    uint32_t added, pending;
};

#define PENDING_SET_RECORDS_MAX (1u << 26)

/* Returns the memory needed for this many records, at 30 bytes each. `records` must not exceed
 * PENDING_SET_RECORDS_MAX. */
size_t pending_set_bytes(uint32_t records);
/* Allocates a set for this many records. Set `grouped` if keys with a common prefix share some
 * fingerprint bits (key.h). The hash then skips those bits. Returns 0 or -ENOMEM. */
int pending_set_init(struct client *client, struct pending_set *pending_set, uint32_t records,
                     bool grouped);
void pending_set_fini(struct client *client, struct pending_set *pending_set);

/* Adds a pending record. If the fingerprint is already present, it keeps its version. Returns false
 * if no slot is available. */
bool pending_set_add(struct pending_set *pending_set, struct key_fingerprint fingerprint,
                     struct version version);
bool pending_set_contains(const struct pending_set *pending_set,
                          struct key_fingerprint fingerprint);
/* If exactly this version is pending, marks it as returned and returns true. */
bool pending_set_take(struct pending_set *pending_set, struct key_fingerprint fingerprint,
                      struct version version);
/* Prefetches the slots that a lookup of this fingerprint will read into the CPU cache. */
void pending_set_prefetch(const struct pending_set *pending_set,
                          struct key_fingerprint fingerprint);

#endif
