/* events.c: see events.h. Causes are added before their effects, so a change of the cluster's
 * health is the newest event of its snapshot. The first snapshot that lists the nodes reports the
 * problems that they already have. */
#include "client/agent/monitor/events.h"

#include <stdarg.h>

#include <internal/program/logger.h>

#include "client/cli/health/node_table.h"
#include "client/agent/monitor/snapshot_node.h"
#include "client/cli/util/print.h"

enum { EVENT_MESSAGE_MAX = 400 };

struct change {
    json_t *events;
    const json_t *before, *after;
};

/* `node` and `detail` may be NULL. */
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
                  (json_int_t)member_count(change->after, "taken_at_ms"), "level", levels[level],
                  "code", code, "node", node, "detail", detail, "message", message_json(message));
    json_array_insert_new(change->events, 0, exit_if_null(event));
    json_array_remove(change->events, EVENTS_MAX);
    int status = level == LEVEL_ERROR     ? KHO_EUNAVAILABLE
                 : level == LEVEL_WARNING ? CLI_EUNHEALTHY
                                          : 0;
    logger_event(level, code, status, json_pack("{s:s*, s:s*}", "node", node, "detail", detail),
                 "%s", message);
}

static void compare_conditions(const struct change *change, const json_t *before,
                               const json_t *after)
{
    const char *name = member_text(after, "name");
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++) {
        bool had = snapshot_node_has_condition(before, c->code);
        bool has = snapshot_node_has_condition(after, c->code);
        if (has && !had)
            add(change, LEVEL_WARNING, "condition_started", name, c->code,
                "Node %s has the condition '%s'.", name, c->state);
        else if (had && !has)
            add(change, LEVEL_INFO, "condition_ended", name, c->code,
                "Node %s no longer has the condition '%s'.", name, c->state);
    }
}

/* `before` is NULL if the node was not known. */
static void compare_node(const struct change *change, const json_t *before, const json_t *after)
{
    const char *name = member_text(after, "name");
    const char *version = json_string_value(json_object_get(after, "version"));
    bool was_up = before == NULL || member_flag(before, "reachable");
    if (!member_flag(after, "reachable")) {
        const char *cause = member_text(json_object_get(after, "cause"), "message");
        if (was_up)
            add(change, LEVEL_WARNING, "node_down", name, NULL, "Node %s is down: %s.", name,
                *cause != '\0' ? cause : member_text(after, "message"));
        return;
    }
    if (!was_up)
        add(change, LEVEL_INFO, "node_up", name, version, "Node %s is up again.", name);
    else if (before != NULL && snapshot_node_restarted(before, after))
        add(change, LEVEL_INFO, "node_restarted", name, version,
            "Node %s has restarted; its version is %s.", name,
            version != NULL ? version : "unknown");
    compare_conditions(change, before, after);
}

static void compare_nodes(const struct change *change)
{
    const json_t *before = json_object_get(change->before, "nodes");
    const json_t *after = json_object_get(change->after, "nodes");
    for (size_t i = 0; i < json_array_size(after); i++) {
        const char *name = member_text(json_array_get(after, i), "name");
        const json_t *known = snapshot_node(change->before, name);
        if (known == NULL && json_array_size(before) > 0)
            add(change, LEVEL_INFO, "node_added", name, NULL, "Node %s was added.", name);
        compare_node(change, known, json_array_get(after, i));
    }
    /* A snapshot without a map has no nodes. */
    for (size_t i = 0; i < json_array_size(before) && json_array_size(after) > 0; i++) {
        const char *name = member_text(json_array_get(before, i), "name");
        if (snapshot_node(change->after, name) == NULL)
            add(change, LEVEL_INFO, "node_removed", name, NULL, "Node %s was removed.", name);
    }
}

static void compare_map(const struct change *change)
{
    char epoch[24];
    uint64_t from = member_count(change->before, "epoch");
    uint64_t to = member_count(change->after, "epoch");
    /* This count comes from the same map as the epoch. The member "rebalancing" is measured later,
     * so it may belong to a newer map, or be missing. */
    bool was_rebalancing = member_count(change->before, "partitions_rebalancing") > 0;
    bool is_rebalancing = member_count(change->after, "partitions_rebalancing") > 0;
    if (from == 0 || to == 0 || from == to)
        return;
    snprintf(epoch, sizeof epoch, "%llu", (unsigned long long)to);
    add(change, LEVEL_INFO, "map_changed", NULL, epoch, "The cluster map changed to epoch %s.",
        epoch);
    if (is_rebalancing && !was_rebalancing)
        add(change, LEVEL_INFO, "rebalance_started", NULL, NULL, "A rebalance has started.");
    else if (was_rebalancing && !is_rebalancing)
        add(change, LEVEL_INFO, "rebalance_finished", NULL, NULL, "The rebalance has finished.");
}

static void compare_repair(const struct change *change)
{
    const json_t *before = json_object_get(json_object_get(change->before, "jobs"), "repair");
    const json_t *after = json_object_get(json_object_get(change->after, "jobs"), "repair");
    uint64_t copied = member_count(after, "records_copied");
    struct small_text count;
    if (json_is_object(before) && member_is(after, "state", "idle") &&
        member_count(after, "finished_at_ms") > member_count(before, "finished_at_ms") &&
        (copied > 0 || member_is(before, "state", "running")))
        add(change, LEVEL_INFO, "repair_finished", NULL, NULL,
            "A repair has finished, and copied %s record%s.", human_count(copied, &count),
            plural(copied));
}

static void compare_health(const struct change *change)
{
    const char *health = member_text(change->after, "health");
    const json_t *problem = json_array_get(json_object_get(change->after, "problems"), 0);
    enum log_level level = strcmp(health, "healthy") == 0    ? LEVEL_INFO
                           : strcmp(health, "degraded") == 0 ? LEVEL_WARNING
                                                             : LEVEL_ERROR;
    if (change->before == NULL ? level != LEVEL_INFO : !member_is(change->before, "health", health))
        add(change, level, "health_changed", NULL, health, "The cluster is %s.%s%s", health,
            problem != NULL ? " " : "", member_text(problem, "message"));
}

void events_add(json_t *events, const json_t *before, const json_t *after)
{
    const struct change change = {.events = events, .before = before, .after = after};
    if (before == NULL)
        add(&change, LEVEL_INFO, "monitor_started", NULL, kho_version_string(),
            "The monitor has started; its version is %s.", kho_version_string());
    compare_map(&change);
    compare_nodes(&change);
    compare_repair(&change);
    compare_health(&change);
}
