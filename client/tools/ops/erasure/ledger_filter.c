/* ledger_filter.c: see ledger_filter.h.
 *
 * An entry has only a hash of its key or group, which depends on the entry's separator. A take-over
 * can change a collection's separator, so the filter hashes its keys once for each that it meets.
 */
#include "client/tools/ops/erasure/ledger_filter.h"

#include <stdlib.h>

#include "client/tools/ops/base/memory.h"

struct filter_key {
    const void *bytes;
    size_t len;
};

struct filter_table {
    uint16_t separator;
    uint64_t *hashes; /* the first 8 bytes of each key's subject, sorted */
};

void ledger_filter_add(struct ledger_filter *filter, const void *key, size_t key_len)
{
    KHO_ASSERT(filter->table_count == 0);

    /* No record has a longer key, so no entry concerns one. */
    if (key_len <= KHO_KEY_MAX)
        *ARRAY_PUSH(filter->keys, filter->key_count) = (struct filter_key){key, key_len};
}

static int hash_compare(const void *left, const void *right)
{
    const uint64_t *a = left, *b = right;
    return (*a > *b) - (*a < *b);
}

/* Returns the keys' sorted hashes for a separator, and computes them if necessary. */
static const uint64_t *hashes_for(struct ledger_filter *filter, uint16_t separator)
{
    for (size_t i = 0; i < filter->table_count; i++)
        if (filter->tables[i].separator == separator)
            return filter->tables[i].hashes;

    uint64_t *hashes = abort_if_null(calloc(filter->key_count, sizeof *hashes));
    for (size_t i = 0; i < filter->key_count; i++) {
        const struct filter_key *key = &filter->keys[i];
        const struct ledger_entry entry =
            ledger_entry_of(separator, key->bytes, key->len, (struct version){0});
        hashes[i] = kho_load64(entry.subject);
    }
    qsort(hashes, filter->key_count, sizeof *hashes, hash_compare);

    *ARRAY_PUSH(filter->tables, filter->table_count) = (struct filter_table){separator, hashes};
    return hashes;
}

bool ledger_filter_accepts(struct ledger_filter *filter, const struct ledger_entry *entry)
{
    if (filter->key_count == 0)
        return false;

    const uint64_t hash = kho_load64(entry->subject);
    const uint64_t *hashes = hashes_for(filter, entry->separator);
    return bsearch(&hash, hashes, filter->key_count, sizeof hash, hash_compare) != NULL;
}

void ledger_filter_fini(struct ledger_filter *filter)
{
    for (size_t i = 0; i < filter->table_count; i++)
        free(filter->tables[i].hashes);
    free(filter->tables);
    free(filter->keys);
}
