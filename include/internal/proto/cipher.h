/* cipher.h: encryption at rest: the primitives, the keyring and the envelope.
 *
 * Data is encrypted with random *data keys*, one per file. A file that lists data keys stores them
 * in an *envelope*, which is encrypted with a *master key* (a key-encryption key). The admin
 * supplies the master keys, and kho never stores them. To rotate a master key, only the envelopes
 * are written again.
 *
 * The cores do not call OpenSSL. security/openssl_cipher.h implements `struct cipher`, and the
 * simulator has a cheap and deterministic implementation.
 *
 * An envelope (64 bytes, and the length of its contents)
 *   off len field
 *     0  16 key_id       of the master key
 *    16  32 salt         random for each envelope
 *    48  16 tag
 *    64   … the encrypted contents
 *
 * Its key is HMAC-SHA-256(master key, the text "kho envelope", a zero, the salt). That key is used
 * only once, so the nonce is zero. The tag also covers associated data that the caller chooses,
 * usually the rest of the file. The id of a master key is the first half of HMAC-SHA-256(master
 * key, the text "kho key id", a zero). With it, a reader can tell a missing key from damage. */
#ifndef KHO_INTERNAL_PROTO_CIPHER_H
#define KHO_INTERNAL_PROTO_CIPHER_H

#include <internal/proto/crypto.h>
#include <kho/error.h>

#define CIPHER_KEY_SIZE   32u
#define CIPHER_NONCE_SIZE 12u
#define CIPHER_TAG_SIZE   16u
#define KEYRING_KEYS_MAX  8u
#define ENVELOPE_HEADER   64u

struct cipher_key {
    uint8_t bytes[CIPHER_KEY_SIZE];
};

/* The arguments of an encryption or decryption. Never encrypt twice with one key and nonce. */
struct cipher_text {
    const struct cipher_key *key;
    uint8_t nonce[CIPHER_NONCE_SIZE];
    struct crypto_bytes associated; /* authenticated, but not encrypted */
    const uint8_t *from;
    uint8_t *to; /* the output buffer: either equal to `from`, or not overlapping it */
    size_t len;  /* the size of the input and of the output; below 2 GiB */
};

/* The encryption primitives. A cipher has state, so only one thread may use it at a time. It
 * allocates all that it needs when it is created, and therefore only decrypt() can fail. */
struct cipher {
    /* Encrypts with AES-256-GCM. */
    void (*encrypt)(struct cipher *cipher, const struct cipher_text *text,
                    uint8_t ret_tag[CIPHER_TAG_SIZE]);
    /* Decrypts. Returns 0, or KHO_ECHECKSUM if the tag does not match; then discard the output. */
    int (*decrypt)(struct cipher *cipher, const struct cipher_text *text,
                   const uint8_t tag[CIPHER_TAG_SIZE]);
    /* Computes the HMAC-SHA-256 of `context`. */
    void (*derive)(struct cipher *cipher, const struct cipher_key *key, struct crypto_bytes context,
                   struct cipher_key *ret_key);
    /* Fills a buffer with unpredictable bytes. */
    void (*random)(struct cipher *cipher, uint8_t *to, size_t len);
};

/* The master keys. The first encrypts new envelopes. The others only decrypt older envelopes. */
struct keyring {
    uint32_t count; /* the number of keys; 0 if nothing is encrypted */
    struct master_key {
        struct kho_id id;
        struct cipher_key key;
    } keys[KEYRING_KEYS_MAX];
};

/* Appends a master key. The keyring must not be full. */
static inline void keyring_add(struct keyring *keyring, struct cipher *cipher,
                               const struct cipher_key *key)
{
    static const uint8_t label[] = "kho key id";
    struct cipher_key digest;
    KHO_ASSERT(keyring->count < KEYRING_KEYS_MAX);
    struct master_key *master = &keyring->keys[keyring->count++];
    cipher->derive(cipher, key, (struct crypto_bytes){label, sizeof label}, &digest);
    memcpy(master->id.bytes, digest.bytes, sizeof master->id.bytes);
    master->key = *key;
}

/* Returns the master key with this id, or NULL. */
static inline const struct master_key *keyring_find(const struct keyring *keyring,
                                                    const struct kho_id *id)
{
    for (uint32_t i = 0; i < keyring->count; i++)
        if (kho_id_equal(&keyring->keys[i].id, id))
            return &keyring->keys[i];
    return NULL;
}

/* Returns the short form of a key's id, which messages and statistics show as 8 hex digits. */
static inline uint32_t key_id_short(const struct kho_id *id)
{
    return __builtin_bswap32(kho_load32(id->bytes));
}

static inline struct kho_id envelope_key_id(const uint8_t envelope[ENVELOPE_HEADER])
{
    struct kho_id id;
    memcpy(id.bytes, envelope, sizeof id.bytes);
    return id;
}

static inline void envelope_derive(struct cipher *cipher, const struct master_key *master,
                                   const uint8_t envelope[ENVELOPE_HEADER],
                                   struct cipher_key *ret_key)
{
    uint8_t context[13 + 32] = "kho envelope";
    memcpy(context + 13, envelope + 16, 32);
    cipher->derive(cipher, &master->key, (struct crypto_bytes){context, sizeof context}, ret_key);
}

/* Encrypts an envelope with the first key of the keyring. The caller has put `len` bytes of
 * contents at envelope + ENVELOPE_HEADER, and they are encrypted in place. */
static inline void envelope_close(struct cipher *cipher, const struct keyring *keyring,
                                  struct crypto_bytes associated, uint8_t *envelope, size_t len)
{
    struct cipher_key key;
    uint8_t *contents = envelope + ENVELOPE_HEADER;
    KHO_ASSERT(keyring->count > 0);
    memcpy(envelope, keyring->keys[0].id.bytes, 16);
    cipher->random(cipher, envelope + 16, 32);
    envelope_derive(cipher, &keyring->keys[0], envelope, &key);
    const struct cipher_text text = {
        .key = &key, .associated = associated, .from = contents, .to = contents, .len = len};
    cipher->encrypt(cipher, &text, envelope + 48);
}

/* Decrypts the `len` bytes of an envelope's contents. Returns 0, KHO_EWRONGKEY if the keyring lacks
 * its master key, or KHO_ECHECKSUM if it or the associated data has been changed. Verify a checksum
 * of the file first, so that a damaged key id is not taken for a missing key. */
static inline int envelope_open(struct cipher *cipher, const struct keyring *keyring,
                                struct crypto_bytes associated, const uint8_t *envelope, size_t len,
                                uint8_t *ret_contents)
{
    struct cipher_key key;
    struct kho_id id = envelope_key_id(envelope);
    const struct master_key *master = keyring_find(keyring, &id);
    if (master == NULL)
        return KHO_EWRONGKEY;
    envelope_derive(cipher, master, envelope, &key);
    struct cipher_text text = {
        .key = &key, .associated = associated, .from = envelope + ENVELOPE_HEADER, .len = len};
    text.to = ret_contents;
    return cipher->decrypt(cipher, &text, envelope + 48);
}

#endif
