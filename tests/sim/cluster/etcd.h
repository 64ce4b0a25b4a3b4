/* etcd.h: an etcd for simulated clients: one key that is replaced by compare-and-swap, and watches
 * on it.
 *
 * It plays the members, the way to them and uv_etcd.c at once: it takes the provider's ops
 * (client/provider.h) and reports what that driver could, with its statuses and its bounds of time.
 * The store is linearizable: each GET and SWAP takes effect at one moment after it was sent. That
 * moment may come when its client was told long ago that nobody answered, or is gone. */
#ifndef KHO_SIM_ETCD_H
#define KHO_SIM_ETCD_H

#include "client/base/etcd_op.h"
#include "tests/sim/sim.h"

struct vetcd;

/* What it calls; `owner` is vetcd_create's. */
typedef void (*vetcd_told)(void *owner, uint32_t client, struct provider_op *op,
                           const struct provider_report *report);
/* A value was put; NULL in `before` and 0: there was none. */
typedef void (*vetcd_put)(void *owner, const uint8_t *before, size_t before_len,
                          const uint8_t *value, size_t len);

/* Chances of requests and answers, in millionths. */
struct vetcd_faults {
    uint32_t slow;   /* an answer takes most of a second, or longer than the client waits */
    uint32_t unsent; /* the connection breaks before the request is there, */
    uint32_t lost;   /* or before the answer is */
    uint32_t late;   /* a SWAP is carried out when its client has given it up */
};

struct vetcd *vetcd_create(struct sim *sim, vetcd_told told, void *owner);
/* The clients are gone. Takes NULL, as all calls below do where they have nothing to say. */
void vetcd_destroy(struct vetcd *etcd);
/* Is told of each value from now on. */
void vetcd_listen(struct vetcd *etcd, vetcd_put put, void *owner);
struct vetcd_faults *vetcd_faults(struct vetcd *etcd);

/* Carries an op out. */
void vetcd_ask(struct vetcd *etcd, uint32_t client, struct provider_op *op);
/* The client ends, without a report; what it sent is on its way all the same. */
void vetcd_client_gone(struct vetcd *etcd, uint32_t client);

/* The value, lent until the next SWAP; NULL: there is none. */
const uint8_t *vetcd_value(const struct vetcd *etcd, size_t *ret_len);
/* Is a SWAP on its way that may still be carried out? */
bool vetcd_swapping(const struct vetcd *etcd);

/* --- Faults ----------------------------------------------------------------------------------- */

/* For so long nobody answers the client (UINT32_MAX: any): connections are refused, or time out, or
 * there is no leader, as the dice say. */
void vetcd_away(struct vetcd *etcd, struct kho_random *dice, uint32_t client, uint64_t ns);
/* A watch breaks, in one of the ways in which streams do; false: there is none. */
bool vetcd_break(struct vetcd *etcd, struct kho_random *dice);
/* Others write to the store, and its past is compacted. */
void vetcd_compact(struct vetcd *etcd, struct kho_random *dice);
/* It answers again, soon and always. */
void vetcd_heal(struct vetcd *etcd);

#endif
