/* blocking.h: libkho for programs without an event loop.
 *
 * A blocking client is a thin layer over a completion queue (queue.h). Any number of threads may
 * call it at once. A call returns when its operation has ended, and uses its arguments only until
 * then. Deadlines, limits and error codes are those of kho.h, but no call fails with KHO_EBUSY. If
 * the option inflight_bytes_max is reached, calls wait in order until there is room.
 *
 * A call returns 0 only if the call and all its records have succeeded.
 *
 * Calls that have results fill in a struct kho_completion, whether they succeed or not. The caller
 * frees its memory with kho_completions_release. `ret` may be NULL if the results are not needed,
 * but the token of a write that is in doubt is then lost. */
#ifndef KHO_BLOCKING_H
#define KHO_BLOCKING_H

#include <kho/queue.h>

#ifdef __cplusplus
extern "C" {
#endif

struct kho_blocking;

/* Creates a client and waits for the cluster map, for at most the option deadline_ms. Returns 0, or
 * an error of kho_open or its callback; no client exists after an error. */
KHO_API int kho_blocking_open(const struct kho_options *options, struct kho_blocking **ret_client);
/* Waits for outstanding writes as kho_close does, then frees the client. No other call on the
 * client may be in flight or follow. NULL is allowed. */
KHO_API void kho_blocking_close(struct kho_blocking *client);
/* Returns the client's queue, with which a thread can have several requests in flight. Submit them
 * only with kho_queue_start or kho_queue_call. */
KHO_API struct kho_queue *kho_blocking_queue(struct kho_blocking *client);

/* Returns why the calling thread's latest blocking call, which may be kho_blocking_open, failed.
 * The text names the nodes or the option that caused the failure, and is empty if there is nothing
 * to add to kho_strerror. It is valid until the thread's next blocking call. */
KHO_API const char *kho_blocking_detail(void);

/* Names the actor (kho_set_actor) of the calling thread's later calls, on all blocking clients. A
 * scan or a feed keeps the actor of its first page. A thread that serves many officials sets the
 * actor for each request. Returns 0, or -EINVAL, after which the thread's calls name no actor. */
KHO_API int kho_blocking_set_actor(const char *actor);

/* These work like kho_put, kho_del, kho_append, kho_get and kho_stat with one item, and return the
 * record's own status. So a get of an absent key returns KHO_ENOTFOUND, and a write that is in
 * doubt returns KHO_EINDOUBT. The result is ret->records[0]. It exists if ret->count is 1, which is
 * always the case after success and after a write that is in doubt. */
KHO_API int kho_blocking_put(struct kho_blocking *client, const char *collection,
                             const struct kho_item *item, uint32_t deadline_ms,
                             struct kho_completion *ret);
KHO_API int kho_blocking_del(struct kho_blocking *client, const char *collection,
                             const struct kho_item *item, uint32_t deadline_ms,
                             struct kho_completion *ret);
KHO_API int kho_blocking_append(struct kho_blocking *client, const char *collection,
                                const struct kho_item *item, uint32_t deadline_ms,
                                struct kho_completion *ret);
KHO_API int kho_blocking_get(struct kho_blocking *client, const char *collection,
                             const struct kho_item *item, uint32_t deadline_ms,
                             struct kho_completion *ret);
KHO_API int kho_blocking_stat(struct kho_blocking *client, const char *collection,
                              const struct kho_item *item, uint32_t deadline_ms,
                              struct kho_completion *ret);

/* Performs KHO_OP_PUT, KHO_OP_DEL or KHO_OP_APPEND likewise, with KHO_REQUEST_RESOLVE. */
KHO_API int kho_blocking_resolve(struct kho_blocking *client, enum kho_operation operation,
                                 const char *collection, const struct kho_item *item,
                                 uint32_t deadline_ms, struct kho_completion *ret);

/* Performs one of KHO_OP_PUT to KHO_OP_STAT on `count` items. Returns as kho_queue_finish does. A
 * batch is not atomic, so check each of ret->records before you repeat it. */
KHO_API int kho_blocking_batch(struct kho_blocking *client, enum kho_operation operation,
                               const char *collection, const struct kho_item *items, size_t count,
                               uint32_t deadline_ms, struct kho_completion *ret);

/* Works like kho_list, and sets ret->records, ret->next and ret->done. Returns a negative code if
 * the page failed, and otherwise the number of damaged records in it. */
KHO_API int kho_blocking_list(struct kho_blocking *client, const char *collection,
                              const struct kho_cursor *from, size_t limit, unsigned flags,
                              uint32_t deadline_ms, struct kho_completion *ret);

/* Works like kho_list_group, and returns what kho_blocking_list returns. */
KHO_API int kho_blocking_list_group(struct kho_blocking *client, const char *collection,
                                    const void *key, size_t key_len, const struct kho_range *range,
                                    const struct kho_cursor *from, size_t limit, unsigned flags,
                                    uint32_t deadline_ms, struct kho_completion *ret);

/* Erases keys or groups as KHO_OP_ERASE and KHO_OP_ERASE_GROUPS do. `erasure` has no `node`, and no
 * flag but KHO_ERASE_GROUPS. Store the ret->count bytes of ret->receipt. ret->done is set if the
 * receipt is complete. `ret` must not be NULL. Returns 0 or an error of kho_erase. */
KHO_API int kho_blocking_erase(struct kho_blocking *client, const struct kho_erasure *erasure,
                               uint32_t deadline_ms, struct kho_completion *ret);
/* Works like kho_receipt_advance, and returns the new receipt as kho_blocking_erase does. */
KHO_API int kho_blocking_receipt_advance(struct kho_blocking *client, const void *bytes, size_t len,
                                         uint32_t deadline_ms, struct kho_completion *ret);

struct kho_blocking_scan;

/* Works like kho_scan_open. Call kho_blocking_scan_close before you close the client. */
KHO_API int kho_blocking_scan_open(struct kho_blocking *client, const char *collection,
                                   size_t memory_max, struct kho_blocking_scan **ret_scan);
/* Fetches the next page, sets ret->records and ret->done, and returns like kho_blocking_list. After
 * a failed page, call it again to continue: no record is skipped or repeated. After -ENOMEM, all
 * later pages may fail. */
KHO_API int kho_blocking_scan_next(struct kho_blocking_scan *scan, uint32_t deadline_ms,
                                   struct kho_completion *ret);
/* Frees a scan, complete or not. NULL is allowed. */
KHO_API void kho_blocking_scan_close(struct kho_blocking_scan *scan);

struct kho_blocking_feed;

/* Works like kho_feed_open (feed.h). Call kho_blocking_feed_close before you close the client. */
KHO_API int kho_blocking_feed_open(struct kho_blocking *client, const char *collection,
                                   const struct kho_feed_cursor *from,
                                   struct kho_blocking_feed **ret_feed);
/* Works like kho_feed_open_with. */
KHO_API int kho_blocking_feed_open_with(struct kho_blocking *client, const char *collection,
                                        const struct kho_feed_cursor *from,
                                        const struct kho_feed_options *options,
                                        struct kho_blocking_feed **ret_feed);
/* Fetches the next page, which may be empty, and sets ret->records and ret->feed_cursor. ret->done
 * is set if the feed has caught up. Returns 0 or an error of kho_feed_next. After a failed page,
 * call it again to continue: no change is skipped. */
KHO_API int kho_blocking_feed_next(struct kho_blocking_feed *feed, uint32_t deadline_ms,
                                   struct kho_completion *ret);
/* Frees a feed. NULL is allowed. */
KHO_API void kho_blocking_feed_close(struct kho_blocking_feed *feed);

/* These work like kho_flush, kho_collection_create and kho_collection_create_with, and return the
 * status of the operation. */
KHO_API int kho_blocking_flush(struct kho_blocking *client, uint32_t deadline_ms);
KHO_API int kho_blocking_collection_create(struct kho_blocking *client, const char *name,
                                           int separator, unsigned replicas, uint32_t deadline_ms);
KHO_API int kho_blocking_collection_create_with(struct kho_blocking *client,
                                                const struct kho_collection_info *settings,
                                                uint32_t deadline_ms);
/* Lists the collections in ret->collections, as KHO_OP_COLLECTIONS does. */
KHO_API int kho_blocking_collections(struct kho_blocking *client, uint32_t deadline_ms,
                                     struct kho_completion *ret);
/* Works like KHO_OP_COLLECTIONS_GRANTED, and sets ret->collections. `name` may be NULL. */
KHO_API int kho_blocking_collections_granted(struct kho_blocking *client, const char *name,
                                             struct kho_completion *ret);

/* Reads the client's counters (observe.h) into ret->counters. */
KHO_API int kho_blocking_counters(struct kho_blocking *client, struct kho_completion *ret);
/* Takes the oldest log event. If there is none, it waits for at most `timeout_ms`. The client keeps
 * only the latest 256 events. Returns 0, -ETIMEDOUT, -EINVAL or KHO_ECLOSED. */
KHO_API int kho_blocking_event(struct kho_blocking *client, uint32_t timeout_ms,
                               struct kho_event *ret_event);

#ifdef __cplusplus
}
#endif

#endif
