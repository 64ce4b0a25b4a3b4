/* sim_hooks.c: sits between the simulator and the cores, tracks whose code is running, and makes
 * ops fail.
 *
 * The linker redirects the simulator's calls here (--wrap). Nodes are identified by their
 * incarnation and numbered in order of appearance. The first is owner 0, the only one that gets
 * failures. A failing op has either no effect or, with FAILURE_DONE, its full effect. */
#include "tests/failure/inject/failure.h"

#include "node/shard.h"
#include <errno.h>

#include "tests/sim/disk/disk.h"
#include "tests/sim/net/net.h"

enum { OWNERS = 64, SHARDS = 64, DISKS = 64 };

static struct kho_id nodes[OWNERS];
static int node_count;
static struct {
    const struct shard *shard;
    int owner;
} shards[SHARDS];
static struct disk_owner {
    const struct vdisk *disk;
    vdisk_done done;
    void *arg;
} disks[DISKS];
static bool refused[VNET_CLIENTS_MAX][VNET_CONNS_MAX]; /* handles whose connect was made to fail */
static const struct vnet_callbacks *net_callbacks;
static void *net_owner;

static int node_of(const struct kho_id *incarnation)
{
    for (int i = 0; i < node_count; i++)
        if (kho_id_equal(&nodes[i], incarnation))
            return i;
    KHO_ASSERT(node_count < OWNERS);
    nodes[node_count] = *incarnation;
    return node_count++;
}

static int owner_of(const struct shard *shard)
{
    for (int i = 0; i < SHARDS; i++)
        if (shards[i].shard == shard)
            return shards[i].owner;
    KHO_ASSERT(!"the shard was not created by shard_create()");
}

/* --- Shards ----------------------------------------------------------------------------------- */

/* clang-format off */
int __real_shard_create(const struct shard_options *options, struct shard **ret_shard);
int __wrap_shard_create(const struct shard_options *options, struct shard **ret_shard);
void __real_shard_destroy(struct shard *shard);
void __wrap_shard_destroy(struct shard *shard);
int __real_shard_map_set(struct shard *shard, const uint8_t *bytes, size_t length, struct kho_now now);
int __wrap_shard_map_set(struct shard *shard, const uint8_t *bytes, size_t length, struct kho_now now);

#define WRAP(name, parameters, arguments)                                                          \
    void __real_##name parameters;                                                                 \
    void __wrap_##name parameters;                                                                 \
    void __wrap_##name parameters                                                                  \
    {                                                                                              \
        int before = failure_owner(owner_of(shard));                                               \
        __real_##name arguments;                                                                   \
        failure_owner(before);                                                                     \
    }
WRAP(shard_start, (struct shard *shard, const struct file_found *files, size_t count, struct kho_now now), (shard, files, count, now))
WRAP(shard_accepted, (struct shard *shard, int32_t conn, const struct wire_hello_client *hello, struct kho_now now), (shard, conn, hello, now))
WRAP(shard_received, (struct shard *shard, int32_t conn, const uint8_t *bytes, size_t len, struct kho_now now), (shard, conn, bytes, len, now))
WRAP(shard_disconnected, (struct shard *shard, int32_t conn, struct kho_now now), (shard, conn, now))
WRAP(shard_completed, (struct shard *shard, struct op *op, struct kho_now now), (shard, op, now))
WRAP(shard_tick, (struct shard *shard, struct kho_now now), (shard, now))
WRAP(shard_step_end, (struct shard *shard, struct kho_now now), (shard, now))
WRAP(shard_stop, (struct shard *shard, struct kho_now now), (shard, now))
WRAP(shard_map_propagated, (struct shard *shard, uint64_t epoch, struct kho_now now), (shard, epoch, now))
/* clang-format on */

int __wrap_shard_create(const struct shard_options *options, struct shard **ret_shard)
{
    int of = node_of(&options->incarnation);
    int before = failure_owner(of);
    int rc = __real_shard_create(options, ret_shard);
    failure_owner(before);
    for (int i = 0; i < SHARDS && rc == 0; i++) {
        if (shards[i].shard != NULL)
            continue;
        shards[i].shard = *ret_shard;
        shards[i].owner = of;
        break;
    }
    return rc;
}

void __wrap_shard_destroy(struct shard *shard)
{
    for (int i = 0; i < SHARDS && shard != NULL; i++)
        if (shards[i].shard == shard)
            shards[i].shard = NULL;
    __real_shard_destroy(shard);
}

int __wrap_shard_map_set(struct shard *shard, const uint8_t *bytes, size_t length,
                         struct kho_now now)
{
    int before = failure_owner(owner_of(shard));
    int rc = __real_shard_map_set(shard, bytes, length, now);
    failure_owner(before);
    return rc;
}

/* --- Disks ------------------------------------------------------------------------------------ */

struct vdisk *__real_vdisk_create(struct sim *sim, const char *name, uint32_t alignment,
                                  vdisk_done done, void *owner);
struct vdisk *__wrap_vdisk_create(struct sim *sim, const char *name, uint32_t alignment,
                                  vdisk_done done, void *owner);
void __real_vdisk_submit(struct vdisk *disk, struct op *op);
void __wrap_vdisk_submit(struct vdisk *disk, struct op *op);

/* Completes an op that was executed. If op->driver is FAILURE_DONE, the op reports -EIO even though
 * it succeeded. */
static void disk_done(void *arg, struct op *op)
{
    const struct disk_owner *owner = arg;
    if (op->driver == FAILURE_DONE && op->result >= 0)
        op->result = -EIO;
    owner->done(owner->arg, op);
}

struct vdisk *__wrap_vdisk_create(struct sim *sim, const char *name, uint32_t alignment,
                                  vdisk_done done, void *owner)
{
    for (int i = 0; i < DISKS; i++) {
        if (disks[i].disk != NULL)
            continue;
        disks[i].done = done;
        disks[i].arg = owner;
        struct vdisk *disk = __real_vdisk_create(sim, name, alignment, disk_done, &disks[i]);
        disks[i].disk = disk;
        return disk;
    }
    KHO_ASSERT(!"too many disks");
}

void __wrap_vdisk_submit(struct vdisk *disk, struct op *op)
{
    /* The first disk belongs to the first node. Late ops, short ops and failed closes are injected
     * only in the stories that use the store rig. */
    int at = 0;
    while (disks[at].disk != disk)
        at++;
    int before = failure_owner(at);
    int error = op->kind != OP_CLOSE_FILE ? failure_chance(FAILURE_DISK, op->kind) : 0;
    failure_owner(before);
    /* FAILURE_DONE for an open would leave a file that is created but not open. Only the store rig
     * can simulate that, so here the open fails without creating the file. */
    if (error == FAILURE_DONE && op->kind == OP_OPEN)
        error = -EIO;
    op->driver = error == FAILURE_DONE ? FAILURE_DONE : 0;
    if (error >= 0) {
        __real_vdisk_submit(disk, op);
        return;
    }
    if (op->kind == OP_READ)
        vdisk_mark_damaged(disk);
    op->result = error;
    disks[at].done(disks[at].arg, op);
}

/* --- Connections ------------------------------------------------------------------------------ */

struct vnet *__real_vnet_create(struct sim *sim, const struct vnet_options *options,
                                const struct vnet_callbacks *callbacks, void *owner);
struct vnet *__wrap_vnet_create(struct sim *sim, const struct vnet_options *options,
                                const struct vnet_callbacks *callbacks, void *owner);
void __real_vnet_node_op(struct vnet *net, uint32_t node, struct op *op);
void __wrap_vnet_node_op(struct vnet *net, uint32_t node, struct op *op);
void __real_vnet_client_op(struct vnet *net, uint32_t client, struct client_op *op);
void __wrap_vnet_client_op(struct vnet *net, uint32_t client, struct client_op *op);

struct vnet *__wrap_vnet_create(struct sim *sim, const struct vnet_options *options,
                                const struct vnet_callbacks *callbacks, void *owner)
{
    net_callbacks = callbacks;
    net_owner = owner;
    return __real_vnet_create(sim, options, callbacks, owner);
}

void __wrap_vnet_node_op(struct vnet *net, uint32_t node, struct op *op)
{
    int before = failure_owner((int)node);
    int error = failure_chance(FAILURE_NODE_NET, op->kind);
    failure_owner(before);
    if (error == 0) {
        __real_vnet_node_op(net, node, op);
        return;
    }
    op->result = error;
    net_callbacks->node_completed(net_owner, node, op);
}

void __wrap_vnet_client_op(struct vnet *net, uint32_t client, struct client_op *op)
{
    int before = failure_owner((int)client);
    int error = failure_chance(FAILURE_CLIENT_NET, op->kind);
    failure_owner(before);
    KHO_ASSERT(op->conn >= 0 && op->conn < VNET_CONNS_MAX);
    bool *never = &refused[client][op->conn];
    if (error == 0 && (!*never || op->kind == CLIENT_OP_CONNECT)) {
        *never = false;
        __real_vnet_client_op(net, client, op);
        return;
    }
    /* Complete the op here. If the connect was made to fail, the simulated network does not know
     * the handle, but closing it must still succeed. */
    bool closes = error == 0 && op->kind == CLIENT_OP_CLOSE;
    op->result = error != 0 ? error : closes ? 0 : -EPIPE;
    *never = op->kind == CLIENT_OP_CONNECT || (*never && !closes);
    net_callbacks->client_completed(net_owner, client, op);
}
