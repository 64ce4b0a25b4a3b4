/* file_limit.h: raises the limit on open files. A client needs a socket for each shard of each
 * node, so the usual soft limit of 1,024 is too low for a large cluster. */
#ifndef KHO_INTERNAL_BASE_FILE_LIMIT_H
#define KHO_INTERNAL_BASE_FILE_LIMIT_H

#include <sys/resource.h>

#include <internal/base/base.h>

/* Tries to raise the process's soft limit to its hard limit, and returns the limit in force. */
static inline uint64_t file_limit_raise(void)
{
    struct rlimit limit;
    int rc = getrlimit(RLIMIT_NOFILE, &limit);
    KHO_ASSERT(rc == 0);
    const struct rlimit raised = {limit.rlim_max, limit.rlim_max};
    return setrlimit(RLIMIT_NOFILE, &raised) == 0 ? raised.rlim_cur : limit.rlim_cur;
}

#endif
