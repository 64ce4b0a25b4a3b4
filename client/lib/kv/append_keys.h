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
 * A process that resumes from a snapshot of its memory has pooled keys that its original may have
 * used, and it cannot know that it is a copy. An append with a pooled key therefore collects
 * promises like a put, on the condition that the key is absent. It fails with KHO_ECHANGED instead
 * of replacing a record. Few appends fail so, because a copy soon finds its connections broken,
 * and then discards its pools. A client has pools only if they save more than the promises cost. */
#ifndef KHO_CLIENT_LIB_KV_APPEND_KEYS_H
#define KHO_CLIENT_LIB_KV_APPEND_KEYS_H

#include "client/lib/kv/state/types.h"

/* Settles the generated keys of an append call, which must have found its collection and must not
 * have started. It cannot fail, because the call can always keep the random keys that it has. */
void append_keys_choose(struct client *client, struct kv_call *call, struct kho_now now);
/* Ends the run of a failed append with a pooled key, so that the next ones try other replicas.
 * Unless the append is in doubt, its result gets a new key, with which a retry is safe. */
void append_keys_note_failure(struct client *client, struct key_op *key_op);
/* Frees the pools that have not been used for a while, or all if a connection has broken. */
void append_keys_discard_stale(struct client *client, struct kho_now now);
/* Returns the time at which a pool becomes stale by disuse, or CLIENT_NEVER. */
uint64_t append_keys_deadline(const struct client *client);
/* Frees all pools. Later appends may create new ones. */
void append_keys_free(struct client *client);

#endif
