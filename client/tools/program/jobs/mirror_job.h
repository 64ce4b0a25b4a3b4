/* mirror_job.h: the job of `kho-agent mirror` and `kho mirror sync`. */
#ifndef KHO_CLIENT_TOOLS_PROGRAM_JOBS_MIRROR_JOB_H
#define KHO_CLIENT_TOOLS_PROGRAM_JOBS_MIRROR_JOB_H

#include "client/tools/program/job.h"

/* The options that the job and the command share. */
#define MIRROR_OPTIONS                                                                             \
    {"to", "ADDRESSES", "Seed nodes of the target cluster, as HOST:PORT,..."},                     \
        {"to-certs", "DIR", "Certificate directory for the target (default: that of --certs)."},   \
        {"to-etcd", "URL,...", "The etcd that is the target's map authority, if it has one."},     \
        BULK_RATE_OPTION, LANES_OPTION

/* Returns the arguments as a list that ends with NULL, even if there are none. */
const char *const *mirror_names(const struct args *args);

struct mirror_job_state {
    bool once;                    /* end when the copies have caught up */
    struct ops_observer observer; /* with `once`, receives the progress and the warnings */
};

extern const struct job_type mirror_job;

#endif
