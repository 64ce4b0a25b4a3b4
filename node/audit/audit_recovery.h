/* audit_recovery.h: the part of audit_log.c that runs at startup. */
#ifndef KHO_NODE_AUDIT_AUDIT_RECOVERY_H
#define KHO_NODE_AUDIT_AUDIT_RECOVERY_H

#include "node/audit/audit_log.h"

void audit_recovery_start(struct audit_log *log, const struct file_found *files, size_t count);
/* Continues recovery after log->reader has finished a read. */
void audit_recovery_continue(struct audit_log *log);

#endif
