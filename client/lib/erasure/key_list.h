/* key_list.h: a sorted set of keys, in the form in which a receipt lists them. */
#ifndef KHO_CLIENT_LIB_ERASURE_KEY_LIST_H
#define KHO_CLIENT_LIB_ERASURE_KEY_LIST_H

#include <internal/proto/version.h>

#include "client/lib/base/result.h"

/* What an erasure knows about a key before it deletes it. */
struct key_notes {
    struct version condition; /* if not zero, delete the key only if its version is below this */
    uint8_t key[];
};

/* A zeroed list is empty. */
struct key_list {
    struct kho_receipt_key *entries; /* each `key` points into a struct key_notes */
    uint32_t count, capacity;
};

/* Compares two entries: by copy, then by length, and then by bytes. */
int key_list_order(const struct kho_receipt_key *a, const struct kho_receipt_key *b);

/* Finds the entry with the copy and the key of `wanted`, or adds a copy of `wanted`. Then sets its
 * condition. Returns 0, -ENOMEM, or -E2BIG if the list would exceed KHO_RECEIPT_KEYS_MAX keys. */
int key_list_add(struct client *client, struct key_list *list, struct kho_receipt_key wanted,
                 struct version condition);
/* Finds the copy and the key of `wanted` among sorted entries, or returns NULL. */
const struct kho_receipt_key *key_list_find(const struct kho_receipt_key *entries, size_t count,
                                            struct kho_receipt_key wanted);
void key_list_remove(struct client *client, struct key_list *list, uint32_t index);
/* Frees the list's memory, and leaves it empty. */
void key_list_clear(struct client *client, struct key_list *list);

static inline struct key_notes *key_notes_of(const struct kho_receipt_key *entry)
{
    return KHO_CONTAINER_OF(entry->key, struct key_notes, key);
}

#endif
