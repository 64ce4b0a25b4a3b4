/* backup_metrics.c: see backup_metrics.h. Each request for the metrics lists the directory, so the
 * response is current even while the job is busy.
 *
 * Failure: if the directory cannot be read, the request fails, and the job counts as down. */
#include "client/tools/agent/backup/backup_metrics.h"

#include <stdlib.h>

#include "client/tools/ops/backup/repository/alarm.h"
#include "client/tools/ops/backup/repository/finding.h"
#include "client/tools/ops/health/job_record.h"

enum { DEFAULT_PORT = 7781 };

static void gauge_begin(FILE *out, const char *name, const char *help)
{
    fprintf(out, "# HELP %s %s\n# TYPE %s gauge\n", name, help, name);
}

static int write_findings(FILE *out, const char *dir)
{
    struct backup_findings findings = {0};
    int rc = backup_findings_list(dir, &findings, NULL);

    gauge_begin(out, "kho_backup_finding_info",
                "1 for each damaged point, forged erasure or incomplete check.");
    for (size_t i = 0; i < findings.count; i++) {
        const struct backup_finding *one = &findings.items[i];
        fprintf(out, "kho_backup_finding_info{kind=\"%s\",subject=\"%s\",id=\"%llu\"} 1\n",
                backup_finding_texts[one->kind].name, one->subject, (unsigned long long)one->id);
    }

    free(findings.items);
    return rc;
}

static void write_alarms(FILE *out, const struct alarms *alarms)
{
    size_t counts[ALARM_KINDS] = {0};
    for (size_t i = 0; i < alarms->count; i++)
        counts[alarms->items[i].kind]++;
    gauge_begin(out, "kho_backup_alarms", "Losses of data for which the job keeps old chains.");
    for (enum alarm_kind kind = 0; kind < ALARM_KINDS; kind++)
        fprintf(out, "kho_backup_alarms{kind=\"%s\"} %zu\n", alarm_texts[kind].name, counts[kind]);

    /* The point is a label, so that a further loss is a new alert even while an alarm stands. */
    const struct alarm_report report = alarms_summarise(alarms);
    gauge_begin(out, "kho_backup_alarm_info", "1 for the latest alarm of a collection and kind.");
    for (size_t i = 0; i < report.count; i++) {
        const struct alarm_summary *one = &report.items[i];
        fprintf(out, "kho_backup_alarm_info{collection=\"%s\",kind=\"%s\",last_point=\"%u\"} 1\n",
                one->collection, alarm_texts[one->kind].name, one->last_point);
    }
    free(report.items);
}

static unsigned respond(const char *path, FILE *out, const char **ret_type, void *arg)
{
    struct backup_metrics *metrics = arg;
    if (strcmp(path, "/metrics") != 0)
        return MHD_HTTP_NOT_FOUND;

    struct alarms alarms = {0};
    int rc = alarms_list(metrics->dir, &alarms, NULL);
    if (rc == 0)
        write_alarms(out, &alarms);
    free(alarms.items);
    if (rc != 0 || write_findings(out, metrics->dir) != 0)
        return MHD_HTTP_SERVICE_UNAVAILABLE;

    *ret_type = "text/plain; version=0.0.4; charset=utf-8";
    gauge_begin(out, "kho_backup_success_timestamp_seconds",
                "When a backup last ended without any failure, or 0.");
    fprintf(out, "kho_backup_success_timestamp_seconds %llu\n",
            (unsigned long long)metrics->success_s);

    /* If the report is unreadable, the last known time stays, so the copy still becomes overdue. */
    struct run_record report = {0};
    if (run_record_load_offsite(&report, metrics->dir))
        metrics->offsite_due_ms = report.offsite_due_ms;
    gauge_begin(out, "kho_backup_offsite_due_timestamp_seconds",
                "When the next off-site copy is overdue, or 0 if none is set up.");
    fprintf(out, "kho_backup_offsite_due_timestamp_seconds %llu\n",
            (unsigned long long)metrics->offsite_due_ms / 1000);
    return MHD_HTTP_OK;
}

int backup_metrics_start(struct backup_metrics *metrics, const struct args *args,
                         struct ops_error *error)
{
    return http_start(&metrics->http, args, "127.0.0.1", DEFAULT_PORT, respond, metrics, error);
}
