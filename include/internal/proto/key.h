/* key.h: the hash, partition and fingerprint of a key.
 *
 * The key hash is the SHA-256 of { the cluster's seed 8, the collection id 4, the key }. Bytes 0 to
 * 7 of the digest are its low half, and bytes 8 to 15 its high half. All integers are
 * little-endian. SECURITY.md describes the effect of a collision, and the effort to craft one.
 *
 * The placement key is the part of the key before the collection's first separator byte, or the
 * whole key by default. A key's partition is the low 64 bits of the key hash of its placement key,
 * modulo the number of partitions P, which is a power of two.
 *
 * The fingerprint identifies a key within the index of one (collection, partition). It has 72 bits:
 * the high 64 bits of the key hash, and the top 8 of the low 64. None of these bits affects the
 * partition, because P <= 2^16. Listings are in fingerprint order.
 *
 * The keys with one placement key are a group. The first 16 bits of a key's hash are replaced by
 * those of its placement key's hash. A group is then one short range of fingerprints, which can be
 * listed without the rest of the partition. Bits 16 to 47 of the low half also come from the
 * placement key's hash. They identify the group in the audit log. */
#ifndef KHO_INTERNAL_PROTO_KEY_H
#define KHO_INTERNAL_PROTO_KEY_H

#include <internal/base/base.h>
#include <internal/base/hash.h>
#include <internal/base/sha256.h>
#include <kho/limits.h>

#define KHO_NAME_MAX       64u
#define KHO_NO_SEPARATOR   0xFFFFu
#define KHO_PARTITIONS_MAX (1u << 13)

struct key_hash {
    uint64_t low;
    uint64_t high;
};

struct key_fingerprint {
    uint64_t high;
    uint8_t low;
};

static inline struct key_hash key_hash(uint32_t collection, const void *key, size_t key_len,
                                       uint64_t seed)
{
    uint8_t bytes[12 + KHO_KEY_MAX], digest[SHA256_DIGEST_LENGTH];
    KHO_ASSERT(key_len <= KHO_KEY_MAX);
    kho_store64(bytes, seed);
    kho_store32(bytes + 8, collection);
    memcpy(bytes + 12, key, key_len);
    kho_sha256(bytes, 12 + key_len, digest);
    return (struct key_hash){.low = kho_load64(digest), .high = kho_load64(digest + 8)};
}

/* Returns the partition of a key. `hash` is key_hash() of the whole key. `separator` is a byte
 * value or KHO_NO_SEPARATOR. A second hash is computed only if the key contains the separator. */
static inline uint32_t key_partition(uint32_t collection, const void *key, size_t key_len,
                                     uint64_t seed, uint16_t separator, uint32_t partitions,
                                     struct key_hash hash)
{
    if (separator != KHO_NO_SEPARATOR) {
        const char *end = (const char *)memchr(key, separator, key_len);
        if (end != NULL)
            hash = key_hash(collection, key, (size_t)(end - (const char *)key), seed);
    }
    return (uint32_t)(hash.low & (partitions - 1));
}

/* The bits of key_hash.high and key_fingerprint.high that are equal for all keys of a group. */
#define KHO_GROUP_MASK (UINT64_C(0xFFFF) << 48)
/* The position of the 32 bits of key_hash.low that are equal for all keys of a group. */
#define KHO_GROUP_TAG_SHIFT 16

/* What determines the hashes and partitions of a collection's keys; see map_key_scheme(). */
struct key_scheme {
    uint64_t seed;
    uint32_t collection;
    uint32_t partitions;
    uint16_t separator; /* a byte value, or KHO_NO_SEPARATOR */
};

/* Returns the length of the placement key: the part of `key` before its first separator. */
static inline size_t key_placement_len(uint16_t separator, const void *key, size_t key_len)
{
    if (separator == KHO_NO_SEPARATOR)
        return key_len;
    const char *end = (const char *)memchr(key, separator, key_len);
    return end != NULL ? (size_t)(end - (const char *)key) : key_len;
}

/* In a collection of objects (client/lib/object/key.h), the key of a head is the object's name,
 * which never contains the byte FF. The key of an upload's marker is the name, the separator, FF
 * and the upload's id. The keys of its parts and chunks begin with that of its marker. These are
 * the numbers of bytes after the name. */
enum { OBJECT_KEY_MARKER_SUFFIX = 2 + 16, OBJECT_KEY_PART_SUFFIX = OBJECT_KEY_MARKER_SUFFIX + 2 };

/* Returns the length of the name of the object to which the key belongs. */
static inline size_t object_key_name_len(const void *key, size_t key_len)
{
    size_t len = key_placement_len(0xFF, key, key_len);
    return len < key_len && len > 1 ? len - 1 : key_len;
}

/* Returns true if such a record would replace an object with a value that cannot be a head, because
 * it lacks the magic of client/lib/object/head.h. */
static inline bool object_rejects(const void *key, size_t key_len, const void *value, size_t len)
{
    return (len < 4 || memcmp(value, "khoO", 4) != 0) &&
           object_key_name_len(key, key_len) == key_len;
}

/* Returns the partition of a key, and stores the hash under which nodes know the key. This works
 * for every collection, whereas key_hash() is right only for one without a separator. */
static inline uint32_t key_locate(const struct key_scheme *scheme, const void *key, size_t key_len,
                                  struct key_hash *ret_hash)
{
    struct key_hash hash = key_hash(scheme->collection, key, key_len, scheme->seed), group = hash;
    size_t placement_len = key_placement_len(scheme->separator, key, key_len);
    if (placement_len < key_len) {
        group = key_hash(scheme->collection, key, placement_len, scheme->seed);
        const uint64_t tag_mask = (uint64_t)UINT32_MAX << KHO_GROUP_TAG_SHIFT;
        hash.low = (group.low & tag_mask) | (hash.low & ~tag_mask);
        hash.high = (group.high & KHO_GROUP_MASK) | (hash.high & ~KHO_GROUP_MASK);
    }
    *ret_hash = hash;
    return (uint32_t)(group.low & (scheme->partitions - 1));
}

static inline struct key_fingerprint key_fingerprint(struct key_hash hash)
{
    return (struct key_fingerprint){.high = hash.high, .low = (uint8_t)(hash.low >> 56)};
}
static inline int key_fingerprint_compare(struct key_fingerprint a, struct key_fingerprint b)
{
    if (a.high != b.high)
        return a.high < b.high ? -1 : 1;
    return (int)a.low - (int)b.low;
}

/* Returns the content hash: the unseeded XXH3-128 of the uncompressed value, in canonical byte
 * order. It detects corruption, but not forgery. */
static inline struct kho_id content_hash(const void *value, size_t len)
{
    struct kho_id id;
    XXH128_hash_t hash = XXH3_128bits(value, len);
    kho_store64(id.bytes, __builtin_bswap64(hash.high64));
    kho_store64(id.bytes + 8, __builtin_bswap64(hash.low64));
    return id;
}

static inline bool key_name_valid(const char *name, size_t len)
{
    if (len < 1 || len > KHO_NAME_MAX)
        return false;
    for (size_t i = 0; i < len; i++) {
        char c = name[i];
        bool ok =
            (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '.' || c == '_' || c == '-';
        if (!ok)
            return false;
    }
    return true;
}

#endif
