/* faults.c: schedules the faults, each with its own random stream, and ends them after a round. */
#include "tests/sim/workload/faults.h"

#include "tests/sim/check/access_check.h"
#include "tests/sim/check/versions.h"
#include "tests/sim/privacy/privacy.h"
#include "tests/sim/workload/actions/admin.h"
#include "tests/sim/workload/actions/authority.h"
#include "tests/sim/workload/actions/faults_disk.h"
#include "tests/sim/workload/actions/faults_node.h"
#include "tests/sim/workload/actions/faults_overload.h"
#include "tests/sim/workload/actions/faults_snapshot.h"
#include "tests/sim/workload/actions/membership.h"
#include "tests/sim/workload/buggy_client.h"

/* These limit how often one fault fires in a round, because faults cause damage or take time. Long
 * pauses have their own, lower limit. */
enum { FAULTS_PER_ROUND_MAX = 24, LONG_PAUSES_PER_ROUND_MAX = 3 };
/* The interval between membership changes in a run with constant rebalancing. */
static const uint64_t REBALANCE_INTERVAL_NS = 200 * SIM_MS;

static void injector_fire(void *owner, uint64_t round);

/* The average interval between two attempts of a fault is proportional to its factor here, so a
 * larger factor makes the attempts rarer. A fault with 0 has no schedule: it has a probability per
 * operation, or is a consequence of other faults. */
static const uint8_t interval_factor[SIM_FAULT_COUNT] = {
    [SIM_FAULT_kill] = 12,
    [SIM_FAULT_kill_step] = 4,
    [SIM_FAULT_power] = 3,
    [SIM_FAULT_site_power] = 2,
    [SIM_FAULT_zone_power] = 1,
    [SIM_FAULT_stop] = 1,
    [SIM_FAULT_pause] = 3,
    [SIM_FAULT_long_pause] = 1,
    [SIM_FAULT_client_crash] = 16,
    [SIM_FAULT_bad_request] = 20,
    [SIM_FAULT_clock_jump] = 20,
    [SIM_FAULT_clock_hour] = 20,
    [SIM_FAULT_clock_decade] = 20,
    [SIM_FAULT_clock_back] = 20,
    [SIM_FAULT_clock_all] = 40,
    [SIM_FAULT_overload] = 40,
    [SIM_FAULT_wipe] = 1,
    [SIM_FAULT_swap] = 1,
    [SIM_FAULT_clone] = 1,
    [SIM_FAULT_rollback] = 1,
    [SIM_FAULT_garbage] = 3,
    [SIM_FAULT_stale] = 1,
    [SIM_FAULT_lost_write] = 8,
    [SIM_FAULT_misdirected_write] = 8,
    [SIM_FAULT_misdirected_read] = 2,
    [SIM_FAULT_flip] = 30,
    [SIM_FAULT_zero] = 12,
    [SIM_FAULT_latent] = 60,
    [SIM_FAULT_read_error] = 5,
    [SIM_FAULT_write_error] = 1,
    [SIM_FAULT_sync_error] = 1,
    [SIM_FAULT_no_space] = 1,
    [SIM_FAULT_slow_disk] = 2,
    [SIM_FAULT_manifest_corrupt] = 1,
    [SIM_FAULT_emptied] = 1,
    [SIM_FAULT_map_corrupt] = 1,
    [SIM_FAULT_footer_corrupt] = 8,
    [SIM_FAULT_delay] = 16,
    [SIM_FAULT_latency] = 60,
    [SIM_FAULT_drop] = 20,
    [SIM_FAULT_half_drop] = 20,
    [SIM_FAULT_partition] = 2,
    [SIM_FAULT_one_way] = 2,
    [SIM_FAULT_slow_reader] = 16,
    [SIM_FAULT_crowd] = 40,
    [SIM_FAULT_repair] = 6,
    [SIM_FAULT_collection] = 2,
    [SIM_FAULT_member] = 4,
    [SIM_FAULT_authority_to_etcd] = 8,
    [SIM_FAULT_etcd_away] = 12,
    [SIM_FAULT_etcd_watch] = 12,
    [SIM_FAULT_etcd_stale] = 12,
    [SIM_FAULT_wrong_key] = 6,
    [SIM_FAULT_new_key] = 8,
    [SIM_FAULT_auditor_away] = 30,
};

/* Returns true for faults whose attempts often have no effect, because they need a segment that is
 * being reused, a concurrent write, several minutes, or a fully healthy cluster. They are enabled
 * in most seeds and attempted more often. */
static bool hard_to_trigger(enum sim_fault fault)
{
    switch (fault) {
    case SIM_FAULT_stale:
    case SIM_FAULT_site_power:
    case SIM_FAULT_zone_power:
    case SIM_FAULT_long_pause:
    case SIM_FAULT_wipe:
    case SIM_FAULT_swap:
    case SIM_FAULT_clone:
    case SIM_FAULT_rollback:
    case SIM_FAULT_write_error:
    case SIM_FAULT_sync_error:
    case SIM_FAULT_no_space:
    case SIM_FAULT_slow_disk:
    case SIM_FAULT_manifest_corrupt:
    case SIM_FAULT_emptied:
    case SIM_FAULT_map_corrupt:
    case SIM_FAULT_partition:
    case SIM_FAULT_one_way:
    case SIM_FAULT_new_key:
        return true;
    default:
        return false;
    }
}

/* Returns true for faults that disable one node for a while. */
static bool disables_node(enum sim_fault fault)
{
    switch (fault) {
    case SIM_FAULT_kill:
    case SIM_FAULT_kill_step:
    case SIM_FAULT_power:
    case SIM_FAULT_site_power:
    case SIM_FAULT_zone_power:
    case SIM_FAULT_stop:
    case SIM_FAULT_pause:
    case SIM_FAULT_long_pause:
    case SIM_FAULT_wipe:
    case SIM_FAULT_swap:
    case SIM_FAULT_clone:
    case SIM_FAULT_rollback:
    case SIM_FAULT_write_error:
    case SIM_FAULT_sync_error:
    case SIM_FAULT_no_space:
    case SIM_FAULT_slow_disk:
    case SIM_FAULT_manifest_corrupt:
    case SIM_FAULT_emptied:
    case SIM_FAULT_map_corrupt:
    case SIM_FAULT_partition:
    case SIM_FAULT_one_way:
    case SIM_FAULT_wrong_key:
        return true;
    default:
        return false;
    }
}

static bool needs_reinitialising(enum sim_fault fault)
{
    return fault == SIM_FAULT_wipe || fault == SIM_FAULT_emptied ||
           fault == SIM_FAULT_manifest_corrupt || fault == SIM_FAULT_map_corrupt;
}

/* Chooses the probability of a fault that has no schedule, from occasional to very frequent. */
static uint32_t pick_rate(struct injector *injector)
{
    switch (injector->fault) {
    case SIM_FAULT_cut:
        return (uint32_t)rng_between(&injector->rng, 1, 40) * 10000;
    case SIM_FAULT_short_write:
        return (uint32_t)rng_between(&injector->rng, 1, 30) * 10000;
    case SIM_FAULT_garbage:
        return (uint32_t)rng_between(&injector->rng, 5, 10) * 100000;
    case SIM_FAULT_cancel:
        return (uint32_t)rng_between(&injector->rng, 1, 20) * 10000;
    default:
        return 0;
    }
}

void faults_choose(struct workload *w)
{
    struct kho_random rng;
    sim_rng(w->sim, "faults", 0, &rng);
    uint64_t enabled_per_ten = rng_between(&rng, 2, 8);
    uint64_t interval = rng_between(&rng, 2, 60) * SIM_MS * w->plan.time_scale;
    bool none = rng_below(&rng, 16) == 0;
    bool snapshots = rng_below(&rng, 3) == 0;
    for (int i = 0; i < SIM_FAULT_COUNT; i++) {
        struct injector *injector = &w->injectors[i];
        *injector = (struct injector){.workload = w, .fault = (enum sim_fault)i};
        sim_rng(w->sim, sim_fault_name(injector->fault), 0, &injector->rng);
        bool hard = hard_to_trigger(injector->fault);
        bool power_cut_on_reuse = w->plan.power_cut_on_reuse && injector->fault == SIM_FAULT_stale;
        injector->enabled =
            (rng_below(&injector->rng, 10) < (hard ? 8 : enabled_per_ten) || power_cut_on_reuse) &&
            !none && !w->limits.fault_disabled[i];
        injector->interval_ns =
            interval * interval_factor[i] * rng_between(&injector->rng, 1, 4) / (hard ? 3 : 2);
        injector->rate_ppm = pick_rate(injector);
        if (power_cut_on_reuse)
            injector->interval_ns = SIM_MS;
        else if (w->plan.power_cut_on_reuse && disables_node(injector->fault))
            /* Only one node may be faulty at a time, and this run reserves that for its power
             * cuts. */
            injector->enabled = false;
        if (w->plan.rebalancing && fault_is_damaging(injector->fault))
            /* Disable damaging faults in a run with constant rebalancing. With them, a joining node
             * must be the weak node (membership_begin()), so most nodes could never be added. */
            injector->enabled = false;
        /* An overload makes most calls fail, so most runs have none. */
        if (injector->fault == SIM_FAULT_overload && rng_below(&injector->rng, 3) != 0)
            injector->enabled = false;
        /* A snapshot is of no use once its node was reinitialised, so a run has one or the other.
         */
        if (snapshots ? needs_reinitialising(injector->fault)
                      : injector->fault == SIM_FAULT_rollback)
            injector->enabled = false;
        if (plan_has_single_replica(&w->plan) && fault_is_damaging(injector->fault))
            injector->enabled = false;
        if ((w->plan.rebalancing || w->plan.replicas_goal != 0) &&
            injector->fault == SIM_FAULT_member) {
            injector->enabled = !w->limits.fault_disabled[i];
            injector->interval_ns = REBALANCE_INTERVAL_NS;
        }
    }
}

/* --- Client, clock and network faults --------------------------------------------------------- */

static void client_start_later(void *owner, uint64_t arg)
{
    struct sim_client *sim_client = owner;
    (void)arg;
    if (sim_client->client == NULL && !sim_client->cluster->sim->failed)
        sim_client_start(sim_client);
}

static void inject_client_crash(struct workload *w, struct kho_random *rng)
{
    struct sim_client *sim_client =
        &w->cluster->clients[rng_below(rng, w->cluster->options.clients)];
    if (sim_client->client == NULL || sim_client == w->recent.daemon)
        return;
    sim_trace(w->sim, "fault: client %u crashes", sim_client->index);
    sim_fault(w->sim, SIM_FAULT_client_crash);
    sim_client_crash(sim_client);
    sim_after(w->sim, rng_below(rng, SIM_S), client_start_later, sim_client, 0);
}

/* Skews a clock. One node's clock may be far off, and all nodes' clocks may be off by seconds. A
 * client's clock may have any value. */
static void inject_clock_fault(struct injector *injector)
{
    static const int64_t hour = 3600 * 1000, year = 365 * 24 * hour;
    struct workload *w = injector->workload;
    struct node *node = &w->cluster->nodes[w->skewed_node];
    int64_t skew;
    if (w->sim->now_ns < w->jump_until_ns)
        return;
    switch (injector->fault) {
    case SIM_FAULT_clock_hour:
        skew = rng_below(&injector->rng, 2) == 0 ? hour : -hour;
        break;
    case SIM_FAULT_clock_decade:
        skew = 10 * year;
        break;
    case SIM_FAULT_clock_back:
        skew = -(int64_t)rng_between(&injector->rng, 1, (uint64_t)(10 * year));
        break;
    case SIM_FAULT_clock_slow:
        skew = -(int64_t)rng_between(&injector->rng, 1, 40 * 24) * hour;
        break;
    default:
        node = &w->cluster->nodes[rng_below(&injector->rng, w->cluster->options.nodes)];
        skew = (int64_t)rng_below(&injector->rng, 20001) - 10000;
    }
    sim_fault(w->sim, injector->fault);
    versions_note_clocks(w);
    if (injector->fault != SIM_FAULT_clock_slow && rng_below(&injector->rng, 4) == 0) {
        struct sim_client *sim_client =
            &w->cluster->clients[rng_below(&injector->rng, w->cluster->options.clients)];
        sim_trace(w->sim, "fault: the clock of client %u is off by %lld ms", sim_client->index,
                  (long long)skew);
        sim_client->skew_ms = skew;
        if (skew > 0)
            w->client_skew_max_ms = kho_max(w->client_skew_max_ms, (uint64_t)skew);
        if (skew > 0 && workload_replica_count(w) == 1)
            w->lone_skew_max_ms = kho_max(w->lone_skew_max_ms, (uint64_t)skew);
        return;
    }
    sim_trace(w->sim, "fault: the clock of %s is off by %lld ms", node->name, (long long)skew);
    access_note_clocks(w);
    node_set_skew(node, skew);
    w->skew_max_ms = kho_max(w->skew_max_ms, skew > 0 ? (uint64_t)skew : 0);
}

/* Starts a round with one slow clock, and with clients that have heard no clock yet. Later in the
 * round, promises and fences would hold the versions up, and so hide a wrong date. */
static void inject_slow_clock(struct injector *injector)
{
    struct cluster *cluster = injector->workload->cluster;
    inject_clock_fault(injector);
    for (uint32_t i = 0; i < cluster->options.clients; i++) {
        sim_client_crash(&cluster->clients[i]);
        client_start_later(&cluster->clients[i], 0);
    }
}

static void set_all_clocks(struct workload *w, int64_t nodes_ms, int64_t clients_ms)
{
    sim_trace(w->sim,
              "fault: the clocks of all nodes are off by %lld ms, and of all clients by %lld",
              (long long)nodes_ms, (long long)clients_ms);
    versions_note_clocks(w);
    access_note_clocks(w);
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        node_set_skew(&w->cluster->nodes[i], nodes_ms);
    for (uint32_t i = 0; i < w->cluster->options.clients; i++)
        w->cluster->clients[i].skew_ms = clients_ms;
}

static void correct_all_clocks(void *owner, uint64_t round)
{
    struct workload *w = owner;
    if (w->round == round && !w->faults_stopped)
        set_all_clocks(w, 0, 0);
}

/* Makes the clocks of all nodes jump together for a while. The clients follow only a jump of less
 * than a day, because an admin needs a roughly correct clock to date a map (R15). */
static void inject_common_jump(struct injector *injector)
{
    static const uint64_t limits_ms[] = {120000, 12 * 3600 * 1000, 10 * KHO_YEAR_MS};
    struct workload *w = injector->workload;
    struct kho_random *rng = &injector->rng;
    if (w->sim->now_ns < w->jump_until_ns)
        return;
    uint64_t ms = rng_below(rng, limits_ms[rng_below(rng, KHO_COUNT_OF(limits_ms))]);
    uint64_t lasts_ns = rng_below(rng, workload_round_ns(w) / 2 + SIM_S);
    int64_t skew_ms = rng_below(rng, 3) == 0 ? -(int64_t)ms : (int64_t)ms;
    sim_fault(w->sim, SIM_FAULT_clock_all);
    set_all_clocks(w, skew_ms, ms < limits_ms[1] && rng_below(rng, 2) == 0 ? skew_ms : 0);
    w->jump_max_ms = kho_max(w->jump_max_ms, skew_ms > 0 ? ms : 0);
    w->jump_until_ns = w->sim->now_ns + lasts_ns + 3 * SIM_S;
    sim_after(w->sim, lasts_ns, correct_all_clocks, w, w->round);
}

static void inject_net_fault(struct injector *injector)
{
    const struct cluster_options *options = &injector->workload->cluster->options;
    struct vnet *net = injector->workload->cluster->net;
    uint64_t ns = rng_between(&injector->rng, SIM_MS, 2 * SIM_S);
    switch (injector->fault) {
    case SIM_FAULT_slow_reader:
        vnet_slow_reader(net, &injector->rng, ns);
        break;
    case SIM_FAULT_crowd: {
        uint32_t node = (uint32_t)rng_below(&injector->rng, options->nodes);
        uint32_t shard = (uint32_t)rng_below(&injector->rng, options->shards);
        vnet_open_idle_connections(net, node, shard, options->clients_max, ns);
        break;
    }
    case SIM_FAULT_latency:
        sim_fault(injector->workload->sim, SIM_FAULT_latency);
        vnet_options(net)->distance_ns = rng_between(&injector->rng, 0, 5) * 10 * SIM_MS;
        sim_trace(injector->workload->sim, "fault: a round trip takes %llu ms longer",
                  (unsigned long long)(2 * vnet_options(net)->distance_ns / SIM_MS));
        break;
    case SIM_FAULT_delay:
        vnet_lag(net, &injector->rng, rng_between(&injector->rng, SIM_MS, 500 * SIM_MS), ns);
        break;
    default:
        vnet_break_connection(net, &injector->rng, injector->fault == SIM_FAULT_half_drop);
    }
}

/* --- Scheduling ------------------------------------------------------------------------------- */

static void injector_run(struct injector *injector)
{
    struct workload *w = injector->workload;
    switch (injector->fault) {
    case SIM_FAULT_lost_write:
    case SIM_FAULT_misdirected_write:
    case SIM_FAULT_misdirected_read:
    case SIM_FAULT_flip:
    case SIM_FAULT_latent:
    case SIM_FAULT_read_error:
        inject_disk_fault(injector);
        break;
    case SIM_FAULT_zero:
        inject_zeroing(injector);
        break;
    case SIM_FAULT_manifest_corrupt:
    case SIM_FAULT_emptied:
    case SIM_FAULT_map_corrupt:
        inject_file_damage(injector);
        break;
    case SIM_FAULT_footer_corrupt:
        inject_footer_damage(injector);
        break;
    case SIM_FAULT_delay:
    case SIM_FAULT_latency:
    case SIM_FAULT_drop:
    case SIM_FAULT_half_drop:
    case SIM_FAULT_slow_reader:
    case SIM_FAULT_crowd:
        inject_net_fault(injector);
        break;
    case SIM_FAULT_overload:
        inject_overload(injector);
        break;
    case SIM_FAULT_client_crash:
        inject_client_crash(w, &injector->rng);
        break;
    case SIM_FAULT_bad_request:
        inject_bad_request(injector);
        break;
    case SIM_FAULT_clock_jump:
    case SIM_FAULT_clock_hour:
    case SIM_FAULT_clock_decade:
    case SIM_FAULT_clock_back:
        inject_clock_fault(injector);
        break;
    case SIM_FAULT_clock_all:
        inject_common_jump(injector);
        break;
    case SIM_FAULT_garbage:
        inject_garbage(injector);
        break;
    case SIM_FAULT_stale:
        inject_stale_data(injector);
        break;
    case SIM_FAULT_wipe:
        admin_wipe_weak_node(w);
        break;
    case SIM_FAULT_repair:
        admin_repair(w);
        break;
    case SIM_FAULT_collection:
        admin_create_or_drop_collection(w);
        break;
    case SIM_FAULT_member:
        admin_random_membership_change(w);
        break;
    case SIM_FAULT_authority_to_etcd:
    case SIM_FAULT_etcd_away:
    case SIM_FAULT_etcd_watch:
    case SIM_FAULT_etcd_stale:
        inject_etcd_fault(injector);
        break;
    case SIM_FAULT_wrong_key:
    case SIM_FAULT_new_key:
    case SIM_FAULT_auditor_away:
        privacy_inject(injector);
        break;
    default:
        inject_node_fault(injector);
    }
}

/* Returns true for the faults that corrupt data on a disk or make its I/O return wrong results. */
static bool is_disk_damage(enum sim_fault fault)
{
    return fault >= SIM_FAULT_lost_write && fault <= SIM_FAULT_read_error;
}

/* Schedules the next attempt. `soon` shortens the interval, for a fault that had to wait for
 * another one. */
static void injector_schedule(struct injector *injector, bool soon)
{
    uint64_t limit = soon ? injector->interval_ns / 2 : injector->interval_ns * 2;
    sim_after(injector->workload->sim, rng_below(&injector->rng, limit) + 1, injector_fire,
              injector, injector->workload->round);
}

static void injector_fire(void *owner, uint64_t round)
{
    struct injector *injector = owner;
    struct workload *w = injector->workload;
    if (w->faults_stopped || w->sim->failed || w->round != round)
        return;
    bool was_blocked = (w->faulty_node >= 0 && disables_node(injector->fault)) ||
                       injector->fault == SIM_FAULT_long_pause;
    injector_run(injector);
    /* Stop at the round's limit. For disk damage, the limit applies to attempts, because damage may
     * be noticed late or never. For other faults, it applies to actual occurrences. */
    uint64_t limit =
        injector->fault == SIM_FAULT_long_pause ? LONG_PAUSES_PER_ROUND_MAX
        : injector->fault == SIM_FAULT_stale && w->plan.power_cut_on_reuse ? UINT32_MAX
        : injector->fault == SIM_FAULT_member && (w->plan.rebalancing || w->plan.replicas_goal != 0)
            ? UINT32_MAX
            : FAULTS_PER_ROUND_MAX;
    if ((is_disk_damage(injector->fault)
             ? ++injector->attempts
             : w->sim->faults[injector->fault] - injector->count_before_round) < limit)
        injector_schedule(injector, was_blocked);
}

/* Leaves all disks little more than their reserve. Compaction is then always urgent, and puts must
 * wait for it. */
static void tighten_disks(struct workload *w)
{
    const struct cluster_options *options = &w->cluster->options;
    uint64_t bytes = options->reserve_bytes + (64 << 10);
    for (uint32_t i = 0; i < options->nodes; i++)
        for (uint32_t k = 0; k < options->shards; k++)
            vdisk_faults(w->cluster->nodes[i].shards[k].disk)->tight_bytes = bytes;
}

void faults_begin(struct workload *w)
{
    if (w->plan.tight_disks)
        tighten_disks(w);
    node_faults_init(w);
    authority_faults_begin(w);
    for (int i = 0; i < SIM_FAULT_COUNT; i++) {
        w->injectors[i].attempts = 0;
        w->injectors[i].count_before_round = w->sim->faults[i];
        if (w->injectors[i].enabled && interval_factor[i] > 0)
            injector_schedule(&w->injectors[i], false);
    }
    if (w->injectors[SIM_FAULT_rollback].enabled) /* a snapshot from before the first repair */
        injector_run(&w->injectors[SIM_FAULT_rollback]);
    if (w->injectors[SIM_FAULT_clock_slow].enabled)
        inject_slow_clock(&w->injectors[SIM_FAULT_clock_slow]);
    /* Later in the round, the weak node is rarely undamaged. */
    if (w->injectors[SIM_FAULT_wipe].enabled && (w->sim->seed + w->round) % 4 == 1)
        inject_recent_snapshot(w);
    const struct injector *cut = &w->injectors[SIM_FAULT_cut];
    const struct injector *short_io = &w->injectors[SIM_FAULT_short_write];
    vnet_options(w->cluster->net)->short_delivery_ppm = cut->enabled ? cut->rate_ppm : 0;
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        for (uint32_t k = 0; k < w->cluster->options.shards; k++)
            vdisk_faults(w->cluster->nodes[i].shards[k].disk)->short_io =
                short_io->enabled ? short_io->rate_ppm : 0;
}

/* --- Healing ---------------------------------------------------------------------------------- */

static void node_heal(struct workload *w, struct node *node)
{
    node_pause(node, 0);
    disk_heal(node);
    access_note_clocks(w);
    versions_note_clocks(w);
    node_set_skew(node, 0);
    node->crash_after_ops = 0;
    node->crash_on_zeroing = false;
    for (int ms = 0; node->stopping && ms < 60000 && !w->sim->failed; ms++)
        cluster_run(w->cluster, SIM_MS);
    if (node->stopping)
        sim_fail(w->sim, "%s doesn't stop within a minute", node->name);
    else if (node->up &&
             (workload_exempts(w, EXEMPT_readonly_restarted, node_stat(node, STAT_readonly) != 0) ||
              node_is_weak(w, node)))
        /* Restart a read-only node so that it accepts writes again. Restart a weak node because
         * recovery finds corruption in blocks that no footer covers. */
        node_kill(node);
    if (!node->up && !w->sim->failed)
        node_bring_up(w, node);
}

/* Waits until the node serves. A start that began before the faults ended may still fail because of
 * a disk fault, and is then retried once (seed 6000324). `retry_generation` identifies that start:
 * it is the generation that the node has if the start fails, or 0 if no start was in progress. */
static void wait_until_serving(struct workload *w, struct node *node, uint64_t retry_generation)
{
    bool serving = node_wait_serving(node, 900 * SIM_S);
    if (!serving && !node->up && node->generation == retry_generation && !w->sim->failed) {
        node_bring_up(w, node);
        serving = node_wait_serving(node, 900 * SIM_S);
    }
    if (!serving)
        sim_fail(w->sim, "%s does not restart: %s", node->name, node->failure);
}

void faults_heal(struct workload *w)
{
    uint64_t retry_generation[VNET_NODES_MAX] = {0};
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        if (w->cluster->nodes[i].up && !node_serving(&w->cluster->nodes[i]))
            retry_generation[i] = w->cluster->nodes[i].generation + 1;
    sim_trace(w->sim, "everything is healed");
    w->faults_stopped = true;
    membership_update(w);
    vnet_heal(w->cluster->net);
    vnet_options(w->cluster->net)->short_delivery_ppm = 0;
    overload_heal(w);
    authority_heal(w);
    datadirs_restore(w);
    for (uint32_t i = 0; i < w->cluster->options.nodes && !w->sim->failed; i++)
        node_heal(w, &w->cluster->nodes[i]);
    w->exempted[EXEMPT_file_restored] |= w->corrupt_file != 0;
    admin_restore(w);
    for (uint32_t i = 0; i < w->cluster->options.nodes && !w->sim->failed; i++)
        wait_until_serving(w, &w->cluster->nodes[i], retry_generation[i]);
    for (uint32_t i = 0; i < w->cluster->client_count; i++) {
        versions_note_clocks(w);
        w->cluster->clients[i].skew_ms = 0;
        client_start_later(&w->cluster->clients[i], 0);
    }
    w->faulty_node = -1;
    w->outage = false;
    w->node_fault_count++;
    w->swapped_nodes[0] = w->swapped_nodes[1] = w->cloned_node = -1;
    if (!w->sim->failed)
        /* Wait until nodes whose disk was full notice the free space, which they check only
         * periodically. */
        cluster_run(w->cluster, 5 * SIM_S);
    /* A disk write that was in flight when the faults ended may have failed since. Its node is then
     * read-only and needs a restart. */
    for (uint32_t i = 0; i < w->cluster->options.nodes && !w->sim->failed; i++) {
        struct node *node = &w->cluster->nodes[i];
        if (!node->up || node_stat(node, STAT_readonly) == 0)
            continue;
        w->exempted[EXEMPT_readonly_restarted] = true;
        node_kill(node);
        node_bring_up(w, node);
        wait_until_serving(w, node, 0);
    }
}
