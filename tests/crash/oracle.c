/* oracle.c: tracks writes and their acknowledgements (see oracle.h). */
#include "tests/crash/oracle.h"

#include <internal/proto/value_codec.h>

static const uint64_t T0 = 1700000000000ull << KHO_COUNTER_TIME_BITS;

void oracle_init(struct oracle *oracle)
{
    memset(oracle, 0, sizeof *oracle);
    rig_init(&oracle->rig);
    rig_map_build(&oracle->rig, 1, 0, 1);
    oracle->counter = T0;
    for (uint32_t i = 0; i < ORACLE_KEYS; i++)
        oracle->keys[i].key = rig_key(1 + i % 2, i);
}

void oracle_fini(struct oracle *oracle)
{
    rig_fini(&oracle->rig);
}

bool oracle_put(struct oracle *oracle, struct store *store, struct kho_now now, uint32_t key,
                uint32_t len)
{
    struct oracle_key *k = &oracle->keys[key];
    struct oracle_version v = {.counter = ++oracle->counter, .len = len};
    uint64_t seed = v.counter * 31 + key;
    KHO_ASSERT(k->count < ORACLE_VERSIONS);
    oracle->rig.store = store;
    oracle->rig.now = now;
    int status = rig_put(&oracle->rig, &k->key, v.counter, seed, len, false, &v.sequence);
    oracle->rig.store = NULL;
    if (status != 0)
        return false;
    if (len != RIG_TOMBSTONE) {
        uint8_t *value = rig_value(seed, len);
        v.hash = content_hash(value, len);
        free(value);
    }
    k->versions[k->count++] = v;
    return true;
}

bool oracle_acknowledge_key(struct oracle *oracle, const struct store *store, uint32_t key)
{
    struct oracle_key *k = &oracle->keys[key];
    uint32_t before = k->acknowledged;
    while (k->acknowledged < k->count &&
           k->versions[k->acknowledged].sequence <= store_durable(store)) {
        k->acknowledged++;
        oracle->acknowledged++;
    }
    return k->acknowledged > before;
}

bool oracle_acknowledge(struct oracle *oracle, const struct store *store)
{
    bool some = false;
    for (uint32_t i = 0; i < ORACLE_KEYS; i++)
        some = oracle_acknowledge_key(oracle, store, i) || some;
    return some;
}

void oracle_observed(struct oracle *oracle, uint32_t key, const struct store_read *read)
{
    struct oracle_key *k = &oracle->keys[key];
    if (read->status != 0 || read->state == WIRE_ABSENT)
        return;
    for (uint32_t v = 0; v < k->count; v++)
        if (k->versions[v].counter == read->record.version.counter)
            k->acknowledged = kho_max(k->acknowledged, v + 1);
}

const char *oracle_check(const struct oracle *oracle, uint32_t key, const struct store_read *read)
{
    const struct oracle_key *k = &oracle->keys[key];
    const struct record *r = &read->record;
    if (read->status != 0)
        return "a read failed";
    if (read->state == WIRE_ABSENT)
        return k->acknowledged == 0 ? NULL : "an acknowledged record was not found";
    uint32_t at = 0;
    while (at < k->count && k->versions[at].counter != r->version.counter)
        at++;
    if (at == k->count || r->version.writer != 5)
        return "a read returned a version that was never written";
    if (at + 1 < k->acknowledged)
        return read->state == WIRE_PRESENT && k->versions[k->acknowledged - 1].len == RIG_TOMBSTONE
                   ? "a deleted record has reappeared"
                   : "a read returned a version older than the acknowledged one";
    const struct oracle_version *v = &k->versions[at];
    if ((read->state == WIRE_TOMBSTONE) != (v->len == RIG_TOMBSTONE))
        return "a value was read as a tombstone, or a tombstone as a value";
    if (v->len == RIG_TOMBSTONE)
        return NULL;
    struct kho_id hash = content_hash(r->value, r->raw_len);
    if (r->raw_len != v->len || r->codec != KHO_CODEC_NONE || !kho_id_equal(&hash, &v->hash))
        return "a record has the wrong value";
    return r->key_len == k->key.key_len && memcmp(r->key, k->key.key, r->key_len) == 0
               ? NULL
               : "a record has the wrong key";
}
