/* blocking.h: libkho for programs without an event loop.
 *
 * A blocking client runs an asynchronous client (kho.h) on a loop in its own thread. Any number of
 * threads may call it at once. A call returns when its operation has ended, and uses its arguments
 * only until then. Deadlines, limits and error codes are those of kho.h. */
#ifndef KHO_BLOCKING_H
#define KHO_BLOCKING_H

#include <kho/kho.h>

#ifdef __cplusplus
extern "C" {
#endif

struct kho_blocking;

/* The results of a blocking call. The struct owns all keys and values that it points to. The caller
 * frees it with kho_results_free, which accepts NULL. */
struct kho_results {
    size_t count;
    const struct kho_result *records;
    struct kho_cursor next; /* kho_blocking_list sets `next` and `done` */
    int done;
};
KHO_API void kho_results_free(struct kho_results *results);

/* Creates a client and waits for the cluster map for at most options->deadline_ms. Returns 0, or an
 * error of kho_open or its callback; no client exists after an error.
 *
 * Calls on this client do not fail with KHO_EBUSY. If options->inflight_bytes_max is reached, they
 * wait in order until there is capacity or their deadlines pass. */
KHO_API int kho_blocking_open(const struct kho_options *options, struct kho_blocking **ret_client);
/* Waits for outstanding writes as kho_close does, then frees the client. No other call on the
 * client may be in flight or follow. NULL is allowed. */
KHO_API void kho_blocking_close(struct kho_blocking *client);

/* These work like kho_put, kho_del, kho_append, kho_get, kho_stat and kho_list. On success they
 * return 0 and set *ret_results, which the caller must free. Each record has its own status, so
 * check those too. On failure they return a negative code and leave *ret_results untouched. */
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
/* Scans a whole collection (see kho_scan_open). The deadline applies to each page. `each` runs on
 * the calling thread and may call the client. Its records are valid until it returns. If `each`
 * returns a nonzero value, the scan stops and returns that value. Otherwise the result is 0, or the
 * error of the page that failed. */
typedef int (*kho_blocking_scan_cb)(const struct kho_result *results, size_t count, void *arg);
KHO_API int kho_blocking_scan(struct kho_blocking *client, const char *collection,
                              size_t memory_max, uint32_t deadline_ms, kho_blocking_scan_cb each,
                              void *arg);
/* Works like kho_peer_errors. Returns 0 if the client is closed. */
KHO_API size_t kho_blocking_peer_errors(struct kho_blocking *client,
                                        struct kho_peer_error *ret_errors, size_t capacity);
/* These work like kho_flush and kho_collection_create, and return the status of the operation. */
KHO_API int kho_blocking_flush(struct kho_blocking *client, uint32_t deadline_ms);
KHO_API int kho_blocking_collection_create(struct kho_blocking *client, const char *name,
                                           int separator, unsigned replicas, uint32_t deadline_ms);

#ifdef __cplusplus
}
#endif

#endif
