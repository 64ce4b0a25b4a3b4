/* blocking.h: libkho for programs without an event loop.
 *
 * A blocking client runs an asynchronous client (kho.h) on a loop in a thread of its own. Any
 * number of threads may call it at once. A call returns when its operation has ended. */
#ifndef KHO_BLOCKING_H
#define KHO_BLOCKING_H

#include <kho/kho.h>

#ifdef __cplusplus
extern "C" {
#endif

struct kho_blocking;

/* What a blocking call returns. Free with kho_results_free; all inside belongs to it. */
struct kho_results {
    size_t count;
    const struct kho_result *records;
    struct kho_cursor next; /* kho_blocking_list */
    int done;
};
KHO_API void kho_results_free(struct kho_results *results);

/* Opens and waits for the map, at most options->deadline_ms. Where the bound of bytes in flight is
 * reached, later calls wait for room until their deadlines, in order, instead of KHO_EBUSY. */
KHO_API int kho_blocking_open(const struct kho_options *options, struct kho_blocking **ret_client);
/* Drains as kho_close does and frees. No other call may be under way or come later. Takes NULL. */
KHO_API void kho_blocking_close(struct kho_blocking *client);

/* As their asynchronous namesakes. They return the error of the call, or 0 with *ret_results, whose
 * records have each their own status. */
KHO_API int kho_blocking_put(struct kho_blocking *client, const char *collection,
                             const struct kho_item *items, size_t count, uint32_t deadline_ms,
                             struct kho_results **ret_results);
KHO_API int kho_blocking_del(struct kho_blocking *client, const char *collection,
                             const struct kho_item *items, size_t count, uint32_t deadline_ms,
                             struct kho_results **ret_results);
KHO_API int kho_blocking_append(struct kho_blocking *client, const char *collection,
                                const struct kho_item *items, size_t count, uint32_t deadline_ms,
                                struct kho_results **ret_results);
KHO_API int kho_blocking_get(struct kho_blocking *client, const char *collection,
                             const struct kho_item *items, size_t count, uint32_t deadline_ms,
                             struct kho_results **ret_results);
KHO_API int kho_blocking_stat(struct kho_blocking *client, const char *collection,
                              const struct kho_item *items, size_t count, uint32_t deadline_ms,
                              struct kho_results **ret_results);
KHO_API int kho_blocking_list(struct kho_blocking *client, const char *collection,
                              const struct kho_cursor *from, size_t limit, unsigned flags,
                              uint32_t deadline_ms, struct kho_results **ret_results);
/* A whole scan (kho_scan_open); the deadline is of each page. `each` runs on the caller's thread
 * with records that are lent until it returns, and may call the client. Returns 0, the error of a
 * page, or what `each` returned if not 0, which ends the scan. */
typedef int (*kho_blocking_scan_cb)(const struct kho_result *results, size_t count, void *arg);
KHO_API int kho_blocking_scan(struct kho_blocking *client, const char *collection,
                              size_t memory_max, uint32_t deadline_ms, kho_blocking_scan_cb each,
                              void *arg);
KHO_API size_t kho_blocking_peer_errors(struct kho_blocking *client,
                                        struct kho_peer_error *ret_errors, size_t capacity);
KHO_API int kho_blocking_flush(struct kho_blocking *client, uint32_t deadline_ms);
KHO_API int kho_blocking_collection_create(struct kho_blocking *client, const char *name,
                                           int separator, unsigned replicas, uint32_t deadline_ms);

#ifdef __cplusplus
}
#endif

#endif
