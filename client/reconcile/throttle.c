/* throttle.c: maintains the balance and the rate of a throttle (throttle.h). */
#include "client/reconcile/throttle.h"

/* A response is late if it takes longer than THROTTLE_LATE_TIMES times the node's best latency,
 * plus THROTTLE_LATE_NS. That is about the 99th percentile without a repair. A higher threshold
 * would double the latency of applications. */
#define THROTTLE_LATE_TIMES 2
#define THROTTLE_LATE_NS    1000000ull
/* The rate is reduced at most once per this interval, because a response may reflect traffic sent
 * before the last reduction. */
#define THROTTLE_FALL_NS       50000000ull
#define THROTTLE_MIN_DIVISOR   64.0 /* the minimum rate is the limit divided by this */
#define THROTTLE_START_DIVISOR 16.0 /* the initial rate is the limit divided by this */
/* Each probe response that is not late raises the rate by the limit divided by this. */
#define THROTTLE_STEP_DIVISOR 1024.0
/* Replaces THROTTLE_STEP_DIVISOR while there is no application traffic. */
#define THROTTLE_IDLE_STEP_DIVISOR 128.0
/* Near the rate that last caused overload (`knee`), a step is this many times smaller. */
#define THROTTLE_KNEE_DIVISOR 16.0
/* Absolute minimum in bytes per second, unless the limit is lower. */
#define THROTTLE_RATE_MIN 1048576.0
#define THROTTLE_BURST_NS 20000000ull /* the balance accumulates for at most this long */
/* After this long without application traffic, the cluster counts as idle. */
#define THROTTLE_QUIET_NS 1000000000ull

static double least(const struct throttle *throttle)
{
    double scaled = (double)throttle->bound / THROTTLE_MIN_DIVISOR;
    double minimum = scaled > THROTTLE_RATE_MIN ? scaled : THROTTLE_RATE_MIN;
    return minimum < (double)throttle->bound ? minimum : (double)throttle->bound;
}

void throttle_init(struct throttle *throttle, uint64_t bound, struct kho_now now)
{
    *throttle = (struct throttle){.bound = bound, .at_ns = now.mono_ns, .serve_ns = now.mono_ns};
    double first = (double)bound / THROTTLE_START_DIVISOR;
    throttle->rate = first > least(throttle) ? first : least(throttle);
}

bool throttle_allows(struct throttle *throttle, struct kho_now now)
{
    if (throttle->bound == 0)
        return true;
    double most = throttle->rate * (double)THROTTLE_BURST_NS / 1e9;
    throttle->account += throttle->rate * (double)(now.mono_ns - throttle->at_ns) / 1e9;
    throttle->account = throttle->account < most ? throttle->account : most;
    throttle->at_ns = now.mono_ns;
    return throttle->account >= 0;
}

void throttle_charge(struct throttle *throttle, uint64_t bytes)
{
    if (throttle->bound != 0)
        throttle->account -= (double)bytes;
}

void throttle_note_work(struct throttle *throttle, struct kho_now now)
{
    throttle->work_ns = now.mono_ns;
}

void throttle_note_traffic(struct throttle *throttle, struct kho_now now)
{
    throttle->serve_ns = now.mono_ns;
}

void throttle_note_latency(struct throttle *throttle, uint64_t *best_ns, uint64_t took_ns,
                           struct kho_now now)
{
    if (throttle->bound == 0)
        return;
    bool serves = now.mono_ns - throttle->serve_ns < THROTTLE_QUIET_NS;
    if (*best_ns == 0 || took_ns < *best_ns)
        *best_ns = took_ns;
    else if (serves)
        *best_ns += *best_ns / 1024; /* let an old best latency decay, because conditions change */
    (void)throttle_allows(throttle, now); /* credit the elapsed time at the old rate */
    if (serves && took_ns > THROTTLE_LATE_TIMES * *best_ns + THROTTLE_LATE_NS) {
        bool ours = now.mono_ns - throttle->work_ns <= took_ns;
        if (!ours || now.mono_ns - throttle->slow_ns < THROTTLE_FALL_NS)
            return;
        throttle->slow_ns = now.mono_ns;
        throttle->knee = throttle->rate;
        throttle->rate =
            throttle->rate / 2 > least(throttle) ? throttle->rate / 2 : least(throttle);
        return;
    }
    bool near = throttle->rate > throttle->knee * 3 / 4 && throttle->rate < throttle->knee * 5 / 4;
    throttle->rate += (double)throttle->bound /
                      (serves ? THROTTLE_STEP_DIVISOR : THROTTLE_IDLE_STEP_DIVISOR) /
                      (near ? THROTTLE_KNEE_DIVISOR : 1);
    if (throttle->rate > (double)throttle->bound)
        throttle->rate = (double)throttle->bound;
}

uint64_t throttle_wake_ns(const struct throttle *throttle)
{
    double wait = throttle->account < 0 ? -throttle->account / throttle->rate * 1e9 : 0;
    return throttle->at_ns + (uint64_t)wait + 1;
}
