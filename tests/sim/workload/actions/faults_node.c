/* faults_node.c: makes nodes crash, pause, fail or become unreachable, one node at a time. */
#include "tests/sim/workload/actions/faults_node.h"

#include "tests/sim/check/crash_window.h"
#include "tests/sim/disk/damage.h"
#include "tests/sim/workload/actions/admin.h"
#include "tests/sim/workload/actions/faults_disk.h"
#include "tests/sim/workload/actions/membership.h"

static bool one_in(struct kho_random *rng, uint64_t n)
{
    return rng_below(rng, n) == 0;
}

bool fault_is_damaging(enum sim_fault fault)
{
    switch (fault) {
    case SIM_FAULT_flip:
    case SIM_FAULT_zero:
    case SIM_FAULT_truncate:
    case SIM_FAULT_unlink:
    case SIM_FAULT_footer_corrupt:
    case SIM_FAULT_garbage:
    case SIM_FAULT_read_error:
    case SIM_FAULT_wipe:
    case SIM_FAULT_rollback:
    case SIM_FAULT_manifest_corrupt:
    case SIM_FAULT_emptied:
    case SIM_FAULT_map_corrupt:
    case SIM_FAULT_latent:
    case SIM_FAULT_lost_write:
    case SIM_FAULT_clock_back:
    case SIM_FAULT_misdirected_write:
    case SIM_FAULT_misdirected_read:
        return true;
    default:
        return false;
    }
}

bool damaging_fault_enabled(const struct workload *w)
{
    for (int i = 0; i < SIM_FAULT_COUNT; i++)
        if (fault_is_damaging((enum sim_fault)i) && w->injectors[i].enabled)
            return true;
    return false;
}

/* Configures what a power cut does to the node's disks. Only the weak node gets garbage sectors.
 *
 * R = 3 does not survive two replicas that cannot vote at the same time. One such replica may
 * already exist if the weak node's disk may be damaged, or if a node is joining, because that node
 * may lose its first map. In those cases the other nodes get the setting `prefix_only` (disk.h),
 * with which a power cut never makes a shard suspect. All nodes get it if R is 1. */
static void configure_power_cut(struct workload *w, struct node *node)
{
    const struct injector *garbage = &w->injectors[SIM_FAULT_garbage];
    bool weak = (int32_t)node->index == w->weak_node;
    bool damaged = damaging_fault_enabled(w) || w->joining_node >= 0;
    for (uint32_t i = 0; i < node->shard_count; i++) {
        struct vdisk_faults *faults = vdisk_faults(node->shards[i].disk);
        faults->garbage = weak && garbage->enabled ? garbage->rate_ppm : 0;
        faults->prefix_only = (!weak && damaged) || plan_has_single_replica(&w->plan);
    }
}

static void power_cut(struct workload *w, struct node *node)
{
    configure_power_cut(w, node);
    node_power_cut(node);
}

void node_bring_up(struct workload *w, struct node *node)
{
    struct injector *flip = &w->injectors[SIM_FAULT_flip];
    node_pause(node, 0);
    disk_heal(node);
    if (!node->up) {
        /* Sometimes flip a bit at the very end of the log, where recovery cannot tell corruption
         * from a torn write. */
        if (flip->enabled && (int32_t)node->index == w->weak_node && w->second_weak_node < 0 &&
            !node->cloned && w->swapped_nodes[0] < 0 && one_in(&flip->rng, 2))
            damage_flip_log_end(w->sim, &flip->rng,
                                node->shards[rng_below(&flip->rng, node->shard_count)].disk, 4096);
        inject_while_down(w, node);
        sim_fault(w->sim, SIM_FAULT_restart);
        node_start(node);
        /* If the weak node's manifest or map was zeroed, the node will refuse to start. An admin
         * then wipes and readmits it (manifest), or copies another node's map to it (map). */
        for (uint32_t i = 0; i < node->shard_count && w->corrupt_file == 0; i++)
            if (node->shards[i].corrupt_file != 0 && (int32_t)node->index == w->weak_node)
                admin_restore_soon(w, (enum file_kind)node->shards[i].corrupt_file,
                                   w->corrupt_epoch);
    }
}

/* --- Misplaced data directories --------------------------------------------------------------- */

static struct node *pick_node(struct workload *w, struct kho_random *rng)
{
    return &w->cluster->nodes[rng_below(rng, w->cluster->options.nodes)];
}

void datadirs_restore(struct workload *w)
{
    if (w->swapped_nodes[0] >= 0) {
        struct node *a = &w->cluster->nodes[w->swapped_nodes[0]],
                    *b = &w->cluster->nodes[w->swapped_nodes[1]];
        node_kill(a);
        node_kill(b);
        node_dirs_swap(a, b);
        w->swapped_nodes[0] = w->swapped_nodes[1] = -1;
    }
    if (w->cloned_node >= 0) {
        struct node *node = &w->cluster->nodes[w->cloned_node];
        node_kill(node);
        node_dir_restore(node);
        w->cloned_node = -1;
        w->readmit_pending |= w->recent.daemon != NULL;
        w->recent.daemon = NULL;
    }
}

static void datadir_fault_end(void *owner, uint64_t round)
{
    struct workload *w = owner;
    int32_t nodes[3] = {w->swapped_nodes[0], w->swapped_nodes[1], w->cloned_node};
    if (w->faults_stopped || w->sim->failed || w->round != round)
        return;
    datadirs_restore(w);
    for (int i = 0; i < 3; i++)
        if (nodes[i] >= 0)
            node_bring_up(w, &w->cluster->nodes[nodes[i]]);
    w->faulty_node = -1;
}

/* Swaps the data directories of two nodes, or gives one node a copy of the directory of another,
 * which keeps running. It avoids nodes that an admin may be adding or readmitting, because the map
 * would then record the wrong incarnation. */
static void inject_datadir_fault(struct injector *injector, uint64_t duration_ns)
{
    struct workload *w = injector->workload;
    uint32_t nodes = w->cluster->options.nodes;
    struct node *a = pick_node(w, &injector->rng);
    struct node *b =
        &w->cluster->nodes[(a->index + 1 + rng_below(&injector->rng, nodes - 1)) % nodes];
    const struct map *map = workload_newest_map(w);
    if (!node_serving(a) || !node_serving(b) || w->readmit_pending ||
        workload_map_index(w, map, a) < 0 || workload_map_index(w, map, b) < 0)
        return;
    sim_fault(w->sim, injector->fault);
    node_kill(b);
    if (injector->fault == SIM_FAULT_swap) {
        node_kill(a);
        node_dirs_swap(a, b);
        node_start(a);
        w->swapped_nodes[0] = (int32_t)a->index;
        w->swapped_nodes[1] = (int32_t)b->index;
    } else {
        node_dir_clone(b, a);
        w->cloned_node = (int32_t)b->index;
    }
    if (!w->sim->failed)
        node_start(b);
    w->faulty_node = (int32_t)b->index;
    sim_after(w->sim, duration_ns, datadir_fault_end, w, w->round);
}

/* Returns true if every other node's map has a witness of `node` from after the snapshot.
 * faults_snapshot.c injects the earlier rollbacks. */
static bool snapshot_is_witnessed(const struct workload *w, const struct node *node)
{
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++) {
        const struct node *other = &w->cluster->nodes[i];
        if (!node_serving(other))
            return false;
        for (uint32_t k = 0; k < other->shard_count && other != node; k++) {
            const struct map *map = shard_map(other->shards[k].shard);
            int index = map != NULL ? map_node_by_incarnation(map, &node->incarnation) : -1;
            if (map != NULL &&
                (index < 0 || map_node_witness(map, (uint32_t)index) <= w->snapshot_epoch))
                return false;
        }
    }
    return true;
}

/* Checks that the node on its snapshot gives no promise once its map has the later witness (R16.2).
 * Other replicas usually outvote it, so the history alone would rarely show that. `allowed` is the
 * number that it had given by then, or UINT64_MAX. */
static void watch_snapshot(void *owner, uint64_t allowed)
{
    struct workload *w = owner;
    struct node *node = &w->cluster->nodes[w->weak_node];
    if (w->sim->failed || !node->cloned || !node->up)
        return;
    struct shard *shard = node->shards[0].shard;
    const struct map *map = node_serving(node) ? shard_map(shard) : NULL;
    int index = map != NULL ? map_node_by_incarnation(map, &node->incarnation) : -1;
    uint64_t promises = UINT64_MAX;
    if (index >= 0 && map_node_witness(map, (uint32_t)index) > w->snapshot_epoch) {
        promises = shard_stat(shard, STAT_promises_given);
        if (promises > allowed)
            sim_fail(w->sim, "%s votes although it runs on a snapshot", node->name);
    }
    sim_after(w->sim, 2 * SIM_MS, watch_snapshot, w, promises);
}

/* A new client has not seen a node's longer log, so only the witness protects it. */
static void restart_clients(struct workload *w)
{
    for (uint32_t i = 0; i < w->cluster->options.clients; i++) {
        struct sim_client *sim_client = &w->cluster->clients[i];
        if (sim_client->client == NULL)
            continue;
        sim_client_crash(sim_client);
        sim_client_start(sim_client);
    }
}

/* Takes a snapshot of the running weak node. A later call runs the node on that snapshot for a
 * while, with a repair, until an admin gives it its current directory back. */
static void inject_rollback(struct injector *injector)
{
    struct workload *w = injector->workload;
    struct node *node = &w->cluster->nodes[w->weak_node];
    const struct map *map = workload_newest_map(w);
    if (map == NULL || !admin_may_wipe(w))
        return;
    if (!kho_id_equal(&w->snapshot.identity.incarnation, &node->incarnation)) {
        datadir_copy_fini(&w->snapshot);
        datadir_copy_take(node, &w->snapshot);
        w->snapshot_epoch = map->epoch;
        admin_repair(w);
    } else if (snapshot_is_witnessed(w, node)) {
        sim_trace(w->sim, "fault: %s returns to its snapshot of epoch %llu", node->name,
                  (unsigned long long)w->snapshot_epoch);
        sim_fault(w->sim, injector->fault);
        node_kill(node);
        node_dir_replace(node, &w->snapshot);
        node_start(node);
        if (rng_below(&injector->rng, 4) != 0)
            restart_clients(w);
        w->faulty_node = w->cloned_node = w->weak_node;
        watch_snapshot(w, UINT64_MAX);
        admin_repair(w);
        sim_after(w->sim, rng_between(&injector->rng, SIM_MS, 3 * SIM_S), datadir_fault_end, w,
                  w->round);
    }
}

static void node_fault_end(void *owner, uint64_t number);

/* --- Faults of one node ----------------------------------------------------------------------- */

void node_fault_begin(struct workload *w, const struct node *node, uint64_t ns)
{
    w->faulty_node = (int32_t)node->index;
    sim_after(w->sim, ns, node_fault_end, w, ++w->node_fault_count);
}

static void node_fault_end(void *owner, uint64_t number)
{
    struct workload *w = owner;
    if (w->faults_stopped || w->sim->failed || w->node_fault_count != number)
        return;
    KHO_ASSERT(w->faulty_node >= 0);
    struct node *node = &w->cluster->nodes[w->faulty_node];
    /* A node that is read-only after a failed write needs a restart. */
    if (node->up && node_stat(node, STAT_readonly) != 0)
        node_kill(node);
    vnet_block(w->cluster->net, UINT32_MAX, node->index, true, false);
    vnet_block(w->cluster->net, UINT32_MAX, node->index, false, false);
    if (node->stopping) {
        sim_after(w->sim, 10 * SIM_MS, node_fault_end, w, number);
        return;
    }
    node_bring_up(w, node);
    w->faulty_node = -1;
}

static void outage_end(void *owner, uint64_t round)
{
    struct workload *w = owner;
    if (w->faults_stopped || w->sim->failed || w->round != round)
        return;
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        if (!w->cluster->nodes[i].up)
            node_bring_up(w, &w->cluster->nodes[i]);
    w->faulty_node = -1;
    w->outage = false;
}

static void site_power_cut(struct injector *injector)
{
    struct workload *w = injector->workload;
    sim_fault(w->sim, SIM_FAULT_site_power);
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        power_cut(w, &w->cluster->nodes[i]);
    w->faulty_node = 0;
    w->outage = true;
    sim_after(w->sim,
              rng_between(&injector->rng, 10 * SIM_MS,
                          one_in(&injector->rng, 4) ? 3 * SIM_S : 300 * SIM_MS),
              outage_end, w, w->round);
}

/* Cuts the power of all nodes in the zone, or on the machine, of `chosen`. If there are enough
 * zones, no partition has two replicas in one zone, so each partition loses at most one replica. */
static void zone_power_cut(struct injector *injector, const struct node *chosen)
{
    struct workload *w = injector->workload;
    const struct map *map = workload_newest_map(w);
    int index = workload_map_index(w, map, chosen);
    struct map_node chosen_entry, node;
    if ((w->cluster->options.zones == 0 && !w->cluster->options.machines) || map == NULL ||
        index < 0)
        return;
    map_node(map, (uint32_t)index, &chosen_entry);
    sim_trace(w->sim, "fault: no power in zone %s", chosen_entry.zone);
    sim_fault(w->sim, SIM_FAULT_zone_power);
    /* A bit per node in the zone. The set is collected before any power cut, because `map` may be
     * owned by one of these nodes and would be freed with it. */
    uint32_t zone_mask = 0;
    for (uint32_t i = 0; i < map->node_count; i++) {
        map_node(map, i, &node);
        if (membership_fail_together(w, &node, &chosen_entry))
            zone_mask |= 1u << workload_node_at(w, map, i)->index;
    }
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++)
        if ((zone_mask >> i & 1) != 0)
            power_cut(w, &w->cluster->nodes[i]);
    w->faulty_node = (int32_t)chosen->index;
    w->outage = true;
    sim_after(w->sim, rng_between(&injector->rng, 10 * SIM_MS, 3 * SIM_S), outage_end, w, w->round);
}

static void inject_network_partition(struct injector *injector, struct node *node)
{
    struct workload *w = injector->workload;
    bool one_way = injector->fault == SIM_FAULT_one_way, to_node = one_in(&injector->rng, 2);
    uint32_t client = one_in(&injector->rng, 2)
                          ? UINT32_MAX
                          : (uint32_t)rng_below(&injector->rng, w->cluster->options.clients);
    sim_trace(w->sim, "fault: %s is cut off from client %d%s", node->name, (int)client,
              !one_way  ? ""
              : to_node ? ", only towards the node"
                        : ", only towards the client");
    sim_fault(w->sim, injector->fault);
    if (!one_way || to_node)
        vnet_block(w->cluster->net, client, node->index, true, true);
    if (!one_way || !to_node)
        vnet_block(w->cluster->net, client, node->index, false, true);
}

/* Makes a disk of the node report errors, run out of space or become slow. */
static void inject_disk_failure(struct injector *injector, struct node *node)
{
    struct workload *w = injector->workload;
    struct vdisk *disk = node->shards[rng_below(&injector->rng, node->shard_count)].disk;
    struct vdisk_faults *faults = vdisk_faults(disk);
    uint32_t rate = (uint32_t)rng_between(&injector->rng, 10000, 1000000);
    sim_trace(w->sim, "fault: the disk of %s fails (%s)", node->name,
              sim_fault_name(injector->fault));
    switch (injector->fault) {
    case SIM_FAULT_write_error:
        faults->write_error = rate;
        break;
    case SIM_FAULT_sync_error:
        faults->sync_error = rate;
        break;
    case SIM_FAULT_slow_disk:
        faults->slow = kho_max(rate, 100000) / 2;
        break;
    default:
        KHO_ASSERT(injector->fault == SIM_FAULT_no_space);
        /* Leave no space for another segment, or not even for a small file. */
        faults->full = true;
        faults->space_max = vdisk_space_used(disk) +
                            (one_in(&injector->rng, 2)
                                 ? rng_below(&injector->rng, 4096)
                                 : rng_below(&injector->rng, w->cluster->options.segment_bytes));
    }
}

/* Plans a crash in the middle of a step, right after the node has submitted a random number of
 * operations of a random kind. Later operations are never performed. With `power`, the crash is a
 * power cut instead of a kill. */
static void schedule_crash(struct injector *injector, struct node *node, bool power)
{
    static const uint8_t kinds[] = {0,       OP_WRITE,    OP_WRITE,  OP_WRITE,    OP_WRITE, OP_SEND,
                                    OP_SYNC, OP_ALLOCATE, OP_RENAME, OP_SYNC_DIR, OP_UNLINK};
    node->crash_op_kind = kinds[rng_below(&injector->rng, KHO_COUNT_OF(kinds))];
    if (power && one_in(&injector->rng, 2))
        /* Crash during a write, so that the power cut can tear it. */
        node->crash_op_kind = OP_WRITE;
    node->crash_after_ops =
        (uint32_t)rng_between(&injector->rng, 1, node->crash_op_kind == 0 ? 30 : 4);
    node->crash_is_power_cut = power;
}

/* The callback cluster.may_crash: decides whether the node may crash now, in the middle of a
 * step. */
static bool may_crash(void *owner, struct node *node)
{
    struct workload *w = owner;
    struct injector *injector = &w->injectors[SIM_FAULT_kill_step];
    if (w->faults_stopped || w->outage || w->swapped_nodes[0] >= 0 || w->cloned_node >= 0 ||
        (w->faulty_node >= 0 && w->faulty_node != (int32_t)node->index))
        return false;
    if (node->crash_is_power_cut)
        configure_power_cut(w, node);
    node_fault_begin(w, node, rng_between(&injector->rng, SIM_MS, 300 * SIM_MS));
    return true;
}

void inject_stale_data(struct injector *injector)
{
    struct cluster *cluster = injector->workload->cluster;
    for (uint32_t i = 0; i < cluster->options.nodes; i++)
        cluster->nodes[i].crash_on_zeroing = true;
}

void inject_garbage(struct injector *injector)
{
    struct node *node = &injector->workload->cluster->nodes[injector->workload->weak_node];
    schedule_crash(injector, node, true);
    node->crash_op_kind = OP_WRITE;
}

void node_faults_init(struct workload *w)
{
    w->cluster->may_crash = may_crash;
    w->cluster->on_loss_in_window = crash_window_exempt;
    w->cluster->owner = w;
}

void inject_node_down(struct injector *injector, struct node *node)
{
    uint64_t how = rng_below(&injector->rng, 4);
    if (how == 0)
        node_kill(node);
    else if (how == 1)
        power_cut(injector->workload, node);
    else
        node_stop(node);
    node_fault_begin(injector->workload, node, rng_between(&injector->rng, SIM_MS, 300 * SIM_MS));
}

void inject_node_fault(struct injector *injector)
{
    struct workload *w = injector->workload;
    struct node *node = pick_node(w, &injector->rng);
    uint64_t duration_ns =
        rng_between(&injector->rng, SIM_MS, (one_in(&injector->rng, 8) ? 4 * SIM_S : 300 * SIM_MS));
    if (w->injectors[SIM_FAULT_garbage].enabled && one_in(&injector->rng, 2))
        node = &w->cluster->nodes[w->weak_node];
    if (injector->fault == SIM_FAULT_kill_step ||
        (injector->fault == SIM_FAULT_power && !one_in(&injector->rng, 4))) {
        schedule_crash(injector, node,
                       injector->fault == SIM_FAULT_power || one_in(&injector->rng, 2));
        return;
    }
    if (w->faulty_node >= 0 || !node_serving(node))
        return;
    switch (injector->fault) {
    case SIM_FAULT_site_power:
        site_power_cut(injector);
        return;
    case SIM_FAULT_zone_power:
        zone_power_cut(injector, node);
        return;
    case SIM_FAULT_swap:
    case SIM_FAULT_clone:
        inject_datadir_fault(injector, duration_ns);
        return;
    case SIM_FAULT_rollback:
        inject_rollback(injector);
        return;
    case SIM_FAULT_kill:
        node_kill(node);
        break;
    case SIM_FAULT_power:
        power_cut(w, node);
        break;
    case SIM_FAULT_stop:
        node_stop(node);
        break;
    case SIM_FAULT_long_pause:
        /* A long pause blocks all other node faults, so it may begin only after a quarter of the
         * round's calls have started. */
        if (w->calls_left > w->plan.calls / 4 * 3)
            return;
        duration_ns = rng_between(&injector->rng, 60, 120) * SIM_S;
        sim_fault(w->sim, SIM_FAULT_long_pause);
        w->paused_until = w->sim->now_ns + duration_ns;
        node_pause(node, duration_ns);
        break;
    case SIM_FAULT_pause:
        node_pause(node, duration_ns);
        break;
    case SIM_FAULT_partition:
    case SIM_FAULT_one_way:
        inject_network_partition(injector, node);
        break;
    default:
        inject_disk_failure(injector, node);
        duration_ns *= 4;
        if (injector->fault == SIM_FAULT_no_space || one_in(&injector->rng, 2)) {
            /* Restart the node, because a start does more writes and syncs than an hour of idling,
             * and is therefore likely to hit the disk fault. */
            node_kill(node);
            node_start(node);
        }
    }
    node_fault_begin(w, node, duration_ns);
}

void nodes_remove_stray_files(struct workload *w)
{
    for (uint32_t i = 0; i < w->cluster->options.nodes; i++) {
        struct node *node = &w->cluster->nodes[i];
        for (uint32_t k = 0; k < node->shard_count && node->up && !w->sim->failed; k++) {
            const struct node_shard *s = &node->shards[k];
            const struct file_name name = {.kind = FILE_SEGMENT, .id = s->stray_segment};
            if (name.id == 0 || !vdisk_ever_damaged(s->disk))
                continue;
            sim_trace(w->sim, "admin: deletes a stray file of %s.%u", node->name, k);
            node_kill(node);
            vdisk_unlink(s->disk, name);
            node_bring_up(w, node);
            if (!node_wait_serving(node, 900 * SIM_S))
                sim_fail(w->sim, "%s does not restart: %s", node->name, node->failure);
        }
    }
}
