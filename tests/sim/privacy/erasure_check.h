/* erasure_check.h: checks that an erased value is in no file of any node (R14).
 *
 * Each value of "persons" contains a marker of random bytes. Compression leaves those as they are.
 * If a node encrypts a marker, the check notes the encrypted bytes as another form of it. It can
 * then search raw files, including corrupt blocks and files whose data key is gone.
 *
 * It excuses one case. A misdirected write may have put the encrypted marker into a segment that
 * the erasure skips. The segment for which it was encrypted must then be gone, with its data key.
 */
#ifndef KHO_TESTS_SIM_PRIVACY_ERASURE_CHECK_H
#define KHO_TESTS_SIM_PRIVACY_ERASURE_CHECK_H

#include "tests/sim/check/run_state.h"

enum { MARKER_BYTES = 48, MARKERS_MAX = 512 };

void erasure_check_create(struct workload *workload);
void erasure_check_destroy(struct erasure_check *check);

/* Makes a new marker, and returns its number, which is below MARKERS_MAX. */
uint32_t erasure_marker_make(struct workload *workload, uint8_t ret_bytes[MARKER_BYTES]);
/* Returns the number of the marker that these bytes start with, or UINT32_MAX. */
uint32_t erasure_marker_at(const struct workload *workload, const uint8_t bytes[MARKER_BYTES]);
/* States that a complete receipt covers the marker. From now on, no node may write it. */
void erasure_marker_erased(struct workload *workload, uint32_t marker);
/* States that an admin declares the data directory destroyed, so that it may hold anything. */
void erasure_declare_destroyed(struct workload *workload, const struct kho_id *incarnation);
/* Fails the run if a data directory that was not declared destroyed holds an erased marker. A
 * directory that was reinitialised counts as stolen at that moment. */
void erasure_check_disks(struct workload *workload);
/* Fails the run if the node's data directory holds any marker at all. */
void erasure_check_empty(struct workload *workload, const struct node *node);

/* The segments that had been written to when an erasure began. */
struct erasure_start {
    struct kho_id incarnations[VNET_NODES_MAX];
    uint64_t below[VNET_NODES_MAX][NODE_SHARDS_MAX]; /* their ids are below this one */
};

void erasure_note_start(const struct workload *workload, struct erasure_start *ret_start);
/* Counts those segments that still exist. Call it when the erasure's receipt is complete. */
void erasure_count_skipped(struct workload *workload, const struct erasure_start *start);

/* These follow the nodes; see struct cluster_observer. */
void erasure_check_encrypting(struct workload *workload, const struct cipher_text *text);
void erasure_check_writing(struct workload *workload, const struct node_shard *shard,
                           const struct op *op);
void erasure_check_wiping(struct workload *workload, const struct node *node);

#endif
