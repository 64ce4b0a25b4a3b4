/* lifetime.h: the memory of a kv call, from its allocation until nobody needs it. */
#ifndef KHO_CLIENT_LIB_KV_LIFETIME_H
#define KHO_CLIENT_LIB_KV_LIFETIME_H

#include "client/lib/kv/state/types.h"

/* Allocates a call for `count` items whose keys and values have `bytes` in total, or returns NULL.
 * Every item must then be set in order. `with_conditions` is required for conditions and tokens. */
struct kv_call *kv_call_create(struct client *client, enum client_verb verb, size_t count,
                               uint64_t bytes, bool with_conditions);
/* Enlarges the call's array of replica ops if the current map needs more of them, as during a
 * rebalance. No replica op may be queued or in flight. Returns false if memory runs out. */
bool kv_call_grow_replica_ops(struct client *client, struct kv_call *call);
void kv_call_free_proposers(struct client *client, struct kv_call *call);
/* Frees a call in any state. It is for a call that could not begin, and for client_destroy(). */
void kv_call_free(struct client *client, struct kv_call *call);

/* Makes the call's timer run at `due_ns` at the latest. */
void kv_call_wake_by(struct client *client, struct kv_call *call, uint64_t due_ns);
/* Makes the call's catch-up start by `due_ns`, but not before the call has ended. */
void kv_call_catch_up_by(struct client *client, struct kv_call *call, uint64_t due_ns);
/* Notes that a key op of the call has its result, and whether it is `retained`. */
void kv_call_key_op_ended(struct client *client, struct kv_call *call, bool retained);
/* Notes that a key op of the call is no longer retained. This may free the call. */
void kv_call_key_op_settled(struct client *client, struct kv_call *call);
/* Notes that the call's results have been delivered. This may free the call. */
void kv_call_release(struct client *client, struct call *base);

#endif
