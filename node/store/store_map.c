/* store_map.c: installs maps and clears damage markers (store.h). Both operations complete when
 * they are durable.
 *
 * If an installation fails, the old map stays in use. A failed write makes the shard read-only,
 * unless it only lacked space or memory. If clearing a marker cannot be persisted, the marker stays
 * cleared in memory and is open again after a restart, which is safe. */
#include "node/store/log/log_inflight.h"
#include "node/store/state/usage.h"
#include "node/store/store_internal.h"

#include <errno.h>

int store_await_manifest(struct store *store, struct store_done done)
{
    struct store_state *shared = &store->shared;
    if (shared->metadata_failed)
        return KHO_EREADONLY;
    struct waiter *waiter = env_allocate(shared->env, sizeof *waiter, 0);
    if (waiter == NULL)
        return -ENOMEM;
    *waiter = (struct waiter){.done = done, .generation = shared->manifest.generation + 1};
    queue_push(&store->waiters, &waiter->link);
    shared->manifest_dirty = true;
    return 0;
}

/* --- Damage markers --------------------------------------------------------------------------- */

int store_marker_clear(struct store *store, uint64_t id, uint32_t partition, void *owner,
                       uint64_t context)
{
    struct store_state *shared = &store->shared;
    const struct damage_marker *marker = manifest_marker_find(&shared->manifest, id);
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;
    if (marker == NULL || partition >= shared->manifest.partitions ||
        !manifest_marker_has(marker, partition))
        return -ENOENT;

    /* Only a repair in a later epoch is sure to have begun after the damage was found (R2). */
    if (shared->epoch <= marker->epoch)
        return KHO_EDAMAGEMARKER;

    /* The manifest is written only after this function has returned, so it includes the changes
     * below. This call comes first because it can fail. */
    int error = store_await_manifest(
        store, (struct store_done){.kind = STORE_DONE_MARKER, .owner = owner, .context = context});
    if (error != 0)
        return error;

    if (!marker->versions_known) /* a corrupt value does not explain a shorter log (R16.6) */
        shared->manifest.cleared_epoch = (uint32_t)shared->epoch;
    manifest_marker_clear(&shared->manifest, id, partition);
    return 0;
}

/* --- The map ---------------------------------------------------------------------------------- */

const struct map *store_map(const struct store *store)
{
    return store->shared.map.bytes != NULL ? &store->shared.map : NULL;
}

int store_map_self(const struct store *store)
{
    return store->shared.map.bytes != NULL ? store->shared.self : -1;
}

int store_map_set(struct store *store, const uint8_t *bytes, size_t length, void *owner,
                  uint64_t context, struct kho_now now, bool *ret_done)
{
    *ret_done = false;
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;

    /* The waiter is allocated first, because an installation cannot be cancelled. */
    struct waiter *waiter = env_allocate(store->shared.env, sizeof *waiter, 0);
    if (waiter == NULL)
        return -ENOMEM;

    int error = map_install_start(&store->map_install, bytes, length, now, ret_done);
    if (error != 0 || *ret_done) {
        env_release(store->shared.env, waiter, sizeof *waiter);
        return error;
    }

    /* This waiter does not wait for a manifest generation. store_finish_map_install() finds it by
     * its kind, and completes it. */
    *waiter = (struct waiter){.done = {.kind = STORE_DONE_MAP, .owner = owner, .context = context},
                              .generation = UINT64_MAX};
    queue_push(&store->waiters, &waiter->link);
    return 0;
}

/* Empties the partitions of which this node is no longer a replica, and those whose data is from
 * before it became one (R5). Returns true if there were any. */
static bool partitions_discard(struct store *store, const struct map *map)
{
    struct store_state *shared = &store->shared;
    bool discarded_any = false;
    for (uint32_t p = 0; shared->map.bytes != NULL && p < map->partitions; p++) {
        uint64_t since = state_replica_since(shared, map, p);
        if (since <= shared->epoch ||
            (since == STATE_NOT_REPLICA &&
             state_replica_since(shared, &shared->map, p) == STATE_NOT_REPLICA))
            continue;

        log_discard(&store->log, KHO_ALL, p);
        cold_discard(&store->compaction.copier.cold, KHO_ALL, p);
        usage_drop(shared, KHO_ALL, p);
        index_drop_partition(shared->index, p);
        discarded_any = true;
    }
    return discarded_any;
}

/* Removes the records of the collections that the new map no longer has. Compaction later frees
 * their disk space. */
static void collections_discard(struct store *store, const struct map *map)
{
    const struct map *before = &store->shared.map;
    for (uint32_t i = 0; before->bytes != NULL && i < before->collection_count; i++) {
        struct map_collection collection;
        map_collection(before, i, &collection);
        if (map_collection_by_id(map, collection.id) >= 0)
            continue;
        log_discard(&store->log, collection.id, KHO_ALL);
        cold_discard(&store->compaction.copier.cold, collection.id, KHO_ALL);
        usage_drop(&store->shared, collection.id, KHO_ALL);
        index_drop_collection(store->shared.index, collection.id);
    }
}

void store_finish_map_install(struct store *store, int status)
{
    struct store_state *shared = &store->shared;
    struct map_install *map_install = &store->map_install;
    KHO_ASSERT(!map_install->busy);
    if (status == 0) {
        /* Records that are already accepted must be committed under the old epoch. */
        log_close_commit(&store->log);

        /* Compaction's buffered copies must not bring back discarded records (R5). */
        if (partitions_discard(store, &map_install->map))
            copier_restart(&store->compaction.copier);
        collections_discard(store, &map_install->map);

        /* Apply compression changes again: the log may have begun a segment during the install. */
        state_handle_compression(shared, &map_install->map);
        store_confirm_if_new(store, &map_install->map);
        state_map_adopt(shared, &map_install->map);

        /* The store now owns the map's bytes, so the installer must not free them. */
        map_install->map = (struct map){0};

        /* If the map is signed, each of its collections needs its own part of the table of promises
         * (R11.6). */
        promises_separate(&store->promises, &shared->map);

        /* A ballot lives in one epoch (R8.6), so its reservation would now only delay the next
         * one. */
        promises_release_all(&store->promises);

        /* The log and the reader need the index, which the first map has created. */
        store_share_index(store);
    } else if (status != KHO_ENOSPACE && status != -ENOMEM && !shared->metadata_failed) {
        /* Only a lack of disk space or memory may be retried. Any other failure is final (R4). */
        state_fail_read_only(shared, "replacing the file 'map'", 0, 0, status);
        shared->metadata_failed = true;
    }

    QUEUE_FOREACH_SAFE (link, &store->waiters) {
        struct waiter *waiter = KHO_CONTAINER_OF(link, struct waiter, link);
        if (waiter->done.kind == STORE_DONE_MAP) {
            queue_remove(&waiter->link);
            store_complete_waiter(store, waiter, status);
        }
    }
}
