/* backup_metrics.h: serves the backup job's own metrics. An admin of the cluster can forge the
 * job's reports in kho.health, but not these. */
#ifndef KHO_CLIENT_TOOLS_AGENT_BACKUP_BACKUP_METRICS_H
#define KHO_CLIENT_TOOLS_AGENT_BACKUP_BACKUP_METRICS_H

#include "client/tools/http/server.h"

struct backup_metrics {
    const char *dir;                 /* borrowed */
    _Atomic uint64_t success_s;      /* when a backup last ended without any failure, or 0 */
    _Atomic uint64_t offsite_due_ms; /* from the last off-site report that could be read */
    struct http http;
};

/* Starts to serve /metrics at --listen. It returns, and is stopped, as http_start() describes. */
int backup_metrics_start(struct backup_metrics *metrics, const struct args *args,
                         struct ops_error *error);

#endif
