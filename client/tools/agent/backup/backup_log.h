/* backup_log.h: how the backup job describes points, alarms, findings and failures. */
#ifndef KHO_CLIENT_TOOLS_AGENT_BACKUP_BACKUP_LOG_H
#define KHO_CLIENT_TOOLS_AGENT_BACKUP_BACKUP_LOG_H

#include <internal/program/logger.h>

#include "client/tools/ops/backup/repository/alarm.h"
#include "client/tools/ops/backup/repository/finding.h"

/* Logs the warnings of an operation. */
extern const struct ops_observer backup_log_observer;

/* Logs that a point has been written. */
void backup_log_point(const struct point *point);
/* Logs a failure with its details, and with the finding that it has led to unless that is NULL. */
void backup_log_failure(const struct ops_error *failure, const struct backup_finding *finding);
/* Logs those `alarms` that are not among the `logged` ones. Returns true if there are any. */
bool backup_log_alarms(const struct alarms *alarms, const struct alarms *logged);

#endif
