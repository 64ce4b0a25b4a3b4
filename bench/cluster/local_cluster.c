/* local_cluster.c: runs the operations of 'kho local' in a scratch directory. */
#include "bench/cluster/local_cluster.h"

#include <inttypes.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

#include <internal/base/base.h>
#include <internal/base/resources.h>

#include "bench/util/message.h"
#include "client/tools/ops/local/lifecycle.h"
#include "client/tools/ops/local/process.h"
#include "client/tools/ops/pki/ca.h"

/* A node's memory limit covers its buffers, its cache and its index, with a margin for growth. The
 * cache takes an eighth of the limit. */
enum { MEMORY_MB = 384, MEMORY_PER_RECORD = 64, MEMORY_MAX_MB = 4096, CACHE_PART = 8 };
enum { SHARD_MIN_MB = 72, REPLICAS = 3 };
#define SEGMENT_SIZE "256M" /* the default of kho-node, whereas that of 'kho local' is smaller */
/* No collector runs, so the audit logs must hold the whole run. A higher limit would enlarge their
 * files, and thus lengthen a restart. */
#define AUDIT_MAX "16G"

int local_cluster_size_memory(struct local_cluster *local, uint64_t records, uint64_t cached_bytes)
{
    uint64_t nodes = local->node_count, copies = kho_min(nodes, REPLICAS);
    uint64_t machine_mb = resources_get()->memory_bytes >> 20;
    uint64_t share_mb = machine_mb / 4 * 3 / nodes, min_mb = local->shards * SHARD_MIN_MB;
    uint64_t wanted_mb =
        MEMORY_MB + records * copies / nodes * MEMORY_PER_RECORD / 1000000 +
        kho_min(cached_bytes * copies / nodes * CACHE_PART / 1000000, MEMORY_MAX_MB);
    if (share_mb < min_mb)
        return fail("the local nodes need at least %" PRIu64 " MiB of memory, which is more than "
                    "three quarters of this machine's %" PRIu64 " MiB; lower --local or --shards",
                    nodes * min_mb, machine_mb);
    local->memory_bytes = kho_min(kho_max(wanted_mb, min_mb), share_mb) << 20;
    return 0;
}

/* Starts every node of the layout that is not running. */
static int start_all(struct local *layout)
{
    struct ops_error error;
    if (local_save(layout, &error) != 0 ||
        local_up(layout, (struct local_extras){0}, NULL, &error) != 0)
        return fail_with(&error);
    return 0;
}

int local_cluster_up(struct local_cluster *local, const char *parent)
{
    struct local *layout = &local->layout;
    struct ops_error error;
    char ca[PATH_MAX];

    if (parent != NULL)
        (void)mkdir(parent, 0777); /* If this fails, the next call reports why. */
    if (scratch_create(parent, local->dir) != 0)
        return -1;
    local->up = true;

    if (local_create(local->dir, local->node_count, layout, &error) != 0)
        return fail_with(&error);
    local_unlock(layout); /* The lock would block 'kho local' during the run. */

    layout->shards = (unsigned)local->shards;
    layout->audit_max = AUDIT_MAX;
    layout->secure = local->secure;
    snprintf(layout->memory, sizeof layout->memory, "%" PRIu64, local->memory_bytes);
    snprintf(layout->segment_size, sizeof layout->segment_size, SEGMENT_SIZE);

    local_seeds(layout, local->cluster);
    local_path(layout, NULL, LOCAL_CA, ca);
    local_path(layout, NULL, LOCAL_ADMIN_CERTS, local->admin_certs);
    local_path(layout, NULL, LOCAL_CA "/service/" LOCAL_SERVICE, local->service_certs);

    if (local->secure && ca_ensure(ca, KHO_ROLE_SERVICE, LOCAL_SERVICE, NULL, &error) != 0)
        return fail_with(&error);
    return start_all(layout);
}

int local_cluster_add_standby(struct local_cluster *local)
{
    local_add_node(&local->layout);
    return start_all(&local->layout);
}

pid_t local_cluster_pid(const struct local_cluster *local, size_t node)
{
    return local_pid(&local->layout, &local->layout.nodes[node], NULL);
}

int local_cluster_kill(struct local_cluster *local, size_t node)
{
    struct ops_error error;
    KHO_ASSERT(node < local->node_count);
    int status = local_signal(&local->layout, &local->layout.nodes[node], SIGKILL, &error);
    return status == 0 ? 0 : fail_with(&error);
}

int local_cluster_start(struct local_cluster *local, size_t node)
{
    struct ops_error error;
    KHO_ASSERT(node < local->node_count);
    int status = local_start_one(&local->layout, &local->layout.nodes[node], NULL, &error);
    return status == 0 ? 0 : fail_with(&error);
}

void local_cluster_down(struct local_cluster *local, bool keep)
{
    struct ops_error error;
    if (!local->up)
        return;
    local->up = false;
    if (local_down(&local->layout, false, NULL, &error) != 0)
        warnx("%s; stop the nodes with 'kho local down --dir %s'", error.message, local->dir);
    else if (keep)
        warnx("kept the nodes' data; restart the nodes with 'kho local up --dir %s'", local->dir);
    else
        scratch_remove(local->dir);
    local_fini(&local->layout);
}
