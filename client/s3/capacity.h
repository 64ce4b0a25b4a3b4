/* capacity.h: divides the gateway's memory and open files among its parts. These are only limits,
 * and nothing is allocated in advance. */
#ifndef KHO_CLIENT_S3_CAPACITY_H
#define KHO_CLIENT_S3_CAPACITY_H

#include <stdint.h>

#define S3_MEMORY_MIN     (UINT64_C(256) << 20)
#define S3_MEMORY_DEFAULT (UINT64_C(3) << 30)
/* Each client's limits on writes in flight and on those that it retains for a lagging replica. */
#define S3_CLIENT_BYTES_MAX "32M"

enum { S3_CLOSING_MAX = 128 }; /* the evicted connections whose threads have not ended yet */

struct s3_capacity {
    uint64_t buffer_bytes; /* the budget of all requests */
    unsigned connections;
    unsigned clients; /* of libkho, each of which has a thread */
};

/* Raises the process's limit on open files, and logs a warning if that stays too low. */
struct s3_capacity s3_capacity_plan(uint64_t memory_bytes);

#endif
