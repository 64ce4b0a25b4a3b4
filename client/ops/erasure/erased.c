/* erased.c: looks up a record in a set of receipts (erased.h).
 *
 * Years of erasures leave many receipts, so a record is not compared with each. One sorted array
 * finds the few receipts that name the record's key or group, and those decide.
 *
 * Failure: a receipt that cannot be read stops the command, because it might concern the
 * collection. */
#include "client/ops/erasure/erased.h"

#include <stdlib.h>
#include <string.h>

#include "client/ops/base/memory.h"

struct erased_entry {
    const void *key;
    size_t len;
    const struct kho_receipt *receipt;
};

static int entry_compare(const void *left, const void *right)
{
    const struct erased_entry *a = left, *b = right;
    if (a->len != b->len)
        return a->len < b->len ? -1 : 1;
    return a->len == 0 ? 0 : memcmp(a->key, b->key, a->len);
}

static bool concerns(const struct kho_receipt *receipt, const struct erased_collection *collection)
{
    return strcmp(receipt->collection, collection->name) == 0 ||
           strcmp(receipt->current_name, collection->name) == 0 ||
           (collection->cluster != NULL && receipt->collection_id == collection->id &&
            memcmp(receipt->cluster, collection->cluster, sizeof receipt->cluster) == 0);
}

static void add_entries(struct erased *erased, const struct kho_receipt *receipt,
                        const struct kho_receipt_key *keys, size_t count)
{
    for (size_t i = 0; i < count; i++)
        erased->entries[erased->count++] =
            (struct erased_entry){keys[i].key, keys[i].key_len, receipt};
}

/* Warns about a receipt that repeats an earlier erasure of keys. Its tombstones may be much newer
 * than that erasure, so it also matches records that were written in between. The receipt is still
 * used: if a restore omits too much, it can be run again, but if it omits too little, an erased
 * record is back on the disks. */
static void warn_if_repeated(const struct receipt_file *file, const struct ops_observer *observer)
{
    const struct kho_receipt *receipt = file->receipt;
    bool conditional = false;
    for (size_t i = 0; i < receipt->key_count; i++)
        conditional |= receipt->keys[i].conditional != 0;
    if (conditional && receipt->group_count == 0)
        ops_warn(observer,
                 "warning: %s repeats another erasure, so records that were written between "
                 "the two may be left out too; to keep them, use the original receipt instead",
                 file->path);
}

int erased_load(struct erased *erased, const char *path, const struct erased_collection *collection,
                const struct ops_observer *observer, struct ops_error *error)
{
    size_t capacity = 1;
    int rc = receipt_files_load(&erased->files, path, NULL, error);
    if (rc != 0)
        return rc;
    for (size_t i = 0; i < erased->files.count; i++) {
        const struct receipt_file *file = &erased->files.files[i];
        if (file->status != 0)
            return ops_fail(error, file->status, "%s: %s", file->path, file->error);
        capacity += file->receipt->key_count + file->receipt->group_count;
    }
    erased->entries = abort_if_null(calloc(capacity, sizeof *erased->entries));
    for (size_t i = 0; i < erased->files.count; i++) {
        const struct kho_receipt *receipt = erased->files.files[i].receipt;
        if (!concerns(receipt, collection))
            continue;
        if (collection->has_versions)
            warn_if_repeated(&erased->files.files[i], observer);
        add_entries(erased, receipt, receipt->keys, receipt->key_count);
        add_entries(erased, receipt, receipt->groups, receipt->group_count);
        if (receipt->separator >= 0)
            erased->separators[(uint8_t)receipt->separator] = true;
    }
    qsort(erased->entries, erased->count, sizeof *erased->entries, entry_compare);
    if (erased->count == 0)
        ops_warn(observer,
                 "warning: %s has no receipt for the collection %s, so no record is left out", path,
                 collection->name);
    return 0;
}

/* Returns true if a receipt lists the first `prefix_len` bytes of the key and erases the record. */
static bool prefix_erases(const struct erased *erased, size_t prefix_len, const void *key,
                          size_t key_len, struct kho_version version)
{
    const struct erased_entry wanted = {.key = key, .len = prefix_len};
    const struct erased_entry *end = erased->entries + erased->count;
    const struct erased_entry *at =
        bsearch(&wanted, erased->entries, erased->count, sizeof wanted, entry_compare);
    if (at == NULL)
        return false;
    while (at > erased->entries && entry_compare(at - 1, &wanted) == 0)
        at--;
    for (; at < end && entry_compare(at, &wanted) == 0; at++)
        if (kho_receipt_erases(at->receipt, key, key_len, version))
            return true;
    return false;
}

bool erased_contains(const struct erased *erased, const void *key, size_t key_len,
                     struct kho_version version)
{
    const uint8_t *bytes = key;
    for (size_t len = 0; erased->count > 0 && len <= key_len; len++)
        if ((len == key_len || erased->separators[bytes[len]]) &&
            prefix_erases(erased, len, key, key_len, version))
            return true;
    return false;
}

void erased_fini(struct erased *erased)
{
    free(erased->entries);
    receipt_files_fini(&erased->files);
}
