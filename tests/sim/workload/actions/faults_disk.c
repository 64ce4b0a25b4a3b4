/* trouble_disk.c: damage, and disks that lie; those of weak nodes only. */
#include "tests/sim/workload/actions/faults_disk.h"

#include "tests/sim/check/medium_check.h"
#include "tests/sim/disk/damage.h"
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
        faults->space_max = 1ull << 40;
    }
}

/* Rates end after a while. */
static void lies_end(void *owner, uint64_t index)
{
    struct workload *w = owner;
    struct node *node = &w->cluster->nodes[index];
    for (uint32_t i = 0; i < node->shard_count; i++) {
        struct vdisk_faults *faults = vdisk_faults(node->shards[i].disk);
        faults->lost_write = faults->misdirected_write = faults->misdirected_read = 0;
        faults->read_error = 0;
    }
}

/* A node that runs replaces both files now and then, and would hide what befell them. */
void trouble_file(struct trouble *t)
{
    struct workload *w = t->workload;
    struct node *node = &w->cluster->nodes[w->weak];
    bool manifest = t->fault == SIM_FAULT_manifest_rot;
    enum file_kind kind = manifest ? FILE_MANIFEST : FILE_MAP;
    const struct map *map = workload_map(w);
    if (!admin_may_wipe(w) || map == NULL || admin_map_elsewhere(w, map->epoch) == NULL)
        return;
    uint64_t epoch = map->epoch;
    struct node_shard *s = &node->shards[dice_below(&t->dice, node->shard_count)];
    enum damage_way way = (enum damage_way)dice_below(&t->dice, DAMAGE_WAYS);
    node_kill(node);
    damage_file(w->sim, &t->dice, s->disk, kind, way);
    node_start(node);
    if (s->broken == 0)
        return; /* what was changed there counts for nothing */
    sim_fault(w->sim, t->fault);
    admin_mend_soon(w, kind, epoch);
}

void trouble_footer(struct trouble *t)
{
    struct workload *w = t->workload;
    struct node *node = &w->cluster->nodes[w->weak];
    if (node->cloned || w->swapped[0] >= 0)
        return;
    struct node_shard *s = &node->shards[dice_below(&t->dice, node->shard_count)];
    struct medium_owner owner = {.incarnation = node->incarnation, .shard = s->number};
    if (damage_footer(w->sim, &t->dice, s->disk, &owner))
        sim_fault(w->sim, t->fault);
}

static struct vdisk *disk_draw(struct trouble *t, const struct node *node)
{
    return node->shards[dice_below(&t->dice, node->shard_count)].disk;
}

/* Zeroes a part of the log and sometimes the checkpoint with it. Only one node loses its
 * checkpoint: if two replicas lose the same writes and their checkpoints, nothing is left to show
 * the loss. */
static void zero_log(struct trouble *t, const struct node *node)
{
    struct workload *w = t->workload;
    struct vdisk *disk = disk_draw(t, node);
    damage_zero_segment(w->sim, &t->dice, disk);
    if ((int32_t)node->index == w->weak && dice_below(&t->dice, 8) == 0)
        damage_zero_checkpoint(w->sim, disk);
}

void trouble_zero(struct trouble *t)
{
    struct workload *w = t->workload;
    bool second = w->weaker >= 0 && dice_below(&t->dice, 2) == 0;
    struct node *node = &w->cluster->nodes[second ? w->weaker : w->weak];
    const struct map *map = workload_map(w);
    uint64_t what = dice_below(&t->dice, 12);
    if (node->cloned || w->swapped[0] >= 0)
        return;
    if (what < 6)
        zero_log(t, node);
    if (what < 4 || w->troubled >= 0 || !node_serving(node))
        return;
    /* After this damage the node refuses to start, so an admin must be able to restore it. */
    if (what == 11 && !second && admin_may_wipe(w) && map != NULL &&
        admin_map_elsewhere(w, map->epoch) != NULL) {
        struct file_name name = {.kind = dice_below(&t->dice, 2) == 0 ? FILE_MANIFEST : FILE_MAP};
        w->rotten_epoch = map->epoch;
        damage_zero(w->sim, &t->dice, disk_draw(t, node), name);
    }
    trouble_down(t, node);
}

void trouble_while_down(struct workload *w, struct node *node)
{
    struct trouble *zero = &w->troubles[SIM_FAULT_zero];
    if (!node_weak(w, node) || node->cloned || w->swapped[0] >= 0)
        return;
    uint64_t what = zero->on ? dice_below(&zero->dice, 4) : 3;
    if (what == 0)
        zero_log(zero, node);
    else if (what < 3)
        damage_zero_tail(w->sim, &zero->dice, disk_draw(zero, node));
    for (int fault = SIM_FAULT_truncate; fault <= SIM_FAULT_unlink; fault++) {
        struct trouble *t = &w->troubles[fault];
        if (t->on && (int32_t)node->index == w->weak && dice_below(&t->dice, 8) == 0)
            damage_shorten(w->sim, &t->dice, disk_draw(t, node), fault == SIM_FAULT_unlink);
    }
}

/* The key of an append is not known before it ends, and may then belong to any shard. */
static bool key_in_shard(const struct workload *w, uint32_t key, const struct node_shard *s)
{
    for (size_t i = 0; i < w->slot_count; i++)
        if (w->slots[i].history_key == key)
            return medium_partition(w, &w->slots[i]) % s->node->shard_count == s->number;
    return true;
}

void trouble_window_hit(void *workload, const struct node_shard *s, uint64_t since_ns,
                        uint64_t until_ns)
{
    struct workload *w = workload;
    for (size_t i = 0; i < w->history.count; i++) {
        const struct history_op *op = &w->history.ops[i];
        if (op->excused || op->begun_ns > until_ns || op->ended_ns < since_ns ||
            !key_in_shard(w, op->key, s))
            continue;
        w->checked.excused += op->end == HISTORY_OK || op->end == HISTORY_OPEN;
        history_excuse(&w->history, i);
    }
}

void trouble_disk(struct trouble *t)
{
    struct workload *w = t->workload;
    struct node *node = &w->cluster->nodes[w->weak];
    if (w->weaker >= 0 && dice_below(&t->dice, 2) == 0)
        node = &w->cluster->nodes[w->weaker];
    /* Where two are damaged, the end of a log isn't: what is dropped there is for others to know.
     */
    bool sealed = w->weaker >= 0;
    struct vdisk *disk = node->shards[dice_below(&t->dice, node->shard_count)].disk;
    struct vdisk_faults *faults = vdisk_faults(disk);
    uint32_t rate = (uint32_t)dice_between(&t->dice, 10000, 300000);
    if (node->cloned || w->swapped[0] >= 0)
        return;
    switch (t->fault) {
    case SIM_FAULT_flip:
        if (sealed)
            damage_flip_sealed(w->sim, &t->dice, disk);
        else
            damage_flip(w->sim, &t->dice, disk);
        return;
    case SIM_FAULT_latent:
        damage_spoil(w->sim, &t->dice, disk, sealed);
        return;
    case SIM_FAULT_lost_write:
        faults->lost_write = rate;
        break;
    case SIM_FAULT_misdirected_write:
        faults->misdirected_write = rate;
        break;
    case SIM_FAULT_misdirected_read:
        if (!node_serving(node))
            return; /* what is read at a start decides where the log ends */
        faults->misdirected_read = 3 * rate; /* caches leave few reads */
        break;
    default:
        KHO_ASSERT(t->fault == SIM_FAULT_read_error);
        if (!node_serving(node))
            return;
        faults->read_error = rate;
    }
    sim_trace(w->sim, "fault: the disk of %s lies (%s)", node->name, sim_fault_name(t->fault));
    sim_after(w->sim, dice_between(&t->dice, SIM_MS, 2 * SIM_S), lies_end, w, node->index);
}
