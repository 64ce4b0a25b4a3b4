/* backup_report.h: writes the reports in kho.health that tell `kho status` about the backups and
 * their checks. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_BACKUP_REPORT_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CREATE_BACKUP_REPORT_H

#include "client/tools/ops/backup/repository/finding.h"
#include "client/tools/ops/copy/remote.h"

/* Returns the age at which a backup is overdue. Its minimum suits a daily backup. */
uint64_t backup_report_valid_ms(uint64_t every_ms);
/* Writes the report with the key `prefix` + `name`, and waits. Returns 0 or an error of the
 * cluster. */
int backup_report(struct remote *remote, const char *prefix, const char *name,
                  struct run_record record);
/* Describes an error of backup_report(). The text is static. */
const char *backup_report_strerror(int status);
/* Reports about the job that works in `dir`. */
void backup_report_target(struct remote *remote, const char *prefix, const char *dir,
                          struct run_record record);

/* What the job's checks know about its directory. */
struct backup_check_result {
    struct backup_finding finding; /* the most urgent one, or zero */
    size_t finding_count;
    bool ends_check;      /* a check has just ended */
    uint64_t every_ms;    /* the interval of the checks */
    uint64_t rotation_ms; /* the time in which the job compares all keys with the ledgers, or 0 */
};
/* Reports the result for `kho status`. That ends a waiver if a check has ended or the findings have
 * changed. Returns 0, KHO_EDENIED, or another error of the cluster. */
int backup_report_check(const struct target *target, const char *dir,
                        const struct backup_check_result *result, struct ops_error *error);

#endif
