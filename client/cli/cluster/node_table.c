/* nodes.c: see nodes.h. Where there is nothing yet to take a share of, a cell says "-". */
#include "client/cli/cluster/node_table.h"

#include <string.h>

#include <base/address.h>

#include "client/cli/util/command.h"

uint64_t node_number(const struct kho_node_status *node, const char *name)
{
    for (size_t i = 0; i < node->stat_count; i++)
        if (strcmp(node->stat_names[i], name) == 0)
            return node->stats[i];
    return 0;
}

/* The most serious condition comes first. */
const struct node_condition node_conditions[] = {
    {"map_conflict", NULL, EXIT_DAMAGE, "holds another map: run 'kho repair'"},
    {"disk_stalled", "disk_stalled_ms", EXIT_OTHER, "disk stalled: check the device"},
    {"suspect", "suspect", EXIT_DAMAGE, "suspect: run 'kho repair'"},
    {"read_only", "readonly", EXIT_DAMAGE, "read-only: a disk write failed"},
    {"damaged", "episodes", EXIT_DAMAGE, "damaged: run 'kho repair'"},
    {"disk_full", "disk_full", EXIT_OTHER, "full: its disk has no room"},
    {"memory_full", "memory_full", EXIT_OTHER, "full: no memory for new keys"},
    {"disk_low", "disk_low", EXIT_OTHER, "full to its reserve: takes no writes of users"},
    {"writes_stalled", "writes_stalled_ms", EXIT_OTHER, "writes stalled: see the node's log"},
    {"connections_full", "clients_refused_ms", EXIT_OTHER, "full: refuses new clients"},
    {"map_outdated", "epochs_behind", EXIT_OTHER, "outdated map: the next read or write relays it"},
    {"clock_behind", "clock_behind_ms", EXIT_OTHER, "clock behind: synchronise it"},
    {"clock_ahead", "clock_ahead_ms", EXIT_OTHER, "clock ahead: synchronise it"},
    {NULL, NULL, EXIT_DONE, NULL},
};

bool node_has(const struct kho_node_status *node, const struct node_condition *condition)
{
    if (node->status != 0)
        return false;
    return condition->stat != NULL ? node_number(node, condition->stat) != 0 : node->forked != 0;
}

void node_condition_text(const struct kho_node_status *node, const struct node_condition *condition,
                         char *ret_text)
{
    struct small_text time;
    const char *stat = condition->stat != NULL ? condition->stat : "";
    unsigned long long value = node_number(node, stat);
    if (strstr(stat, "_ms") != NULL)
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s (%s)", condition->state,
                 human_seconds((double)value / 1000, &time));
    else if (strcmp(stat, "epochs_behind") == 0)
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s (epoch %llu, the cluster is at %llu)",
                 condition->state, (unsigned long long)node->epoch, node->epoch + value);
    else
        snprintf(ret_text, NODE_CONDITION_TEXT_MAX, "%s", condition->state);
}

int node_exit(const struct kho_node_status *node)
{
    int code = node->status != 0 ? EXIT_UNAVAILABLE : EXIT_DONE;
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (node_has(node, c))
            code = exit_worse(code, c->exit);
    return code;
}

bool node_damaged(const struct kho_node_status *node)
{
    return node_number(node, "episodes") != 0 || node_number(node, "suspect") != 0;
}

const char *node_state(const struct kho_node_status *node, enum table_mark *ret_mark)
{
    *ret_mark = MARK_BAD;
    if (node->status == KHO_EUNAVAILABLE || node->status == KHO_EDEADLINE)
        return "unreachable";
    if (node->status != 0)
        return kho_strerror(node->status);
    for (const struct node_condition *c = node_conditions; c->code != NULL; c++)
        if (node_has(node, c))
            return c->state;
    *ret_mark = MARK_GOOD;
    return node->role == NULL || strcmp(node->role, "member") == 0 ? "up" : node->role;
}

/* --- What it is and holds --------------------------------------------------------------------- */

enum { NUMBERS = 5 };

static void node_row(struct table *table, const struct kho_node_status *node, const char *override)
{
    enum table_mark mark;
    const char *state = node_state(node, &mark);
    struct small_text text;
    table_add(table, node->name);
    table_add(table, address_format(node->address, node->port, &(struct address_text){0}));
    table_add(table, node->zone);
    if (node->status != 0) {
        for (int i = 0; i < NUMBERS; i++)
            table_add(table, "-");
    } else {
        table_addf(table, "%llu", (unsigned long long)node->epoch);
        table_add(table, human_count(node_number(node, "records"), &text));
        table_add(table, human_bytes(node_number(node, "memory_bytes"), &text));
        table_add(table, human_bytes(node_number(node, "disk_free"), &text));
        table_add(table, human_count(node_number(node, "episodes"), &text));
    }
    table_add_marked(table, override != NULL ? override : state, mark);
}

void nodes_table(const struct kho_node_status *nodes, char *const *states, size_t count,
                 struct table *ret_table)
{
    static const char *const titles[] = {"NODE",    "ADDRESS",    "ZONE",      ">EPOCH", ">RECORDS",
                                         ">MEMORY", ">DISK FREE", ">EPISODES", "STATE"};
    table_init(ret_table, titles, sizeof titles / sizeof titles[0]);
    for (size_t i = 0; i < count; i++)
        node_row(ret_table, &nodes[i], states != NULL ? states[i] : NULL);
}

/* --- What it does ----------------------------------------------------------------------------- */

static void add_bytes(struct table *table, uint64_t bytes)
{
    struct small_text text;
    table_add(table, human_bytes(bytes, &text));
}

static void add_percent(struct table *table, uint64_t part, uint64_t whole)
{
    if (whole == 0)
        table_add(table, "-");
    else
        table_addf(table, "%.0f %%", (double)part * 100 / (double)whole);
}

static void work_row(struct table *table, const struct kho_node_status *node)
{
    struct small_text text;
    uint64_t sealed = node_number(node, "sealed_bytes"), hits = node_number(node, "cache_hits");
    uint64_t records = node_number(node, "records");
    table_add(table, node->name);
    table_add(table, human_count(node_number(node, "segments"), &text));
    add_bytes(table, node_number(node, "segment_bytes"));
    add_percent(table, node_number(node, "dead_bytes"), sealed);
    add_bytes(table, node_number(node, "compacted_in"));
    add_bytes(table, node_number(node, "scrubbed_bytes"));
    table_add(table, sealed == 0 ? "-" /* only full segments are looked at */
                                 : human_seconds((double)node_number(node, "scrub_age"), &text));
    add_percent(table, hits, hits + node_number(node, "disk_reads"));
    if (records == 0)
        table_add(table, "-");
    else
        add_bytes(table, (node_number(node, "index_bytes") + records / 2) / records);
}

void nodes_work_table(const struct kho_node_status *nodes, size_t count, struct table *ret_table)
{
    static const char *const titles[] = {
        "NODE",      ">SEGMENTS",       ">LOG",   ">DEAD",         ">COMPACTED",
        ">SCRUBBED", ">CHECKED WITHIN", ">CACHE", ">INDEX/RECORD",
    };
    table_init(ret_table, titles, sizeof titles / sizeof titles[0]);
    for (size_t i = 0; i < count; i++)
        if (nodes[i].status == 0)
            work_row(ret_table, &nodes[i]);
}
