/* mirror_job.h: the job of `kho-agent mirror` and `kho mirror --to`. */
#ifndef KHO_CLIENT_AGENT_MIRROR_MIRROR_JOB_H
#define KHO_CLIENT_AGENT_MIRROR_MIRROR_JOB_H

#include "client/agent/common/job.h"

/* The options that the job and the command share. */
#define MIRROR_OPTIONS                                                                             \
    {"to", "ADDRESSES", "Seed nodes of the target cluster, as HOST:PORT,..."},                     \
        {"to-certs", "DIR", "Certificate directory for the target (default: that of --certs)."},   \
        {"to-etcd", "URL,...", "The etcd that is the target's map authority, if it has one."},     \
        BULK_RATE_OPTION, JOB_OPTIONS

/* Returns the arguments as a list that ends with NULL, even if there are none. */
const char *const *mirror_names(const struct args *args);

/* The mirror job. Its job.state is the struct ops_observer that receives the progress. */
extern const struct job_type mirror_job;

#endif
