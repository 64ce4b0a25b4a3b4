/* monitor.h: the job that `kho-agent monitor` runs. */
#ifndef KHO_CLIENT_TOOLS_AGENT_MONITOR_MONITOR_H
#define KHO_CLIENT_TOOLS_AGENT_MONITOR_MONITOR_H

#include "client/tools/program/job.h"

/* Takes snapshots of the cluster and serves them over HTTP. The job fails only if an option is
 * invalid or the --listen address cannot be used. */
extern const struct job_type monitor_job;

#endif
