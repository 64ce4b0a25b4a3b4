/* alarm.h: the alarms of a backup directory. An alarm says that the cluster has lost data, and
 * keeps the chains that still have it from being pruned. loss_check.h raises the alarms.
 *
 * An alarm is the empty file alarm.KIND.FIRST.LAST.COLLECTION.keep, so it needs no key, and usually
 * fits on a full disk. Only its removal releases it. Nothing in the cluster can do that. */
#ifndef KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_ALARM_H
#define KHO_CLIENT_TOOLS_OPS_BACKUP_REPOSITORY_ALARM_H

#include "client/tools/ops/backup/repository/catalog.h"
#include "client/tools/ops/health/alarm_report.h"

struct alarm {
    enum alarm_kind kind;
    char collection[COLLECTION_NAME_SIZE];
    uint32_t first, last; /* the loss began after point `first`, and was noticed after `last` */
};

struct alarms {
    struct alarm *items; /* the owner frees this */
    size_t count;
};

/* These three return 0 or -errno. Raising is durable, and may be repeated. */
int alarm_raise(const struct catalog *catalog, const struct alarm *alarm, struct ops_error *error);
int alarm_release(const char *dir, const struct alarm *alarm, struct ops_error *error);
/* Appends the alarms of a directory to `alarms`, which starts zeroed, in the order of their kinds.
 */
int alarms_list(const char *dir, struct alarms *alarms, struct ops_error *error);
/* Removes the directories alarm.*.links, which a stored directory may have beside its alarms. They
 * hold hard links to points, and would thus keep pruned records for ever. Returns 0 or -errno. */
int alarms_remove_links(const char *dir, struct ops_error *error);

/* Sets the flag in `kept` of each catalog entry whose chain must stay up to that entry. The alarm
 * keeps the whole chains of its points, and the policies, ledgers and holds of their time. */
void alarm_mark_kept(const struct alarm *alarm, const struct catalog *catalog, bool *kept);

/* Returns the summaries of the alarms, for monitoring. */
struct alarm_report alarms_summarise(const struct alarms *alarms);

struct remote;
/* Tries to tell `kho status` the alarms of the directory, or that it has none. */
void alarms_report(struct remote *remote, const char *dir);

#endif
