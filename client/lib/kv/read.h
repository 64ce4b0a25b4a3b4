/* read.h: the read path of a key op. */
#ifndef KHO_CLIENT_LIB_KV_READ_H
#define KHO_CLIENT_LIB_KV_READ_H

#include "client/lib/kv/state/types.h"

/* A summary of the responses to a read. */
struct reader_view {
    struct version highest;
    /* `responded` has the replicas that responded, and `votes` has those that are not suspect. */
    replica_mask_t votes, responded;
    replica_mask_t pending; /* replicas that may still respond */
    /* Replicas that reported the highest version. */
    replica_mask_t holders;
};

/* A record that a replica has returned. If the read needs the value, it is in the call's memory,
 * and its content hash has been checked. */
struct reader_record {
    struct record record;
    const uint8_t *raw;         /* for a get, the uncompressed value */
    const uint8_t *attestation; /* borrowed; NULL unless the READ was attested */
};

static inline bool reader_replica_has(const struct replica_op *replica_op, struct version version)
{
    return replica_op->report == REPORT_VERSION &&
           version_compare(replica_op->version, version) == 0;
}

void reader_start(struct client *client, struct key_op *key_op, struct kho_now now);
/* Forgets the responses and asks the replicas again. The read keeps the record that it holds. */
void reader_ask(struct client *client, struct key_op *key_op, struct kho_now now);
/* Examines the responses so far and takes the next action, which may end the read. */
void reader_advance(struct client *client, struct key_op *key_op, struct kho_now now);
void reader_probe_response(struct client *client, struct replica_op *replica_op,
                           const struct wire_probe_response *response, bool suspect,
                           struct kho_now now);
/* Handles the response to a READ. A nonzero `status` means that the replica cannot supply the
 * record. `read` is NULL if the response has none. */
void reader_read_response(struct client *client, struct replica_op *replica_op, int status,
                          bool suspect, const struct wire_read_response *response,
                          const struct reader_record *read, struct kho_now now);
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
 * reads go to another replica first. It runs at the end of a step, and after every
 * READER_ROTATION_READS reads within a step. */
void readers_rotate(struct client *client);

/* --- For chosen.c ----------------------------------------------------------------------------- */

/* Summarises the responses. Unless `below` is NULL, only those with a lower version count. */
struct reader_view reader_summarise(const struct key_op *key_op, const struct version *below);
/* Returns true if the session is healthy: it is up and available, its key ops are not paused, and
 * no request on it has gone without a response for client->hedge_ns. */
bool reader_session_healthy(const struct client *client, const struct session *session,
                            struct kho_now now);
/* Returns true if a READ is outstanding at an available replica. If `healthy` is set, only healthy
 * sessions count. */
bool reader_read_outstanding(const struct client *client, const struct key_op *key_op, bool healthy,
                             struct kho_now now);
/* Sets the key op's record to a tombstone with this version, whose origin and parent are zero. */
void reader_set_tombstone(struct key_op *key_op, struct version version);
/* Makes a header-only read, such as a stat, drop its record and read it again with the value. */
void reader_want_value(struct client *client, struct key_op *key_op, struct kho_now now);
/* Discards the key op's record and reads it again with an attestation, unless `attested` is set.
 * Returns false if it has ended the key op for lack of memory. */
bool reader_want_attestation(struct client *client, struct key_op *key_op, struct kho_now now);
/* Requests the record from a replica that has the view's highest version. */
void reader_fetch(struct client *client, struct key_op *key_op, const struct reader_view *view,
                  struct kho_now now);

#endif
