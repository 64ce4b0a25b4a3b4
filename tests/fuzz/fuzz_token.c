/* fuzz_token.c: checks that a retry token or a listing cursor with arbitrary bytes is either valid
 * or rejected. A token that is accepted must belong to exactly this write.
 *
 * Input: a cursor (16 bytes), a token (64 bytes), flags (1 byte), the key length (1 byte), the key,
 * and the value. Flag 1 recomputes the token's hashes so that it matches the write. Flag 2 makes
 * the write a delete. */
#include "tests/fuzz/lib/fuzz.h"

#include <errno.h>

#include "client/lib/client.h"
#include "client/lib/kv/state/token.h"
#include "client/lib/kv/state/types.h"

enum { CURSOR_FORMAT = 3 };

static struct client *g_client;
static const struct kho_now g_now = {.mono_ns = 1000000000, .wall_ms = 1700000000000};

static uint32_t drained(void)
{
    struct client_done done;
    uint32_t count = 0;
    client_step_end(g_client, g_now);
    while (client_next_done(g_client, &done))
        count++;
    return count;
}

static void check_cursor(const uint8_t *bytes)
{
    static const uint8_t zero[sizeof(struct kho_cursor)];
    struct kho_cursor cursor;
    kho_call_id call;
    memcpy(cursor.bytes, bytes, sizeof cursor.bytes);
    int status = client_list(g_client, "people", &cursor, 10, 0, 100, NULL, g_now, &call);
    KHO_ASSERT(status == 0 || status == -EINVAL);
    bool start = memcmp(bytes, zero, sizeof zero) == 0;
    if (!start && (bytes[13] != CURSOR_FORMAT || kho_load16(bytes) > KHO_PARTITIONS_MAX))
        KHO_ASSERT(status == -EINVAL);
    if (status == 0)
        client_cancel(g_client, call, g_now);
    KHO_ASSERT(drained() == (status == 0));
}

/* Checks the token directly, and checks that a put or delete with it reaches the same verdict. */
static void check_token(const struct kho_item *given, bool tombstone)
{
    struct key_condition condition = {0};
    struct kv_call call = {.collection_name = "people", .conditions = &condition};
    struct key_op key_op = {.call = &call,
                            .record = {.key = given->key,
                                       .key_len = (uint16_t)given->key_len,
                                       .flags = tombstone ? KHO_RECORD_TOMBSTONE : 0}};
    struct kho_token again;
    kho_call_id id;
    if (!tombstone)
        key_op.record.hash = content_hash(given->value, given->value_len);
    bool good = token_check(given->token, &key_op) == 0;
    if (good) {
        token_make(&key_op, &again);
        KHO_ASSERT(memcmp(&again, given->token, sizeof again) == 0);
        KHO_ASSERT(key_op.record.version.counter >= 1 &&
                   key_op.record.version.counter <= KHO_COUNTER_MAX);
    } else {
        KHO_ASSERT(key_op.record.version.counter == 0 && key_op.record.version.writer == 0);
    }
    int status = client_records(g_client, tombstone ? CLIENT_DEL : CLIENT_PUT, "people", given, 1,
                                100, NULL, g_now, &id);
    KHO_ASSERT(status == (good ? 0 : KHO_ETOKEN));
    if (status == 0)
        client_cancel(g_client, id, g_now);
    KHO_ASSERT(drained() == good);
}

static void token_fix(struct kho_token *token, const struct kho_item *key_op, bool tombstone)
{
    uint8_t *to = token->bytes;
    struct key_hash hash = key_hash(0, key_op->key, key_op->key_len, XXH3_64bits("people", 6));
    kho_store32(to, 0x546F686Bu);
    kho_store64(to + 24, hash.low);
    kho_store32(to + 32, (uint32_t)hash.high);
    memset(to + 40, 0, 16);
    if (!tombstone)
        memcpy(to + 40, content_hash(key_op->value, key_op->value_len).bytes, 16);
    kho_store64(to + 56, XXH3_64bits(to, 56));
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    struct client_options options = {.cluster = "node-a:7000"};
    struct fuzz_input in = {bytes, len};
    size_t key_len, value_len, got;
    struct kho_token token = {{0}};
    uint8_t cursor[sizeof(struct kho_cursor)] = {0};
    const uint8_t *from = fuzz_take_bytes(&in, sizeof cursor, &got);
    if (g_client == NULL)
        KHO_ASSERT(client_create(&options, 1, g_now, &g_client) == 0);
    memcpy(cursor, from, got);
    from = fuzz_take_bytes(&in, sizeof token, &got);
    memcpy(token.bytes, from, got);
    uint8_t fixed = (uint8_t)fuzz_take(&in, 1);
    const uint8_t *key = fuzz_take_bytes(&in, (size_t)fuzz_take(&in, 1), &key_len);
    const uint8_t *value = fuzz_take_bytes(&in, SIZE_MAX, &value_len);
    check_cursor(cursor);
    if (key_len == 0)
        return 0;
    struct kho_item key_op = {
        .key = key, .key_len = key_len, .value = value, .value_len = value_len, .token = &token};
    bool tombstone = (fixed & 2) != 0;
    if ((fixed & 1) != 0)
        token_fix(&token, &key_op, tombstone);
    check_token(&key_op, tombstone);
    return 0;
}

size_t fuzz_seed(unsigned n, uint8_t *to, size_t max)
{
    if (n > 5 || max < 128)
        return 0;
    memset(to, 0, 100);
    kho_store32(to, 3);
    to[12] = 7;
    to[13] = CURSOR_FORMAT;
    to[16 + 4] = 3;
    to[16 + 5] = (uint8_t)((n > 1) | (n > 3 ? 2 : 0) | (n > 4 ? 4 : 0));
    kho_store64(to + 16 + 8, 1700000000000ull << 20);
    kho_store32(to + 16 + 16, 5);
    kho_store32(to + 16 + 20, 2);
    to[80] = (uint8_t)(n == 0 ? 0 : 1 + (n > 1 ? 2 : 0));
    to[81] = 3;
    memcpy(to + 82, "keyvalue", 8);
    return 90;
}
