/* manifest_keys.c: draws data keys, and encodes and decodes the manifest's envelope.
 * manifest_keys.h describes the format.
 *
 * The contents are assembled in the file's buffer and encrypted there. Decoding fails if the master
 * key is missing or any authenticated byte has changed, and the shard then does not start. */
#include "node/store/format/manifest_keys.h"

#include "node/base/env.h"

#include <errno.h>

enum { AT_ENCRYPTED_FROM = 16, AT_KEYS = 24 };

void manifest_encrypt(struct manifest *manifest)
{
    uint8_t prefix[8];
    manifest->cipher->random(manifest->cipher, prefix, sizeof prefix);
    manifest->nonce_prefix = kho_load64(prefix);
    if (!manifest_encrypts(manifest))
        manifest->encrypted_from = manifest->next_segment;
}

void manifest_draw_key(const struct manifest *manifest, struct segment *segment)
{
    if (manifest_is_encrypted(manifest, segment->id) && !KHO_MUTATION(data_key_shared))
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
    memcpy(contents, manifest->secret.bytes, sizeof manifest->secret.bytes);
    kho_store64(contents + AT_ENCRYPTED_FROM, manifest->encrypted_from);
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        memcpy(p, s->key.bytes, CIPHER_KEY_SIZE);
        p += CIPHER_KEY_SIZE;
    }
    if (KHO_MUTATION(manifest_unauthenticated))
        rest.len = 0;
    envelope_close(manifest->cipher, manifest->keyring, rest, envelope, (size_t)(p - contents));
}

static int contents_decode(struct manifest *manifest, const uint8_t *contents)
{
    const uint8_t *p = contents + AT_KEYS;
    struct segment *s;
    memcpy(manifest->secret.bytes, contents, sizeof manifest->secret.bytes);
    manifest->encrypted_from = kho_load64(contents + AT_ENCRYPTED_FROM);
    for (uint32_t i = manifest->oldest; i != MANIFEST_NO_SLOT; i = s->newer) {
        s = manifest_segment(manifest, i);
        memcpy(s->key.bytes, p, CIPHER_KEY_SIZE);
        p += CIPHER_KEY_SIZE;
    }
    bool valid =
        manifest->encrypted_from >= 1 && manifest->encrypted_from <= manifest->next_segment;
    return valid ? 0 : KHO_EMALFORMED;
}

int manifest_keys_decode(struct manifest *manifest, struct crypto_bytes rest,
                         const uint8_t *envelope)
{
    size_t len = manifest_keys_length(manifest->listed) - ENVELOPE_HEADER;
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
        error = contents_decode(manifest, contents);
    env_wipe(contents, len);
    env_release(manifest->env, contents, len);
    return error;
}
