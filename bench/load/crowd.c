/* crowd.c: owns the clients of --connect. In a burst, all of them open at once and each gets one
 * key, which connects it to the key's replicas. When the last get has ended, they close and the
 * next burst begins. Clients are therefore connecting during the whole measurement.
 *
 * They stand for programs on other machines, so their process gets only idle CPU time. A client
 * that fails to open or to get its key is counted, and does not end the run. */
#include "bench/load/crowd.h"

#include <errno.h>
#include <sched.h>
#include <stdlib.h>
#include <uv.h>

#include "client/tools/ops/cluster/target.h"

enum { DEADLINE_MS = 30000 };

struct burst {
    const struct crowd_plan *plan;
    struct crowd_figures *figures;
    size_t waiting; /* clients that have been neither served nor refused */
};

static void client_ended(struct burst *burst, int status)
{
    burst->waiting--;
    if (status == 0 || status == KHO_ENOTFOUND)
        burst->figures->served++;
    else if (burst->figures->failed++ == 0)
        burst->figures->first_error = status;
}

static void on_get(struct kho *client, const struct kho_result *results, size_t count, void *burst)
{
    (void)client;
    (void)count;
    client_ended(burst, results[0].status);
}

static void on_open(struct kho *client, int status, void *arg)
{
    static const struct kho_item item = {.key = "crowd", .key_len = sizeof "crowd" - 1};
    struct burst *burst = arg;
    if (status == 0)
        status =
            kho_get(client, burst->plan->collection, &item, 1, DEADLINE_MS, on_get, burst, NULL);
    if (status != 0)
        client_ended(burst, status);
}

static int burst_run(struct burst *burst, uv_loop_t *loop, const struct kho_options *options)
{
    struct kho **clients = calloc(burst->plan->clients, sizeof(struct kho *));
    int error = clients != NULL ? 0 : -ENOMEM;
    size_t count = 0;
    while (error == 0 && count < burst->plan->clients) {
        error = kho_open(loop, options, on_open, burst, &clients[count]);
        count += error == 0;
    }
    burst->waiting = count;
    while (burst->waiting > 0)
        uv_run(loop, UV_RUN_ONCE);
    for (size_t i = 0; i < count; i++)
        kho_close(clients[i], NULL, NULL);
    uv_run(loop, UV_RUN_DEFAULT);
    free(clients);
    return error;
}

int crowd_run(const struct crowd_plan *plan, struct crowd_figures *ret_figures)
{
    struct burst burst = {.plan = plan, .figures = ret_figures};
    struct kho_options *options;
    uv_loop_t loop;

    /* These clients stand for programs on other machines, so they get only idle CPU time. */
    (void)sched_setscheduler(0, SCHED_IDLE, &(struct sched_param){0});
    const struct target target = {.seeds = plan->seeds, .certs = plan->certs, .is_service = true};
    int error = target_options(&target, &options, NULL);
    if (error != 0)
        return error;

    error = uv_loop_init(&loop);
    if (error == 0) {
        uint64_t began_ns = uv_hrtime();
        if (began_ns < plan->window->begin_ns) {
            uv_sleep((unsigned)((plan->window->begin_ns - began_ns) / 1000000));
            began_ns = uv_hrtime();
        }

        do {
            uv_update_time(&loop);
            error = burst_run(&burst, &loop, options);
        } while (error == 0 && uv_hrtime() < load_window_end_ns(plan->window));
        ret_figures->seconds = (double)(uv_hrtime() - began_ns) / 1e9;
        uv_loop_close(&loop);
    }

    kho_options_destroy(options);
    return error;
}
