/* net.h: drives a core on a libuv loop. It owns the connections, one timer, and the prepare, check
 * and idle hooks that run the core's steps.
 *
 * A step reports the completed ops, ticks the core if its deadline has passed (only after a poll),
 * and calls step_end. It then performs the core's new ops, flushes the connections and delivers
 * results. A step runs before and after the loop polls, if there is work to do. */
#ifndef KHO_CLIENT_LIB_IO_NET_H
#define KHO_CLIENT_LIB_IO_NET_H

#include <uv.h>

#include <internal/api/client.h>

#include "client/lib/base/op.h"
#include "client/lib/io/os.h"
#include "client/lib/io/resolver.h"

struct net;
struct conn;

/* The core's interface to the driver. `owner` is the pointer that was passed to net_init(). */
struct net_core {
    void (*completed)(void *owner, struct client_op *op, struct kho_now now);
    void (*received)(void *owner, int32_t conn, const uint8_t *bytes, size_t len,
                     struct kho_now now);
    void (*disconnected)(void *owner, int32_t conn, int error, struct kho_now now);
    void (*tick)(void *owner, struct kho_now now);
    void (*step_end)(void *owner, struct kho_now now);
    uint64_t (*deadline)(void *owner);
    struct client_op *(*next_op)(void *owner);
    /* Runs the application's callbacks at the end of a step. It may call net_close(). */
    void (*deliver)(void *owner);
};

struct net {
    uv_loop_t *loop;
    struct kho_heap heap;
    const struct net_core *core; /* tls_filter.c may replace this and `owner` before net_start() */
    void *owner;
    void (*closed)(void *owner);
    void *closed_owner; /* the `owner` that was passed to net_init() */

    struct conn **conns; /* indexed by handle; NULL if the handle is unused */
    uint32_t conn_capacity;
    struct queue unsent;  /* connections with queued sends that were not tried yet */
    struct queue ended;   /* completed ops that are not reported yet */
    struct queue lookups; /* the DNS lookups, one per host name */
    struct queue racing;  /* connections that have more addresses to try, by attempt_ns */
    uint64_t stale_ns;    /* when a connection next stops waiting for its lookup, or UINT64_MAX */
    size_t unreleased_count; /* sockets that libuv still holds, and running lookups */
    uint8_t *buffer;         /* the receive buffer that all connections share */

    struct resolver resolver;
    uv_timer_t timer;
    uv_prepare_t prepare; /* keeps the loop alive until net_close */
    uv_check_t check;
    uv_idle_t idle;          /* active while work remains, so that the poll does not block */
    uint64_t timer_ms;       /* the loop time at which `timer` fires, or 0 if it is stopped */
    uint64_t polled_ns;      /* when the prepare or check hook last finished */
    unsigned ticks_deferred; /* consecutive ticks postponed after a slow poll (net_may_tick()) */
    unsigned open_handles;   /* how many of the handles above are not closed yet */
    bool step_due;           /* there is work, so a step runs before or after the poll */
    bool in_step, closing;
};

/* Initialises `net` and copies the heap. It does not use the loop yet. Returns 0 or -ENOMEM. */
int net_init(struct net *net, uv_loop_t *loop, const struct kho_heap *heap,
             const struct net_core *core, void *owner);
void net_fini(struct net *net);
void net_start(struct net *net);
/* Requests a step in the current iteration of the loop. */
static inline void net_request_step(struct net *net)
{
    net->step_due = true;
}
/* Between two iterations of the loop: makes uv_backend_timeout() return 0 if a step is requested.
 * Timers run last in an iteration, so libuv knows nothing of a step that one has requested. */
void net_expose_step(struct net *net);
/* Runs a requested step now, between two iterations of the loop. The next iteration can then wait
 * for the responses at once. */
void net_flush(struct net *net);
/* Closes everything that is open, without reporting it to the core. `closed` runs when libuv has
 * released all handles. The caller may then call net_fini(). */
void net_close(struct net *net, void (*closed)(void *owner));

#endif
