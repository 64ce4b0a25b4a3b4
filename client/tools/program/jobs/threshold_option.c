/* threshold_option.c: see threshold_option.h. */
#include "client/tools/program/jobs/threshold_option.h"

#include <stdlib.h>

#include "client/tools/ops/backup/check/thresholds.h"
#include "client/tools/ops/base/directory.h"
#include "client/tools/ops/base/memory.h"
#include "client/tools/ops/cluster/reserved.h"

/* Returns all rules, for the caller to free. The values of a repeated option add up, because the
 * last one must not silently cancel the threshold of another collection. */
static char *rules_of(const struct args *args)
{
    const char *value = args_text(args, "alarm-threshold");
    if (!args_given(args, "alarm-threshold"))
        return ops_format("%s", value != NULL ? value : "");

    char *rules = ops_copy(NULL, 0);
    for (size_t i = 0; i < args->given_count; i++) {
        if (strcmp(args->given[i].spec->name, "alarm-threshold") != 0)
            continue;
        char *earlier = rules;
        rules = ops_format("%s%s\n", earlier, args->given[i].text);
        free(earlier);
    }
    return rules;
}

bool threshold_option_check(const struct args *args)
{
    struct thresholds thresholds = {0};
    struct ops_error error;
    char *rules = rules_of(args);
    int rc = thresholds_parse(rules, &thresholds, &error);
    thresholds_fini(&thresholds);
    free(rules);

    return rc == 0 ||
           args_fail(args, "%s: %s", args_source(args, "alarm-threshold"), error.message);
}

int threshold_option_apply(const struct args *args, const char *dir, struct ops_error *error)
{
    char *rules = rules_of(args);
    int rc = thresholds_save(dir, rules, error);
    free(rules);
    return rc;
}

/* Returns true if the directory can be read, and has no chain of this name. */
static bool lacks_backup(const char *dir, const char *name)
{
    struct path_list points = {0};
    char *pattern = ops_format("%s.+([0-9]).full", name);
    bool lacks = directory_list(dir, pattern, &points) == 0 && points.count == 0;
    path_list_fini(&points);
    free(pattern);
    return lacks;
}

void threshold_option_review(const struct args *args, const char *dir,
                             const struct ops_observer *observer)
{
    struct thresholds thresholds;
    char *rules = rules_of(args);
    int rc = thresholds_parse(rules, &thresholds, NULL);
    KHO_ASSERT(rc == 0);
    free(rules);

    for (size_t i = 0; i < thresholds.count; i++) {
        const struct threshold_rule *rule = &thresholds.rules[i];
        if (!rule->is_prefix && lacks_backup(dir, rule->name))
            ops_warn(observer,
                     "--alarm-threshold names '%s', which has no backup in %s; check the spelling",
                     rule->name, dir);
    }
    thresholds_fini(&thresholds);
}

struct threshold_advice threshold_option_advice(const struct alarm *alarm)
{
    struct threshold_advice advice = {""};
    bool has_threshold = alarm->kind == ALARM_SHRUNK || alarm->kind == ALARM_REPLACED;
    if (has_threshold && !collection_is_reserved(alarm->collection))
        snprintf(advice.text, sizeof advice.text,
                 " If that is ordinary work, give the job '--alarm-threshold %s=exempt' or a share "
                 "such as '%s=50%%', also for any former name.",
                 alarm->collection, alarm->collection);
    return advice;
}
