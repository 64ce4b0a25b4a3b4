/* feed.h: the calls that follow the changes of a collection (R9). include/kho/feed.h has their
 * contract. */
#ifndef KHO_CLIENT_LIB_FEED_FEED_H
#define KHO_CLIENT_LIB_FEED_FEED_H

#include "client/lib/base/result.h"

/* Returns true if `options` is NULL or valid. client_feed_open() needs valid ones. */
bool feed_options_valid(const struct kho_feed_options *options);
int client_feed_open(struct client *client, const char *collection,
                     const struct kho_feed_cursor *from, struct kho_feed_options options,
                     struct kho_feed **ret_feed);
/* Starts a CLIENT_FEED call. Its result has `records.feed_cursor`, and `records.done` is set if the
 * feed has caught up. */
int client_feed_next(struct client *client, struct kho_feed *feed, uint32_t deadline_ms,
                     void *context, struct kho_now now, kho_call_id *ret_call);
void client_feed_close(struct client *client, struct kho_feed *feed, struct kho_now now);
/* Frees the feeds that are still open when the client is destroyed. */
void feeds_destroy(struct client *client);

#endif
