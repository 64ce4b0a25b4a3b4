/* rewrite_budget.c: see rewrite_budget.h.
 *
 * Nothing here can fail. A waiting key op is queued, so it leaves the list if it is aborted. */
#include "client/lib/kv/state/rewrite_budget.h"

#include "client/lib/kv/state/key_queue.h"

/* Some stats need their values until the call ends: the client's own may pass them to their owner,
 * and a look-up, which has a limit of its own, returns a part of them. */
static bool needs_reservation(const struct key_op *key_op)
{
    const struct kv_call *call = key_op->call;
    return call->verb == CLIENT_STAT && call->internal_end == NULL && !key_op_is_look_up(key_op);
}

bool rewrite_budget_reserve(struct client *client, struct key_op *key_op, uint32_t len)
{
    struct rewrite_budget *budget = &client->rewrite_budget;
    uint32_t bytes = (uint32_t)kho_max(len, 1); /* because 0 means no reservation */
    bool is_fetching = key_op->want_value;
    if (!needs_reservation(key_op) || is_fetching || key_op->reserved_bytes >= bytes)
        return true;

    /* The new reservation replaces a smaller one, which the key op may have got while it waited. */
    uint64_t others_bytes = budget->shared_bytes - key_op->reserved_bytes;

    if (budget->unlimited == NULL) {
        budget->unlimited = key_op;
        budget->shared_bytes = others_bytes;
        key_op->reserved_bytes = UINT32_MAX;
        return true;
    }

    if (others_bytes + bytes > REWRITE_BUDGET_BYTES)
        return false;

    budget->shared_bytes = others_bytes + bytes;
    key_op->reserved_bytes = bytes;
    return true;
}

void rewrite_budget_wait(struct client *client, struct key_op *key_op)
{
    struct rewrite_budget *budget = &client->rewrite_budget;
    KHO_ASSERT(key_op->state == KEY_OP_QUEUED);
    KHO_ASSERT(budget->unlimited != NULL && budget->unlimited != key_op);

    /* The value has outgrown the reservation, which others can use meanwhile. */
    if (key_op->reserved_bytes != 0)
        rewrite_budget_release(client, key_op);

    /* Otherwise a key op with a reservation could wait for this key, and neither would end. */
    key_queue_leave(client, key_op);
    queue_push(&budget->waiters, &key_op->link);
}

void rewrite_budget_release(struct client *client, struct key_op *key_op)
{
    struct rewrite_budget *budget = &client->rewrite_budget;
    KHO_ASSERT(key_op->reserved_bytes != 0);

    arena_release(client, &key_op->own_values);
    key_op->record.value = key_op->raw = NULL;
    key_op->want_value = false;

    if (budget->unlimited == key_op)
        budget->unlimited = NULL;
    else
        budget->shared_bytes -= key_op->reserved_bytes;
    key_op->reserved_bytes = 0;

    /* The waiters reserve here, so that no later stat can take the unlimited reservation first. */
    while (!queue_empty(&budget->waiters)) {
        struct key_op *next = KHO_CONTAINER_OF(budget->waiters.next, struct key_op, link);
        if (!rewrite_budget_reserve(client, next, next->record.raw_len))
            return;
        queue_push(&client->ready_key_ops, queue_pop(&budget->waiters));
    }
}
