/* budget.c: see budget.h. Requests that hold memory while they wait for more could wait for each
 * other. Their timeout ends that. */
#include "client/tools/s3/protocol/budget.h"

#include <internal/base/base.h>
#include <internal/base/clock.h>

/* This is long enough for the server to find and evict the slow clients that hold memory. */
enum { RESERVE_WAIT_MS = 5000, SHORTAGE_MS = 1000, WAKE_BYTES_MIN = 64 << 10 };

static size_t charge(size_t reserved)
{
    return reserved - kho_min(reserved, S3_UNCHARGED_BYTES);
}

static bool fits(const struct s3_budget *budget, const struct s3_account *own, size_t bytes)
{
    return budget->all.used + bytes + own->used / S3_SHARE_DIVISOR <= budget->bytes_max;
}

/* Charges `bytes` to the budget and to the caller's account. Returns false if they do not fit in
 * time. */
static bool take(struct s3_budget *budget, struct s3_account *own, size_t bytes, unsigned wait_ms)
{
    uint64_t end_ms = clock_ms() + wait_ms;
    const struct timespec end = {(time_t)(end_ms / 1000), (long)(end_ms % 1000) * 1000000};
    pthread_mutex_lock(&budget->lock);

    /* Waiters and refusals signal a shortage, in which slow transfers are evicted. A caller that
     * has most of the memory signals it only in its own account, so that it cannot evict others. */
    struct s3_account *lacking = own->used > budget->all.used / 2 ? own : &budget->all;
    for (int rc = 0; rc == 0 && !fits(budget, own, bytes);) {
        lacking->waiters++;
        rc = pthread_cond_clockwait(&budget->released, &budget->lock, CLOCK_MONOTONIC, &end);
        lacking->waiters--;
    }

    bool taken = fits(budget, own, bytes);
    if (taken) {
        budget->all.used += bytes;
        own->used += bytes;
    } else {
        lacking->refused_ms = clock_ms();
    }
    pthread_mutex_unlock(&budget->lock);
    return taken;
}

static void give(struct s3_budget *budget, struct s3_account *own, size_t bytes)
{
    pthread_mutex_lock(&budget->lock);
    budget->all.used -= bytes;
    own->used -= bytes;
    pthread_mutex_unlock(&budget->lock);
    /* The end of each small request must not wake all waiters. Some larger one will end too. */
    if (bytes >= WAKE_BYTES_MIN)
        pthread_cond_broadcast(&budget->released);
}

bool s3_reserve_within(struct s3_request *request, size_t bytes, unsigned wait_ms)
{
    struct s3_budget *budget = request->budget;
    size_t more = charge(request->reserved + bytes) - charge(request->reserved);
    if (more > 0 && budget != NULL &&
        !take(budget, &budget->callers[request->caller], more, wait_ms))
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
        give(request->budget, &request->budget->callers[request->caller], less);
}

bool s3_budget_is_short(const struct s3_budget *budget, unsigned caller)
{
    const struct s3_account *all = &budget->all, *own = &budget->callers[caller];
    return all->waiters + own->waiters > 0 ||
           clock_ms() < kho_max(all->refused_ms, own->refused_ms) + SHORTAGE_MS;
}
