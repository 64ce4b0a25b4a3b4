/* key_set.h: detects duplicate keys in an import. It maps half of each key's SHA-256 to the
 * number of its last record. With 127 of those bits in use, a false match is negligible for any set
 * that fits in memory. A large set needs 36 to 72 bytes per key, and more while it doubles. */
#ifndef KHO_CLIENT_TOOLS_OPS_TRANSFER_KEY_SET_H
#define KHO_CLIENT_TOOLS_OPS_TRANSFER_KEY_SET_H

#include <stddef.h>
#include <stdint.h>

struct key_set_entry {
    uint64_t low, high; /* the key's hash; both are 0 in a free entry */
    uint64_t number;
};

struct key_set {
    struct key_set_entry *entries;
    size_t capacity; /* a power of two */
    size_t count;
};

/* Finds or inserts the entry for a key. A new entry has the number UINT64_MAX. The entry is valid
 * until the next call. */
struct key_set_entry *key_set_insert(struct key_set *key_set, const void *key, size_t len);
void key_set_fini(struct key_set *key_set);

#endif
