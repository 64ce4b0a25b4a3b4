/* blocking.h: libkho for programs without an event loop.
 *
 * A blocking client is a thin layer over a completion queue (queue.h). Any number of threads may
 * call it at once. A call returns when its operation has ended, and uses its arguments only until
 * then. Deadlines, limits and error codes are those of kho.h, but no call fails with KHO_EBUSY. If
 * the option inflight_bytes_max is reached, calls wait in order until there is room. Deletes and
 * erasures can pass the waiting calls of other keys, and the reverse (queue.h).
 *
 * While calls do not overlap, the calling thread does the client's work itself. queue.h says what
 * that means for signal handlers.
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
/* Returns the client's queue. Use it for objects (object.h), for kho_queue_scan_close, and to take
 * the log events with kho_queue_take. The tags whose top bit is set belong to the client. */
KHO_API struct kho_queue *kho_blocking_queue(struct kho_blocking *client);

/* Returns why the calling thread's latest blocking call, which may be kho_blocking_open, failed.
 * The text names the nodes or the option that caused the failure, and is empty if there is nothing
 * to add to kho_strerror. It is valid until the thread's next blocking call. */
KHO_API const char *kho_blocking_detail(void);

/* Names the actor (kho_set_actor) of the calling thread's later calls, on all blocking clients. A
 * scan or a feed keeps the actor of its first page. A thread that serves many officials sets the
 * actor for each request. Returns 0, or -EINVAL, after which the thread's calls name no actor. */
KHO_API int kho_blocking_set_actor(const char *actor);

/* These work like kho_put, kho_del and kho_get with one item, and return the record's own status.
 * So a get of an absent key returns KHO_ENOTFOUND, and a write that is in doubt returns
 * KHO_EINDOUBT. The result is ret->records[0]. It exists if ret->count is 1, which is always the
 * case after success and after a write that is in doubt. */
KHO_API int kho_blocking_put(struct kho_blocking *client, const char *collection,
                             const struct kho_item *item, uint32_t deadline_ms,
                             struct kho_completion *ret);
KHO_API int kho_blocking_del(struct kho_blocking *client, const char *collection,
                             const struct kho_item *item, uint32_t deadline_ms,
                             struct kho_completion *ret);
KHO_API int kho_blocking_get(struct kho_blocking *client, const char *collection,
                             const struct kho_item *item, uint32_t deadline_ms,
                             struct kho_completion *ret);

/* Performs one of KHO_OP_PUT to KHO_OP_STAT on `count` items. If it fails, it returns the code with
 * which it failed as a whole, or else the status of the first write that is in doubt, or else that
 * of the first record that failed. A batch is not atomic, so check each of ret->records before you
 * repeat it. */
KHO_API int kho_blocking_batch(struct kho_blocking *client, enum kho_operation operation,
                               const char *collection, const struct kho_item *items, size_t count,
                               uint32_t deadline_ms, struct kho_completion *ret);

/* Performs any request of queue.h, such as a page of a listing, a scan or a feed, an erasure or a
 * flush. Its `tag` is ignored, and if its `actor` is NULL, that of the thread applies. A request on
 * items returns like kho_blocking_batch. A page that has not failed returns the number of its
 * damaged records. This example lists a collection:
 *
 *     struct kho_request request = {.operation = KHO_OP_LIST, .collection = "notes", .count = 100};
 *     struct kho_completion page = {0};
 *     for (int status = 0; status >= 0 && !page.done; request.cursor = page.next) {
 *         status = kho_blocking_call(client, &request, &page);
 *         ... use the page.count results in page.records ...
 *         kho_completions_release(&page, 1);
 *     } */
KHO_API int kho_blocking_call(struct kho_blocking *client, const struct kho_request *request,
                              struct kho_completion *ret);

#ifdef __cplusplus
}
#endif

#endif
