/* throttle.h: adapts the copy rate of a repair, so that it barely affects applications.
 *
 * The throttle is a token bucket. Callers charge the bytes that they have copied, and must wait
 * while the balance is negative. The balance refills at the current rate. That rate is the
 * configured limit, or less if nodes respond slowly.
 *
 * The repair sends empty probes to one node after another, to measure how long requests currently
 * wait. If a latency is far above the node's best, the rate is halved. Otherwise it grows in steps
 * (additive increase, multiplicative decrease; Chiu and Jain, 1989). The steps are smaller near the
 * rate that last caused overload, because applications notice every overload. A slow response is
 * ignored if the repair had nothing in flight, because it must have another cause. Latency is also
 * ignored while no application reads or writes records. */
#ifndef KHO_CLIENT_LIB_RECONCILE_THROTTLE_H
#define KHO_CLIENT_LIB_RECONCILE_THROTTLE_H

#include <internal/base/base.h>

#include "client/lib/base/op.h"

struct throttle {
    uint64_t max_rate;    /* maximum rate in bytes per second; 0 means unlimited */
    double rate;          /* current rate in bytes per second */
    double overload_rate; /* the rate that last caused overload; 0 if none is known */
    double balance;       /* balance in bytes; callers wait while it is negative */
    uint64_t refilled_ns; /* when the balance was last updated */
    uint64_t probed_ns;   /* when the last probe was sent */
    uint64_t reduced_ns;  /* when the rate was last reduced */
    uint64_t work_ns;     /* when the repair last had work in flight */
    uint64_t traffic_ns;  /* when a node last reported application traffic */
};

#define THROTTLE_PROBE_NS (10000000ull) /* interval between probes */

/* Initialises the throttle. `max_rate` is its limit in bytes per second, or 0 for no limit. */
void throttle_init(struct throttle *throttle, uint64_t max_rate, struct kho_now now);
/* Updates the balance, and returns true if copying may continue. */
bool throttle_allows(struct throttle *throttle, struct kho_now now);
/* Subtracts copied bytes from the balance. */
void throttle_charge(struct throttle *throttle, uint64_t bytes);
/* Records that the repair is listing or copying, or was until now. */
void throttle_note_work(struct throttle *throttle, struct kho_now now);
/* Records that the probed node is serving applications. Call it before throttle_note_latency(). */
void throttle_note_traffic(struct throttle *throttle, struct kho_now now);
/* Adjusts the rate after a probe that took `took_ns`. *best_ns is the probed node's latency without
 * load, which this function updates. The caller keeps one such value per node, initially 0, because
 * some nodes are much farther away than others. */
void throttle_note_latency(struct throttle *throttle, uint64_t *best_ns, uint64_t took_ns,
                           struct kho_now now);
/* Returns the time at which a negative balance will be positive again. */
uint64_t throttle_wake_ns(const struct throttle *throttle);

#endif
