/* events.c: see events.h. Causes are added before their effects, so a change of the cluster's
 * health is the newest event of its snapshot. The first snapshot that lists the nodes reports the
 * problems that they already have. */
#include "client/tools/agent/monitor/events.h"

#include <stdarg.h>

#include <internal/program/logger.h>

#include "client/tools/ops/base/text.h"
#include "client/tools/ops/cluster/peers.h"
#include "client/tools/program/json.h"

enum { EVENT_MESSAGE_MAX = 400 };

struct change {
    json_t *events;
    const struct snapshot *before, *after;
};

/* Logs an event and adds it to the list of recent events. `node` and `detail` may be NULL. */
__attribute__((format(printf, 6, 7))) static void add(const struct change *change,
                                                      enum log_level level, const char *code,
                                                      const char *node, const char *detail,
                                                      const char *format, ...)
{
    static const char *const levels[] = {
        [LEVEL_INFO] = "info", [LEVEL_WARNING] = "warning", [LEVEL_ERROR] = "error"};
    char message[EVENT_MESSAGE_MAX];
    va_list list;
    va_start(list, format);
    vsnprintf(message, sizeof message, format, list);
    va_end(list);

    json_t *event =
        json_pack("{s:I, s:s, s:s, s:s?, s:s?, s:o}", "at_ms",
                  (json_int_t)change->after->taken_at_ms, "level", levels[level], "code", code,
                  "node", node, "detail", detail, "message", message_json(message));

    /* The newest event comes first, and the oldest one leaves a full list. */
    json_array_insert_new(change->events, 0, abort_if_null(event));
    json_array_remove(change->events, EVENTS_MAX);

    /* An event has no error of its own, so its level determines the status in the log. */
    int status = level == LEVEL_ERROR     ? KHO_EUNAVAILABLE
                 : level == LEVEL_WARNING ? OPS_EUNHEALTHY
                                          : 0;
    logger_event(level, code, status, json_pack("{s:s*, s:s*}", "node", node, "detail", detail),
                 "%s", message);
}

static void compare_conditions(const struct change *change, const struct snapshot_node *before,
                               const struct snapshot_node *after)
{
    const char *name = after->name;
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++) {
        bool had = before != NULL && snapshot_node_has(before, c),
             has = snapshot_node_has(after, c);
        if (has && !had)
            add(change, LEVEL_WARNING, "condition_started", name, c->code,
                "Node %s has the condition '%s'.", name, finding_kinds[c->finding].label.en);
        else if (had && !has)
            add(change, LEVEL_INFO, "condition_ended", name, c->code,
                "Node %s no longer has the condition '%s'.", name,
                finding_kinds[c->finding].label.en);
    }
}

/* Adds an event for each change of one node. `before` is NULL if the node was not known. */
static void compare_node(const struct change *change, const struct snapshot_node *before,
                         const struct snapshot_node *after)
{
    const char *name = after->name, *version = after->has_metrics ? after->metrics.version : NULL;
    bool was_up = before == NULL || before->status == 0;
    if (after->status != 0) {
        if (was_up)
            add(change, LEVEL_WARNING, "node_down", name, NULL, "Node %s is down: %s.", name,
                peers_describe(after->cause, after->series, &(struct mismatch_text){0}));
        return;
    }

    if (!was_up)
        add(change, LEVEL_INFO, "node_up", name, version, "Node %s is up again.", name);
    else if (before != NULL && snapshot_node_restarted(before, after))
        add(change, LEVEL_INFO, "node_restarted", name, version,
            "Node %s has restarted; its version is %s.", name, snapshot_node_version(after));
    compare_conditions(change, before, after);
}

static void compare_nodes(const struct change *change)
{
    LIST_EACH (node, change->after->nodes) {
        const struct snapshot_node *known = snapshot_node(change->before, node->name);
        if (known == NULL && change->before->has_map)
            add(change, LEVEL_INFO, "node_added", node->name, NULL, "Node %s was added.",
                node->name);
        compare_node(change, known, node);
    }

    LIST_EACH (node, change->before->nodes)
        if (change->after->has_map && snapshot_node(change->after, node->name) == NULL)
            add(change, LEVEL_INFO, "node_removed", node->name, NULL, "Node %s was removed.",
                node->name);
}

static void compare_map(const struct change *change)
{
    char epoch[24];
    uint64_t from = change->before->epoch;
    uint64_t to = change->after->epoch;
    /* Use partitions_rebalancing, which comes from the same map as the epoch. The rebalance's
     * progress is measured later, so it may belong to a newer map, or be missing. */
    bool was_rebalancing = change->before->partitions_rebalancing > 0;
    bool is_rebalancing = change->after->partitions_rebalancing > 0;

    /* A snapshot without a map has the epoch 0, and so cannot show a change. */
    if (from == 0 || to == 0 || from == to)
        return;

    snprintf(epoch, sizeof epoch, "%llu", (unsigned long long)to);
    /* The hourly maps of the repair daemon would push all other events out of the list. */
    if (change->before->map_changed_at_ms != change->after->map_changed_at_ms)
        add(change, LEVEL_INFO, "map_changed", NULL, epoch, "The cluster map changed to epoch %s.",
            epoch);

    if (is_rebalancing && !was_rebalancing)
        add(change, LEVEL_INFO, "rebalance_started", NULL, NULL, "A rebalance has started.");
    else if (was_rebalancing && !is_rebalancing)
        add(change, LEVEL_INFO, "rebalance_finished", NULL, NULL, "The rebalance has finished.");
}

static void compare_repair(const struct change *change)
{
    const struct repair_record *before = &change->before->repair, *after = &change->after->repair;
    uint64_t copied = after->records_copied;
    struct small_text count;
    if (change->before->has_repair && change->after->has_repair && after->state == JOB_IDLE &&
        after->finished_at_ms > before->finished_at_ms &&
        (copied > 0 || before->state == JOB_RUNNING))
        add(change, LEVEL_INFO, "repair_finished", NULL, NULL,
            "A repair has finished, and copied %s record%s.", human_count(copied, &count),
            plural(copied));
}

static void compare_health(const struct change *change)
{
    static const enum log_level levels[] = {[KHO_HEALTHY] = LEVEL_INFO,
                                            [KHO_DEGRADED] = LEVEL_WARNING,
                                            [KHO_UNAVAILABLE] = LEVEL_ERROR};
    const struct snapshot *after = change->after;
    const struct finding *problem = after->problems.items;
    const char *health = verdict_names[after->verdict];
    if (after->verdict != change->before->verdict)
        add(change, levels[after->verdict], "health_changed", NULL, health,
            "The cluster is %s.%s%s", health, problem != NULL ? " " : "",
            problem != NULL ? problem->message : "");
    if (snapshot_finds_other_cluster(after) && !snapshot_finds_other_cluster(change->before))
        logger_event(LEVEL_ERROR, "other_cluster", KHO_ECLUSTER, NULL, "%s",
                     after->next->advice.text);
}

void events_add(json_t *events, const struct snapshot *before, const struct snapshot *after)
{
    static const struct snapshot none = {.verdict = KHO_HEALTHY};
    const struct change change = {events, before != NULL ? before : &none, after};
    if (before == NULL)
        add(&change, LEVEL_INFO, "monitor_started", NULL, kho_version_string(),
            "The monitor has started; its version is %s.", kho_version_string());
    compare_map(&change);
    compare_nodes(&change);
    compare_repair(&change);
    compare_health(&change);
}
