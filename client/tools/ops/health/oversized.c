/* oversized.c: see oversized.h. */
#include "client/tools/ops/health/oversized.h"

#include "client/tools/ops/base/text.h"

/* A partition is oversized if it has this many times its collection's average, and at least this
 * part of what its node holds. Evenly spread keys come nowhere near the first bound. */
enum { AVERAGE_FACTOR = 4, NODE_PARTS = 4 };

static const struct snapshot_partition *largest_of(const struct snapshot_collection *collection,
                                                   bool of_memory)
{
    return of_memory ? &collection->most_records : &collection->most_bytes;
}

static bool has_replica_on(const struct snapshot *snapshot,
                           const struct snapshot_partition *partition,
                           const struct snapshot_node *node)
{
    for (unsigned i = 0; i < partition->replicas; i++)
        if (partition->nodes[i] == (size_t)(node - snapshot->nodes.items))
            return true;
    return false;
}

/* Returns the number of records or bytes from which a partition explains the node's shortage. */
static uint64_t significant_amount(const struct snapshot *snapshot,
                                   const struct snapshot_node *node, bool of_memory)
{
    /* Each shard has its own share of the memory. */
    if (of_memory)
        return node->stats[STAT_records] / kho_max(snapshot->fewest_shards, 1) / NODE_PARTS;

    /* If other files have filled the disk, even the node's largest partition does not matter. */
    uint64_t room_bytes = stat_disk_room(node->stats) + node->stats[STAT_disk_reserve];
    return kho_max(node->stats[STAT_value_bytes] / NODE_PARTS, room_bytes);
}

/* Returns a collection with an oversized partition on the node, or NULL. */
static const struct snapshot_collection *
find_cause(const struct snapshot *snapshot, const struct snapshot_node *node, bool of_memory)
{
    LIST_EACH (collection, snapshot->collections) {
        const struct snapshot_partition *largest = largest_of(collection, of_memory);
        if (has_replica_on(snapshot, largest, node) &&
            largest->amount > significant_amount(snapshot, node, of_memory) &&
            largest->amount / AVERAGE_FACTOR > largest->total / snapshot->partitions)
            return collection;
    }
    return NULL;
}

bool oversized_is_cause(const struct snapshot *snapshot, const struct snapshot_node *node,
                        bool of_memory)
{
    return find_cause(snapshot, node, of_memory) != NULL;
}

/* Returns the first finding with the remedy for an oversized partition, or NULL. */
static const struct finding *first_advised(const struct finding *findings, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (findings[i].advice.code == finding_remedies[REMEDY_split_partition].code)
            return &findings[i];
    return NULL;
}

void oversized_warn(struct snapshot *snapshot)
{
    const struct finding *shortage =
        first_advised(snapshot->problems.items, snapshot->problems.count);
    if (shortage == NULL)
        shortage = first_advised(snapshot->warnings.items, snapshot->warnings.count);
    if (shortage == NULL)
        return;

    bool of_memory = shortage->kind->remedies[0] == REMEDY_memory_full;
    const struct snapshot_collection *cause = find_cause(snapshot, shortage->node, of_memory);
    const struct snapshot_partition *largest = largest_of(cause, of_memory);
    uint64_t percent = stat_percent(largest->amount, largest->total);

    struct small_text text;
    finding_add(snapshot, FINDING_partition_oversized, shortage->node,
                FACTS({"collection", cause->name}, {"percent", human_count(percent, &text)}));
}
