/* map_install.c: validates and persists a new cluster map (map_install.h).
 *
 * The map is copied and checked against this data directory and the current map. It is then
 * persisted in the steps that map_install.h lists. After a failure, the old map stays current. A
 * restart may then find either map, which is safe because both were committed. */
#include "node/store/state/map_install.h"

#include "node/store/format/manifest_keys.h"

void map_install_init(struct map_install *map_install, struct store_state *shared)
{
    *map_install = (struct map_install){.shared = shared};
    state_atomic_file_init(shared, &map_install->file, FILE_MAP, STORE_FILE_MAP);
}

void map_install_fini(struct map_install *map_install)
{
    if (map_install->shared == NULL)
        return;
    atomic_file_fini(&map_install->file);
    state_map_release(map_install->shared, &map_install->map);
    map_install->shared = NULL;
}

/* Returns 0 if `map` fits this data directory and may follow the current map. It also returns 0,
 * and sets *ret_same, if `map` is the current map. */
static int map_check(const struct store_state *shared, const struct map *map, bool *ret_same)
{
    const struct map *now = &shared->map;
    const struct kho_id *cluster = &shared->manifest.identity.cluster;
    struct map_node node;
    int self = map_node_by_incarnation(map, &shared->options.incarnation);
    *ret_same = false;

    if (!kho_id_is_zero(cluster) && !kho_id_equal(cluster, &map->cluster))
        return KHO_ECLUSTER;
    if (self < 0)
        return KHO_EINCARNATION;
    map_node(map, (uint32_t)self, &node);

    /* The numbers of shards and of partitions decide where each stored key belongs. */
    if (node.shards != shared->options.shard_count ||
        (shared->manifest.partitions != 0 && map->partitions != shared->manifest.partitions))
        return KHO_EMAP;

    if (now->bytes == NULL)
        return 0;

    /* Another seed would change the hash of every stored key. */
    if (map->seed != now->seed)
        return KHO_EMAP;

    if (map->epoch < now->epoch)
        return KHO_MUTATION(older_map_accepted) ? 0 : KHO_EEPOCHOLD;
    if (map->epoch > now->epoch)
        return 0;

    /* An epoch has only one map. */
    *ret_same = map->length == now->length && memcmp(map->bytes, now->bytes, map->length) == 0;
    return *ret_same ? 0 : KHO_EMAP;
}

static void map_drop(struct map_install *map_install)
{
    state_map_release(map_install->shared, &map_install->map);
    map_install->map = (struct map){0};
}

/* Prepares the contents of the file "map". Returns 0 or -ENOMEM. */
static int file_prepare(struct map_install *map_install, const struct map *map)
{
    const struct manifest *manifest = &map_install->shared->manifest;
    bool tagged = manifest_encrypts(manifest);
    uint8_t *to =
        atomic_file_prepare(&map_install->file, map->length + (tagged ? MAP_TAG_SIZE : 0u));
    if (to == NULL)
        return -ENOMEM;
    memcpy(to, map->bytes, map->length);
    if (tagged) {
        struct cipher_key tag = manifest_map_tag(manifest, map);
        memcpy(to + map->length, &tag, MAP_TAG_SIZE);
    }
    return 0;
}

void map_install_repeat(struct map_install *map_install)
{
    const struct store_state *shared = map_install->shared;
    if (map_install->busy || shared->metadata_failed || shared->map.bytes == NULL ||
        shared->epoch < shared->manifest.map_epoch || file_prepare(map_install, &shared->map) != 0)
        return;
    KHO_ASSERT(map_install->map.bytes == NULL);
    map_install->busy = true;
    atomic_file_start(&map_install->file);
}

int map_install_start(struct map_install *map_install, const uint8_t *bytes, size_t length,
                      struct kho_now now, bool *ret_done)
{
    struct store_state *shared = map_install->shared;
    *ret_done = false;
    if (map_install->busy)
        return KHO_EBUSY;

    int error = state_map_copy(shared, bytes, length, &map_install->map);
    if (error != 0) {
        map_install->map = (struct map){0};
        return error == -ENOMEM || error == KHO_EVERSION || error == KHO_EFEATURE ? error
                                                                                  : KHO_EMAP;
    }

    /* If an earlier first map was never stored, it must not tie the shard to its cluster. */
    if (shared->map.bytes == NULL && !manifest_has_segments(&shared->manifest) &&
        shared->manifest.map_epoch == 0)
        state_undo_first_map(shared);

    error = map_check(shared, &map_install->map, ret_done);
    if (error == 0 && !*ret_done) {
        if (shared->metadata_failed)
            error = KHO_EREADONLY;
        else if (map_install->map.epoch < shared->manifest.map_epoch)
            error = KHO_EBUSY; /* a newer map is on disk, and must be installed again */
        else
            error = file_prepare(map_install, &map_install->map);
    }

    /* The first map gives the manifest its cluster id and its number of partitions. */
    if (error == 0 && !*ret_done && shared->index == NULL) {
        error = state_prepare_first_map(shared, &map_install->map);
        shared->manifest_dirty = true;
    }
    if (error == 0 && !*ret_done)
        error = state_handle_readmission(shared, &map_install->map, now);

    if (error != 0 || *ret_done) {
        map_drop(map_install);
        return error;
    }

    /* If the map changes the compression of a collection, the segments must be repacked. */
    state_handle_compression(shared, &map_install->map);

    /* A raised erasure generation must be durable before the shard accepts records in a new
     * partition (R14.3). */
    state_handle_new_partitions(shared, &map_install->map);
    shared->manifest_dirty |= !state_erasure_generation_durable(shared);

    /* If the manifest has changed, it must be durable before the map is written. */
    map_install->stored = false;
    map_install->busy = true;
    map_install->awaiting_manifest = shared->manifest_dirty;
    map_install->generation = shared->manifest.generation + 1;
    if (!map_install->awaiting_manifest)
        atomic_file_start(&map_install->file);
    return 0;
}

static bool finish_install(struct map_install *map_install, int status, int *ret_status)
{
    KHO_ASSERT(map_install->busy);
    map_install->busy = false;
    *ret_status = status == -ENOSPC ? KHO_ENOSPACE : status;
    if (status != 0)
        map_drop(map_install);
    return true;
}

bool map_install_manifest_written(struct map_install *map_install, uint64_t generation, int status,
                                  int *ret_status)
{
    if (!map_install->busy || !map_install->awaiting_manifest ||
        generation < map_install->generation)
        return false;
    map_install->awaiting_manifest = false;
    if (status != 0 || map_install->stored)
        return finish_install(map_install, status, ret_status);
    atomic_file_start(&map_install->file);
    return false;
}

bool map_install_completed(struct map_install *map_install, struct op *op, int *ret_status)
{
    struct store_state *shared = map_install->shared;
    int state = atomic_file_completed(&map_install->file, op);
    KHO_ASSERT(map_install->busy);
    if (state > 0)
        return false;

    /* Without a new map, this write came from map_install_repeat(), and nobody waits for it. */
    if (map_install->map.bytes == NULL) {
        map_install->busy = false;
        return false;
    }

    if (state < 0 || !manifest_encrypts(&shared->manifest))
        return finish_install(map_install, state, ret_status);

    /* An encrypted shard records the map in its manifest before it uses it (manifest_keys.h). */
    manifest_record_map(&shared->manifest, &map_install->map);
    shared->manifest_dirty = map_install->awaiting_manifest = map_install->stored = true;
    map_install->generation = shared->manifest.generation + 1;
    return false;
}
