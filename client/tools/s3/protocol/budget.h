/* budget.h: bounds the memory of all requests together. A request reserves memory before it
 * allocates a large buffer. One that stays within S3_UNCHARGED_BYTES never waits, so that large
 * transfers cannot lock out small ones. The server's limit on requests bounds their memory.
 *
 * A *caller* is an access key. It gets more memory, or another place for a request (peers.h), only
 * if a quarter of what it already has stays free. So one caller cannot lock out the others. */
#ifndef KHO_CLIENT_TOOLS_S3_PROTOCOL_BUDGET_H
#define KHO_CLIENT_TOOLS_S3_PROTOCOL_BUDGET_H

#include <pthread.h>

#include "client/tools/s3/protocol/request.h"

enum {
    S3_UNCHARGED_BYTES = 32 << 10,
    S3_SHARE_DIVISOR = 4,
    S3_CALLERS = 4096 /* access keys whose names have the same hash count as one caller */
};

/* Reserves memory until the request ends. If the budget is exhausted, it waits for a few seconds.
 * Returns false after s3_fail() with SlowDown. */
bool s3_reserve(struct s3_request *request, size_t bytes);
/* Like s3_reserve(), but waits for at most `wait_ms`. */
bool s3_reserve_within(struct s3_request *request, size_t bytes, unsigned wait_ms);
/* Returns a part of what the request has reserved, such as the excess of an estimate. */
void s3_unreserve(struct s3_request *request, size_t bytes);

/* --- For the server --------------------------------------------------------------------------- */

struct s3_budget {
    size_t bytes_max;
    pthread_mutex_t lock;
    pthread_cond_t released;
    struct s3_account {
        _Atomic size_t used; /* changes only under the lock */
        _Atomic unsigned waiters;
        _Atomic uint64_t refused_ms; /* when a reservation has last failed */
    } all, callers[S3_CALLERS];
};
#define S3_BUDGET_INIT(bytes)                                                                      \
    {.bytes_max = (bytes), .lock = PTHREAD_MUTEX_INITIALIZER, .released = PTHREAD_COND_INITIALIZER}

/* Returns true if requests lack memory, and the slow transfers of this caller should give way. */
bool s3_budget_is_short(const struct s3_budget *budget, unsigned caller);

#endif
