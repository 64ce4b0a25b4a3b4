/* workload.c: derives a plan from the seed and runs its rounds. */
#include "tests/sim/workload/workload.h"

#include "tests/sim/check/access_check.h"
#include "tests/sim/privacy/documents.h"
#include "tests/sim/privacy/privacy.h"
#include "tests/sim/workload/actions/archive.h"
#include "tests/sim/workload/actions/authority.h"
#include "tests/sim/workload/actions/calls.h"
#include "tests/sim/workload/actions/consumers.h"
#include "tests/sim/workload/actions/grants.h"
#include "tests/sim/workload/actions/membership.h"
#include "tests/sim/workload/buggy_client.h"
#include "tests/sim/workload/faults.h"
#include "tests/sim/workload/fill.h"
#include "tests/sim/workload/hostile/hostile.h"
#include "tests/sim/workload/map_loss.h"
#include "tests/sim/workload/memory.h"
#include "tests/sim/workload/verdict.h"

/* Returns a number in [low, high] from the random stream with this name. */
static uint64_t random_in_range(const struct sim *sim, const char *name, uint64_t low,
                                uint64_t high)
{
    struct kho_random rng;
    sim_rng(sim, name, 0, &rng);
    return rng_between(&rng, low, high);
}
static bool one_in(const struct sim *sim, const char *name, uint64_t n)
{
    return random_in_range(sim, name, 1, n) == 1;
}
static uint64_t one_of(const struct sim *sim, const char *name, uint64_t a, uint64_t b, uint64_t c)
{
    uint64_t n = random_in_range(sim, name, 0, 2);
    return n == 0 ? a : n == 1 ? b : c;
}

static void choose_cluster_options(const struct sim *sim, struct cluster_options *o)
{
    cluster_options_init(o);
    o->nodes = one_in(sim, "four nodes", 4) ? 4 : 3;
    if (one_in(sim, "many nodes", 5)) {
        o->nodes = (uint32_t)random_in_range(sim, "nodes", 5, 7);
        if (one_in(sim, "five replicas", 2))
            o->replicas = 5;
    }
    o->shards = (uint32_t)one_of(sim, "shards", 1, 2, 3);
    o->partitions = 1u << random_in_range(sim, "partitions", 0, 4);
    o->alignment = one_in(sim, "alignment", 3) ? 512 : 4096;
    o->commits_max = (uint32_t)random_in_range(sim, "commits", 1, 4);
    o->footer_entries = (uint32_t)one_of(sim, "footer entries", 1, 10, 100);
    o->empty_commit_ms = (uint32_t)one_of(sim, "empty commit", 5, 20, 100);
    o->compact_rate = one_in(sim, "no compaction", 8)
                          ? 0
                          : (uint64_t)one_of(sim, "compaction rate", 1, 16, 256) << 20;
    o->compact_dead_percent = (uint32_t)one_of(sim, "dead percent", 10, 30, 60);
    o->scrub_ms = one_of(sim, "scrub", 0, 3000, 60000);
    o->tombstone_ms = one_of(sim, "tombstones", 1000, 10000, KHO_DEADLINE_MAX_MS);
    o->hedge_ms = (uint32_t)one_of(sim, "hedge", 1, 20, 50);
    if (one_in(sim, "narrow", 4)) {
        o->inflight_bytes_max = random_in_range(sim, "in flight", 1000, 200000);
        o->retained_bytes_max = random_in_range(sim, "held back", 1000, 200000);
        o->net.window_bytes = random_in_range(sim, "window", 1000, 200000);
    }
    /* The limit on clients per shard is enough for the workload's clients, but low enough that the
     * fault `crowd` can reach it with idle connections. */
    o->clients_max = 24;
    o->net.delay_ns = one_of(sim, "delay", 20, 100, 2000) * SIM_US;
    o->net.chunk_bytes_max = (uint32_t)one_of(sim, "chunk", 0, 3000, 64 << 10);
}

/* Plans one standby node, and enough time for it to join, receive data, drain and leave. */
static void rebalance_plan(const struct sim *sim, struct plan *p, struct cluster_options *o)
{
    o->nodes = 5;
    o->standbys = 1;
    o->replicas = 3;
    p->calls_per_client = 1;
    p->think_ns = random_in_range(sim, "rebalance think", 50, 300) * SIM_MS;
}

/* Plans a rise of the replica count from 1 to 3, or from 3 to 5. */
static void replicas_plan(const struct sim *sim, struct plan *p, struct cluster_options *o)
{
    o->replicas = one_in(sim, "one replica", 2) ? 1 : 3;
    p->replicas_goal = (uint8_t)(o->replicas + 2);
    o->standbys = (uint32_t)random_in_range(sim, "spare standbys", 0, 1);
    o->nodes = p->replicas_goal + o->standbys + one_in(sim, "spare node", 2);
}

/* Chooses the settings of "records", and whether it is a copy. */
static void records_plan(const struct sim *sim, struct plan *p, struct cluster_options *o)
{
    if (p->at_memory_limit)
        return;
    o->has_separator = one_in(sim, "separator", 3);
    o->has_features = o->has_separator; /* The other runs have an upgraded cluster. */
    if (o->has_separator && p->list_ppm == 0)
        p->list_ppm = 50000;
    if (one_in(sim, "keep deletes", 5))
        o->keep_deletes_s = (uint32_t)one_of(sim, "keep deletes time", 30, 120, 900);
    p->copying = one_in(sim, "copying", 6);
    /* Only its tombstone protects a deleted key from an older copy. */
    if (p->copying)
        o->keep_deletes_s = 30 * 24 * 3600;
}

void plan_from_seed(struct sim *sim, struct plan *ret_plan, struct cluster_options *ret_options)
{
    struct plan *p = ret_plan;
    struct cluster_options *o = ret_options;
    choose_cluster_options(sim, o);
    *p = (struct plan){
        .rounds = (uint32_t)random_in_range(sim, "rounds", 1, 4),
        .clients = (uint32_t)random_in_range(sim, "clients", 1, WORKLOAD_CLIENTS_MAX),
        .keys = (uint32_t)random_in_range(sim, "keys", 1, 8),
        .calls = (uint32_t)random_in_range(sim, "calls", 40, 300),
        .calls_per_client = (uint32_t)random_in_range(sim, "depth", 1, 3),
        .batch_max = (uint32_t)random_in_range(sim, "batch", 1, 8),
        .deadline_ms = (uint32_t)one_of(sim, "deadline", 500, 3000, 10000),
        .time_scale = (uint32_t)one_of(sim, "scale", 1, 1, one_of(sim, "long", 3, 10, 60)),
        .value_max = one_of(sim, "value", 400, 60000, 700000),
        .read_ppm = (uint32_t)random_in_range(sim, "reads", 200000, 600000),
        .delete_ppm = (uint32_t)random_in_range(sim, "deletes", 0, 100000),
        .append_ppm = (uint32_t)random_in_range(sim, "appends", 0, 80000),
        .stat_ppm = (uint32_t)random_in_range(sim, "stats", 0, 60000),
        .retry_ppm = (uint32_t)random_in_range(sim, "retries", 0, 1000000),
    };
    if (one_in(sim, "listings", 3))
        p->list_ppm = (uint32_t)random_in_range(sim, "listing rate", 10000, 120000);
    p->think_ns = random_in_range(sim, "think", 1, 60) * SIM_MS * p->time_scale;
    p->round_pause_ns = one_of(sim, "rest", 1, random_in_range(sim, "minutes", 60, 600),
                               random_in_range(sim, "hour", 600, 3600)) *
                        SIM_S;
    /* Limit the scrub to about 20 passes per pause between rounds. */
    if (o->scrub_ms > 0)
        o->scrub_ms = kho_max(o->scrub_ms, p->round_pause_ns / SIM_MS / 20);
    p->unsurvivable = one_in(sim, "beyond", 8);
    if (p->unsurvivable)
        p->rounds = 1;
    /* A bulk load has enough small records per batch that clients compress them together. */
    if (one_in(sim, "bulk", 4)) {
        p->keys = (uint32_t)random_in_range(sim, "bulk keys", 60, 120);
        p->batch_max = WORKLOAD_BATCH_MAX;
        p->calls = (uint32_t)random_in_range(sim, "bulk calls", 20, 100);
        p->value_max = 400;
        p->think_ns *= 4;
    }
    /* Plan many deletes that soon become old enough to be purged. */
    if (one_in(sim, "old deletes", 4)) {
        p->delete_ppm = (uint32_t)random_in_range(sim, "old delete rate", 50000, 120000);
        o->tombstone_ms = 1000;
        o->scrub_ms = kho_max(1000, p->round_pause_ns / SIM_MS / 20);
        o->compact_rate = 64ull << 20;
    }
    p->admin_calls_max = one_in(sim, "two admins", 3) ? 2 : 1;
    p->power_cut_on_reuse = one_in(sim, "mill", 12);
    p->churn = p->power_cut_on_reuse || one_in(sim, "churn", 3);
    if (p->churn) {
        p->value_max = 60000;
        p->keys = (uint32_t)kho_min(p->keys, 3);
        o->shards = 1;
        p->batch_max = 8;
        p->read_ppm /= 4;
        o->compact_rate = 256ull << 20;
        o->compact_dead_percent = 10;
    }
    o->compacts_late = o->compact_dead_percent > 50; /* the other runs are to compact often */
    /* Segments are small, so that compaction has several to choose from. They cannot be tiny,
     * because the number of files is limited. */
    o->segment_bytes = (p->churn ? 1 : one_of(sim, "segment", 1, 2, 8)) << 20;
    if (p->value_max > 100000)
        o->segment_bytes *= 4;
    o->reserve_bytes = one_of(sim, "reserve", 0, o->segment_bytes, 64ull << 20);
    p->tight_disks =
        !p->power_cut_on_reuse && o->reserve_bytes > 0 && one_in(sim, "tight disks", 2);
    if (p->tight_disks)
        o->reserve_bytes = kho_max(o->reserve_bytes, 3 * o->segment_bytes);
    if (!p->unsurvivable && one_in(sim, "memory", 16))
        memory_plan(p, o);
    if (o->filler_collections == 0 && !p->unsurvivable)
        o->standbys =
            (uint32_t)random_in_range(sim, "standbys", 0, kho_min(2, o->nodes - o->replicas));
    p->rebalancing = !p->unsurvivable && !p->churn && o->filler_collections == 0 &&
                     one_in(sim, "rebalancing", 8);
    if (p->rebalancing)
        rebalance_plan(sim, p, o);
    else if (!p->unsurvivable && o->filler_collections == 0 && !p->power_cut_on_reuse &&
             one_in(sim, "more replicas", 6))
        replicas_plan(sim, p, o);
    if (o->nodes - o->standbys > o->replicas && o->replicas > 1 && !one_in(sim, "no zones", 4))
        o->zones = o->replicas;
    o->machines =
        o->nodes - o->standbys > o->replicas && o->replicas > 1 && one_in(sim, "machines", 3);
    authority_plan(sim, p, o);
    p->condition_ppm = (uint32_t)one_of(sim, "conditions", 200000, 600000, 950000);
    p->race_ppm = (uint32_t)one_of(sim, "races", 20000, 100000, 400000);
    records_plan(sim, p, o);
    o->clients = p->writers = p->admins = p->clients;
    o->deadline_ms = p->deadline_ms;
}

enum run_security security_of_seed(const struct sim *sim)
{
    return one_in(sim, "insecure", 4) ? RUN_SECURITY_OFF : RUN_SECURITY_ON;
}

/* A secured run has read-only clients and separate admins. */
static void security_plan(const struct sim *sim, enum run_security security, struct plan *p,
                          struct cluster_options *o)
{
    p->security = security != RUN_SECURITY_OF_SEED ? security : security_of_seed(sim);
    if (p->security == RUN_SECURITY_OFF)
        return;
    p->clients = (uint32_t)kho_min(p->clients + 1, WORKLOAD_CLIENTS_MAX);
    p->writers = p->clients - (p->clients > 2 && one_in(sim, "two readers", 3) ? 2 : 1);
    p->first_admin = p->clients;
    p->admins = (uint32_t)kho_min(p->admin_calls_max, 2);
    p->append_ppm = (uint32_t)kho_max(p->append_ppm, 30000); /* appends write the secrets */
    p->list_ppm = (uint32_t)kho_max(p->list_ppm, 20000);
    o->clients = p->clients + p->admins;
    if (p->at_memory_limit)
        o->memory_max += SHARD_AUDIT_MEMORY;
    o->level = KHO_SECURITY_ENFORCED;
    p->has_archive = !p->unsurvivable && !p->at_memory_limit && one_in(sim, "archive", 2);
}

/* Every secured run is audited. Erasures are left out of runs in which they could not complete. */
static void privacy_plan(const struct sim *sim, struct plan *p, struct cluster_options *o)
{
    if (p->security == RUN_SECURITY_OFF)
        return;
    p->lists_auditor = !one_in(sim, "no auditor", 4);
    o->audit_bytes_max = one_in(sim, "small audit log", 2) ? 1 << 20 : 0;
    o->events_unaudited = one_in(sim, "unaudited", 6);
    o->has_persons = !p->unsurvivable && !p->at_memory_limit && !one_in(sim, "no erasure", 3);
    o->has_documents = o->has_persons && o->segment_bytes == DOCUMENTS_SEGMENT_BYTES &&
                       one_in(sim, "documents", 2);
    o->erasure_period_ms = one_of(sim, "erasure period", 1, 300, 5000);
}

/* Returns true if another node may become the weak node, which requires that no disk has ever been
 * damaged. The old weak node may have corruption that no scrub has found yet, so damaging another
 * node could leave a record with two damaged replicas. */
static bool weak_node_may_change(const struct workload *w)
{
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        for (uint32_t k = 0; k < w->cluster->options.shards; k++)
            if (vdisk_ever_damaged(w->cluster->nodes[i].shards[k].disk))
                return false;
    return true;
}

static void round_begin(struct workload *w)
{
    struct kho_random rng;
    uint32_t nodes = w->cluster->options.nodes;
    w->round++;
    w->faults_stopped = w->calls_completed = false;
    w->wipe_count = 0;
    /* A slow link is no outage, so it lasts through the repairs, races and checks of its round. */
    vnet_options(w->cluster->net)->distance_ns = 0;
    sim_rng(w->sim, "weak", w->round, &rng);
    bool may_change = w->round == 1 || (weak_node_may_change(w) && w->snapshot.disks[0] == NULL);
    if (may_change)
        w->weak_node = (int32_t)rng_below(&rng, nodes);
    membership_begin(w, may_change);
    w->ever_weak_mask |= 1u << w->weak_node;
    w->second_weak_node = -1;
    if (w->plan.unsurvivable)
        w->second_weak_node = (int32_t)((w->weak_node + 1 + rng_below(&rng, nodes - 1)) % nodes);
    sim_rng(w->sim, "clock", w->round, &rng);
    w->skewed_node = (int32_t)rng_below(&rng, nodes);
    sim_trace(w->sim, "round %llu: the weak node is n%d, the clock of n%d may be very wrong",
              (unsigned long long)w->round, w->weak_node, w->skewed_node);
    for (uint32_t i = 0; i < nodes; i++)
        for (uint32_t k = 0; k < w->cluster->options.shards; k++)
            vdisk_clear_recent_damage(w->cluster->nodes[i].shards[k].disk);
    workload_start_calls(w);
    consumers_start(w);
    grants_start_changes(w);
    if (w->archive != NULL)
        archive_round_begin(w);
    faults_begin(w);
}

static void round_run(struct workload *w)
{
    privacy_round_begin(w);
    round_begin(w);
    uint64_t until_ns = w->sim->now_ns + 3600 * SIM_S;
    hostile_attack(w, until_ns);
    sim_run(w->sim, until_ns, &w->calls_completed);
    if (w->paused_until > w->sim->now_ns && !w->sim->failed)
        sim_run(w->sim, w->paused_until, NULL);
    if (w->plan.unsurvivable && !w->sim->failed) {
        verdict_unsurvivable(w);
        return;
    }
    if (!w->sim->failed)
        faults_heal(w);
    if (!w->sim->failed)
        verdict(w);
    if (!w->sim->failed)
        privacy_round_end(w);
    if (!w->sim->failed && w->archive != NULL)
        archive_verdict(w);
    if (!w->sim->failed)
        workload_race_without_faults(w, hostile_disturb_race);
    if (!w->sim->failed)
        workload_put_all(w, &w->cluster->clients[0]);
}

static void choose_disk_speeds(struct workload *w)
{
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++) {
        struct kho_random rng;
        static const uint64_t us[] = {50, 200, 5000};
        sim_rng(w->sim, "disk speed", i, &rng);
        uint64_t write_ns = us[rng_below(&rng, 3)] * SIM_US;
        uint64_t read_ns = us[rng_below(&rng, 3)] * SIM_US;
        for (uint32_t k = 0; k < w->cluster->options.shards; k++) {
            struct vdisk_faults *faults = vdisk_faults(w->cluster->nodes[i].shards[k].disk);
            faults->write_ns = write_ns;
            faults->read_ns = read_ns;
        }
    }
}

void workload_run_limited(struct workload *w, struct sim *sim, const struct limits *limits)
{
    struct cluster_options options;
    *w = (struct workload){
        .sim = sim, .faulty_node = -1, .swapped_nodes = {-1, -1}, .cloned_node = -1};
    if (limits != NULL)
        w->limits = *limits;
    history_init(&w->history, sim);
    map_changes_init(&w->map_changes, sim);
    plan_from_seed(sim, &w->plan, &options);
    security_plan(sim, w->limits.security, &w->plan, &options);
    privacy_plan(sim, &w->plan, &options);
    options.zstd = one_in(sim, "zstd", 4);
    /* A run has so little data that only a tiny cache ever evicts, or keeps single records. */
    if (one_in(sim, "tiny cache", 3))
        options.cache_bytes_max = one_of(sim, "cache", 3, 8, 64) << 10;
    faults_choose(w);
    for (uint32_t i = 0; i < WORKLOAD_CLIENTS_MAX; i++)
        sim_rng(sim, "calls", i, &w->rng[i]);
    sim_rng(sim, "admin", 0, &w->admin_rng);
    sim_rng(sim, "lists", 0, &w->list_rng);
    sim_rng(sim, "conditional writes", 0, &w->condition_rng);
    if (w->limits.calls_max > 0)
        w->plan.calls = (uint32_t)kho_min(w->plan.calls, w->limits.calls_max);
    if (w->limits.rounds_max > 0)
        w->plan.rounds = (uint32_t)kho_min(w->plan.rounds, w->limits.rounds_max);
    sim_trace(sim,
              "plan%s: security %s, %u rounds, %u nodes of %u shards, %u "
              "clients, %u keys, %u calls",
              w->plan.unsurvivable ? " (unsurvivable)" : "", run_security_name(w->plan.security),
              w->plan.rounds, options.nodes, options.shards, options.clients, w->plan.keys,
              w->plan.calls);
    if (w->plan.replicas_goal != 0)
        sim_trace(sim, "plan: from %u to %u replicas", options.replicas, w->plan.replicas_goal);
    if (options.has_documents)
        sim_trace(sim, "plan: a large collection of documents");
    if (w->plan.has_archive)
        sim_trace(sim, "plan: a locked collection");
    privacy_observe(w, &options);
    w->cluster = cluster_create(sim, &options);
    if (!sim->failed && w->plan.security != RUN_SECURITY_OFF) {
        access_check_create(w);
        grants_create(w);
        hostile_create(w);
    }
    if (!sim->failed)
        privacy_create(w);
    if (!sim->failed && w->plan.has_archive)
        archive_create(w);
    if (!sim->failed)
        authority_begin(w);
    if (!sim->failed)
        choose_disk_speeds(w);
    workload_create_keys(w);
    consumers_create(w);
    if (w->plan.at_memory_limit && !sim->failed)
        memory_fill(w);
    for (uint32_t round = 0; round < w->plan.rounds && !sim->failed; round++) {
        if (round > 0)
            cluster_run(w->cluster, w->plan.round_pause_ns);
        round_run(w);
    }
    if (w->injectors[SIM_FAULT_bad_request].enabled && !w->plan.unsurvivable && !sim->failed)
        buggy_client_final_check(w, &w->cluster->clients[w->cluster->client_count - 1]);
    w->checked.memory = w->cluster->memory_checks;
    for (uint32_t i = 0; i < options.nodes; i++) {
        w->compacted += node_stat(&w->cluster->nodes[i], STAT_compacted_segments);
        w->recycled += node_stat(&w->cluster->nodes[i], STAT_recycled_segments);
    }
    if (!sim->failed)
        privacy_run_end(w);
    if (!sim->failed && !w->limits.keep_running && fill_is_quick(&w->plan, &options) &&
        one_in(sim, "fill", 2))
        fill_check(w);
    if (!sim->failed && !w->plan.unsurvivable && !w->limits.keep_running)
        map_loss_check(w);
    w->exempted[EXEMPT_unsurvivable] = w->plan.unsurvivable;
    w->exempted[EXEMPT_crash_window] = w->checked.window_hits > 0;
    w->exempted[EXEMPT_search_gave_up] = w->history.gave_up > 0;
}

void workload_fini(struct workload *w)
{
    /* Destroying the clients ends their calls in flight. Those results are not checked. */
    w->calls_left = 0;
    w->sim->failed = true;
    datadir_copy_fini(&w->snapshot);
    datadir_copy_fini(&w->recent.copy);
    cluster_destroy(w->cluster);
    consumers_destroy(w);
    privacy_destroy(w);
    archive_destroy(w->archive);
    hostile_destroy(w->hostile);
    grants_destroy(w->grants);
    access_check_destroy(w->access);
    history_fini(&w->history);
    map_changes_fini(&w->map_changes);
    free(w->tracked_keys);
    free(w->value_hashes);
}
