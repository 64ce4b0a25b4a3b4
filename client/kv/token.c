/* token.c: encodes and checks the token of a write that ended in doubt.
 *
 *   off len field
 *     0   4 magic      "khoT"
 *     4   1 format     1
 *     5   1 flags      1 for a deletion
 *     6   2 reserved   0
 *     8   8 counter    the version's counter, 1 to KHO_COUNTER_CEILING
 *    16   4 writer
 *    20   4 value_len
 *    24  16 key        XXH3-128 of the key, seeded with the XXH3-64 of the collection's name
 *    40  16 content    content hash of the value; zero for a deletion
 *    56   8 checksum   XXH3-64 of the preceding 56 bytes
 *
 * The token identifies the collection by name, so it can be checked at submission, without a
 * map. */
#include "client/kv/token.h"

#define TOKEN_MAGIC     0x546F686Bu
#define TOKEN_TOMBSTONE 1u

static void token_key(const struct key_op *key_op, uint8_t *to)
{
    const char *name = key_op->call->collection_name;
    XXH128_canonical_t canonical;
    uint64_t seed = XXH3_64bits(name, strlen(name));
    XXH128_canonicalFromHash(&canonical, XXH3_128bits_withSeed(key_op->key, key_op->key_len, seed));
    memcpy(to, canonical.digest, 16);
}

static void token_encode(const struct key_op *key_op, uint8_t *to)
{
    memset(to, 0, sizeof(struct kho_token));
    kho_store32(to, TOKEN_MAGIC);
    to[4] = 1;
    to[5] = key_op->tombstone ? TOKEN_TOMBSTONE : 0;
    kho_store64(to + 8, key_op->version.counter);
    kho_store32(to + 16, key_op->version.writer);
    kho_store32(to + 20, key_op->value_len);
    token_key(key_op, to + 24);
    memcpy(to + 40, key_op->content_hash.bytes, 16);
    kho_store64(to + 56, XXH3_64bits(to, 56));
}

void token_make(const struct key_op *key_op, struct kho_token *ret)
{
    token_encode(key_op, ret->bytes);
}

int token_check(const struct kho_token *token, struct key_op *key_op)
{
    struct version before = key_op->version;
    struct kho_token expected;
    key_op->version = (struct version){.counter = kho_load64(token->bytes + 8),
                                       .writer = kho_load32(token->bytes + 16)};
    if (key_op->version.counter >= 1 && key_op->version.counter <= KHO_COUNTER_CEILING) {
        token_encode(key_op, expected.bytes);
        if (memcmp(expected.bytes, token->bytes, sizeof expected.bytes) == 0)
            return 0;
    }
    key_op->version = before;
    return KHO_ETOKEN;
}
