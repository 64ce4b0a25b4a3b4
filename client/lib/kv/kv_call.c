/* kv_call.c: one call of put, del, append, get or stat.
 *
 * It owns one allocation with the call's key ops, results, replica ops, keys and values. That lives
 * until the result has been delivered and no lagging replica needs a value. client_records() copies
 * the caller's keys and values, and compresses the larger values. kv_call_resolve_and_start() finds
 * the collection and starts every key op. The protocol (cas.h) ends the key ops, and the last one
 * ends the call.
 *
 * Invalid arguments and lack of memory are reported at submission, and nothing else happens. A call
 * submitted before the first map waits for it until all seeds are unreachable. The deadline ends
 * all remaining key ops. The memory retained for lagging replicas is limited. Beyond the limit, the
 * oldest call's writes are abandoned and counted. A flush reports them, and repair completes
 * them. */
#include "client/lib/kv/kv_call.h"

#include "client/lib/kv/cas.h"
#include "client/lib/kv/key_op.h"
#include "client/lib/kv/proposer.h"
#include "client/lib/kv/replica_op.h"
#include "client/lib/kv/state/flush.h"
#include "client/lib/kv/state/key_queue.h"
#include "client/lib/kv/state/token.h"
#include "client/lib/kv/state/types.h"
#include "client/lib/kv/write_block.h"

#include <internal/proto/value_codec.h>

#define KV_CALL_GENERATED_KEY_SIZE 16u                 /* length of a key that append generates */
#define KV_CALL_POLL_NS            (50 * CLIENT_MS_NS) /* how often to check for a map */
#define KV_CALL_ARENA_MIN          (4u << 10)
#define KV_CALL_ARENA_MAX          (256u << 10)

static void kv_call_timer(struct client *client, struct call *base, struct kho_now now);
static void kv_call_cancel(struct client *client, struct call *base, struct kho_now now);
static void kv_call_release(struct client *client, struct call *base);

static const struct call_kind kv_call_kind = {
    .timer = kv_call_timer,
    .cancel = kv_call_cancel,
    .release = kv_call_release,
};

struct kv_call *kv_call_of(struct call *call)
{
    return call->kind == &kv_call_kind ? KHO_CONTAINER_OF(call, struct kv_call, call) : NULL;
}

/* --- Memory ----------------------------------------------------------------------------------- */

uint8_t *kv_call_allocate_value(struct client *client, struct kv_call *call, size_t len)
{
    if (len <= call->free_bytes) {
        uint8_t *value = call->free_at;
        call->free_at += len;
        call->free_bytes -= (uint32_t)len;
        return value;
    }
    size_t chunk_bytes = call->arena == NULL ? KV_CALL_ARENA_MIN : call->arena->size * 2;
    return arena_allocate(client, &call->arena, len, kho_min(chunk_bytes, KV_CALL_ARENA_MAX));
}

static void kv_call_free_proposers(struct client *client, struct kv_call *call)
{
    if (call->proposers.block != NULL)
        call_pool_put(client, call->proposers);
    call->proposers = (struct pooled_block){0};
}

static void kv_call_free(struct client *client, struct kv_call *call)
{
    /* Until the call's collection has been found in a map, no key op is in a write
     * block, and some key ops may be uninitialised. */
    for (uint32_t i = 0; call->state != KV_CALL_UNRESOLVED && i < call->count; i++)
        write_block_leave(client, &call->key_ops[i]);
    arena_release(client, &call->arena);
    client_release(client, call->replica_ops_allocated);
    kv_call_free_proposers(client, call);
    call_pool_put(client, (struct pooled_block){call, call->block_bytes});
}

/* --- Submission ------------------------------------------------------------------------------- */

/* Returns true if the item's condition, version and expiry time make sense for the verb. */
static bool kv_call_terms_valid(enum client_verb verb, const struct kho_item *item)
{
    bool has_version = item->version.counter != 0 || item->version.writer != 0;
    if (item->expires_s != 0 && verb != CLIENT_PUT && verb != CLIENT_APPEND)
        return false;
    if (item->condition != KHO_ALWAYS && verb != CLIENT_PUT && verb != CLIENT_DEL)
        return false;
    switch (item->condition) {
    case KHO_ALWAYS:
    case KHO_IF_ABSENT:
        return !has_version;
    case KHO_IF_VERSION:
        return item->version.counter >= 1 && item->version.counter <= KHO_COUNTER_MAX;
    case KHO_IF_VERSION_KEEP_AGE:
        return item->version.counter >= 1 && item->version.counter < KHO_COUNTER_CEILING - 1;
    case KHO_IF_NEWER:
        return (item->version.counter >= 1 || !has_version) &&
               item->version.counter < KHO_COUNTER_CEILING;
    }
    return false;
}

static struct key_condition kv_call_condition_of(const struct kho_item *item)
{
    const struct version version = {item->version.counter, item->version.writer};
    const struct version next = {version.counter + (version.writer == UINT32_MAX),
                                 version.writer + 1};
    if (item->condition == KHO_IF_VERSION_KEEP_AGE)
        return (struct key_condition){.kind = KHO_IF_NEWER, .version = next, .previous = version};
    return (struct key_condition){.kind = item->condition, .version = version};
}

int client_records_check(enum client_verb verb, const char *collection,
                         const struct kho_item *items, size_t count, uint64_t *ret_bytes)
{
    uint64_t bytes = 0;
    bool values = verb == CLIENT_PUT || verb == CLIENT_APPEND;
    if (verb < CLIENT_PUT || verb > CLIENT_STAT || count < 1 || count > KHO_BATCH_MAX ||
        items == NULL || collection == NULL)
        return -EINVAL;
    if (!key_name_valid(collection, strlen(collection)))
        return KHO_ECOLLECTIONNAME;
    for (size_t i = 0; i < count; i++) {
        const struct kho_item *item = &items[i];
        size_t key_len = item->key_len;
        if (!reserved_is_zero(item->reserved, KHO_COUNT_OF(item->reserved)) ||
            !kv_call_terms_valid(verb, item))
            return -EINVAL;
        if (verb == CLIENT_APPEND && key_len == 0)
            key_len = KV_CALL_GENERATED_KEY_SIZE;
        else if (item->key == NULL || key_len < 1 || key_len > KHO_KEY_MAX ||
                 (verb == CLIENT_APPEND && key_len != KV_CALL_GENERATED_KEY_SIZE))
            return KHO_EKEYSIZE;
        if (values && item->value_len > KHO_VALUE_MAX)
            return KHO_EVALUESIZE;
        if (values && item->value == NULL && item->value_len > 0)
            return -EINVAL;
        bytes += key_len + (values ? item->value_len : 0);
    }
    *ret_bytes = bytes;
    return 0;
}

/* Copies a value in the form in which it is sent to all replicas, and computes its content hash.
 * The value is compressed if it has at least client->compress_min bytes and compression saves an
 * eighth. Returns the bytes written, which never exceed the value's length. */
static uint32_t kv_call_copy_value(const struct client *client, struct key_op *key_op,
                                   const uint8_t *from, uint8_t *to)
{
    uint32_t len = key_op->value_len;
    key_op->content_hash = content_hash(from, len);
    key_op->value = to;
    key_op->stored_len = len >= client->compress_min ? value_pack(from, len, to) : 0;
    key_op->codec = key_op->stored_len > 0 ? KHO_CODEC_LZ4 : KHO_CODEC_NONE;
    if (key_op->codec == KHO_CODEC_NONE) {
        key_op->stored_len = len;
        if (len > 0)
            memcpy(to, from, len);
    }
    return key_op->stored_len;
}

int kv_call_set_item(struct client *client, struct kv_call *call, uint32_t index,
                     const struct kho_item *from)
{
    uint8_t **to = &call->copy_at;
    struct key_op *key_op = &call->key_ops[index];
    bool values = call->verb == CLIENT_PUT || call->verb == CLIENT_APPEND;
    if (prefetch_pays(client) && index + PREFETCH_DISTANCE < call->count)
        prefetch_bytes(key_op + PREFETCH_DISTANCE, sizeof *key_op);
    memset(key_op, 0, sizeof *key_op);
    queue_init(&key_op->link);
    queue_init(&key_op->waiters);
    key_op->call = call;
    key_op->index = index;
    key_op->replica_ops = call->replica_ops;
    key_op->phase = KEY_OP_UNRESOLVED;
    key_op->key = *to;
    key_op->key_len = (uint16_t)from->key_len;
    if (from->key_len == 0) {
        struct kho_id id = client_random_id(client);
        memcpy(*to, id.bytes, KV_CALL_GENERATED_KEY_SIZE);
        key_op->key_len = KV_CALL_GENERATED_KEY_SIZE;
        key_op->fresh_key = true;
    } else {
        memcpy(*to, from->key, from->key_len);
    }
    *to += key_op->key_len;
    key_op->value = *to;
    if (values) {
        key_op->value_len = (uint32_t)from->value_len;
        *to += kv_call_copy_value(client, key_op, (const uint8_t *)from->value, *to);
        call->has_non_object =
            call->has_non_object || call->verb == CLIENT_APPEND ||
            (from->condition != KHO_IF_NEWER &&
             object_rejects(from->key, from->key_len, from->value, from->value_len));
    } else if (call->verb == CLIENT_GET && from->value == NULL) {
        key_op->value_len_max = (uint32_t)kho_min(from->value_len, KHO_VALUE_MAX);
    }
    key_op->tombstone = call->verb == CLIENT_DEL;
    call->results[index].key = key_op->key;
    call->results[index].key_len = key_op->key_len;
    key_op->expires_s = from->expires_s;
    call->has_expiry |= from->expires_s != 0;
    if (call->conditions != NULL)
        call->conditions[index] = kv_call_condition_of(from);
    if (from->token == NULL || !kv_call_is_write(call))
        return 0;
    key_op->doubt = KHO_MUTATION(token_gets_new_version) ? DOUBT_NONE : DOUBT_TOKEN;
    return token_check(from->token, key_op);
}

/* Returns the most replica ops that a key op may need under the current map. If there is no map
 * yet, it returns KHO_MAP_REPLICAS_MAX. */
static uint32_t kv_call_replica_ops_per_key(const struct client *client)
{
    if (!client_has_map(client))
        return KHO_MAP_REPLICAS_MAX;
    return client->map.previous_count > 0 ? 2u * client->map.width : client->map.width;
}

struct kv_call *kv_call_create(struct client *client, enum client_verb verb, size_t count,
                               uint64_t bytes, bool with_conditions)
{
    uint32_t width = kv_call_replica_ops_per_key(client);
    size_t key_ops_at = kho_round_up(sizeof(struct kv_call), 16);
    size_t results_at = key_ops_at + count * sizeof(struct key_op);
    size_t replica_ops_at = results_at + count * sizeof(struct kho_result);
    size_t conditions_at = replica_ops_at + count * width * sizeof(struct replica_op);
    size_t bytes_at = conditions_at + (with_conditions ? count * sizeof(struct key_condition) : 0);
    size_t size = bytes_at + (size_t)bytes;
    struct pooled_block memory = call_pool_get(client, size);
    uint8_t *block = memory.block;
    if (block == NULL)
        return NULL;
    struct kv_call *call = (struct kv_call *)(void *)block;
    memset(call, 0, sizeof *call);
    queue_init(&call->retained_link);
    queue_init(&call->waiters);
    queue_init(&call->window_link);
    call->catch_up_ns = CLIENT_NEVER;
    call->verb = verb;
    call->label.sent = client->label.sent;
    call->count = (uint32_t)count;
    call->replica_ops_per_key = width;
    call->bytes = bytes;
    call->key_ops = (struct key_op *)(void *)(block + key_ops_at);
    call->results = (struct kho_result *)(void *)(block + results_at);
    memset(call->results, 0, count * sizeof *call->results);
    call->replica_ops = (struct replica_op *)(void *)(block + replica_ops_at);
    if (with_conditions)
        call->conditions = (struct key_condition *)(void *)(block + conditions_at);
    call->copy_at = block + bytes_at;
    call->block_bytes = memory.bytes;
    call->free_at = block + size;
    call->free_bytes = (uint32_t)(memory.bytes - size);
    return call;
}

static bool kv_call_needs_conditions(const struct kho_item *items, size_t count)
{
    for (size_t i = 0; i < count; i++)
        if (items[i].condition != KHO_ALWAYS || items[i].token != NULL)
            return true;
    return false;
}

static void kv_call_resolve_and_start(struct client *client, struct kv_call *call,
                                      struct kho_now now);

int client_records(struct client *client, enum client_verb verb, const char *collection,
                   const struct kho_item *items, size_t count, uint32_t deadline_ms, void *context,
                   struct kho_now now, kho_call_id *ret_call)
{
    uint64_t bytes;
    int status = client_records_check(verb, collection, items, count, &bytes);
    if (status != 0)
        return status;
    if (client->closing)
        return KHO_ECLOSED;
    if (client->inflight_bytes > 0 && client->inflight_bytes + bytes > client->inflight_bytes_max) {
        client->refused_bytes =
            client->refused_bytes == 0 ? bytes : kho_min(client->refused_bytes, bytes);
        return KHO_EBUSY;
    }
    struct kv_call *call =
        kv_call_create(client, verb, count, bytes, kv_call_needs_conditions(items, count));
    if (call == NULL)
        return -ENOMEM;
    memcpy(call->collection_name, collection, strlen(collection));
    client_label(client, &call->label);
    call->unresolved_error = KHO_ENOCOLLECTION;
    for (uint32_t i = 0; i < count && status == 0; i++)
        status = kv_call_set_item(client, call, i, &items[i]);
    if (status == 0 && kv_call_is_write(call))
        status = key_queue_reserve(client, call->count);
    if (status == 0)
        status = call_begin(client, &call->call, &kv_call_kind, verb, deadline_ms, context, now);
    if (status != 0) {
        kv_call_free(client, call);
        return status;
    }
    call->call.outlives_result = true;
    call->call.done.records.results = call->results;
    call->call.done.records.count = count;
    client->inflight_bytes += bytes;
    if (kv_call_is_write(call)) {
        call->serial = ++client->write_serial;
        client->unsettled_writes++;
    }
    *ret_call = call->call.done.call;
    if (client_has_map(client))
        kv_call_resolve_and_start(client, call, now);
    else
        call_timer_set(client, &call->call,
                       kho_min(call->call.deadline_ns, now.mono_ns + client->unavailable_after_ns));
    return 0;
}

/* --- Starting --------------------------------------------------------------------------------- */

static void kv_call_abort(struct client *client, struct kv_call *call, int status,
                          struct kho_now now)
{
    for (uint32_t i = 0; i < call->count && !call->call.ended; i++)
        key_op_abort(client, &call->key_ops[i], status, now);
}

/* Looks up the call's collection in the current map: by id for an internal call, and otherwise by
 * name. Returns false if there is none. */
static bool kv_call_find(const struct client *client, const struct kv_call *call,
                         struct map_collection *ret_collection)
{
    int index = call->internal_end != NULL
                    ? map_collection_by_id(&client->map, call->collection)
                    : map_collection_by_name(&client->map, call->collection_name);
    if (index >= 0)
        map_collection(&client->map, (uint32_t)index, ret_collection);
    return index >= 0;
}

static void kv_call_apply_settings(struct kv_call *call, const struct map_collection *collection)
{
    call->in_ledger = collection->kind == KHO_COLLECTION_LEDGER;
    call->replicas = collection->replicas;
}

/* Binds the call to a collection. Returns 0 or an error of cas_bind(). */
static int kv_call_resolve(struct client *client, struct kv_call *call,
                           const struct map_collection *collection)
{
    int status = cas_bind(client, call, collection);
    if (status != 0)
        return status;
    call->collection = collection->id;
    call->key_scheme = map_key_scheme(&client->map, collection->id);
    call->state = KV_CALL_RUNNING;
    kv_call_apply_settings(call, collection);
    return 0;
}

/* Computes the key's hash and partition, and prefetches what starting the key op will read. */
static void kv_call_locate(const struct client *client, const struct kv_call *call,
                           struct key_op *key_op)
{
    key_op->partition = key_locate(&call->key_scheme, key_op->key, key_op->key_len, &key_op->hash);
    map_prefetch(&client->map, key_op->partition);
    if (kv_call_is_write(call))
        key_queue_prefetch(client, key_op);
}

static void kv_call_start_key_op(struct client *client, struct kv_call *call, struct key_op *key_op,
                                 struct kho_now now)
{
    key_op_set_phase(client, key_op, KEY_OP_QUEUED);
    if (!kv_call_is_write(call) || key_queue_join(client, key_op))
        key_op_admit(client, key_op, now);
}

/* Replaces the call's array of replica ops with a larger, zeroed one if the current map needs more
 * of them, as during a rebalance. No replica op may be queued or in flight. Returns false if memory
 * runs out. */
static bool kv_call_grow_replica_ops(struct client *client, struct kv_call *call)
{
    uint32_t width = call->replicas * (client->map.previous_count > 0 ? 2u : 1u);
    if (width <= call->replica_ops_per_key)
        return true;
    size_t size = (size_t)call->count * width * sizeof(struct replica_op);
    struct replica_op *replica_ops = (struct replica_op *)client_allocate_zeroed(client, size);
    if (replica_ops == NULL)
        return false;
    client_release(client, call->replica_ops_allocated);
    call->replica_ops_allocated = replica_ops;
    call->replica_ops = replica_ops;
    call->replica_ops_per_key = width;
    return true;
}

/* Handles a call whose collection is not in our map, or cannot do what the call asks for. That map
 * may be outdated, so the call waits while the client refreshes it. If no refresh can start, for
 * example because the last one was too recent, the call's key ops end. */
static void kv_call_await_refresh(struct client *client, struct kv_call *call, struct kho_now now)
{
    if (call->unresolved_error == -ENOMEM || !routing_refresh(client, now)) {
        kv_call_abort(client, call, call->unresolved_error, now);
        return;
    }
    client->refresh_has_waiters = true;
    call_timer_set(client, &call->call,
                   kho_min(call->call.deadline_ns, client->refresh_ns + ROUTING_REFRESH_NS));
}

static void kv_call_resolve_and_start(struct client *client, struct kv_call *call,
                                      struct kho_now now)
{
    struct map_collection collection;
    call->unresolved_error = kv_call_find(client, call, &collection)
                                 ? kv_call_resolve(client, call, &collection)
                                 : KHO_ENOCOLLECTION;
    if (call->unresolved_error != 0) {
        kv_call_await_refresh(client, call, now);
        return;
    }
    call_timer_set(client, &call->call,
                   call->call.deadline_ns +
                       (KHO_MUTATION(deadline_missed) ? 1000 * CLIENT_MS_NS : 0));
    /* The array of replica ops was sized at submission, and the current map may need more. */
    if (!kv_call_grow_replica_ops(client, call)) {
        kv_call_abort(client, call, -ENOMEM, now);
        return;
    }
    for (uint32_t i = 0; i < call->count; i++)
        kv_call_locate(client, call, &call->key_ops[i]);
    for (uint32_t i = 0; i < call->count && !call->call.ended; i++) {
        if (kv_call_is_write(call) && i + PREFETCH_DISTANCE < call->count)
            key_queue_prefetch_chain(client, &call->key_ops[i + PREFETCH_DISTANCE]);
        prefetch_later_key_op(client, &call->key_ops[i]);
        kv_call_start_key_op(client, call, &call->key_ops[i], now);
    }
}

void kv_calls_refreshed(struct client *client, struct kho_now now)
{
    client->refresh_has_waiters = false;
    QUEUE_FOREACH_SAFE (link, &client->calls) {
        struct kv_call *call = kv_call_of(KHO_CONTAINER_OF(link, struct call, link));
        if (call != NULL && call->state == KV_CALL_UNRESOLVED)
            kv_call_abort(client, call, call->unresolved_error, now);
    }
}

/* --- Internal calls --------------------------------------------------------------------------- */

int kv_call_start_internal(struct client *client, struct kv_call *call, uint32_t collection_id,
                           uint64_t deadline_ns, kv_call_end_fn end, struct kho_now now)
{
    struct map_collection collection;
    call->internal_end = end;
    call->collection = collection_id;
    call->bytes = 0; /* an internal call does not count towards the limit of bytes in flight */
    bool found = kv_call_find(client, call, &collection);
    bool writes = kv_call_is_write(call);
    KHO_ASSERT(found);
    if ((writes && key_queue_reserve(client, call->count) != 0) ||
        kv_call_resolve(client, call, &collection) != 0 ||
        !kv_call_grow_replica_ops(client, call) ||
        call_register(client, &call->call, &kv_call_kind, deadline_ns, now) != 0) {
        kv_call_free(client, call);
        return -ENOMEM;
    }
    queue_push(&client->internal_calls, &call->call.link);
    if (writes) {
        call->serial = ++client->write_serial;
        client->unsettled_writes++;
    }
    /* The key ops start at the end of the step, because the map may be changing right now. */
    for (uint32_t i = 0; i < call->count; i++) {
        kv_call_locate(client, call, &call->key_ops[i]);
        call->key_ops[i].phase = KEY_OP_QUEUED;
        if (!writes || key_queue_join(client, &call->key_ops[i]))
            queue_push(&client->ready_key_ops, &call->key_ops[i].link);
    }
    return 0;
}

void kv_calls_report_internal(struct client *client, struct kho_now now)
{
    struct queue *link;
    while ((link = queue_pop(&client->internal_ended)) != NULL) {
        struct kv_call *call = KHO_CONTAINER_OF(link, struct kv_call, call.link);
        call->internal_end(client, call, now);
        kv_call_release(client, &call->call);
    }
}

/* --- A new map -------------------------------------------------------------------------------- */

static void kv_call_detach(struct client *client, struct kv_call *call)
{
    for (uint32_t i = 0; i < call->count; i++) {
        struct key_op *key_op = &call->key_ops[i];
        bool active =
            key_op->phase >= KEY_OP_QUERY && (key_op->phase < KEY_OP_ENDED || key_op->retained);
        if (!active)
            continue;
        if (!key_op->retained)
            cas_withdraw(key_op);
        REPLICA_FOREACH (r, key_op)
            replica_op_detach(client, r);
    }
}

void kv_calls_detach_all(struct client *client)
{
    QUEUE_FOREACH (link, &client->calls) {
        struct kv_call *call = kv_call_of(KHO_CONTAINER_OF(link, struct call, link));
        if (call != NULL && call->state == KV_CALL_RUNNING)
            kv_call_detach(client, call);
    }
    QUEUE_FOREACH (link, &client->internal_calls) {
        kv_call_detach(client, KHO_CONTAINER_OF(link, struct kv_call, call.link));
    }
    QUEUE_FOREACH (link, &client->retained) {
        kv_call_detach(client, KHO_CONTAINER_OF(link, struct kv_call, retained_link));
    }
}

/* Returns true if an unfinished key op may restart in another collection, after a new map has given
 * the call's collection name to that other collection.
 *
 * A read always may. A write may only if this client has never sent any write. In that case no
 * replica can have this one, and the client may merely have looked up the name in a seed's outdated
 * map. A retry with a token never may, because its first attempt may have been applied. */
static bool kv_call_may_follow_name(const struct client *client, const struct key_op *key_op)
{
    return !kv_call_is_write(key_op->call) ||
           (!client->has_written && key_op->doubt != DOUBT_TOKEN);
}

/* Restarts the call's unfinished key ops in `collection`, which has taken over the name of the
 * call's original collection. */
static void kv_call_follow_name(struct client *client, struct kv_call *call,
                                const struct map_collection *collection, struct kho_now now)
{
    for (uint32_t i = 0; i < call->count; i++)
        call->key_ops[i].lineage = NULL;
    kv_call_free_proposers(client, call);
    if (kv_call_resolve(client, call, collection) != 0 || !kv_call_grow_replica_ops(client, call)) {
        kv_call_abort(client, call, KHO_ECOLLECTIONGONE, now);
        return;
    }
    for (uint32_t i = 0; i < call->count; i++) {
        struct key_op *key_op = &call->key_ops[i];
        if (key_op->phase == KEY_OP_ENDED)
            continue;
        /* Key queues are per collection, so a write must leave its queue in the old one. */
        if (key_op->phase == KEY_OP_QUEUED)
            queue_remove(&key_op->link);
        key_queue_leave(client, key_op);
        kv_call_locate(client, call, key_op);
        kv_call_start_key_op(client, call, key_op, now);
    }
}

/* Handles a call whose collection name is missing from the current map (`successor` is NULL), or
 * now has another id. A write in flight was meant for the old collection, so it ends. A read
 * restarts in the collection that now has the name. kv_call_may_follow_name() has the exact rule.
 */
static void kv_call_lost_collection(struct client *client, struct kv_call *call,
                                    const struct map_collection *successor, struct kho_now now)
{
    uint32_t left = call->call.ended ? call->retained_count : call->count;
    bool ended = call->call.ended;
    for (uint32_t i = 0; left > 0; i++) {
        struct key_op *key_op = &call->key_ops[i];
        left -= !ended || key_op->retained;
        if (key_op->retained || key_op->phase < KEY_OP_ENDED)
            key_op->replica_count = 0;
        if (key_op->retained)
            key_op_retained_end(client, key_op);
        else if (successor == NULL)
            key_op_abort(client, key_op, KHO_ENOCOLLECTION, now);
        else if (!kv_call_may_follow_name(client, key_op))
            key_op_abort(client, key_op, KHO_ECOLLECTIONGONE, now);
    }
    if (successor != NULL && !ended && !call->call.ended)
        kv_call_follow_name(client, call, successor, now);
}

static void kv_call_restart(struct client *client, struct kv_call *call, struct kho_now now)
{
    struct map_collection collection;
    bool found = kv_call_find(client, call, &collection);
    if (!found || collection.id != call->collection ||
        cas_copy_is_late(client, call, &collection)) {
        kv_call_lost_collection(client, call, found ? &collection : NULL, now);
        return;
    }
    kv_call_apply_settings(call, &collection);
    bool has_replica_ops = kv_call_grow_replica_ops(client, call);
    /* If the call's result was already delivered, the call is freed when its last retained key op
     * ends. For an ended call, the loop therefore counts the retained key ops and stops after the
     * last one. `ended` is read first, because the call may end during the loop. */
    bool ended = call->call.ended;
    uint32_t left = ended ? call->retained_count : call->count;
    for (uint32_t i = 0; left > 0; i++) {
        struct key_op *key_op = &call->key_ops[i];
        bool active = key_op_running(key_op);
        bool queued = key_op->phase == KEY_OP_QUEUED;
        left -= !ended || key_op->retained;
        if (key_op->retained || active)
            key_op->replica_count = 0;
        if (KHO_MUTATION(restart_gets_new_version) && active && key_op->doubt == DOUBT_SENT)
            key_op->doubt = DOUBT_NONE;
        if (key_op->retained && has_replica_ops)
            key_op_retained_restart(client, key_op, now);
        else if (key_op->retained)
            key_op_retained_end(client, key_op);
        else if (active && has_replica_ops)
            key_op_start(client, key_op, now);
        else if (active || (queued && !has_replica_ops))
            key_op_abort(client, key_op, -ENOMEM, now);
    }
}

void kv_calls_map_changed(struct client *client, struct kho_now now)
{
    QUEUE_FOREACH_SAFE (link, &client->retained) {
        kv_call_restart(client, KHO_CONTAINER_OF(link, struct kv_call, retained_link), now);
    }
    QUEUE_FOREACH_SAFE (link, &client->internal_calls) {
        kv_call_restart(client, KHO_CONTAINER_OF(link, struct kv_call, call.link), now);
    }
    QUEUE_FOREACH_SAFE (link, &client->calls) {
        struct kv_call *call = kv_call_of(KHO_CONTAINER_OF(link, struct call, link));
        if (call != NULL && call->state == KV_CALL_RUNNING)
            kv_call_restart(client, call, now);
        else if (call != NULL)
            kv_call_resolve_and_start(client, call, now);
    }
}

/* --- Ending ----------------------------------------------------------------------------------- */

static void kv_call_free_if_unused(struct client *client, struct kv_call *call)
{
    if (call->state != KV_CALL_SETTLED || !call->delivered)
        return;
    call_unregister(client, &call->call);
    kv_call_free(client, call);
}

static void kv_call_settle(struct client *client, struct kv_call *call)
{
    KHO_ASSERT(call->call.ended && call->retained_count == 0 && call->state != KV_CALL_SETTLED);
    call->state = KV_CALL_SETTLED;
    if (kv_call_stores(call)) {
        KHO_ASSERT(client->unsettled_writes > 0);
        client->unsettled_writes--;
        flush_settled(client, call->serial);
    }
    kv_call_free_if_unused(client, call);
}

void kv_call_set_retained_timer(struct client *client, struct kv_call *call)
{
    call_timer_set(client, &call->call, kho_min(call->call.deadline_ns, call->catch_up_ns));
}

void kv_call_key_op_ended(struct client *client, struct kv_call *call)
{
    KHO_ASSERT(call->ended_count < call->count);
    if (++call->ended_count < call->count)
        return;
    queue_remove(&call->window_link);
    KHO_ASSERT(client->inflight_bytes >= call->bytes);
    client->inflight_bytes -= call->bytes;
    call_end(client, &call->call, 0);
    if (call->internal_end != NULL) {
        queue_remove(&call->call.link);
        queue_push(&client->internal_ended, &call->call.link);
    }
    if (call->retained_count > 0) {
        call->state = KV_CALL_RETAINED;
        client->retained_bytes += call->bytes;
        queue_push(&client->retained, &call->retained_link);
        kv_call_set_retained_timer(client, call);
    } else {
        kv_call_settle(client, call);
    }
}

void kv_call_key_op_settled(struct client *client, struct kv_call *call)
{
    KHO_ASSERT(call->retained_count > 0);
    if (--call->retained_count > 0 || call->state != KV_CALL_RETAINED)
        return;
    queue_remove(&call->retained_link);
    KHO_ASSERT(client->retained_bytes >= call->bytes);
    client->retained_bytes -= call->bytes;
    call_timer_set(client, &call->call, CLIENT_NEVER);
    kv_call_settle(client, call);
}

/* Abandons the call's writes to lagging replicas. This may free the call. */
static void kv_call_drop_retained(struct client *client, struct kv_call *call)
{
    uint32_t left = call->retained_count;
    for (uint32_t i = 0; left > 0; i++) {
        if (!call->key_ops[i].retained)
            continue;
        left--;
        key_op_retained_end(client, &call->key_ops[i]);
    }
}

/* Abandons the oldest writes to lagging replicas until the rest fit in `retained_bytes_max`. The
 * newest call is always kept, just as client_records() admits one call of any size. */
void kv_calls_limit_retained(struct client *client)
{
    while (client->retained_bytes > client->retained_bytes_max &&
           client->retained.next != client->retained.prev)
        kv_call_drop_retained(
            client, KHO_CONTAINER_OF(client->retained.next, struct kv_call, retained_link));
}

static void kv_call_shorten(struct client *client, struct call *call, uint64_t deadline_ns)
{
    call->deadline_ns = kho_min(call->deadline_ns, deadline_ns);
    if (deadline_ns < call->timer_ns)
        call_timer_set(client, call, deadline_ns);
}

void kv_calls_shorten_retained(struct client *client, uint64_t deadline_ns)
{
    QUEUE_FOREACH_SAFE (link, &client->retained) {
        struct call *call = &KHO_CONTAINER_OF(link, struct kv_call, retained_link)->call;
        kv_call_shorten(client, call, deadline_ns);
    }
    QUEUE_FOREACH (link, &client->internal_calls) {
        struct kv_call *call = KHO_CONTAINER_OF(link, struct kv_call, call.link);
        if (call->is_catch_up)
            kv_call_shorten(client, &call->call, deadline_ns);
    }
}

/* Returns the status for a key op that missed its deadline. If the key op was waiting for an
 * overloaded node that refused the connection, the status is that node's error. Otherwise it is
 * KHO_EDEADLINE. */
static int kv_call_deadline_error(const struct key_op *key_op)
{
    if (!key_op_running(key_op))
        return KHO_EDEADLINE;
    REPLICA_FOREACH (r, key_op)
        if (r->stage == REPLICA_OP_WAITING && session_overloaded(r->session))
            return r->session->error;
    return KHO_EDEADLINE;
}

static void kv_call_timer(struct client *client, struct call *base, struct kho_now now)
{
    struct kv_call *call = KHO_CONTAINER_OF(base, struct kv_call, call);
    if (call->state == KV_CALL_UNRESOLVED && now.mono_ns < base->deadline_ns) {
        /* The call's collection has not been found in a map yet. If the client has no map, the call
         * keeps waiting while some seed is usable. During a map refresh, it keeps waiting while at
         * least two of the queried nodes have not responded. It does not wait for the last one,
         * which may be dead, unless it is the only node. */
        uint32_t spared = client->endpoint_count > 1 ? 1 : 0;
        bool has_map = client_has_map(client);
        if (has_map ? client->refreshes_pending > spared : !routing_seeds_unusable(client))
            call_timer_set(client, base, kho_min(base->deadline_ns, now.mono_ns + KV_CALL_POLL_NS));
        else
            kv_call_abort(client, call, has_map ? call->unresolved_error : KHO_EUNAVAILABLE, now);
        return;
    }
    if (now.mono_ns < base->deadline_ns) {
        call_timer_set(client, base, base->deadline_ns);
        if (call->call.ended)
            catch_up_start(client, call, now);
        else
            cas_timer(client, call, now);
        return;
    }
    for (uint32_t i = 0; i < call->count && !call->call.ended; i++)
        key_op_abort(client, &call->key_ops[i], kv_call_deadline_error(&call->key_ops[i]), now);
    if (call->retained_count > 0)
        kv_call_drop_retained(client, call);
}

static void kv_call_cancel(struct client *client, struct call *base, struct kho_now now)
{
    kv_call_abort(client, KHO_CONTAINER_OF(base, struct kv_call, call), KHO_ECANCELED, now);
}

static void kv_call_release(struct client *client, struct call *base)
{
    struct kv_call *call = KHO_CONTAINER_OF(base, struct kv_call, call);
    call->delivered = true;
    kv_call_free_if_unused(client, call);
}

void kv_call_destroy(struct client *client, struct call *base)
{
    struct kv_call *call = kv_call_of(base);
    if (call != NULL)
        kv_call_free(client, call);
}
