/* thresholds.h: how large a loss raises the alarms `shrunk` and `replaced` in each collection.
 *
 * The backup job's option is a list of rules, such as "people=1%,queue-*=exempt". A rule has either
 * a name, or a prefix and a star. Of the rules that match a name, the most specific one applies.
 *
 * The job saves its option in the backup directory, as the file "thresholds". Each check for losses
 * reads it from there, so that a pruning by hand judges new points as the job would. Nothing in the
 * cluster can change that file. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_THRESHOLDS_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_THRESHOLDS_H

#include "client/tools/ops/base/error.h"
#include "client/tools/ops/copy/collection_name.h"

struct threshold_rule {
    char name[COLLECTION_NAME_SIZE]; /* without the star */
    bool is_prefix;
    unsigned percent; /* from 1 to 99, or CENSUS_EXEMPT */
};

/* Without rules, it is zero. */
struct thresholds {
    struct threshold_rule *rules;
    size_t count;
};

/* Parses rules, which commas or spaces separate. Returns 0 or OPS_EUSAGE. */
int thresholds_parse(const char *text, struct thresholds *ret_thresholds, struct ops_error *error);
void thresholds_fini(struct thresholds *thresholds);

/* Returns the threshold for a name, as struct census_point takes it. No rule matches a reserved
 * name, such as that of a hold. */
unsigned thresholds_percent(const struct thresholds *thresholds, const char *name);

/* Saves valid rules in a backup directory. If it already has them, nothing is written, so that this
 * succeeds on a full disk. Returns 0 or -errno. */
int thresholds_save(const char *dir, const char *text, struct ops_error *error);
/* Loads the saved rules, if there are any. Returns 0, KHO_EDAMAGED or -errno. */
int thresholds_load(const char *dir, struct thresholds *ret_thresholds, struct ops_error *error);

#endif
