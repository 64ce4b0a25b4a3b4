/* audit_job.h: the job that collects the audit logs into an archive. */
#ifndef KHO_CLIENT_AGENT_AUDIT_AUDIT_JOB_H
#define KHO_CLIENT_AGENT_AUDIT_AUDIT_JOB_H

#include "client/agent/common/job.h"
#include "client/ops/audit/collector.h"

struct audit_state {
    struct collector collector;
    bool failing;    /* a failure has been reported, and nothing has been collected since */
    bool has_result; /* a run with --once has ended, and the collector has its totals */
};

extern const struct job_type audit_job;
extern const struct option_spec audit_options[];
extern const char audit_details[];

json_t *gap_json(const struct gap *gap);

#endif
