/* capacity.h: divides the memory, the CPUs and the open files among the gateway's parts. These are
 * only limits, and nothing is allocated in advance. */
#ifndef KHO_CLIENT_TOOLS_S3_CAPACITY_H
#define KHO_CLIENT_TOOLS_S3_CAPACITY_H

#include <stdint.h>

#define S3_MEMORY_MIN (UINT64_C(256) << 20) /* of the option; a small container gives less */

enum { S3_CLOSING_MAX = 128 }; /* the evicted connections whose threads have not ended yet */
enum { S3_HEAD_BYTES_MAX = 32 << 10 }; /* a request's target and headers */

struct s3_capacity {
    uint64_t buffer_bytes; /* the budget of all requests */
    uint64_t table_bytes;  /* the budget of all key tables */
    unsigned connections;
    uint32_t connection_bytes; /* libmicrohttpd's buffer for each, at least S3_HEAD_BYTES_MAX */
    int receive_bytes; /* the value of SO_RCVBUF, or 0 if the kernel may enlarge the buffers */
    unsigned clients;  /* of libkho, each of which has a thread */
    /* Each client's limit on writes in flight, and on those that it retains for a lagging replica.
     */
    uint64_t client_write_bytes;
};

/* Returns limits that fit the process's resources, and logs them. `memory_bytes` is the option
 * --memory, or 0 for its default. The function raises the limit on open files. It logs a warning if
 * that stays too low, or if the memory is less than wanted. */
struct s3_capacity s3_capacity_plan(uint64_t memory_bytes);

#endif
