/* repair.h: the repair job, which `kho-agent repair` runs. */
#ifndef KHO_CLIENT_TOOLS_AGENT_REPAIR_REPAIR_H
#define KHO_CLIENT_TOOLS_AGENT_REPAIR_REPAIR_H

#include "client/tools/program/job.h"

extern const struct job_type repair_job;

#endif
