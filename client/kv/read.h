/* read.h: the read path of a key op. */
#ifndef KHO_CLIENT_KV_READ_H
#define KHO_CLIENT_KV_READ_H

#include "client/kv/types.h"

void reader_start(struct client *client, struct key_op *key_op, struct kho_now now);
/* Examines the responses so far and takes the next action, which may end the read. */
void reader_advance(struct client *client, struct key_op *key_op, struct kho_now now);
void reader_probe_response(struct client *client, struct replica_op *replica_op,
                           const struct wire_probe_response *response, bool suspect,
                           struct kho_now now);
/* Handles the response to a READ. A nonzero `status` means that the replica cannot supply the
 * record. `record` is NULL if the response has none. If the read needs the value, the caller has
 * copied it into the call's memory and checked its content hash. For a get, `raw` is the
 * uncompressed value. */
void reader_read_response(struct client *client, struct replica_op *replica_op, int status,
                          bool suspect, const struct wire_read_response *response,
                          const struct record *record, const uint8_t *raw, struct kho_now now);
void reader_write_back_response(struct client *client, struct replica_op *replica_op, int status,
                                struct kho_now now);
/* Notes that the replica chosen to supply the record cannot do so now, for example because its
 * connection broke. */
void reader_source_lost(struct client *client, struct replica_op *replica_op, struct kho_now now);
/* Returns true if the read has no record yet, or only one that is older than `version`. */
bool reader_needs_version(const struct key_op *key_op, struct version version);
/* Probes every replica that has not been queried yet. */
void reader_probe_all(struct client *client, struct key_op *key_op, struct kho_now now);
/* Requests the record from one more replica, unless the read already has the highest reported
 * version. It also probes every replica that has not been queried yet. */
void reader_hedge(struct client *client, struct key_op *key_op, struct kho_now now);
/* Advances client->read_rotation if any read has started since the last advance, so that further
 * reads go to another replica first. It runs at the end of a step, and after a run of consecutive
 * reads within a step. */
void readers_rotate(struct client *client);

#endif
