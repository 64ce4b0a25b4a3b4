/* backup_log.c: see backup_log.h. */
#include "client/tools/agent/backup/backup_log.h"

#include <stdlib.h>

#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/base/text.h"
#include "client/tools/program/jobs/backup_common.h"
#include "client/tools/program/jobs/threshold_option.h"

static void warning_cb(void *arg, const char *message)
{
    static const char LEVEL[] = "warning: "; /* the log states the level itself */
    (void)arg;
    if (strncmp(message, LEVEL, strlen(LEVEL)) == 0)
        message += strlen(LEVEL);
    logger_event(LEVEL_WARNING, "backup_warning", 0, NULL, "%s", message);
}

const struct ops_observer backup_log_observer = {.warning = warning_cb};

void backup_log_point(const struct point *point)
{
    struct small_text records;
    logger_event(LEVEL_INFO, point->collection_id != 0 ? "backed_up" : "policy_backed_up", 0,
                 backup_point_json(point), "wrote the %s point %u of %s, with %s record%s",
                 point->parent == 0 ? "full" : "incremental", point->number, point->collection,
                 human_count(point->records, &records), plural(point->records));
}

void backup_log_failure(const struct ops_error *failure, const struct backup_finding *finding)
{
    /* An entry of the log is one line, and the remedy is often in the last detail. */
    char *text = ops_format("%s", failure->message);
    for (const char *line = failure->details, *end; (end = strchr(line, '\n')) != NULL;
         line = end + 1) {
        char *earlier = text;
        text = ops_format("%s; %.*s", earlier, (int)(end - line), line);
        free(earlier);
    }

    logger_event(LEVEL_ERROR, "backup_failed", failure->status,
                 finding != NULL ? backup_finding_json(finding) : NULL, "%s", text);
    free(text);
}

static bool is_among(const struct alarms *alarms, const struct alarm *alarm)
{
    for (size_t i = 0; i < alarms->count; i++) {
        const struct alarm *other = &alarms->items[i];
        if (other->kind == alarm->kind && other->last == alarm->last &&
            strcmp(other->collection, alarm->collection) == 0)
            return true;
    }
    return false;
}

bool backup_log_alarms(const struct alarms *alarms, const struct alarms *logged)
{
    bool raised = false;
    for (size_t i = 0; i < alarms->count; i++) {
        const struct alarm *alarm = &alarms->items[i];
        if (is_among(logged, alarm))
            continue;

        raised = true;
        logger_event(LEVEL_ERROR, "backup_alarm", OPS_EUNHEALTHY, backup_alarm_json(alarm),
                     "%s %s; the chains of its points %u to %u are kept until you run 'kho backup "
                     "release'.%s",
                     alarm->collection, alarm_texts[alarm->kind].meaning, alarm->first, alarm->last,
                     threshold_option_advice(alarm).text);
    }
    return raised;
}
