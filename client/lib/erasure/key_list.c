/* key_list.c: a sorted array of keys (key_list.h). It is short, so inserting into it is cheap. */
#include "client/lib/erasure/key_list.h"

#include "client/lib/base/context.h"

int key_list_order(const struct kho_receipt_key *entry, const void *key, size_t key_len)
{
    if (entry->key_len != key_len)
        return entry->key_len < key_len ? -1 : 1;
    return key_len > 0 ? memcmp(entry->key, key, key_len) : 0;
}

size_t key_list_position(const struct kho_receipt_key *entries, size_t count, const void *key,
                         size_t key_len)
{
    size_t low = 0, high = count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (key_list_order(&entries[middle], key, key_len) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static int key_list_grow(struct client *client, struct key_list *list)
{
    if (list->capacity == KHO_RECEIPT_KEYS_MAX)
        return -E2BIG;
    uint32_t capacity = list->capacity > 0 ? 2 * list->capacity : 16;
    struct kho_receipt_key *entries = client_grow(
        client, list->entries, list->count * sizeof *entries, capacity * sizeof *entries);
    if (entries == NULL)
        return -ENOMEM;
    list->entries = entries;
    list->capacity = capacity;
    return 0;
}

int key_list_add(struct client *client, struct key_list *list, const void *key, size_t key_len,
                 struct kho_receipt_key **ret_entry)
{
    size_t at = key_list_position(list->entries, list->count, key, key_len);
    if (at == list->count || key_list_order(&list->entries[at], key, key_len) != 0) {
        int status = list->count == list->capacity ? key_list_grow(client, list) : 0;
        if (status != 0)
            return status;
        struct key_notes *notes = client_allocate_zeroed(client, sizeof *notes + key_len);
        if (notes == NULL)
            return -ENOMEM;
        memcpy(notes->key, key, key_len);
        memmove(&list->entries[at + 1], &list->entries[at],
                (list->count++ - at) * sizeof *list->entries);
        list->entries[at] = (struct kho_receipt_key){.key = notes->key, .key_len = key_len};
    }
    *ret_entry = &list->entries[at];
    return 0;
}

void key_list_remove(struct client *client, struct key_list *list, uint32_t index)
{
    KHO_ASSERT(index < list->count);
    client_release(client, key_notes_of(&list->entries[index]));
    memmove(&list->entries[index], &list->entries[index + 1],
            (--list->count - index) * sizeof *list->entries);
}

void key_list_clear(struct client *client, struct key_list *list)
{
    while (list->count > 0)
        key_list_remove(client, list, list->count - 1);
    client_release(client, list->entries);
    *list = (struct key_list){0};
}
