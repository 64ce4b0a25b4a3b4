/* receipts_job.h: the job that completes the open receipts in a directory. */
#ifndef KHO_CLIENT_TOOLS_AGENT_RECEIPTS_RECEIPTS_JOB_H
#define KHO_CLIENT_TOOLS_AGENT_RECEIPTS_RECEIPTS_JOB_H

#include "client/tools/program/job.h"

extern const struct job_type receipts_job;

#endif
