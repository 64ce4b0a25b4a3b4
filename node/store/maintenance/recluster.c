/* recluster.c: one linked list per partition, in a single buffer (see recluster.h). */
#include "node/store/maintenance/recluster.h"

enum {
    /* The maximum size of `raw`: about one block (45 records of 300 bytes) for each of 4,096
     * partitions. */
    RAW_MAX = 64 << 20,
    RAW_MIN = 256 << 10,
    RECORD_MEAN = 192 /* assumed record size; with smaller ones, `items` fills before `raw` */
};

static size_t set_capacity(struct recluster *recluster, uint32_t raw_max)
{
    recluster->raw_max = raw_max;
    recluster->items_max = raw_max / RECORD_MEAN;
    return recluster->items_max * sizeof(struct recluster_item) +
           recluster->partitions * sizeof(uint32_t) + raw_max;
}

static uint32_t raw_capacity_limit(const struct shard_env *env)
{
    uint32_t raw = RAW_MAX;
    while (raw > RAW_MIN && raw > env->memory_max / 16)
        raw /= 2;
    return raw;
}

size_t recluster_memory(const struct shard_env *env, uint32_t partitions)
{
    struct recluster recluster = {.partitions = partitions};
    return set_capacity(&recluster, raw_capacity_limit(env));
}

void recluster_init(struct recluster *recluster, struct shard_env *env, uint32_t partitions)
{
    *recluster = (struct recluster){.env = env, .partitions = partitions};
    for (uint32_t raw = raw_capacity_limit(env); raw >= RAW_MIN && recluster->memory == NULL;
         raw /= 2) {
        recluster->bytes = set_capacity(recluster, raw);
        /* Leave an eighth of the memory free for allocations that cannot wait. */
        if (env->memory_bytes + recluster->bytes <= env->memory_max / 8 * 7)
            recluster->memory = env_allocate(env, recluster->bytes, 64);
    }
    if (recluster->memory == NULL) {
        recluster->bytes = 0;
        return;
    }

    recluster->items = (struct recluster_item *)(void *)recluster->memory;
    recluster->heads = (uint32_t *)(void *)(recluster->items + recluster->items_max);
    recluster->raw = (uint8_t *)(recluster->heads + partitions);
    memset(recluster->heads, 0, partitions * sizeof *recluster->heads);
}

void recluster_fini(struct recluster *recluster)
{
    if (recluster->memory != NULL)
        env_release(recluster->env, recluster->memory, recluster->bytes);
    *recluster = (struct recluster){0};
}

bool recluster_add(struct recluster *recluster, uint32_t collection, const uint8_t *bytes,
                   uint32_t size, const struct record_copy *copy)
{
    if (recluster->count == recluster->items_max || size > recluster->raw_max - recluster->used)
        return false;

    KHO_ASSERT(copy->partition < recluster->partitions);
    uint32_t *head = &recluster->heads[copy->partition];
    recluster->items[recluster->count] = (struct recluster_item){.next = *head,
                                                                 .collection = collection,
                                                                 .offset = recluster->used,
                                                                 .size = size,
                                                                 .copy = *copy};
    memcpy(recluster->raw + recluster->used, bytes, size);
    recluster->used += size;

    /* A link is an item's index plus one, so that 0 ends a list. */
    *head = ++recluster->count;

    /* recluster_peek() resumes at this partition, and must not miss the new item. */
    if (copy->partition < recluster->partition)
        recluster->partition = copy->partition;
    return true;
}

/* Prefetches an item's record. Also prefetches the next item, which the next call will read. */
static void item_prefetch(const struct recluster *recluster, const struct recluster_item *item)
{
    /* Beyond BYTES_MAX, the hardware prefetcher takes over. */
    enum { LINE = 64, BYTES_MAX = 8 * LINE };
    if (item->next != 0) {
        const uint8_t *following = (const uint8_t *)&recluster->items[item->next - 1];
        kho_prefetch(following);
        kho_prefetch(following + sizeof *item - 1);
    }
    for (uint32_t at = 0; at < item->size && at < BYTES_MAX; at += LINE)
        kho_prefetch(recluster->raw + item->offset + at);
}

const struct recluster_item *recluster_peek(struct recluster *recluster, const uint8_t **ret_bytes)
{
    if (recluster->count == 0)
        return NULL;

    while (recluster->partition < recluster->partitions &&
           recluster->heads[recluster->partition] == 0)
        recluster->partition++;
    if (recluster->partition == recluster->partitions) {
        recluster->partition = recluster->count = recluster->used = 0;
        return NULL;
    }

    const struct recluster_item *item =
        &recluster->items[recluster->heads[recluster->partition] - 1];
    *ret_bytes = recluster->raw + item->offset;
    if (item->next != 0)
        item_prefetch(recluster, &recluster->items[item->next - 1]);
    return item;
}

void recluster_pop(struct recluster *recluster)
{
    uint32_t *head = &recluster->heads[recluster->partition];
    KHO_ASSERT(*head != 0);
    *head = recluster->items[*head - 1].next;
}
