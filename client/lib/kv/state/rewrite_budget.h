/* rewrite_budget.h: bounds the memory of the values that stats fetch in order to rewrite them.
 *
 * If the replicas disagree, a stat needs the whole record for a rewrite (R8.7). Its caller has
 * asked for no value, and so has set no memory aside for one. A stat therefore reserves the value's
 * length first, and frees the value as soon as it has its result, even within a batch.
 *
 * One stat at a time has the unlimited reservation, with which it may fetch a value of any length.
 * The values of all others share REWRITE_BUDGET_BYTES. The unlimited reservation passes to the stat
 * that has waited longest, so later stats of small values cannot starve one of a large value.
 *
 * The budget is checked before a stat begins to fetch its value. It does not count what that
 * attempt fetches in addition: the copy of a hedged or repeated read, or a longer version of the
 * record that a replica reports meanwhile. */
#ifndef KHO_CLIENT_LIB_KV_STATE_REWRITE_BUDGET_H
#define KHO_CLIENT_LIB_KV_STATE_REWRITE_BUDGET_H

#include "client/lib/kv/state/types.h"

#define REWRITE_BUDGET_BYTES (4u << 20)

/* Reserves room for a value of up to `len` bytes. Returns false if that does not fit. It also
 * returns true if the key op needs no reservation, or has begun to fetch its value. A smaller
 * reservation of the key op is replaced on success, and kept otherwise. */
bool rewrite_budget_reserve(struct client *client, struct key_op *key_op, uint32_t len);
/* Makes a queued key op wait until its record fits. It leaves its key queue, gives up any
 * reservation, and later becomes ready with a new one. */
void rewrite_budget_wait(struct client *client, struct key_op *key_op);
/* Frees the values of a key op that has a reservation, and passes that on to the key ops that have
 * waited longest. No replica op may still use the values. The key op reads only headers again. */
void rewrite_budget_release(struct client *client, struct key_op *key_op);

#endif
