/* manifest_keys.c: generates data keys, and encodes and decodes the manifest's envelope.
 * manifest_keys.h describes the format.
 *
 * The contents are assembled in the file's buffer and encrypted there. Decoding fails if the master
 * key is missing or any authenticated byte has changed, and the shard then does not start. */
#include "node/store/format/manifest_keys.h"

#include "node/base/env.h"

#include <errno.h>

enum { AT_MAP_TAG = 32, AT_MAP_EPOCH = 64, AT_KEYS = 72 };

void manifest_keys_start(struct manifest *manifest)
{
    uint8_t prefix[8];
    manifest->cipher->random(manifest->cipher, prefix, sizeof prefix);
    manifest->nonce_prefix = kho_load64(prefix);
    if (manifest->generation == 0)
        manifest->cipher->random(manifest->cipher, manifest->map_key.bytes, CIPHER_KEY_SIZE);
}

struct cipher_key manifest_map_tag(const struct manifest *manifest, const struct map *map)
{
    struct cipher_key tag;
    manifest->cipher->derive(manifest->cipher, &manifest->map_key,
                             (struct crypto_bytes){map->bytes, map->length}, &tag);
    return tag;
}

bool manifest_record_map(struct manifest *manifest, const struct map *map)
{
    struct cipher_key before = manifest->map_tag;
    manifest->map_tag = manifest_map_tag(manifest, map);
    manifest->map_epoch = map->epoch;
    return memcmp(&before, &manifest->map_tag, MAP_TAG_SIZE) != 0;
}

bool manifest_accepts_map(const struct manifest *manifest, const struct map *map,
                          struct crypto_bytes rest)
{
    struct cipher_key tag = manifest_map_tag(manifest, map);
    if (memcmp(&tag, &manifest->map_tag, MAP_TAG_SIZE) == 0 || KHO_MUTATION(stored_map_trusted))
        return true;
    return (map->epoch >= manifest->map_epoch || KHO_MUTATION(stored_map_older)) &&
           rest.len >= MAP_TAG_SIZE && memcmp(&tag, rest.data, MAP_TAG_SIZE) == 0;
}

void manifest_draw_key(const struct manifest *manifest, struct segment *segment)
{
    if (manifest_encrypts(manifest) && !KHO_MUTATION(data_key_shared))
        manifest->cipher->random(manifest->cipher, segment->key.bytes, sizeof segment->key.bytes);
}

uint64_t manifest_keys_length(uint32_t segments)
{
    return ENVELOPE_HEADER + AT_KEYS + (uint64_t)segments * CIPHER_KEY_SIZE;
}

void manifest_keys_encode(const struct manifest *manifest, struct crypto_bytes rest,
                          uint8_t *envelope)
{
    uint8_t *contents = envelope + ENVELOPE_HEADER, *p = contents + AT_KEYS;
    const struct segment *s;
    memcpy(contents, manifest->map_key.bytes, CIPHER_KEY_SIZE);
    memcpy(contents + AT_MAP_TAG, manifest->map_tag.bytes, MAP_TAG_SIZE);
    kho_store64(contents + AT_MAP_EPOCH, manifest->map_epoch);

    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        memcpy(p, s->key.bytes, CIPHER_KEY_SIZE);
        p += CIPHER_KEY_SIZE;
    }

    if (KHO_MUTATION(manifest_unauthenticated))
        rest.len = 0;
    envelope_close(manifest->cipher, manifest->keyring, rest, envelope, (size_t)(p - contents));
}

static void contents_decode(struct manifest *manifest, const uint8_t *contents)
{
    const uint8_t *p = contents + AT_KEYS;
    struct segment *s;
    memcpy(manifest->map_key.bytes, contents, CIPHER_KEY_SIZE);
    memcpy(manifest->map_tag.bytes, contents + AT_MAP_TAG, MAP_TAG_SIZE);
    manifest->map_epoch = kho_load64(contents + AT_MAP_EPOCH);
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        memcpy(s->key.bytes, p, CIPHER_KEY_SIZE);
        p += CIPHER_KEY_SIZE;
    }
}

int manifest_keys_decode(struct manifest *manifest, struct crypto_bytes rest,
                         const uint8_t *envelope)
{
    size_t len = manifest_keys_length(manifest->listed) - ENVELOPE_HEADER;

    /* The id is set even if decryption fails, so that the error can name the missing key. */
    manifest->key_id = envelope_key_id(envelope);
    if (manifest->keyring == NULL)
        return KHO_EWRONGKEY;

    uint8_t *contents = env_allocate(manifest->env, len, 0);
    if (contents == NULL)
        return -ENOMEM;

    if (KHO_MUTATION(manifest_unauthenticated))
        rest.len = 0;
    int error = envelope_open(manifest->cipher, manifest->keyring, rest, envelope, len, contents);
    if (error == 0)
        contents_decode(manifest, contents);

    env_wipe(contents, len);
    env_release(manifest->env, contents, len);
    return error;
}
