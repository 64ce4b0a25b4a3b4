/* threshold_option.h: the backup job's option --alarm-threshold (thresholds.h). */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_JOBS_THRESHOLD_OPTION_H
#define KHO_CLIENT_TOOLS_PROGRAM_JOBS_THRESHOLD_OPTION_H

#include <internal/program/args.h>

#include "client/tools/ops/backup/repository/alarm.h"
#include "client/tools/ops/base/observer.h"

/* Returns true if the option is valid or absent, and calls args_fail() otherwise. */
bool threshold_option_check(const struct args *args);
/* Puts a valid or absent option into effect for the backup directory. Returns 0 or -errno. */
int threshold_option_apply(const struct args *args, const char *dir, struct ops_error *error);
/* Warns about each whole name in a valid option that has no backup, and so may be mistyped. */
void threshold_option_review(const struct args *args, const char *dir,
                             const struct ops_observer *observer);

struct threshold_advice {
    char text[320];
};
/* Returns a sentence, after a space, on how to keep ordinary work from raising this alarm. The text
 * is empty if no threshold applies to the alarm. */
struct threshold_advice threshold_option_advice(const struct alarm *alarm);

#endif
