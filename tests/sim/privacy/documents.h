/* documents.h: fills the collection "documents", which is far larger than "persons".
 *
 * Nothing is erased from it. It gives the nodes segments that an erasure of persons may skip, and
 * segments in which compaction must separate the collections. All documents are in one group, so a
 * few megabytes fill several segments of one shard. */
#ifndef KHO_TESTS_SIM_PRIVACY_DOCUMENTS_H
#define KHO_TESTS_SIM_PRIVACY_DOCUMENTS_H

#include "tests/sim/check/run_state.h"

enum { DOCUMENTS = 40, DOCUMENTS_SEGMENT_BYTES = 1 << 20 };

/* Starts a put of the document with this number, which is below DOCUMENTS. A document always gets
 * the same value. Returns the result of submit_records(). */
int document_put(struct call_result *result, struct sim_client *client, uint32_t number,
                 uint32_t deadline_ms);
/* Lists the collection, and fails the run unless every document in `stored` appears with its value.
 * `stored` has a bit per document. */
void documents_check(struct workload *workload, struct sim_client *client, uint64_t stored,
                     uint32_t deadline_ms);

#endif
