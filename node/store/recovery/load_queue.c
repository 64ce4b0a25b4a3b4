/* load_queue.c: a stable radix sort of the queued entries, from the highest digit down (see
 * load_queue.h).
 *
 * An entry's sort key is its partition, its collection and the first bits of its fingerprint. A new
 * entry is appended to one of 64 lists, which the first digit selects. A flush takes these lists
 * one by one. If a list is short and belongs to one table, it is sorted (entry_sort.h) and inserted
 * into the index. Otherwise it is distributed over 64 new lists, by the first digit in which its
 * keys differ. Each pass reads and writes sequentially, and releases a chunk as soon as it has read
 * it.
 *
 * If the budget is used up before the log has been read, the lists are flushed in rotation, each
 * when it has had the longest time to grow.
 *
 * If there is no memory for a chunk, the lists of that level are flushed, and the entry is then
 * inserted by itself. This keeps the order of the entries of each key. After an error of the
 * index, the queue can only be discarded. */
#include "node/store/recovery/load_queue.h"

#include "node/store/index/slab.h"

#include <assert.h>

/* An index entry and its table, in 40 bytes instead of 56. */
struct load_entry {
    uint64_t fingerprint_high, counter, location;
    uint32_t writer, value_bytes, collection;
    uint16_t partition;
    uint8_t fingerprint_low;
    bool tombstone;
};

struct load_chunk {
    struct load_chunk *next;
    struct load_entry entries[];
};

enum {
    /* A chunk has the size of a slab, so that the heap reuses a released chunk for the index.
     * Otherwise the process would hold the memory of both. */
    CHUNK_BYTES = SLAB_LARGE_BYTES,
    CHUNK_ENTRIES = (CHUNK_BYTES - sizeof(struct load_chunk)) / sizeof(struct load_entry),
    SORTED_CHUNKS_MAX = ENTRY_SORT_ENTRIES / CHUNK_ENTRIES, /* a list with more chunks is split */
    FLUSH_CHUNKS = 16,            /* chunks that one load_queue_flush() aims to release */
    CHUNKS_PER_FOOTER_ENTRY = 16, /* scales the queue's size limit; see load_queue_init() */
    /* Prefetch distances in entries. The CPU's own prefetcher cannot follow so many lists, and
     * stops at the end of each page. */
    WRITE_AHEAD = 8,
    READ_AHEAD = 64,
    TABLE_BYTES = 128, /* the index's memory for a table with one entry */
    KEY_COLLECTION = 19,
    KEY_PARTITION = KEY_COLLECTION + 32
};
static_assert(KHO_PARTITIONS_MAX == UINT64_C(1) << (64 - KEY_PARTITION), "the key has 64 bits");
static_assert(SORTED_CHUNKS_MAX >= 1, "a chunk can be sorted at once");

static inline uint64_t key_of(const struct load_entry *e)
{
    return (uint64_t)e->partition << KEY_PARTITION | (uint64_t)e->collection << KEY_COLLECTION |
           e->fingerprint_high >> (64 - KEY_COLLECTION);
}

static inline struct index_entry entry_unpack(const struct load_entry *e)
{
    return (struct index_entry){.fingerprint = {e->fingerprint_high, e->fingerprint_low},
                                .version = {.counter = e->counter, .writer = e->writer},
                                .tombstone = e->tombstone,
                                .location = e->location,
                                .value_bytes = e->value_bytes};
}

/* Returns the number of bits up to the highest one that is set. */
static uint32_t bit_length(uint64_t value)
{
    return value == 0 ? 0 : 64 - (uint32_t)__builtin_clzll(value);
}

/* Returns the shift of the digit that begins with the highest bit of `differing`. */
static uint32_t shift_for(uint64_t differing)
{
    return (uint32_t)kho_max(bit_length(differing), LOAD_DIGIT_BITS) - LOAD_DIGIT_BITS;
}

/* --- Lists ------------------------------------------------------------------------------------ */

/* Appends an empty chunk. Returns false if there is no memory. */
static bool list_grow(struct load_queue *queue, struct load_list *list)
{
    struct load_chunk *chunk = env_allocate(queue->shared->env, CHUNK_BYTES, 0);
    if (chunk == NULL)
        return false;
    queue->bytes += CHUNK_BYTES;
    chunk->next = NULL;
    *(list->chunks++ == 0 ? &list->first : &list->last->next) = chunk;
    list->last = chunk;
    list->free = queue->chunk_entries;
    return true;
}

/* Returns the number of entries in the first chunk. */
static uint32_t list_first_count(const struct load_queue *queue, const struct load_list *list)
{
    return queue->chunk_entries - (list->chunks == 1 ? list->free : 0);
}

static void list_release_first(struct load_queue *queue, struct load_list *list)
{
    struct load_chunk *chunk = list->first;
    KHO_ASSERT(list->chunks > 0 && queue->bytes >= CHUNK_BYTES);
    list->first = chunk->next;
    if (--list->chunks == 0)
        *list = (struct load_list){0};
    queue->bytes -= CHUNK_BYTES;
    env_release(queue->shared->env, chunk, CHUNK_BYTES);
}

static void level_discard(struct load_queue *queue, struct load_level *level)
{
    for (uint32_t i = 0; i < LOAD_LISTS; i++)
        while (level->lists[i].chunks > 0)
            list_release_first(queue, &level->lists[i]);
}

/* --- Sorting ---------------------------------------------------------------------------------- */

static int level_flush(struct load_queue *queue, struct load_level *level);

/* Flushes the level, then inserts `e` directly into the index. Used if no chunk is available. */
static int level_bypass(struct load_queue *queue, struct load_level *level,
                        const struct load_entry *e)
{
    struct index_entry entry = entry_unpack(e), old;
    bool existed;
    int result = level_flush(queue, level);
    if (result == 0)
        result = index_put_if_newer(queue->shared->index, e->collection, e->partition, &entry,
                                    &existed, &old);
    return result < 0 ? result : 0;
}

static inline int level_add(struct load_queue *queue, struct load_level *level,
                            const struct load_entry *entry)
{
    uint64_t key = key_of(entry);
    struct load_list *list = &level->lists[(key >> level->shift) % LOAD_LISTS];
    if (list->free == 0) {
        if (!list_grow(queue, list))
            return level_bypass(queue, level, entry);
        if (list->chunks == 1)
            list->first_key = key;
    }
    list->differing |= key ^ list->first_key;
    struct load_entry *to = &list->last->entries[queue->chunk_entries - list->free--];
    *to = *entry;
    kho_prefetch_write(to + kho_min(list->free, WRITE_AHEAD));
    return 0;
}

/* Splits a list into LOAD_LISTS lists by the next radix digit, and flushes those. */
static int list_distribute(struct load_queue *queue, struct load_list *list)
{
    struct load_level level = {.shift = shift_for(list->differing)};
    int error = 0;
    for (; error == 0 && list->chunks > 0; list_release_first(queue, list)) {
        const struct load_entry *entries = list->first->entries;
        for (uint32_t i = 0, count = list_first_count(queue, list); error == 0 && i < count; i++) {
            kho_prefetch(&entries[kho_min(i + READ_AHEAD, count - 1)]);
            error = level_add(queue, &level, &entries[i]);
        }
    }
    if (error == 0)
        error = level_flush(queue, &level);
    level_discard(queue, &level);
    return error;
}

/* Sorts the first chunks of a list that belongs to one table, and inserts their entries. */
static int list_insert_first(struct load_queue *queue, struct load_list *list)
{
    uint32_t collection = list->first->entries[0].collection;
    uint32_t partition = list->first->entries[0].partition;
    uint32_t prefix_bits = KEY_COLLECTION - bit_length(list->differing), count;
    for (uint32_t n = 0; n < SORTED_CHUNKS_MAX && list->chunks > 0; n++) {
        const struct load_entry *entries = list->first->entries;
        count = list_first_count(queue, list);
        for (uint32_t i = 0; i < count; i++)
            *entry_sort_next(&queue->sort) = entry_unpack(&entries[i]);
        list_release_first(queue, list);
    }
    const struct index_entry *sorted = entry_sort_run(&queue->sort, prefix_bits, &count);
    return index_put_all(queue->shared->index, collection, partition, sorted, count);
}

static int list_flush(struct load_queue *queue, struct load_list *list)
{
    int error = 0;
    while (error == 0 && list->chunks > 0) {
        bool one_table = list->differing >> KEY_COLLECTION == 0;
        bool divisible = list->chunks > SORTED_CHUNKS_MAX && list->differing != 0;
        error =
            one_table && !divisible ? list_insert_first(queue, list) : list_distribute(queue, list);
    }
    return error;
}

static int level_flush(struct load_queue *queue, struct load_level *level)
{
    int error = 0;
    for (uint32_t i = 0; error == 0 && i < LOAD_LISTS; i++)
        error = list_flush(queue, &level->lists[i]);
    return error;
}

static int flush_next_list(struct load_queue *queue)
{
    return list_flush(queue, &queue->top.lists[queue->next_list++ % LOAD_LISTS]);
}

/* --- Interface -------------------------------------------------------------------------------- */

int load_queue_init(struct load_queue *queue, struct store_state *shared)
{
    /* The queue's size limit scales with options.footer_entries. By default it is 16 GB, more than
     * any index needs. Tests lower the option, so that a few records fill the queue. */
    uint64_t scale = shared->options.footer_entries;
    *queue = (struct load_queue){.shared = shared,
                                 .chunk_entries = (uint32_t)kho_min(CHUNK_ENTRIES, scale),
                                 .bytes_max = scale * CHUNKS_PER_FOOTER_ENTRY * CHUNK_BYTES};
    return entry_sort_init(&queue->sort, shared->env);
}

void load_queue_fini(struct load_queue *queue)
{
    if (queue->shared == NULL)
        return;
    level_discard(queue, &queue->top);
    entry_sort_fini(&queue->sort);
    queue->shared = NULL;
}

/* Sets the limits so that a flush has enough memory if the final index fits into the budget. A
 * flush frees more memory per entry than the index takes. It needs extra memory only for new tables
 * and for splitting lists. `memory_allowed` is the budget minus the tables. The split lists and
 * `bytes_allowed` use the extra memory that recovery gets (store_start()). */
void load_queue_start(struct load_queue *queue)
{
    const struct map *map = &queue->shared->map;
    uint64_t budget = queue->shared->options.memory_max;
    uint64_t tables = (uint64_t)map->collection_count * map->partitions * TABLE_BYTES;
    queue->bytes_allowed = budget / 16 + (uint64_t)LOAD_LISTS * CHUNK_BYTES;
    queue->memory_allowed = budget - kho_min(tables, budget);
    queue->top.shift = shift_for((uint64_t)(map->partitions - 1) << KEY_PARTITION);
}

static inline bool queue_full(const struct load_queue *queue)
{
    bool budget_used = queue->shared->env->memory_bytes > queue->memory_allowed;
    return queue->bytes > (budget_used ? queue->bytes_allowed : queue->bytes_max);
}

int load_queue_add(struct load_queue *queue, uint32_t collection, uint32_t partition,
                   const struct index_entry *entry)
{
    const struct load_entry packed = {.fingerprint_high = entry->fingerprint.high,
                                      .counter = entry->version.counter,
                                      .location = entry->location,
                                      .writer = entry->version.writer,
                                      .value_bytes = entry->value_bytes,
                                      .collection = collection,
                                      .partition = (uint16_t)partition,
                                      .fingerprint_low = entry->fingerprint.low,
                                      .tombstone = entry->tombstone};
    int error = 0;
    while (error == 0 && queue_full(queue))
        error = flush_next_list(queue);
    return error != 0 ? error : level_add(queue, &queue->top, &packed);
}

int load_queue_flush(struct load_queue *queue)
{
    uint64_t until = queue->bytes - kho_min(queue->bytes, (uint64_t)FLUSH_CHUNKS * CHUNK_BYTES);
    int error = 0;
    while (error == 0 && queue->bytes > until)
        error = flush_next_list(queue);
    return error != 0 ? error : queue->bytes > 0;
}
