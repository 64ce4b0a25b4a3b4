/* eraser.h: the data protection officer, who writes the records of persons and erases them.
 *
 * A person is a group of a few keys in the collection "persons". A service with only the right
 * `erase` erases some of the keys or the whole group, and advances the receipts. An admin writes
 * the records, sometimes asks for an immediate recompaction, erases drained nodes, places a legal
 * hold, and declares lost data directories destroyed. In some runs, the admin also writes documents
 * (documents.h). One of their calls is in flight at a time. */
#ifndef KHO_TESTS_SIM_PRIVACY_ERASER_H
#define KHO_TESTS_SIM_PRIVACY_ERASER_H

#include "tests/sim/check/run_state.h"

/* The legal hold has one record, of a person who is never erased. Every erasure searches it. */
#define ERASER_HOLD     KHO_HOLD_PREFIX "case.1"
#define ERASER_HELD_KEY "witness"
/* Reads the legal hold from `map`, which may be NULL. Returns false if the map lacks it. */
bool eraser_find_hold(const struct map *map, struct map_collection *ret_hold);

void eraser_create(struct workload *workload);
void eraser_destroy(struct eraser *eraser);
/* Writes some persons before the faults of a round begin, and starts the calls of that round. */
void eraser_round_begin(struct workload *workload);
/* After the faults: waits for the call in flight. */
void eraser_settle(struct workload *workload);
/* After the repair: checks that every receipt completes, that no disk holds an erased value, and
 * that all other records are intact. */
void eraser_verdict(struct workload *workload);
/* Chooses a key of a recent person, for the hostile client. Returns false if there is none. */
bool eraser_pick_key(struct workload *workload, struct tracked_key *ret_key);

#endif
