/* throttle.c: computes when each of the throttle's three rules allows the next step (throttle.h).
 */
#include "client/admin/repair/throttle.h"

#include <internal/api/repair.h>

/* The shares of a shard's time. */
enum { RESTORE_PERCENT = 67, MOVE_PERCENT = 25 };
/* Timers fire late. The limit and the share make up for at most this much unused time. */
#define LIMIT_CREDIT_NS UINT64_C(20000000)
#define SHARE_CREDIT_NS UINT64_C(2000000)

static uint64_t duration_ns(uint64_t bytes, uint64_t rate)
{
    return (uint64_t)((double)bytes * 1e9 / (double)rate);
}

static uint64_t reserved_duration_ns(const struct throttle_step *step, uint64_t bytes)
{
    return duration_ns(bytes, step->restores ? KHO_RATE_RESTORE : KHO_RATE_MOVE);
}

/* Returns `due_ns`, but no time that is more than `credit_ns` before `now_ns`. */
static uint64_t bound_credit(uint64_t due_ns, uint64_t credit_ns, uint64_t now_ns)
{
    return kho_max(due_ns + credit_ns, now_ns) - credit_ns;
}

static uint64_t shard_ready_ns(const struct throttle_shard *shard)
{
    if (shard->steps >= THROTTLE_STEPS_MAX)
        return UINT64_MAX;
    if (shard->quiet)
        return 0;
    return shard->steps > 0 ? shard->reserved_ns : kho_min(shard->share_ns, shard->reserved_ns);
}

uint64_t throttle_ready_ns(const struct throttle *throttle, const struct throttle_step *step)
{
    uint64_t ready_ns = throttle->limit_ns;
    for (uint32_t i = 0; i < step->shard_count && throttle->max_rate != 0; i++)
        ready_ns = kho_max(ready_ns, shard_ready_ns(step->shards[i]));
    return ready_ns;
}

void throttle_begin(struct throttle_step *step, uint64_t now_ns)
{
    KHO_ASSERT(!step->running);
    step->running = true;
    step->begun_ns = now_ns;
    step->expected_bytes = kho_min(step->bytes, THROTTLE_STEP_BYTES);
    step->bytes = 0;
    for (uint32_t i = 0; i < step->shard_count; i++) {
        step->shards[i]->steps++;
        step->shards[i]->reserved_ns = now_ns + reserved_duration_ns(step, step->expected_bytes);
    }
}

void throttle_charge(struct throttle *throttle, struct throttle_step *step, uint64_t bytes,
                     uint64_t now_ns)
{
    if (throttle->max_rate == 0)
        return;

    throttle->limit_ns = bound_credit(throttle->limit_ns, LIMIT_CREDIT_NS, now_ns) +
                         duration_ns(bytes, throttle->max_rate);

    /* throttle_begin() has already counted the expected bytes against the reservation, so only the
     * excess is added. */
    uint64_t counted = kho_max(step->bytes, step->expected_bytes);
    step->bytes += bytes;
    for (uint32_t i = 0; i < step->shard_count && step->bytes > counted; i++)
        step->shards[i]->reserved_ns += reserved_duration_ns(step, step->bytes - counted);
}

void throttle_refund(struct throttle *throttle, const struct throttle_step *step)
{
    if (throttle->max_rate != 0)
        throttle->limit_ns -=
            kho_min(throttle->limit_ns, duration_ns(step->bytes, throttle->max_rate));
}

void throttle_end(struct throttle_step *step, uint64_t now_ns)
{
    for (uint32_t i = 0; i < step->shard_count && step->running; i++) {
        struct throttle_shard *shard = step->shards[i];
        uint64_t unused = step->expected_bytes - kho_min(step->expected_bytes, step->bytes);
        shard->reserved_ns -= kho_min(shard->reserved_ns, reserved_duration_ns(step, unused));

        /* A step that began before its share allowed it leaves no debt. */
        uint64_t due_ns = kho_min(shard->share_ns, step->begun_ns);
        shard->share_ns =
            bound_credit(due_ns, SHARE_CREDIT_NS, step->begun_ns) +
            (now_ns - step->begun_ns) * 100 / (step->restores ? RESTORE_PERCENT : MOVE_PERCENT);
    }

    throttle_cancel(step);
}

void throttle_cancel(struct throttle_step *step)
{
    for (uint32_t i = 0; i < step->shard_count && step->running; i++) {
        KHO_ASSERT(step->shards[i]->steps > 0);
        step->shards[i]->steps--;
    }
    step->running = false;
}

uint32_t throttle_serial_bytes(const struct throttle_step *step, uint64_t now_ns)
{
    uint64_t steps =
        1 + (now_ns - step->begun_ns) / reserved_duration_ns(step, THROTTLE_STEP_BYTES);
    return (uint32_t)kho_min(steps, THROTTLE_STEPS_MAX) * THROTTLE_STEP_BYTES;
}
