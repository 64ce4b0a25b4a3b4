/* alarm_report.h: what monitoring learns about the alarms of a backup directory (alarm.h).
 *
 * The report has one summary per collection and kind. In the reserved collection, it is the member
 * "alarms" of a struct run_record. */
#ifndef KHO_CLIENT_TOOLS_OPS_HEALTH_ALARM_REPORT_H
#define KHO_CLIENT_TOOLS_OPS_HEALTH_ALARM_REPORT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <internal/proto/key.h>

/* The most serious kind comes first. */
enum alarm_kind { ALARM_VANISHED, ALARM_SHRUNK, ALARM_REPLACED, ALARM_GONE, ALARM_KINDS };

/* The stable name of each kind, and its meaning as words that follow a collection's name. */
extern const struct alarm_text {
    const char *name, *meaning;
} alarm_texts[ALARM_KINDS];

struct alarm_summary {
    char collection[KHO_NAME_MAX + 1];
    enum alarm_kind kind;
    uint32_t last_point; /* of the latest alarm, so that a further loss changes the summary */
};

/* It starts zeroed. */
struct alarm_report {
    struct alarm_summary *items; /* the owner frees this */
    size_t count;
    bool incomplete; /* the stored record may stand for further alarms */
};

/* A stored report has only the first summaries, so that the status can always read it. */
enum { ALARM_REPORT_STORED_MAX = 1000 };

/* Adds an alarm to the summary of its collection and kind. */
void alarm_report_add(struct alarm_report *report, const char *collection, enum alarm_kind kind,
                      uint32_t last_point);

#endif
