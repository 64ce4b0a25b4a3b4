/* alarm_report.c: see alarm_report.h. */
#include "client/tools/ops/health/alarm_report.h"

#include <stdio.h>
#include <string.h>

#include "client/tools/ops/base/memory.h"

const struct alarm_text alarm_texts[ALARM_KINDS] = {
    [ALARM_VANISHED] = {"vanished", "lacks records that no deletion explains"},
    [ALARM_SHRUNK] = {"shrunk", "has shrunk by its threshold or more"},
    [ALARM_REPLACED] = {"replaced", "has had many of its old records replaced"},
    [ALARM_GONE] = {"gone", "is gone"}};

void alarm_report_add(struct alarm_report *report, const char *collection, enum alarm_kind kind,
                      uint32_t last_point)
{
    for (size_t i = 0; i < report->count; i++) {
        struct alarm_summary *known = &report->items[i];
        if (known->kind == kind && strcmp(known->collection, collection) == 0) {
            known->last_point = (uint32_t)kho_max(known->last_point, last_point);
            return;
        }
    }

    struct alarm_summary *added = ARRAY_PUSH(report->items, report->count);
    *added = (struct alarm_summary){.kind = kind, .last_point = last_point};
    snprintf(added->collection, sizeof added->collection, "%s", collection);
}
