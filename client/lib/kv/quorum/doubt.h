/* doubt.h: tracks whether a write may be stored, and decides whether it was applied. */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_DOUBT_H
#define KHO_CLIENT_LIB_KV_QUORUM_DOUBT_H

#include "client/lib/kv/state/proposer.h"

/* Passes the proposal that the key op is about to make to `client->may_propose`, if it is that of a
 * caller's write. Returns false if it must not be made. */
bool doubt_announce_proposal(const struct client *client, const struct key_op *key_op);
/* Notes that the caller's record is about to be proposed. */
void doubt_note_proposal(struct client *client, struct key_op *key_op);
/* These note how a request with a proposal has ended. `status` is as in the key op's events. */
void doubt_note_response(struct replica_op *replica_op, int status);
void doubt_note_unanswered(struct replica_op *replica_op, int status);
/* Notes that a running key op gives up its ballot, if it has one. That puts a write in doubt,
 * unless every request that has carried its proposal was definitely refused. */
void doubt_note_ballot_end(struct key_op *key_op);
/* Notes that a superseded put gives up. It is in doubt if its run's proposal may be stored. */
void doubt_note_leaving_run(struct key_op *put);
/* Makes the read of a write that needs a verdict find a version that is at least the ballot of its
 * proposal. */
void doubt_begin_read(struct key_op *key_op);
/* Decides from the record that was read whether the write in doubt was applied. */
enum kho_outcome doubt_verdict(const struct client *client, const struct key_op *key_op);
/* Turns the result of a failed write into that of a write in doubt, with a token. */
void doubt_report(struct client *client, const struct key_op *key_op, struct kho_result *result);

#endif
