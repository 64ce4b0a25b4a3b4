/* async.h: the asynchronous client, and how a public function submits a call to its core. */
#ifndef KHO_CLIENT_LIB_API_ASYNC_H
#define KHO_CLIENT_LIB_API_ASYNC_H

#include <internal/api/admin.h>

#include "client/lib/api/cluster_info.h"
#include "client/lib/client.h"
#include "client/lib/io/net.h"

struct callback {
    union {
        kho_done_cb done;
        kho_records_cb records;
        kho_list_cb list;
        kho_scan_cb scan;
        kho_feed_cb feed;
        kho_status_cb status;
        kho_health_cb health;
        kho_verify_cb verify;
        kho_verify_deep_cb verify_deep;
        kho_repair_cb repair;
        kho_node_change_cb member;
        kho_rebalance_status_cb rebalance;
        kho_audit_cb audit;
        kho_lease_cb lease;
        kho_receipt_cb receipt;
        kho_principals_cb principals;
        void (*init)(const struct client_done *done, void *arg);
    };
    void *arg;
    struct callback *next; /* the next entry in `free_callbacks` of struct kho */
};

struct kho {
    struct net net;
    struct kho_heap heap;
    struct client *core;             /* NULL after the core has closed */
    unsigned forks;                  /* the value of os_forks() when the client was opened */
    struct etcd *etcd;               /* NULL unless the "etcd" option is set */
    unsigned closing;                /* how many of `net` and `etcd` are still closing */
    struct tls_filter *tls;          /* NULL unless the "certs" option is set */
    struct kho_event certs_event;    /* the pending reload event; its `level` is 0 if none */
    char denial[CLIENT_DENIAL_SIZE]; /* the text that kho_denial() returns */
    struct callback capacity;
    struct callback closed;
    struct callback delivered; /* if set, runs after the callbacks of each step */
    kho_event_cb on_event;     /* NULL if events are discarded */
    void *on_event_arg;
    struct callback *free_callbacks;
    unsigned free_callback_count;
    struct cluster_info_cache cluster;
};

/* A call that is being submitted to the core. */
struct submission {
    int error;
    struct callback *callback; /* passed to the core as the call's `context` */
    kho_call_id call;
};

/* Creates a client that has no core yet. Returns 0, or an error, in which case nothing stays
 * allocated. */
int async_create(struct uv_loop_s *loop, const struct client_options *options,
                 struct kho **ret_client);

/* Works like kho_open(), but takes the parsed options from options_resolve(). */
int async_open(struct uv_loop_s *loop, const struct client_options *options, kho_done_cb opened,
               void *arg, struct kho **ret_client);

/* Starts a call that ends when the client has a map (client_opened()). */
int async_connect(struct kho *client, uint32_t deadline_ms, kho_done_cb cb, void *arg,
                  kho_call_id *ret_call);

/* Works like kho_put, kho_del, kho_append, kho_get or kho_stat, depending on `verb`. */
int async_records(struct kho *client, enum client_verb verb, const char *collection,
                  const struct kho_item *items, size_t count, uint32_t deadline_ms,
                  kho_records_cb cb, void *arg, kho_call_id *ret_call);

/* Frees a client whose network has closed or was never started. */
void async_destroy(struct kho *client);

/* Returns true if this process opened the client and its core still exists. */
bool async_usable(const struct kho *client);

/* Checks that the client is usable, and stores a copy of `cb`. If `valid` is false, the caller has
 * found an invalid argument, and the result's error is -EINVAL. If the result has no error, the
 * caller submits the call to the core. In either case, the caller must then call
 * submission_end(). */
struct submission submission_begin(struct kho *client, bool valid, struct callback cb);

/* Returns the value that the public function must return: 0 or s->error. On success, stores the
 * call's id in `ret_call` unless that is NULL. On failure, frees the stored callback. */
int submission_end(struct kho *client, const struct submission *s, kho_call_id *ret_call);

#endif
