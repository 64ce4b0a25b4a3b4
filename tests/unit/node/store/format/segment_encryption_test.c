/* segment_encryption_test.c: tests the formats of an encrypted segment and manifest with the real
 * cipher. */
#include <internal/security/openssl_cipher.h>

#include "node/base/env.h"
#include "node/store/format/footer.h"
#include "node/store/format/manifest_keys.h"
#include "tests/lib/unit.h"

enum { OFFSET = 8192, BODY = 100, CHECKSUM = 176, BLOCK_HASH = 96, FOOTER_HASH = 160 };

static struct identity g_identity = {
    .cluster = {{1}},
    .incarnation = {{2}},
    .encryption = {.key = {{3}}, .nonce_prefix = UINT64_C(0x0807060504030201)}};

static int setup(void **state)
{
    (void)state;
    return openssl_cipher_create(&g_identity.encryption.cipher);
}

static int teardown(void **state)
{
    (void)state;
    openssl_cipher_destroy(g_identity.encryption.cipher);
    return 0;
}

/* Recomputes the hash of the body and the checksum of the header, as an attacker would. */
static void checksums_fix(uint8_t *unit, size_t hash_at, size_t body_len)
{
    if (body_len > 0)
        memcpy(unit + hash_at, content_hash(unit + BLOCK_HEADER, body_len).bytes, 16);
    memcpy(unit + CHECKSUM, content_hash(unit, CHECKSUM).bytes, 16);
}

/* Returns true if the byte at `at` belongs to one of the two fields that checksums_fix() writes. */
static bool is_checksum(size_t at, size_t hash_at)
{
    return (at >= hash_at && at < hash_at + 16) || (at >= CHECKSUM && at < BLOCK_HEADER);
}

static void block_make(uint8_t block[BLOCK_HEADER + BODY])
{
    const struct block_header header = {.sequence = 5,
                                        .segment = 3,
                                        .offset = OFFSET,
                                        .raw_len = BODY,
                                        .stored_len = BODY,
                                        .records = 1};
    memset(block + BLOCK_HEADER, 'v', BODY);
    block_encrypt(&header, &g_identity, block);
}

/* Decrypts a block by hand, with the offsets that block.h and encryption.h document. */
static void block_has_the_documented_format(void **state)
{
    uint8_t block[BLOCK_HEADER + BODY], body[BODY], expected[BODY];
    struct block_header header;
    struct identity plain = g_identity;
    struct cipher *cipher = g_identity.encryption.cipher;
    const struct cipher_text text = {.key = &g_identity.encryption.key,
                                     .nonce = {1, 2, 3, 4, 5, 6, 7, 8, 0, OFFSET >> 8, 0, 0},
                                     .associated = {block, 96},
                                     .from = block + BLOCK_HEADER,
                                     .to = body,
                                     .len = BODY};
    (void)state;
    block_make(block);
    memset(expected, 'v', BODY);
    assert_memory_equal(block + 144, text.nonce, 8);
    assert_int_equal(cipher->decrypt(cipher, &text, block + 152), 0);
    assert_memory_equal(body, expected, BODY);
    assert_int_equal(block_header_decode(block, &g_identity, &header), 0);
    assert_true(block_body_matches(&header, block + BLOCK_HEADER));
    assert_true(block_open(&header, &g_identity, block));
    assert_memory_equal(block + BLOCK_HEADER, expected, BODY);
    plain.encryption.cipher = NULL;
    assert_int_equal(block_header_decode(block, &plain, &header), KHO_EMALFORMED);
}

static void every_byte_of_a_block_is_authenticated(void **state)
{
    (void)state;
    for (size_t at = 0; at < BLOCK_HEADER + BODY; at++) {
        uint8_t block[BLOCK_HEADER + BODY];
        struct block_header header;
        block_make(block);
        block[at] ^= 4;
        checksums_fix(block, BLOCK_HASH, BODY);
        bool accepted = block_header_decode(block, &g_identity, &header) == 0 &&
                        header.stored_len <= BODY && block_open(&header, &g_identity, block);
        assert_int_equal(accepted, is_checksum(at, BLOCK_HASH));
    }
}

enum { LARGE = BLOCK_RAW_MAX + 1, KEY_PART_END = BLOCK_HEADER + 1096 };

static void split_block_make(const struct identity *identity, uint8_t block[BLOCK_HEADER + LARGE])
{
    const struct block_header header = {
        .segment = 3, .offset = OFFSET, .raw_len = LARGE, .stored_len = LARGE, .records = 1};
    memset(block + BLOCK_HEADER, 'v', LARGE);
    block_seal(header, identity, block);
}

/* Decrypts both parts by hand. Their nonces differ. */
static void split_block_has_the_documented_format(void **state)
{
    static uint8_t block[BLOCK_HEADER + LARGE], body[LARGE], expected[LARGE];
    struct cipher *cipher = g_identity.encryption.cipher;
    struct cipher_text text = {.key = &g_identity.encryption.key,
                               .nonce = {1, 2, 3, 4, 5, 6, 7, 8, 1, OFFSET >> 8, 0, 0},
                               .associated = {block, 96},
                               .from = block + BLOCK_HEADER,
                               .to = body,
                               .len = 1096};
    (void)state;
    split_block_make(&g_identity, block);
    assert_int_equal(block[85], 1);
    assert_int_equal(cipher->decrypt(cipher, &text, block + 112), 0);

    text.nonce[8] = 0;
    text.from += 1096;
    text.to += 1096;
    text.len = LARGE - 1096;
    assert_int_equal(cipher->decrypt(cipher, &text, block + 152), 0);
    memset(expected, 'v', LARGE);
    assert_memory_equal(body, expected, LARGE);
}

/* A read of the key checks all that it uses, and a read of the whole block checks everything. */
static void every_byte_of_a_split_block_is_authenticated(void **state)
{
    static uint8_t block[BLOCK_HEADER + LARGE], copy[sizeof block];
    (void)state;
    for (size_t at = 0; at < sizeof block; at += at <= KEY_PART_END ? 1 : 101) {
        struct block_header header;
        split_block_make(&g_identity, block);
        block[at] ^= at == 85 ? 1 : 4;
        checksums_fix(block, BLOCK_HASH, LARGE);
        memcpy(copy, block, sizeof block);

        bool valid =
            block_header_decode(block, &g_identity, &header) == 0 && header.stored_len <= LARGE;
        bool is_of_value = at >= KEY_PART_END || (at >= 152 && at < 168);
        assert_int_equal(valid && block_open(&header, &g_identity, block),
                         is_checksum(at, BLOCK_HASH));
        assert_int_equal(valid && header.split && block_open_key(&header, &g_identity, copy),
                         is_checksum(at, BLOCK_HASH) || is_of_value);
    }
}

/* After a crash, the same place may be written again with the same lengths. The key of one write
 * does not open together with the value of the other. */
static void parts_of_two_writes_do_not_mix(void **state)
{
    static uint8_t first[BLOCK_HEADER + LARGE], second[sizeof first];
    struct identity restarted = g_identity;
    struct block_header header;
    (void)state;
    restarted.encryption.nonce_prefix++;
    split_block_make(&g_identity, first);
    split_block_make(&restarted, second);

    memcpy(second + 112, first + 112, CIPHER_TAG_SIZE);
    memcpy(second + BLOCK_HEADER, first + BLOCK_HEADER, 1096);
    checksums_fix(second, BLOCK_HASH, LARGE);
    assert_int_equal(block_header_decode(second, &g_identity, &header), 0);
    assert_false(block_open(&header, &g_identity, second));
}

static void every_byte_of_a_commit_header_is_authenticated(void **state)
{
    (void)state;
    for (size_t at = 0; at < COMMIT_HEADER; at++) {
        uint8_t commit[COMMIT_HEADER];
        struct commit_header header = {.sequence = 50, .offset = OFFSET, .length = 4096};
        struct kho_id checksum;
        commit_header_encode(&header, &g_identity, commit, &checksum);
        commit[at] ^= 4;
        checksums_fix(commit, 0, 0);
        bool accepted = commit_header_decode(commit, &g_identity, &header, &checksum) == 0;
        assert_int_equal(accepted, at >= CHECKSUM);
    }
}

static void every_byte_of_a_footer_is_authenticated(void **state)
{
    static uint8_t original[2 * SEGMENT_PAGE], bytes[sizeof original];
    struct shard_env env;
    struct footer_builder builder;
    struct footer_header written = {.segment = 3, .offset = OFFSET, .last = 5};
    const struct footer_entry entry = {.fingerprint = {77, 7},
                                       .version = {9, 1},
                                       .location = (4096 + COMMIT_HEADER) / BLOCK_ALIGN << 6};
    (void)state;
    env_init(&env, 64 << 20, 1);
    assert_int_equal(footer_builder_init(&builder, &env, 1), 0);
    footer_builder_add_commit(&builder, 4096, 5, 1);
    footer_builder_add(&builder, &entry);
    footer_encode(&builder, &g_identity, 4096, &written, original);
    footer_builder_fini(&builder);
    for (size_t at = 0; at < FOOTER_HEADER + written.body + 8; at++) {
        struct footer_header header;
        struct footer footer;
        memcpy(bytes, original, sizeof bytes);
        bytes[at] ^= 4;
        checksums_fix(bytes, FOOTER_HASH, written.body);
        bool accepted = footer_header_decode(bytes, &g_identity, &header) == 0 &&
                        header.length <= sizeof bytes &&
                        footer_open(bytes, &header, &g_identity, &footer) == 0;
        assert_int_equal(accepted, is_checksum(at, FOOTER_HASH));
    }
}

static int manifest_read(struct shard_env *env, const struct keyring *keyring, const uint8_t *bytes,
                         size_t len, struct cipher_key *ret_key)
{
    struct manifest manifest;
    manifest_init(&manifest, env);
    manifest.cipher = g_identity.encryption.cipher;
    manifest.keyring = keyring;
    int error = manifest_decode(&manifest, bytes, len);
    if (error == 0)
        *ret_key = manifest_segment(&manifest, 0)->key;
    manifest_fini(&manifest);
    return error;
}

/* Damage is never taken for a missing key, and no change with a new checksum is accepted. */
static void every_byte_of_a_manifest_is_authenticated(void **state)
{
    uint8_t bytes[1024];
    struct shard_env env;
    struct manifest manifest;
    struct keyring keyring = {0};
    struct segment segment = {.id = 1, .size = SEGMENT_UNIT, .alignment = 4096};
    struct cipher_key key;
    struct kho_id id;
    (void)state;
    env_init(&env, 64 << 20, 1);
    keyring_add(&keyring, g_identity.encryption.cipher, &(struct cipher_key){{4}});
    manifest_init(&manifest, &env);
    manifest.cipher = g_identity.encryption.cipher;
    manifest.keyring = &keyring;
    manifest.identity.cluster = g_identity.cluster;
    manifest.shard_count = 1;
    manifest_keys_start(&manifest);
    manifest.next_segment++;
    manifest_draw_key(&manifest, &segment);
    assert_int_equal(manifest_set_partitions(&manifest, 16), 0);
    assert_int_equal(manifest_add_segment(&manifest, &segment), 0);
    size_t len = manifest_length(&manifest);
    assert_int_equal(len, 256 + 160 + 64 + 72 + 32);
    manifest_encode(&manifest, bytes);
    assert_int_equal(manifest_read(&env, &keyring, bytes, len, &key), 0);
    assert_memory_equal(&key, &segment.key, sizeof key);
    assert_int_equal(manifest_read(&env, NULL, bytes, len, &key), KHO_EWRONGKEY);
    for (size_t at = 32; at < len; at++) {
        XXH128_canonical_t checksum;
        manifest_encode(&manifest, bytes);
        bytes[at] ^= 4;
        assert_int_equal(manifest_read(&env, &keyring, bytes, len, &key), KHO_ECHECKSUM);
        assert_int_equal(manifest_key_id(bytes, len, &id), KHO_ECHECKSUM);
        XXH128_canonicalFromHash(
            &checksum, XXH3_128bits_withSeed(bytes + 32, len - 32, XXH3_64bits(bytes, 16)));
        memcpy(bytes + 16, checksum.digest, 16);
        assert_true(manifest_read(&env, &keyring, bytes, len, &key) < 0);
    }
    manifest_fini(&manifest);
    assert_int_equal(env.memory_bytes, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(block_has_the_documented_format),
        cmocka_unit_test(every_byte_of_a_block_is_authenticated),
        cmocka_unit_test(split_block_has_the_documented_format),
        cmocka_unit_test(every_byte_of_a_split_block_is_authenticated),
        cmocka_unit_test(parts_of_two_writes_do_not_mix),
        cmocka_unit_test(every_byte_of_a_commit_header_is_authenticated),
        cmocka_unit_test(every_byte_of_a_footer_is_authenticated),
        cmocka_unit_test(every_byte_of_a_manifest_is_authenticated),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
