/* pace.c: the account and the rate (pace.h). */
#include "client/reconcile/throttle.h"

/* Late: this many times the best, and so much. That is about what the slowest of a hundred requests
 * takes where nothing is copied: with more, services would wait twice as long as they did. */
#define PACE_LATE_TIMES 2
#define PACE_LATE_NS    1000000ull
/* The rate falls at most once in so long: an answer tells of what was sent before it fell. */
#define PACE_FALL_NS  50000000ull
#define PACE_SHARE    64.0          /* the least rate, as a part of the bound */
#define PACE_FIRST    16.0          /* the first one, likewise */
#define PACE_STEP     1024.0        /* what an answer in time adds, as a part of the bound */
#define PACE_ALONE    128.0         /* likewise, while nobody is served */
#define PACE_CAREFUL  16.0          /* that many times less near the knee */
#define PACE_LEAST    1048576.0     /* and bytes a second, where the bound isn't less */
#define PACE_SAVED_NS 20000000ull   /* what may be saved up */
#define PACE_QUIET_NS 1000000000ull /* nobody was served for so long: nobody is */

static double least(const struct pace *pace)
{
    double share = (double)pace->bound / PACE_SHARE;
    double floor = share > PACE_LEAST ? share : PACE_LEAST;
    return floor < (double)pace->bound ? floor : (double)pace->bound;
}

void pace_init(struct pace *pace, uint64_t bound, struct kho_now now)
{
    *pace = (struct pace){.bound = bound, .at_ns = now.mono_ns, .serve_ns = now.mono_ns};
    double first = (double)bound / PACE_FIRST;
    pace->rate = first > least(pace) ? first : least(pace);
}

bool pace_may(struct pace *pace, struct kho_now now)
{
    if (pace->bound == 0)
        return true;
    double most = pace->rate * (double)PACE_SAVED_NS / 1e9;
    pace->account += pace->rate * (double)(now.mono_ns - pace->at_ns) / 1e9;
    pace->account = pace->account < most ? pace->account : most;
    pace->at_ns = now.mono_ns;
    return pace->account >= 0;
}

void pace_took(struct pace *pace, uint64_t bytes)
{
    if (pace->bound != 0)
        pace->account -= (double)bytes;
}

void pace_works(struct pace *pace, struct kho_now now)
{
    pace->work_ns = now.mono_ns;
}

void pace_serves(struct pace *pace, struct kho_now now)
{
    pace->serve_ns = now.mono_ns;
}

void pace_heard(struct pace *pace, uint64_t *best_ns, uint64_t took_ns, struct kho_now now)
{
    if (pace->bound == 0)
        return;
    bool serves = now.mono_ns - pace->serve_ns < PACE_QUIET_NS;
    if (*best_ns == 0 || took_ns < *best_ns)
        *best_ns = took_ns;
    else if (serves)
        *best_ns += *best_ns / 1024; /* what was the best long ago needn't be now */
    (void)pace_may(pace, now);       /* what was earned so far was at the old rate */
    if (serves && took_ns > PACE_LATE_TIMES * *best_ns + PACE_LATE_NS) {
        bool ours = now.mono_ns - pace->work_ns <= took_ns;
        if (!ours || now.mono_ns - pace->slow_ns < PACE_FALL_NS)
            return;
        pace->slow_ns = now.mono_ns;
        pace->knee = pace->rate;
        pace->rate = pace->rate / 2 > least(pace) ? pace->rate / 2 : least(pace);
        return;
    }
    bool near = pace->rate > pace->knee * 3 / 4 && pace->rate < pace->knee * 5 / 4;
    pace->rate +=
        (double)pace->bound / (serves ? PACE_STEP : PACE_ALONE) / (near ? PACE_CAREFUL : 1);
    if (pace->rate > (double)pace->bound)
        pace->rate = (double)pace->bound;
}

uint64_t pace_wake_ns(const struct pace *pace)
{
    double wait = pace->account < 0 ? -pace->account / pace->rate * 1e9 : 0;
    return pace->at_ns + (uint64_t)wait + 1;
}
