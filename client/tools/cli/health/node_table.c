/* node_table.c: see node_table.h. A cell shows "-" if its value is unknown or undefined. */
#include "client/tools/cli/health/node_table.h"

#include <internal/base/address.h>

enum { NUMERIC_COLUMNS = 3 };

enum table_mark node_mark(const struct snapshot_node *node)
{
    struct kho_node_status status = snapshot_node_status(node);
    return node_healthy(&status) ? MARK_GOOD : MARK_BAD;
}

static void node_row(struct table *table, const struct snapshot_node *node)
{
    const uint64_t *stats = node->stats;
    struct small_text text;
    table_add(table, node->name);
    table_add(table, address_format(node->address, node->port, &(struct address_text){0}));
    table_add(table, node->zone);
    if (node->status != 0) {
        for (int i = 0; i < NUMERIC_COLUMNS; i++)
            table_add(table, "-");
    } else {
        table_addf(table, "%llu", (unsigned long long)node->epoch);
        table_add(table, human_count(stats[STAT_records], &text));
        table_add(table, human_bytes(stats[STAT_disk_free], &text));
    }
    table_add_marked(table, snapshot_node_state(node), node_mark(node));
}

void node_table_states(const struct snapshot *snapshot, struct table *ret_table)
{
    *ret_table = TABLE("NODE", "ADDRESS", "ZONE", ">EPOCH", ">RECORDS", ">DISK FREE", "STATE");
    LIST_EACH (node, snapshot->nodes)
        node_row(ret_table, node);
}

static void add_bytes(struct table *table, uint64_t bytes)
{
    struct small_text text;
    table_add(table, human_bytes(bytes, &text));
}

static void usage_row(struct table *table, const struct snapshot_node *node)
{
    const uint64_t *stats = node->stats;
    struct small_text text;
    uint64_t sealed = stats[STAT_sealed_bytes], hits = stats[STAT_cache_hits];

    table_add(table, node->name);
    table_add(table, human_count(stats[STAT_key_room], &text));
    add_bytes(table, stats[STAT_segment_bytes]);
    table_add_percent(table, stats[STAT_dead_bytes], sealed);
    add_bytes(table, stats[STAT_compaction_read_bytes]);
    add_bytes(table, stats[STAT_scrubbed_bytes]);
    table_add(table, stats[STAT_segment_bytes] == 0
                         ? "-"
                         : human_seconds((double)stats[STAT_scrub_age], &text));
    table_add_percent(table, hits, hits + stats[STAT_disk_reads]);
}

void node_table_usage(const struct snapshot *snapshot, struct table *ret_table)
{
    *ret_table = TABLE("NODE", ">KEY ROOM", ">LOG", ">DEAD", ">COMPACTED", ">SCRUBBED",
                       ">SCRUB AGE", ">CACHE");
    LIST_EACH (node, snapshot->nodes)
        if (node->status == 0)
            usage_row(ret_table, node);
}

static void privacy_row(struct table *table, const struct snapshot_node *node)
{
    const uint64_t *stats = node->stats;
    struct small_text text;
    table_add(table, node->name);
    table_add(table, node->key_id[0] != '\0' ? node->key_id : "-");
    table_add(table, human_count(stats[STAT_old_key_files], &text));
    table_add(table, human_bytes(stats[STAT_audit_bytes], &text));
    table_add(table, human_bytes(stats[STAT_audit_backlog_bytes], &text));
    table_add(table, human_bytes(stats[STAT_erasure_pending_bytes], &text));
}

void node_table_privacy(const struct snapshot *snapshot, struct table *ret_table)
{
    *ret_table = TABLE("NODE", "MASTER KEY", ">OLD KEY", ">AUDIT LOG", ">BACKLOG", ">TO RECOMPACT");
    LIST_EACH (node, snapshot->nodes)
        if (node->status == 0 && snapshot->security.enforced)
            privacy_row(ret_table, node);
}
