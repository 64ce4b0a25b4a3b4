/* etcd.h: a simulated etcd with one key, which clients read, watch and replace by compare-and-swap.
 *
 * It stands in for the etcd members, the network path to them and client/lib/io/etcd_http.c. It
 * takes the operations of client/lib/base/etcd_op.h and reports the same statuses as that driver,
 * with the same timeouts. The store is linearizable: each GET and SWAP takes effect at one instant
 * after it was sent. That instant may be long after its client timed out or crashed. */
#ifndef KHO_TESTS_SIM_CLUSTER_ETCD_H
#define KHO_TESTS_SIM_CLUSTER_ETCD_H

#include "client/lib/base/etcd_op.h"
#include "tests/sim/sim.h"

struct vetcd;

/* Delivers a report to a client. `owner` is the argument of vetcd_create(). */
typedef void (*vetcd_on_report)(void *owner, uint32_t client, struct etcd_op *op,
                                const struct etcd_op_report *report);
/* Called when a SWAP has replaced the value `before` with `value`. `before` is NULL and
 * `before_len` is 0 if there was no previous value. */
typedef void (*vetcd_on_change)(void *owner, const uint8_t *before, size_t before_len,
                                const uint8_t *value, size_t len);

/* Probabilities of faults per request, in parts per million. */
struct vetcd_faults {
    uint32_t slow_response; /* the response is delayed, possibly beyond the client's timeout */
    uint32_t request_lost;  /* the connection breaks before the request arrives */
    uint32_t response_lost; /* the connection breaks before the response arrives */
    uint32_t late_swap;     /* a SWAP takes effect after its client has timed out */
};

struct vetcd *vetcd_create(struct sim *sim, vetcd_on_report on_report, void *owner);
/* Frees the store. All clients must be gone. NULL is allowed here, in vetcd_client_crashed() and in
 * vetcd_heal(). */
void vetcd_destroy(struct vetcd *etcd);
/* Registers a callback that runs whenever the value changes. */
void vetcd_listen(struct vetcd *etcd, vetcd_on_change on_change, void *owner);
struct vetcd_faults *vetcd_faults(struct vetcd *etcd);

/* Starts an operation. */
void vetcd_submit(struct vetcd *etcd, uint32_t client, struct etcd_op *op);
/* The client has crashed and gets no more reports. Requests that it has sent may still take
 * effect. */
void vetcd_client_crashed(struct vetcd *etcd, uint32_t client);

/* Returns the value, which is valid until the next SWAP, or NULL if there is none. */
const uint8_t *vetcd_value(const struct vetcd *etcd, size_t *ret_len);
/* Returns true if a SWAP is in flight and may still take effect. */
bool vetcd_swap_in_flight(const struct vetcd *etcd);

/* --- Faults ----------------------------------------------------------------------------------- */

/* Makes etcd unavailable to a client (UINT32_MAX: all clients) for `ns`. `rng` chooses whether
 * connections are refused, time out, or find no leader. */
void vetcd_outage(struct vetcd *etcd, struct kho_random *rng, uint32_t client, uint64_t ns);
/* Breaks a random watch in a random way. Returns false if there is no watch. */
bool vetcd_break_watch(struct vetcd *etcd, struct kho_random *rng);
/* Simulates writes by other users of the store, followed by a compaction of its history. */
void vetcd_compact(struct vetcd *etcd, struct kho_random *rng);
/* Replaces the value with a copy of `value`, as an attacker with access to etcd can. */
void vetcd_overwrite(struct vetcd *etcd, const uint8_t *value, size_t len);
/* Ends all faults. */
void vetcd_heal(struct vetcd *etcd);

#endif
