/* admission.c: decides when a queued key op starts.
 *
 * A read starts at once. A write waits for the earlier writes of its key (key_queue.h), and then
 * for room in the client's write window (write_window.h). Nothing here can fail. */
#include "client/lib/kv/admission.h"

#include "client/lib/kv/key_op.h"

enum { KEY_OPS_PER_TURN = 256 };

static void admission_start_write(struct client *client, struct key_op *key_op, struct kho_now now)
{
    key_op->window_period = write_window_enter(&client->write_window);
    key_op_start(client, key_op, now);
}

void admission_enter(struct client *client, struct key_op *key_op, struct kho_now now)
{
    struct kv_call *call = key_op->call;
    struct write_window *window = &client->write_window;
    KHO_ASSERT(key_op->state == KEY_OP_QUEUED);
    if (!kv_call_stores(call)) {
        key_op_start(client, key_op, now);
    } else if (!write_window_full(window) && queue_empty(&window->calls)) {
        admission_start_write(client, key_op, now);
    } else {
        queue_push(&call->waiters, &key_op->link);
        if (queue_empty(&call->window_link))
            queue_push(&window->calls, &call->window_link);
    }
}

/* Starts some waiting key ops of the call whose turn it is. Calls take turns, so that a large batch
 * does not delay the small calls behind it. A turn may overfill the window, because the records of
 * a call are sent and compressed best together. */
static void admission_take_turn(struct client *client, struct kho_now now)
{
    struct write_window *window = &client->write_window;
    struct kv_call *call = KHO_CONTAINER_OF(queue_pop(&window->calls), struct kv_call, window_link);
    struct queue *link;
    for (int i = 0; i < KEY_OPS_PER_TURN && (link = queue_pop(&call->waiters)) != NULL; i++)
        admission_start_write(client, KHO_CONTAINER_OF(link, struct key_op, link), now);
    if (!queue_empty(&call->waiters))
        queue_push(&window->calls, &call->window_link);
}

bool admission_is_due(const struct client *client)
{
    const struct write_window *window = &client->write_window;
    return !queue_empty(&client->ready_key_ops) ||
           (!queue_empty(&window->calls) && !write_window_full(window));
}

void admission_run(struct client *client, struct kho_now now)
{
    write_window_tick(&client->write_window, now.mono_ns);
    while (admission_is_due(client)) {
        struct queue *link = queue_pop(&client->ready_key_ops);
        if (link != NULL)
            admission_enter(client, KHO_CONTAINER_OF(link, struct key_op, link), now);
        else
            admission_take_turn(client, now);
    }
}
