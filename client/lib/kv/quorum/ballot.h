/* ballot.h: the rounds of a ballot: the clocks if they are unknown, the promises, and the proposal.
 *
 * For each round, one function sends the requests, and another tells the outcome so far. */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_BALLOT_H
#define KHO_CLIENT_LIB_KV_QUORUM_BALLOT_H

#include "client/lib/kv/state/proposer.h"

enum ballot_outcome {
    BALLOT_SUCCEEDED,
    BALLOT_WAITING,         /* check again after the next response */
    BALLOT_WAITING_BRIEFLY, /* also check again soon if none arrives */
    BALLOT_LOST,            /* this ballot cannot succeed, but a later one may */
    BALLOT_FAILED /* no ballot can succeed with these replicas; see the key op's `error` */
};

void ballot_ask_clocks(struct client *client, struct key_op *key_op, struct kho_now now);
/* Succeeds once draw_time() knows the nodes' time. */
enum ballot_outcome ballot_check_clocks(struct client *client, struct key_op *key_op,
                                        struct kho_now now);

/* Draws a ballot at the nodes' time `wall_ms`, and asks all replicas to promise it, unless it is
 * unprepared (R8.10). Its `kind` and its `bound` must be set. */
void ballot_prepare(struct client *client, struct key_op *key_op, uint64_t wall_ms,
                    struct kho_now now);
/* Encodes the entry of a PREPARE request for one of the key op's replicas. */
void ballot_prepare_encode(const struct replica_op *replica_op, uint8_t *to);
/* Records a promise or a refusal. Sets `must_read` if a refusal suggests a false condition. */
void ballot_note_prepare_response(struct client *client, struct replica_op *replica_op,
                                  const struct version_response *response, struct kho_now now);
/* Succeeds once the ballot may be proposed. Its `highest` is then the version to replace. */
enum ballot_outcome ballot_check_promises(struct client *client, struct key_op *key_op,
                                          struct kho_now now);

/* Sends the key op's record to all replicas, under the ballot. */
void ballot_propose(struct client *client, struct key_op *key_op, struct kho_now now);
/* Records a replica's acknowledgement or final refusal of the proposal. */
void ballot_note_write_response(struct client *client, struct replica_op *replica_op, int status,
                                struct kho_now now);
/* Succeeds once the record is chosen. */
enum ballot_outcome ballot_check_acks(struct client *client, struct key_op *key_op,
                                      struct kho_now now);

/* Withdraws the ballot's requests, and releases its promises if `release` is set. Returns the
 * random pause before the next ballot, in nanoseconds. */
uint64_t ballot_give_up(struct client *client, struct key_op *key_op, bool release,
                        struct kho_now now);

#endif
