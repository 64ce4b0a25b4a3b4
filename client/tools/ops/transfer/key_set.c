/* key_set.c: see key_set.h. The table uses open addressing, and doubles when it is two thirds full.
 */
#include "client/tools/ops/transfer/key_set.h"

#include <stdlib.h>

#include <internal/base/base.h>
#include <internal/base/sha256.h>

#include "client/tools/ops/base/memory.h"

static struct key_set_entry *find(struct key_set_entry *entries, size_t capacity, uint64_t low,
                                  uint64_t high)
{
    size_t at = (size_t)low & (capacity - 1);
    while ((entries[at].low | entries[at].high) != 0 &&
           (entries[at].low != low || entries[at].high != high))
        at = (at + 1) & (capacity - 1);
    return &entries[at];
}

static void grow(struct key_set *key_set)
{
    size_t capacity = key_set->capacity == 0 ? 1024 : 2 * key_set->capacity;
    struct key_set_entry *entries = abort_if_null(calloc(capacity, sizeof *entries));
    for (size_t i = 0; i < key_set->capacity; i++) {
        const struct key_set_entry *old = &key_set->entries[i];
        if ((old->low | old->high) != 0)
            *find(entries, capacity, old->low, old->high) = *old;
    }
    free(key_set->entries);
    key_set->entries = entries;
    key_set->capacity = capacity;
}

struct key_set_entry *key_set_insert(struct key_set *key_set, const void *key, size_t len)
{
    if (3 * (key_set->count + 1) > 2 * key_set->capacity)
        grow(key_set);
    uint8_t digest[SHA256_DIGEST_LENGTH];
    kho_sha256(key, len, digest);
    uint64_t low = kho_load64(digest), high = kho_load64(digest + 8) | 1; /* 0 is a free entry */
    struct key_set_entry *entry = find(key_set->entries, key_set->capacity, low, high);
    if (entry->low != low || entry->high != high) {
        *entry = (struct key_set_entry){.low = low, .high = high, .number = UINT64_MAX};
        key_set->count++;
    }
    return entry;
}

void key_set_fini(struct key_set *key_set)
{
    free(key_set->entries);
}
