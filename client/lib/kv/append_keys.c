/* append_keys.c: owns the pools of unused keys (append_keys.h).
 *
 * A key's hash depends on its collection, so each collection has its own pool. An append replaces
 * the random key that it came with by one of the current partition. While the pool is below its
 * share of the client's limit, each append also draws some more keys.
 *
 * Unused keys can be discarded at any time. That happens to a run whose partition has no working
 * quorum, and to all keys if the process may have been copied. Without memory, a pool stays small.
 */
#include "client/lib/kv/append_keys.h"

#include <internal/base/quantities.h>

enum {
    POOLS_MAX = 8,
    KEYS_MAX = 5 << 16,      /* in all pools of a client, with 24 bytes each */
    KEYS_PER_PARTITION = 64, /* on average; a partition has twice as many when its run begins */
    KEYS_PER_CHUNK = 2048,
    GROWTH_PER_APPEND = 16,
    SHARD_SETS_MIN = 4,      /* a smaller cluster saves fewer frames than the promises add */
    IN_FLIGHT_MIN = 8,       /* the same holds for fewer concurrent writes */
    FULL_FRAME_RECORDS = 16, /* a frame with this many records gains little from more */
    BUSY_APPENDS = 256,      /* a client gets pools once it makes this many appends in a period */
    SKIPPED_RUNS_MAX = 8     /* per append */
};

#define PERIOD_NS (2000 * MS_NS)
/* The keys of a pool that has not been used for this long are discarded. */
#define POOL_UNUSED_NS (10000 * MS_NS)
/* Runs avoid a replica that has not served requests for this long. */
#define REPLICA_STALLED_NS (500 * MS_NS)

struct pooled_key {
    struct pooled_key *next;
    struct kho_id id;
};

struct key_pool {
    struct key_scheme scheme;
    uint64_t used_ns;
    uint32_t key_count;
    uint32_t current;          /* the partition whose run is being used */
    bool current_checked;      /* the present call has found that this partition works */
    struct pooled_key *runs[]; /* one list per partition */
};

struct key_pools {
    struct key_pool *pools[POOLS_MAX];
    uint32_t count;
    struct arena_chunk *arena; /* the memory of all keys */
    uint32_t keys_allocated;
    struct pooled_key *free_keys;
    uint32_t connections_lost; /* the client's count when the pools were created */
};

/* --- The keys of a pool ----------------------------------------------------------------------- */

/* Replaces a key that contains the separator. Only its first bytes would select its partition, and
 * one in 256 keys would even have the same, empty group. */
static struct kho_id key_without_group(struct client *client, const struct key_scheme *scheme,
                                       struct kho_id id)
{
    while (key_placement_len(scheme->separator, id.bytes, sizeof id.bytes) < sizeof id.bytes)
        id = client_random_id(client);
    return id;
}

/* Sets the key of an append. It lies in the call's own memory, and the caller has not seen it. */
static void key_replace(struct key_op *key_op, struct kho_id id)
{
    KHO_ASSERT(key_op->record.key_len == sizeof id.bytes && !key_op->call->call.ended);
    memcpy((uint8_t *)key_op->record.key, id.bytes, sizeof id.bytes);
}

/* Returns room for a key, or NULL at the client's limit or without memory. */
static struct pooled_key *key_allocate(struct client *client)
{
    struct key_pools *pools = client->appends.pools;
    struct pooled_key *key = pools->free_keys;
    if (key != NULL) {
        pools->free_keys = key->next;
    } else if (pools->keys_allocated < KEYS_MAX) {
        void *room =
            arena_allocate(client, &pools->arena, sizeof *key, KEYS_PER_CHUNK * sizeof *key);
        key = room;
        pools->keys_allocated += key != NULL;
    }
    return key;
}

/* Draws a key, and adds it to the run of its partition. Returns false if there is no room. */
static bool pool_add(struct client *client, struct key_pool *pool)
{
    struct pooled_key *key = key_allocate(client);
    if (key == NULL)
        return false;

    struct kho_id id = key_without_group(client, &pool->scheme, client_random_id(client));
    struct key_hash hash;
    uint32_t partition = key_locate(&pool->scheme, id.bytes, sizeof id.bytes, &hash);
    *key = (struct pooled_key){.next = pool->runs[partition], .id = id};
    pool->runs[partition] = key;
    pool->key_count++;
    return true;
}

/* Removes and returns a key of the current run. */
static struct kho_id pool_take(struct key_pools *pools, struct key_pool *pool)
{
    struct pooled_key *key = pool->runs[pool->current];
    KHO_ASSERT(key != NULL && pool->key_count > 0);
    pool->runs[pool->current] = key->next;
    pool->key_count--;

    key->next = pools->free_keys;
    pools->free_keys = key;
    return key->id;
}

/* Discards what is left of the current run, and moves on to the next partition. */
static void pool_end_run(struct key_pools *pools, struct key_pool *pool)
{
    while (pool->runs[pool->current] != NULL)
        (void)pool_take(pools, pool);

    pool->current = (pool->current + 1) & (pool->scheme.partitions - 1);
    pool->current_checked = false;
}

/* --- Choosing a partition --------------------------------------------------------------------- */

/* Returns true if a node seems to be down or to hang. Any of its sessions may show that, because
 * the one for a certain partition is usually idle. */
static bool node_is_stalled(const struct endpoint *endpoint, struct kho_now now)
{
    for (uint32_t shard = 0; shard < endpoint->shards; shard++) {
        const struct session *session = endpoint->sessions[shard];
        if (session == NULL || session_overloaded(session))
            continue;

        bool broken = !session_serving(session) && session->error != 0;
        uint64_t since_ns = kho_min(session_not_serving_since(session), now.mono_ns);
        if (broken || now.mono_ns - since_ns >= REPLICA_STALLED_NS)
            return true;
    }
    return false;
}

static bool partition_works(const struct client *client, const struct kv_call *call,
                            uint32_t partition, struct kho_now now)
{
    uint16_t nodes[REPLICA_INDEXES_MAX];
    struct placements placements;
    uint32_t count = placements_nodes(&client->map, partition, call->replicas, nodes, &placements);

    replica_mask_t working = 0;
    for (uint32_t k = 0; k < count && !placements_have_quorum(placements, working); k++)
        if (!node_is_stalled(client->endpoints[nodes[k]], now))
            working |= replica_bit(k);
    return placements_have_quorum(placements, working);
}

/* Moves on until the current partition has a key and works. Returns false if it finds none soon. */
static bool pool_find_run(struct client *client, struct key_pool *pool, const struct kv_call *call,
                          struct kho_now now)
{
    for (uint32_t skipped = 0; skipped < SKIPPED_RUNS_MAX && pool->key_count > 0; skipped++) {
        while (pool->runs[pool->current] == NULL)
            pool_end_run(client->appends.pools, pool);

        pool->current_checked =
            pool->current_checked || partition_works(client, call, pool->current, now);
        if (pool->current_checked)
            return true;

        /* If the run were kept, the unusable keys would take up the whole pool in the end. */
        pool_end_run(client->appends.pools, pool);
    }
    return false;
}

/* Gives an append a key of the current run. Returns false if the pool has no usable run. */
static bool pool_supply(struct client *client, struct key_pool *pool, struct key_op *key_op,
                        struct kho_now now)
{
    struct key_pools *pools = client->appends.pools;
    uint64_t share =
        kho_min((uint64_t)pool->scheme.partitions * KEYS_PER_PARTITION, KEYS_MAX / pools->count);

    /* The pool grows a little with each append, so that no call pays for all of it. A pool above
     * its share only shrinks, and so makes room for a new pool. */
    for (uint32_t i = 0; i < GROWTH_PER_APPEND && pool->key_count < share; i++)
        if (!pool_add(client, pool))
            break;

    if (!pool_find_run(client, pool, key_op->call, now))
        return false;

    key_replace(key_op, pool_take(pools, pool));
    key_op->fresh_key = false;
    key_op->pooled_key = true;
    return true;
}

/* --- The pools of a client -------------------------------------------------------------------- */

static struct key_pool *pool_find(const struct key_pools *pools, uint32_t collection)
{
    for (uint32_t i = 0; pools != NULL && i < pools->count; i++)
        if (pools->pools[i]->scheme.collection == collection)
            return pools->pools[i];
    return NULL;
}

/* Returns a new, empty pool, or NULL if the client has too many or lacks the memory. */
static struct key_pool *pool_create(struct client *client, const struct key_scheme *scheme)
{
    if (client->appends.pools == NULL)
        client->appends.pools = client_allocate_zeroed(client, sizeof(struct key_pools));
    struct key_pools *pools = client->appends.pools;
    if (pools == NULL || pools->count == POOLS_MAX)
        return NULL;

    struct key_pool *pool = client_allocate_zeroed(
        client, sizeof *pool + scheme->partitions * sizeof(struct pooled_key *));
    if (pool == NULL)
        return NULL;

    /* With a random start, clients do not all append to the same partition at the same time. */
    pool->scheme = *scheme;
    pool->current = (uint32_t)kho_random_below(&client->random, scheme->partitions);
    pools->pools[pools->count++] = pool;
    pools->connections_lost = client->connections_lost;
    return pool;
}

uint64_t append_keys_deadline(const struct client *client)
{
    const struct key_pools *pools = client->appends.pools;
    uint64_t at = CLIENT_NEVER;
    for (uint32_t i = 0; pools != NULL && i < pools->count; i++)
        at = kho_min(at, pools->pools[i]->used_ns + POOL_UNUSED_NS);
    return at;
}

void append_keys_discard_stale(struct client *client, struct kho_now now)
{
    struct key_pools *pools = client->appends.pools;
    if (pools == NULL)
        return;

    /* The loop runs backwards, because the last pool takes the place of a removed one. */
    for (uint32_t i = pools->count; i-- > 0;) {
        struct key_pool *pool = pools->pools[i];
        if (now.mono_ns < pool->used_ns + POOL_UNUSED_NS)
            continue;

        while (pool->key_count > 0)
            pool_end_run(pools, pool);
        client_release(client, pool);
        pools->pools[i] = pools->pools[--pools->count];
    }

    /* After a lost connection, the process may be a copy whose original has used these keys. */
    if (pools->count == 0 || pools->connections_lost != client->connections_lost)
        append_keys_free(client);
}

/* Returns the pool for the call's collection, or NULL if a pool would not pay. */
static struct key_pool *pool_for(struct client *client, const struct kv_call *call,
                                 struct kho_now now)
{
    struct client_appends *appends = &client->appends;
    append_keys_discard_stale(client, now);

    /* With few sets of shards to spread over, or in a large batch, the appends already travel
     * together. */
    uint32_t shard_sets = client->endpoint_count *
                          client->write_windows[WRITES_OF_VALUES].node_shards / call->replicas;
    bool scattered = shard_sets >= SHARD_SETS_MIN && call->count < shard_sets * FULL_FRAME_RECORDS;
    if (!scattered && !appends->always_pooled)
        return NULL;

    /* Only an append that has others to travel with makes the client busy. */
    if (now.mono_ns >= appends->period_end_ns) {
        appends->period_end_ns = now.mono_ns + PERIOD_NS;
        appends->in_period = 0;
    }
    bool busy = appends->in_period >= BUSY_APPENDS || appends->always_pooled;
    if (client->key_queues.count + call->count >= IN_FLIGHT_MIN)
        appends->in_period += call->count;

    struct key_pool *pool = pool_find(appends->pools, call->collection);
    if (pool == NULL && busy)
        pool = pool_create(client, &call->key_scheme);

    /* Only a busy client keeps its pools, so that the memory of a single burst is freed again. */
    if (pool != NULL && busy)
        pool->used_ns = now.mono_ns;
    return pool;
}

/* Seeds the client's ballots anew. Two copies of a process could otherwise propose different values
 * under one pooled key and one ballot, and a replica would take the second for a retry. */
static void ballots_reseed(struct client *client)
{
    struct kho_id seed = client_random_id(client);
    kho_random_init(&client->random, kho_load64(seed.bytes));
    client->ballot_serial = kho_random_next(&client->random);
}

void append_keys_choose(struct client *client, struct kv_call *call, struct kho_now now)
{
    KHO_ASSERT(call->verb == CLIENT_APPEND && call->state == KV_CALL_RUNNING);
    struct key_pool *pool = pool_for(client, call, now);
    if (pool == NULL && call->key_scheme.separator == KHO_NO_SEPARATOR)
        return;

    /* Two copies of the process must not share the seed, or a key that is drawn below. */
    client_renew_ids(client, pool != NULL ? 1 + (size_t)call->count : 0);
    if (pool != NULL) {
        ballots_reseed(client);
        pool->current_checked = false; /* a node may have failed since the last call */
    }

    for (struct key_op *key_op = call->key_ops; key_op < call->key_ops + call->count; key_op++) {
        if (!key_op->fresh_key)
            continue;
        KHO_ASSERT(key_op->state == KEY_OP_UNRESOLVED);

        /* Large values share no blocks, and are written faster by many disks at once. */
        bool is_small = key_op->record.raw_len < CLIENT_COMPRESS_MIN;
        if (pool != NULL && is_small && pool_supply(client, pool, key_op, now))
            continue;

        struct kho_id own;
        memcpy(own.bytes, key_op->record.key, sizeof own.bytes);
        key_replace(key_op, key_without_group(client, &call->key_scheme, own));
    }
}

void append_keys_note_failure(struct client *client, struct key_op *key_op)
{
    const struct kv_call *call = key_op->call;
    KHO_ASSERT(key_op->pooled_key && key_op->state == KEY_OP_ENDED);

    struct key_pool *pool = pool_find(client->appends.pools, call->collection);
    if (pool != NULL && pool->current == key_op->partition)
        pool_end_run(client->appends.pools, pool);

    /* The caller may repeat the append with the result's key, and that write has no condition. */
    if (!key_op_in_doubt(key_op)) {
        client_renew_ids(client, 1);
        key_replace(key_op, key_without_group(client, &call->key_scheme, client_random_id(client)));
    }
}

void append_keys_free(struct client *client)
{
    struct key_pools *pools = client->appends.pools;
    if (pools == NULL)
        return;

    for (uint32_t i = 0; i < pools->count; i++)
        client_release(client, pools->pools[i]);
    arena_release(client, &pools->arena);
    client_release(client, pools);
    client->appends.pools = NULL;
}
