/* job_record.c: see job_record.h. Any client with the right grant can write these records, so a
 * decoder trusts nothing in them. */
#include "client/tools/ops/health/job_record.h"

#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include <internal/base/base.h>
#include <internal/base/clock.h>
#include <internal/base/family.h>
#include <internal/security/credentials.h>

#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/error.h"
#include "client/tools/ops/base/escape.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/health/alarm_report.h"

const char *const job_state_names[] = {
    [JOB_IDLE] = "idle", [JOB_RUNNING] = "running", [JOB_FAILED] = "failed"};

/* The name and offset of a uint64_t member of a record. A NULL name ends an array of these. */
struct number {
    const char *name;
    size_t offset;
};
#define NUMBER(type, member) .name = #member, .offset = offsetof(struct type, member)

static const struct number repair_numbers[] = {{NUMBER(repair_record, updated_at_ms)},
                                               {NUMBER(repair_record, partitions)},
                                               {NUMBER(repair_record, partitions_done)},
                                               {NUMBER(repair_record, records_copied)},
                                               {NUMBER(repair_record, seconds_left)},
                                               {NUMBER(repair_record, bytes_copied)},
                                               {NUMBER(repair_record, finished_at_ms)},
                                               {NUMBER(repair_record, expiry_at_ms)},
                                               {NUMBER(repair_record, records_expired)},
                                               {NUMBER(repair_record, expiry_failures)},
                                               {NUMBER(repair_record, sweep_at_ms)},
                                               {NUMBER(repair_record, sweep_failures)},
                                               {NUMBER(repair_record, bytes_swept)},
                                               {NUMBER(repair_record, objects_broken)},
                                               {.name = NULL}};
static const struct number run_numbers[] = {
    {NUMBER(run_record, point)},        {NUMBER(run_record, started_at_ms)},
    {NUMBER(run_record, directory)},    {NUMBER(run_record, valid_ms)},
    {NUMBER(run_record, failed_at_ms)}, {.name = NULL}};
static const struct number offsite_numbers[] = {
    {NUMBER(run_record, offsite_at_ms)}, {NUMBER(run_record, offsite_due_ms)}, {.name = NULL}};
static const struct number mirror_numbers[] = {{NUMBER(mirror_record, updated_at_ms)},
                                               {NUMBER(mirror_record, copied_until_ms)},
                                               {.name = NULL}};

/* Adds the listed `numbers` of `record` to `json`, frees `json`, and returns it as text. */
static char *encode(json_t *json, const struct number *numbers, const void *record)
{
    for (; numbers->name != NULL; numbers++) {
        json_int_t value;
        memcpy(&value, (const char *)record + numbers->offset, sizeof value);
        json_object_set_new(json, numbers->name, json_integer(value));
    }
    char *text = abort_if_null(json_dumps(json, JSON_COMPACT));
    json_decref(json);
    return text;
}

static bool decode_numbers(json_t *json, const struct number *numbers, void *record)
{
    for (; numbers->name != NULL; numbers++) {
        json_int_t value;
        if (json_unpack(json, "{s:I}", numbers->name, &value) != 0 || value < 0)
            return false;
        memcpy((char *)record + numbers->offset, &value, sizeof value);
    }
    return true;
}

/* Returns NULL if no pass is unfinished. */
static json_t *progress_encode(const struct pass_progress *progress)
{
    char cursor[2 * sizeof progress->cursor + 1];
    if (progress->begun_at_ms == 0)
        return NULL;
    hex_encode(progress->cursor, sizeof progress->cursor, cursor);
    return json_pack("{s:I, s:I, s:s, s:o*}", "begun_at_ms", (json_int_t)progress->begun_at_ms,
                     "unit", (json_int_t)progress->unit, "cursor", cursor, "failed",
                     progress->failed ? json_true() : NULL);
}

/* Returns zero if the member `name` is missing or malformed. The pass then begins again. */
static struct pass_progress progress_decode(json_t *json, const char *name)
{
    struct pass_progress progress = {0};
    json_int_t begun_at_ms, unit;
    const char *cursor;
    if (json_unpack(json, "{s:{s:I, s:I, s:s}}", name, "begun_at_ms", &begun_at_ms, "unit", &unit,
                    "cursor", &cursor) != 0 ||
        begun_at_ms <= 0 || !hex_decode(cursor, progress.cursor, sizeof progress.cursor))
        return (struct pass_progress){0};
    progress.begun_at_ms = (uint64_t)begun_at_ms;
    progress.unit = (uint32_t)unit;
    progress.failed = json_is_true(json_object_get(json_object_get(json, name), "failed"));
    return progress;
}

/* Returns NULL for 0. The id is stored in hex, because it may not fit a signed JSON integer. */
static json_t *dataset_encode(uint64_t dataset)
{
    return dataset != 0 ? json_sprintf("%016llx", (unsigned long long)dataset) : NULL;
}

static uint64_t dataset_decode(json_t *record)
{
    const char *text = json_string_value(json_object_get(record, "dataset"));
    return text != NULL ? strtoull(text, NULL, 16) : 0;
}

bool job_report_is_of(uint64_t reported, uint64_t dataset)
{
    return reported == 0 || family_same_line(reported, dataset);
}

/* Returns the text if it is short and in printable ASCII, and "" otherwise. */
static const char *printable(const char *text)
{
    size_t len = 0;
    while (text[len] >= ' ' && text[len] <= '~')
        len++;
    return len < JOB_TEXT_SIZE && text[len] == '\0' ? text : "";
}

char *repair_record_encode(const struct repair_record *record)
{
    return encode(json_pack("{s:s, s:s, s:s, s:o*, s:o*, s:s, s:b}", "holder",
                            printable(record->holder), "state", job_state_names[record->state],
                            "code", printable(record->code), "expiry",
                            progress_encode(&record->expiry), "sweep",
                            progress_encode(&record->sweep), "etcd", printable(record->etcd),
                            "changes_fail", record->changes_fail),
                  repair_numbers, record);
}

bool repair_record_decode(const void *bytes, size_t len, struct repair_record *ret_record)
{
    json_t *json = json_loadb(bytes, len, 0, NULL);
    struct repair_record record = {.state = JOB_IDLE};
    const char *holder, *state, *code;
    bool valid = decode_numbers(json, repair_numbers, &record) &&
                 json_unpack(json, "{s:s, s:s, s:s}", "holder", &holder, "state", &state, "code",
                             &code) == 0;

    while (valid && strcmp(state, job_state_names[record.state]) != 0)
        valid = ++record.state < JOB_STATES;

    if (valid) {
        snprintf(record.holder, sizeof record.holder, "%s", printable(holder));
        snprintf(record.code, sizeof record.code, "%s", printable(code));
        record.expiry = progress_decode(json, "expiry");
        record.sweep = progress_decode(json, "sweep");
        const char *etcd = json_string_value(json_object_get(json, "etcd"));
        snprintf(record.etcd, sizeof record.etcd, "%s", etcd != NULL ? printable(etcd) : "");
        record.changes_fail = json_is_true(json_object_get(json, "changes_fail"));
        *ret_record = record;
    }

    json_decref(json);
    return valid;
}

struct run_record run_record_of(int status, uint64_t valid_ms)
{
    struct run_record record = {.valid_ms = valid_ms};
    *(status == 0 ? &record.started_at_ms : &record.failed_at_ms) = wall_clock_ms();
    snprintf(record.code, sizeof record.code, "%s", status == 0 ? "" : status_code_name(status));
    return record;
}

void run_record_add_flaw(struct run_record *record, const char *flaw, uint64_t at_ms)
{
    if (flaw[0] == '\0' || record->failed_at_ms != 0)
        return;
    record->failed_at_ms = at_ms;
    snprintf(record->code, sizeof record->code, "%s", RUN_INCOMPLETE);
    snprintf(record->subject, sizeof record->subject, "%s", flaw);
}

struct run_record run_record_of_new_dataset(uint64_t dataset)
{
    /* The stamp includes the point, which means nothing else until the first success. */
    return (struct run_record){.point = family_line(dataset), .dataset = dataset};
}

const char *run_record_stamp(const struct run_record *record, struct small_text *text)
{
    snprintf(text->text, sizeof text->text, "%llu/%llu", (unsigned long long)record->started_at_ms,
             (unsigned long long)record->point);
    return text->text;
}

bool run_record_is_waived(const struct run_record *record, const void *waiver, size_t len)
{
    struct small_text stamp;
    return len == strlen(run_record_stamp(record, &stamp)) && memcmp(waiver, stamp.text, len) == 0;
}

/* Returns NULL if `report` is NULL. */
static json_t *alarms_encode(const struct alarm_report *report)
{
    if (report == NULL)
        return NULL;

    json_t *list = abort_if_null(json_array());
    for (size_t i = 0; i < kho_min(report->count, ALARM_REPORT_STORED_MAX); i++) {
        const struct alarm_summary *one = &report->items[i];
        json_array_append_new(list, json_pack("{s:s, s:s, s:I}", "collection", one->collection,
                                              "kind", alarm_texts[one->kind].name, "last_point",
                                              (json_int_t)one->last_point));
    }
    return list;
}

struct job_certificate job_certificate_read(const char *certs)
{
    char problem[CREDENTIALS_ERROR_SIZE];
    struct principal own;
    if (certs == NULL || credentials_read_principal(certs, &own, problem) != 0)
        return (struct job_certificate){};

    struct job_certificate certificate = {.role = (enum kho_role)own.role,
                                          .begins_at_ms = own.not_before_s * 1000,
                                          .ends_at_ms = own.not_after_s * 1000};
    memcpy(certificate.name, own.name, sizeof certificate.name);
    return certificate;
}

/* Returns NULL for a certificate that is zero. */
static json_t *certificate_encode(const struct job_certificate *certificate)
{
    if (certificate->ends_at_ms == 0)
        return NULL;
    return json_pack("{s:s, s:s, s:I, s:I}", "role", kho_role_name(certificate->role), "name",
                     certificate->name, "begins_at_ms", (json_int_t)certificate->begins_at_ms,
                     "ends_at_ms", (json_int_t)certificate->ends_at_ms);
}

/* The role and the name become part of an advised command, so they must be valid. */
static struct job_certificate certificate_decode(json_t *json)
{
    static const enum kho_role roles[] = {KHO_ROLE_SERVICE, KHO_ROLE_ADMIN, KHO_ROLE_AUDITOR};
    struct job_certificate certificate = {};
    const char *role, *name;
    json_int_t begins_ms, ends_ms;
    if (json_unpack(json, "{s:s, s:s, s:I, s:I}", "role", &role, "name", &name, "begins_at_ms",
                    &begins_ms, "ends_at_ms", &ends_ms) != 0 ||
        !kho_principal_name_valid(name) || begins_ms < 0 || ends_ms < begins_ms)
        return certificate;

    for (size_t i = 0; i < KHO_COUNT_OF(roles); i++) {
        if (strcmp(role, kho_role_name(roles[i])) != 0)
            continue;
        certificate =
            (struct job_certificate){roles[i], "", (uint64_t)begins_ms, (uint64_t)ends_ms};
        snprintf(certificate.name, sizeof certificate.name, "%s", name);
    }
    return certificate;
}

char *run_record_encode(const struct run_record *record)
{
    json_t *position = record->position != 0 ? json_integer((json_int_t)record->position) : NULL;
    json_t *running =
        record->running_at_ms != 0 ? json_integer((json_int_t)record->running_at_ms) : NULL;
    return encode(json_pack("{s:s, s:s, s:I, s:I, s:I, s:I, s:s*, s:o*, s:o*, s:o*, s:o*, s:o*}",
                            "code", printable(record->code), "target", printable(record->target),
                            "rotation_ms", (json_int_t)record->rotation_ms, "volume_percent",
                            (json_int_t)record->volume_percent, "offsite_at_ms",
                            (json_int_t)record->offsite_at_ms, "offsite_due_ms",
                            (json_int_t)record->offsite_due_ms, "subject",
                            record->subject[0] != '\0' ? printable(record->subject) : NULL,
                            "alarms", alarms_encode(record->alarms), "position", position,
                            "running_at_ms", running, "dataset", dataset_encode(record->dataset),
                            "certificate", certificate_encode(&record->certificate)),
                  run_numbers, record);
}

bool run_record_decode(const void *bytes, size_t len, struct run_record *ret_record)
{
    json_t *json = json_loadb(bytes, len, 0, NULL);
    const char *code = "", *target = "";
    bool valid = decode_numbers(json, run_numbers, ret_record) &&
                 json_unpack(json, "{s:s, s?s}", "code", &code, "target", &target) == 0;
    snprintf(ret_record->code, sizeof ret_record->code, "%s", printable(code));
    snprintf(ret_record->target, sizeof ret_record->target, "%s", printable(target));

    /* The remaining members are optional, so a missing or invalid one does not void the report. */
    const char *subject = json_string_value(json_object_get(json, "subject"));
    snprintf(ret_record->subject, sizeof ret_record->subject, "%s",
             subject != NULL ? printable(subject) : "");
    json_int_t percent = json_integer_value(json_object_get(json, "volume_percent"));
    ret_record->volume_percent = percent >= 0 && percent <= 100 ? (uint64_t)percent : 0;
    json_int_t rotation_ms = json_integer_value(json_object_get(json, "rotation_ms"));
    ret_record->rotation_ms = rotation_ms > 0 ? (uint64_t)rotation_ms : 0;
    json_int_t position = json_integer_value(json_object_get(json, "position"));
    ret_record->position = position > 0 ? (uint64_t)position : 0;
    json_int_t running_at_ms = json_integer_value(json_object_get(json, "running_at_ms"));
    ret_record->running_at_ms = running_at_ms > 0 ? (uint64_t)running_at_ms : 0;
    ret_record->dataset = dataset_decode(json);
    if (!decode_numbers(json, offsite_numbers, ret_record))
        ret_record->offsite_at_ms = ret_record->offsite_due_ms = 0;
    ret_record->certificate = certificate_decode(json_object_get(json, "certificate"));
    ret_record->alarms = NULL;

    json_decref(json);
    return valid;
}

bool run_record_load_offsite(struct run_record *record, const char *dir)
{
    char *path = ops_format("%s/offsite", dir);
    json_t *json = json_load_file(path, 0, NULL);
    bool known = decode_numbers(json, offsite_numbers, record) || path_is_missing(path);

    json_decref(json);
    free(path);
    return known;
}

/* Adds a stored summary. Returns false if it is invalid, or has the kind of a later release. */
static bool decode_summary(struct alarm_report *report, json_t *json)
{
    const char *collection, *kind_name;
    json_int_t last_point;
    if (json_unpack(json, "{s:s, s:s, s:I}", "collection", &collection, "kind", &kind_name,
                    "last_point", &last_point) != 0 ||
        !key_name_valid(collection, strlen(collection)) || last_point < 0 ||
        last_point > UINT32_MAX)
        return false;

    for (enum alarm_kind kind = 0; kind < ALARM_KINDS; kind++) {
        if (strcmp(kind_name, alarm_texts[kind].name) == 0) {
            alarm_report_add(report, collection, kind, (uint32_t)last_point);
            return true;
        }
    }
    return false;
}

struct alarm_report run_record_decode_alarms(const void *bytes, size_t len)
{
    json_t *record = json_loadb(bytes, len, 0, NULL), *list = json_object_get(record, "alarms");
    size_t count = kho_min(json_array_size(list), ALARM_REPORT_STORED_MAX);

    struct alarm_report report = {.incomplete = count == 0 || count == ALARM_REPORT_STORED_MAX};
    for (size_t i = 0; i < count; i++)
        if (!decode_summary(&report, json_array_get(list, i)))
            report.incomplete = true;

    json_decref(record);
    return report;
}

char *mirror_record_encode(const struct mirror_record *record)
{
    return encode(json_pack("{s:s, s:b, s:b, s:o*, s:s*}", "role",
                            record->is_target ? "target" : "source", "filling", record->filling,
                            "promoted", record->promoted, "dataset",
                            dataset_encode(record->dataset), "flaw",
                            record->flaw[0] != '\0' ? printable(record->flaw) : NULL),
                  mirror_numbers, record);
}

bool mirror_record_decode(const void *bytes, size_t len, struct mirror_record *ret_record)
{
    json_t *json = json_loadb(bytes, len, 0, NULL);
    const char *role;
    int filling;
    bool valid = decode_numbers(json, mirror_numbers, ret_record) &&
                 json_unpack(json, "{s:s, s:b}", "role", &role, "filling", &filling) == 0;
    if (valid) {
        ret_record->is_target = strcmp(role, "target") == 0;
        ret_record->filling = filling;
        ret_record->promoted = json_is_true(json_object_get(json, "promoted"));
        ret_record->dataset = dataset_decode(json);

        const char *flaw = json_string_value(json_object_get(json, "flaw"));
        snprintf(ret_record->flaw, sizeof ret_record->flaw, "%s",
                 flaw != NULL ? printable(flaw) : "");
    }
    json_decref(json);
    return valid;
}

uint64_t job_age_s(uint64_t at_ms, uint64_t now_ms)
{
    return (kho_max(at_ms, now_ms) - kho_min(at_ms, now_ms) + 999) / 1000;
}

bool job_is_stale(uint64_t updated_at_ms, uint64_t now_ms)
{
    return job_age_s(updated_at_ms, now_ms) > HEALTH_JOB_STALE_MS / 1000;
}
