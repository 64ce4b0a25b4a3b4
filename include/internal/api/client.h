/* client.h: the calls on a client and on a queue that only kho's own programs and tests use.
 *
 * The headers of this directory are not installed, and may change with any release. Their functions
 * have the private symbol version of client/dist/libkho.map. */
#ifndef KHO_INTERNAL_API_CLIENT_H
#define KHO_INTERNAL_API_CLIENT_H

#include <kho/queue.h>

/* Reads the certificate files now, for example after SIGHUP. An event reports the result. A client
 * also finds changed files by itself, within a second. This call does nothing unless the option
 * certs is set. */
KHO_API void kho_reload_certs(struct kho *client);

/* Returns the bytes of keys and values in flight, which the option inflight_bytes_max limits.
 * Returns 0 if the client is closed. */
KHO_API uint64_t kho_inflight_bytes(const struct kho *client);

/* A node, seed or etcd member that the client cannot use, and why. */
enum kho_peer_kind { KHO_PEER_NODE = 1, KHO_PEER_SEED, KHO_PEER_ETCD };
struct kho_peer_error {
    enum kho_peer_kind kind;
    /* KHO_ERESOLVE, KHO_ERESOLVER, KHO_ENOTKHO, KHO_ECLUSTER, KHO_EINCARNATION, -ECONNREFUSED,
     * -ETIMEDOUT, -EMFILE, or another code that the node or the kernel reported. */
    int cause;
    uint16_t series;                 /* of the node, if cause_is_release() (base/release.h) */
    char name[33];                   /* the node's name in the map; empty for other peers */
    char address[KHO_ADDRESS_SIZE];  /* "HOST:PORT", or the URL of an etcd member */
    char found_at[KHO_ADDRESS_SIZE]; /* where kho_locate found the node instead; otherwise empty */
    char reason[128];                /* etcd's own message, as printable ASCII; otherwise empty */
};

/* Lists the peers whose latest connection failed or is overdue. Use it to explain a failed open,
 * KHO_EUNAVAILABLE, KHO_EDEADLINE, KHO_EINDOUBT, KHO_EAUTHORITYUNREACHABLE or KHO_EETCDUNREACHABLE.
 * Seeds are listed only while the client has no map. Writes up to `capacity` entries and returns
 * how many there are, which may be more. It does no I/O and may be called in a callback. */
KHO_API size_t kho_peer_errors(struct kho *client, struct kho_peer_error *ret_errors,
                               size_t capacity);

/* Returns release_mismatch() for the last node that had an unsuitable release, even one outside the
 * map, or NULL. The text is valid until the loop runs again. */
KHO_API const char *kho_mismatch(const struct kho *client);

/* An allocator. `release` must accept NULL. A blocking client and a queue call the functions from
 * several threads at once. */
struct kho_heap {
    void *(*allocate)(size_t size, void *arg);
    void (*release)(void *memory, void *arg);
    void *arg;
};

/* Makes clients use a copy of `heap` instead of malloc and free. libuv, libcurl, jansson and TLS
 * still use malloc. Returns 0, or -EINVAL if a function is NULL. */
KHO_API int kho_options_set_heap(struct kho_options *options, const struct kho_heap *heap);

/* Declares that the clients' work is incomplete without every node, as a verification is. A node
 * that accepts connections but does not respond then becomes unreachable only after the option
 * deadline_ms. For a node that accepts none, unavailable_after_ms still applies. */
KHO_API void kho_options_need_all_nodes(struct kho_options *options);

/* Declares whether the clients belong to a command or a job, whose load falls if the cluster is
 * slow. The nodes do not report such a load as an overload. */
KHO_API void kho_options_set_tool(struct kho_options *options, int is_tool);

/* --- Waiting for one request ------------------------------------------------------------------ */

/* Submits a request with KHO_REQUEST_BLOCK and KHO_REQUEST_PRIVATE, under a new tag whose top bit
 * is set. Returns 0 and stores that tag, or returns an error of kho_queue_submit. */
KHO_API int kho_queue_start(struct kho_queue *queue, const struct kho_request *request,
                            uint64_t *ret_tag);
/* Waits for a request that was started. Returns 0 if it and all its records have succeeded.
 * Otherwise it returns the code with which the request failed as a whole, or else the status of
 * the first write that is in doubt, or else that of the first record that failed. The completion's
 * `detail` belongs to that code. The caller releases *ret_completion in any case; NULL is allowed.
 */
KHO_API int kho_queue_finish(struct kho_queue *queue, uint64_t tag,
                             struct kho_completion *ret_completion);
/* Starts a request and waits for it. The results are those of kho_queue_finish. */
KHO_API int kho_queue_call(struct kho_queue *queue, const struct kho_request *request,
                           struct kho_completion *ret_completion);

#endif
