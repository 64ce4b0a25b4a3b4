/* audit_check.h: checks that every response about a record is in its shard's audit log (R13).
 *
 * One side is what responses.h sees on the network. The other is the blocks that an auditor gets.
 * Each response needs an entry of its own, from the same process and with the right client, key,
 * action, outcome, version and time. The check also watches the node key, so it knows which process
 * signed each block and when. A response may be missing only for one of these reasons:
 *
 * - Its process crashed. The lost responses must then be the last ones, must span at most
 *   AUDIT_WINDOW_MS, and must be that close to the crash. The time in which the shard waited for
 *   its disk or was suspended does not count. The next block must declare the gap.
 * - Its block was dropped while the shard's map listed no auditor, or the disk was damaged.
 * - The disk was wiped, or the node could not start again, before the auditor got the block. */
#ifndef KHO_TESTS_SIM_PRIVACY_AUDIT_CHECK_H
#define KHO_TESTS_SIM_PRIVACY_AUDIT_CHECK_H

#include "tests/sim/privacy/responses.h"

void audit_check_create(struct workload *workload);
void audit_check_destroy(struct audit_check *check);

/* These follow the nodes; see struct cluster_observer. */
void audit_check_starting(struct workload *workload, const struct node *node);
void audit_check_ending(struct workload *workload, const struct node *node);
void audit_check_pausing(struct workload *workload, const struct node *node);
void audit_check_op(struct workload *workload, const struct node_shard *shard, const struct op *op,
                    bool completed);
struct responses *audit_check_responses(const struct workload *workload);
/* Requires an entry in the log of the shard's running process. */
void audit_check_expect(struct workload *workload, const struct node_shard *shard,
                        const struct access *access);

/* Returns the sequence of the first block that the auditor lacks of a shard's chain. */
uint64_t audit_check_next(struct workload *workload, const struct kho_id *incarnation,
                          uint32_t shard);
/* Verifies blocks that a shard has returned, and keeps their entries. It accepts blocks that it has
 * already, if they are the same. */
void audit_check_blocks(struct workload *workload, const struct kho_id *incarnation, uint32_t shard,
                        const uint8_t *blocks, size_t len);
/* Gives up the block `sequence`, which the shard cannot read. Its disk must have been damaged. */
void audit_check_unreadable(struct workload *workload, const struct kho_id *incarnation,
                            uint32_t shard, uint64_t sequence);
/* States that the auditor has all blocks that the running shard wrote about responses up to the
 * time `until_ns`. */
void audit_check_collected(struct workload *workload, const struct node_shard *shard,
                           uint64_t until_ns);
/* Compares all responses since the last call with the entries. */
void audit_check_verdict(struct workload *workload);

#endif
