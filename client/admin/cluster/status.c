/* status.c: implements CLIENT_STATUS, which collects the statistics of every node.
 *
 * The call queries every shard of every node, and sums the values per node. For statistics that
 * describe the whole node or its fullest shard, it takes the worst value instead. A node that
 * cannot be queried gets an error status. The reported incarnation comes from the node's latest
 * HELLO, so that an admin can recognise a reinitialised node. CLIENT_ROLLBACK_STATUS sends a
 * request that needs no right instead, and so collects only the errors. CLIENT_AUDIT_STATUS sends
 * another such request, which returns only the backlog of the audit log.
 *
 * The call fails if there is no map, if the client's role rules it out, if memory runs out, or if
 * it is cancelled. At the deadline it reports the responses received so far. */
#include "client/admin/cluster/status.h"

#include "client/admin/cluster/status_metrics.h"
#include "client/lib/rpc/cause.h"
#include "client/lib/rpc/clock_skew.h"

static const char *const status_names[] = {
#define STATUS_NAME(name, sentence) #name,
    KHO_STATS(STATUS_NAME)
#undef STATUS_NAME
};

struct status_node {
    struct map_node node;
    uint64_t stats[STAT_COUNT];
    struct status_metrics metrics;
    bool responded;
};

static struct status *status_of(struct admin_call *base)
{
    return KHO_CONTAINER_OF(base, struct status, base);
}

void status_stop(struct client *client, struct admin_call *base)
{
    struct status *status = status_of(base);
    for (uint32_t i = 0; i < status->shard_query_count; i++)
        if (status->shard_queries[i].requested)
            request_drop(client, &status->shard_queries[i].request);
    client_release(client, status->shard_queries);
    status->shard_queries = NULL;
    status->shard_query_count = status->waiting = 0;
}

void status_free_result(struct client *client, struct admin_call *base)
{
    struct status *status = status_of(base);
    status_stop(client, base);
    client_release(client, status->nodes);
    client_release(client, status->results);
    status->nodes = NULL;
    status->results = NULL;
    status->node_count = 0;
}

/* Returns true if some access grant in the map is valid now, but expires within `ahead_ms`. */
static bool ends_a_grant(const struct client *client, uint64_t ahead_ms, struct kho_now now)
{
    for (uint32_t i = 0; i < client->map.security.grant_count; i++) {
        struct kho_grant grant;
        map_grant(&client->map.security, i, &grant);
        if (grant.until_s > now.wall_ms / 1000 && grant.until_s <= (now.wall_ms + ahead_ms) / 1000)
            return true;
    }
    return false;
}

/* Reports the nodes' clocks as ahead if they agree with each other, but are so far ahead of the
 * client's clock that a grant would expire early. This changes only the call's result. The nodes
 * are not told, because the client's clock may be the wrong one. */
static void status_note_common_skew(const struct client *client, struct status *status,
                                    struct kho_now now)
{
    struct skew_reference reference = skew_reference(client, now);
    if ((int64_t)reference.offset_ms <= (int64_t)KHO_CLOCK_SKEW_MAX_MS ||
        !ends_a_grant(client, reference.offset_ms, now))
        return;
    for (uint32_t i = 0; i < status->node_count; i++) {
        uint64_t *stats = status->nodes[i].stats;
        if (stats[STAT_clock_behind_ms] == 0)
            stats[STAT_clock_ahead_ms] += reference.offset_ms;
    }
}

/* Updates the statistics on clock skew and epoch lag. Nodes never talk to each other, so a node
 * knows these only from earlier reports of clients. This call has just compared all nodes, so it
 * replaces the values with its own. If the client's role allows it, it also sends the new values to
 * each node that has a clock skew or an epoch lag, or that wrongly reported one. */
static void status_update_skew_and_lag(struct client *client, struct status *status,
                                       struct kho_now now)
{
    /* A node's lag counts from the newest epoch that the client or any node has. */
    struct skew_reference reference = skew_reference(client, now);
    struct wire_health_report report = {.epoch = client->map.epoch};
    for (uint32_t i = 0; i < status->node_count; i++)
        if (status->nodes[i].responded)
            report.epoch = kho_max(report.epoch, status->results[i].epoch);

    for (uint32_t i = 0; i < status->node_count && i < client->endpoint_count; i++) {
        if (status->results[i].status != 0 || !status->nodes[i].responded)
            continue;

        const struct endpoint *endpoint = client->endpoints[i];
        uint64_t *stats = status->nodes[i].stats;
        uint64_t reported_epoch_lag = stats[STAT_epochs_behind];
        bool reported_clock_skew =
            stats[STAT_clock_ahead_ms] != 0 || stats[STAT_clock_behind_ms] != 0;
        report.clock_skew_ms = skew_of(endpoint->sessions[0], &reference, now);
        if (report.clock_skew_ms != KHO_CLOCK_SKEW_UNKNOWN)
            wire_clock_stats(report.clock_skew_ms, stats);
        stats[STAT_epochs_behind] = report.epoch - status->results[i].epoch;

        bool reported_fault = reported_clock_skew || reported_epoch_lag != 0;
        bool has_fault = stats[STAT_clock_ahead_ms] != 0 || stats[STAT_clock_behind_ms] != 0 ||
                         stats[STAT_epochs_behind] != 0;
        if (!reported_fault && !has_fault)
            continue;
        for (uint32_t shard = 0; shard < endpoint->shards; shard++)
            skew_report(client, endpoint->sessions[shard], &report, now);
    }
}

void status_finish(struct client *client, struct admin_call *base, int code, struct kho_now now)
{
    struct status *status = status_of(base);

    /* The call can succeed before all shards have responded. Their nodes count as timed out. */
    if (code == 0)
        for (uint32_t i = 0; i < status->shard_query_count; i++)
            if (status->shard_queries[i].requested &&
                status->results[status->shard_queries[i].node].status == 0)
                status->results[status->shard_queries[i].node].status = KHO_EDEADLINE;

    if (code == 0) {
        status_update_skew_and_lag(client, status, now);
        status_note_common_skew(client, status, now);
    }

    /* The sums of a node with an error may lack some shards, so they are not shown. */
    for (uint32_t i = 0; i < status->node_count; i++)
        if (status->results[i].status != 0)
            status->results[i].stat_count = 0;
    for (uint32_t i = 0; i < status->node_count; i++)
        status_metrics_publish(&status->nodes[i].metrics, &status->results[i]);
    status->base.call.done.node_status.nodes = status->results;
    status->base.call.done.node_status.count = status->node_count;
}

/* Returns true if the statistic describes the whole node or its fullest shard. */
static bool status_is_node_wide(uint32_t stat)
{
    return stat == STAT_disk_free || stat == STAT_epoch || stat == STAT_recovery_ms ||
           stat == STAT_scrub_age || stat == STAT_disk_stalled_ms ||
           stat == STAT_writes_stalled_ms || stat == STAT_clock_behind_ms ||
           stat == STAT_clock_ahead_ms || stat == STAT_epochs_behind ||
           stat == STAT_clients_refused_ms || stat == STAT_uptime_ms || stat == STAT_disk_total ||
           stat == STAT_commit_p99_us || stat == STAT_disk_reserve || stat == STAT_cpu_us ||
           stat == STAT_resident_bytes || stat == STAT_uring_refused ||
           stat == STAT_version_lead_ms || stat == STAT_dated_ahead_until_ms ||
           (stat >= STAT_memory_percent && stat <= STAT_quota_percent);
}

static void status_frame(struct client *client, struct request *request,
                         const struct wire_header *header, const uint8_t *body, size_t len,
                         struct kho_now now)
{
    struct status_query *query = request->owner;
    struct status *status = query->status;
    struct status_node *node = &status->nodes[query->node];
    uint64_t *stats = node->stats;
    (void)now;

    /* Most statistics are sums over the shards. The others describe the whole node or its worst
     * shard, and the quota's collection comes from the shard that is nearest to a quota. */
    status_metrics_add(&node->metrics, header->count, body, len);
    for (uint32_t i = 0; i < header->count && i < STAT_COUNT && len >= WIRE_STAT_VALUE; i++) {
        uint64_t value = query->stats[i] = kho_load64(body);

        /* These two take the minimum. The first response is exempt, because `stats` starts at 0.
         * STAT_quota_percent precedes STAT_quota_collection, so it includes this shard by then. */
        if ((i == STAT_epoch || i == STAT_key_room) && node->responded)
            stats[i] = kho_min(stats[i], value);
        else if (i == STAT_quota_collection || i == STAT_tombstones_percent)
            stats[i] =
                query->stats[STAT_quota_percent] == stats[STAT_quota_percent] ? value : stats[i];
        else
            stats[i] = status_is_node_wide(i) ? kho_max(stats[i], value) : stats[i] + value;
        body += WIRE_STAT_VALUE;
        len -= WIRE_STAT_VALUE;
    }

    /* A node is as far behind as its oldest shard. A shard with another map of our epoch serves
     * none of our requests (R5). */
    uint64_t *epoch = &status->results[query->node].epoch;
    *epoch = node->responded ? kho_min(*epoch, header->epoch) : header->epoch;
    node->responded = true;
    query->served = header->epoch != client->map.epoch || header->map_hash == client->map.hash;
    status->results[query->node].map_conflict |= !query->served;
}

/* Copies the incarnation from the node's HELLO into the result, and also the epoch if the node sent
 * no statistics. */
static void status_copy_hello(struct client *client, struct status *status,
                              struct status_query *query, struct kho_now now)
{
    struct kho_node_status *result = &status->results[query->node];
    if (query->node >= client->map.node_count)
        return;
    struct session *session = routing_session(client, query->node, 0, now);
    if (session == NULL || !session->hello_known)
        return;
    memcpy(result->incarnation, session->hello.incarnation.bytes, sizeof result->incarnation);
    if (!status->nodes[query->node].responded)
        result->epoch = session->hello.epoch;
}

static void status_ended(struct client *client, struct request *request, int code,
                         struct kho_now now)
{
    struct status_query *query = request->owner;
    struct status *status = query->status;
    query->requested = false;
    if (code != 0 && status->results[query->node].status == 0)
        status->results[query->node].status = code;
    status_copy_hello(client, status, query, now);
    status->waiting--;
    status->shard_ended(client, query, now);
}

static int status_request(struct client *client, struct status *status, struct status_query *query,
                          uint32_t node, uint32_t shard, struct kho_now now)
{
    uint64_t left = status->base.call.deadline_ns - now.mono_ns;
    enum client_verb verb = status->base.call.done.verb;
    bool errors_only = verb == CLIENT_ROLLBACK_STATUS, audit_only = verb == CLIENT_AUDIT_STATUS;
    query->status = status;
    query->node = node;
    query->shard = shard;

    /* A FLUSH with a count of 1 fails while a rollback may have left erased values in the shard's
     * files (R16.6). The request times out shortly before the call, so that a silent node does not
     * prevent a report about the others. */
    query->request = (struct request){
        .type = errors_only || audit_only ? WIRE_FLUSH : WIRE_STATUS,
        .count = audit_only ? KHO_FLUSH_AUDIT_STATS : errors_only,
        .deadline_ns = now.mono_ns + (left - left / 8),
        .frame = errors_only ? NULL : status_frame,
        .end = status_ended,
        .owner = query,
    };

    int rc = request_send(client, &query->request, node, shard, now);
    query->requested = rc == 0;
    status->waiting += rc == 0;
    return rc;
}

static int status_allocate(struct client *client, struct status *status)
{
    const struct map *map = &client->map;
    uint32_t shard_count = 0;
    for (uint32_t i = 0; i < map->node_count; i++) {
        struct map_node node;
        map_node(map, i, &node);
        shard_count += node.shards;
    }
    status->nodes = client_allocate_zeroed(client, map->node_count * sizeof *status->nodes);
    status->results = client_allocate_zeroed(client, map->node_count * sizeof *status->results);
    status->shard_queries =
        client_allocate_zeroed(client, (shard_count + 1u) * sizeof *status->shard_queries);
    if (status->nodes == NULL || status->results == NULL || status->shard_queries == NULL)
        return -ENOMEM;
    status->node_count = map->node_count;
    status->shard_query_count = shard_count;
    return 0;
}

static const char *role_of(uint8_t state)
{
    static const char *const roles[] = {[MAP_NODE_JOINING] = "joining",
                                        [MAP_NODE_UP] = "member",
                                        [MAP_NODE_DRAINING] = "draining",
                                        [MAP_NODE_OUT] = "out"};
    return roles[state];
}

int status_request_all(struct client *client, struct status *status, struct kho_now now)
{
    const struct map *map = &client->map;
    status_free_result(client, &status->base);
    status->map_hash = map->hash;
    int rc = status_allocate(client, status);
    if (rc != 0)
        return rc;

    uint32_t at = 0;
    for (uint32_t i = 0; i < map->node_count && rc == 0; i++) {
        struct status_node *node = &status->nodes[i];
        map_node(map, i, &node->node);
        struct kho_node_status *result = &status->results[i];
        *result = (struct kho_node_status){
            .name = node->node.name,
            .address = node->node.address,
            .port = node->node.port,
            .zone = node->node.zone,
            .role = role_of(node->node.state),
            .stat_count = STAT_COUNT,
            .stat_names = status_names,
            .stats = node->stats,
        };

        /* This is the map's incarnation. status_copy_hello() replaces it with the one that the node
         * reports. */
        memcpy(result->incarnation, node->node.incarnation.bytes, sizeof result->incarnation);

        for (uint32_t shard = 0; shard < node->node.shards && rc == 0; shard++)
            rc = status_request(client, status, &status->shard_queries[at++], i, shard, now);
    }
    return rc;
}

/* --- The call --------------------------------------------------------------------------------- */

static void status_shard_ended(struct client *client, struct status_query *query,
                               struct kho_now now)
{
    /* If a new map has ended the requests, status_map_changed() will start the call again. */
    if (query->status->waiting == 0 && query->status->map_hash == client->map.hash)
        admin_call_end(client, &query->status->base, 0, now);
}

static void status_start(struct client *client, struct admin_call *base, struct kho_now now)
{
    struct status *status = status_of(base);
    int rc = status_request_all(client, status, now);
    if (rc != 0)
        admin_call_end(client, base, rc, now);
}

/* Returns the status at the deadline. If the requests have been sent, the call succeeds with the
 * responses so far. */
static int status_timeout_status(struct admin_call *base, int code)
{
    return base->waiting ? code : 0;
}

/* Starts over with the new map, because nodes may have been added, removed or given new
 * addresses. */
static void status_map_changed(struct client *client, struct admin_call *base, struct kho_now now)
{
    status_free_result(client, base);
    admin_call_retry(client, base, now.mono_ns);
}

static const struct admin_kind status_kind = {
    .start = status_start,
    .stop = status_stop,
    .finish = status_finish,
    .timeout_status = status_timeout_status,
    .map_changed = status_map_changed,
    .free_result = status_free_result,
};

static int status_submit(struct client *client, enum client_verb verb, uint32_t deadline_ms,
                         void *context, struct kho_now now, kho_call_id *ret_call)
{
    struct status *status = client_allocate_zeroed(client, sizeof *status);
    if (status == NULL)
        return -ENOMEM;
    status->shard_ended = status_shard_ended;
    return admin_call_submit(client, &status->base, &status_kind, verb, deadline_ms, context, now,
                             ret_call);
}

int client_status(struct client *client, uint32_t deadline_ms, void *context, struct kho_now now,
                  kho_call_id *ret_call)
{
    return status_submit(client, CLIENT_STATUS, deadline_ms, context, now, ret_call);
}

int client_audit_status(struct client *client, uint32_t deadline_ms, void *context,
                        struct kho_now now, kho_call_id *ret_call)
{
    return status_submit(client, CLIENT_AUDIT_STATUS, deadline_ms, context, now, ret_call);
}

int client_rollback_status(struct client *client, uint32_t deadline_ms, void *context,
                           struct kho_now now, kho_call_id *ret_call)
{
    return status_submit(client, CLIENT_ROLLBACK_STATUS, deadline_ms, context, now, ret_call);
}
