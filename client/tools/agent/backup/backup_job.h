/* backup_job.h: the job of `kho-agent backup`. */
#ifndef KHO_CLIENT_TOOLS_AGENT_BACKUP_BACKUP_JOB_H
#define KHO_CLIENT_TOOLS_AGENT_BACKUP_BACKUP_JOB_H

#include "client/tools/program/job.h"

extern const struct job_type backup_job;

#endif
