/* lifetime.c: owns a call's memory, and ends the call when its key ops have ended.
 *
 * One allocation holds the struct kv_call with its key ops, results, replica ops, keys and values.
 * The last key op with a result ends the call. The call is then retained while a lagging replica
 * needs one of its writes. It is freed once it has settled and its results have been delivered. */
#include "client/lib/kv/lifetime.h"

#include "client/lib/kv/replica/vouching.h"
#include "client/lib/kv/replica/write_block.h"
#include "client/lib/kv/state/flush.h"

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
    /* One allocation holds the call, its arrays and the copies of the keys and values. */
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

    /* The pool may have returned a larger block. The values that a get receives use the rest. */
    call->block_bytes = memory.bytes;
    call->free_at = block + size;
    call->free_bytes = (uint32_t)(memory.bytes - size);
    return call;
}

bool kv_call_grow_replica_ops(struct client *client, struct kv_call *call)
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

void kv_call_free_proposers(struct client *client, struct kv_call *call)
{
    if (call->proposers.block != NULL)
        call_pool_put(client, call->proposers);
    call->proposers = (struct pooled_block){0};
}

void kv_call_free(struct client *client, struct kv_call *call)
{
    /* Until the call's collection has been found in a map, no key op is in a write block, and some
     * key ops may be uninitialised. */
    for (uint32_t i = 0; call->state != KV_CALL_UNRESOLVED && i < call->count; i++) {
        write_block_leave(client, &call->key_ops[i]);
        arena_release(client, &call->key_ops[i].own_values);
        if (call->key_ops[i].run != NULL && !call->key_ops[i].superseded)
            client_release(client, call->key_ops[i].run);
    }

    vouchings_free(client, call);
    arena_release(client, &call->arena);
    client_release(client, call->replica_ops_allocated);
    kv_call_free_proposers(client, call);
    call_pool_put(client, (struct pooled_block){call, call->block_bytes});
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

static void kv_call_set_retained_timer(struct client *client, struct kv_call *call)
{
    call_timer_set(client, &call->call, kho_min(call->call.deadline_ns, call->catch_up_ns));
}

void kv_call_catch_up_by(struct client *client, struct kv_call *call, uint64_t due_ns)
{
    call->catch_up_ns = kho_min(call->catch_up_ns, due_ns);
    if (call->state == KV_CALL_RETAINED)
        kv_call_set_retained_timer(client, call);
}

void kv_call_wake_by(struct client *client, struct kv_call *call, uint64_t due_ns)
{
    if (due_ns < call->call.timer_ns)
        call_timer_set(client, &call->call, due_ns);
}

/* Returns the memory of a call beyond its keys and values: about 4 KiB for a single write, and
 * 1 KiB per record of a batch. The result is constant once the call has ended. */
static uint64_t kv_call_overhead_bytes(const struct kv_call *call)
{
    return call->block_bytes + call->proposers.bytes + call->run_bytes - call->bytes;
}

void kv_call_key_op_ended(struct client *client, struct kv_call *call, bool retained)
{
    KHO_ASSERT(call->ended_count < call->count);
    call->retained_count += retained;
    if (++call->ended_count < call->count)
        return;

    KHO_ASSERT(client->inflight_bytes >= call->bytes);
    client->inflight_bytes -= call->bytes;
    client->inflight_delete_bytes -= call->verb == CLIENT_DEL ? call->bytes : 0;
    call_end(client, &call->call, 0);

    /* The application must not see an internal call, so it leaves the list of results. */
    if (call->internal_end != NULL) {
        queue_remove(&call->call.link);
        queue_push(&client->internal_ended, &call->call.link);
    }

    /* Writes for lagging replicas keep the call's memory, which now counts towards the limit of
     * retained bytes. */
    if (call->retained_count > 0) {
        call->state = KV_CALL_RETAINED;
        client->retained_bytes += call->bytes;
        client->retained_overhead_bytes += kv_call_overhead_bytes(call);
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
    client->retained_overhead_bytes -= kv_call_overhead_bytes(call);
    call_timer_set(client, &call->call, CLIENT_NEVER);
    kv_call_settle(client, call);
}

void kv_call_release(struct client *client, struct call *base)
{
    struct kv_call *call = KHO_CONTAINER_OF(base, struct kv_call, call);
    call->delivered = true;
    kv_call_free_if_unused(client, call);
}
