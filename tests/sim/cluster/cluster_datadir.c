/* cluster_folder.c: what befalls the folders of nodes that are down: made anew, swapped, copied. */
#include "tests/sim/cluster/cluster.h"

void node_wipe(struct node *node)
{
    struct kho_random dice;
    KHO_ASSERT(!node->up);
    for (uint32_t i = 0; i < node->shard_count; i++)
        vdisk_wipe(node->shards[i].disk);
    sim_dice(node->cluster->sim, "folder", (uint64_t)node->index << 32 | node->life, &dice);
    node->incarnation = kho_random_id(&dice);
    sim_trace(node->cluster->sim, "fault: the folder of %s is made anew", node->name);
}

static void folder_take(struct node *node, struct vdisk *const *disks, struct kho_id incarnation)
{
    node->incarnation = incarnation;
    for (uint32_t i = 0; i < node->shard_count; i++) {
        node->shards[i].disk = disks[i];
        vdisk_owner(disks[i], &node->shards[i]);
    }
    node->disk = node->shards[0].disk;
}

static void folder_of(const struct node *node, struct vdisk **ret_disks)
{
    for (uint32_t i = 0; i < node->shard_count; i++)
        ret_disks[i] = node->shards[i].disk;
}

void node_folders_swap(struct node *a, struct node *b)
{
    struct vdisk *of_a[NODE_SHARDS_MAX], *of_b[NODE_SHARDS_MAX];
    struct kho_id incarnation = a->incarnation;
    KHO_ASSERT(!a->up && !b->up);
    folder_of(a, of_a);
    folder_of(b, of_b);
    folder_take(a, of_b, b->incarnation);
    folder_take(b, of_a, incarnation);
    sim_trace(a->cluster->sim, "fault: %s and %s get each other's folders", a->name, b->name);
}

void node_folder_clone(struct node *node, const struct node *from)
{
    struct vdisk *clones[NODE_SHARDS_MAX];
    KHO_ASSERT(!node->up && !node->cloned);
    folder_of(node, node->own_disks);
    node->own_incarnation = node->incarnation;
    node->cloned = true;
    for (uint32_t i = 0; i < node->shard_count; i++) {
        char name[32];
        snprintf(name, sizeof name, "c%u.%u", node->index, i);
        clones[i] = vdisk_clone(from->shards[i].disk, name);
    }
    folder_take(node, clones, from->incarnation);
    sim_trace(node->cluster->sim, "fault: %s gets a copy of the folder of %s", node->name,
              from->name);
}

void node_folder_own(struct node *node)
{
    KHO_ASSERT(!node->up && node->cloned);
    struct cluster *cluster = node->cluster;
    size_t count = cluster->given_back_count + node->shard_count;
    cluster->given_back = realloc(cluster->given_back, count * sizeof(struct vdisk *));
    KHO_ASSERT(cluster->given_back != NULL);
    for (uint32_t i = 0; i < node->shard_count; i++) {
        vdisk_wipe(node->shards[i].disk);
        cluster->given_back[cluster->given_back_count++] = node->shards[i].disk;
    }
    folder_take(node, node->own_disks, node->own_incarnation);
    node->cloned = false;
    sim_trace(node->cluster->sim, "%s has its own folder again", node->name);
}
