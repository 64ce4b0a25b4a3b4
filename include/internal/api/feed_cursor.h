/* feed_cursor.h: lets kho's own programs remember a feed's position as a time (R9). The functions
 * use the client's map, and contact no node. */
#ifndef KHO_INTERNAL_API_FEED_CURSOR_H
#define KHO_INTERNAL_API_FEED_CURSOR_H

#include <kho/feed.h>

/* Makes a cursor that delivers the changes after a time, by the nodes' clocks. The time 0 is the
 * start. Returns 0 or KHO_ENOCOLLECTION. */
KHO_API int kho_feed_cursor_at(struct kho *client, const char *collection, uint64_t time_ms,
                               struct kho_feed_cursor *ret_cursor);
/* Returns a hash of the cluster, the collection's id and its last accepted loss of data, or 0 if
 * there is no such collection. A remembered time is valid only while this stays the same. */
KHO_API uint64_t kho_feed_identity(struct kho *client, const char *collection);

#endif
