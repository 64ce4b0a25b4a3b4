/* key_queue.h: orders one client's writes to the same key. */
#ifndef KHO_CLIENT_LIB_KV_STATE_KEY_QUEUE_H
#define KHO_CLIENT_LIB_KV_STATE_KEY_QUEUE_H

#include "client/lib/kv/state/types.h"

/* Adds a write to the queue of its key. Returns true if it is at the front and may start. */
bool key_queue_join(struct client *client, struct key_op *key_op);
/* Adds a read that must rewrite its key, ahead of the waiting writes. Returns true if the read is
 * now, or already was, at the front. Otherwise it becomes ready when the front key op leaves. */
bool key_queue_join_read(struct client *client, struct key_op *key_op);
/* Prefetches the bucket that key_queue_join() will read. */
void key_queue_prefetch(const struct client *client, const struct key_op *key_op);
/* Reads the key's hash bucket, and prefetches the first key op in it. */
void key_queue_prefetch_chain(const struct client *client, const struct key_op *key_op);
/* Prefetches the memory that key_queue_leave() will modify. */
void key_queue_prefetch_leave(const struct key_op *key_op);
/* Removes the key op if it is at the front of its queue, and makes the next one ready. */
void key_queue_leave(struct client *client, struct key_op *key_op);
/* Grows the hash table of key queues for `more` additional writes. Returns -ENOMEM only if there is
 * no table yet and none can be allocated, and 0 otherwise. */
int key_queue_reserve(struct client *client, uint32_t more);
/* Lets the earlier puts of a run go first. `last` is queued, has the front and is not in doubt. It
 * gets the next turn after them, for itself alone. */
void key_queue_leave_run(struct client *client, struct key_op *last);

#endif
