/* trash.c: see trash.h. */
#include "client/tools/ops/cluster/trash.h"

#include <stdlib.h>
#include <string.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/topology.h"

static int newest_first(const void *left, const void *right)
{
    const struct kho_map_collection *a = left, *b = right;
    if (a->trashed_s != b->trashed_s)
        return a->trashed_s < b->trashed_s ? 1 : -1;
    return (a->id < b->id) - (a->id > b->id);
}

struct trash trash_list(const struct connection *connection, const char *name)
{
    struct trash trash = {.count = 0};
    struct kho_map map;
    if (!topology_map(connection->client, &map))
        return trash;
    for (uint32_t i = 0; i < map.collection_count; i++) {
        struct kho_map_collection one;
        kho_map_collection(&map, i, &one);
        if (one.state == KHO_COLLECTION_TRASHED &&
            (name == NULL || strcmp(one.name, name) == 0 || strcmp(one.former_name, name) == 0))
            *ARRAY_PUSH(trash.entries, trash.count) = one;
    }
    if (trash.count > 0)
        qsort(trash.entries, trash.count, sizeof *trash.entries, newest_first);
    return trash;
}

bool trash_find(const struct connection *connection, const char *name,
                struct kho_map_collection *ret_entry)
{
    struct trash trash = trash_list(connection, name);
    if (trash.count > 0)
        *ret_entry = trash.entries[0];
    free(trash.entries);
    return trash.count > 0;
}

bool trash_find_overdue(const struct connection *connection, const char *name,
                        struct kho_map_collection *ret_entry)
{
    struct trash trash = trash_list(connection, name);
    uint64_t time_ms;
    while (trash.count > 0 && trash.entries[trash.count - 1].pinned)
        trash.count--;
    bool overdue = trash.count > 0 && kho_cluster_time(connection->client, &time_ms) == 0 &&
                   trash.entries[trash.count - 1].trashed_s + TRASH_KEEP_S < time_ms / 1000;
    if (overdue)
        *ret_entry = trash.entries[trash.count - 1];
    free(trash.entries);
    return overdue;
}
