/* client.h: the interface of the client core. The core implements replication, quorums, sessions
 * and repair as a state machine without I/O, clocks or threads. api/async.c drives it with libuv,
 * and the simulator drives the same code.
 *
 * In one step, the driver passes in any inputs and new calls, calls client_step_end(), and then
 * runs:
 *
 *     while ((op = client_next_op()))      perform the op
 *     while (client_next_event(&event))    log the event (this loop is optional)
 *     while (client_next_done(&done))      run the caller's callback
 *
 * A result is valid until the next client_next_done(). No callback runs inside a step. Calls that a
 * callback submits belong to the next step.
 *
 * The headers included below declare the calls that read, write and administer. These mirror the
 * public API, which documents them. base/result.h has the conventions that they share. */
#ifndef KHO_CLIENT_LIB_CLIENT_H
#define KHO_CLIENT_LIB_CLIENT_H

#include <internal/base/base.h>
#include <internal/proto/map.h>

#include "client/lib/base/op.h"
#include "client/lib/base/options.h"
#include "client/lib/base/result.h"
#include "client/lib/control/collection.h"
#include "client/lib/control/locate.h"
#include "client/lib/control/map_refresh.h"
#include "client/lib/control/verify.h"
#include "client/lib/erasure/erase.h"
#include "client/lib/erasure/verify.h"
#include "client/lib/feed/feed.h"
#include "client/lib/kv/kv_call.h"
#include "client/lib/kv/state/flush.h"
#include "client/lib/observe/counters.h"
#include "client/lib/observe/events.h"
#include "client/lib/scan/list.h"
#include "client/lib/scan/scan.h"

/* Creates a client and starts to look for the cluster map. `seed` initialises the random
 * generator, which supplies the writer id and jitter. The real driver gets the seed
 * from the kernel, and gets a new one after fork(). The simulator derives it from its own seed. */
int client_create(const struct client_options *options, uint64_t seed, struct kho_now now,
                  struct client **ret_client);
/* Creates a client for client_cluster_init(). It ignores options.cluster and looks for no map. */
int client_create_unseeded(const struct client_options *options, uint64_t seed, struct kho_now now,
                           struct client **ret_client);
/* Frees the client, either after client_closed() or abruptly, as in a crash. NULL is allowed. */
void client_destroy(struct client *client);

/* --- Inputs from the driver ------------------------------------------------------------------- */

/* Reports that the driver has finished an op. op->result has the outcome. */
void client_completed(struct client *client, struct client_op *op, struct kho_now now);
/* Passes in bytes from a connection. They are borrowed for the duration of the call. */
void client_received(struct client *client, int32_t conn, const uint8_t *bytes, size_t len,
                     struct kho_now now);
/* Reports that the connection was closed or has broken. The core then queues CLIENT_OP_CLOSE. */
void client_disconnected(struct client *client, int32_t conn, int error, struct kho_now now);
/* Replaces options.crypto after the certificate files were reloaded. The old object is not used
 * after the call. From the next step on, the core renews its connections (rpc/trust.h). */
void client_set_crypto(struct client *client, const struct crypto *crypto);
/* Sets the driver's encryptor (base/op.h). The client must have a certificate. */
void client_set_encryptor(struct client *client, struct client_encryptor encryptor);
/* Runs the timers that are due. */
void client_tick(struct client *client, struct kho_now now);
/* Ends a step: packs the waiting work into sends, and makes the step's results available. */
void client_step_end(struct client *client, struct kho_now now);
/* Returns when client_tick() is next due, in monotonic nanoseconds, or UINT64_MAX if it is not. */
uint64_t client_deadline(const struct client *client);
/* Takes the next op that the driver must perform, or returns NULL if there is none. */
struct client_op *client_next_op(struct client *client);

/* --- Calls ------------------------------------------------------------------------------------ */

/* Starts a call that ends when the client has a map. If the deadline passes first, the call ends
 * with the latest error from fetching the map, or else with KHO_EDEADLINE. */
int client_opened(struct client *client, uint32_t deadline_ms, void *context, struct kho_now now,
                  kho_call_id *ret_call);
/* Implements kho_set_actor(). */
int client_set_actor(struct client *client, const char *actor);
/* Implements kho_set_call_counter(). */
void client_set_call_counter(struct client *client, uint32_t counter);
/* Sets whether the following calls ignore the option refuse_objects (object_access.h). */
void client_allow_objects(struct client *client, bool allowed);
void client_cancel(struct client *client, kho_call_id call, struct kho_now now);
/* Requests a single CLIENT_CAPACITY result. It is delivered once at most half of
 * `inflight_bytes_max` is in flight, and the smallest call that was refused for lack of capacity
 * would be accepted. Deletes have their own limit. One limit suffices if it has refused a call. */
void client_on_capacity(struct client *client, void *context);
/* Starts to close the client, which first finishes its calls. The last result is CLIENT_CLOSED. */
void client_close(struct client *client, void *context, struct kho_now now);
bool client_closed(const struct client *client);

/* Explains a result with the status KHO_EDENIED in `ret_text`: who lacks which right or role. */
void client_denial(const struct client *client, const struct client_done *done,
                   char ret_text[CLIENT_DENIAL_SIZE]);

uint64_t client_inflight_bytes(const struct client *client);
/* Returns the current map, or NULL if there is none yet. */
const struct map *client_map(const struct client *client);
/* Returns true if the current map gives the client any right on the collection with this id. */
bool client_is_granted(const struct client *client, uint32_t collection, struct kho_now now);
/* These implement kho_cluster_date() and kho_cluster_time(), which document the results. */
int client_cluster_date(const struct client *client, struct kho_now now, uint64_t *ret_ms);
int client_cluster_time(const struct client *client, struct kho_now now, uint64_t *ret_ms);

/* --- Results ---------------------------------------------------------------------------------- */

/* Takes the next result, and returns false if there is none. The memory that the result points to
 * is freed by the next client_next_done() or by client_destroy(). */
bool client_next_done(struct client *client, struct client_done *ret_done);
/* Hands over the allocation with the value of the latest result, if that is a get of one large
 * value. The caller frees it with the client's heap. Returns NULL if the value must be copied. */
void *client_take_value(struct client *client);

#endif
