/* backup_common.h: the options and results that the backup job shares with `kho backup`. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_JOBS_BACKUP_COMMON_H
#define KHO_CLIENT_TOOLS_PROGRAM_JOBS_BACKUP_COMMON_H

#include <jansson.h>

#include "client/tools/ops/backup/repository/alarm.h"
#include "client/tools/ops/backup/repository/finding.h"
#include "client/tools/program/key_options.h"
#include "client/tools/program/target_args.h"

#define BACKUP_OPTIONS                                                                             \
    {"unencrypted", NULL, "Back up a secured cluster without a key, into readable files."},        \
        BULK_RATE_OPTION, LANES_OPTION,                                                            \
        KEY_OPTIONS("Encrypt new points, and read older ones, with")

/* These return the facts for the log or a command's output. The caller owns the result. */
json_t *backup_point_json(const struct point *point);
json_t *backup_alarm_json(const struct alarm *alarm);
json_t *backup_finding_json(const struct backup_finding *finding);

#endif
