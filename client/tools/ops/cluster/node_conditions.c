/* node_conditions.c: see node_conditions.h. */
#include "client/tools/ops/cluster/node_conditions.h"

#include <stdio.h>
#include <string.h>

#include <internal/base/base.h>

#include "client/tools/ops/base/text.h"

#define STAT_NAME(name, description) #name,
const char *const node_stat_names[] = {KHO_STATS(STAT_NAME)};

uint64_t node_stat(const struct kho_node_status *node, enum wire_stat stat)
{
    if (node->status != 0)
        return 0;
    KHO_ASSERT((size_t)stat < node->stat_count);
    return node->stats[stat];
}

#define CODE(name) #name, FINDING_##name

/* The most serious condition comes first. */
const struct node_condition node_conditions[] = {
    {CODE(map_conflict), STAT_COUNT, true},
    {CODE(files_lost), STAT_files_lost, true},
    {CODE(disk_stalled), STAT_disk_stalled_ms, false},
    {CODE(suspect), STAT_suspect, true},
    {CODE(read_only), STAT_readonly, true},
    {CODE(audit_full), STAT_audit_full, false},
    {CODE(damaged), STAT_damage_markers, true},
    {CODE(disk_full), STAT_disk_full, false},
    {CODE(memory_full), STAT_memory_full, false},
    {CODE(disk_low), STAT_disk_low, false},
    {CODE(writes_stalled), STAT_writes_stalled_ms, false},
    {CODE(connections_full), STAT_clients_refused_ms, false},
    {CODE(map_outdated), STAT_epochs_behind, false},
    {CODE(clock_behind), STAT_clock_behind_ms, false},
    {CODE(clock_ahead), STAT_clock_ahead_ms, false},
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
    const struct finding_kind *kind = &finding_kinds[condition->finding];
    struct small_text amount;
    enum wire_stat stat = condition->stat;
    unsigned long long value = stat != STAT_COUNT ? node_stat(node, stat) : 0;
    if (stat != STAT_COUNT && strstr(node_stat_names[stat], "_ms") != NULL)
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s: %s (%s)", kind->label.en,
                 kind->messages[0], human_seconds((double)value / 1000, &amount));
    else if (stat == STAT_epochs_behind)
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s: %s (epoch %llu, the cluster is at %llu)",
                 kind->label.en, kind->messages[0], (unsigned long long)node->epoch,
                 node->epoch + value);
    else if (stat == STAT_disk_low) /* a node whose disk is full no longer stops the others (R4) */
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s: %s (the option reserve is %s)",
                 kind->label.en, kind->messages[node_stat(node, STAT_disk_full) != 0],
                 human_bytes(node_stat(node, STAT_disk_reserve), &amount));
    else
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s: %s", kind->label.en, kind->messages[0]);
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
            return finding_kinds[c->finding].label.en;
    return node->role == NULL || strcmp(node->role, "member") == 0 ? "up" : node->role;
}
