/* resolver.h: looks up host names for a libuv loop, without blocking it.
 *
 * uv_getaddrinfo() is no option for a library, because libuv aborts the process if it cannot start
 * its pool of threads. Here each lookup has a thread of its own, which ends with it, and a lookup
 * that gets no thread fails. Call all functions on the loop's thread. */
#ifndef KHO_CLIENT_LIB_IO_RESOLVER_H
#define KHO_CLIENT_LIB_IO_RESOLVER_H

#include <stdatomic.h>
#include <uv.h>

#include <internal/base/base.h>

/* The most lookups that run at once. Further ones wait, in the order of their submission. */
enum { RESOLVER_THREADS_MAX = 4 };

struct resolver_request;

/* Receives the result of a lookup. If `status` is 0, `addresses` lists the host's addresses for
 * TCP, and is valid until the callback returns. The callback may free or reuse the request.
 *
 * The errors are KHO_ERESOLVE (the name has no address), KHO_ERESOLVER (no name server responds),
 * -EAGAIN (no thread can be started), -ECANCELED, -ENOMEM, -EMFILE and -ENFILE. */
typedef void (*resolver_cb)(struct resolver_request *request, int status,
                            const struct addrinfo *addresses);

/* One lookup. The caller provides the memory, and all members are private. */
struct resolver_request {
    struct resolver *resolver;
    struct queue link; /* in resolver->waiting or resolver->running */
    const char *host;
    resolver_cb cb;
    uv_thread_t thread;
    struct addrinfo *addresses;
    int status;
    atomic_bool ended; /* the thread has set `addresses` and `status` */
};

struct resolver {
    uv_async_t wake; /* is signalled if a request is new or has ended */
    struct queue waiting, running;
    unsigned running_count;
    bool cancelled;
};

/* Adds the handle `wake` to the loop, without keeping the loop alive. The caller closes that handle
 * once every request has had its callback. */
void resolver_init(struct resolver *resolver, uv_loop_t *loop);

/* Looks up `host`. The callback runs exactly once, and never within this call. `request` and `host`
 * are borrowed until then. */
void resolver_submit(struct resolver *resolver, struct resolver_request *request, const char *host,
                     resolver_cb cb);

/* Lets the requests that still wait for a thread end with -ECANCELED. A running lookup cannot be
 * interrupted, so it ends as usual. */
void resolver_cancel(struct resolver *resolver);

#endif
