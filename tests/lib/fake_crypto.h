/* fake_crypto.h: a cheap and deterministic `struct crypto` for the simulator and the unit tests.
 *
 * A signature is a hash of the message and the signer's public identity, and a certificate is the
 * principal's fields with the number of its CA. That stops no real attacker. A simulated attacker
 * signs only with its own object, so for it the signatures are as good as real ones. */
#ifndef KHO_TESTS_LIB_FAKE_CRYPTO_H
#define KHO_TESTS_LIB_FAKE_CRYPTO_H

#include <internal/proto/crypto.h>
#include <kho/error.h>

#define FAKE_SIGNATURE_SIZE 16u
#define FAKE_FOREVER_S      (UINT64_C(1) << 40)

/* The object points into itself, so it must not be copied. */
struct fake_crypto {
    struct crypto crypto; /* must be first */
    struct fake_certificate {
        struct principal principal;
        uint64_t ca; /* a party trusts only its own CA */
    } certificate;
};

/* Fills `len` bytes, a multiple of 16, with a hash of the parts. */
static inline void fake_hash(const struct crypto_bytes *parts, size_t count, uint8_t *ret,
                             size_t len)
{
    XXH3_state_t state;
    XXH3_128bits_reset(&state);
    for (size_t i = 0; i < count; i++)
        XXH3_128bits_update(&state, parts[i].data, parts[i].len);
    XXH128_hash_t hash = XXH3_128bits_digest(&state);
    for (size_t at = 0; at < len; at += 16) {
        kho_store64(ret + at, hash.low64 + at);
        kho_store64(ret + at + 8, hash.high64);
    }
}
/* Compares without memcmp(), whose arguments a fuzzer sees. It would copy the expected signature
 * into its input. */
static inline bool fake_signature_equal(const uint8_t *a, const uint8_t *b, size_t len)
{
    uint8_t difference = 0;
    for (size_t i = 0; i < len; i++)
        difference |= a[i] ^ b[i];
    return difference == 0;
}
static inline int fake_digest(const struct crypto_bytes *parts, size_t count, uint8_t *ret_digest)
{
    fake_hash(parts, count, ret_digest, CRYPTO_DIGEST_SIZE);
    return 0;
}
static inline int fake_sign(const struct crypto *crypto, struct crypto_bytes message,
                            uint8_t *ret_signature)
{
    const struct crypto_bytes parts[] = {crypto->chain, message};
    fake_hash(parts, 2, ret_signature, FAKE_SIGNATURE_SIZE);
    return 0;
}
static inline int fake_verify(const struct crypto *crypto, struct crypto_bytes chain,
                              uint64_t time_s, struct crypto_bytes message,
                              struct crypto_bytes signature, struct principal *ret_signer)
{
    const struct fake_crypto *self = (const struct fake_crypto *)(const void *)crypto;
    const struct crypto_bytes parts[] = {chain, message};
    struct fake_certificate certificate;
    uint8_t expected[FAKE_SIGNATURE_SIZE];
    fake_hash(parts, 2, expected, sizeof expected);
    if (chain.len != sizeof certificate || signature.len != sizeof expected ||
        !fake_signature_equal(signature.data, expected, sizeof expected))
        return KHO_ESIGNATURE;
    memcpy(&certificate, chain.data, sizeof certificate);
    if (certificate.ca != self->certificate.ca)
        return KHO_ECERTISSUER;
    if (time_s < certificate.principal.not_before_s || time_s > certificate.principal.not_after_s)
        return KHO_ECERTEXPIRED;
    *ret_signer = certificate.principal;
    return 0;
}
static inline int fake_node_sign(const struct crypto *crypto, struct crypto_bytes message,
                                 uint8_t *ret_signature)
{
    const struct crypto_bytes parts[] = {{crypto->node_key, CRYPTO_NODE_KEY_SIZE}, message};
    fake_hash(parts, 2, ret_signature, CRYPTO_NODE_SIGNATURE_SIZE);
    return 0;
}
static inline int fake_node_verify(const uint8_t *key, struct crypto_bytes message,
                                   const uint8_t *signature)
{
    const struct crypto_bytes parts[] = {{key, CRYPTO_NODE_KEY_SIZE}, message};
    uint8_t expected[CRYPTO_NODE_SIGNATURE_SIZE];
    fake_hash(parts, 2, expected, sizeof expected);
    return fake_signature_equal(signature, expected, sizeof expected) ? 0 : KHO_ESIGNATURE;
}

/* Creates credentials from CA 0 that never expire. Different values of `key` give different keys,
 * and a node's key also selects its node key. */
static inline void fake_crypto_init(struct fake_crypto *fake, enum kho_role role, const char *name,
                                    uint64_t key)
{
    memset(fake, 0, sizeof *fake); /* the certificate's padding is signed too */
    struct principal *principal = &fake->certificate.principal;
    const struct crypto_bytes parts[] = {{(const uint8_t *)name, strlen(name)},
                                         {(const uint8_t *)&key, sizeof key}};
    KHO_ASSERT(parts[0].len <= KHO_PRINCIPAL_NAME_MAX);
    principal->role = (uint8_t)role;
    memcpy(principal->name, name, parts[0].len);
    fake_hash(parts, 2, principal->fingerprint, KHO_FINGERPRINT_SIZE);
    principal->not_after_s = FAKE_FOREVER_S;
    fake->crypto =
        (struct crypto){.self = *principal,
                        .chain = {(const uint8_t *)&fake->certificate, sizeof fake->certificate},
                        .signature_size = FAKE_SIGNATURE_SIZE,
                        .digest = fake_digest,
                        .sign = fake_sign,
                        .verify = fake_verify,
                        .node_sign = fake_node_sign,
                        .node_verify = fake_node_verify};
    if (role == KHO_ROLE_NODE)
        fake_hash(parts, 2, fake->crypto.node_key, CRYPTO_NODE_KEY_SIZE);
}
static inline void fake_crypto_set_period(struct fake_crypto *fake, uint64_t not_before_s,
                                          uint64_t not_after_s)
{
    fake->certificate.principal.not_before_s = fake->crypto.self.not_before_s = not_before_s;
    fake->certificate.principal.not_after_s = fake->crypto.self.not_after_s = not_after_s;
}

#endif
