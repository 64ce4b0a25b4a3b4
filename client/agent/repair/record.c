/* job.c: see job.h. */
#include "client/agent/repair/record.h"

#include "client/cli/health/health_store.h"
#include "client/agent/repair/schedule.h"
#include "client/cli/util/print.h"

void job_progress(struct job *job, const struct kho_repair_result *result)
{
    job->written &= job->running;
    job->running = true;
    job->partitions = result->partitions;
    job->partitions_done = result->partitions_done;
    job->records_copied = result->records_copied;
    job->bytes_copied = result->bytes_copied;
}

void job_ended(struct job *job, int status, uint64_t now_at_ms)
{
    job->written &= !job->running && status == job->status;
    if (job->running)
        job->finished_at_ms = now_at_ms;
    job->running = false;
    job->status = status;
}

void job_expiry_ended(struct job *job, int status, uint64_t deleted, uint64_t now_at_ms)
{
    if (status == KHO_ECANCELED)
        return;
    job->written = false;
    job->expiry_failures = status != 0 ? job->expiry_failures + 1 : 0;
    if (status != 0)
        return;
    job->expiry_at_ms = now_at_ms;
    job->records_expired = deleted;
}

bool job_due(const struct job *job, bool writes_accepted, uint64_t now_ms)
{
    uint64_t age_ms = now_ms - job->written_ms;
    return job->written_ms == 0 || age_ms >= HEALTH_JOB_REFRESH_MS ||
           (writes_accepted && (!job->written || (job->running && age_ms >= JOB_PROGRESS_MS)));
}

json_t *job_json(const struct job *job, const char *holder, uint64_t now_at_ms)
{
    const char *state = schedule_is_failure(job->status) ? "failed" : "idle";
    return exit_if_null(json_pack(
        "{s:o, s:s, s:I, s:I, s:I, s:I, s:I, s:o, s:o, s:I, s:I, s:s}", "holder",
        message_json(holder), "state", job->running ? "running" : state, "updated_at_ms",
        (json_int_t)now_at_ms, "partitions", (json_int_t)job->partitions, "partitions_done",
        (json_int_t)job->partitions_done, "records_copied", (json_int_t)job->records_copied,
        "bytes_copied", (json_int_t)job->bytes_copied, "finished_at_ms",
        job->finished_at_ms != 0 ? json_integer((json_int_t)job->finished_at_ms) : json_null(),
        "expiry_at_ms",
        job->expiry_at_ms != 0 ? json_integer((json_int_t)job->expiry_at_ms) : json_null(),
        "records_expired", (json_int_t)job->records_expired, "expiry_failures",
        (json_int_t)job->expiry_failures, "code",
        status_code_name(job->running ? 0 : job->status)));
}
