/* log_apply.h: handles the completion of the log's writes, and applies durable commits to the
 * index in order (R1). */
#ifndef KHO_NODE_STORE_LOG_LOG_APPLY_H
#define KHO_NODE_STORE_LOG_LOG_APPLY_H

#include "node/store/log/log.h"

/* Handles the completion of a commit's write, and applies all commits that can now be applied. */
void log_completed(struct log *log, struct op *op, struct kho_now now);
/* Retries applying after a lack of memory, if the retry is due. If `final_attempt` is true, it
 * retries immediately, and commits that still cannot be applied are left for the next start, which
 * finds them on disk. */
void log_apply_retry(struct log *log, bool final_attempt, struct kho_now now);
void log_footer_completed(struct log *log, struct op *op, struct kho_now now);
/* Enters a written record into the index. Returns false without changing anything if there is no
 * memory. */
bool log_apply_entry(struct log *log, const struct commit *c, const struct pending_record *p);

#endif
