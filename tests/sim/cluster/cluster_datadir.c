/* cluster_datadir.c: formats, wipes, swaps and clones the data directories of nodes that are down.
 */
#include "tests/sim/cluster/cluster_internal.h"

#include "node/base/blank_manifest.h"

void node_format(struct node *node)
{
    for (uint32_t i = 0; i < node->shard_count; i++) {
        uint8_t bytes[BLANK_MANIFEST_SIZE];
        blank_manifest_encode(&node->incarnation, i, bytes);
        vdisk_put_file(node->shards[i].disk, (struct file_name){.kind = FILE_MANIFEST}, bytes,
                       sizeof bytes);
    }
}

void node_wipe(struct node *node)
{
    struct kho_random rng;
    KHO_ASSERT(!node->up);
    CLUSTER_OBSERVE(node->cluster, wiping, node);
    for (uint32_t i = 0; i < node->shard_count; i++)
        vdisk_wipe(node->shards[i].disk);
    sim_rng(node->cluster->sim, "incarnation", (uint64_t)node->index << 32 | node->generation,
            &rng);
    node->incarnation = kho_random_id(&rng);
    node_format(node);
    sim_trace(node->cluster->sim, "fault: the data directory of %s is reinitialised", node->name);
}

static struct datadir_identity identity_of(const struct node *node)
{
    struct datadir_identity identity = {.keyring = node->keyring, .incarnation = node->incarnation};
    memcpy(identity.node_key, node->credentials.crypto.node_key, sizeof identity.node_key);
    return identity;
}

static void datadir_attach(struct node *node, struct vdisk *const *disks,
                           struct datadir_identity identity)
{
    node->keyring = identity.keyring;
    node->incarnation = identity.incarnation;
    memcpy(node->credentials.crypto.node_key, identity.node_key, sizeof identity.node_key);
    for (uint32_t i = 0; i < node->shard_count; i++) {
        node->shards[i].disk = disks[i];
        vdisk_set_owner(disks[i], &node->shards[i]);
    }
    node->disk = node->shards[0].disk;
}

static void datadir_disks(const struct node *node, struct vdisk **ret_disks)
{
    for (uint32_t i = 0; i < node->shard_count; i++)
        ret_disks[i] = node->shards[i].disk;
}

void node_dirs_swap(struct node *a, struct node *b)
{
    struct vdisk *of_a[NODE_SHARDS_MAX], *of_b[NODE_SHARDS_MAX];
    struct datadir_identity identity = identity_of(a);
    KHO_ASSERT(!a->up && !b->up);
    datadir_disks(a, of_a);
    datadir_disks(b, of_b);
    datadir_attach(a, of_b, identity_of(b));
    datadir_attach(b, of_a, identity);
    sim_trace(a->cluster->sim, "fault: %s and %s swap their data directories", a->name, b->name);
}

void datadir_copy_take(const struct node *node, struct datadir_copy *ret_copy)
{
    *ret_copy = (struct datadir_copy){.identity = identity_of(node)};
    for (uint32_t i = 0; i < node->shard_count; i++) {
        char name[32];
        snprintf(name, sizeof name, "c%u.%u", node->index, i);
        ret_copy->disks[i] = vdisk_clone(node->shards[i].disk, name);
    }
}

void datadir_copy_fini(struct datadir_copy *copy)
{
    for (uint32_t i = 0; i < NODE_SHARDS_MAX && copy->disks[i] != NULL; i++)
        vdisk_destroy(copy->disks[i]);
    *copy = (struct datadir_copy){0};
}

void node_dir_replace(struct node *node, struct datadir_copy *copy)
{
    KHO_ASSERT(!node->up && !node->cloned);
    datadir_disks(node, node->own_disks);
    node->own_identity = identity_of(node);
    node->cloned = true;
    datadir_attach(node, copy->disks, copy->identity);
    *copy = (struct datadir_copy){0};
}

void node_dir_clone(struct node *node, const struct node *from)
{
    struct datadir_copy copy;
    datadir_copy_take(from, &copy);
    node_dir_replace(node, &copy);
    sim_trace(node->cluster->sim, "fault: %s gets a copy of the data directory of %s", node->name,
              from->name);
}

void node_dir_restore(struct node *node)
{
    KHO_ASSERT(!node->up && node->cloned);
    struct cluster *cluster = node->cluster;
    CLUSTER_OBSERVE(cluster, wiping, node);
    size_t count = cluster->unused_disk_count + node->shard_count;
    cluster->unused_disks = realloc(cluster->unused_disks, count * sizeof(struct vdisk *));
    KHO_ASSERT(cluster->unused_disks != NULL);
    for (uint32_t i = 0; i < node->shard_count; i++) {
        vdisk_wipe(node->shards[i].disk);
        cluster->unused_disks[cluster->unused_disk_count++] = node->shards[i].disk;
    }
    datadir_attach(node, node->own_disks, node->own_identity);
    node->cloned = false;
    sim_trace(node->cluster->sim, "%s has its own data directory again", node->name);
}
