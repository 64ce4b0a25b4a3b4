/* gateway.h: the job behind `kho-s3 serve`. */
#ifndef KHO_CLIENT_TOOLS_S3_GATEWAY_H
#define KHO_CLIENT_TOOLS_S3_GATEWAY_H

#include "client/tools/program/job.h"

extern const struct job_type gateway_job;

#endif
