/* stranded.c: see stranded.h. */
#include "client/tools/ops/cluster/stranded.h"

#include <string.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"

enum { NO_NODE = -1 };

/* Returns the index of a node without which some partition has no quorum among its first `replicas`
 * old replicas, or NO_NODE. */
static int find_needed_node(const struct kho_map *map, const bool *is_down, unsigned replicas)
{
    for (uint32_t p = 0; p < map->partitions; p++) {
        struct kho_map_partition partition;
        kho_map_partition(map, p, &partition);
        const bool moves = partition.previous_count > 0;
        const uint32_t *nodes = moves ? partition.previous : partition.nodes;
        const unsigned width = moves ? partition.previous_count : partition.count;

        unsigned count = 0, down = 0;
        int needed = NO_NODE;
        for (; count < width && count < replicas; count++) {
            down += is_down[nodes[count]];
            needed = is_down[nodes[count]] ? (int)nodes[count] : needed;
        }
        if (2 * down >= count)
            return needed;
    }
    return NO_NODE;
}

struct stranded stranded_find(const struct kho_map *map, const bool *is_down)
{
    struct stranded found = {};
    if (find_needed_node(map, is_down, map->replicas) != NO_NODE)
        return found;

    int needed[KHO_REPLICAS_MAX];
    for (unsigned replicas = 0; replicas < map->replicas; replicas++)
        needed[replicas] = find_needed_node(map, is_down, replicas);

    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(map, i, &one);
        if (one.replicas >= map->replicas || needed[one.replicas] == NO_NODE)
            continue;

        /* What helps a collection in use also helps those in the trash. */
        if (found.count++ > 0 && !stranded_is_trash(&found))
            continue;
        struct kho_map_node node;
        kho_map_node(map, (uint32_t)needed[one.replicas], &node);
        memcpy(found.node, node.name, sizeof found.node);
        found.first = one;
    }
    return found;
}

bool stranded_is_trash(const struct stranded *stranded)
{
    return stranded->first.state == KHO_COLLECTION_TRASHED;
}

char *stranded_describe(const struct stranded *stranded)
{
    const struct kho_map_collection *first = &stranded->first;
    const bool in_trash = stranded_is_trash(stranded);
    char *others =
        stranded->count > 1 ? ops_format(", like %zu more", stranded->count - 1) : nullptr;

    /* The status page shows this text, and a hold's name has the id of its case. */
    const bool is_hold = first->kind == KHO_COLLECTION_HOLD;
    const char *name = in_trash ? first->former_name : first->name;
    char *text = ops_format("the collection %s%s has only %u replica%s, and needs node %s%s",
                            is_hold ? "of a legal hold" : name, in_trash ? " in the trash" : "",
                            first->replicas, plural(first->replicas), stranded->node,
                            others != nullptr ? others : "");
    free(others);
    return text;
}
