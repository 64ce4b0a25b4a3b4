/* faults_disk.c: injects corruption and wrong I/O results, only on the disks of weak nodes. */
#include "tests/sim/workload/actions/faults_disk.h"

#include "tests/sim/disk/damage.h"
#include "tests/sim/disk/medium_file.h"
#include "tests/sim/workload/actions/admin.h"
#include "tests/sim/workload/actions/faults_node.h"

void disk_heal(struct node *node)
{
    for (uint32_t i = 0; i < node->shard_count; i++) {
        struct vdisk_faults *faults = vdisk_faults(node->shards[i].disk);
        faults->read_error = faults->write_error = faults->sync_error = faults->garbage = 0;
        faults->lost_write = faults->misdirected_write = faults->misdirected_read = 0;
        faults->slow = 0;
        faults->full = false;
        faults->tight_bytes = 0;
        faults->space_max = 1ull << 40;
    }
}

/* Sets the fault rates that inject_disk_fault() has raised back to 0, on all disks of the node. */
static void disk_faults_end(void *owner, uint64_t index)
{
    struct workload *w = owner;
    struct node *node = &w->cluster->nodes[index];
    for (uint32_t i = 0; i < node->shard_count; i++) {
        struct vdisk_faults *faults = vdisk_faults(node->shards[i].disk);
        faults->lost_write = faults->misdirected_write = faults->misdirected_read = 0;
        faults->read_error = 0;
    }
}

/* Removes all files of a shard. Its node keeps its identity. */
static void empty_shard(struct workload *w, const struct node_shard *s)
{
    struct file_found file;
    sim_trace(w->sim, "fault: %s.%u loses all its files", s->node->name, s->number);
    while (vdisk_list(s->disk, &file, 1) > 0)
        vdisk_unlink(s->disk, file.name);
}

/* The node is killed first, because a running node replaces its manifest and its map from time to
 * time, which would hide the damage. */
void inject_file_damage(struct injector *injector)
{
    struct workload *w = injector->workload;
    struct node *node = &w->cluster->nodes[w->weak_node];
    enum file_kind kind = injector->fault == SIM_FAULT_map_corrupt ? FILE_MAP : FILE_MANIFEST;
    const struct map *map = workload_newest_map(w);
    if (!admin_may_wipe(w) || map == NULL || admin_map_from_other_node(w, map->epoch) == NULL)
        return;
    uint64_t epoch = map->epoch;
    struct node_shard *s = &node->shards[rng_below(&injector->rng, node->shard_count)];
    enum damage_kind damage = (enum damage_kind)rng_below(&injector->rng, DAMAGE_KINDS);
    node_kill(node);
    if (injector->fault == SIM_FAULT_emptied)
        empty_shard(w, s);
    else
        damage_file(w->sim, &injector->rng, s->disk, kind, damage);
    node_start(node);
    if (s->corrupt_file == 0)
        return; /* the changed bytes are irrelevant to the node */
    sim_fault(w->sim, injector->fault);
    admin_restore_soon(w, kind, epoch);
}

void inject_footer_damage(struct injector *injector)
{
    struct workload *w = injector->workload;
    struct node *node = &w->cluster->nodes[w->weak_node];
    if (node->cloned || w->swapped_nodes[0] >= 0)
        return;
    struct node_shard *s = &node->shards[rng_below(&injector->rng, node->shard_count)];
    struct medium_owner owner = {.incarnation = node->incarnation, .shard = s->number};
    if (damage_footer(w->sim, &injector->rng, s->disk, &owner))
        sim_fault(w->sim, injector->fault);
}

static struct vdisk *pick_disk(struct injector *injector, const struct node *node)
{
    return node->shards[rng_below(&injector->rng, node->shard_count)].disk;
}

/* Zeroes a part of the log, and sometimes also the checkpoint that records how far the log was
 * durable. Only the first weak node ever loses its checkpoint: if two replicas lost the same writes
 * and their checkpoints, no node could detect the loss. */
static void zero_log(struct injector *injector, const struct node *node)
{
    struct workload *w = injector->workload;
    struct vdisk *disk = pick_disk(injector, node);
    damage_zero_segment(w->sim, &injector->rng, disk);
    if ((int32_t)node->index == w->weak_node && rng_below(&injector->rng, 8) == 0)
        damage_zero_checkpoint(w->sim, disk);
}

void inject_zeroing(struct injector *injector)
{
    struct workload *w = injector->workload;
    bool second = w->second_weak_node >= 0 && rng_below(&injector->rng, 2) == 0;
    struct node *node = &w->cluster->nodes[second ? w->second_weak_node : w->weak_node];
    const struct map *map = workload_newest_map(w);
    uint64_t choice = rng_below(&injector->rng, 12);
    if (node->cloned || w->swapped_nodes[0] >= 0)
        return;
    if (choice < 6)
        zero_log(injector, node);
    if (choice < 4 || w->faulty_node >= 0 || !node_serving(node))
        return;
    /* After this damage the node refuses to start, so an admin must be able to restore it. */
    if (choice == 11 && !second && admin_may_wipe(w) && map != NULL &&
        admin_map_from_other_node(w, map->epoch) != NULL) {
        struct file_name name = {.kind =
                                     rng_below(&injector->rng, 2) == 0 ? FILE_MANIFEST : FILE_MAP};
        w->corrupt_epoch = map->epoch;
        damage_zero(w->sim, &injector->rng, pick_disk(injector, node), name);
    }
    inject_node_down(injector, node);
}

void inject_while_down(struct workload *w, struct node *node)
{
    struct injector *zero = &w->injectors[SIM_FAULT_zero];
    if (!node_is_weak(w, node) || node->cloned || w->swapped_nodes[0] >= 0)
        return;
    uint64_t choice = zero->enabled ? rng_below(&zero->rng, 4) : 3;
    if (choice == 0)
        zero_log(zero, node);
    else if (choice < 3)
        damage_zero_tail(w->sim, &zero->rng, pick_disk(zero, node));
    for (int fault = SIM_FAULT_truncate; fault <= SIM_FAULT_unlink; fault++) {
        struct injector *injector = &w->injectors[fault];
        if (injector->enabled && (int32_t)node->index == w->weak_node &&
            rng_below(&injector->rng, 8) == 0)
            damage_shorten(w->sim, &injector->rng, pick_disk(injector, node),
                           fault == SIM_FAULT_unlink);
    }
}

void inject_disk_fault(struct injector *injector)
{
    struct workload *w = injector->workload;
    struct node *node = &w->cluster->nodes[w->weak_node];
    if (w->second_weak_node >= 0 && rng_below(&injector->rng, 2) == 0)
        node = &w->cluster->nodes[w->second_weak_node];
    /* With two weak nodes, the newest segment is never damaged. Recovery discards a damaged end of
     * the log and relies on the other replicas to restore it, but here a second replica may be
     * damaged too. */
    bool sealed_only = w->second_weak_node >= 0;
    struct vdisk *disk = node->shards[rng_below(&injector->rng, node->shard_count)].disk;
    struct vdisk_faults *faults = vdisk_faults(disk);
    uint32_t rate = (uint32_t)rng_between(&injector->rng, 10000, 300000);
    if (node->cloned || w->swapped_nodes[0] >= 0)
        return;
    switch (injector->fault) {
    case SIM_FAULT_flip:
        if (sealed_only)
            damage_flip_sealed(w->sim, &injector->rng, disk);
        else
            damage_flip(w->sim, &injector->rng, disk);
        return;
    case SIM_FAULT_latent:
        damage_unreadable(w->sim, &injector->rng, disk, sealed_only);
        return;
    case SIM_FAULT_lost_write:
        faults->lost_write = rate;
        break;
    case SIM_FAULT_misdirected_write:
        faults->misdirected_write = rate;
        break;
    case SIM_FAULT_misdirected_read:
        if (!node_serving(node))
            return; /* recovery cannot detect this fault at the end of the log */
        /* The rate is tripled, because caches serve most reads and few reach the disk. */
        faults->misdirected_read = 3 * rate;
        break;
    default:
        KHO_ASSERT(injector->fault == SIM_FAULT_read_error);
        if (!node_serving(node))
            return;
        faults->read_error = rate;
    }
    sim_trace(w->sim, "fault: the disk of %s starts to misbehave (%s)", node->name,
              sim_fault_name(injector->fault));
    sim_after(w->sim, rng_between(&injector->rng, SIM_MS, 2 * SIM_S), disk_faults_end, w,
              node->index);
}
