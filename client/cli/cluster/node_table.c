/* node_table.c: see node_table.h. A cell shows "-" if its value is unknown or undefined. */
#include "client/cli/cluster/node_table.h"

#include <string.h>

#include <base/address.h>

#include "client/cli/util/command.h"

uint64_t node_stat(const struct kho_node_status *node, const char *name)
{
    for (size_t i = 0; i < node->stat_count; i++)
        if (strcmp(node->stat_names[i], name) == 0)
            return node->stats[i];
    return 0;
}

/* The most serious condition comes first. */
const struct node_condition node_conditions[] = {
    {"map_conflict", NULL, EXIT_DAMAGE, "map conflict",
     "it holds a different map of the same epoch; run 'kho repair'"},
    {"disk_stalled", "disk_stalled_ms", EXIT_OTHER, "disk stalled", "check the device"},
    {"suspect", "suspect", EXIT_DAMAGE, "suspect",
     "the end of its log may be lost; run 'kho repair'"},
    {"read_only", "readonly", EXIT_DAMAGE, "read-only", "a disk write failed"},
    {"damaged", "damage_markers", EXIT_DAMAGE, "damaged", "run 'kho repair'"},
    {"disk_full", "disk_full", EXIT_OTHER, "disk full", "no space is left on its disk"},
    {"memory_full", "memory_full", EXIT_OTHER, "memory full", "it rejects new keys"},
    {"disk_low", "disk_low", EXIT_OTHER, "disk low",
     "only the reserved space is left, so it rejects writes from applications"},
    {"writes_stalled", "writes_stalled_ms", EXIT_OTHER, "writes stalled", "see the node's log"},
    {"connections_full", "clients_refused_ms", EXIT_OTHER, "connections full",
     "it refuses new clients"},
    {"map_outdated", "epochs_behind", EXIT_OTHER, "outdated map",
     "the next read or write relays the current one"},
    {"clock_behind", "clock_behind_ms", EXIT_OTHER, "clock behind", "synchronise it"},
    {"clock_ahead", "clock_ahead_ms", EXIT_OTHER, "clock ahead", "synchronise it"},
    {NULL, NULL, EXIT_OK, NULL, NULL},
};

bool node_has_condition(const struct kho_node_status *node, const struct node_condition *condition)
{
    if (node->status != 0)
        return false;
    return condition->stat != NULL ? node_stat(node, condition->stat) != 0
                                   : node->map_conflict != 0;
}

void node_condition_text(const struct kho_node_status *node, const struct node_condition *condition,
                         char *ret_text)
{
    struct small_text time;
    const char *stat = condition->stat != NULL ? condition->stat : "";
    unsigned long long value = node_stat(node, stat);
    if (strstr(stat, "_ms") != NULL)
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s: %s (%s)", condition->state,
                 condition->advice, human_seconds((double)value / 1000, &time));
    else if (strcmp(stat, "epochs_behind") == 0)
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s: %s (epoch %llu, the cluster is at %llu)",
                 condition->state, condition->advice, (unsigned long long)node->epoch,
                 node->epoch + value);
    else
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s: %s", condition->state, condition->advice);
}

int node_exit_code(const struct kho_node_status *node)
{
    int code = node->status != 0 ? EXIT_UNAVAILABLE : EXIT_OK;
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (node_has_condition(node, c))
            code = more_serious_exit_code(code, c->exit);
    return code;
}

bool node_damaged(const struct kho_node_status *node)
{
    return node_stat(node, "damage_markers") != 0 || node_stat(node, "suspect") != 0;
}

const char *node_state(const struct kho_node_status *node, enum table_mark *ret_mark)
{
    *ret_mark = MARK_BAD;
    if (node->status == KHO_EUNAVAILABLE || node->status == KHO_EDEADLINE)
        return "unreachable";
    if (node->status != 0)
        return "error";
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (node_has_condition(node, c))
            return c->state;
    *ret_mark = MARK_GOOD;
    return node->role == NULL || strcmp(node->role, "member") == 0 ? "up" : node->role;
}

/* --- Identity and state ----------------------------------------------------------------------- */

enum { NUMERIC_COLUMNS = 3 };

static void node_row(struct table *table, const struct kho_node_status *node, bool moved)
{
    enum table_mark mark;
    const char *state = node_state(node, &mark);
    struct small_text text;
    table_add(table, node->name);
    table_add(table, address_format(node->address, node->port, &(struct address_text){0}));
    table_add(table, node->zone);
    if (node->status != 0) {
        for (int i = 0; i < NUMERIC_COLUMNS; i++)
            table_add(table, "-");
    } else {
        table_addf(table, "%llu", (unsigned long long)node->epoch);
        table_add(table, human_count(node_stat(node, "records"), &text));

        table_add(table, human_bytes(node_stat(node, "disk_free"), &text));
    }
    table_add_marked(table, moved ? "moved" : state, mark);
}

void node_table_states(const struct kho_node_status *nodes, char *const *moved_to, size_t count,
                       struct table *ret_table)
{
    static const char *const titles[] = {"NODE",     "ADDRESS",    "ZONE", ">EPOCH",
                                         ">RECORDS", ">DISK FREE", "STATE"};
    table_init(ret_table, titles, sizeof titles / sizeof titles[0]);
    for (size_t i = 0; i < count; i++)
        node_row(ret_table, &nodes[i], moved_to != NULL && moved_to[i] != NULL);
}

/* --- Disk and memory -------------------------------------------------------------------------- */

static void add_bytes(struct table *table, uint64_t bytes)
{
    struct small_text text;
    table_add(table, human_bytes(bytes, &text));
}

static void add_percent(struct table *table, uint64_t part, uint64_t total)
{
    if (total == 0)
        table_add(table, "-");
    else
        table_addf(table, "%.0f %%", (double)part * 100 / (double)total);
}

static void usage_row(struct table *table, const struct kho_node_status *node)
{
    struct small_text text;
    uint64_t sealed = node_stat(node, "sealed_bytes"), hits = node_stat(node, "cache_hits");

    table_add(table, node->name);
    add_bytes(table, node_stat(node, "memory_bytes"));
    add_bytes(table, node_stat(node, "segment_bytes"));
    add_percent(table, node_stat(node, "dead_bytes"), sealed);
    add_bytes(table, node_stat(node, "compaction_read_bytes"));
    add_bytes(table, node_stat(node, "scrubbed_bytes"));
    table_add(table, sealed == 0 ? "-" /* the scrub checks only sealed segments */
                                 : human_seconds((double)node_stat(node, "scrub_age"), &text));
    add_percent(table, hits, hits + node_stat(node, "disk_reads"));
}

void node_table_usage(const struct kho_node_status *nodes, size_t count, struct table *ret_table)
{
    static const char *const titles[] = {
        "NODE", ">MEMORY", ">LOG", ">DEAD", ">COMPACTED", ">SCRUBBED", ">SCRUB AGE", ">CACHE",
    };
    table_init(ret_table, titles, sizeof titles / sizeof titles[0]);
    for (size_t i = 0; i < count; i++)
        if (nodes[i].status == 0)
            usage_row(ret_table, &nodes[i]);
}
