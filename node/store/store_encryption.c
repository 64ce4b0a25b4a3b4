/* store_encryption.c: rotates the master key, and reports the progress of that (store.h).
 *
 * A master key is rotated by writing the manifest again. If that fails, the statistic old_key_files
 * stays above 0, so that the admin keeps the old key. */
#include "node/store/format/manifest_keys.h"
#include "node/store/store_internal.h"

/* Schedules a write of the manifest under the keyring's first master key. Does nothing if the shard
 * has never written a manifest. */
static void manifest_replace(struct store *store)
{
    struct store_state *shared = &store->shared;
    if (shared->manifest.generation == 0 || KHO_MUTATION(rotation_skipped))
        return;
    store->current_key_generation = shared->manifest.generation + 1;
    shared->manifest_dirty = true;
}

void store_encryption_start(struct store *store)
{
    struct store_state *shared = &store->shared;
    if (shared->options.keyring.count == 0)
        return;
    manifest_keys_start(&shared->manifest);
    if (!kho_id_equal(&shared->manifest.key_id, &shared->options.keyring.keys[0].id))
        manifest_replace(store);
}

void store_set_keyring(struct store *store, const struct keyring *keyring)
{
    struct keyring *own = &store->shared.options.keyring;
    KHO_ASSERT(own->count > 0 && keyring->count > 0);
    bool rotated = !kho_id_equal(&own->keys[0].id, &keyring->keys[0].id);
    *own = *keyring;
    if (rotated)
        manifest_replace(store);
}

int store_manifest_key_id(const uint8_t *bytes, size_t len, struct kho_id *ret_id)
{
    return manifest_key_id(bytes, len, ret_id);
}

void store_encryption_stats(const struct store *store, uint64_t *stats)
{
    const struct store_state *shared = &store->shared;
    if (!manifest_encrypts(&shared->manifest))
        return;
    stats[STAT_encrypted] += 1;
    /* Only shard 0 reports the key's id, because clients add up the values of all shards. */
    if (shared->options.shard == 0)
        stats[STAT_key_id] += key_id_short(&shared->options.keyring.keys[0].id);
    stats[STAT_old_key_files] += shared->durable_generation < store->current_key_generation;
}
