/* snapshot.c: see snapshot.h. */
#include "client/tools/ops/health/snapshot.h"

#include <stdlib.h>

const char *const verdict_names[] = {
    [KHO_HEALTHY] = "healthy", [KHO_DEGRADED] = "degraded", [KHO_UNAVAILABLE] = "unavailable"};
const char *const overload_resource_names[] = {
    [KHO_RESOURCE_LIMIT] = "rate_limit", [KHO_RESOURCE_DISK] = "disk", [KHO_RESOURCE_CPU] = "cpu"};
const char *const request_result_names[] = {
    [KHO_REQUEST_OK] = "ok", [KHO_REQUEST_REFUSED] = "refused", [KHO_REQUEST_FAILED] = "failed"};

void snapshot_destroy(struct snapshot *snapshot)
{
    if (snapshot == NULL)
        return;

    LIST_EACH (problem, snapshot->problems)
        finding_fini(problem);
    LIST_EACH (warning, snapshot->warnings)
        finding_fini(warning);
    finding_fini(&snapshot->rebalancing);
    free(snapshot->problems.items);
    free(snapshot->warnings.items);

    free(snapshot->local_dir);
    free(snapshot->etcd_failures.items);
    free(snapshot->critical_zones.items);
    free(snapshot->nodes.items);
    free(snapshot->collections.items);
    free(snapshot->security.principals.items);
    free(snapshot->security.limits.items);
    free(snapshot->security.auditors.items);
    free(snapshot->security.lost_directories.items);
    free(snapshot->security.holds.items);
    free(snapshot->overloads.items);

    LIST_EACH (protection, snapshot->protections)
        free(protection->alarms.items);
    free(snapshot->protections.items);
    free(snapshot->backups.items);
    free(snapshot->mirrors.items);
    free(snapshot);
}

/* Inserts `copy` into `copies`, which is sorted oldest first. `count` includes the new element. */
static void insert_by_age(struct snapshot_copy *copies, size_t count, struct snapshot_copy copy)
{
    size_t place = count - 1;
    for (; place > 0 && copies[place - 1].age_s < copy.age_s; place--)
        copies[place] = copies[place - 1];
    copies[place] = copy;
}

void snapshot_add_backup(struct snapshot *snapshot, struct snapshot_copy copy)
{
    if (copy.backup.started_at_ms == 0)
        return;
    copy.age_s = job_age_s(copy.backup.started_at_ms, snapshot->taken_at_ms);
    (void)LIST_PUSH(snapshot->backups);
    insert_by_age(snapshot->backups.items, snapshot->backups.count, copy);
}

void snapshot_add_mirror(struct snapshot *snapshot, struct snapshot_copy copy)
{
    if (copy.mirror.copied_until_ms == 0)
        return;
    copy.age_s = job_age_s(copy.mirror.copied_until_ms, snapshot->taken_at_ms);
    copy.stale = job_is_stale(copy.mirror.updated_at_ms, snapshot->taken_at_ms);
    (void)LIST_PUSH(snapshot->mirrors);
    insert_by_age(snapshot->mirrors.items, snapshot->mirrors.count, copy);
}

struct snapshot_node *snapshot_node(const struct snapshot *snapshot, const char *name)
{
    for (size_t i = 0; snapshot != NULL && i < snapshot->nodes.count; i++)
        if (strcmp(snapshot->nodes.items[i].name, name) == 0)
            return &snapshot->nodes.items[i];
    return NULL;
}

struct snapshot_collection *snapshot_collection(const struct snapshot *snapshot, const char *name)
{
    for (size_t i = 0; snapshot != NULL && i < snapshot->collections.count; i++)
        if (strcmp(snapshot->collections.items[i].name, name) == 0)
            return &snapshot->collections.items[i];
    return NULL;
}

const char *snapshot_authority_name(const struct snapshot *snapshot)
{
    return snapshot->authority != NULL ? snapshot->authority->name : "etcd";
}

size_t snapshot_nodes_responding(const struct snapshot *snapshot)
{
    size_t count = 0;
    LIST_EACH (node, snapshot->nodes)
        count += node->status == 0;
    return count;
}

uint64_t snapshot_sum(const struct snapshot *snapshot, enum wire_stat stat)
{
    uint64_t sum = 0;
    LIST_EACH (node, snapshot->nodes)
        sum += node->stats[stat];
    return sum;
}

uint64_t snapshot_max(const struct snapshot *snapshot, enum wire_stat stat)
{
    uint64_t max = 0;
    LIST_EACH (node, snapshot->nodes)
        max = kho_max(max, node->stats[stat]);
    return max;
}

/* A corrupt block stays in the log until compaction frees its segment, but it no longer matters
 * once a repair has restored its records. */
uint64_t snapshot_corrupt_blocks(const struct snapshot *snapshot)
{
    uint64_t sum = 0;
    LIST_EACH (node, snapshot->nodes)
        if (node->stats[STAT_damage_markers] > 0 || node->stats[STAT_damaged_values] > 0)
            sum += node->stats[STAT_damaged_blocks];
    return sum;
}

uint64_t snapshot_partitions_differing(const struct snapshot *snapshot)
{
    uint64_t sum = snapshot->reserved_differing;
    LIST_EACH (collection, snapshot->collections)
        sum += collection->contents.partitions_differing;
    return sum;
}

bool snapshot_is_rebalancing(const struct snapshot *snapshot)
{
    return snapshot->rebalance.measured || snapshot->partitions_rebalancing > 0;
}

bool snapshot_finds_other_cluster(const struct snapshot *snapshot)
{
    LIST_EACH (node, snapshot->nodes)
        if (node->cause == KHO_ECLUSTER)
            return snapshot_nodes_responding(snapshot) == 0;
    return false;
}

struct kho_node_status snapshot_node_status(const struct snapshot_node *node)
{
    return (struct kho_node_status){.status = node->status,
                                    .epoch = node->epoch,
                                    .role = node->role,
                                    .map_conflict = node->map_conflict,
                                    .stat_count = STAT_COUNT,
                                    .stats = node->stats};
}

bool snapshot_node_has(const struct snapshot_node *node, const struct node_condition *condition)
{
    struct kho_node_status status = snapshot_node_status(node);
    return node_has_condition(&status, condition);
}

const char *snapshot_node_state(const struct snapshot_node *node)
{
    struct kho_node_status status = snapshot_node_status(node);
    return node->moved_to[0] != '\0' ? "moved" : node_state(&status);
}

const char *snapshot_node_version(const struct snapshot_node *node)
{
    return node->has_metrics ? node->metrics.version : "unknown";
}

bool snapshot_node_is_down(const struct snapshot_node *node)
{
    return (node->status == KHO_EUNAVAILABLE || node->status == KHO_EDEADLINE) &&
           node->moved_to[0] == '\0';
}

bool snapshot_node_restarted(const struct snapshot_node *before, const struct snapshot_node *after)
{
    return after->stats[STAT_uptime_ms] < before->stats[STAT_uptime_ms] ||
           after->stats[STAT_commits] < before->stats[STAT_commits] ||
           strcmp(after->metrics.version, before->metrics.version) != 0;
}
