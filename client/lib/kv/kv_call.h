/* kv_call.h: the calls on a batch of records: put, del, append, get and stat. */
#ifndef KHO_CLIENT_LIB_KV_KV_CALL_H
#define KHO_CLIENT_LIB_KV_KV_CALL_H

#include "client/lib/base/result.h"

struct call;
struct kv_call;

/* The callback for the end of a call from kv_call_start_internal(). The call is then freed. */
typedef void (*kv_call_end_fn)(struct client *client, struct kv_call *call, struct kho_now now);

/* Checks the arguments of client_records(), except the tokens. Returns 0 and stores the total size
 * of the keys and values in *ret_bytes, or returns the error that client_records() would. */
int client_records_check(enum client_verb verb, const char *collection,
                         const struct kho_item *items, size_t count, uint64_t *ret_bytes);
int client_records(struct client *client, enum client_verb verb, const char *collection,
                   const struct kho_item *items, size_t count, uint32_t deadline_ms, void *context,
                   struct kho_now now, kho_call_id *ret_call);

/* Allocates a call for `count` items whose keys and values have `bytes` in total, or returns NULL.
 * Every item must then be set in order. `with_conditions` is required for conditions and tokens. */
struct kv_call *kv_call_create(struct client *client, enum client_verb verb, size_t count,
                               uint64_t bytes, bool with_conditions);
/* Initialises one key op from an item, whose key and value it copies. Returns 0 or KHO_ETOKEN.
 * If an item of a get has a `value_len` but no `value`, that length is a limit. A longer value is
 * never held in memory. The get then fails with KHO_EVALUESIZE and reports the value's length, even
 * if only a lagging replica has that value. */
int kv_call_set_item(struct client *client, struct kv_call *call, uint32_t index,
                     const struct kho_item *from);
/* Starts a call for the client's own use, in a collection of the current map. The application sees
 * nothing of it. Its key ops start at the end of the step. Returns 0, or -ENOMEM after freeing the
 * call. */
int kv_call_start_internal(struct client *client, struct kv_call *call, uint32_t collection_id,
                           uint64_t deadline_ns, kv_call_end_fn end, struct kho_now now);
/* Passes the internal calls that have ended to their callbacks, and frees them. */
void kv_calls_report_internal(struct client *client, struct kho_now now);

/* Returns the kv call that contains `call`, or NULL if the call is of another kind. */
struct kv_call *kv_call_of(struct call *call);
/* Allocates `len` bytes that live as long as the call. Returns NULL if memory runs out. */
uint8_t *kv_call_allocate_value(struct client *client, struct kv_call *call, size_t len);
/* Notes that one key op of the call has ended and has filled in its result. */
void kv_call_key_op_ended(struct client *client, struct kv_call *call);
/* Sets the timer of a call that has ended, but is still sending writes to lagging replicas. */
void kv_call_set_retained_timer(struct client *client, struct kv_call *call);
/* Notes that one key op of the call has stopped sending its write to lagging replicas. */
void kv_call_key_op_settled(struct client *client, struct kv_call *call);
/* Starts the calls that waited for a map, and restarts all other kv calls under the new map. */
void kv_calls_map_changed(struct client *client, struct kho_now now);
/* Runs when a map refresh is over. Ends the calls whose collection is still unknown. */
void kv_calls_refreshed(struct client *client, struct kho_now now);
/* Withdraws the queued and in-flight replica ops of all calls, before the map is replaced. */
void kv_calls_detach_all(struct client *client);
/* Limits the memory of retained writes, which are applied but still being sent to lagging replicas.
 * It abandons the oldest calls until the rest fit within options.retained_bytes_max, but always
 * keeps the newest call. */
void kv_calls_limit_retained(struct client *client);
/* Makes all background writes to lagging replicas end at `deadline_ns` at the latest. */
void kv_calls_shorten_retained(struct client *client, uint64_t deadline_ns);
/* Frees a kv call in any state. It is for client_destroy(). */
void kv_call_destroy(struct client *client, struct call *call);

#endif
