/* append_keys.h: chooses the keys of appends so that consecutive ones share a partition.
 *
 * On a large cluster, records with random keys all go to different shards, so each needs frames and
 * commits of its own. A key's partition follows from its hash, and cannot be chosen. A busy client
 * therefore draws random keys ahead of need, sorts them into a pool by partition, and uses up one
 * partition's keys after the other. The keys of one partition are a *run*.
 *
 * Only the order of the keys changes. They are as unpredictable as any other ids of the client, and
 * fill the partitions as evenly. The pools of a client take at most 9 MiB together, and a client
 * that appends little has none.
 *
 * A process that resumes from a snapshot of its memory has keys that its original may have used. It
 * discards them as soon as a connection breaks. An append that already has such a key fails if
 * all replicas have its record. They refuse the unprepared ballot, and the next ballot has the
 * condition that the key is absent (R8.10). */
#ifndef KHO_CLIENT_LIB_KV_APPEND_KEYS_H
#define KHO_CLIENT_LIB_KV_APPEND_KEYS_H

#include "client/lib/kv/state/types.h"

/* Settles the generated keys of an append call, which must have found its collection and must not
 * have started. It cannot fail, because the call can always keep the random keys that it has. */
void append_keys_choose(struct client *client, struct kv_call *call, struct kho_now now);
/* Ends the run of an append that has failed, so that the next ones try other replicas. */
void append_keys_note_failure(struct client *client, const struct key_op *key_op);
/* Frees the pools that have not been used for a while, or all if a connection has broken. */
void append_keys_discard_stale(struct client *client, struct kho_now now);
/* Returns the time at which a pool becomes stale by disuse, or CLIENT_NEVER. */
uint64_t append_keys_deadline(const struct client *client);
/* Frees all pools. Later appends may create new ones. */
void append_keys_free(struct client *client);

#endif
