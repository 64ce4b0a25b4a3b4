/* fake_cipher.h: a cheap and deterministic `struct cipher` for the simulator and the unit tests.
 *
 * It hides a text behind a pseudo-random stream, and its tag is a hash. That stops no attacker, but
 * a wrong key, a wrong nonce or a changed byte is detected, and no plaintext is visible. */
#ifndef KHO_TESTS_LIB_FAKE_CIPHER_H
#define KHO_TESTS_LIB_FAKE_CIPHER_H

#include <internal/proto/cipher.h>

#include "tests/lib/fake_crypto.h"

struct fake_cipher {
    struct cipher cipher; /* must be first */
    uint64_t seed, draws;
    /* If not NULL, it is called with each text before that is encrypted. */
    void (*observe)(void *argument, const struct cipher_text *text);
    void *argument;
};

static inline void fake_cipher_apply(const struct cipher_text *text)
{
    uint64_t word = XXH3_64bits_withSeed(text->nonce, sizeof text->nonce,
                                         XXH3_64bits(text->key, sizeof *text->key));
    size_t at = 0;
    for (; at + 8 <= text->len; at += 8, word += UINT64_C(0x9E3779B97F4A7C15))
        kho_store64(text->to + at, kho_load64(text->from + at) ^ word);
    for (; at < text->len; at++, word >>= 8)
        text->to[at] = text->from[at] ^ (uint8_t)word;
}
static inline void fake_cipher_tag(const struct cipher_text *text, const uint8_t *ciphertext,
                                   uint8_t *ret_tag)
{
    const struct crypto_bytes parts[] = {{text->key->bytes, CIPHER_KEY_SIZE},
                                         {text->nonce, CIPHER_NONCE_SIZE},
                                         text->associated,
                                         {ciphertext, text->len}};
    fake_hash(parts, KHO_COUNT_OF(parts), ret_tag, CIPHER_TAG_SIZE);
}
static inline void fake_encrypt(struct cipher *cipher, const struct cipher_text *text,
                                uint8_t *ret_tag)
{
    const struct fake_cipher *self = (const struct fake_cipher *)(const void *)cipher;
    if (self->observe != NULL)
        self->observe(self->argument, text);
    fake_cipher_apply(text);
    fake_cipher_tag(text, text->to, ret_tag);
}
/* Like OpenSSL, it overwrites the output even if the tag does not match. */
static inline int fake_decrypt(struct cipher *cipher, const struct cipher_text *text,
                               const uint8_t *tag)
{
    uint8_t expected[CIPHER_TAG_SIZE];
    (void)cipher;
    fake_cipher_tag(text, text->from, expected);
    fake_cipher_apply(text);
    return fake_signature_equal(tag, expected, sizeof expected) ? 0 : KHO_ECHECKSUM;
}
static inline void fake_derive(struct cipher *cipher, const struct cipher_key *key,
                               struct crypto_bytes context, struct cipher_key *ret_key)
{
    const struct crypto_bytes parts[] = {{key->bytes, CIPHER_KEY_SIZE}, context};
    (void)cipher;
    fake_hash(parts, 2, ret_key->bytes, CIPHER_KEY_SIZE);
}
static inline void fake_random(struct cipher *cipher, uint8_t *to, size_t len)
{
    struct fake_cipher *self = (struct fake_cipher *)(void *)cipher;
    for (size_t i = 0; i < len; i++, self->draws++)
        to[i] = (uint8_t)XXH3_64bits_withSeed(&self->draws, sizeof self->draws, self->seed);
}

/* `seed` determines the random bytes, so each start of a shard needs its own. */
static inline void fake_cipher_init(struct fake_cipher *fake, uint64_t seed)
{
    *fake = (struct fake_cipher){.cipher = {.encrypt = fake_encrypt,
                                            .decrypt = fake_decrypt,
                                            .derive = fake_derive,
                                            .random = fake_random},
                                 .seed = seed};
}
/* Appends the master key with this number. */
static inline void fake_keyring_add(struct keyring *keyring, uint64_t number)
{
    struct fake_cipher fake;
    struct cipher_key key;
    fake_cipher_init(&fake, number);
    fake_random(&fake.cipher, key.bytes, sizeof key.bytes);
    keyring_add(keyring, &fake.cipher, &key);
}

#endif
