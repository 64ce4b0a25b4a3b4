/* index.c: the tables of the index, their digests, and the index's memory accounting.
 *
 * A table is a digest and a tree of entries (extendible_hash.h). All trees share one slab allocator
 * (slab.h). A collection has one table per partition, and allocates them in arrays of GROUP_TABLES,
 * called groups. A group is allocated when the first of its tables gets an entry. A small
 * collection therefore needs few groups, and the tables of other shards' partitions take almost no
 * memory.
 *
 * Inserting a new entry fails with KHO_EFULL if it needs a slab that would exceed the memory limit.
 * A reservation (index_reserve()) is charged to the budget immediately. While one is outstanding,
 * slab allocations are not checked against the limit, because the reservation has already paid for
 * them. */
#include "node/store/index/index.h"

#include "node/base/env.h"
#include "node/store/index/extendible_hash.h"

#include <assert.h>
#include <errno.h>
#include <internal/proto/record.h>

enum {
    /* The memory reserved per index entry: the entry, its hash byte, and its share of a newly split
     * bucket and of new slabs. */
    RESERVE_BYTES = 48,
    DIGESTED_BYTES = 21,
    DIGESTED_VERSION = 9,
    DIGESTED_WRITER = 17,
    GROUP_TABLES = 64
};
#define TOMBSTONE_BIT (1ull << 63)

struct table {
    struct extendible_hash tree;
    uint64_t counter_bound; /* upper bound on its version counters (index_counter_bound()) */
    struct index_digest digest;
};

struct collection {
    uint32_t id;
    /* A small number that no other existing collection has. A table's number (extendible_hash.h) is
     * ordinal * partitions + its partition. */
    uint32_t ordinal;
    uint32_t table_count;
    uint64_t bytes; /* size of its records; see index_collection_bytes() */
    uint64_t tombstones;
    /* The tables, in 1 << group_bits groups. A group is NULL until it gets its first entry. */
    struct table **groups;
};

struct index {
    struct shard_env *env;
    uint64_t seed;
    uint32_t partitions;
    uint32_t group_bits; /* this many low bits of a partition select its group */
    uint32_t collection_count;
    uint32_t collection_capacity; /* allocated length of `collections`; a drop does not shrink it */
    struct collection *collections; /* sorted by id */
    struct index_digest totals;
    uint32_t reserved;
    struct slab_allocator allocator;
};

/* --- Digests ---------------------------------------------------------------------------------- */

/* Adds `delta` to a digest, or subtracts it. The sum is modulo 2^128, so subtraction is exact. */
static inline void digest_change(struct index_digest *digest, const struct index_digest *delta,
                                 bool add)
{
    uint64_t sign = add ? 1 : UINT64_MAX;
    digest->count += sign * delta->count;
    digest->tombstones += sign * delta->tombstones;
    digest->bytes += sign * delta->bytes;
    unsigned __int128 sum = (unsigned __int128)digest->sum_high << 64 | digest->sum_low;
    unsigned __int128 part = (unsigned __int128)delta->sum_high << 64 | delta->sum_low;
    sum = add ? sum + part : sum - part;
    digest->sum_low = (uint64_t)sum;
    digest->sum_high = (uint64_t)(sum >> 64);
}

/* Encodes the bytes of an entry that are hashed. The hash function loads words that span several of
 * these fields, and the CPU stalls such a load until the preceding stores have reached the cache.
 * Callers on the hot path therefore do other work between this function and digest_hash(). */
static void digest_encode(const struct index_entry *entry, uint8_t bytes[DIGESTED_BYTES])
{
    kho_store64(bytes, entry->fingerprint.high);
    bytes[8] = entry->fingerprint.low;
    kho_store64(bytes + DIGESTED_VERSION,
                entry->version.counter | (entry->tombstone ? TOMBSTONE_BIT : 0));
    kho_store32(bytes + DIGESTED_WRITER, entry->version.writer);
}

static void digest_hash(const struct index *index, struct index_digest *digest,
                        const struct index_entry *entry, const uint8_t bytes[DIGESTED_BYTES],
                        bool add)
{
    XXH128_hash_t hash = XXH3_128bits_withSeed(bytes, DIGESTED_BYTES, index->seed);
    struct index_digest delta = {
        .count = 1,
        .tombstones = entry->tombstone,
        .bytes = (uint64_t)KHO_RECORD_HEADER + kho_min(entry->value_bytes, INDEX_VALUE_MAX),
        .sum_low = hash.low64,
        .sum_high = hash.high64,
    };
    digest_change(digest, &delta, add);
}

/* Adds an entry to a digest, or subtracts it. To subtract, pass the entry as bucket_get() returns
 * it, so that exactly what was added is subtracted. */
static void digest_entry(const struct index *index, struct index_digest *digest,
                         const struct index_entry *entry, bool add)
{
    uint8_t bytes[DIGESTED_BYTES];
    digest_encode(entry, bytes);
    digest_hash(index, digest, entry, bytes, add);
}

static uint64_t bytes_without_tombstones(const struct index_digest *digest)
{
    return digest->bytes - digest->tombstones * KHO_RECORD_HEADER;
}

/* Applies a change to the table's digest and to the totals. */
static void table_change(struct index *index, struct collection *c, struct table *table,
                         const struct index_digest *change)
{
    c->bytes += bytes_without_tombstones(change);
    c->tombstones += change->tombstones;
    digest_change(&table->digest, change, true);
    digest_change(&index->totals, change, true);
}

/* --- Collections ------------------------------------------------------------------------------ */

/* Returns the position that the collection has, or would have, in the sorted list. */
static uint32_t collection_position(const struct index *index, uint32_t id)
{
    uint32_t low = 0, high = index->collection_count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (index->collections[middle].id < id)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static struct collection *collection_find(const struct index *index, uint32_t id)
{
    uint32_t at = collection_position(index, id);
    if (at < index->collection_count && index->collections[at].id == id)
        return &index->collections[at];
    return NULL;
}

/* Returns the lowest unused ordinal. Table numbers have few bits, so the ordinals of dropped
 * collections are reused. */
static uint32_t lowest_unused_ordinal(const struct index *index)
{
    uint32_t ordinal = 0;
    for (uint32_t i = 0; i < index->collection_count; i++)
        if (index->collections[i].ordinal == ordinal) {
            ordinal++;
            i = UINT32_MAX; /* restart the loop */
        }
    return ordinal;
}

static size_t groups_bytes(const struct index *index)
{
    return sizeof(struct table *) << index->group_bits;
}

/* Adds a collection without tables, or returns NULL if there is no memory. The sorted list is
 * copied into a longer one, so pointers to the other collections become invalid. */
static struct collection *collection_make(struct index *index, uint32_t id)
{
    uint32_t at = collection_position(index, id), count = index->collection_count;
    struct slab_allocator *allocator = &index->allocator;
    struct table **groups = slab_heap_allocate(allocator, groups_bytes(index));
    struct collection *collections =
        slab_heap_allocate(allocator, (count + 1) * sizeof *collections);
    if (groups == NULL || collections == NULL) {
        slab_heap_release(allocator, groups, groups_bytes(index));
        slab_heap_release(allocator, collections, (count + 1) * sizeof *collections);
        return NULL;
    }

    for (uint32_t i = 0; i < 1u << index->group_bits; i++)
        groups[i] = NULL;
    for (uint32_t i = 0; i < count; i++)
        collections[i < at ? i : i + 1] = index->collections[i];
    collections[at] =
        (struct collection){.id = id, .ordinal = lowest_unused_ordinal(index), .groups = groups};

    slab_heap_release(allocator, index->collections,
                      index->collection_capacity * sizeof *collections);
    index->collections = collections;
    index->collection_count = index->collection_capacity = count + 1;
    return &collections[at];
}

static void collection_release(struct index *index, struct collection *c)
{
    for (uint32_t i = 0; i < 1u << index->group_bits; i++)
        slab_heap_release(&index->allocator, c->groups[i], GROUP_TABLES * sizeof(struct table));
    slab_heap_release(&index->allocator, c->groups, groups_bytes(index));
}

/* Returns the address of the pointer to the partition's group. The low bits of the partition select
 * the group. The partitions of one shard are equal modulo the shard count, so they tend to share
 * those bits and to fill few groups. */
static struct table **group_of(const struct index *index, const struct collection *c,
                               uint32_t partition)
{
    return &c->groups[partition & ((1u << index->group_bits) - 1)];
}

/* Returns the table, even if it is empty, or NULL if its group is not allocated. */
static struct table *table_at(const struct index *index, const struct collection *c,
                              uint32_t partition)
{
    struct table *group = *group_of(index, c, partition);
    return group != NULL ? &group[partition >> index->group_bits] : NULL;
}

/* Like table_at(), but returns NULL for an empty table. */
static struct table *table_if_nonempty(const struct index *index, const struct collection *c,
                                       uint32_t partition)
{
    struct table *table = table_at(index, c, partition);
    return table != NULL && table->tree.root != 0 ? table : NULL;
}

/* Like table_at(), but takes a collection id. It does not read the table. */
static struct table *table_by_collection_id(const struct index *index, uint32_t collection,
                                            uint32_t partition)
{
    KHO_ASSERT(partition < index->partitions);
    const struct collection *c = collection_find(index, collection);
    return c != NULL ? table_at(index, c, partition) : NULL;
}

/* Like table_by_collection_id(), but returns NULL for an empty table. */
static struct table *table_get(const struct index *index, uint32_t collection, uint32_t partition)
{
    struct table *table = table_by_collection_id(index, collection, partition);
    return table != NULL && table->tree.root != 0 ? table : NULL;
}

/* Returns the table and its collection, creating them if necessary. Returns NULL if the memory
 * limit is reached. */
static struct table *table_get_or_create(struct index *index, uint32_t collection,
                                         uint32_t partition, struct collection **ret_collection)
{
    KHO_ASSERT(partition < index->partitions);
    struct collection *c = collection_find(index, collection);
    if (c == NULL && (c = collection_make(index, collection)) == NULL)
        return NULL;
    *ret_collection = c;

    struct table **group = group_of(index, c, partition);
    if (*group == NULL) {
        *group = slab_heap_allocate(&index->allocator, GROUP_TABLES * sizeof **group);
        if (*group == NULL)
            return NULL;
        memset(*group, 0, GROUP_TABLES * sizeof **group);
    }
    return table_at(index, c, partition);
}

/* Finds an entry's bucket and its index in that bucket. Returns false if there is no such entry.
 * *ret_bucket is 0 if the table is missing or empty. */
static bool table_find(const struct index *index, const struct table *table,
                       struct key_fingerprint fingerprint, slab_ref *ret_bucket, uint32_t *ret_i)
{
    *ret_bucket = 0;
    if (table == NULL || table->tree.root == 0)
        return false;
    *ret_bucket = extendible_hash_bucket(&index->allocator, &table->tree, fingerprint);
    const uint8_t *bucket = slab_object(&index->allocator, *ret_bucket);
    *ret_i = bucket_find(bucket, fingerprint);
    return *ret_i < bucket_count(bucket);
}

static void table_clear(struct index *index, struct collection *collection, struct table *table)
{
    KHO_ASSERT(table->tree.root != 0 && collection->table_count > 0);
    extendible_hash_clear(&index->allocator, &table->tree);
    memset(table, 0, sizeof *table);
    collection->table_count--;
}

/* Called by the slab allocator when a bucket or directory was copied to another slab object.
 * Updates the references to it. */
static void index_object_moved(void *arg, slab_ref owner, slab_ref from, slab_ref to)
{
    struct index *index = arg;
    struct extendible_hash *tree = NULL;
    if ((owner & EXTENDIBLE_HASH_TABLE) != 0) {
        uint32_t number = owner & ~EXTENDIBLE_HASH_TABLE, i = 0;
        while (index->collections[i].ordinal != number / index->partitions)
            KHO_ASSERT(++i < index->collection_count);
        tree = &table_at(index, &index->collections[i], number % index->partitions)->tree;
    }
    extendible_hash_moved(&index->allocator, tree, from, to);
}

/* --- Interface -------------------------------------------------------------------------------- */

int index_create(struct shard_env *env, uint32_t partitions, uint64_t seed,
                 struct index **ret_index)
{
    KHO_ASSERT(partitions >= 1 && partitions <= KHO_PARTITIONS_MAX);
    struct index *index = env_allocate(env, sizeof *index, 0);
    if (index == NULL)
        return -ENOMEM;

    memset(index, 0, sizeof *index);
    index->env = env;
    index->seed = seed;
    index->partitions = partitions;
    while ((uint64_t)GROUP_TABLES << index->group_bits < partitions)
        index->group_bits++;

    uint32_t sizes[EXTENDIBLE_HASH_POOLS];
    extendible_hash_sizes(sizes);
    slab_init(&index->allocator, env, sizes, EXTENDIBLE_HASH_POOLS, index_object_moved, index);
    *ret_index = index;
    return 0;
}

void index_destroy(struct index *index)
{
    if (index == NULL)
        return;

    index_unreserve(index, index->reserved);
    for (uint32_t i = 0; i < index->collection_count; i++) {
        struct collection *c = &index->collections[i];
        struct table *table;
        for (uint32_t p = 0; p < index->partitions; p++)
            if ((table = table_if_nonempty(index, c, p)) != NULL)
                extendible_hash_clear(&index->allocator, &table->tree);
        collection_release(index, c);
    }

    slab_heap_release(&index->allocator, index->collections,
                      index->collection_capacity * sizeof *index->collections);
    slab_fini(&index->allocator);
    env_release(index->env, index, sizeof *index);
}

bool index_get(const struct index *index, uint32_t collection, uint32_t partition,
               struct key_fingerprint fingerprint, struct index_entry *ret_entry)
{
    slab_ref bucket;
    uint32_t i;
    if (!table_find(index, table_get(index, collection, partition), fingerprint, &bucket, &i))
        return false;
    bucket_get(slab_object(&index->allocator, bucket), i, ret_entry);
    return true;
}

uint64_t index_counter_bound(const struct index *index, uint32_t collection, uint32_t partition)
{
    const struct table *table = table_by_collection_id(index, collection, partition);
    return table != NULL ? table->counter_bound : 0;
}

void index_prefetch_table(const struct index *index, uint32_t collection, uint32_t partition)
{
    const struct table *table = table_by_collection_id(index, collection, partition);
    if (table == NULL)
        return;
    kho_prefetch_write(table);
    kho_prefetch_write(&table->digest.sum_high);
}

/* --- Batched lookups -------------------------------------------------------------------------- */

/* The intermediate results of a batched lookup. Each step is a separate loop that reads what the
 * previous step prefetched. The shorter a loop is, the more cache misses the CPU can overlap. */
struct group_lookup {
    const struct table *tables[INDEX_GROUP];
    slab_ref refs[INDEX_GROUP];
    const uint8_t *buckets[INDEX_GROUP];
    uint64_t matches[INDEX_GROUP]; /* results of bucket_matches() */
};

/* Empty placeholders for keys without a table, so that the steps need no special case. */
static const struct table NO_TABLE;
static const uint8_t NO_BUCKET[BUCKET_HASH_BYTES + BUCKET_ENTRIES_MAX];

static void lookup_tables(const struct index *index, const struct index_key *keys, uint32_t count,
                          struct group_lookup *group_lookup)
{
    const struct collection *c = NULL;
    for (uint32_t i = 0; i < count; i++) {
        if (i == 0 || keys[i].collection != keys[i - 1].collection)
            c = collection_find(index, keys[i].collection);
        const struct table *table = c != NULL && keys[i].partition < index->partitions
                                        ? table_at(index, c, keys[i].partition)
                                        : NULL;
        group_lookup->tables[i] = table != NULL ? table : &NO_TABLE;
        kho_prefetch(group_lookup->tables[i]);
    }
}

/* Finds the bucket of each key, and its candidates there. Each pass takes all keys one level
 * further, so that their CPU cache misses overlap. */
static void lookup_entries(const struct index *index, const struct index_key *keys, uint32_t count,
                           struct group_lookup *ret_lookup)
{
    const struct slab_allocator *allocator = &index->allocator;
    KHO_ASSERT(count <= INDEX_GROUP);
    lookup_tables(index, keys, count, ret_lookup);
    for (uint32_t i = 0; i < count; i++)
        extendible_hash_prefetch(allocator, &ret_lookup->tables[i]->tree, keys[i].fingerprint);

    for (uint32_t i = 0; i < count; i++)
        ret_lookup->refs[i] =
            extendible_hash_enter(allocator, &ret_lookup->tables[i]->tree, keys[i].fingerprint);
    for (uint32_t i = 0; i < count; i++) {
        slab_ref ref = extendible_hash_descend(allocator, ret_lookup->refs[i], keys[i].fingerprint);
        ret_lookup->refs[i] = ref;
        ret_lookup->buckets[i] = ref != 0 ? slab_object(allocator, ref) : NO_BUCKET;
    }

    for (uint32_t i = 0; i < count; i++)
        bucket_prefetch_hash_bytes(ret_lookup->buckets[i]);
    for (uint32_t i = 0; i < count; i++) {
        ret_lookup->matches[i] = bucket_matches(ret_lookup->buckets[i], keys[i].fingerprint);
        bucket_prefetch_match(ret_lookup->buckets[i], ret_lookup->matches[i]);
    }
}

uint32_t index_get_group(const struct index *index, const struct index_key *keys, uint32_t count,
                         struct index_entry *ret_entries)
{
    struct group_lookup group_lookup;
    uint32_t found = 0;
    lookup_entries(index, keys, count, &group_lookup);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t at = bucket_find_among(group_lookup.buckets[i], keys[i].fingerprint,
                                        group_lookup.matches[i]);
        if (at == bucket_count(group_lookup.buckets[i]))
            continue;
        bucket_get(group_lookup.buckets[i], at, &ret_entries[i]);
        found |= 1u << i;
    }
    return found;
}

void index_prefetch(const struct index *index, const struct index_key *keys, uint32_t count)
{
    struct group_lookup group_lookup;
    lookup_entries(index, keys, count, &group_lookup);
}

void index_prefetch_puts(const struct index *index, const struct index_key *keys, uint32_t count)
{
    struct group_lookup group_lookup;
    lookup_entries(index, keys, count, &group_lookup);
    for (uint32_t i = 0; i < count; i++) {
        kho_prefetch_write(&group_lookup.tables[i]->digest.sum_high);
        if (group_lookup.refs[i] != 0 &&
            bucket_find_among(group_lookup.buckets[i], keys[i].fingerprint,
                              group_lookup.matches[i]) == bucket_count(group_lookup.buckets[i]))
            bucket_prefetch_growth(&index->allocator, group_lookup.refs[i]);
    }
}

/* --- One entry -------------------------------------------------------------------------------- */

/* Creates the first bucket of an empty table. */
static int table_create_root(struct index *index, struct collection *c, struct table *table,
                             uint32_t partition)
{
    slab_ref owner = EXTENDIBLE_HASH_TABLE | (c->ordinal * index->partitions + partition);
    int rc = extendible_hash_create(&index->allocator, &table->tree, owner);
    c->table_count += rc == 0;
    return rc;
}

/* Called after insertions and removals: frees the table's tree if it is empty, and defragments the
 * slabs. */
static void table_finish_change(struct index *index, struct collection *c, struct table *table)
{
    if (table->digest.count == 0 && table->tree.root != 0)
        table_clear(index, c, table);
    slab_defragment(&index->allocator);
}

/* Inserts a new entry. `bucket` is the bucket that table_find() found for it, or 0 if the table is
 * empty. */
static int insert_new_entry(struct index *index, struct collection *c, struct table *table,
                            uint32_t partition, slab_ref bucket, const struct index_entry *entry)
{
    struct index_digest change = {0};
    uint8_t hash_input[DIGESTED_BYTES];
    digest_encode(entry, hash_input);

    int rc = bucket == 0 ? table_create_root(index, c, table, partition) : 0;
    if (rc == 0)
        rc = extendible_hash_add(&index->allocator, &table->tree,
                                 bucket != 0 ? bucket : table->tree.root, entry);
    if (rc == 0) {
        digest_hash(index, &change, entry, hash_input, true);
        table_change(index, c, table, &change);
    }

    table_finish_change(index, c, table);
    return rc;
}

static void replace_entry(struct index *index, struct collection *c, struct table *table,
                          slab_ref bucket, uint32_t i, const struct index_entry *old,
                          const struct index_entry *entry)
{
    struct index_digest change = {0};
    if (!KHO_MUTATION(digest_not_updated))
        digest_entry(index, &change, old, false);
    bucket_set(slab_object(&index->allocator, bucket), i, entry);
    digest_entry(index, &change, entry, true);
    table_change(index, c, table, &change);
}

int index_put_if_newer(struct index *index, uint32_t collection, uint32_t partition,
                       const struct index_entry *entry, bool *ret_existed,
                       struct index_entry *ret_old)
{
    struct collection *c;
    struct table *table = table_get_or_create(index, collection, partition, &c);
    if (table == NULL)
        return KHO_EFULL;

    slab_ref bucket;
    uint32_t i;
    table->counter_bound = kho_max(table->counter_bound, entry->version.counter);
    *ret_existed = table_find(index, table, entry->fingerprint, &bucket, &i);
    if (!*ret_existed) {
        int rc = insert_new_entry(index, c, table, partition, bucket, entry);
        return rc != 0 ? rc : 1;
    }

    /* The entry is written even if the old version stays, because its flag `shadows` may change. */
    bucket_get(slab_object(&index->allocator, bucket), i, ret_old);
    const struct index_entry kept =
        KHO_MUTATION(lower_replaces) ? *entry : index_merge(entry, ret_old);
    replace_entry(index, c, table, bucket, i, ret_old, &kept);
    return index_replaces(entry, ret_old) || KHO_MUTATION(lower_replaces);
}

/* --- Many entries of one table ---------------------------------------------------------------- */

/* The state of index_put_all(), which inserts many sorted entries into one table. */
struct bulk_load {
    struct index *index;
    struct extendible_hash *tree;
    const struct index_entry *entries;
    uint32_t count;
    uint32_t next_entry; /* index of the next entry */
    /* The indexes in `entries` up to which bucket headers and whole buckets were prefetched. */
    uint32_t headers_prefetched, buckets_prefetched;
    struct index_digest digest_delta;
};

/* Returns true if entry i is probably in a different bucket than the previous entry, because they
 * have different slots in the root directory. */
static bool load_starts_bucket(const struct bulk_load *load, uint32_t i)
{
    const struct index_entry *entry = &load->entries[i];
    uint32_t bits = load->tree->bits;
    return i == 0 || (bits > 0 &&
                      (entry[0].fingerprint.high ^ entry[-1].fingerprint.high) >> (64 - bits) != 0);
}

static const uint8_t *load_bucket_of_entry(const struct bulk_load *load, uint32_t i)
{
    const struct slab_allocator *allocator = &load->index->allocator;
    return slab_object(allocator,
                       extendible_hash_bucket(allocator, load->tree, load->entries[i].fingerprint));
}

/* Prefetches upcoming buckets, so that their cache misses overlap with the work on the current one.
 * The headers come first, because they give the size of the rest. */
static void load_prefetch(struct bulk_load *load)
{
    enum { HEADERS_AHEAD = 40, WHOLE_AHEAD = 16 };
    uint32_t headers = (uint32_t)kho_min(load->next_entry + HEADERS_AHEAD, load->count);
    uint32_t whole = (uint32_t)kho_min(load->next_entry + WHOLE_AHEAD, load->count);
    for (; load->headers_prefetched < headers; load->headers_prefetched++)
        if (load_starts_bucket(load, load->headers_prefetched))
            bucket_prefetch_hash_bytes(load_bucket_of_entry(load, load->headers_prefetched));
    for (; load->buckets_prefetched < whole; load->buckets_prefetched++)
        if (load_starts_bucket(load, load->buckets_prefetched))
            bucket_prefetch_whole(load_bucket_of_entry(load, load->buckets_prefetched));
}

/* Replaces entry i of the bucket with `entry`, if index_replaces() allows it. */
static void load_replace(struct bulk_load *load, uint8_t *bucket, uint32_t i,
                         const struct index_entry *entry)
{
    struct index_entry old;
    bucket_get(bucket, i, &old);
    const struct index_entry kept = index_merge(entry, &old);
    digest_entry(load->index, &load->digest_delta, &old, false);
    bucket_set(bucket, i, &kept);
    digest_entry(load->index, &load->digest_delta, &kept, true);
}

/* Returns the end of the run of entries that belong to the same bucket as the next entry. A run
 * that no bucket can hold is cut off after BUCKET_ENTRIES_MAX + 1 entries. */
static uint32_t load_run_end(const struct bulk_load *load, const uint8_t *bucket)
{
    struct key_fingerprint after;
    uint32_t end = load->next_entry + 1;
    uint32_t limit = (uint32_t)kho_min(end + BUCKET_ENTRIES_MAX, load->count);
    if (!extendible_hash_after(bucket, load->entries[load->next_entry].fingerprint, &after))
        return limit;
    while (end < limit && key_fingerprint_compare(load->entries[end].fingerprint, after) < 0)
        end++;
    return end;
}

/* Stores the next run of entries that belong to one bucket. If the bucket cannot hold the new ones,
 * it is split instead, and the caller tries again. */
static int load_bucket(struct bulk_load *load)
{
    struct slab_allocator *allocator = &load->index->allocator;
    slab_ref ref =
        extendible_hash_bucket(allocator, load->tree, load->entries[load->next_entry].fingerprint);
    uint8_t *bucket = slab_object(allocator, ref);
    const struct index_entry *new_entries[BUCKET_ENTRIES_MAX];
    uint8_t hash_input[BUCKET_ENTRIES_MAX][DIGESTED_BYTES];
    uint32_t count = bucket_count(bucket), end = load_run_end(load, bucket), new_count = 0;
    uint32_t new_per_half[2] = {0}; /* new entries per half, if the bucket is split */

    /* The entries have distinct fingerprints, so such a run cannot fit in one bucket. It would also
     * overflow the arrays above. */
    if (end - load->next_entry > BUCKET_ENTRIES_MAX)
        return extendible_hash_split(allocator, load->tree, ref, new_per_half);

    for (uint32_t at = load->next_entry; at < end; at++) {
        const struct index_entry *entry = &load->entries[at];
        uint32_t i = bucket_find(bucket, entry->fingerprint);
        if (i < count) {
            load_replace(load, bucket, i, entry);
            continue;
        }

        /* The first fingerprint bit after the bucket's prefix selects the half. */
        new_per_half[fingerprint_bits(entry->fingerprint, bucket[BUCKET_DEPTH]) >> 7]++;
        digest_encode(entry, hash_input[new_count]);
        new_entries[new_count++] = entry;
    }

    /* The next attempt repeats the replacements above, which changes nothing. */
    if (count + new_count > BUCKET_ENTRIES_MAX)
        return extendible_hash_split(allocator, load->tree, ref, new_per_half);

    int rc = bucket_reserve(allocator, &ref, count + new_count);
    if (rc != 0)
        return rc;

    /* bucket_reserve() may have moved the bucket. */
    bucket = slab_object(allocator, ref);
    for (uint32_t i = 0; i < new_count; i++) {
        bucket_append(bucket, new_entries[i]);
        digest_hash(load->index, &load->digest_delta, new_entries[i], hash_input[i], true);
    }
    load->next_entry = end;
    return 0;
}

int index_put_all(struct index *index, uint32_t collection, uint32_t partition,
                  const struct index_entry *entries, uint32_t count)
{
    struct collection *c;
    struct table *table = table_get_or_create(index, collection, partition, &c);
    if (table == NULL)
        return KHO_EFULL;

    struct bulk_load load = {
        .index = index, .tree = &table->tree, .entries = entries, .count = count};
    for (uint32_t i = 0; i < count; i++)
        table->counter_bound = kho_max(table->counter_bound, entries[i].version.counter);

    int rc = table->tree.root == 0 ? table_create_root(index, c, table, partition) : 0;
    while (rc == 0 && load.next_entry < count) {
        load_prefetch(&load);
        rc = load_bucket(&load);
    }

    /* The digest must include the entries that were stored before a failure too. */
    table_change(index, c, table, &load.digest_delta);
    table_finish_change(index, c, table);
    return rc;
}

/* --- Reservations and changes ----------------------------------------------------------------- */

int index_reserve(struct index *index, uint32_t count)
{
    struct shard_env *env = index->env;
    uint64_t bytes = (uint64_t)count * RESERVE_BYTES;
    uint64_t charged = (uint64_t)index->reserved * RESERVE_BYTES + bytes;
    if (env->memory_bytes > env->memory_max || bytes > env->memory_max - env->memory_bytes)
        return KHO_EFULL;
    if (index->allocator.bytes + charged > SLAB_TOTAL_BYTES_MAX)
        return KHO_EFULL;
    env->memory_bytes += bytes;
    index->reserved += count;
    index->allocator.may_exceed_budget = index->reserved > 0;
    return 0;
}

void index_unreserve(struct index *index, uint32_t count)
{
    KHO_ASSERT(count <= index->reserved);
    index->reserved -= count;
    index->allocator.may_exceed_budget = index->reserved > 0;
    index->env->memory_bytes -= (uint64_t)count * RESERVE_BYTES;
}

bool index_remove(struct index *index, uint32_t collection, uint32_t partition,
                  struct key_fingerprint fingerprint)
{
    struct table *table = table_get(index, collection, partition);
    struct index_entry old;
    slab_ref bucket;
    uint32_t i;
    if (!table_find(index, table, fingerprint, &bucket, &i))
        return false;

    struct collection *c = collection_find(index, collection);
    struct index_digest change = {0};
    bucket_get(slab_object(&index->allocator, bucket), i, &old);
    digest_entry(index, &change, &old, false);
    table_change(index, c, table, &change);

    bucket_remove(&index->allocator, bucket, i);
    table_finish_change(index, c, table);
    return true;
}

bool index_set_location(struct index *index, uint32_t collection, uint32_t partition,
                        struct key_fingerprint fingerprint, uint64_t location)
{
    slab_ref bucket;
    uint32_t i;
    if (!table_find(index, table_get(index, collection, partition), fingerprint, &bucket, &i))
        return false;
    bucket_set_location(slab_object(&index->allocator, bucket), i, location);
    return true;
}

void index_drop_partition(struct index *index, uint32_t partition)
{
    KHO_ASSERT(partition < index->partitions);
    for (uint32_t i = 0; i < index->collection_count; i++) {
        struct table *table = table_if_nonempty(index, &index->collections[i], partition);
        if (table == NULL)
            continue;
        digest_change(&index->totals, &table->digest, false);
        index->collections[i].bytes -= bytes_without_tombstones(&table->digest);
        index->collections[i].tombstones -= table->digest.tombstones;
        table_clear(index, &index->collections[i], table);
    }
    slab_defragment(&index->allocator);
}

void index_drop_collection(struct index *index, uint32_t collection)
{
    struct collection *c = collection_find(index, collection);
    if (c == NULL)
        return;

    for (uint32_t p = 0; p < index->partitions; p++) {
        struct table *table = table_if_nonempty(index, c, p);
        if (table == NULL)
            continue;
        digest_change(&index->totals, &table->digest, false);
        table_clear(index, c, table);
    }
    slab_defragment(&index->allocator);

    collection_release(index, c);
    index->collection_count--;
    memmove(c, c + 1, (size_t)(index->collections + index->collection_count - c) * sizeof *c);
}

bool index_next(const struct index *index, uint32_t collection, uint32_t partition,
                struct key_fingerprint from, struct index_entry *ret_entry)
{
    const struct table *table = table_get(index, collection, partition);
    return table != NULL && extendible_hash_next(&index->allocator, &table->tree, from, ret_entry);
}

bool index_digest(const struct index *index, uint32_t collection, uint32_t partition,
                  struct index_digest *ret_digest)
{
    const struct table *table = table_get(index, collection, partition);
    *ret_digest = table != NULL ? table->digest : (struct index_digest){0};
    return table != NULL;
}

uint32_t index_collections(const struct index *index, uint32_t partition, uint32_t *ret_ids,
                           uint32_t max)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < index->collection_count; i++) {
        const struct collection *c = &index->collections[i];
        if (partition == KHO_ALL ? c->table_count == 0
                                 : table_if_nonempty(index, c, partition) == NULL)
            continue;
        if (count < max)
            ret_ids[count] = c->id;
        count++;
    }
    return count;
}

typedef bool (*scan_each)(void *arg, uint32_t collection, uint32_t partition,
                          struct index_entry *entry);

static void table_scan(struct index *index, uint32_t collection, uint32_t partition,
                       const struct table *table, scan_each each, void *arg)
{
    const struct slab_allocator *allocator = &index->allocator;
    struct key_fingerprint from = {0};
    uint8_t *next = slab_object(allocator, extendible_hash_bucket(allocator, &table->tree, from));
    for (uint8_t *bucket = NULL; bucket != next;) {
        struct index_entry entry;
        bucket = next;

        /* The next bucket is prefetched while this one is scanned. After the last one, `next` stays
         * the same, which ends the loop. */
        if (extendible_hash_after(bucket, from, &from))
            next = slab_object(allocator, extendible_hash_bucket(allocator, &table->tree, from));
        bucket_prefetch_whole(next);

        for (uint32_t i = 0; i < bucket_count(bucket); i++) {
            bucket_get(bucket, i, &entry);
            if (each(arg, collection, partition, &entry))
                bucket_set_location(bucket, i, entry.location);
        }
    }
}

void index_scan(struct index *index, uint32_t collection, uint32_t partition, scan_each each,
                void *arg)
{
    uint32_t first = partition == KHO_ALL ? 0 : partition;
    uint32_t end = partition == KHO_ALL ? index->partitions : partition + 1;
    KHO_ASSERT(end <= index->partitions);
    for (uint32_t n = 0; n < index->collection_count; n++) {
        const struct collection *c = &index->collections[n];
        const struct table *table;
        for (uint32_t p = first; p < end && (collection == KHO_ALL || collection == c->id); p++)
            if ((table = table_if_nonempty(index, c, p)) != NULL)
                table_scan(index, c->id, p, table, each, arg);
    }
}

static_assert((int)INDEX_BUCKET_MAX == (int)BUCKET_ENTRIES_MAX, "the result holds a whole bucket");

bool index_tombstones(const struct index *index, uint32_t collection, uint32_t partition,
                      uint64_t counter, struct key_fingerprint *from,
                      struct index_entry *ret_entries, uint32_t *ret_count)
{
    const struct table *table = table_get(index, collection, partition);
    *ret_count = 0;
    if (table == NULL || table->digest.tombstones == 0)
        return false;

    const uint8_t *bucket = slab_object(
        &index->allocator, extendible_hash_bucket(&index->allocator, &table->tree, *from));
    for (uint32_t i = 0; i < bucket_count(bucket); i++) {
        struct index_entry *entry = &ret_entries[*ret_count];
        bucket_get(bucket, i, entry);
        *ret_count += entry->tombstone && entry->version.counter <= counter;
    }
    return extendible_hash_after(bucket, *from, from);
}

bool index_newer(const struct index *index, uint32_t collection, uint32_t partition,
                 uint64_t counter, struct key_fingerprint *from, struct index_entry *ret_entries,
                 uint32_t *ret_count)
{
    const struct table *table = table_get(index, collection, partition);
    *ret_count = 0;
    if (table == NULL || table->counter_bound <= counter)
        return false;

    const uint8_t *bucket = slab_object(
        &index->allocator, extendible_hash_bucket(&index->allocator, &table->tree, *from));
    for (uint32_t i = 0; i < bucket_count(bucket); i++) {
        struct index_entry *entry = &ret_entries[*ret_count];
        bucket_get(bucket, i, entry);
        *ret_count += entry->version.counter > counter &&
                      key_fingerprint_compare(entry->fingerprint, *from) >= 0;
    }
    return extendible_hash_after(bucket, *from, from);
}

uint64_t index_collection_bytes(const struct index *index, uint32_t collection)
{
    const struct collection *c = collection_find(index, collection);
    return c != NULL ? c->bytes : 0;
}

uint64_t index_collection_tombstones(const struct index *index, uint32_t collection)
{
    const struct collection *c = collection_find(index, collection);
    return c != NULL ? c->tombstones : collection == KHO_ALL ? index->totals.tombstones : 0;
}

void index_totals(const struct index *index, struct index_digest *ret_totals)
{
    *ret_totals = index->totals;
}

uint64_t index_memory(const struct index *index)
{
    return sizeof *index + index->allocator.bytes;
}

uint64_t index_key_bytes(const struct index *index)
{
    enum { SAMPLE_KEYS_MIN = 1000000 };
    if (index->totals.count < SAMPLE_KEYS_MIN)
        return INDEX_KEY_BYTES;
    uint64_t mean = index_memory(index) / index->totals.count;
    return kho_min(kho_max(mean, INDEX_KEY_BYTES), INDEX_KEY_BYTES_MAX);
}
