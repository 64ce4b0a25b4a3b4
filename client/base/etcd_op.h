/* provider.h: the place outside of the nodes where changes of the map are decided, as the core sees
 * it: one key that holds the bytes of a map, and three calls on it.
 *
 *   GET    the value now, and at which revision it was put there; never an older one.
 *   SWAP   puts a value in its place if it still has the revision that was seen, or isn't there
 *          where none was: the compare-and-swap that R5 asks for.
 *   WATCH  each value that is put there from a revision on, as it comes.
 *
 * They are ops as data, like those of op.h, in an outbox of their own: the driver (uv_etcd.c)
 * drains it after each step and reports what came through client_provided(). GET and SWAP end
 * exactly once, and in bounded time; a WATCH reports events until it ends. A SWAP whose end is
 * KHO_EETCDAWAY may have been done. Nothing that reads or writes records waits for any of them.
 *
 * The op lives until its last report. The core may forget it before (provider_drop): then the
 * reports go nowhere, and its end frees it. */
#ifndef KHO_CLIENT_PROVIDER_H
#define KHO_CLIENT_PROVIDER_H

#include <base/base.h>

struct client;
struct provider_op;

enum provider_kind { PROVIDER_GET = 1, PROVIDER_SWAP, PROVIDER_WATCH };

/* What a call brought. `value` is lent for the report. */
struct provider_report {
    /* 0; KHO_EETCDAWAY: no answer; KHO_EDENIED: user, password or grant; KHO_EMALFORMED; -ENOMEM.
     * Of a WATCH also KHO_ESTALE: what it was to begin with is compacted away. */
    int status;
    bool last;         /* the op has ended */
    bool swapped;      /* SWAP: it was done */
    uint64_t etcd_id;  /* of the etcd cluster that answered */
    uint64_t revision; /* GET, WATCH: at which the value was put there; 0: there is none */
    uint64_t now;      /* of the whole store, when it answered */
    const uint8_t *value;
    size_t len;
};

typedef void (*provider_fn)(struct client *client, struct provider_op *op,
                            const struct provider_report *report, struct kho_now now);

#define PROVIDER_KEY_SIZE 48u /* "/kho/", 32 hex digits of the cluster's id, "/map", NUL */

struct provider_op {
    struct queue link; /* in the outbox, then free for the driver */
    uint8_t kind;
    uint64_t revision;   /* SWAP: that of the value to replace; WATCH: the first that is wanted */
    const uint8_t *data; /* SWAP: the new value, behind the struct */
    uint32_t len;
    char key[PROVIDER_KEY_SIZE];
    void *driver; /* the driver's own */

    struct queue live; /* client->provided, until it has ended */
    provider_fn told;  /* NULL: forgotten */
    void *owner;
};

/* Makes an op and puts it in the outbox; `data` is copied. NULL: memory is out. */
struct provider_op *provider_ask(struct client *client, enum provider_kind kind, uint64_t revision,
                                 const uint8_t *data, uint32_t len, provider_fn told, void *owner);
/* Forgets an op under way. Takes NULL. */
void provider_drop(struct provider_op *op);
/* Frees all (client_destroy: the driver is done with them). */
void provider_destroy(struct client *client);

/* What the provider is asked, where options.etcd names one; and what it said. */
struct provider_op *client_next_provider_op(struct client *client);
void client_provided(struct client *client, struct provider_op *op,
                     const struct provider_report *report, struct kho_now now);

#endif
