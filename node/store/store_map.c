/* store_map.c: the map in force and the end of episodes (store.h): changes that count once they are
 * durable, and are answered then.
 *
 * A failure leaves things as they were, but for an episode whose end couldn't be written: it is
 * closed in this run and open again after a restart, which is the safe side. */
#include "node/store/log/log_inflight.h"
#include "node/store/state/usage.h"
#include "node/store/store_internal.h"

#include <errno.h>

/* --- Episodes --------------------------------------------------------------------------------- */

int store_episode_close(struct store *store, uint64_t id, uint32_t partition, void *owner,
                        uint64_t context)
{
    struct depot *depot = &store->depot;
    const struct episode *episode = manifest_episode_find(&depot->manifest, id);
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;
    if (episode == NULL || partition >= depot->manifest.partitions ||
        !manifest_episode_has(episode, partition))
        return -ENOENT;
    if (depot->epoch <= episode->epoch)
        return KHO_EEPISODE;
    if (depot->folder_failed)
        return KHO_EREADONLY;
    struct waiter *waiter = world_allocate(depot->world, sizeof *waiter, 0);
    if (waiter == NULL)
        return -ENOMEM;
    *waiter =
        (struct waiter){.done = {.kind = STORE_DONE_EPISODE, .owner = owner, .context = context},
                        .generation = depot->manifest.generation + 1};
    queue_push(&store->waiters, &waiter->link);
    manifest_episode_clear(&depot->manifest, id, partition);
    depot->manifest_dirty = true;
    return 0;
}

/* --- The map ---------------------------------------------------------------------------------- */

const struct map *store_map(const struct store *store)
{
    return store->depot.map.bytes != NULL ? &store->depot.map : NULL;
}

int store_map_self(const struct store *store)
{
    return store->depot.map.bytes != NULL ? store->depot.self : -1;
}

int store_map_set(struct store *store, const uint8_t *bytes, size_t length, void *owner,
                  uint64_t context, struct kho_now now, bool *ret_done)
{
    *ret_done = false;
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;
    struct waiter *waiter = world_allocate(store->depot.world, sizeof *waiter, 0);
    if (waiter == NULL)
        return -ENOMEM;
    int error = mapset_start(&store->mapset, bytes, length, now, ret_done);
    if (error != 0 || *ret_done) {
        world_release(store->depot.world, waiter, sizeof *waiter);
        return error;
    }
    /* It waits behind all generations: store_map_ended() finds it by its kind. */
    *waiter = (struct waiter){.done = {.kind = STORE_DONE_MAP, .owner = owner, .context = context},
                              .generation = UINT64_MAX};
    queue_push(&store->waiters, &waiter->link);
    return 0;
}

/* R5: partitions whose data is from before this node became a replica of them are emptied, and
 * those of which it is none any more. True: some were. */
static bool partitions_discard(struct store *store, const struct map *map)
{
    struct depot *depot = &store->depot;
    bool some = false;
    for (uint32_t p = 0; depot->map.bytes != NULL && p < map->partitions; p++) {
        uint64_t since = depot_since(depot, map, p);
        if (since <= depot->epoch ||
            (since == DEPOT_NEVER && depot_since(depot, &depot->map, p) == DEPOT_NEVER))
            continue;
        log_discard_partition(&store->log, p);
        live_drop(depot, KHO_ALL, p);
        index_drop_partition(depot->index, p);
        some = true;
    }
    return some;
}

/* Collections that the new map doesn't have any more were dropped: their records go, and compaction
 * gives back what they take of the disk. */
static void collections_discard(struct store *store, const struct map *map)
{
    const struct map *before = &store->depot.map;
    for (uint32_t i = 0; before->bytes != NULL && i < before->collection_count; i++) {
        struct map_collection collection;
        map_collection(before, i, &collection);
        if (map_collection_by_id(map, collection.id) >= 0)
            continue;
        log_discard_collection(&store->log, collection.id);
        live_drop(&store->depot, collection.id, KHO_ALL);
        index_drop_collection(store->depot.index, collection.id);
    }
}

void store_map_ended(struct store *store, int status)
{
    struct depot *depot = &store->depot;
    struct mapset *mapset = &store->mapset;
    if (status == 0) {
        /* What was gathered counts under the epoch in which it was taken. */
        log_cut(&store->log);
        if (partitions_discard(store, &mapset->map))
            compact_restart(&store->compact);
        collections_discard(store, &mapset->map);
        depot_map_adopt(depot, &mapset->map);
        mapset->map = (struct map){0};
        store_index_ready(store);
        world_event(depot->world, EVENT_INFO, "the map of epoch %llu is in force",
                    (unsigned long long)depot->epoch);
    } else if (status != KHO_ENOSPACE && status != -ENOMEM && !depot->folder_failed) {
        depot_fail(depot, "replacing the file 'map'", 0, 0, status);
        depot->folder_failed = true;
    }
    QUEUE_FOREACH_SAFE (link, &store->waiters) {
        struct waiter *waiter = KHO_CONTAINER_OF(link, struct waiter, link);
        if (waiter->done.kind == STORE_DONE_MAP) {
            queue_remove(&waiter->link);
            store_finish(store, waiter, status);
        }
    }
}
