/* kv_call.h: the calls on a batch of records: put, del, append, get and stat. */
#ifndef KHO_CLIENT_LIB_KV_KV_CALL_H
#define KHO_CLIENT_LIB_KV_KV_CALL_H

#include "client/lib/base/result.h"

struct call;
struct kv_call;
struct session;

/* The callback for the end of a call from kv_call_start_internal(). The call is then freed, once it
 * has no retained writes. */
typedef void (*kv_call_end_fn)(struct client *client, struct kv_call *call, struct kho_now now);

int client_records(struct client *client, enum client_verb verb, const char *collection,
                   const struct kho_item *items, size_t count, uint32_t deadline_ms, void *context,
                   struct kho_now now, kho_call_id *ret_call);

/* Starts a call for the client's own use, in a collection of the current map. The application sees
 * nothing of it. Its key ops start at the end of the step. Returns 0, or -ENOMEM after freeing the
 * call. */
int kv_call_start_internal(struct client *client, struct kv_call *call, uint32_t collection_id,
                           uint64_t deadline_ns, kv_call_end_fn end, struct kho_now now);
/* Passes the internal calls that have ended to their callbacks, and releases them. */
void kv_calls_report_internal(struct client *client, struct kho_now now);

/* Returns the kv call that contains `call`, or NULL if the call is of another kind. */
struct kv_call *kv_call_of(struct call *call);
/* Notes that a session has become unavailable (session_unavailable()). Each key op that uses it
 * continues with its other replicas, or ends if they cannot form a quorum. If `session` is NULL,
 * all key ops do. */
void kv_calls_session_unavailable(struct client *client, struct session *session,
                                  struct kho_now now);
/* Starts the calls that waited for a map, and restarts all other kv calls under the new map. */
void kv_calls_map_changed(struct client *client, struct kho_now now);
/* Runs when a map refresh is over. Ends the calls whose collection is still unknown, except those
 * that need a later refresh. */
void kv_calls_refreshed(struct client *client);
/* Withdraws the queued and in-flight replica ops of all calls, before the map is replaced. */
void kv_calls_detach_all(struct client *client);
/* Limits the memory of retained writes, which are applied but still being sent to lagging replicas.
 * It abandons the oldest calls until the rest fit within options.retained_bytes_max, but always
 * keeps the newest call. */
void kv_calls_limit_retained(struct client *client);
/* For a closing client: makes the background writes to lagging replicas end within linger_ms, if
 * that is set. Those that wait only for nodes that are down end at once, unless a flush is in
 * flight. */
void kv_calls_shorten_retained(struct client *client, struct kho_now now);

#endif
