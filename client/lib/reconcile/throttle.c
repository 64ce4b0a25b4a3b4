/* throttle.c: maintains the balance and the rate of a throttle (throttle.h). */
#include "client/lib/reconcile/throttle.h"

/* A response is late if it takes longer than THROTTLE_LATE_FACTOR times the node's best latency,
 * plus THROTTLE_LATE_MARGIN_NS. That is about the 99th percentile without a repair. A higher
 * threshold would double the latency of applications. */
#define THROTTLE_LATE_FACTOR    2
#define THROTTLE_LATE_MARGIN_NS 1000000ull
/* The minimum time between two reductions of the rate. A slow response may be caused by traffic
 * that was sent before the last reduction. */
#define THROTTLE_REDUCE_INTERVAL_NS 50000000ull
#define THROTTLE_MIN_DIVISOR        64.0 /* the minimum rate is `max_rate` divided by this */
#define THROTTLE_START_DIVISOR      16.0 /* the initial rate is `max_rate` divided by this */
/* Each probe response that is not late raises the rate by `max_rate` divided by this. */
#define THROTTLE_STEP_DIVISOR 1024.0
/* Replaces THROTTLE_STEP_DIVISOR while there is no application traffic. */
#define THROTTLE_IDLE_STEP_DIVISOR 128.0
/* Near the rate that last caused overload (`overload_rate`), a step is this many times smaller. */
#define THROTTLE_NEAR_OVERLOAD_DIVISOR 16.0
/* The rate never falls below this many bytes per second, unless `max_rate` is lower. */
#define THROTTLE_RATE_MIN 1048576.0
#define THROTTLE_BURST_NS 20000000ull /* the longest idle time that earns credit */
/* After this long without application traffic, the cluster counts as idle. */
#define THROTTLE_QUIET_NS 1000000000ull

static double min_rate(const struct throttle *throttle)
{
    double scaled = (double)throttle->max_rate / THROTTLE_MIN_DIVISOR;
    double minimum = scaled > THROTTLE_RATE_MIN ? scaled : THROTTLE_RATE_MIN;
    return minimum < (double)throttle->max_rate ? minimum : (double)throttle->max_rate;
}

void throttle_init(struct throttle *throttle, uint64_t max_rate, struct kho_now now)
{
    *throttle = (struct throttle){
        .max_rate = max_rate, .refilled_ns = now.mono_ns, .traffic_ns = now.mono_ns};
    double initial_rate = (double)max_rate / THROTTLE_START_DIVISOR;
    throttle->rate = initial_rate > min_rate(throttle) ? initial_rate : min_rate(throttle);
}

bool throttle_allows(struct throttle *throttle, struct kho_now now)
{
    if (throttle->max_rate == 0)
        return true;
    double max_balance = throttle->rate * (double)THROTTLE_BURST_NS / 1e9;
    throttle->balance += throttle->rate * (double)(now.mono_ns - throttle->refilled_ns) / 1e9;
    throttle->balance = throttle->balance < max_balance ? throttle->balance : max_balance;
    throttle->refilled_ns = now.mono_ns;
    return throttle->balance >= 0;
}

void throttle_charge(struct throttle *throttle, uint64_t bytes)
{
    if (throttle->max_rate != 0)
        throttle->balance -= (double)bytes;
}

void throttle_note_work(struct throttle *throttle, struct kho_now now)
{
    throttle->work_ns = now.mono_ns;
}

void throttle_note_traffic(struct throttle *throttle, struct kho_now now)
{
    throttle->traffic_ns = now.mono_ns;
}

void throttle_note_latency(struct throttle *throttle, uint64_t *best_ns, uint64_t took_ns,
                           struct kho_now now)
{
    if (throttle->max_rate == 0)
        return;
    bool has_traffic = now.mono_ns - throttle->traffic_ns < THROTTLE_QUIET_NS;
    if (*best_ns == 0 || took_ns < *best_ns)
        *best_ns = took_ns;
    else if (has_traffic)
        /* Raise the best latency slowly, so that one unusually fast response does not set the
         * standard forever. */
        *best_ns += *best_ns / 1024;
    (void)throttle_allows(throttle, now); /* credit the elapsed time at the old rate */
    if (has_traffic && took_ns > THROTTLE_LATE_FACTOR * *best_ns + THROTTLE_LATE_MARGIN_NS) {
        bool caused_by_repair = now.mono_ns - throttle->work_ns <= took_ns;
        if (!caused_by_repair || now.mono_ns - throttle->reduced_ns < THROTTLE_REDUCE_INTERVAL_NS)
            return;
        throttle->reduced_ns = now.mono_ns;
        throttle->overload_rate = throttle->rate;
        throttle->rate =
            throttle->rate / 2 > min_rate(throttle) ? throttle->rate / 2 : min_rate(throttle);
        return;
    }
    bool near_overload = throttle->rate > throttle->overload_rate * 3 / 4 &&
                         throttle->rate < throttle->overload_rate * 5 / 4;
    throttle->rate += (double)throttle->max_rate /
                      (has_traffic ? THROTTLE_STEP_DIVISOR : THROTTLE_IDLE_STEP_DIVISOR) /
                      (near_overload ? THROTTLE_NEAR_OVERLOAD_DIVISOR : 1);
    if (throttle->rate > (double)throttle->max_rate)
        throttle->rate = (double)throttle->max_rate;
}

uint64_t throttle_wake_ns(const struct throttle *throttle)
{
    double wait = throttle->balance < 0 ? -throttle->balance / throttle->rate * 1e9 : 0;
    return throttle->refilled_ns + (uint64_t)wait + 1;
}
