/* client.h: the door of the client's core: replication, quorums, sessions, repair, as a state
 * machine without I/O, clock or threads. uv.c drives it over libuv; the simulator drives the same
 * code.
 *
 * A step: any inputs (client_completed … client_tick, and new calls), then client_step_end(), then
 *     while ((op = client_next_op()))          carry it out
 *     while (client_next_done(&done))          run the caller's callback; results are lent till
 * then No callback runs inside a step; what a callback asks for belongs to the next one.
 *
 * The headers included below declare the calls that read, write and administer. These mirror the
 * public API, which documents them. base/result.h has the conventions that they share. */
#ifndef KHO_CLIENT_CLIENT_H
#define KHO_CLIENT_CLIENT_H

#include <base/base.h>
#include <kho/admin.h>
#include <proto/map.h>

#include "client/admin/bootstrap.h"
#include "client/admin/collection.h"
#include "client/admin/lease.h"
#include "client/admin/map_refresh.h"
#include "client/admin/membership/locate.h"
#include "client/admin/membership/membership.h"
#include "client/admin/membership/readmit.h"
#include "client/admin/membership/rebalance_status.h"
#include "client/admin/set_authority.h"
#include "client/admin/status.h"
#include "client/admin/verify.h"
#include "client/base/etcd_op.h"
#include "client/base/op.h"
#include "client/base/result.h"
#include "client/kv/flush.h"
#include "client/kv/kv_call.h"
#include "client/repair/repair.h"
#include "client/scan/list.h"
#include "client/scan/scan.h"

/* `seed` feeds the only generator: writer id, append keys, jitter. The driver draws it from the
 * kernel (and anew after fork); the simulator from its own stream. */
int client_create(const struct kho_options *options, uint64_t seed, struct kho_now now,
                  struct client **ret_client);
/* Creates a client for client_cluster_init(). It ignores options.cluster and looks for no map. */
int client_create_unseeded(const struct kho_options *options, uint64_t seed, struct kho_now now,
                           struct client **ret_client);
/* When client_closed(), or to drop it as a crash does. Takes NULL. */
void client_destroy(struct client *client);

/* --- Inputs of the world ---------------------------------------------------------------------- */

void client_completed(struct client *client, struct client_op *op, struct kho_now now);
/* Bytes from a connection, lent for the call. */
void client_received(struct client *client, int32_t conn, const uint8_t *bytes, size_t len,
                     struct kho_now now);
/* The peer closed or the connection broke: the core answers with CLIENT_OP_CLOSE. */
void client_disconnected(struct client *client, int32_t conn, int error, struct kho_now now);
void client_tick(struct client *client, struct kho_now now);
void client_step_end(struct client *client, struct kho_now now);
/* Monotonic ns; UINT64_MAX: none. */
uint64_t client_deadline(const struct client *client);
struct client_op *client_next_op(struct client *client);

/* --- Calls ------------------------------------------------------------------------------------ */

/* Done once the map is there, or with KHO_EDEADLINE or the last cause. */
int client_opened(struct client *client, void *context, struct kho_now now, kho_call_id *ret_call);
void client_cancel(struct client *client, kho_call_id call, struct kho_now now);
/* Asks for one CLIENT_ROOM done when the bytes under way fall to half of the bound. */
void client_on_room(struct client *client, void *context);
/* Begins to drain; ends with a CLIENT_CLOSED done, the last one. */
void client_close(struct client *client, void *context, struct kho_now now);
bool client_closed(const struct client *client);

uint64_t client_inflight_bytes(const struct client *client);
/* The map in force, or NULL. */
const struct map *client_map(const struct client *client);

/* --- What ended ------------------------------------------------------------------------------- */

/* The next ended call. What it points to is freed by the next client_next_done() or
 * client_destroy(). */
bool client_next_done(struct client *client, struct client_done *ret_done);

#endif
