/* backup_common.c: see backup_common.h. */
#include "client/tools/program/jobs/backup_common.h"

#include "client/tools/ops/base/memory.h"

json_t *backup_point_json(const struct point *point)
{
    return abort_if_null(
        json_pack("{s:s, s:b, s:I, s:I, s:I, s:I, s:I, s:o}", "collection", point->collection,
                  "full", point->parent == 0, "point", (json_int_t)point->number, "started_at_ms",
                  (json_int_t)point->started_ms, "ended_at_ms", (json_int_t)point->ended_ms,
                  "records", (json_int_t)point->records, "bytes", (json_int_t)point->size, "key",
                  point->encrypted ? json_sprintf("%08x", point->key_id) : json_null()));
}

json_t *backup_alarm_json(const struct alarm *alarm)
{
    return abort_if_null(json_pack("{s:s, s:s, s:I, s:I}", "collection", alarm->collection, "kind",
                                   alarm_texts[alarm->kind].name, "first_point",
                                   (json_int_t)alarm->first, "last_point",
                                   (json_int_t)alarm->last));
}

json_t *backup_finding_json(const struct backup_finding *finding)
{
    return abort_if_null(json_pack("{s:s, s:s, s:s}", "kind",
                                   backup_finding_texts[finding->kind].name, "subject",
                                   finding->subject, "cause", status_code_name(finding->status)));
}
