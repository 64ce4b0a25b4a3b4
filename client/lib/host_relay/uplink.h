/* uplink.h: a worker's connection to its host relay, which it starts if there is none.
 *
 * Connecting is a state machine that never waits for the relay, so that a stopped relay cannot keep
 * the worker from its deadlines. One thread drives it: it polls `fd`, and calls uplink_advance()
 * when that is readable, or at `retry_ns` while `fd` is -1. */
#ifndef KHO_CLIENT_LIB_HOST_RELAY_UPLINK_H
#define KHO_CLIENT_LIB_HOST_RELAY_UPLINK_H

#include <limits.h>
#include <sys/types.h>

#include "client/lib/host_relay/channel.h"
#include "client/lib/host_relay/rendezvous.h"

struct uplink {
    struct queue link; /* in the list of this process's uplinks */

    /* The caller sets `order.settings` and `certs` after uplink_init(). */
    struct relay_order order;
    char certs[PATH_MAX]; /* the certificate directory, or empty */
    char program[PATH_MAX];

    enum { UPLINK_DOWN, UPLINK_STARTING, UPLINK_GREETING, UPLINK_PROVING, UPLINK_UP } state;
    int fd; /* the socket, which is -1 in UPLINK_DOWN */
    uint64_t retry_ns;
    /* The child that forks the relay and exits, or 0 once it has been reaped. */
    pid_t starter;
    unsigned attempts; /* those that have begun since the last success or error */
    uint64_t began_ns; /* when the first of them began */
    pid_t relay;       /* from UPLINK_GREETING on */
    struct greeting greeting;
    char detail[RELAY_DETAIL_SIZE]; /* a sentence on why the relay is of no use */

    /* These are valid in UPLINK_UP. */
    struct channel channel;
    const struct board *board;
    int bell;
    uint32_t rung; /* the relay's sleep for which the bell was last rung */
    /* The relay's CPU time when uplink_is_stuck() last woke it, and when that was. */
    uint64_t probed_cpu_ns, probed_ns;
};

/* `relay` is the option of that name: "on", or the path of the relay's program. Returns 0 or
 * -ENOMEM. Until uplink_fini(), a forked child closes the descriptors, and must not use the uplink.
 */
int uplink_init(struct uplink *uplink, const char *relay);
/* Closes the connection, and kills and reaps the starter if that still runs. */
void uplink_fini(struct uplink *uplink);
/* Closes the connection, if any, and returns to UPLINK_DOWN. */
void uplink_close(struct uplink *uplink);

/* Adds the option cluster_id to `order.settings`, which must not have it. The next relay is then
 * one that serves only `cluster`. */
void uplink_require_cluster(struct uplink *uplink, const struct kho_id *cluster);

/* Takes the next step towards UPLINK_UP. Returns 0, even if an attempt has failed that is worth
 * repeating. Returns an error, and sets `detail`, if no relay can be started or used. */
int uplink_advance(struct uplink *uplink, const struct kho_heap *heap);

/* Call this regularly while a request is slow. Returns true, and sets `detail`, if connecting takes
 * too long, or if the relay has not run at all for a second, although this function has woken it. A
 * relay that is only busy, or that waits for the nodes, is not stuck. */
bool uplink_is_stuck(struct uplink *uplink, uint64_t now_ns);

/* Reaps the starter if it has exited. Returns when to call this again, or UINT64_MAX. */
uint64_t uplink_reap(struct uplink *uplink);

/* In UPLINK_UP: consumes the wake-ups on the socket. Returns false if the relay has gone. */
bool uplink_is_alive(const struct uplink *uplink);
/* In UPLINK_UP: wakes the relay if it sleeps and the channel has something new for it. */
void uplink_wake_relay(struct uplink *uplink);

#endif
