/* state.c: manages the current map and the partitions that it assigns to this shard, opens
 * shard-wide damage markers, and makes the shard read-only after a failure (R4). */
#include "node/store/state/state.h"

#include "node/base/disk_remedy.h"
#include "node/store/state/usage.h"

#include <internal/proto/map_index.h>

/* --- The map ---------------------------------------------------------------------------------- */

int state_map_copy(struct store_state *shared, const uint8_t *bytes, size_t length,
                   struct map *ret_map)
{
    uint8_t *copy = env_allocate(shared->env, map_indexed_size(length), 0);
    if (copy == NULL)
        return -ENOMEM;

    int error = map_copy_indexed(bytes, length, copy, ret_map);
    if (error != 0)
        env_release(shared->env, copy, map_indexed_size(length));
    return error;
}

void state_map_release(struct store_state *shared, const struct map *map)
{
    /* The bytes are const only for users of the decoded map. This module owns them. */
    union {
        const uint8_t *view;
        uint8_t *own;
    } bytes = {.view = map->bytes};
    env_release(shared->env, bytes.own, map_indexed_size(map->length));
}

int state_prepare_first_map(struct store_state *shared, const struct map *map)
{
    struct index *index = NULL;
    int error = 0;
    if (shared->index == NULL)
        error = index_create(shared->env, map->partitions, map->seed, &index);
    if (error == 0 && shared->manifest.partitions == 0)
        error = manifest_set_partitions(&shared->manifest, map->partitions);
    if (error != 0) {
        index_destroy(index); /* an index must not exist unless the manifest has partitions */
        return error;
    }

    if (index != NULL)
        shared->index = index;
    shared->manifest.identity.cluster = map->cluster;
    return 0;
}

void state_undo_first_map(struct store_state *shared)
{
    struct manifest *manifest = &shared->manifest;
    KHO_ASSERT(shared->map.bytes == NULL && !manifest_has_segments(manifest));
    index_destroy(shared->index);
    shared->index = NULL;
    manifest_unset_partitions(manifest);
    manifest->readmitted = 0;
    manifest->identity.cluster = (struct kho_id){{0}};
}

void state_map_adopt(struct store_state *shared, const struct map *map)
{
    KHO_ASSERT(shared->index != NULL);
    state_map_release(shared, &shared->map);
    shared->map = *map;
    shared->epoch = map->epoch;
    shared->self = map_node_by_incarnation(map, &shared->options.incarnation);

    /* This flag normally spares each write a look at its partition's own purge watermark. */
    shared->watermark_above_map = false;
    for (uint32_t p = 0; p < shared->manifest.partitions; p++)
        shared->watermark_above_map |= shared->manifest.watermarks[p].counter > map->watermark;

    /* The witness is a stamp that this shard has stored, so a lower stamp is a rollback (R16.2). */
    bool was_rolled_back = shared->rolled_back;
    uint64_t witness = shared->self >= 0 ? map_node_witness(map, (uint32_t)shared->self) : 0;
    shared->rolled_back = shared->manifest.stamp < witness && !KHO_MUTATION(rolled_back_serves);
    if (shared->rolled_back && !was_rolled_back)
        env_log(
            shared->env, EVENT_ERROR,
            "the data directory is a snapshot or an outdated copy: its stamp is %u, but the map "
            "shows that it had %llu; the shard serves no records; run 'kho repair' for the remedy",
            shared->manifest.stamp, (unsigned long long)witness);
}

uint64_t state_replica_since(const struct store_state *shared, const struct map *map,
                             uint32_t partition)
{
    int self = map_node_by_incarnation(map, &shared->options.incarnation);
    if (self < 0)
        return 0;
    return map_is_replica_in_any_placement(map, partition, map->width, (uint32_t)self)
               ? map_node_replica_since(map, partition, (uint32_t)self)
               : STATE_NOT_REPLICA;
}

bool state_holds_partition(const struct store_state *shared, const struct map *map,
                           uint32_t partition)
{
    int self = map_node_by_incarnation(map, &shared->options.incarnation);
    if (partition % shared->options.shard_count != shared->options.shard)
        return false;
    return self < 0 || map_is_replica_in_any_placement(map, partition, map->width, (uint32_t)self);
}

int state_handle_readmission(struct store_state *shared, const struct map *map, struct kho_now now)
{
    struct map_node node;
    uint64_t marker;
    int error = 0, self = map_node_by_incarnation(map, &shared->options.incarnation);
    if (self < 0)
        return 0;
    map_node(map, (uint32_t)self, &node);
    if (node.readmitted <= shared->manifest.readmitted)
        return 0;

    /* A readmitted node may have lost any record, so it must not vote until it is repaired (R2). */
    if (!KHO_MUTATION(readmitted_without_marker))
        error = state_mark_all_partitions(shared, map, WIRE_MARKER_WIPED, now, &marker);
    if (error != 0)
        return error;

    shared->manifest.readmitted = node.readmitted;

    /* A rolled-back directory keeps its files, which may hold erased values again. This flag has
     * them recompacted after the repair (R16.6). */
    shared->manifest.erasure.undone |= shared->rolled_back;
    shared->manifest_dirty = true;
    return 0;
}

bool state_collection_is_reserved(const struct map *map, uint32_t id)
{
    struct map_collection c;
    return map_find_collection(map, id, &c) &&
           strncmp(c.state == KHO_COLLECTION_TRASHED ? c.former_name : c.name, "kho.", 4) == 0;
}

uint32_t state_locate(const struct store_state *shared, const struct record *record,
                      struct key_hash *ret_hash)
{
    struct key_scheme scheme = map_key_scheme(&shared->map, record->collection);
    return key_locate(&scheme, record->key, record->key_len, ret_hash);
}

static bool compression_changes(const struct map *before, const struct map *after)
{
    for (uint32_t i = 0; i < before->collection_count; i++) {
        struct map_collection old;
        map_collection(before, i, &old);
        if (map_collection_by_id(after, old.id) >= 0 &&
            map_collection_is_zstd(after, old.id) != old.zstd)
            return true;
    }
    return false;
}

void state_handle_compression(struct store_state *shared, const struct map *map)
{
    if (compression_changes(&shared->map, map)) {
        usage_mark_all_loose(&shared->manifest);
        shared->manifest_dirty = true;
    }
}

void state_handle_new_partitions(struct store_state *shared, const struct map *map)
{
    struct manifest *manifest = &shared->manifest;
    if (manifest->erasure.generation == 0 || KHO_MUTATION(generation_ignores_gain))
        return;
    for (uint32_t p = 0; p < map->partitions; p++) {
        if (!state_holds_partition(shared, map, p) ||
            state_replica_since(shared, map, p) <= manifest->erasure.gained_epoch)
            continue;
        manifest_raise_erasure_generation(manifest);
        manifest->erasure.gained_epoch = map->epoch;
        shared->manifest_dirty = true;
        return;
    }
}

/* --- Damage markers --------------------------------------------------------------------------- */

int state_mark_all_partitions(struct store_state *shared, const struct map *map, uint8_t kind,
                              struct kho_now now, uint64_t *ret_id)
{
    struct damage_marker *marker = NULL;
    for (uint32_t p = 0; p < map->partitions; p++) {
        if (!state_holds_partition(shared, map, p))
            continue;
        if (marker == NULL)
            marker =
                manifest_open_marker(&shared->manifest, kind, shared->epoch, now.wall_ms, false);
        if (marker == NULL)
            return -ENOMEM;
        manifest_marker_set(&shared->manifest, marker, p);
    }
    *ret_id = marker != NULL ? marker->id : 0;
    shared->manifest_dirty = true;
    return 0;
}

/* --- Failure ---------------------------------------------------------------------------------- */

static void atomic_file_submit(void *shared, struct op *op)
{
    state_push_op(shared, op, op->kind, PURPOSE_ATOMIC_FILE, op->context);
}

void state_atomic_file_init(struct store_state *shared, struct atomic_file *writer,
                            enum file_kind kind, int32_t file)
{
    struct atomic_file_owner owner = {.env = shared->env,
                                      .alignment = shared->options.alignment,
                                      .submit = atomic_file_submit,
                                      .argument = shared};
    atomic_file_init(writer, owner, kind, file);
}

void state_fail_read_only(struct store_state *shared, const char *what, uint64_t segment,
                          uint64_t offset, int error)
{
    char text[96], file[40] = "";
    if (segment != 0)
        snprintf(file, sizeof file, " segment-%016llx", (unsigned long long)segment);
    env_log(shared->env, EVENT_ERROR,
            "%s%s at offset %llu failed: %s; the shard is read-only until the node restarts; %s",
            what, file, (unsigned long long)offset, env_error_text(error, text, sizeof text),
            disk_remedy(error));
    shared->read_only = !KHO_MUTATION(failed_write_retried);
}
