/* node_table.c: see node_table.h. A cell shows "-" if its value is unknown or undefined. */
#include "client/cli/health/node_table.h"

#include <string.h>

#include <internal/base/address.h>

#include "client/cli/util/member.h"

/* --- Identity and state ----------------------------------------------------------------------- */

enum { NUMERIC_COLUMNS = 3 };

const char *node_version(const json_t *node)
{
    return member_known(node, "version") ? member_text(node, "version") : "unknown";
}

enum table_mark node_mark(const json_t *node)
{
    bool healthy =
        member_flag(node, "reachable") && json_array_size(json_object_get(node, "conditions")) == 0;
    return healthy ? MARK_GOOD : MARK_BAD;
}

static void node_row(struct table *table, const json_t *node)
{
    const json_t *stats = json_object_get(node, "stats");
    struct small_text text;
    table_add(table, member_text(node, "name"));
    table_add(table,
              address_format(member_text(node, "address"), (uint16_t)member_count(node, "port"),
                             &(struct address_text){0}));
    table_add(table, member_text(node, "zone"));
    if (!member_flag(node, "reachable")) {
        for (int i = 0; i < NUMERIC_COLUMNS; i++)
            table_add(table, "-");
    } else {
        table_addf(table, "%llu", (unsigned long long)member_count(node, "epoch"));
        table_add(table, human_count(member_count(stats, "records"), &text));
        table_add(table, human_bytes(member_count(stats, "disk_free"), &text));
    }
    table_add_marked(table, member_text(node, "state"), node_mark(node));
}

void node_table_states(const json_t *nodes, struct table *ret_table)
{
    static const char *const titles[] = {"NODE",     "ADDRESS",    "ZONE", ">EPOCH",
                                         ">RECORDS", ">DISK FREE", "STATE"};
    table_init(ret_table, titles, sizeof titles / sizeof titles[0]);
    for (size_t i = 0; i < json_array_size(nodes); i++)
        node_row(ret_table, json_array_get(nodes, i));
}

/* --- Disk and memory -------------------------------------------------------------------------- */

static void add_bytes(struct table *table, uint64_t bytes)
{
    struct small_text text;
    table_add(table, human_bytes(bytes, &text));
}

static void usage_row(struct table *table, const json_t *node)
{
    const json_t *stats = json_object_get(node, "stats");
    struct small_text text;
    uint64_t sealed = member_count(stats, "sealed_bytes"), hits = member_count(stats, "cache_hits");

    table_add(table, member_text(node, "name"));
    add_bytes(table, member_count(stats, "memory_bytes"));
    add_bytes(table, member_count(stats, "segment_bytes"));
    table_add_percent(table, member_count(stats, "dead_bytes"), sealed);
    add_bytes(table, member_count(stats, "compaction_read_bytes"));
    add_bytes(table, member_count(stats, "scrubbed_bytes"));
    table_add(table, sealed == 0 ? "-" /* the scrub checks only sealed segments */
                                 : human_seconds(member_number(stats, "scrub_age"), &text));
    table_add_percent(table, hits, hits + member_count(stats, "disk_reads"));
}

void node_table_usage(const json_t *nodes, struct table *ret_table)
{
    static const char *const titles[] = {
        "NODE", ">MEMORY", ">LOG", ">DEAD", ">COMPACTED", ">SCRUBBED", ">SCRUB AGE", ">CACHE",
    };
    table_init(ret_table, titles, sizeof titles / sizeof titles[0]);
    for (size_t i = 0; i < json_array_size(nodes); i++)
        if (member_flag(json_array_get(nodes, i), "reachable"))
            usage_row(ret_table, json_array_get(nodes, i));
}
