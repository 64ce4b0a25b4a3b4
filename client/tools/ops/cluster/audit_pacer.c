/* audit_pacer.c: see audit_pacer.h. A query allows a step of records that is small compared with
 * the smallest log. The next query is due after half of that step, so that the job need not pause
 * for it. Queries are at least KHO_AUDIT_LAG_MS apart, because the nodes report entries that late.
 *
 * Failure: a query that fails allows another step, because the job's own calls report an outage.
 * Near the limit, it does so only after SILENCE_MAX_MS, since a busy cluster misses queries. */
#include "client/tools/ops/cluster/audit_pacer.h"

#include <internal/base/base.h>
#include <internal/base/clock.h>

#include "client/tools/ops/cluster/node_conditions.h"
#include "client/tools/ops/cluster/topology.h"

enum {
    STEP_MIN = 4096,
    STEP_FIRST = 2 * STEP_MIN,
    STEP_WITHOUT_AUDITOR = 1 << 20,
    /* A step has one record per this many bytes of a node's log. A write adds about 52 bytes, so a
     * step takes 2.5 % of the log, even if that node stores all records. For a log below 8 MiB,
     * STEP_MIN makes that share larger. */
    LOG_BYTES_PER_STEP_RECORD = 2048,
    QUERY_DEADLINE_MS = 2000,
    WAITING_QUERY_MS = 250,   /* the interval between queries while the job waits */
    WRITING_QUERY_MS = 10000, /* the longest one while it writes, because others fill the log too */
    SILENCE_MAX_MS = 30000,
    WARNING_INTERVAL_MS = 300000
};

/* The result of a query. */
struct backlog {
    struct waited_status waited;
    uint64_t percent; /* of the fullest log */
    struct kho_map_node node;
    uint64_t bytes;       /* on that node */
    uint64_t limit_bytes; /* of the smallest log; UINT64_MAX if no node has responded */
};

enum audit_pace audit_pace_of(const struct kho_collection_info *collection)
{
    return collection != NULL && collection->unaudited ? AUDIT_PACE_NONE : AUDIT_PACE_BULK;
}

void audit_pacer_init(struct audit_pacer *pacer, enum audit_pace pace)
{
    *pacer = (struct audit_pacer){.pace = pace,
                                  .allowed = pace == AUDIT_PACE_NONE ? UINT64_MAX : STEP_FIRST,
                                  .step = STEP_FIRST};
}

void audit_pacer_set_pace(struct audit_pacer *pacer, enum audit_pace pace)
{
    /* A pacer without a pace makes no queries, so it has to start again. */
    if ((pace == AUDIT_PACE_NONE) != (pacer->pace == AUDIT_PACE_NONE))
        audit_pacer_init(pacer, pace);
    pacer->pace = pace;
}

void audit_pacer_count(struct audit_pacer *pacer, uint64_t records)
{
    pacer->written += records;
}

bool audit_pacer_allows(const struct audit_pacer *pacer)
{
    return pacer->written < pacer->allowed;
}

/* Returns how much of the log of the node's fullest shard a collector could free. The statistic
 * audit_percent also counts the entries for a removed auditor, which stay for weeks. */
static uint64_t backlog_percent(const struct kho_node_status *node, unsigned shards)
{
    uint64_t shard_limit_bytes = node_stat(node, STAT_audit_limit_bytes) / shards;
    return kho_min(node_stat(node, STAT_audit_percent),
                   stat_percent(node_stat(node, STAT_audit_backlog_bytes), shard_limit_bytes));
}

static void status_cb(struct kho *client, int status, const struct kho_node_status *nodes,
                      size_t count, void *arg)
{
    struct backlog *backlog = arg;
    for (size_t i = 0; status == 0 && i < count; i++) {
        struct kho_map_node entry;
        uint64_t limit_bytes = node_stat(&nodes[i], STAT_audit_limit_bytes);
        if (limit_bytes == 0 || strcmp(nodes[i].role, "out") == 0 ||
            !topology_find(client, nodes[i].name, &entry))
            continue;
        backlog->limit_bytes = kho_min(backlog->limit_bytes, limit_bytes);

        uint64_t percent = backlog_percent(&nodes[i], entry.shards);
        if (percent > backlog->percent) {
            backlog->percent = percent;
            backlog->node = entry;
            backlog->bytes = node_stat(&nodes[i], STAT_audit_backlog_bytes);
        }
    }
    waited_status_cb(client, status, &backlog->waited);
}

static bool has_auditor(const struct connection *connection)
{
    struct kho_map map;
    return topology_map(connection->client, &map) && kho_map_auditor_count(&map) > 0;
}

static bool query_is_due(const struct audit_pacer *pacer)
{
    uint64_t records = pacer->written - pacer->queried_records;
    uint64_t elapsed_ms = clock_ms() - pacer->queried_ms;

    /* A backlog lacks the entries of the last KHO_AUDIT_LAG_MS. If several steps fitted into that
     * time, a fast job could fill a small log before any query showed it. */
    if (pacer->allowed == UINT64_MAX || elapsed_ms < KHO_AUDIT_LAG_MS)
        return false;

    if (pacer->allowed == 0 || pacer->near_limit)
        return elapsed_ms >= WAITING_QUERY_MS;
    return records >= pacer->step / 2 || (records >= STEP_MIN && elapsed_ms >= WRITING_QUERY_MS);
}

/* Notes whether a collector frees the fullest log, and warns when that turns out not to be so. */
static void watch_collector(struct audit_pacer *pacer, struct collector_watch *watch,
                            const struct backlog *backlog, const struct ops_observer *observer)
{
    bool was_stalled = watch->stalled;
    pacer->near_limit = backlog->percent >= AUDIT_PACE_BULK;
    collector_watch_note(watch, pacer->near_limit ? backlog->percent : 0, backlog->bytes,
                         pacer->allowed == 0, clock_ms());
    if (was_stalled || !watch->stalled)
        return;

    /* If the job has to wait from now on, the reason and the remedy are different. */
    pacer->warning_due_ms = 0;
    if (pacer->pace == AUDIT_PACE_BULK && backlog->percent < AUDIT_PACE_URGENT)
        ops_warn(observer,
                 "no collector frees the audit log of node %s, so the work continues until that "
                 "log is %d %% full; start the collector, or check it with 'kho status'",
                 backlog->node.name, AUDIT_PACE_URGENT);
}

static void warn_of_wait(struct audit_pacer *pacer, const struct backlog *backlog, bool stalled,
                         const struct ops_observer *observer)
{
    if (clock_ms() < pacer->warning_due_ms)
        return;
    pacer->warning_due_ms = clock_ms() + WARNING_INTERVAL_MS;

    if (stalled)
        ops_warn(observer,
                 "waiting for the audit collector, which does not free the audit log of node %s "
                 "(%u %% full), because a full log would stop the services; leave this running, "
                 "and let each auditor in 'kho auditor ls' start 'kho-agent audit', or raise "
                 "audit-max in the nodes' configuration files and reload the nodes",
                 backlog->node.name, (unsigned)backlog->percent);
    else
        ops_warn(observer,
                 "waiting for the audit collector, whose backlog takes %u %% of the audit log of "
                 "node %s; if the work does not continue, start the collector, or raise the nodes' "
                 "audit-max",
                 (unsigned)backlog->percent, backlog->node.name);
}

bool audit_pacer_poll(struct audit_pacer *pacer, struct connection *connection,
                      const struct ops_observer *observer)
{
    struct backlog backlog = {.limit_bytes = UINT64_MAX};
    if (!query_is_due(pacer))
        return audit_pacer_allows(pacer);

    /* An auditor may be added during a long job, so the pacer keeps looking for one. */
    const bool is_audited = has_auditor(connection);
    if (is_audited) {
        int rc = kho_audit_status(connection->client, QUERY_DEADLINE_MS, status_cb, &backlog);
        (void)connection_await(connection, rc, &backlog.waited);
    } else {
        pacer->step = STEP_WITHOUT_AUDITOR;
    }
    pacer->queried_records = pacer->written;
    pacer->queried_ms = clock_ms();

    /* Silence does not mean that the logs have been freed. */
    if (backlog.limit_bytes != UINT64_MAX) {
        pacer->answered_ms = pacer->queried_ms;
    } else if (is_audited && pacer->near_limit &&
               pacer->queried_ms - pacer->answered_ms < SILENCE_MAX_MS) {
        pacer->allowed = 0;
        return false;
    }

    /* The usual minimum would carry a tiny log from the urgent pace to the first refusals. */
    uint64_t step_min = backlog.percent < AUDIT_PACE_BULK ? STEP_MIN : 2;
    if (backlog.limit_bytes != UINT64_MAX)
        pacer->step = kho_max(backlog.limit_bytes / LOG_BYTES_PER_STEP_RECORD, step_min);

    watch_collector(pacer, &connection->collector, &backlog, observer);
    bool stalled = connection->collector.stalled && !KHO_MUTATION(stall_unnoticed);
    enum audit_pace pace = stalled ? AUDIT_PACE_URGENT : pacer->pace;
    if (KHO_MUTATION(backlog_ignored) || (KHO_MUTATION(stalled_job_unbounded) && stalled))
        pace = AUDIT_PACE_NONE;

    if (backlog.percent < pace) {
        pacer->allowed = pacer->queried_records + pacer->step;
    } else {
        pacer->allowed = 0;
        warn_of_wait(pacer, &backlog, stalled, observer);
    }
    return audit_pacer_allows(pacer);
}

int audit_pacer_await(struct audit_pacer *pacer, uint64_t records, struct connection *connection,
                      const struct ops_observer *observer, bool (*proceed)(void))
{
    while (records > 0 && !audit_pacer_poll(pacer, connection, observer)) {
        if (proceed != NULL && !proceed())
            return KHO_ECANCELED;
        uv_sleep(AUDIT_PACER_POLL_MS);
    }
    audit_pacer_count(pacer, records);
    return 0;
}
