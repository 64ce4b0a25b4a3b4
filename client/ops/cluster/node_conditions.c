/* node_conditions.c: see node_conditions.h. */
#include "client/ops/cluster/node_conditions.h"

#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>

#include "client/ops/base/text.h"

#define STAT_NAME(name, description) #name,
const char *const node_stat_names[] = {KHO_STATS(STAT_NAME)};

uint64_t node_stat(const struct kho_node_status *node, enum wire_stat stat)
{
    if (node->status != 0)
        return 0;
    KHO_ASSERT((size_t)stat < node->stat_count);
    return node->stats[stat];
}

/* The most serious condition comes first. */
const struct node_condition node_conditions[] = {
    {"map_conflict", STAT_COUNT, true, "map conflict",
     "it holds a different map of the same epoch; run 'kho repair'", NULL},
    {"files_lost", STAT_files_lost, true, "files lost",
     "another program has removed or changed its files; do not stop it",
     "wait while the records are saved to new files. If that does not end, move the files back or "
     "replace the node"},
    {"disk_stalled", STAT_disk_stalled_ms, false, "disk stalled", "check the device",
     "check the disk, the file system and the kernel log"},
    {"suspect", STAT_suspect, true, "suspect", "the end of its log may be lost; run 'kho repair'",
     NULL},
    {"read_only", STAT_readonly, true, "read-only", "a disk write failed",
     "check the disk, and then restart or replace the node"},
    {"audit_full", STAT_audit_full, false, "audit full",
     "it cannot write its audit log, so it refuses audited requests",
     "check the disk, and run 'kho-agent audit' for each listed auditor, or raise --audit-max"},
    {"damaged", STAT_damage_markers, true, "damaged", "run 'kho repair'", NULL},
    {"disk_full", STAT_disk_full, false, "disk full", "no space is left on its disk",
     "enlarge the file system, remove files that are not kho's, or run 'kho trash empty'"},
    {"memory_full", STAT_memory_full, false, "memory full", "it rejects new keys",
     "raise --memory and restart the node, or drop a collection and run 'kho trash empty'"},
    {"disk_low", STAT_disk_low, false, "disk low",
     "only the reserved space is left, so it rejects writes from applications",
     "enlarge the file system, remove files that are not kho's, or run 'kho trash empty'"},
    {"writes_stalled", STAT_writes_stalled_ms, false, "writes stalled", "see the node's log",
     "read the log, and check the limits on open files and memory"},
    {"connections_full", STAT_clients_refused_ms, false, "connections full",
     "it refuses new clients", "raise --connections and restart the node"},
    {"map_outdated", STAT_epochs_behind, false, "outdated map",
     "the next read or write relays the current one", NULL},
    {"clock_behind", STAT_clock_behind_ms, false, "clock behind", "synchronise it",
     "synchronise the clock"},
    {"clock_ahead", STAT_clock_ahead_ms, false, "clock ahead", "synchronise it",
     "synchronise the clock"},
    {.code = NULL},
};

bool node_has_condition(const struct kho_node_status *node, const struct node_condition *condition)
{
    if (node->status != 0)
        return false;
    return condition->stat != STAT_COUNT ? node_stat(node, condition->stat) != 0
                                         : node->map_conflict != 0;
}

void node_condition_text(const struct kho_node_status *node, const struct node_condition *condition,
                         char *ret_text)
{
    struct small_text time;
    enum wire_stat stat = condition->stat;
    unsigned long long value = stat != STAT_COUNT ? node_stat(node, stat) : 0;
    if (stat != STAT_COUNT && strstr(node_stat_names[stat], "_ms") != NULL)
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s: %s (%s)", condition->state,
                 condition->advice, human_seconds((double)value / 1000, &time));
    else if (stat == STAT_epochs_behind)
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s: %s (epoch %llu, the cluster is at %llu)",
                 condition->state, condition->advice, (unsigned long long)node->epoch,
                 node->epoch + value);
    else
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s: %s", condition->state, condition->advice);
}

bool node_healthy(const struct kho_node_status *node)
{
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (node_has_condition(node, c))
            return false;
    return node->status == 0;
}

const char *node_state(const struct kho_node_status *node)
{
    if (node->status == KHO_EUNAVAILABLE || node->status == KHO_EDEADLINE)
        return "unreachable";
    if (node->status != 0)
        return "error";
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (node_has_condition(node, c))
            return c->state;
    return node->role == NULL || strcmp(node->role, "member") == 0 ? "up" : node->role;
}
