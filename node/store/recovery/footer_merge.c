/* footer_merge.c: a bucket sort on the first fingerprint bits that differ, with about as many
 * buckets (groups) as entries. Each group is then sorted by insertion, or by qsort() if it is
 * large. */
#include "node/store/recovery/footer_merge.h"

#include "node/base/env.h"

#include <assert.h>
#include <errno.h>

enum { GROUPS_MAX = 1 << FOOTER_MERGE_BITS_MAX, INSERTION_SORT_MAX = 16 };
static_assert(FOOTER_MERGE_ENTRIES <= UINT16_MAX, "group ends are stored in 16 bits");

int footer_merge_init(struct footer_merge *merge, struct shard_env *env)
{
    *merge = (struct footer_merge){.env = env};
    merge->entries = env_allocate(env, FOOTER_MERGE_ENTRIES * sizeof *merge->entries, 0);
    merge->sorted = env_allocate(env, FOOTER_MERGE_ENTRIES * sizeof *merge->sorted, 0);
    merge->ends = env_allocate(env, GROUPS_MAX * sizeof *merge->ends, 0);
    bool ok = merge->entries != NULL && merge->sorted != NULL && merge->ends != NULL;
    return ok ? 0 : -ENOMEM;
}

void footer_merge_fini(struct footer_merge *merge)
{
    struct shard_env *env = merge->env;
    if (env == NULL)
        return;
    env_release(env, merge->entries, FOOTER_MERGE_ENTRIES * sizeof *merge->entries);
    env_release(env, merge->sorted, FOOTER_MERGE_ENTRIES * sizeof *merge->sorted);
    env_release(env, merge->ends, GROUPS_MAX * sizeof *merge->ends);
    merge->env = NULL;
}

/* --- Sorting ---------------------------------------------------------------------------------- */

/* Returns the number of bits that yields groups of one or two entries. */
static uint32_t group_bits(uint32_t count)
{
    uint32_t bits = 1;
    while (bits < FOOTER_MERGE_BITS_MAX && 1u << bits < count)
        bits++;
    return bits;
}

static inline uint32_t group_of(const struct index_entry *entry, uint32_t prefix_bits,
                                uint32_t bits)
{
    return (uint32_t)(entry->fingerprint.high << prefix_bits >> (64 - bits));
}

/* Distributes the entries into `sorted` by group, keeping their order within a group. Afterwards,
 * ends[group] is the end of that group in `sorted`. */
static void groups_sort(struct footer_merge *merge, uint32_t prefix_bits, uint32_t bits)
{
    uint16_t *ends = merge->ends;
    uint32_t at = 0;
    memset(ends, 0, (sizeof *ends) << bits);
    for (uint32_t i = 0; i < merge->count; i++)
        ends[group_of(&merge->entries[i], prefix_bits, bits)]++;
    for (uint32_t group = 0; group < 1u << bits; group++) {
        uint32_t count = ends[group];
        ends[group] = (uint16_t)at;
        at += count;
    }
    for (uint32_t i = 0; i < merge->count; i++)
        merge->sorted[ends[group_of(&merge->entries[i], prefix_bits, bits)]++] = merge->entries[i];
}

static void insertion_sort(struct index_entry *entries, uint32_t count)
{
    for (uint32_t i = 1; i < count; i++) {
        if (entries[i - 1].fingerprint.high < entries[i].fingerprint.high)
            continue;
        struct index_entry entry = entries[i];
        uint32_t at = i;
        for (;
             at > 0 && key_fingerprint_compare(entries[at - 1].fingerprint, entry.fingerprint) > 0;
             at--)
            entries[at] = entries[at - 1];
        entries[at] = entry;
    }
}

static int fingerprint_order(const void *a, const void *b)
{
    const struct index_entry *x = a, *y = b;
    return key_fingerprint_compare(x->fingerprint, y->fingerprint);
}

/* Keeps one entry per key. Returns the number of entries kept. */
static uint32_t remove_duplicate_keys(struct index_entry *entries, uint32_t count)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (kept == 0 ||
            key_fingerprint_compare(entries[kept - 1].fingerprint, entries[i].fingerprint) != 0)
            entries[kept++] = entries[i];
        else if (index_replaces(&entries[i], &entries[kept - 1]))
            entries[kept - 1] = entries[i];
    }
    return kept;
}

const struct index_entry *footer_merge_sort(struct footer_merge *merge, uint32_t prefix_bits,
                                            uint32_t *ret_count)
{
    uint32_t bits = group_bits(merge->count), from = 0;
    KHO_ASSERT(prefix_bits < 64);
    groups_sort(merge, prefix_bits, bits);
    for (uint32_t group = 0; group < 1u << bits; group++) {
        uint32_t end = merge->ends[group];
        if (end - from > INSERTION_SORT_MAX)
            qsort(merge->sorted + from, end - from, sizeof *merge->sorted, fingerprint_order);
        from = end;
    }
    /* No entry moves out of its group. A single pass avoids a mispredicted branch per group. */
    insertion_sort(merge->sorted, merge->count);
    *ret_count = remove_duplicate_keys(merge->sorted, merge->count);
    merge->count = 0;
    return merge->sorted;
}
