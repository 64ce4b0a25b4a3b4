/* hunt.c: distributes seeds to child processes and collects their results. */
#include "tests/sim/hunt/hunt.h"

#include "tests/sim/hunt/reduce.h"

#include <signal.h>
#include <time.h>
#include <unistd.h>

enum { SAVE_EVERY_S = 10 };

struct hunt_state {
    const struct hunt_options *o;
    struct counts *counts;
    struct subprocess children[HUNT_JOBS_MAX];
    uint64_t next_seed_to_start;
    double begun_s, printed_s, saved_s, earlier_real_s;
    int signals; /* number of SIGINT and SIGTERM signals received */
    struct run_result failed[HUNT_REDUCTIONS_MAX];
    unsigned failed_count;
};

void hunt_options_init(struct hunt_options *options)
{
    *options =
        (struct hunt_options){.from = 1, .to = 1, .jobs = 1, .cpu_limit_s = 120, .run = run_seed};
}

static double now_s(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static void print_progress(struct hunt_state *h, bool last)
{
    double now = now_s();
    if (!isatty(STDERR_FILENO) || (!last && now - h->printed_s < 0.5))
        return;
    h->printed_s = now;
    if (last)
        fprintf(stderr, "\r\033[K");
    else
        fprintf(stderr, "\r\033[K%llu seeds, %zu violations, %.1f simulated hours, %.0f s",
                (unsigned long long)h->counts->seeds, h->counts->violation_count,
                h->counts->simulated_s / 3600, now - h->begun_s);
    fflush(stderr);
}

static int save_state(struct hunt_state *h)
{
    h->saved_s = now_s();
    h->counts->real_s = h->earlier_real_s + h->saved_s - h->begun_s;
    return h->o->state != NULL ? counts_save(h->counts, h->o->state) : 0;
}

/* Keeps the first distinct failures, which are reduced at the end. */
static void keep_failure(struct hunt_state *h, const struct run_result *r)
{
    for (unsigned i = 0; i < h->failed_count; i++)
        if (failure_same(h->failed[i].failure, r->failure))
            return;
    if (h->failed_count < HUNT_REDUCTIONS_MAX)
        h->failed[h->failed_count++] = *r;
}

static void record_result(struct hunt_state *h, const struct run_result *r)
{
    counts_add(h->counts, r);
    if (!r->failed)
        return;
    print_progress(h, true);
    printf("seed %llu FAILED: %s\n", (unsigned long long)r->seed, r->failure);
    fflush(stdout);
    keep_failure(h, r);
}

/* Chooses the next seed that has not been run. Returns false if there is none or the hunt must
 * stop. */
static bool next_seed(struct hunt_state *h, uint64_t *ret_seed)
{
    bool time_is_up = h->o->minutes > 0 && now_s() - h->begun_s >= h->o->minutes * 60;
    while (h->next_seed_to_start <= h->o->to &&
           counts_seed_finished(h->counts, h->next_seed_to_start))
        h->next_seed_to_start++;
    if (time_is_up || h->signals > 0 || h->next_seed_to_start > h->o->to)
        return false;
    *ret_seed = h->next_seed_to_start++;
    return true;
}

/* Collects finished runs and starts new ones. Returns the number that are running. */
static unsigned poll_jobs(struct hunt_state *h)
{
    unsigned in_flight = 0;
    for (unsigned i = 0; i < h->o->jobs; i++) {
        struct subprocess *subprocess = &h->children[i];
        struct run_result r;
        uint64_t seed;
        if (subprocess_ended(subprocess, h->o->cpu_limit_s, &r))
            record_result(h, &r);
        if (subprocess->pid == 0 && next_seed(h, &seed) &&
            subprocess_start(subprocess, h->o->run, seed, &h->o->limits, EVENTS_NO_KEY) != 0) {
            fprintf(stderr, "kho-sim: cannot start a process for seed %llu\n",
                    (unsigned long long)seed);
            exit(2);
        }
        in_flight += subprocess->pid != 0;
    }
    return in_flight;
}

static void print_reductions(struct hunt_state *h)
{
    for (unsigned i = 0; i < h->failed_count && h->signals < 2; i++) {
        struct reduction r;
        if (reduce(&r, h->o->run, &h->failed[i], &h->o->limits, h->o->cpu_limit_s))
            reduce_print(&r, stdout);
        else
            printf("\nseed %llu does not fail when it is run again: %s\n",
                   (unsigned long long)h->failed[i].seed, h->failed[i].failure);
        reduce_fini(&r);
    }
    if (h->failed_count > 0)
        printf("\n");
}

static int verdict_print(struct hunt_state *h)
{
    const struct counts *c = h->counts;
    int code = c->violation_count > 0;
    printf("seeds from %llu; all below %llu have finished\n", (unsigned long long)c->from,
           (unsigned long long)c->next);
    counts_print(c, stdout);
    if (counts_check_exemptions(c, stdout) > 0)
        code = 1;
    if (h->o->all_classes && counts_unfired_faults(c) > 0) {
        printf("%u fault classes never fired\n", counts_unfired_faults(c));
        code = 1;
    }
    if (h->o->json != NULL && counts_report(c, h->o->json) != 0)
        code = kho_max(code, 2);
    return code;
}

int hunt(const struct hunt_options *options, struct counts *counts)
{
    struct hunt_state h = {.o = options, .counts = counts, .next_seed_to_start = options->from};
    if (options->state != NULL && counts_load(counts, options->state) < 0)
        return 2;
    for (size_t i = 0; i < counts->violation_count; i++)
        printf("seed %llu FAILED before: %s\n", (unsigned long long)counts->violations[i].seed,
               counts->violations[i].failure);
    h.begun_s = h.saved_s = now_s();
    h.earlier_real_s = counts->real_s;
    for (unsigned i = 0; i < options->jobs; i++) {
        if (subprocess_init(&h.children[i]) != 0)
            return 2;
        h.children[i].reuse = options->reuse;
    }
    int code = 0;
    while (poll_jobs(&h) > 0 && h.signals < 2) {
        int number = subprocess_wait(0.5);
        h.signals += number == SIGINT || number == SIGTERM;
        if (now_s() - h.saved_s > SAVE_EVERY_S && save_state(&h) != 0)
            code = 2;
        print_progress(&h, false);
    }
    for (unsigned i = 0; i < options->jobs; i++)
        subprocess_fini(&h.children[i]);
    print_progress(&h, true);
    if (save_state(&h) != 0)
        code = 2;
    print_reductions(&h);
    return kho_max(code, verdict_print(&h));
}
