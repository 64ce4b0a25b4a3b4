/* authority.c: runs with etcd as the map authority (authority.h).
 *
 * One seed in six has an etcd. It is the authority from the start, or becomes it by an admin call
 * during the faults, and the authority may then move back and forth. These seeds have more admins
 * and more admin calls. One client may not know etcd; it reads and writes, but cannot change the
 * map. Each value that etcd stores is checked at once: it must be a map, have a higher epoch than
 * the previous one, and contain all acknowledged changes. */
#include "tests/sim/workload/actions/authority.h"

#include "tests/sim/workload/actions/admin.h"

enum {
    SETTLE_S = 120,
    ETCD_FAULT_FIRST = SIM_FAULT_authority_to_etcd,
    ETCD_FAULT_LAST = SIM_FAULT_etcd_stale
};

void authority_plan(const struct sim *sim, struct plan *p, struct cluster_options *o)
{
    struct kho_random rng;
    sim_rng(sim, "authority", 0, &rng);
    if (rng_below(&rng, 6) != 0 || p->unsurvivable || p->at_memory_limit)
        return;
    o->etcd = true;
    p->admin_calls_max = (uint32_t)rng_between(&rng, 2, 4);
    if (p->clients > 1 && rng_below(&rng, 4) == 0)
        o->clients_without_etcd = 1ull << (p->clients - 1);
}

/* --- Values stored in etcd -------------------------------------------------------------------- */

static void on_etcd_change(void *owner, const uint8_t *before, size_t before_len,
                           const uint8_t *value, size_t len)
{
    struct workload *w = owner;
    struct map old_map = {0}, new_map;
    if (map_decode(value, len, &new_map) != 0 ||
        (before != NULL && map_decode(before, before_len, &old_map) != 0)) {
        sim_fail(w->sim, "etcd received an invalid map");
        return;
    }
    sim_trace(w->sim, "etcd holds epoch %llu, whose authority is %s",
              (unsigned long long)new_map.epoch, map_in_etcd(&new_map) ? "etcd" : "a node");
    if (new_map.epoch <= old_map.epoch)
        sim_fail(w->sim, "etcd received epoch %llu, but already had %llu",
                 (unsigned long long)new_map.epoch, (unsigned long long)old_map.epoch);
    /* If neither map names etcd as the authority, the value is not a committed map. It only
     * prepares a switch to etcd. */
    if (map_in_etcd(&new_map) || map_in_etcd(&old_map))
        map_changes_check(&w->map_changes, &new_map, true);
}

/* Returns etcd's map, or an empty map if it has none. */
static struct map etcd_map(const struct workload *w)
{
    struct map map = {0};
    size_t len = 0;
    const uint8_t *value = w->cluster->etcd != NULL ? vetcd_value(w->cluster->etcd, &len) : NULL;
    if (value != NULL && map_decode(value, len, &map) != 0)
        map = (struct map){0};
    return map;
}

static bool etcd_ahead(const struct workload *w)
{
    const struct map *map = workload_newest_map(w);
    return map != NULL && etcd_map(w).epoch > map->epoch;
}

bool authority_change_pending(const struct workload *w)
{
    return w->cluster->etcd != NULL && (vetcd_swap_in_flight(w->cluster->etcd) || etcd_ahead(w));
}

/* --- Faults ----------------------------------------------------------------------------------- */

/* Enables the fault even if the seed did not choose it, unless the run's limits disable it. Its
 * average interval becomes at most `ns` times plan.time_scale. */
static void fault_force(struct workload *w, enum sim_fault fault, uint64_t ns)
{
    struct injector *injector = &w->injectors[fault];
    injector->enabled = !w->limits.fault_disabled[fault];
    injector->interval_ns = kho_min(injector->interval_ns, ns * w->plan.time_scale);
}

static void switch_to_etcd(struct workload *w)
{
    struct sim_client *sim_client = &w->cluster->clients[w->plan.first_admin];
    struct call_result result = {0};
    int rc = submit_set_authority(&result, sim_client, NULL, 20000);
    if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S) || result.status != 0)
        sim_fail(
            w->sim,
            "etcd cannot become the authority of a healthy cluster: submit returned %d, status %d",
            rc, result.status);
    call_result_fini(&result);
}

void authority_begin(struct workload *w)
{
    struct kho_random rng;
    sim_rng(w->sim, "authority", 1, &rng);
    for (int i = ETCD_FAULT_FIRST; i <= ETCD_FAULT_LAST; i++) {
        struct injector *injector = &w->injectors[i];
        /* Few seeds have an etcd, so these faults are enabled more often than others. */
        injector->enabled = w->cluster->etcd != NULL && !w->limits.fault_disabled[i] &&
                            (injector->enabled || rng_below(&injector->rng, 2) == 0);
        injector->rate_ppm = (uint32_t)rng_between(&injector->rng, 1, 20) * 10000;
    }
    if (w->cluster->etcd == NULL)
        return;
    vetcd_listen(w->cluster->etcd, on_etcd_change, w);
    fault_force(w, SIM_FAULT_collection, 300 * SIM_MS);
    fault_force(w, SIM_FAULT_member, 300 * SIM_MS);
    if (rng_below(&rng, 2) == 0)
        switch_to_etcd(w);
    else
        fault_force(w, SIM_FAULT_authority_to_etcd, SIM_S);
}

static uint32_t rate_of(const struct workload *w, enum sim_fault fault)
{
    return w->injectors[fault].enabled ? w->injectors[fault].rate_ppm : 0;
}

void authority_faults_begin(struct workload *w)
{
    if (w->cluster->etcd != NULL)
        *vetcd_faults(w->cluster->etcd) =
            (struct vetcd_faults){.slow_response = rate_of(w, SIM_FAULT_etcd_slow),
                                  .request_lost = rate_of(w, SIM_FAULT_etcd_lost) / 2,
                                  .response_lost = rate_of(w, SIM_FAULT_etcd_lost),
                                  .late_swap = rate_of(w, SIM_FAULT_etcd_late)};
}

void authority_heal(struct workload *w)
{
    vetcd_heal(w->cluster->etcd);
}

static void inject_etcd_outage(struct injector *injector)
{
    struct workload *w = injector->workload;
    bool all = rng_below(&injector->rng, 2) == 0, long_outage = rng_below(&injector->rng, 4) == 0;
    uint32_t client =
        all ? UINT32_MAX : (uint32_t)rng_below(&injector->rng, w->cluster->options.clients);
    uint64_t ns = rng_between(&injector->rng, SIM_MS, long_outage ? 10 * SIM_S : 500 * SIM_MS);
    vetcd_outage(w->cluster->etcd, &injector->rng, client, ns);
}

void inject_etcd_fault(struct injector *injector)
{
    struct workload *w = injector->workload;
    struct vetcd *etcd = w->cluster->etcd;
    switch (injector->fault) {
    case SIM_FAULT_authority_to_etcd:
        admin_set_authority(w);
        break;
    case SIM_FAULT_etcd_away:
        inject_etcd_outage(injector);
        break;
    default:
        /* A client notices a compaction of etcd's history only when it restarts its watch. The
         * fault `etcd_stale` therefore also breaks a watch. */
        if (injector->fault == SIM_FAULT_etcd_stale)
            vetcd_compact(etcd, &injector->rng);
        if (vetcd_break_watch(etcd, &injector->rng))
            sim_fault(w->sim, SIM_FAULT_etcd_watch);
    }
}

/* --- Final checks ----------------------------------------------------------------------------- */

/* Returns true if some client watches etcd, which it does once its map names etcd as the authority.
 * Nobody watches if the admin who switched to etcd crashed before any client learned of the switch.
 * etcd's map then reaches the nodes only with the next change (seed 4006039). */
static bool some_client_watches_etcd(const struct workload *w)
{
    for (uint32_t i = 0; i < w->cluster->client_count; i++) {
        const struct client *client = w->cluster->clients[i].client;
        const struct map *map = client != NULL ? client_map(client) : NULL;
        if (map != NULL && map_in_etcd(map) &&
            (w->cluster->options.clients_without_etcd >> i & 1) == 0)
            return true;
    }
    return false;
}

void authority_wait_for_nodes(struct workload *w)
{
    uint64_t until = w->sim->now_ns + SETTLE_S * SIM_S;
    while (authority_change_pending(w) && w->sim->now_ns < until && !w->sim->failed)
        cluster_run(w->cluster, 100 * SIM_MS);
    if (authority_change_pending(w) && some_client_watches_etcd(w) && !w->sim->failed)
        sim_fail(w->sim, "etcd committed epoch %llu, but no node has it after %d s",
                 (unsigned long long)etcd_map(w).epoch, SETTLE_S);
}

void authority_check_can_commit(struct workload *w, struct sim_client *sim_client)
{
    struct call_result result = {0};
    char name[24];
    if (w->cluster->etcd == NULL || w->sim->failed)
        return;
    snprintf(name, sizeof name, "settled-%llu", (unsigned long long)w->round);
    uint64_t call = map_changes_begin(&w->map_changes);
    map_changes_add(&w->map_changes, MAP_FIELD_COLLECTION, name, 1);
    int rc = submit_collection_create(&result, sim_client, name, 20000);
    if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S) || result.status != 0)
        sim_fail(
            w->sim,
            "after the faults ended: a collection cannot be created: submit returned %d, status %d",
            rc, result.status);
    map_changes_succeeded(&w->map_changes, call);
    call_result_fini(&result);
}

/* Waits until each shard has stored the newest map that another shard of its node has (seed
 * 4001315). This is needed after a map push, because a node acknowledges the push without waiting
 * for a shard that takes over a second to store the map. */
static void wait_for_lagging_shards(struct workload *w)
{
    uint64_t pushed = w->sim->now_ns, until = pushed + 30 * SIM_S;
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        const struct node *node = &w->cluster->nodes[n];
        while (node->up && node->map_ack_deadline_ns != 0 && node->map_ack_deadline_ns <= pushed &&
               w->sim->now_ns < until && !w->sim->failed)
            cluster_run(w->cluster, 100 * SIM_MS);
    }
}

void authority_check(struct workload *w)
{
    wait_for_lagging_shards(w);
    const struct map *map = workload_newest_map(w);
    struct map in_etcd = etcd_map(w);
    if (map == NULL || w->sim->failed)
        return;
    map_changes_check(&w->map_changes, map, true);
    if (map_in_etcd(map) && (in_etcd.epoch != map->epoch || in_etcd.hash != map->hash))
        sim_fail(w->sim,
                 "etcd is the authority and has epoch %llu (%016llx), a node has %llu (%016llx)",
                 (unsigned long long)in_etcd.epoch, (unsigned long long)in_etcd.hash,
                 (unsigned long long)map->epoch, (unsigned long long)map->hash);
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        const struct node *node = &w->cluster->nodes[n];
        for (uint32_t s = 0; workload_map_index(w, map, node) >= 0 && s < node->shard_count; s++) {
            const struct map *held = node->up ? shard_map(node->shards[s].shard) : NULL;
            if (held == NULL || held->epoch != map->epoch || held->hash != map->hash)
                sim_fail(w->sim, "%s.%u has epoch %llu instead of %llu after a map push",
                         node->name, s, (unsigned long long)(held != NULL ? held->epoch : 0),
                         (unsigned long long)map->epoch);
        }
    }
}
