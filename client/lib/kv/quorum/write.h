/* write.h: the decisions that depend on what the caller wants to write. */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_WRITE_H
#define KHO_CLIENT_LIB_KV_QUORUM_WRITE_H

#include "client/lib/kv/state/proposer.h"

enum writer_outcome {
    WRITER_READY,        /* the condition holds, and the record can be proposed */
    WRITER_LACKS_PARENT, /* the condition holds, but writer_read_parent() must come first */
    WRITER_MUST_READ /* the condition is not proven, so the next attempt will begin with a read */
};

/* Sets the lineage of a retry with a token to that of the proposal which the token names. */
void writer_adopt_token(struct key_op *key_op);
/* Sets up a ballot for the caller's record. */
void writer_plan_ballot(struct key_op *key_op);
/* Compares the promises of a quorum with the condition, and chooses the record's parent. */
enum writer_outcome writer_check_promises(const struct client *client, struct key_op *key_op);
/* Reads the origin of the rewritten record that the promises have reported. The origin must become
 * the new record's parent, because the earlier writer looks for it to learn whether its write was
 * applied. If no replica supplies the header in time, the record's ballot serves as the parent, so
 * that a write can still replace an unreadable record. Returns that time in nanoseconds. */
uint64_t writer_read_parent(struct client *client, struct key_op *key_op, struct kho_now now);
/* Records a response to writer_read_parent(), which is NULL if it was lost. Returns true if the
 * parent is known, or if no other response is expected. */
bool writer_note_parent(const struct client *client, struct key_op *key_op,
                        const struct record_response *response, struct kho_now now);
/* Makes the key op hold the caller's record, with its lineage under the current ballot. Before the
 * promises have arrived, its parent is not final. */
void writer_make_proposal(struct key_op *key_op);

/* Saves the caller's record, which a read is about to replace. */
void writer_begin_read(struct key_op *key_op);
/* Makes the key op hold the caller's record again, if a read has replaced it. */
void writer_restore_record(struct key_op *key_op);
/* Returns true if the record that the key op has read meets the condition. */
bool writer_condition_holds(const struct key_op *key_op);
/* Makes the record that was read, which meets the condition, the base of the next ballot. */
void writer_end_read(struct key_op *key_op);

#endif
