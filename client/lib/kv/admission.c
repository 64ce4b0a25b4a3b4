/* admission.c: decides when a queued key op starts.
 *
 * A write waits for the earlier writes of its key (key_queue.h), for the end of that key's pause
 * (busy_keys.h), and then for room in its write window (write_window.h). Reads and writes
 * then start if their replicas have room (congestion.h). A write draws its ballot only after all of
 * these waits. Nothing here can fail. */
#include "client/lib/kv/admission.h"

#include "client/lib/kv/key_op.h"
#include "client/lib/kv/replica/congestion.h"

enum { GROUPED_CALL_MIN = 256 }; /* the writes of smaller calls are not grouped */

void admission_map_changed(struct client *client)
{
    uint32_t node_shards = 1;
    for (uint32_t i = 0; i < client->endpoint_count; i++)
        node_shards = (uint32_t)kho_max(node_shards, client->endpoints[i]->shards);
    for (int i = 0; i < WRITE_CLASSES; i++)
        write_window_resize(&client->write_windows[i], client->endpoint_count, node_shards,
                            client->map.width);
}

static void admission_start(struct client *client, struct key_op *key_op, struct kho_now now)
{
    key_op->call->call.is_under_way = key_op->call->count > CONGESTION_SMALL_CALL_MAX;
    if (kv_call_stores(key_op->call))
        key_op->window_period = write_window_enter(key_op_write_window(client, key_op));
    key_op_start(client, key_op, now);
}

static void admission_start_or_hold(struct client *client, struct key_op *key_op,
                                    struct kho_now now)
{
    if (!congestion_possible(client, now) || !congestion_hold(client, key_op, now))
        admission_start(client, key_op, now);
}

void admission_enter(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct kv_call *call = key_op->call;
    struct write_window *window = key_op_write_window(client, key_op);
    /* A large call waits at least for the end of the step if its writes have several groups. */
    bool large = call->count >= GROUPED_CALL_MIN, scatters = large && window->node_shards > 1;
    KHO_ASSERT(key_op->state == KEY_OP_QUEUED);

    /* An earlier write may have lost its ballot, and have ended during its pause. */
    uint64_t resume_ns = busy_keys_resume_ns(&client->busy_keys, key_op_busy_id(key_op));
    if (now.mono_ns < resume_ns && kv_call_is_write(call) && !KHO_MUTATION(pause_ends_with_call)) {
        key_op_pause(client, key_op, resume_ns);
        return;
    }

    /* The writes of a key cannot overtake each other. One that is too late for its turn therefore
     * never starts. */
    if (key_op->key_is_late && congestion_must_give_way(client, key_op, now)) {
        key_op_skip(client, key_op, now);
        return;
    }

    /* A write starts at once only if it overtakes none that waits. Those of a large call are
     * grouped by shard, so that the writes of one turn can share frames and blocks. */
    if (!kv_call_stores(call) ||
        (!scatters && !write_window_full(window) && !write_window_has_waiters(window))) {
        admission_start_or_hold(client, key_op, now);
    } else if (large) {
        uint32_t group = key_op->partition % window->node_shards % WRITE_WINDOW_GROUPS;
        queue_push(&window->groups[group], &key_op->link);
        window->used_groups |= UINT64_C(1) << group;
    } else {
        queue_push(&window->ungrouped, &key_op->link);
    }
}

/* Starts the oldest writes of a queue. A turn may overfill the window, because records are sent and
 * compressed best together. */
static void admission_take_turn(struct client *client, const struct write_window *window,
                                struct queue *waiting, struct kho_now now)
{
    uint64_t count = kho_min(window->turn_max, window->limit);
    for (struct queue *link; count > 0 && (link = queue_pop(waiting)) != NULL; count--)
        admission_start_or_hold(client, KHO_CONTAINER_OF(link, struct key_op, link), now);
}

/* Gives a turn to the small calls, so that no batch delays them for long, and to the next group. */
static void admission_take_turns(struct client *client, struct write_window *window,
                                 struct kho_now now)
{
    admission_take_turn(client, window, &window->ungrouped, now);
    if (window->used_groups == 0)
        return;
    do
        window->last_group = (window->last_group + 1) % WRITE_WINDOW_GROUPS;
    while ((window->used_groups >> window->last_group & 1) == 0);
    admission_take_turn(client, window, &window->groups[window->last_group], now);
    if (queue_empty(&window->groups[window->last_group]))
        window->used_groups &= ~(UINT64_C(1) << window->last_group);
}

/* Starts the held key ops whose replicas have room. A call is of use only if all its key ops
 * succeed, so the others of a small call follow at once. */
static void admission_start_held(struct client *client, struct kho_now now)
{
    uint64_t skipped_queues = 0;
    for (struct key_op *key_op; (key_op = congestion_next(client, &skipped_queues, now)) != NULL;) {
        struct kv_call *call = key_op->call;
        key_op_dequeue(key_op);
        admission_start(client, key_op, now);

        for (uint32_t i = 0; call->count <= CONGESTION_SMALL_CALL_MAX && i < call->count; i++) {
            if (!call->key_ops[i].held)
                continue;
            key_op_dequeue(&call->key_ops[i]);
            admission_start(client, &call->key_ops[i], now);
        }
    }
}

/* Returns a class whose window has room for writes that wait, or WRITE_CLASSES. */
static enum write_class admission_due_class(const struct client *client)
{
    for (enum write_class i = 0; i < WRITE_CLASSES; i++) {
        const struct write_window *window = &client->write_windows[i];
        if (write_window_has_waiters(window) && !write_window_full(window))
            return i;
    }
    return WRITE_CLASSES;
}

bool admission_is_due(const struct client *client)
{
    return !queue_empty(&client->ready_key_ops) || admission_due_class(client) != WRITE_CLASSES;
}

void admission_run(struct client *client, struct kho_now now)
{
    for (int i = 0; i < WRITE_CLASSES; i++) {
        write_window_tick(&client->write_windows[i], now.mono_ns);
        write_window_pace(&client->write_windows[i], client->key_queues.count, now.mono_ns);
    }
    if (client->held.used_queues != 0)
        admission_start_held(client, now);

    for (;;) {
        struct queue *link = queue_pop(&client->ready_key_ops);
        if (link != NULL) {
            admission_enter(client, KHO_CONTAINER_OF(link, struct key_op, link), now);
            continue;
        }

        enum write_class due = admission_due_class(client);
        if (due == WRITE_CLASSES)
            return;
        admission_take_turns(client, &client->write_windows[due], now);
    }
}
