/* crypto.h: the cryptography that the cores use.
 *
 * The cores call OpenSSL only for base/sha256.h. A driver gives each of them a `struct crypto`,
 * which holds one party's keys and the CAs that it trusts. security/credentials.h implements it
 * with OpenSSL. The simulator has a cheap and deterministic implementation, so that a seed still
 * replays exactly.
 *
 * The object never changes, and any thread may use it. After a reload, the driver gives the core
 * another one between two steps. No function does I/O or reads a clock. Each may return -ENOMEM. */
#ifndef KHO_INTERNAL_PROTO_CRYPTO_H
#define KHO_INTERNAL_PROTO_CRYPTO_H

#include <internal/proto/principal.h>

#define CRYPTO_DIGEST_SIZE         32u   /* SHA-256 */
#define CRYPTO_NODE_KEY_SIZE       32u   /* an Ed25519 public key */
#define CRYPTO_NODE_SIGNATURE_SIZE 64u   /* an Ed25519 signature */
#define CRYPTO_CHAIN_MAX           8192u /* a certificate and its intermediate CAs */
#define CRYPTO_SIGNATURE_MAX       1024u /* a signature with a certificate's key */

struct crypto_bytes {
    const uint8_t *data;
    size_t len;
};

static inline bool crypto_bytes_equal(struct crypto_bytes a, struct crypto_bytes b)
{
    return kho_bytes_equal(a.data, a.len, b.data, b.len);
}

struct crypto {
    struct principal self;
    /* The party's certificate, followed by its intermediate CAs, each in DER. */
    struct crypto_bytes chain;
    /* The fixed size of the signatures from sign(). Shorter signatures are padded to it. */
    uint32_t signature_size;
    /* The public key that verifies this node's signatures (the node key). Zero for a client. */
    uint8_t node_key[CRYPTO_NODE_KEY_SIZE];

    /* Computes the SHA-256 of the concatenation of `count` parts. */
    int (*digest)(const struct crypto_bytes *parts, size_t count,
                  uint8_t ret_digest[CRYPTO_DIGEST_SIZE]);

    /* Signs a message with the certificate's key, and writes `signature_size` bytes. */
    int (*sign)(const struct crypto *crypto, struct crypto_bytes message, uint8_t *ret_signature);
    /* Checks that `chain` is a valid certificate of this party's domain at `time_s`, issued by a
     * trusted CA, and that its key has signed the message. It accepts only the encoding that sign()
     * produces, so nobody can derive a second valid signature from a first one. Returns 0,
     * KHO_ECERTEXPIRED, KHO_ECERTISSUER, KHO_ECERTNAME or KHO_ESIGNATURE. */
    int (*verify)(const struct crypto *crypto, struct crypto_bytes chain, uint64_t time_s,
                  struct crypto_bytes message, struct crypto_bytes signature,
                  struct principal *ret_signer);

    /* Signs a message with the node key. Only a node may call it. */
    int (*node_sign)(const struct crypto *crypto, struct crypto_bytes message,
                     uint8_t ret_signature[CRYPTO_NODE_SIGNATURE_SIZE]);
    /* Checks a signature by any node key. Returns 0 or KHO_ESIGNATURE. */
    int (*node_verify)(const uint8_t key[CRYPTO_NODE_KEY_SIZE], struct crypto_bytes message,
                       const uint8_t signature[CRYPTO_NODE_SIGNATURE_SIZE]);
};

/* Computes the id by which a HELLO and the map name a node key: the first half of its SHA-256. */
static inline int crypto_node_key_id(const struct crypto *crypto,
                                     const uint8_t key[CRYPTO_NODE_KEY_SIZE], struct kho_id *ret_id)
{
    uint8_t digest[CRYPTO_DIGEST_SIZE];
    int status = crypto->digest(&(struct crypto_bytes){key, CRYPTO_NODE_KEY_SIZE}, 1, digest);
    if (status == 0)
        memcpy(ret_id->bytes, digest, sizeof ret_id->bytes);
    return status;
}

#endif
