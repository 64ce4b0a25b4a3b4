/* store_rollback.c: the shard's part in detecting that its files have returned to an earlier state,
 * such as a snapshot or an outdated clone (store.h, R16).
 *
 * No file can reveal that, because all of them return together. An admin therefore has the shard
 * store a stamp, and then records it in the map as the node's witness. The comparison of the two
 * needs no further state, so it has the same result after every restart.
 *
 * A rollback to a state after the latest stamp is seen only by a client that knew the longer log.
 * No purge lies in between, so the shard has merely lost writes, which is ordinary damage (R2).
 *
 * Any start may be such a rollback, so the shard is unconfirmed until a repair has compared it. */
#include "node/store/store_internal.h"

bool store_rolled_back(const struct store *store)
{
    return store->shared.rolled_back;
}

bool store_erasures_undone(const struct store *store)
{
    const struct manifest_erasure *erasure = &store->shared.manifest.erasure;
    return erasure->undone || erasure->repeating;
}

int store_stamp(struct store *store, uint64_t stamp, void *owner)
{
    struct store_state *shared = &store->shared;
    KHO_ASSERT(stamp <= shared->epoch && !store_rolled_back(store));
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;
    int error =
        store_await_manifest(store, (struct store_done){.kind = STORE_DONE_STAMP, .owner = owner});
    if (error == 0)
        shared->manifest.stamp = (uint32_t)kho_max(shared->manifest.stamp, stamp);
    return error;
}

uint64_t store_durable_at_start(const struct store *store)
{
    return store->durable_at_start;
}

bool store_unconfirmed(const struct store *store)
{
    return !store->confirmed && store->shared.map.bytes != NULL &&
           !KHO_MUTATION(restart_unannounced);
}

int store_confirm(struct store *store, uint64_t boot)
{
    if (boot != kho_load64(store->shared.options.boot.bytes) &&
        !KHO_MUTATION(confirmation_outlives_restart))
        return -ENOENT;
    store->confirmed = true;
    return 0;
}

void store_confirm_if_new(struct store *store, const struct map *map)
{
    int self = map_node_by_incarnation(map, &store->shared.options.incarnation);
    if (store->shared.map.bytes != NULL || self < 0)
        return;

    /* A later map may mean that the directory is a copy from before the node's first start. */
    struct map_node node;
    map_node(map, (uint32_t)self, &node);
    store->confirmed = node.since == map->epoch || KHO_MUTATION(blank_copy_confirmed);
}

/* Returns true if the marker allows for lost commits, which may have written any key of the shard.
 */
static bool marker_explains_loss(const struct store_state *shared,
                                 const struct damage_marker *marker)
{
    if (marker->versions_known)
        return false;
    for (uint32_t p = shared->options.shard; p < shared->map.partitions;
         p += shared->options.shard_count)
        if (!manifest_marker_has(marker, p) &&
            state_replica_since(shared, &shared->map, p) <= marker->epoch)
            return false;
    return true;
}

bool store_damaged_since(const struct store *store, uint64_t epoch)
{
    const struct manifest *manifest = &store->shared.manifest;
    for (uint32_t i = 0; i < manifest->markers.count; i++)
        if (manifest_marker(manifest, i)->epoch >= epoch &&
            marker_explains_loss(&store->shared, manifest_marker(manifest, i)))
            return true;
    return epoch != 0 && manifest->cleared_epoch > epoch;
}

void store_report_rollback(struct store *store, uint32_t epoch, struct kho_now now)
{
    struct store_state *shared = &store->shared;

    /* A shard whose number is not below the number of partitions has none to mark. */
    if (store->phase != STORE_READY || shared->options.shard >= shared->map.partitions)
        return;

    /* The shard's own epoch may have been rolled back. The marker takes the client's if that is
     * later, so that only a repair after this report can clear it (R2). */
    struct damage_marker *marker =
        manifest_open_marker(&shared->manifest, WIRE_MARKER_CORRUPTION,
                             kho_max(shared->epoch, epoch), now.wall_ms, false);
    if (marker == NULL)
        return; /* the client keeps refusing the shard, and reports it again */

    /* The shard's map may have been rolled back too, so it cannot tell which partitions it had. */
    for (uint32_t p = shared->options.shard; p < shared->map.partitions;
         p += shared->options.shard_count)
        manifest_marker_set(&shared->manifest, marker, p);

    /* The rollback may have brought back erased values (R16.6). */
    shared->manifest.erasure.undone = true;
    shared->manifest_dirty = true;

    env_log(shared->env, EVENT_LASTING,
            "the log has become shorter, so the data directory is a snapshot or its disk has lost "
            "writes; the next repair restores them, and the node then recompacts its files "
            "to remove erased values; find the cause");
}
