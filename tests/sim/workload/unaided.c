/* unaided.c: retries the calls of services for a minute, and compares a lasting failure with the
 * health verdict (unaided.h).
 *
 * It uses only a random third of the old keys. A get or a put cures a key, and the later checks of
 * feeds and repairs need keys that are as the faults left them. */
#include "tests/sim/workload/unaided.h"

#include "tests/sim/check/medium_check.h"
#include "tests/sim/workload/actions/calls.h"
#include "tests/sim/workload/actions/grants.h"

enum { NEW_KEYS = 3, RECOVERY_S = 60, PAUSE_S = 5, HEALTH_DEADLINE_MS = 20000 };

static void check_unhealthy(struct workload *w, const struct tracked_key *key, bool put, int status)
{
    struct sim_client *admin = &w->cluster->clients[w->plan.first_admin];
    struct call_result result = {0};
    uint32_t partition = medium_partition(w, key);
    if (submit_health(&result, admin, NULL, HEALTH_DEADLINE_MS) != 0 ||
        !call_result_wait(&result, admin, 60 * SIM_S))
        sim_fail(w->sim, "the health call does not complete");
    else if (!workload_exempts(w, EXEMPT_unaided_unhealthy,
                               (result.unavailable[partition / 8] >> partition % 8 & 1) != 0))
        sim_fail(w->sim,
                 "partition %u is called available, but a service's %s of key %u fails with %d",
                 partition, put ? "put" : "get", key->history_key, status);
    sim_trace(w->sim, "unaided: status %d, verdict %d", status, (int)result.health.verdict);
    call_result_fini(&result);
}

/* Returns false if the judgement is over. In a secured run, the client that gets may only read. */
static bool serves(struct workload *w, const struct tracked_key *key, bool put, uint64_t until_ns)
{
    struct sim_client *service = &w->cluster->clients[put ? 0 : w->plan.clients - 1];
    while (!w->sim->failed) {
        int status = put ? workload_try_put(w, service, key, false) : workload_get(w, service, key);
        /* access_check.c checks that a denial is justified. */
        if (status == 0 || status == KHO_ENOTFOUND ||
            workload_exempts(w, EXEMPT_unaided_denied, status == KHO_EDENIED))
            return true;
        if (w->sim->now_ns + PAUSE_S * SIM_S >= until_ns) {
            /* A write-back needs several signatures, and each takes seconds of such a limit. */
            bool throttled = status == KHO_EDEADLINE &&
                             grants_are_throttled(w, service->index < w->plan.writers);
            if (!workload_exempts(w, EXEMPT_unaided_throttled, throttled))
                check_unhealthy(w, key, put, status);
            break;
        }
        cluster_run(w->cluster, PAUSE_S * SIM_S);
    }
    return false;
}

void unaided_check(struct workload *w)
{
    uint64_t until_ns = w->sim->now_ns + RECOVERY_S * SIM_S;
    struct kho_random rng;
    sim_rng(w->sim, "unaided", w->round, &rng);
    for (uint32_t i = 0; i < w->plan.keys; i++) {
        const struct tracked_key *key = &w->tracked_keys[i];
        if (rng_below(&rng, 3) == 0 &&
            !(serves(w, key, false, until_ns) && serves(w, key, true, until_ns)))
            return;
    }
    for (uint32_t i = 0; i < NEW_KEYS; i++) {
        const struct tracked_key *key = workload_new_key(w, &rng);
        if (!(serves(w, key, true, until_ns) && serves(w, key, false, until_ns)))
            return;
    }
    w->checked.unaided++;
}
