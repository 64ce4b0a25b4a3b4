/* job_record.c: see job_record.h. */
#include "client/cli/health/job_record.h"

#include <internal/base/base.h>

#include "client/cli/health/health_store.h"
#include "client/cli/util/member.h"
#include "client/cli/util/print.h"

enum { JOB_TEXT_MAX = 128 };

/* Returns a copy of the member if it is a short text in printable ASCII, and null otherwise. */
static json_t *checked_text(const json_t *record, const char *name)
{
    const char *text = member_text(record, name);
    size_t len = 0;
    while (text[len] >= ' ' && text[len] <= '~')
        len++;
    return len > 0 && len <= JOB_TEXT_MAX && text[len] == '\0' ? json_string(text) : json_null();
}

json_t *job_record_json(const json_t *record, uint64_t now_ms)
{
    static const char *const counts[] = {"updated_at_ms",  "partitions",      "partitions_done",
                                         "records_copied", "bytes_copied",    "finished_at_ms",
                                         "expiry_at_ms",   "records_expired", "expiry_failures"};
    if (!member_is(record, "state", "idle") && !member_is(record, "state", "running") &&
        !member_is(record, "state", "failed"))
        return json_null();
    json_t *job =
        exit_if_null(json_pack("{s:o, s:s, s:o}", "holder", checked_text(record, "holder"), "state",
                               member_text(record, "state"), "code", checked_text(record, "code")));
    for (size_t i = 0; i < KHO_COUNT_OF(counts); i++) {
        const json_t *value = json_object_get(record, counts[i]);
        json_int_t count = json_is_integer(value) ? json_integer_value(value) : -1;
        json_object_set_new(job, counts[i], count >= 0 ? json_integer(count) : json_null());
    }
    if (!member_known(job, "updated_at_ms")) {
        json_decref(job);
        return json_null();
    }
    uint64_t updated_ms = member_count(job, "updated_at_ms");
    uint64_t distance_ms = kho_max(updated_ms, now_ms) - kho_min(updated_ms, now_ms);
    json_object_set_new(job, "stale", json_boolean(distance_ms > HEALTH_JOB_STALE_MS));
    return job;
}

/* Returns the member if it is a positive integer, and 0 otherwise. */
static uint64_t checked_count(const json_t *record, const char *name)
{
    json_int_t count = json_integer_value(json_object_get(record, name));
    return count > 0 ? (uint64_t)count : 0;
}

/* Adds `job` to the list, with the report's member `time` and its distance from now as `age`. A
 * time in the future counts like one in the past, or it would hide a job that has stopped. */
static void insert_by_age(json_t *list, json_t *job, const json_t *report, const char *time,
                          const char *age, uint64_t now_ms)
{
    uint64_t at_ms = checked_count(report, time);
    uint64_t age_s = (kho_max(at_ms, now_ms) - kho_min(at_ms, now_ms) + 999) / 1000;
    size_t place = 0;
    member_set_count(job, time, at_ms);
    member_set_count(job, age, age_s);
    while (place < json_array_size(list) && member_count(json_array_get(list, place), age) >= age_s)
        place++;
    json_array_insert_new(list, place, job);
}

json_t *job_backups_json(json_t *reports, uint64_t now_ms)
{
    json_t *list = exit_if_null(json_array()), *report;
    const char *collection;
    json_object_foreach(reports, collection, report)
    {
        if (checked_count(report, "started_at_ms") == 0)
            continue;
        json_t *job = exit_if_null(json_pack("{s:s}", "collection", collection));
        member_set_count(job, "point", checked_count(report, "point"));
        insert_by_age(list, job, report, "started_at_ms", "age_seconds", now_ms);
    }
    return list;
}

json_t *job_mirrors_json(json_t *reports, uint64_t now_ms)
{
    json_t *list = exit_if_null(json_array()), *report;
    const char *collection;
    json_object_foreach(reports, collection, report)
    {
        if (checked_count(report, "copied_until_ms") == 0)
            continue;
        uint64_t updated_ms = checked_count(report, "updated_at_ms");
        json_t *job = exit_if_null(json_pack(
            "{s:s, s:s, s:b, s:b}", "collection", collection, "role",
            member_is(report, "role", "target") ? "target" : "source", "filling",
            member_flag(report, "filling"), "stale", updated_ms + HEALTH_JOB_STALE_MS < now_ms));
        insert_by_age(list, job, report, "copied_until_ms", "lag_seconds", now_ms);
    }
    return list;
}
