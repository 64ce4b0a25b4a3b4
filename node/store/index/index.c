/* index.c: the tables of the index, their digests, and what the index takes of the memory.
 *
 * A collection has its tables in groups, each made at the first entry of one of them: few records
 * take few groups, and partitions of other shards none, or nearly. A table is a digest and a tree
 * of entries (tree.h), whose cells have the slabs of the whole index in common (cells.h).
 *
 * Failure: a new entry earns KHO_EFULL where its cells would need a slab past the memory's bound. A
 * reservation charges its entries to the budget at once; while one is out, slabs may pass the bound
 * by what it charged. */
#include "node/store/index/index.h"

#include "node/base/env.h"
#include "node/store/index/extendible_hash.h"

#include <assert.h>
#include <errno.h>
#include <proto/record.h>

enum {
    /* What a reserved entry is charged: an entry, its print, and its share of a bucket that was
     * just split and of slabs that were just begun. */
    RESERVE_BYTES = 48,
    DIGESTED_BYTES = 21,
    DIGESTED_VERSION = 9,
    DIGESTED_WRITER = 17,
    GROUP_TABLES = 64
};
#define TOMBSTONE_BIT (1ull << 63)

struct table {
    struct tree tree;
    uint64_t ceiling; /* index_ceiling() */
    struct index_digest digest;
};

struct collection {
    uint32_t id;
    uint32_t ordinal; /* its own while it is here: table numbers begin at ordinal * partitions */
    uint32_t table_count;
    struct table **groups; /* 1 << group_bits of them; NULL: none of its tables had an entry */
};

struct index {
    struct shard_world *world;
    uint64_t seed;
    uint32_t partitions;
    uint32_t group_bits; /* the lowest bits of a partition are the number of its group */
    uint32_t collection_count;
    uint32_t collection_room;       /* of the list, more than the count where some were dropped */
    struct collection *collections; /* by rising id */
    struct index_digest totals;
    uint32_t reserved;
    struct cells cells;
};

/* --- Digests ---------------------------------------------------------------------------------- */

/* Adds what one entry contributes, or takes it away: the sum is modulo 2^128, so taking away is
 * exact. */
static inline void digest_change(struct index_digest *digest, const struct index_digest *one,
                                 bool add)
{
    uint64_t sign = add ? 1 : UINT64_MAX;
    digest->count += sign * one->count;
    digest->tombstones += sign * one->tombstones;
    digest->bytes += sign * one->bytes;
    unsigned __int128 sum = (unsigned __int128)digest->sum_high << 64 | digest->sum_low;
    unsigned __int128 part = (unsigned __int128)one->sum_high << 64 | one->sum_low;
    sum = add ? sum + part : sum - part;
    digest->sum_low = (uint64_t)sum;
    digest->sum_high = (uint64_t)(sum >> 64);
}

/* What is hashed of an entry. The hash reads words across these fields, and a processor serves such
 * a read only once the stores have reached its cache: who has much to hash does other work between
 * this and digest_hash(). */
static void digest_encode(const struct index_entry *entry, uint8_t bytes[DIGESTED_BYTES])
{
    kho_store64(bytes, entry->tag.high);
    bytes[8] = entry->tag.low;
    kho_store64(bytes + DIGESTED_VERSION,
                entry->version.counter | (entry->tombstone ? TOMBSTONE_BIT : 0));
    kho_store32(bytes + DIGESTED_WRITER, entry->version.writer);
}

static void digest_hash(const struct index *index, struct index_digest *digest,
                        const struct index_entry *entry, const uint8_t bytes[DIGESTED_BYTES],
                        bool add)
{
    XXH128_hash_t hash = XXH3_128bits_withSeed(bytes, DIGESTED_BYTES, index->seed);
    struct index_digest one = {
        .count = 1,
        .tombstones = entry->tombstone,
        .bytes = (uint64_t)KHO_RECORD_HEAD + kho_min(entry->value_bytes, INDEX_VALUE_MAX),
        .sum_low = hash.low64,
        .sum_high = hash.high64,
    };
    digest_change(digest, &one, add);
}

/* Adds an entry, or takes it away. It is as the index holds it (bucket_get), so that what is taken
 * away is what was added. */
static void digest_entry(const struct index *index, struct index_digest *digest,
                         const struct index_entry *entry, bool add)
{
    uint8_t bytes[DIGESTED_BYTES];
    digest_encode(entry, bytes);
    digest_hash(index, digest, entry, bytes, add);
}

/* What a table has got, or lost. */
static void table_change(struct index *index, struct table *table,
                         const struct index_digest *change)
{
    digest_change(&table->digest, change, true);
    digest_change(&index->totals, change, true);
}

/* --- Collections ------------------------------------------------------------------------------ */

/* Where the collection is, or would be, among the sorted ones. */
static uint32_t collection_place(const struct index *index, uint32_t id)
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
    uint32_t at = collection_place(index, id);
    if (at < index->collection_count && index->collections[at].id == id)
        return &index->collections[at];
    return NULL;
}

/* The lowest that no collection has: of some bits only, so those that went are used again. */
static uint32_t ordinal_free(const struct index *index)
{
    uint32_t ordinal = 0;
    for (uint32_t i = 0; i < index->collection_count; i++)
        if (index->collections[i].ordinal == ordinal) {
            ordinal++;
            i = UINT32_MAX; /* and from the first one on again */
        }
    return ordinal;
}

static size_t groups_bytes(const struct index *index)
{
    return sizeof(struct table *) << index->group_bits;
}

static struct collection *collection_make(struct index *index, uint32_t id)
{
    uint32_t at = collection_place(index, id), count = index->collection_count;
    struct cells *cells = &index->cells;
    struct table **groups = cells_allocate(cells, groups_bytes(index));
    struct collection *collections = cells_allocate(cells, (count + 1) * sizeof *collections);
    if (groups == NULL || collections == NULL) {
        cells_release(cells, groups, groups_bytes(index));
        cells_release(cells, collections, (count + 1) * sizeof *collections);
        return NULL;
    }
    for (uint32_t i = 0; i < 1u << index->group_bits; i++)
        groups[i] = NULL;
    for (uint32_t i = 0; i < count; i++)
        collections[i < at ? i : i + 1] = index->collections[i];
    collections[at] =
        (struct collection){.id = id, .ordinal = ordinal_free(index), .groups = groups};
    cells_release(cells, index->collections, index->collection_room * sizeof *collections);
    index->collections = collections;
    index->collection_count = index->collection_room = count + 1;
    return &collections[at];
}

static void collection_release(struct index *index, struct collection *c)
{
    for (uint32_t i = 0; i < 1u << index->group_bits; i++)
        cells_release(&index->cells, c->groups[i], GROUP_TABLES * sizeof(struct table));
    cells_release(&index->cells, c->groups, groups_bytes(index));
}

/* Neighbours are in different groups, so that the partitions of a shard, which lie as far apart as
 * there are shards, share theirs. */
static struct table **group_of(const struct index *index, const struct collection *c,
                               uint32_t partition)
{
    return &c->groups[partition & ((1u << index->group_bits) - 1)];
}

/* The table, whether it has entries or not, or NULL: its group wasn't made. */
static struct table *table_at(const struct index *index, const struct collection *c,
                              uint32_t partition)
{
    struct table *group = *group_of(index, c, partition);
    return group != NULL ? &group[partition >> index->group_bits] : NULL;
}

/* The same, or NULL where it has no entry. */
static struct table *table_used(const struct index *index, const struct collection *c,
                                uint32_t partition)
{
    struct table *table = table_at(index, c, partition);
    return table != NULL && table->tree.root != 0 ? table : NULL;
}

/* As table_at(), by the collection's id; the table itself isn't touched. */
static struct table *table_named(const struct index *index, uint32_t collection, uint32_t partition)
{
    KHO_ASSERT(partition < index->partitions);
    const struct collection *c = collection_find(index, collection);
    return c != NULL ? table_at(index, c, partition) : NULL;
}

/* The same, or NULL where it has no entry. */
static struct table *table_get(const struct index *index, uint32_t collection, uint32_t partition)
{
    struct table *table = table_named(index, collection, partition);
    return table != NULL && table->tree.root != 0 ? table : NULL;
}

/* The table that is to have an entry, and its collection; NULL: the memory's bound is reached. */
static struct table *table_make(struct index *index, uint32_t collection, uint32_t partition,
                                struct collection **ret_collection)
{
    KHO_ASSERT(partition < index->partitions);
    struct collection *c = collection_find(index, collection);
    if (c == NULL && (c = collection_make(index, collection)) == NULL)
        return NULL;
    *ret_collection = c;
    struct table **group = group_of(index, c, partition);
    if (*group == NULL) {
        *group = cells_allocate(&index->cells, GROUP_TABLES * sizeof **group);
        if (*group == NULL)
            return NULL;
        memset(*group, 0, GROUP_TABLES * sizeof **group);
    }
    return table_at(index, c, partition);
}

/* An entry's bucket and its number there. False: it isn't there; *ret_bucket is 0 without a table.
 */
static bool table_find(const struct index *index, const struct table *table, struct key_tag tag,
                       cell_ref *ret_bucket, uint32_t *ret_i)
{
    *ret_bucket = 0;
    if (table == NULL || table->tree.root == 0)
        return false;
    *ret_bucket = tree_bucket(&index->cells, &table->tree, tag);
    const uint8_t *bucket = cell_at(&index->cells, *ret_bucket);
    *ret_i = bucket_find(bucket, tag);
    return *ret_i < bucket_count(bucket);
}

static void table_clear(struct index *index, struct collection *collection, struct table *table)
{
    tree_clear(&index->cells, &table->tree);
    memset(table, 0, sizeof *table);
    collection->table_count--;
}

/* A cell of the index has got another place. */
static void index_cell_moved(void *arg, cell_ref owner, cell_ref from, cell_ref to)
{
    struct index *index = arg;
    struct tree *tree = NULL;
    if ((owner & TREE_TABLE) != 0) {
        uint32_t number = owner & ~TREE_TABLE, i = 0;
        while (index->collections[i].ordinal != number / index->partitions)
            KHO_ASSERT(++i < index->collection_count);
        tree = &table_at(index, &index->collections[i], number % index->partitions)->tree;
    }
    tree_moved(&index->cells, tree, from, to);
}

/* --- The door --------------------------------------------------------------------------------- */

int index_create(struct shard_world *world, uint32_t partitions, uint64_t seed,
                 struct index **ret_index)
{
    KHO_ASSERT(partitions >= 1 && partitions <= KHO_PARTITIONS_MAX);
    struct index *index = world_allocate(world, sizeof *index, 0);
    if (index == NULL)
        return -ENOMEM;
    memset(index, 0, sizeof *index);
    index->world = world;
    index->seed = seed;
    index->partitions = partitions;
    while ((uint64_t)GROUP_TABLES << index->group_bits < partitions)
        index->group_bits++;
    uint32_t sizes[TREE_POOLS];
    tree_sizes(sizes);
    cells_init(&index->cells, world, sizes, TREE_POOLS, index_cell_moved, index);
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
            if ((table = table_used(index, c, p)) != NULL)
                tree_clear(&index->cells, &table->tree);
        collection_release(index, c);
    }
    cells_release(&index->cells, index->collections,
                  index->collection_room * sizeof *index->collections);
    cells_fini(&index->cells);
    world_release(index->world, index, sizeof *index);
}

bool index_get(const struct index *index, uint32_t collection, uint32_t partition,
               struct key_tag tag, struct index_entry *ret_entry)
{
    cell_ref bucket;
    uint32_t i;
    if (!table_find(index, table_get(index, collection, partition), tag, &bucket, &i))
        return false;
    bucket_get(cell_at(&index->cells, bucket), i, ret_entry);
    return true;
}

uint64_t index_ceiling(const struct index *index, uint32_t collection, uint32_t partition)
{
    const struct table *table = table_named(index, collection, partition);
    return table != NULL ? table->ceiling : 0;
}

void index_prefetch_table(const struct index *index, uint32_t collection, uint32_t partition)
{
    const struct table *table = table_named(index, collection, partition);
    if (table == NULL)
        return;
    kho_prefetch_write(table);
    kho_prefetch_write(&table->digest.sum_high);
}

/* --- Groups of keys --------------------------------------------------------------------------- */

/* Where the keys of a group lead. Each step is a loop of its own that reads what the one before has
 * fetched: the shorter a loop, the more of its misses a processor has under way. */
struct reach {
    const struct table *tables[INDEX_GROUP];
    cell_ref refs[INDEX_GROUP];
    const uint8_t *buckets[INDEX_GROUP];
    uint64_t matches[INDEX_GROUP]; /* as bucket_matches() */
};

/* What a key without a table leads to, so that the steps needn't tell it from the others. */
static const struct table NO_TABLE;
static const uint8_t NO_BUCKET[BUCKET_PRINTS + BUCKET_ENTRIES_MAX];

static void reach_tables(const struct index *index, const struct index_key *keys, uint32_t count,
                         struct reach *reach)
{
    const struct collection *c = NULL;
    for (uint32_t i = 0; i < count; i++) {
        if (i == 0 || keys[i].collection != keys[i - 1].collection)
            c = collection_find(index, keys[i].collection);
        const struct table *table = c != NULL && keys[i].partition < index->partitions
                                        ? table_at(index, c, keys[i].partition)
                                        : NULL;
        reach->tables[i] = table != NULL ? table : &NO_TABLE;
        kho_prefetch(reach->tables[i]);
    }
}

static void reach_entries(const struct index *index, const struct index_key *keys, uint32_t count,
                          struct reach *ret_reach)
{
    const struct cells *cells = &index->cells;
    KHO_ASSERT(count <= INDEX_GROUP);
    reach_tables(index, keys, count, ret_reach);
    for (uint32_t i = 0; i < count; i++)
        tree_prefetch(cells, &ret_reach->tables[i]->tree, keys[i].tag);
    for (uint32_t i = 0; i < count; i++) {
        cell_ref ref = tree_bucket(cells, &ret_reach->tables[i]->tree, keys[i].tag);
        ret_reach->refs[i] = ref;
        ret_reach->buckets[i] = ref != 0 ? cell_at(cells, ref) : NO_BUCKET;
    }
    for (uint32_t i = 0; i < count; i++)
        bucket_prefetch_prints(ret_reach->buckets[i]);
    for (uint32_t i = 0; i < count; i++) {
        ret_reach->matches[i] = bucket_matches(ret_reach->buckets[i], keys[i].tag);
        bucket_prefetch_match(ret_reach->buckets[i], ret_reach->matches[i]);
    }
}

uint32_t index_get_group(const struct index *index, const struct index_key *keys, uint32_t count,
                         struct index_entry *ret_entries)
{
    struct reach reach;
    uint32_t found = 0;
    reach_entries(index, keys, count, &reach);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t at = bucket_find_among(reach.buckets[i], keys[i].tag, reach.matches[i]);
        if (at == bucket_count(reach.buckets[i]))
            continue;
        bucket_get(reach.buckets[i], at, &ret_entries[i]);
        found |= 1u << i;
    }
    return found;
}

void index_prefetch(const struct index *index, const struct index_key *keys, uint32_t count)
{
    struct reach reach;
    reach_entries(index, keys, count, &reach);
}

void index_prefetch_puts(const struct index *index, const struct index_key *keys, uint32_t count)
{
    struct reach reach;
    reach_entries(index, keys, count, &reach);
    for (uint32_t i = 0; i < count; i++) {
        kho_prefetch_write(&reach.tables[i]->digest.sum_high);
        if (reach.refs[i] != 0 &&
            bucket_find_among(reach.buckets[i], keys[i].tag, reach.matches[i]) ==
                bucket_count(reach.buckets[i]))
            bucket_prefetch_growth(&index->cells, reach.refs[i]);
    }
}

/* --- One entry -------------------------------------------------------------------------------- */

/* An empty bucket for a table that has none. */
static int table_begin(struct index *index, struct collection *c, struct table *table,
                       uint32_t partition)
{
    cell_ref owner = TREE_TABLE | (c->ordinal * index->partitions + partition);
    int rc = tree_create(&index->cells, &table->tree, owner);
    c->table_count += rc == 0;
    return rc;
}

/* A put is over. */
static void table_settle(struct index *index, struct collection *c, struct table *table)
{
    if (table->digest.count == 0 && table->tree.root != 0)
        table_clear(index, c, table);
    cells_settle(&index->cells);
}

/* Puts an entry that isn't there; `bucket`: what table_find() said. */
static int put_at(struct index *index, struct collection *c, struct table *table,
                  uint32_t partition, cell_ref bucket, const struct index_entry *entry)
{
    struct index_digest change = {0};
    uint8_t digested[DIGESTED_BYTES];
    digest_encode(entry, digested);
    int rc = bucket == 0 ? table_begin(index, c, table, partition) : 0;
    if (rc == 0)
        rc = tree_add(&index->cells, &table->tree, bucket != 0 ? bucket : table->tree.root, entry);
    if (rc == 0) {
        digest_hash(index, &change, entry, digested, true);
        table_change(index, table, &change);
    }
    table_settle(index, c, table);
    return rc;
}

static void replace_at(struct index *index, struct table *table, cell_ref bucket, uint32_t i,
                       const struct index_entry *old, const struct index_entry *entry)
{
    struct index_digest change = {0};
    if (!KHO_PLANTED(digest_not_updated))
        digest_entry(index, &change, old, false);
    bucket_set(cell_at(&index->cells, bucket), i, entry);
    digest_entry(index, &change, entry, true);
    table_change(index, table, &change);
}

int index_put_higher(struct index *index, uint32_t collection, uint32_t partition,
                     const struct index_entry *entry, bool *ret_there, struct index_entry *ret_old)
{
    struct collection *c;
    struct table *table = table_make(index, collection, partition, &c);
    if (table == NULL)
        return KHO_EFULL;
    cell_ref bucket;
    uint32_t i;
    table->ceiling = kho_max(table->ceiling, entry->version.counter);
    *ret_there = table_find(index, table, entry->tag, &bucket, &i);
    if (!*ret_there) {
        int rc = put_at(index, c, table, partition, bucket, entry);
        return rc != 0 ? rc : 1;
    }
    bucket_get(cell_at(&index->cells, bucket), i, ret_old);
    if (!index_replaces(entry, ret_old) && !KHO_PLANTED(lower_replaces))
        return 0;
    replace_at(index, table, bucket, i, ret_old, entry);
    return 1;
}

/* --- Many entries of one table ---------------------------------------------------------------- */

/* What index_put_all() is about. */
struct load {
    struct index *index;
    struct tree *tree;
    const struct index_entry *entries;
    uint32_t count;
    uint32_t at;           /* the next entry */
    uint32_t heads, whole; /* entries whose buckets' heads, or all of them, are being fetched */
    struct index_digest change;
    int64_t unknown;
};

/* True if an entry isn't likely to have the same bucket as the one before it: the root, at least,
 * tells them apart. */
static bool load_parts(const struct load *load, uint32_t i)
{
    const struct index_entry *entry = &load->entries[i];
    uint32_t bits = load->tree->bits;
    return i == 0 || (bits > 0 && (entry[0].tag.high ^ entry[-1].tag.high) >> (64 - bits) != 0);
}

static const uint8_t *load_ahead(const struct load *load, uint32_t i)
{
    const struct cells *cells = &load->index->cells;
    return cell_at(cells, tree_bucket(cells, load->tree, load->entries[i].tag));
}

/* The cache misses of buckets to come overlap with the work on this one: first their heads, then
 * what these say is all that will be read or moved. */
static void load_prefetch(struct load *load)
{
    enum { HEADS_AHEAD = 40, WHOLE_AHEAD = 16 };
    uint32_t heads = (uint32_t)kho_min(load->at + HEADS_AHEAD, load->count);
    uint32_t whole = (uint32_t)kho_min(load->at + WHOLE_AHEAD, load->count);
    for (; load->heads < heads; load->heads++)
        if (load_parts(load, load->heads))
            bucket_prefetch_prints(load_ahead(load, load->heads));
    for (; load->whole < whole; load->whole++)
        if (load_parts(load, load->whole))
            bucket_prefetch_whole(load_ahead(load, load->whole));
}

/* Puts an entry in the place of the one that is there, if its version says so. */
static void load_replace(struct load *load, uint8_t *bucket, uint32_t i,
                         const struct index_entry *entry)
{
    struct index_entry old;
    bucket_get(bucket, i, &old);
    if (!index_replaces(entry, &old))
        return;
    digest_entry(load->index, &load->change, &old, false);
    bucket_set(bucket, i, entry);
    digest_entry(load->index, &load->change, entry, true);
    load->unknown += (entry->place == PLACE_UNKNOWN) - (old.place == PLACE_UNKNOWN);
}

/* Where the entries end that belong to the same bucket as the next one. */
static uint32_t load_end(const struct load *load, const uint8_t *bucket)
{
    struct key_tag behind;
    uint32_t end = load->at + 1;
    if (!tree_behind(bucket, load->entries[load->at].tag, &behind))
        return load->count;
    while (end < load->count && key_tag_compare(load->entries[end].tag, behind) < 0)
        end++;
    return end;
}

/* Puts the next entries that belong to one bucket; or splits it, if it hasn't room for the new ones
 * among them, so that they belong to two. */
static int load_bucket(struct load *load)
{
    struct cells *cells = &load->index->cells;
    cell_ref ref = tree_bucket(cells, load->tree, load->entries[load->at].tag);
    uint8_t *bucket = cell_at(cells, ref);
    const struct index_entry *fresh[BUCKET_ENTRIES_MAX];
    uint8_t digested[BUCKET_ENTRIES_MAX][DIGESTED_BYTES];
    uint32_t count = bucket_count(bucket), end = load_end(load, bucket), fresh_count = 0;
    uint32_t more[2] = {0}; /* new ones by their next bit */
    for (uint32_t at = load->at; at < end; at++) {
        const struct index_entry *entry = &load->entries[at];
        uint32_t i = bucket_find(bucket, entry->tag);
        if (i < count) {
            load_replace(load, bucket, i, entry);
            continue;
        }
        more[tag_bits(entry->tag, bucket[BUCKET_DEPTH]) >> 7]++;
        if (fresh_count < BUCKET_ENTRIES_MAX) {
            digest_encode(entry, digested[fresh_count]);
            fresh[fresh_count++] = entry;
        }
    }
    if (count + more[0] + more[1] > BUCKET_ENTRIES_MAX)
        return tree_split(cells, load->tree, ref, more);
    int rc = bucket_reserve(cells, &ref, count + fresh_count);
    if (rc != 0)
        return rc;
    bucket = cell_at(cells, ref);
    for (uint32_t i = 0; i < fresh_count; i++) {
        bucket_append(bucket, fresh[i]);
        digest_hash(load->index, &load->change, fresh[i], digested[i], true);
        load->unknown += fresh[i]->place == PLACE_UNKNOWN;
    }
    load->at = end;
    return 0;
}

int index_put_all(struct index *index, uint32_t collection, uint32_t partition,
                  const struct index_entry *entries, uint32_t count, int64_t *ret_unknown)
{
    *ret_unknown = 0;
    struct collection *c;
    struct table *table = table_make(index, collection, partition, &c);
    if (table == NULL)
        return KHO_EFULL;
    struct load load = {.index = index, .tree = &table->tree, .entries = entries, .count = count};
    for (uint32_t i = 0; i < count; i++)
        table->ceiling = kho_max(table->ceiling, entries[i].version.counter);
    int rc = table->tree.root == 0 ? table_begin(index, c, table, partition) : 0;
    while (rc == 0 && load.at < count) {
        load_prefetch(&load);
        rc = load_bucket(&load);
    }
    table_change(index, table, &load.change);
    table_settle(index, c, table);
    *ret_unknown = load.unknown;
    return rc;
}

/* --- Reservations and changes ----------------------------------------------------------------- */

int index_reserve(struct index *index, uint32_t count)
{
    struct shard_world *world = index->world;
    uint64_t bytes = (uint64_t)count * RESERVE_BYTES;
    uint64_t charged = (uint64_t)index->reserved * RESERVE_BYTES + bytes;
    if (world->memory_bytes > world->memory_max || bytes > world->memory_max - world->memory_bytes)
        return KHO_EFULL;
    if (index->cells.bytes + charged > CELLS_BYTES_MAX)
        return KHO_EFULL;
    world->memory_bytes += bytes;
    index->reserved += count;
    index->cells.beyond = index->reserved > 0;
    return 0;
}

void index_unreserve(struct index *index, uint32_t count)
{
    KHO_ASSERT(count <= index->reserved);
    index->reserved -= count;
    index->cells.beyond = index->reserved > 0;
    index->world->memory_bytes -= (uint64_t)count * RESERVE_BYTES;
}

bool index_remove(struct index *index, uint32_t collection, uint32_t partition, struct key_tag tag)
{
    struct table *table = table_get(index, collection, partition);
    struct index_entry old;
    cell_ref bucket;
    uint32_t i;
    if (!table_find(index, table, tag, &bucket, &i))
        return false;
    struct index_digest change = {0};
    bucket_get(cell_at(&index->cells, bucket), i, &old);
    digest_entry(index, &change, &old, false);
    table_change(index, table, &change);
    bucket_remove(&index->cells, bucket, i);
    table_settle(index, collection_find(index, collection), table);
    return true;
}

bool index_repoint(struct index *index, uint32_t collection, uint32_t partition, struct key_tag tag,
                   uint64_t place)
{
    cell_ref bucket;
    uint32_t i;
    if (!table_find(index, table_get(index, collection, partition), tag, &bucket, &i))
        return false;
    bucket_repoint(cell_at(&index->cells, bucket), i, place);
    return true;
}

void index_drop_partition(struct index *index, uint32_t partition)
{
    KHO_ASSERT(partition < index->partitions);
    for (uint32_t i = 0; i < index->collection_count; i++) {
        struct table *table = table_used(index, &index->collections[i], partition);
        if (table == NULL)
            continue;
        digest_change(&index->totals, &table->digest, false);
        table_clear(index, &index->collections[i], table);
    }
    cells_settle(&index->cells);
}

void index_drop_collection(struct index *index, uint32_t collection)
{
    struct collection *c = collection_find(index, collection);
    if (c == NULL)
        return;
    for (uint32_t p = 0; p < index->partitions; p++) {
        struct table *table = table_used(index, c, p);
        if (table == NULL)
            continue;
        digest_change(&index->totals, &table->digest, false);
        table_clear(index, c, table);
    }
    cells_settle(&index->cells);
    collection_release(index, c);
    index->collection_count--;
    memmove(c, c + 1, (size_t)(index->collections + index->collection_count - c) * sizeof *c);
}

bool index_next(const struct index *index, uint32_t collection, uint32_t partition,
                struct key_tag from, struct index_entry *ret_entry)
{
    const struct table *table = table_get(index, collection, partition);
    return table != NULL && tree_next(&index->cells, &table->tree, from, ret_entry);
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
        if (partition == KHO_ALL ? c->table_count == 0 : table_used(index, c, partition) == NULL)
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
    struct key_tag from = {0};
    uint8_t *bucket;
    do {
        struct index_entry entry;
        bucket = cell_at(&index->cells, tree_bucket(&index->cells, &table->tree, from));
        bucket_prefetch_whole(bucket);
        for (uint32_t i = 0; i < bucket_count(bucket); i++) {
            bucket_get(bucket, i, &entry);
            if (each(arg, collection, partition, &entry))
                bucket_repoint(bucket, i, entry.place);
        }
    } while (tree_behind(bucket, from, &from));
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
            if ((table = table_used(index, c, p)) != NULL)
                table_scan(index, c->id, p, table, each, arg);
    }
}

static_assert((int)INDEX_TOMBSTONES == (int)BUCKET_ENTRIES_MAX, "all of a bucket");

bool index_tombstones(const struct index *index, uint32_t collection, uint32_t partition,
                      uint64_t counter, struct key_tag *from, struct index_entry *ret_entries,
                      uint32_t *ret_count)
{
    const struct table *table = table_get(index, collection, partition);
    *ret_count = 0;
    if (table == NULL || table->digest.tombstones == 0)
        return false;
    const uint8_t *bucket = cell_at(&index->cells, tree_bucket(&index->cells, &table->tree, *from));
    for (uint32_t i = 0; i < bucket_count(bucket); i++) {
        struct index_entry *entry = &ret_entries[*ret_count];
        bucket_get(bucket, i, entry);
        *ret_count += entry->tombstone && entry->version.counter <= counter;
    }
    return tree_behind(bucket, *from, from);
}

void index_totals(const struct index *index, struct index_digest *ret_totals)
{
    *ret_totals = index->totals;
}

uint64_t index_memory(const struct index *index)
{
    return sizeof *index + index->cells.bytes;
}
