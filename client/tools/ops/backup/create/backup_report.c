/* backup_report.c: see backup_report.h. */
#include "client/tools/ops/backup/create/backup_report.h"

#include <internal/base/clock.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/cluster/reserved.h"

uint64_t backup_report_valid_ms(uint64_t every_ms)
{
    return kho_max(2 * every_ms, 26ull * 3600 * 1000);
}

/* Only the reports of every backup get the certificate. Others would be slow to show a renewal. */
static void add_certificate(struct run_record *record, struct remote *remote, const char *prefix)
{
    if (strcmp(prefix, HEALTH_KEY_LEDGERS) == 0 || strcmp(prefix, HEALTH_TARGET_BACKUP) == 0)
        record->certificate = job_certificate_read(target_certs(&remote->connection->target));
}

int backup_report(struct remote *remote, const char *prefix, const char *name,
                  struct run_record record)
{
    add_certificate(&record, remote, prefix);
    int rc = remote_prepare(remote, HEALTH_COLLECTION);
    return rc != 0 ? rc : remote_report(remote, prefix, name, run_record_encode(&record), true);
}

const char *backup_report_strerror(int status)
{
    return status == KHO_EDENIED ? "ask an admin to run 'kho status' once, and to grant write on it"
                                 : kho_strerror(status);
}

void backup_report_target(struct remote *remote, const char *prefix, const char *dir,
                          struct run_record record)
{
    add_certificate(&record, remote, prefix);
    char *target = directory_name(dir);
    remote_report_target(remote, prefix, target, record);
    free(target);
}

static struct run_record check_record(struct remote *remote,
                                      const struct backup_check_result *result)
{
    const struct backup_finding *finding = &result->finding;
    struct run_record record =
        run_record_of(finding->status, backup_report_valid_ms(result->every_ms));
    record.started_at_ms = wall_clock_ms();
    record.rotation_ms = result->rotation_ms;
    if (result->finding_count > 1)
        snprintf(record.subject, sizeof record.subject, "%.96s and %zu more", finding->subject,
                 result->finding_count - 1);
    else if (finding->kind != BACKUP_INCOMPLETE)
        snprintf(record.subject, sizeof record.subject, "%s", finding->subject);

    /* A new `started_at_ms` would end an admin's waiver of the report, so an unchanged result keeps
     * its time until a check ends. If the last report cannot be read, this one counts as new. */
    struct run_record last;
    if (result->ends_check || remote_read_report(remote, HEALTH_KEY_CHECK, "", &last) != 0)
        return record;

    if (last.started_at_ms != 0 && strcmp(last.code, record.code) == 0 &&
        strcmp(last.subject, record.subject) == 0)
        record.started_at_ms = last.started_at_ms;

    /* A result without the time of a rotation keeps the one that was last reported. */
    if (record.rotation_ms == 0)
        record.rotation_ms = last.rotation_ms;
    return record;
}

int backup_report_check(const struct target *target, const char *dir,
                        const struct backup_check_result *result, struct ops_error *error)
{
    struct remote remote = {.connection = NULL};
    int rc = remote_init(&remote, target, error);
    if (rc == 0) {
        const struct run_record record = check_record(&remote, result);
        rc = backup_report(&remote, HEALTH_KEY_CHECK, "", record);
        if (rc == 0)
            backup_report_target(&remote, HEALTH_TARGET_CHECK, dir, record);
    }
    remote_fini(&remote);

    if (rc == 0)
        return 0;
    return ops_fail(error, rc, "'kho status' does not show the check of %s: %s: %s", dir,
                    HEALTH_COLLECTION, backup_report_strerror(rc));
}
