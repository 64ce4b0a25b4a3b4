/* map_signature.h: signs a cluster map, and decides whether a map may follow another.
 *
 * Anyone may relay a map, so nodes and clients both check every map that they receive. The signed
 * message is the text "kho map" with its terminating zero, followed by the SHA-256 of the whole map
 * without its hash field and its signature. */
#ifndef KHO_PROTO_MAP_SIGNATURE_H
#define KHO_PROTO_MAP_SIGNATURE_H

#include <base/mutation.h>
#include <proto/map.h>

#define MAP_SIGNED_PREFIX "kho map"
#define MAP_SIGNED_SIZE   (sizeof MAP_SIGNED_PREFIX + CRYPTO_DIGEST_SIZE)

static inline int map_signed_message(const struct crypto *crypto, const uint8_t *bytes,
                                     size_t signature_offset, uint8_t ret[MAP_SIGNED_SIZE])
{
    const struct crypto_bytes parts[] = {{bytes, 32}, {bytes + 48, signature_offset - 48}};
    memcpy(ret, MAP_SIGNED_PREFIX, sizeof MAP_SIGNED_PREFIX);
    return crypto->digest(parts, 2, ret + sizeof MAP_SIGNED_PREFIX);
}

/* Names `crypto` as the signer in the parts of a secured map. Call it before map_size(). */
static inline void map_parts_set_signer(struct map_parts *parts, const struct crypto *crypto)
{
    parts->security.chain = crypto->chain.data;
    parts->security.chain_len = (uint16_t)crypto->chain.len;
    parts->security.signature_len = (uint16_t)crypto->signature_size;
}

/* Signs a map that map_encode() has written with this signer, and updates its hash. Returns 0 or an
 * error of `crypto`. */
static inline int map_sign(const struct crypto *crypto, uint8_t *bytes, size_t length)
{
    uint8_t message[MAP_SIGNED_SIZE];
    size_t offset = length - crypto->signature_size;
    int status = map_signed_message(crypto, bytes, offset, message);
    if (status == 0)
        status =
            crypto->sign(crypto, (struct crypto_bytes){message, sizeof message}, bytes + offset);
    if (status == 0)
        memcpy(bytes + 32, map_hash(bytes, length).bytes, 16);
    return status;
}

/* Checks the signature of a signed map, and that its signer's certificate is valid at `time_s`.
 * Returns 0 or an error of crypto->verify(). */
static inline int map_signer(const struct crypto *crypto, const struct map *map, uint64_t time_s,
                             struct principal *ret_signer)
{
    const struct map_security *s = &map->security;
    uint8_t message[MAP_SIGNED_SIZE];
    size_t offset = map->length - s->signature_len;
    int status = map_signed_message(crypto, map->bytes, offset, message);
    if (status != 0)
        return status;
    return crypto->verify(crypto, (struct crypto_bytes){s->chain, s->chain_len}, time_s,
                          (struct crypto_bytes){message, sizeof message},
                          (struct crypto_bytes){map->bytes + offset, s->signature_len}, ret_signer);
}

#endif
