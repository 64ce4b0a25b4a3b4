/* name_history.h: the names under which each collection of a backup directory has been checked.
 *
 * Thresholds go by name, and a thief can rename a collection. So a collection has the lowest
 * threshold of all names that it has had. If another collection takes a former name, it displaces
 * the census and in time the points of that name. So the history has a file of its own, "names".
 *
 * A collection has two identities: its id in its cluster, and the line of its data set (family.h),
 * which survives a restore or a take-over. It keeps its history if either stays the same. The file
 * is a JSON object that maps each identity to an object, whose keys are the names. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_NAME_HISTORY_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_CHECK_NAME_HISTORY_H

#include "client/tools/ops/backup/check/census_file.h"
#include "client/tools/ops/backup/check/thresholds.h"
#include "client/tools/ops/base/observer.h"

struct name_history;

struct named_threshold {
    unsigned percent;
    char former_name[COLLECTION_NAME_SIZE]; /* empty if the present name has this threshold */
};

/* Loads the history. The caller holds the lock CATALOG_CENSUS, and keeps `observer` valid for the
 * history's warnings. Returns 0 or -errno. */
int name_history_create(const char *dir, const struct ops_observer *observer,
                        struct name_history **ret_history, struct ops_error *error);
/* NULL is allowed. */
void name_history_destroy(struct name_history *history);

/* Adds the name that a collection has at a point, and saves the history if that changes it. */
void name_history_add(struct name_history *history, const struct census_position *position);
/* Returns the lowest threshold among the names of the collection at that point. */
struct named_threshold name_history_threshold(const struct name_history *history,
                                              const struct census_position *position,
                                              const struct thresholds *thresholds);

#endif
