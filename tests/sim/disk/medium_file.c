/* medium_file.c: parses the manifest, the map and footers by their documented offsets
 * (medium_file.h). */
#include "tests/sim/disk/medium_file.h"

#include "node/base/blank_manifest.h"
#include "tests/lib/fake_cipher.h"
#include <internal/base/hash.h>

static const char manifest_magic[] = "khoN", map_magic[] = "khoM", footer_magic[] = "khoF";

enum {
    TRAILING_ZEROS_MAX = 256 << 10, /* exceeds the run of zeros at the end of any manifest or map */

    MAP_CLUSTER = 8,
    MAP_HASH = 32,
    MAP_HASHED = 48,
    MAP_LENGTH = 76,
    MAP_HEADER_BYTES = 128,

    F_SEGMENT = 8,
    F_LENGTH = 52,
    F_OFFSET = 56,
    F_FOOTERS = 104,
    F_BODY = 108,
    F_CHECKSUM = 176,
    F_HEADER = 192
};

/* --- Bytes ------------------------------------------------------------------------------------ */

void medium_hash(const uint8_t *bytes, size_t len, uint64_t seed, uint8_t ret[16])
{
    XXH128_canonical_t canonical;
    XXH128_canonicalFromHash(&canonical, XXH3_128bits_withSeed(bytes, len, seed));
    memcpy(ret, canonical.digest, 16);
}

bool medium_hash_matches(const uint8_t *bytes, size_t len, uint64_t seed, const uint8_t *expected)
{
    uint8_t hash[16];
    medium_hash(bytes, len, seed, hash);
    return memcmp(hash, expected, 16) == 0;
}

uint8_t *medium_read_file(const struct vdisk *disk, struct file_name name, size_t slack,
                          size_t *ret_len)
{
    size_t len = vdisk_used_length(disk, name);
    uint8_t *bytes = calloc(1, len + slack);
    KHO_ASSERT(bytes != NULL);
    int64_t got = vdisk_peek(disk, name, 0, bytes, len);
    if (got != (int64_t)len) {
        free(bytes);
        return NULL;
    }
    *ret_len = len;
    return bytes;
}

/* --- Manifest and map ------------------------------------------------------------------------- */

static bool manifest_valid(const uint8_t *bytes, size_t len, const struct medium_owner *owner)
{
    uint64_t length = kho_load64(bytes + M_LENGTH);
    return memcmp(bytes, manifest_magic, 4) == 0 && length >= M_HEADER && length <= len &&
           medium_hash_matches(bytes + M_CLUSTER, length - M_CLUSTER,
                               XXH3_64bits(bytes, M_CHECKSUM), bytes + M_CHECKSUM) &&
           memcmp(bytes + M_INCARNATION, owner->incarnation.bytes, 16) == 0 &&
           kho_load32(bytes + M_SHARD) == owner->shard;
}

static bool map_valid(const uint8_t *bytes, size_t len, const uint8_t *cluster)
{
    uint32_t length = kho_load32(bytes + MAP_LENGTH);
    return memcmp(bytes, map_magic, 4) == 0 && length >= MAP_HEADER_BYTES && length <= len &&
           medium_hash_matches(bytes + MAP_HASHED, length - MAP_HASHED,
                               XXH3_64bits(bytes, MAP_HASH), bytes + MAP_HASH) &&
           memcmp(bytes + MAP_CLUSTER, cluster, 16) == 0;
}

uint8_t *medium_read_manifest(const struct vdisk *disk, const struct medium_owner *owner)
{
    size_t len;
    uint8_t *bytes =
        medium_read_file(disk, (struct file_name){.kind = FILE_MANIFEST}, TRAILING_ZEROS_MAX, &len);
    if (bytes != NULL && manifest_valid(bytes, len + TRAILING_ZEROS_MAX, owner))
        return bytes;
    free(bytes);
    return NULL;
}

const uint8_t *medium_manifest_segment(const uint8_t *manifest, uint32_t index)
{
    return manifest + M_HEADER + (size_t)index * M_SEGMENT_SIZE;
}

bool medium_manifest_is_encrypted(const uint8_t *manifest)
{
    return manifest[M_ENCRYPTED] != 0;
}

uint8_t *medium_manifest_open(const uint8_t *manifest, const struct keyring *keyring)
{
    size_t len = E_KEYS + (size_t)kho_load32(manifest + M_SEGMENTS) * CIPHER_KEY_SIZE;
    size_t at = kho_load64(manifest + M_LENGTH) - ENVELOPE_HEADER - len;
    const struct crypto_bytes rest = {manifest + M_CLUSTER, at - M_CLUSTER};
    struct fake_cipher fake;
    uint8_t *contents = malloc(len);
    KHO_ASSERT(contents != NULL);
    fake_cipher_init(&fake, 0);
    if (keyring != NULL &&
        envelope_open(&fake.cipher, keyring, rest, manifest + at, len, contents) == 0)
        return contents;
    free(contents);
    return NULL;
}

bool medium_manifest_records_map(const struct vdisk *disk, const struct medium_owner *owner,
                                 struct crypto_bytes map)
{
    uint8_t *manifest = medium_read_manifest(disk, owner);
    uint8_t *contents = manifest != NULL ? medium_manifest_open(manifest, owner->keyring) : NULL;
    struct cipher_key key, tag;
    free(manifest);
    if (contents == NULL)
        return false;
    memcpy(&key, contents + E_MAP_KEY, sizeof key);
    fake_derive(NULL, &key, map, &tag);
    bool recorded = memcmp(&tag, contents + E_MAP_TAG, sizeof tag) == 0;
    free(contents);
    return recorded;
}

uint64_t medium_manifest_length(const struct vdisk *disk)
{
    uint8_t length[8] = {0};
    vdisk_peek(disk, (struct file_name){.kind = FILE_MANIFEST}, M_LENGTH, length, sizeof length);
    return kho_load64(length);
}

static bool manifest_is_blank(const struct vdisk *disk, const struct medium_owner *owner)
{
    uint8_t expected[BLANK_MANIFEST_SIZE], found[BLANK_MANIFEST_SIZE] = {0};
    blank_manifest_encode(&owner->incarnation, owner->shard, expected);
    vdisk_peek(disk, (struct file_name){.kind = FILE_MANIFEST}, 0, found, sizeof found);
    return memcmp(found, expected, sizeof found) == 0;
}

/* Returns false if an encrypted manifest has not recorded the valid map in `file` yet, and the tag
 * that follows that map is damaged. Nothing then shows that the shard has stored it. */
static bool map_is_authentic(const uint8_t *manifest, const struct medium_owner *owner,
                             const uint8_t *file, size_t len)
{
    const struct crypto_bytes map = {file, kho_load32(file + MAP_LENGTH)};
    struct cipher_key key, tag;
    uint8_t *contents = medium_manifest_is_encrypted(manifest)
                            ? medium_manifest_open(manifest, owner->keyring)
                            : NULL;
    if (contents == NULL)
        return true;

    memcpy(&key, contents + E_MAP_KEY, sizeof key);
    fake_derive(NULL, &key, map, &tag);
    bool is_authentic =
        memcmp(&tag, contents + E_MAP_TAG, sizeof tag) == 0 ||
        (len - map.len >= sizeof tag && memcmp(&tag, file + map.len, sizeof tag) == 0);
    free(contents);
    return is_authentic;
}

uint8_t medium_startup_blocking_file(const struct vdisk *disk, const struct medium_owner *owner)
{
    static const struct file_name names[] = {{.kind = FILE_MANIFEST}, {.kind = FILE_MAP}};
    uint8_t *manifest = medium_read_manifest(disk, owner), broken = 0;
    if (manifest == NULL)
        return manifest_is_blank(disk, owner) ? 0 : FILE_MANIFEST;
    for (size_t i = 0; i < KHO_COUNT_OF(names) && broken == 0; i++) {
        size_t len;
        uint8_t *bytes = medium_read_file(disk, names[i], TRAILING_ZEROS_MAX, &len);
        if (bytes == NULL)
            continue;
        bool valid = names[i].kind == FILE_MANIFEST ||
                     (map_valid(bytes, len + TRAILING_ZEROS_MAX, manifest + M_CLUSTER) &&
                      map_is_authentic(manifest, owner, bytes, len + TRAILING_ZEROS_MAX));
        if (valid && names[i].kind == FILE_MANIFEST)
            len = kho_load64(manifest + M_LENGTH); /* a start does not need the checkpoint */
        if (!valid || vdisk_unreadable(disk, names[i], 0, len))
            broken = names[i].kind;
        free(bytes);
    }
    free(manifest);
    return broken;
}

/* --- Footers ---------------------------------------------------------------------------------- */

bool medium_is_footer_header(const uint8_t *bytes, uint64_t segment, uint64_t offset)
{
    return memcmp(bytes, footer_magic, 4) == 0 && kho_load64(bytes + F_SEGMENT) == segment &&
           kho_load64(bytes + F_OFFSET) == offset &&
           medium_hash_matches(bytes, F_CHECKSUM, 0, bytes + F_CHECKSUM);
}

/* Chooses a random footer of the segment whose manifest entry is `segment`. Returns false unless
 * the segment has footers and all are intact. The last footer states how many precede it, so a
 * damaged one shows up as a wrong count. */
static bool pick_footer_of_segment(const struct vdisk *disk, const uint8_t *segment,
                                   struct kho_random *rng, struct medium_footer *ret_footer)
{
    struct file_name name = {.kind = FILE_SEGMENT, .id = kho_load64(segment + S_ID)};
    uint64_t last = 0, end = kho_load64(segment + S_END);
    uint32_t count = 0, earlier = 0;
    size_t len;
    uint8_t *bytes = medium_read_file(disk, name, F_HEADER, &len);
    for (uint64_t at = 0; bytes != NULL && at < len && at < end; at += 512) {
        if (!medium_is_footer_header(bytes + at, name.id, at))
            continue;
        last = at;
        earlier = kho_load32(bytes + at + F_FOOTERS);
        if (rng_below(rng, ++count) == 0)
            *ret_footer = (struct medium_footer){.name = name,
                                                 .offset = at,
                                                 .used = F_HEADER + kho_load32(bytes + at + F_BODY),
                                                 .length = kho_load32(bytes + at + F_LENGTH)};
    }
    free(bytes);
    return count > 0 && count == earlier + 1 && last == kho_load32(segment + S_FOOTER);
}

bool medium_pick_footer(const struct vdisk *disk, const struct medium_owner *owner,
                        struct kho_random *rng, struct medium_footer *ret_footer)
{
    uint8_t *manifest = medium_read_manifest(disk, owner);
    const uint8_t *chosen = NULL;
    uint32_t sealed = 0;
    for (uint32_t i = 0; manifest != NULL && i < kho_load32(manifest + M_SEGMENTS); i++) {
        const uint8_t *segment = medium_manifest_segment(manifest, i);
        if (segment[S_SEALED] != 0 && rng_below(rng, ++sealed) == 0)
            chosen = segment;
    }
    bool found = chosen != NULL && pick_footer_of_segment(disk, chosen, rng, ret_footer);
    free(manifest);
    return found;
}
