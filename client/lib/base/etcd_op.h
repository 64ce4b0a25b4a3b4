/* etcd_op.h: the client core's interface to etcd. One etcd key holds the encoded cluster map, and
 * there are three operations on it:
 *
 * - GET returns the current value, never a stale one, and the revision at which it was written.
 * - SWAP replaces the value if it still has the expected revision, or is still absent. This is the
 *   compare-and-swap that R5 requires.
 * - WATCH reports every value that is written from a given revision on.
 *
 * Like the ops of op.h, these are queued as data, but in their own outbox. The driver
 * (io/etcd_http.c) drains it after each step and reports through client_etcd_reported(). GET and
 * SWAP end exactly once, in bounded time. A WATCH reports events until it ends. A SWAP that ends
 * with KHO_EETCDUNREACHABLE or KHO_EETCDREFUSED may have been applied. Reads and writes of records
 * never wait for etcd.
 *
 * An op stays allocated until its last report. The core may drop it earlier with etcd_op_drop().
 * Its reports are then ignored, and the last one frees it. */
#ifndef KHO_CLIENT_LIB_BASE_ETCD_OP_H
#define KHO_CLIENT_LIB_BASE_ETCD_OP_H

#include <internal/base/base.h>

struct client;
struct etcd_op;

enum etcd_op_kind { ETCD_OP_GET = 1, ETCD_OP_SWAP, ETCD_OP_WATCH };

/* A result or an event from etcd. `value` is valid only during the report. */
struct etcd_op_report {
    /* 0, KHO_EETCDUNREACHABLE (no response), KHO_EDENIED (wrong user, password or permission),
     * KHO_EETCDREFUSED, KHO_EETCDTLS, KHO_EMALFORMED or -ENOMEM. A WATCH gets KHO_ESTALE if etcd
     * has already compacted the revision at which the watch was to start. */
    int status;
    /* With KHO_EETCDUNREACHABLE: KHO_EETCDTLS or KHO_EETCDREFUSED if the latest request to some
     * member has failed in that way, and otherwise 0. */
    int cause;
    bool last;               /* the op has ended */
    bool swapped;            /* SWAP: the value was replaced */
    uint64_t etcd_id;        /* id of the etcd cluster that responded */
    uint64_t revision;       /* GET, WATCH: the value's mod_revision; 0 if there is no value */
    uint64_t store_revision; /* etcd's latest revision when it responded */
    const uint8_t *value;
    size_t len;
};

typedef void (*etcd_op_fn)(struct client *client, struct etcd_op *op,
                           const struct etcd_op_report *report, struct kho_now now);

#define ETCD_OP_KEY_SIZE 48u /* "/kho/", the cluster id in 32 hex digits, "/map", NUL */

struct etcd_op {
    struct queue link; /* in the outbox; afterwards the driver may use it */
    uint8_t kind;
    /* SWAP: revision of the value to replace; WATCH: first revision to report. */
    uint64_t revision;
    const uint8_t *data; /* SWAP: the new value, stored after this struct */
    uint32_t len;
    char key[ETCD_OP_KEY_SIZE];
    void *driver; /* private to the driver */

    struct queue ops_link; /* in client->etcd_ops until the op ends */
    etcd_op_fn callback;   /* NULL if the op was dropped */
    void *owner;
};

/* Queues a new op with a copy of `data` in the outbox. Returns NULL if memory runs out. */
struct etcd_op *etcd_op_submit(struct client *client, enum etcd_op_kind kind, uint64_t revision,
                               const uint8_t *data, uint32_t len, etcd_op_fn callback, void *owner);
/* Drops an op in flight, so that its callback no longer runs. NULL is allowed. */
void etcd_op_drop(struct etcd_op *op);
/* Frees all ops. client_destroy() calls it when the driver no longer uses them. */
void etcd_ops_destroy(struct client *client);

/* For the driver, if options.etcd is set. client_next_etcd_op() takes the next op from the outbox,
 * or returns NULL. client_etcd_reported() passes a result or an event of an op to the core. */
struct etcd_op *client_next_etcd_op(struct client *client);
void client_etcd_reported(struct client *client, struct etcd_op *op,
                          const struct etcd_op_report *report, struct kho_now now);

#endif
