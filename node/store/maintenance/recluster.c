/* regroup.c: a list a partition over one buffer (regroup.h). */
#include "node/store/maintenance/recluster.h"

enum {
    RAW_MAX = 64 << 20, /* some 45 records of 300 bytes in each of 4,096 partitions: a block */
    RAW_MIN = 256 << 10,
    RECORD_MEAN = 192 /* more small ones than that fill the items first */
};

static size_t layout(struct regroup *regroup, uint32_t raw_max)
{
    regroup->raw_max = raw_max;
    regroup->items_max = raw_max / RECORD_MEAN;
    return regroup->items_max * sizeof(struct regroup_item) +
           regroup->partitions * sizeof(uint32_t) + raw_max;
}

static uint32_t raw_most(const struct shard_world *world)
{
    uint32_t raw = RAW_MAX;
    while (raw > RAW_MIN && raw > world->memory_max / 16)
        raw /= 2;
    return raw;
}

size_t regroup_memory(const struct shard_world *world, uint32_t partitions)
{
    struct regroup regroup = {.partitions = partitions};
    return layout(&regroup, raw_most(world));
}

void regroup_init(struct regroup *regroup, struct shard_world *world, uint32_t partitions)
{
    *regroup = (struct regroup){.world = world, .partitions = partitions};
    for (uint32_t raw = raw_most(world); raw >= RAW_MIN && regroup->memory == NULL; raw /= 2) {
        regroup->bytes = layout(regroup, raw);
        /* An eighth stays free for what can't wait. */
        if (world->memory_bytes + regroup->bytes <= world->memory_max / 8 * 7)
            regroup->memory = world_allocate(world, regroup->bytes, 64);
    }
    if (regroup->memory == NULL)
        return;
    regroup->items = (struct regroup_item *)(void *)regroup->memory;
    regroup->heads = (uint32_t *)(void *)(regroup->items + regroup->items_max);
    regroup->raw = (uint8_t *)(regroup->heads + partitions);
    memset(regroup->heads, 0, partitions * sizeof *regroup->heads);
}

void regroup_fini(struct regroup *regroup)
{
    if (regroup->memory != NULL)
        world_release(regroup->world, regroup->memory, regroup->bytes);
    *regroup = (struct regroup){0};
}

bool regroup_add(struct regroup *regroup, uint32_t collection, const uint8_t *bytes, uint32_t size,
                 const struct log_copy *copy)
{
    if (regroup->count == regroup->items_max || size > regroup->raw_max - regroup->used)
        return false;
    KHO_ASSERT(copy->partition < regroup->partitions);
    uint32_t *head = &regroup->heads[copy->partition];
    regroup->items[regroup->count] = (struct regroup_item){.next = *head,
                                                           .collection = collection,
                                                           .offset = regroup->used,
                                                           .size = size,
                                                           .copy = *copy};
    memcpy(regroup->raw + regroup->used, bytes, size);
    regroup->used += size;
    *head = ++regroup->count;
    if (copy->partition < regroup->partition)
        regroup->partition = copy->partition;
    return true;
}

/* Fetches the bytes of an item, and the item behind it: that one says where its own lie. */
static void item_prefetch(const struct regroup *regroup, const struct regroup_item *item)
{
    enum { LINE = 64, BYTES_MAX = 8 * LINE }; /* of a longer one the processor guesses the rest */
    if (item->next != 0) {
        const uint8_t *behind = (const uint8_t *)&regroup->items[item->next - 1];
        kho_prefetch(behind);
        kho_prefetch(behind + sizeof *item - 1);
    }
    for (uint32_t at = 0; at < item->size && at < BYTES_MAX; at += LINE)
        kho_prefetch(regroup->raw + item->offset + at);
}

const struct regroup_item *regroup_first(struct regroup *regroup, const uint8_t **ret_bytes)
{
    if (regroup->count == 0)
        return NULL;
    while (regroup->partition < regroup->partitions && regroup->heads[regroup->partition] == 0)
        regroup->partition++;
    if (regroup->partition == regroup->partitions) {
        regroup->partition = regroup->count = regroup->used = 0;
        return NULL;
    }
    const struct regroup_item *item = &regroup->items[regroup->heads[regroup->partition] - 1];
    *ret_bytes = regroup->raw + item->offset;
    if (item->next != 0)
        item_prefetch(regroup, &regroup->items[item->next - 1]);
    return item;
}

void regroup_pass(struct regroup *regroup)
{
    uint32_t *head = &regroup->heads[regroup->partition];
    KHO_ASSERT(*head != 0);
    *head = regroup->items[*head - 1].next;
}
