/* decider.c: see decider.h.
 *
 * One seed in six has an etcd, which decides from the start, or from when an admin says so in the
 * middle of the faults; then back, and there again. Admins are more and busier than elsewhere. One
 * client may not know etcd: it works, and changes nothing. Each value that etcd takes is judged at
 * once: it is a map, of a higher epoch than the one before, and lacks nothing that was done. */
#include "tests/sim/workload/actions/authority.h"

#include "tests/sim/workload/actions/admin.h"

enum { SETTLE_S = 120, FIRST = SIM_FAULT_etcd_move, LAST = SIM_FAULT_etcd_stale };

void decider_plan(const struct sim *sim, struct plan *p, struct cluster_options *o)
{
    struct kho_random dice;
    sim_dice(sim, "decider", 0, &dice);
    if (dice_below(&dice, 6) != 0 || p->beyond || p->full)
        return;
    o->etcd = true;
    p->admins = (uint32_t)dice_between(&dice, 2, 4);
    if (p->clients > 1 && dice_below(&dice, 4) == 0)
        o->etcd_unknown = 1ull << (p->clients - 1);
}

/* --- What etcd takes -------------------------------------------------------------------------- */

static void on_put(void *owner, const uint8_t *before, size_t before_len, const uint8_t *value,
                   size_t len)
{
    struct workload *w = owner;
    struct map was = {0}, is;
    if (map_decode(value, len, &is) != 0 ||
        (before != NULL && map_decode(before, before_len, &was) != 0)) {
        sim_fail(w->sim, "etcd is given what is no map");
        return;
    }
    sim_trace(w->sim, "etcd holds epoch %llu, decided by %s", (unsigned long long)is.epoch,
              map_in_etcd(&is) ? "etcd" : "a home");
    if (is.epoch <= was.epoch)
        sim_fail(w->sim, "etcd is given epoch %llu, and had %llu", (unsigned long long)is.epoch,
                 (unsigned long long)was.epoch);
    if (map_in_etcd(&is) || map_in_etcd(&was)) /* else it is the mark of a move that begins */
        decisions_map(&w->decisions, &is, true);
}

/* Its map, or an empty one. */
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
    const struct map *map = workload_map(w);
    return map != NULL && etcd_map(w).epoch > map->epoch;
}

bool decider_unsettled(const struct workload *w)
{
    return w->cluster->etcd != NULL && (vetcd_swapping(w->cluster->etcd) || etcd_ahead(w));
}

/* --- Faults ----------------------------------------------------------------------------------- */

/* It comes whatever the dice said, and at least so often. */
static void trouble_often(struct workload *w, enum sim_fault fault, uint64_t ns)
{
    struct trouble *t = &w->troubles[fault];
    t->on = !w->limits.without[fault];
    t->every_ns = kho_min(t->every_ns, ns * w->plan.scale);
}

static void move_first(struct workload *w)
{
    struct client_end *end = &w->cluster->clients[0];
    struct answer a = {0};
    int rc = answer_move(&a, end, NULL, 20000);
    if (rc != 0 || !answer_wait(&a, end, 60 * SIM_S) || a.status != 0)
        sim_fail(w->sim, "nothing is wrong, and etcd can't decide: %d, %d", rc, a.status);
    answer_fini(&a);
}

void decider_begin(struct workload *w)
{
    struct kho_random dice;
    sim_dice(w->sim, "decider", 1, &dice);
    for (int i = FIRST; i <= LAST; i++) {
        struct trouble *t = &w->troubles[i];
        /* Few seeds have them: there, more often than others. */
        t->on = w->cluster->etcd != NULL && !w->limits.without[i] &&
                (t->on || dice_below(&t->dice, 2) == 0);
        t->rate_ppm = (uint32_t)dice_between(&t->dice, 1, 20) * 10000;
    }
    if (w->cluster->etcd == NULL)
        return;
    vetcd_listen(w->cluster->etcd, on_put, w);
    trouble_often(w, SIM_FAULT_collection, 300 * SIM_MS);
    trouble_often(w, SIM_FAULT_member, 300 * SIM_MS);
    if (dice_below(&dice, 2) == 0)
        move_first(w);
    else
        trouble_often(w, SIM_FAULT_etcd_move, SIM_S);
}

static uint32_t rate_of(const struct workload *w, enum sim_fault fault)
{
    return w->troubles[fault].on ? w->troubles[fault].rate_ppm : 0;
}

void decider_trouble_begin(struct workload *w)
{
    if (w->cluster->etcd != NULL)
        *vetcd_faults(w->cluster->etcd) =
            (struct vetcd_faults){.slow = rate_of(w, SIM_FAULT_etcd_slow),
                                  .unsent = rate_of(w, SIM_FAULT_etcd_lost) / 2,
                                  .lost = rate_of(w, SIM_FAULT_etcd_lost),
                                  .late = rate_of(w, SIM_FAULT_etcd_late)};
}

void decider_heal(struct workload *w)
{
    vetcd_heal(w->cluster->etcd);
}

static void etcd_goes(struct trouble *t)
{
    struct workload *w = t->workload;
    bool all = dice_below(&t->dice, 2) == 0, long_away = dice_below(&t->dice, 4) == 0;
    uint32_t client = all ? UINT32_MAX : (uint32_t)dice_below(&t->dice, w->plan.clients);
    uint64_t ns = dice_between(&t->dice, SIM_MS, long_away ? 10 * SIM_S : 500 * SIM_MS);
    vetcd_away(w->cluster->etcd, &t->dice, client, ns);
}

void trouble_etcd(struct trouble *t)
{
    struct workload *w = t->workload;
    struct vetcd *etcd = w->cluster->etcd;
    switch (t->fault) {
    case SIM_FAULT_etcd_move:
        admin_move(w);
        break;
    case SIM_FAULT_etcd_away:
        etcd_goes(t);
        break;
    default:
        /* What was compacted matters to a watch that begins again. */
        if (t->fault == SIM_FAULT_etcd_stale)
            vetcd_compact(etcd, &t->dice);
        if (vetcd_break(etcd, &t->dice))
            sim_fault(w->sim, SIM_FAULT_etcd_watch);
    }
}

/* --- In the end ------------------------------------------------------------------------------- */

/* A client watches once its map says that etcd decides. Where the admin of the move died before any
 * has heard of it, it is the next change that has to bring what etcd holds (seed 4006039). */
static bool somebody_watches(const struct workload *w)
{
    for (uint32_t i = 0; i < w->cluster->client_count; i++) {
        const struct client *client = w->cluster->clients[i].client;
        const struct map *map = client != NULL ? client_map(client) : NULL;
        if (map != NULL && map_in_etcd(map) && (w->cluster->options.etcd_unknown >> i & 1) == 0)
            return true;
    }
    return false;
}

void decider_settle(struct workload *w)
{
    uint64_t until = w->sim->now_ns + SETTLE_S * SIM_S;
    while (decider_unsettled(w) && w->sim->now_ns < until && !w->sim->failed)
        cluster_run(w->cluster, 100 * SIM_MS);
    if (decider_unsettled(w) && somebody_watches(w) && !w->sim->failed)
        sim_fail(w->sim, "etcd decided epoch %llu, and no node has it after %d s",
                 (unsigned long long)etcd_map(w).epoch, SETTLE_S);
}

void decider_change(struct workload *w, struct client_end *end)
{
    struct answer a = {0};
    char name[24];
    if (w->cluster->etcd == NULL || w->sim->failed)
        return;
    snprintf(name, sizeof name, "settled-%llu", (unsigned long long)w->round);
    uint64_t call = decisions_begin(&w->decisions);
    decisions_want(&w->decisions, DECISION_COLLECTION, name, 1);
    int rc = answer_collection_create(&a, end, name, 20000);
    if (rc != 0 || !answer_wait(&a, end, 60 * SIM_S) || a.status != 0)
        sim_fail(w->sim, "all is healed, and a collection can't be made: %d, %d", rc, a.status);
    decisions_done(&w->decisions, call);
    answer_fini(&a);
}

/* A node answers a push without a shard that takes over a second to store the map: that one has to
 * follow by itself (seed 4001315). */
static void slow_shards_await(struct workload *w)
{
    uint64_t pushed = w->sim->now_ns, until = pushed + 30 * SIM_S;
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        const struct node *node = &w->cluster->nodes[n];
        while (node->up && node->map_spread_at != 0 && node->map_spread_at <= pushed &&
               w->sim->now_ns < until && !w->sim->failed)
            cluster_run(w->cluster, 100 * SIM_MS);
    }
}

void decider_check(struct workload *w)
{
    slow_shards_await(w);
    const struct map *map = workload_map(w);
    struct map kept = etcd_map(w);
    if (map == NULL || w->sim->failed)
        return;
    decisions_map(&w->decisions, map, true);
    if (map_in_etcd(map) && (kept.epoch != map->epoch || kept.hash != map->hash))
        sim_fail(w->sim, "etcd decides and has epoch %llu (%016llx), a node has %llu (%016llx)",
                 (unsigned long long)kept.epoch, (unsigned long long)kept.hash,
                 (unsigned long long)map->epoch, (unsigned long long)map->hash);
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++) {
        const struct node *node = &w->cluster->nodes[n];
        for (uint32_t s = 0; workload_member(w, map, node) >= 0 && s < node->shard_count; s++) {
            const struct map *has = node->up ? shard_map(node->shards[s].shard) : NULL;
            if (has == NULL || has->epoch != map->epoch || has->hash != map->hash)
                sim_fail(w->sim, "%s.%u has epoch %llu, another %llu, after a map push", node->name,
                         s, (unsigned long long)(has != NULL ? has->epoch : 0),
                         (unsigned long long)map->epoch);
        }
    }
}
