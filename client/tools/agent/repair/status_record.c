/* status_record.c: see status_record.h. */
#include "client/tools/agent/repair/status_record.h"

#include <stdio.h>
#include <string.h>

#include "client/tools/agent/repair/schedule.h"
#include "client/tools/ops/base/error.h"

void record_inherit(struct record *record, const void *bytes, size_t len)
{
    struct repair_record stored, *counts = &record->counts;
    record->inherited = true;
    if (!repair_record_decode(bytes, len, &stored))
        return;
    counts->expiry = stored.expiry;
    counts->expiry_at_ms = stored.expiry_at_ms;
    counts->expiry_failures = stored.expiry_failures;
    counts->records_expired = stored.records_expired;
    counts->sweep = stored.sweep;
    counts->sweep_at_ms = stored.sweep_at_ms;
    counts->sweep_failures = stored.sweep_failures;
}

void record_pass_reached(struct pass_progress *pass, uint32_t collection,
                         const struct kho_cursor *cursor, uint64_t now_at_ms)
{
    if (collection == 0)
        return;
    if (pass->begun_at_ms == 0)
        pass->begun_at_ms = now_at_ms;
    pass->unit = collection;
    memcpy(pass->cursor, cursor->bytes, sizeof pass->cursor);
}

void record_progress(struct record *record, const struct kho_repair_result *result, uint64_t now_ms)
{
    if (!record->running || result->partitions_done < record->counts.partitions_done)
        record->begun_ms = now_ms;
    uint64_t done = result->partitions_done, left = result->partitions - done;
    record->counts.seconds_left = done > 0 ? (now_ms - record->begun_ms) * left / done / 1000 : 0;
    record->written &= record->running;
    record->running = true;
    record->counts.partitions = result->partitions;
    record->counts.partitions_done = result->partitions_done;
    record->counts.records_copied = result->records_copied;
    record->counts.bytes_copied = result->bytes_copied;
}

void record_ended(struct record *record, int status, uint64_t now_at_ms)
{
    record->written &= !record->running && status == record->status;
    if (record->running)
        record->counts.finished_at_ms = now_at_ms;
    record->running = false;
    record->counts.seconds_left = 0;
    record->status = status;
}

void record_expiry_ended(struct record *record, int status, uint64_t deleted, uint64_t now_at_ms)
{
    if (status == KHO_ECANCELED)
        return;
    record->written = false;
    bool failed = status != 0 || record->counts.expiry.failed;
    record->counts.expiry = (struct pass_progress){0};
    record->counts.expiry_failures = failed ? record->counts.expiry_failures + 1 : 0;
    if (failed)
        return;
    record->counts.expiry_at_ms = now_at_ms;
    record->counts.records_expired = deleted;
}

void record_sweep_ended(struct record *record, const struct sweep_result *result,
                        uint64_t now_at_ms)
{
    struct repair_record *counts = &record->counts;
    counts->bytes_swept += result->deleted_bytes;
    if (result->status == KHO_ECANCELED)
        return;
    bool failed = result->status != 0 || counts->sweep.failed;

    /* A sweep that has nothing to report waits for the record's next regular write. */
    record->written &= !failed && result->deleted == 0 && counts->sweep_failures == 0;
    if (result->status == 0 || result->collections > 0)
        counts->sweep = (struct pass_progress){0};
    counts->objects_broken = result->broken;
    counts->sweep_failures = failed ? counts->sweep_failures + 1 : 0;
    if (!failed)
        counts->sweep_at_ms = now_at_ms;
}

bool record_due(const struct record *record, bool writes_accepted, uint64_t now_ms)
{
    uint64_t age_ms = now_ms - record->written_ms;
    return record->written_ms == 0 || age_ms >= HEALTH_JOB_REFRESH_MS ||
           (writes_accepted &&
            (!record->written || (record->running && age_ms >= RECORD_PROGRESS_MS)));
}

struct repair_record record_get(const struct record *record, const char *holder, uint64_t now_at_ms)
{
    struct repair_record stored = record->counts;
    int status = record->running ? 0 : record->status;
    snprintf(stored.holder, sizeof stored.holder, "%s", holder);
    snprintf(stored.code, sizeof stored.code, "%s", status_code_name(status));
    stored.state = record->running               ? JOB_RUNNING
                   : schedule_is_failure(status) ? JOB_FAILED
                                                 : JOB_IDLE;
    stored.updated_at_ms = now_at_ms;
    return stored;
}
