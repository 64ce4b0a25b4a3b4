/* monitor.h: the job that `kho-agent monitor` and `kho monitor` run. */
#ifndef KHO_CLIENT_AGENT_MONITOR_MONITOR_H
#define KHO_CLIENT_AGENT_MONITOR_MONITOR_H

#include "client/agent/common/job.h"

/* Takes snapshots of the cluster and serves them over HTTP. The job fails only if an option is
 * invalid or the --listen address cannot be used. */
extern const struct job_type monitor_job;
/* The options and the help texts of the monitor job. */
extern const struct option_spec monitor_options[];
extern const char monitor_summary[], monitor_details[];

#endif
