/* key_queue.h: orders one client's writes to the same key. */
#ifndef KHO_CLIENT_KV_KEY_QUEUE_H
#define KHO_CLIENT_KV_KEY_QUEUE_H

#include "client/kv/types.h"

/* True: the item is the head of its line and may start; false: it waits behind another. */
bool line_join(struct client *client, struct item *item);
/* Fetches towards the cache what that begins with. */
void line_prefetch(const struct client *client, const struct item *item);
/* The head leaves; the next of its line becomes ready. */
void line_leave(struct client *client, struct item *item);
/* Room in the table for so many more. 0 or -ENOMEM. */
int line_reserve(struct client *client, uint32_t more);

#endif
