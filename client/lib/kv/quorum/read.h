/* read.h: collects the versions of a quorum, and the record from one replica. */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_READ_H
#define KHO_CLIENT_LIB_KV_QUORUM_READ_H

#include "client/lib/kv/state/types.h"

enum reader_outcome {
    READER_SUCCEEDED,
    READER_WAITING,     /* check again after the next response */
    READER_INTERRUPTED, /* a replica that has voted is gone, so the read must restart */
    READER_FAILED       /* these replicas cannot complete the read; see the key op's `error` */
};

/* A summary of the responses to a read. */
struct reader_view {
    struct version highest;
    /* `responded` has the replicas that responded, and `votes` has those that are not suspect. */
    replica_mask_t votes, responded;
    replica_mask_t pending; /* replicas that may still respond */
    replica_mask_t holders; /* replicas that reported the highest version */
};

static inline enum reader_outcome reader_fail(struct key_op *key_op, int status)
{
    key_op->error = status;
    return READER_FAILED;
}

static inline bool reader_replica_has(const struct replica_op *replica_op, struct version version)
{
    return replica_op->report == REPORT_VERSION &&
           version_compare(replica_op->version, version) == 0;
}

static inline bool reader_has_record(const struct key_op *key_op, struct version version)
{
    return key_op->have_record && (version_compare(key_op->record.version, version) == 0 ||
                                   KHO_MUTATION(older_record_returned));
}

/* Prepares the key op for a new read. */
void reader_forget_record(struct key_op *key_op);
/* Forgets the responses and asks a quorum. The read keeps the record that it holds. If it returns
 * true, the votes of a quorum can be expected, so that there is nothing to check before the first
 * response. */
bool reader_ask(struct client *client, struct key_op *key_op, struct kho_now now);
/* Probes every replica that has not been queried yet, if the key op is reading. */
void reader_probe_all(struct client *client, struct key_op *key_op, struct kho_now now);
/* Does the same. If the read has a record, it also stops waiting for the disks of replicas that
 * have yet to vote, and probes them instead. */
void reader_hurry_votes(struct client *client, struct key_op *key_op, struct kho_now now);
/* Requests the record from one more healthy replica, if there is one, unless the read already has
 * the highest reported version. It also probes every replica that has not been queried yet. */
void reader_hedge(struct client *client, struct key_op *key_op, struct kho_now now);
/* Turns to another source, because this one cannot supply the record. It is still asked to vote. */
void reader_replace_source(struct client *client, struct replica_op *replica_op,
                           struct kho_now now);
/* Repeats a request that the replica has shed, at the replica that is now the best for it. Unlike a
 * hedge, this asks no more replicas than a quorum needs. */
void reader_repeat_shed(struct client *client, struct replica_op *replica_op, struct kho_now now);
/* Drops the record, and repeats the outstanding READs to get the value or an attestation too. */
void reader_read_again(struct client *client, struct key_op *key_op, struct kho_now now);
/* Selects the replicas that a call's reads ask first. It runs before the key ops start. */
void readers_begin_call(struct client *client, struct kv_call *call);
/* Advances client->read_rotation if any read has started since the last advance, so that further
 * reads go to another replica first. It runs at the end of a step, and after every
 * READER_ROTATION_READS reads within a step. */
void readers_rotate(struct client *client);

void reader_note_version(struct replica_op *replica_op, const struct version_response *response);
/* Records a vote, and keeps its record if that is the newest so far. */
void reader_note_record(struct client *client, struct replica_op *replica_op,
                        const struct record_response *response, struct kho_now now);
/* Returns true if the read has no record yet, or only one that is older than `version`. */
bool reader_needs_version(const struct key_op *key_op, struct version version);
/* Returns true if a READ is outstanding at an available replica. If `healthy` is set, only healthy
 * sessions count, and only READs that have not been hedged. Unless `wanted` is NULL, a replica that
 * has reported another version does not count. */
bool reader_read_outstanding(const struct client *client, const struct key_op *key_op,
                             const struct version *wanted, bool healthy, struct kho_now now);
/* Summarises the responses. Unless `below` is NULL, only those with a lower version count. */
struct reader_view reader_summarise(const struct key_op *key_op, const struct version *below);

/* Succeeds once a quorum has voted (R3, R5), and then stores a summary in *ret_view. It probes more
 * replicas if too few votes are expected. */
enum reader_outcome reader_check_votes(struct client *client, struct key_op *key_op,
                                       struct reader_view *ret_view, struct kho_now now);
/* Succeeds once the key op holds the record of the view's highest version, and requests that record
 * if necessary. An absent key counts as a tombstone whose version and lineage are zero. */
enum reader_outcome reader_fetch(struct client *client, struct key_op *key_op,
                                 const struct reader_view *view, struct kho_now now);
/* Withdraws the read's requests, and sets `acks` to the replicas that have the key op's version. */
void reader_finish(struct client *client, struct key_op *key_op);

#endif
