/* log_apply.h: handles the completion of the log's writes, and applies durable commits to the
 * index in order (R1). */
#ifndef KHO_NODE_LOG_APPLY_H
#define KHO_NODE_LOG_APPLY_H

#include "node/store/log/log.h"

/* A commit's write ended: lands what can land. */
void log_completed(struct log *log, struct op *op, struct kho_now now);
/* Goes on landing where memory was wanting, if it is time. `last`: there won't be another time:
 * what can't land now is left to the next start, which finds it on the disk. */
void log_land_again(struct log *log, bool last, struct kho_now now);
/* A footer's write ended. */
void log_footer_completed(struct log *log, struct op *op, struct kho_now now);

/* Only where faults are planted (kho/planted.h). */
void log_show(struct log *log, struct commit *commit);

#endif
