/* secrets.c: examines what the hostile client receives.
 *
 * The search looks at every offset of every frame, so it does not depend on any message format.
 * Compressed blocks are searched again after decompression. */
#include <lz4.h>

#include "tests/sim/workload/actions/calls.h"
#include "tests/sim/workload/hostile/hostile_internal.h"

enum { BUCKET_BITS = 16, SECRET_BYTES_MAX = 16 };

struct secret {
    uint8_t bytes[SECRET_BYTES_MAX];
    uint32_t len;  /* at least 8 */
    uint32_t next; /* 1 + the index of the next one in its bucket, or 0 */
    const char *what;
};

struct secrets {
    uint32_t buckets[1 << BUCKET_BITS]; /* by the first 8 bytes; like `next` */
    struct secret *all;
    size_t count, capacity;
    size_t keys_seen, ops_seen; /* of the tracked keys and the history */
};

struct secrets *secrets_create(void)
{
    struct secrets *secrets = calloc(1, sizeof *secrets);
    KHO_ASSERT(secrets != NULL);
    return secrets;
}

void secrets_destroy(struct secrets *secrets)
{
    free(secrets->all);
    free(secrets);
}

static size_t bucket_of(const uint8_t *bytes)
{
    return (size_t)(kho_load64(bytes) * UINT64_C(0x9E3779B97F4A7C15) >> (64 - BUCKET_BITS));
}

static void secret_add(struct secrets *s, const uint8_t *bytes, uint32_t len, const char *what)
{
    if (s->count == s->capacity) {
        s->capacity = s->capacity * 2 + 256;
        s->all = realloc(s->all, s->capacity * sizeof *s->all);
        KHO_ASSERT(s->all != NULL);
    }
    struct secret *secret = &s->all[s->count++];
    *secret = (struct secret){.len = len, .next = s->buckets[bucket_of(bytes)], .what = what};
    memcpy(secret->bytes, bytes, len);
    s->buckets[bucket_of(bytes)] = (uint32_t)s->count;
}

static void secrets_update(struct secrets *s, const struct workload *w)
{
    for (; s->keys_seen < w->tracked_count; s->keys_seen++) {
        const struct tracked_key *key = &w->tracked_keys[s->keys_seen];
        struct key_hash hash;
        uint8_t fingerprint[8];
        if (!key->in_events)
            continue;
        (void)medium_locate(w, SECRET_COLLECTION, key->bytes, key->len, &hash);
        kho_store64(fingerprint, hash.high);
        secret_add(s, key->bytes, SECRET_BYTES_MAX, "a key");
        secret_add(s, fingerprint, sizeof fingerprint, "a fingerprint");
    }
    for (; s->ops_seen < w->history.count; s->ops_seen++) {
        const struct history_op *op = &w->history.ops[s->ops_seen];
        size_t len;
        if (op->kind != HISTORY_WRITE || op->value == 0 || op->key < w->plan.keys)
            continue;
        uint8_t *value = value_make(w, op->value, &len);
        if (len >= SECRET_BYTES_MAX)
            secret_add(s, value, SECRET_BYTES_MAX, "a value");
        secret_add(s, w->value_hashes[op->value].bytes, SECRET_BYTES_MAX, "a content hash");
        free(value);
    }
}

void secrets_search(struct hostile *h, const uint8_t *bytes, size_t len)
{
    struct secrets *s = h->secrets;
    secrets_update(s, h->w);
    h->w->checked.bytes_searched += len;
    for (size_t at = 0; at + 8 <= len; at++)
        for (uint32_t i = s->buckets[bucket_of(bytes + at)]; i != 0; i = s->all[i - 1].next) {
            const struct secret *secret = &s->all[i - 1];
            if (secret->len <= len - at && memcmp(secret->bytes, bytes + at, secret->len) == 0)
                sim_fail(h->w->sim, "the hostile client receives %s of the secret collection",
                         secret->what);
        }
}

/* --- Records ---------------------------------------------------------------------------------- */

/* Returns the size of the record, or 0 if the bytes do not start with a record's header. */
static size_t record_check(struct hostile *h, const struct response *response, const uint8_t *bytes,
                           size_t len)
{
    struct record r;
    if (record_decode_header(bytes, len, &r) < 0)
        return 0;
    const struct sighting sighting = {.collection = r.collection,
                                      .key = r.key,
                                      .key_len = r.key_len,
                                      .version = r.version,
                                      .origin = record_origin(&r),
                                      .tombstone = record_is_tombstone(&r),
                                      .hash = r.hash};
    exchange_require(h, response, (struct access_need){r.collection, KHO_RIGHT_READ},
                     "sends a record");
    access_check_record(h->w, &sighting, "in a response");
    return record_size(&r);
}

static void blocks_check(struct hostile *h, const struct response *response)
{
    uint8_t raw[KHO_BLOCK_RAW_MAX];
    for (size_t at = 0; at + WIRE_BLOCK_HEADER <= response->len;) {
        const uint8_t *block = response->entries + at;
        uint32_t stored_len = kho_load32(block + 4);
        at += WIRE_BLOCK_HEADER + stored_len;
        int len = at > response->len
                      ? -1
                      : LZ4_decompress_safe((const char *)block + WIRE_BLOCK_HEADER, (char *)raw,
                                            (int)stored_len, sizeof raw);
        if (len < 0) {
            sim_fail(h->w->sim, "a stream has an invalid block");
            return;
        }
        secrets_search(h, raw, (size_t)len);
        for (size_t offset = 0, size = 1; offset < (size_t)len && size > 0; offset += size)
            size = record_check(h, response, raw + offset, (size_t)len - offset);
    }
}

void secrets_check_records(struct hostile *h, uint8_t type, bool attested,
                           const struct response *response)
{
    if (type == WIRE_STREAM)
        blocks_check(h, response);
    if (type != WIRE_READ && type != WIRE_LIST)
        return;
    /* The entries of both types have the same size, and end with the length of their record. */
    for (size_t at = 0; at + WIRE_READ_RESPONSE <= response->len;) {
        uint32_t record_len = kho_load32(response->entries + at + WIRE_READ_RESPONSE - 4);
        at += WIRE_READ_RESPONSE + (attested && record_len > 0 ? ATTESTATION_SIZE : 0);
        if (record_len > 0 && at < response->len)
            (void)record_check(h, response, response->entries + at, response->len - at);
        at += record_len;
    }
}
