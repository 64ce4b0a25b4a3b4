/* encryption_check.c: remembers each pair of a key and a nonce, and eight bytes of each secret. */
#include "tests/sim/privacy/encryption_check.h"

#include "tests/sim/check/medium_check.h"
#include "tests/sim/privacy/word_table.h"
#include "tests/sim/workload/actions/calls.h"

/* Most values repeat the same text, so a few of them are enough to find it. */
enum { VALUES_SAMPLED = 32, KEY_LEN_MIN = 5, PIECE = 256 };

enum secret { SECRET_KEY = 1, SECRET_FINGERPRINT, SECRET_HASH, SECRET_VALUE, SECRET_CIPHER_KEY };

struct encryption_check {
    struct word_table nonces, secrets;
    size_t keys_seen;
    uint64_t values_seen;
    /* The state of a search. */
    uint32_t found;
};

void encryption_check_create(struct workload *w)
{
    w->encryption = calloc(1, sizeof *w->encryption);
    KHO_ASSERT(w->encryption != NULL);
    w->encryption->values_seen = 1; /* the id 0 means no record */
    w->checked.encrypted++;
}

void encryption_check_destroy(struct encryption_check *check)
{
    if (check == NULL)
        return;
    word_table_fini(&check->nonces);
    word_table_fini(&check->secrets);
    free(check);
}

void encryption_check_text(struct workload *w, const struct cipher_text *text)
{
    uint64_t pair = XXH3_64bits_withSeed(text->nonce, sizeof text->nonce,
                                         XXH3_64bits(text->key, sizeof *text->key));
    if (!word_table_add(&w->encryption->nonces, pair, 1))
        sim_fail(w->sim, "a node encrypts two texts with the same key and nonce");
    word_table_add(&w->encryption->secrets, kho_load64(text->key->bytes), SECRET_CIPHER_KEY);
    w->checked.nonces++;
}

/* A short key is searched for with zeros before it, as it is in a tombstone. */
static void secrets_add_key(struct workload *w, const struct tracked_key *key)
{
    struct word_table *secrets = &w->encryption->secrets;
    uint8_t end[8] = {0};
    size_t len = kho_min(key->len, sizeof end);
    struct key_hash hash;
    memcpy(end + sizeof end - len, key->bytes + key->len - len, len);
    if (len >= KEY_LEN_MIN)
        word_table_add(secrets, kho_load64(end), SECRET_KEY);
    (void)medium_locate(w, tracked_collection(key), key->bytes, key->len, &hash);
    word_table_add(secrets, hash.high, SECRET_FINGERPRINT);
    word_table_add(secrets, hash.low, SECRET_FINGERPRINT);
}

static void secrets_update(struct workload *w, const struct node *node)
{
    struct encryption_check *check = w->encryption;
    for (; check->keys_seen < w->tracked_count; check->keys_seen++)
        secrets_add_key(w, &w->tracked_keys[check->keys_seen]);
    for (; check->values_seen < w->value_count; check->values_seen++) {
        size_t len = 0;
        uint64_t id = check->values_seen;
        uint8_t *value = id <= VALUES_SAMPLED ? value_make(w, id, &len) : NULL;
        if (len >= 16)
            word_table_add(&check->secrets, kho_load64(value + 8), SECRET_VALUE);
        free(value);
        word_table_add(&check->secrets, kho_load64(w->value_hashes[id].bytes), SECRET_HASH);
    }
    for (uint32_t i = 0; i < node->keyring.count; i++)
        word_table_add(&check->secrets, kho_load64(node->keyring.keys[i].key.bytes),
                       SECRET_CIPHER_KEY);
}

/* Much of a file is padding, which is skipped in pieces. */
static void search(void *arg, struct file_name name, const uint8_t *bytes, size_t len)
{
    static const uint8_t zeros[PIECE + 7];
    struct encryption_check *check = arg;
    (void)name;
    for (size_t at = 0; at < len && check->found == 0; at += PIECE) {
        size_t part = kho_min(sizeof zeros, len - at);
        if (memcmp(bytes + at, zeros, part) != 0)
            check->found = word_table_search(&check->secrets, bytes + at, part, 1, &(size_t){0});
    }
}

void encryption_check_image(struct workload *w, const struct node *node)
{
    static const char *const names[] = {[SECRET_KEY] = "the key of a record",
                                        [SECRET_FINGERPRINT] = "a fingerprint",
                                        [SECRET_HASH] = "a content hash",
                                        [SECRET_VALUE] = "a value",
                                        [SECRET_CIPHER_KEY] = "a master key or a data key"};
    struct encryption_check *check = w->encryption;
    secrets_update(w, node);
    check->found = 0;
    for (uint32_t i = 0; i < node->shard_count; i++)
        vdisk_visit(node->shards[i].disk, search, check);
    w->checked.images++;
    if (check->found != 0)
        sim_fail(w->sim, "the encrypted disk of %s reveals %s", node->name, names[check->found]);
}
