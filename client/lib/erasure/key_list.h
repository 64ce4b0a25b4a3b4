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

/* Compares an entry with a key: by length, and then by bytes. */
int key_list_order(const struct kho_receipt_key *entry, const void *key, size_t key_len);
/* Returns the key's position among sorted entries, or the position at which to insert it. */
size_t key_list_position(const struct kho_receipt_key *entries, size_t count, const void *key,
                         size_t key_len);

/* Finds a key, or adds a copy of it with zeroed fields. *ret_entry is valid until the list changes.
 * Returns 0, -ENOMEM, or -E2BIG if the list would exceed KHO_RECEIPT_KEYS_MAX keys. */
int key_list_add(struct client *client, struct key_list *list, const void *key, size_t key_len,
                 struct kho_receipt_key **ret_entry);
void key_list_remove(struct client *client, struct key_list *list, uint32_t index);
/* Frees the list's memory, and leaves it empty. */
void key_list_clear(struct client *client, struct key_list *list);

static inline struct key_notes *key_notes_of(const struct kho_receipt_key *entry)
{
    return KHO_CONTAINER_OF(entry->key, struct key_notes, key);
}

#endif
