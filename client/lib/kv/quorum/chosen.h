/* chosen.h: decides which version a read may return, and when and what it must rewrite. */
#ifndef KHO_CLIENT_LIB_KV_QUORUM_CHOSEN_H
#define KHO_CLIENT_LIB_KV_QUORUM_CHOSEN_H

#include "client/lib/kv/quorum/read.h"

/* Returns true if the votes in `view` show a version that is chosen, current and not below
 * `at_least`. That version is then the highest of *ret_chosen. */
bool chosen_find(const struct key_op *key_op, const struct reader_view *view,
                 struct reader_view *ret_chosen);

/* Notes that a read begins. The time of a disagreement survives a lost rewrite or a new map. */
void chosen_begin(struct key_op *key_op, struct kho_now now);
/* Notes that chosen_find() has found nothing. */
void chosen_note_disagreement(struct key_op *key_op, struct kho_now now);
/* Returns how long the read pauses before it asks again. */
uint64_t chosen_pause_ns(const struct key_op *key_op, const struct reader_view *view);
/* Notes that the read asks again. */
void chosen_note_repeat(struct key_op *key_op, struct kho_now now);
/* Returns true if the replicas have disagreed for so long that the read must rewrite. */
bool chosen_is_overdue(const struct key_op *key_op, struct kho_now now);

/* Returns a view whose highest version is the one to rewrite. */
struct reader_view chosen_rewrite_target(struct key_op *key_op, const struct reader_view *view);
/* Succeeds once the key op holds all that it needs to rewrite the target: the record with its
 * value, and an attestation if the client may not write (R11). */
enum reader_outcome chosen_fetch_target(struct client *client, struct key_op *key_op,
                                        const struct reader_view *target, struct kho_now now);
/* Sets up a ballot for the record that the key op holds. Replicas with a higher version will refuse
 * to promise it. */
void chosen_plan_rewrite(struct key_op *key_op, struct version version);

#endif
