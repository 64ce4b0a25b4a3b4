/* budget.h: bounds the memory of all requests together. Each authenticated request holds
 * S3_REQUEST_BYTES, and reserves more before it allocates a large buffer. A request that stays
 * within S3_UNCHARGED_BYTES never waits, so that large transfers cannot lock out small ones. The
 * server's limit on requests bounds their memory. */
#ifndef KHO_CLIENT_S3_PROTOCOL_BUDGET_H
#define KHO_CLIENT_S3_PROTOCOL_BUDGET_H

#include <pthread.h>

#include "client/s3/protocol/request.h"

enum {
    S3_BUDGET_BYTES = 96 << 20,
    S3_REQUEST_BYTES = 64 << 10,
    S3_UNCHARGED_BYTES = 32 << 10 /* the first reservations, which S3_REQUEST_BYTES includes */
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
    pthread_mutex_t lock;
    pthread_cond_t released;
    _Atomic size_t used; /* changes only under the lock */
    _Atomic unsigned waiters;
    _Atomic bool refused; /* set whenever a reservation fails */
};
#define S3_BUDGET_INIT                                                                             \
    {                                                                                              \
        .lock = PTHREAD_MUTEX_INITIALIZER, .released = PTHREAD_COND_INITIALIZER                    \
    }

/* Charges a request to a budget, until s3_budget_leave(). Without this, it has no limit. */
void s3_budget_enter(struct s3_request *request, struct s3_budget *budget);
void s3_budget_leave(struct s3_request *request);

#endif
