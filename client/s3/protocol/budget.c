/* budget.c: see budget.h. Requests that hold memory while they wait for more could wait for each
 * other. Their timeout ends that. */
#include "client/s3/protocol/budget.h"

#include <internal/base/base.h>
#include <internal/base/clock.h>

/* This is long enough for the server to find and evict the slow clients that hold memory. */
enum { RESERVE_WAIT_MS = 5000 };

/* Returns what a request that has reserved this much costs beyond S3_REQUEST_BYTES. */
static size_t charge(size_t reserved)
{
    return reserved - kho_min(reserved, S3_UNCHARGED_BYTES);
}

static bool take(struct s3_budget *budget, size_t bytes, unsigned wait_ms)
{
    uint64_t end_ms = clock_ms() + wait_ms;
    const struct timespec end = {(time_t)(end_ms / 1000), (long)(end_ms % 1000) * 1000000};
    pthread_mutex_lock(&budget->lock);
    for (int rc = 0; rc == 0 && budget->used + bytes > S3_BUDGET_BYTES;) {
        budget->waiters++;
        rc = pthread_cond_clockwait(&budget->released, &budget->lock, CLOCK_MONOTONIC, &end);
        budget->waiters--;
    }
    bool fits = budget->used + bytes <= S3_BUDGET_BYTES;
    if (fits)
        budget->used += bytes;
    else
        budget->refused = true;
    pthread_mutex_unlock(&budget->lock);
    return fits;
}

static void give(struct s3_budget *budget, size_t bytes)
{
    pthread_mutex_lock(&budget->lock);
    budget->used -= bytes;
    pthread_mutex_unlock(&budget->lock);
    /* The end of each small request must not wake all waiters. Some larger one will end too. */
    if (bytes > S3_REQUEST_BYTES)
        pthread_cond_broadcast(&budget->released);
}

bool s3_reserve_within(struct s3_request *request, size_t bytes, unsigned wait_ms)
{
    size_t more = charge(request->reserved + bytes) - charge(request->reserved);
    if (more > 0 && request->budget != NULL && !take(request->budget, more, wait_ms))
        return s3_fail(request, S3_SLOW_DOWN);
    request->reserved += bytes;
    return true;
}

bool s3_reserve(struct s3_request *request, size_t bytes)
{
    return s3_reserve_within(request, bytes, RESERVE_WAIT_MS);
}

void s3_unreserve(struct s3_request *request, size_t bytes)
{
    KHO_ASSERT(bytes <= request->reserved);
    size_t less = charge(request->reserved) - charge(request->reserved - bytes);
    request->reserved -= bytes;
    if (less > 0 && request->budget != NULL)
        give(request->budget, less);
}

void s3_budget_enter(struct s3_request *request, struct s3_budget *budget)
{
    KHO_ASSERT(request->reserved == 0);
    request->budget = budget;
    pthread_mutex_lock(&budget->lock);
    budget->used += S3_REQUEST_BYTES;
    pthread_mutex_unlock(&budget->lock);
}

void s3_budget_leave(struct s3_request *request)
{
    if (request->budget != NULL)
        give(request->budget, S3_REQUEST_BYTES + charge(request->reserved));
    request->budget = NULL;
}
