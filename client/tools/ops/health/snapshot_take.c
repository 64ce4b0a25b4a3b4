/* snapshot_take.c: see snapshot_take.h. A snapshot is taken in these steps:
 *
 * 1. kho_health() queries every node (survey.c).
 * 2. If a node did not respond, a search finds out whether it has moved.
 * 3. The digests and the progress of a rebalance are fetched concurrently. Then the members of etcd
 *    and its map are checked, if it is the map authority.
 * 4. In a secured or an overloaded cluster, the principals are listed.
 * 5. The reserved records are read, and the nodes that are down are recorded (downtime.c).
 * 6. The probe writes and reads its keys (probe.c), and repeats that if a disk seems slow.
 * 7. problems.c draws the conclusions.
 *
 * Only a failure of step 1 leaves no map. After any other, the affected figures are unmeasured.
 *
 * The calls of steps 2, 3 and 4 query every node, so they would wait again for one that step 1 has
 * given up on. In that case they get a short deadline. A timeout of these calls does not change
 * the verdict. A timeout of the probe does, so the probe keeps the full deadline unless the cluster
 * is already unavailable. It needs only quorums, so it does not wait for the silent node.
 *
 * All writes come after those calls. A node whose disk hangs responds to queries, but a write that
 * waits for its audit log also delays every later request on the same connection. */
#include "client/tools/ops/health/snapshot_take.h"

#include <errno.h>
#include <stdlib.h>

#include <internal/base/clock.h>

#include "client/tools/ops/cluster/local_dir.h"
#include "client/tools/ops/cluster/peers.h"
#include "client/tools/ops/cluster/reserved.h"
#include "client/tools/ops/health/downtime.h"
#include "client/tools/ops/health/probe.h"
#include "client/tools/ops/health/problems.h"
#include "client/tools/ops/health/rebalance_progress.h"
#include "client/tools/ops/health/slow_disk.h"
#include "client/tools/ops/health/survey.h"

/* A node whose map is behind may be in the middle of a map change. It is therefore queried again
 * every MAP_RETRY_MS, for up to MAP_WAIT_MS. That is a little longer than the node itself waits
 * before it logs that its map is outdated. */
enum { MAP_RETRY_MS = 250, MAP_WAIT_MS = 2500 };
/* The deadline of calls whose failure does not change the verdict. */
enum { OPTIONAL_MS = 2000 };
/* Larger reserved records are not parsed. They are untrusted, as other clients can write them. */
enum { RECORD_BYTES_MAX = 256 << 10 };

struct collector {
    struct connection *connection;
    const struct snapshot_options *options;
    const struct snapshot *previous;
    struct snapshot *snapshot;
    bool node_silent; /* a node did not respond to step 1 within options->patience_ms */
    struct waited_status digests, records;
};

/* Returns the deadline of a query to the nodes. It is short if a node has not responded. */
static uint32_t deadline_of_query(const struct collector *collector)
{
    return collector->node_silent ? collector->options->patience_ms / 2 + 1
                                  : collector->connection->deadline_ms;
}

static uint32_t deadline_of_optional(const struct collector *collector)
{
    uint32_t deadline_ms = collector->connection->deadline_ms;
    return collector->options->patience_ms != 0 ? kho_min(deadline_ms, OPTIONAL_MS) : deadline_ms;
}

/* Returns the deadline of a read or write of records. */
static uint32_t deadline_of_records(const struct collector *collector)
{
    return collector->snapshot->verdict == KHO_UNAVAILABLE
               ? kho_min(collector->connection->deadline_ms, OPTIONAL_MS)
               : collector->connection->deadline_ms;
}

/* --- The nodes -------------------------------------------------------------------------------- */

static int query_nodes(struct collector *collector)
{
    struct connection *connection = collector->connection;
    const struct kho_health_options options = {.patience_ms = collector->options->patience_ms};
    /* Timers count from the loop's time, which stands still while the loop does not run. */
    uv_update_time(&connection->loop);
    for (uint64_t until_ms = 0;; connection_sleep(connection, MAP_RETRY_MS)) {
        int rc = survey_nodes(connection, &options, &collector->snapshot);
        if (rc != 0)
            return rc;

        /* A node that lags behind the map may be about to get it, so ask again for a short time. */
        if (until_ms == 0)
            until_ms = uv_now(&connection->loop) + MAP_WAIT_MS;
        if (snapshot_max(collector->snapshot, STAT_epochs_behind) == 0 ||
            uv_now(&connection->loop) >= until_ms)
            break;
        snapshot_destroy(collector->snapshot);
    }

    LIST_EACH (node, collector->snapshot->nodes)
        collector->node_silent |= options.patience_ms != 0 && node->status == KHO_EDEADLINE;

    /* connection_close() then waits only briefly for the silent node. */
    connection->node_silent = collector->node_silent;
    return 0;
}

static void find_moved_nodes(struct collector *collector)
{
    uint32_t deadline_ms = collector->connection->deadline_ms;
    LIST_EACH (node, collector->snapshot->nodes)
        if (collector->node_silent && node->cause == -ETIMEDOUT)
            deadline_ms = deadline_of_query(collector) / 2 + 1;
    struct peers found = peers_search(collector->connection, deadline_ms);
    LIST_EACH (node, collector->snapshot->nodes) {
        const struct kho_peer_error *peer = peers_find(&found, node->name);
        if (node->status != 0 && peer != NULL)
            memcpy(node->moved_to, peer->found_at, sizeof node->moved_to);
    }
    free(found.errors);
}

static void check_etcd(struct collector *collector)
{
    struct connection *connection = collector->connection;
    struct waited_status waited = {.done = false};

    /* This status means "unknown", and stays unless the refresh below gives an answer. */
    collector->snapshot->etcd_status = KHO_EETCD;
    int rc = kho_etcd_check(connection->client, waited_status_cb, &waited);
    if (connection_await(connection, rc, &waited) != 0)
        return;

    struct peers peers = peers_get(connection->client);
    for (size_t i = 0; i < peers.count; i++)
        if (peers.errors[i].kind == KHO_PEER_ETCD)
            *LIST_PUSH(collector->snapshot->etcd_failures) = peers.errors[i];
    free(peers.errors);

    /* Do not wait long for a member or a node that is reported as down anyway. */
    bool brief = collector->node_silent || collector->snapshot->etcd_failures.count > 0;
    rc = kho_map_refresh(connection->client, brief ? OPTIONAL_MS : connection->deadline_ms,
                         waited_status_cb, &waited);
    rc = connection_await(connection, rc, &waited);

    /* After the shortened deadline, a lack of response does not show that etcd is unreachable. */
    if (!brief || rc != KHO_EETCDUNREACHABLE)
        collector->snapshot->etcd_status = rc;
}

/* --- The probe -------------------------------------------------------------------------------- */

/* Creates the reserved collection if a map change can be expected to succeed. Returns 0 if the
 * collection exists afterwards, or the reason why it does not. */
static int ensure_collection(struct collector *collector)
{
    struct connection *connection = collector->connection;
    const struct snapshot *snapshot = collector->snapshot;
    struct waited_status waited = {.done = false};
    if (connection_has_collection(connection, HEALTH_COLLECTION))
        return 0;
    if (snapshot->authority != NULL && !snapshot->authority->health.can_write)
        return KHO_EAUTHORITYUNREACHABLE;
    LIST_EACH (node, snapshot->nodes)
        if (node->map_conflict || snapshot->verdict == KHO_UNAVAILABLE)
            return KHO_ENOCOLLECTION;

    const struct kho_collection_info settings = {
        .name = HEALTH_COLLECTION, .separator = -1, .unaudited = 1};
    /* Once a majority has the new map, the call gives the other nodes a grace period. A shorter
     * deadline limits that wait if one is known to be silent. */
    int rc = kho_collection_create(connection->client, &settings,
                                   collector->node_silent ? deadline_of_query(collector) / 2 + 1
                                                          : deadline_of_optional(collector),
                                   waited_status_cb, &waited);
    rc = connection_await(connection, rc, &waited);

    /* The collection may exist despite an error, for example if another program has created it. */
    return connection_has_collection(connection, HEALTH_COLLECTION) ? 0 : rc;
}

static void probe(struct collector *collector)
{
    /* Retry if the collection is not found. If another program has just created it, this client
     * uses the older map until most nodes have the new one. */
    for (uint32_t waited_ms = 0;; waited_ms += MAP_RETRY_MS) {
        probe_run(collector->connection, collector->snapshot, deadline_of_records(collector));
        if (collector->snapshot->probe.status != KHO_ENOCOLLECTION || collector->node_silent ||
            waited_ms >= MAP_WAIT_MS)
            return;
        connection_sleep(collector->connection, MAP_RETRY_MS);
    }
}

/* --- The contents of the collections ---------------------------------------------------------- */

/* Stores the collections' sizes, unless they may be too low: if a partition has no working replica,
 * or if the query failed to reach more partitions than are known to lack a replica. */
/* Finds the nodes of a partition. The map may be newer than the snapshot, so they go by name. */
static struct snapshot_partition locate_partition(const struct snapshot *snapshot,
                                                  struct kho *client, unsigned replicas,
                                                  struct kho_largest_partition largest,
                                                  uint64_t total)
{
    struct snapshot_partition found = {.amount = largest.amount, .total = total};
    struct kho_map map;
    struct kho_map_partition partition;
    if (!topology_map(client, &map))
        return found;

    kho_map_partition(&map, largest.partition, &partition);
    for (unsigned i = 0; i < kho_min(partition.count, replicas); i++) {
        struct kho_map_node replica;
        kho_map_node(&map, partition.nodes[i], &replica);
        const struct snapshot_node *node = snapshot_node(snapshot, replica.name);
        if (node != NULL)
            found.nodes[found.replicas++] = (uint32_t)(node - snapshot->nodes.items);
    }
    return found;
}

static void add_largest_partitions(struct snapshot *snapshot, struct kho *client,
                                   const struct kho_verify_result *result)
{
    struct snapshot_collection *collection = snapshot_collection(snapshot, result->collection);
    if (collection == NULL)
        return;

    collection->most_records = locate_partition(snapshot, client, collection->replicas,
                                                result->most_records, result->records);
    collection->most_bytes =
        locate_partition(snapshot, client, collection->replicas, result->most_bytes, result->bytes);
}

static void add_contents(struct snapshot *snapshot, const struct kho_verify_result *result)
{
    struct snapshot_collection *collection = snapshot_collection(snapshot, result->collection);
    if (collection != NULL) {
        collection->contents = (struct collection_contents){result->records, result->bytes,
                                                            result->partitions_differing};
        return;
    }

    if (strncmp(result->collection, KHO_TRASH_PREFIX, strlen(KHO_TRASH_PREFIX)) == 0)
        snapshot->trash.bytes += result->bytes;
    if (!collection_is_volatile(result->collection))
        snapshot->reserved_differing += result->partitions_differing;
}

static void digests_cb(struct kho *client, int status, const struct kho_verify_result *results,
                       size_t count, void *arg)
{
    struct collector *collector = arg;
    struct snapshot *snapshot = collector->snapshot;
    collector->digests.done = true;
    snapshot->contents_s = seconds_now();
    snapshot->has_contents = status == 0 && snapshot->availability.copies_min > 0;
    for (size_t i = 0; snapshot->has_contents && i < count; i++)
        snapshot->has_contents =
            collection_is_reserved(results[i].collection) ||
            results[i].partitions_unreached <= snapshot->availability.partitions_short;

    for (size_t i = 0; snapshot->has_contents && i < count; i++)
        add_contents(snapshot, &results[i]);
    for (size_t i = 0; status == 0 && i < count; i++)
        add_largest_partitions(snapshot, client, &results[i]);
}

/* Reuses the collections' sizes from `previous`. Returns false if they are old or incomplete. */
static bool reuse_contents(struct snapshot *snapshot, const struct snapshot *previous,
                           uint32_t interval_ms)
{
    if (previous == NULL || !previous->has_contents ||
        previous->nodes.count != snapshot->nodes.count ||
        previous->trash.collections != snapshot->trash.collections ||
        (seconds_now() - previous->contents_s) * 1000 >= interval_ms)
        return false;
    LIST_EACH (collection, snapshot->collections)
        if (snapshot_collection(previous, collection->name) == NULL)
            return false;

    LIST_EACH (collection, snapshot->collections) {
        const struct snapshot_collection *earlier = snapshot_collection(previous, collection->name);
        collection->contents = earlier->contents;
        collection->most_records = earlier->most_records;
        collection->most_bytes = earlier->most_bytes;
    }

    snapshot->trash = previous->trash;
    snapshot->reserved_differing = previous->reserved_differing;
    snapshot->contents_s = previous->contents_s;
    snapshot->has_contents = true;
    return true;
}

/* --- The reserved records --------------------------------------------------------------------- */

/* Returns the value of a result, which is empty unless it can be used. */
static struct kho_item record_of(const struct kho_result *result)
{
    bool usable = result->status == 0 && result->value_len <= RECORD_BYTES_MAX;
    return (struct kho_item){.value = result->value, .value_len = usable ? result->value_len : 0};
}

/* Receives the report and the waiver of each protection, and then the nodes that are down. */
static void records_cb(struct kho *client, const struct kho_result *results, size_t count,
                       void *arg)
{
    struct collector *collector = arg;
    struct snapshot *snapshot = collector->snapshot;
    const struct kho_item down = record_of(&results[count - 1]);
    (void)client;
    KHO_ASSERT(count == 2 * snapshot->protections.count + 1);
    collector->records.done = true;
    downtime_observe(snapshot, collector->previous, down.value, down.value_len);
    for (size_t i = 0; i < count - 1; i++)
        snapshot->has_reports &= results[i].status == 0 || results[i].status == KHO_ENOTFOUND;
    for (size_t i = 0; i < snapshot->protections.count; i++)
        protection_observe(snapshot, &snapshot->protections.items[i], record_of(&results[2 * i]),
                           record_of(&results[2 * i + 1]));
}

static void exchange_records(struct collector *collector)
{
    struct connection *connection = collector->connection;
    struct snapshot *snapshot = collector->snapshot;

    /* One call reads each protection's report and waiver, and then the list of the nodes that are
     * down. */
    size_t count = 2 * snapshot->protections.count + 1;
    struct kho_item *items = abort_if_null(calloc(count, sizeof *items));
    char (*keys)[HEALTH_KEY_SIZE] = abort_if_null(calloc(count, sizeof *keys));
    for (size_t i = 0; i < snapshot->protections.count; i++) {
        const char *key = snapshot->protections.items[i].key;
        items[2 * i] = reserved_item(key, NULL);
        items[2 * i + 1] = reserved_item(health_key(HEALTH_PREFIX_WAIVER, key, keys[i]), NULL);
    }
    items[count - 1] = reserved_item(HEALTH_KEY_DOWN, NULL);

    /* records_cb() clears this if any report or waiver cannot be read. */
    snapshot->has_reports = true;
    uint32_t deadline_ms =
        (uint32_t)kho_min(deadline_of_records(collector), deadline_of_optional(collector));
    int rc = KHO_ENOCOLLECTION;
    if (connection_has_collection(connection, HEALTH_COLLECTION))
        rc = kho_get(connection->client, HEALTH_COLLECTION, items, count, deadline_ms, records_cb,
                     collector, NULL);
    if (connection_await(connection, rc, &collector->records) != 0) {
        /* Without the collection, the reports are known to be absent. After any other error, they
         * are unknown. */
        snapshot->has_reports = !connection_has_collection(connection, HEALTH_COLLECTION);
        downtime_observe(snapshot, collector->previous, "", 0);
    }
    free(items);
    free(keys);

    snapshot->own_reads += (unsigned)count;
    if (collector->options->probe &&
        reserved_put(connection, HEALTH_KEY_DOWN, downtime_encode(snapshot)) == 0)
        snapshot->own_writes++;
}

/* Runs steps 2 to 6 of taking a snapshot, which are listed at the top of this file. */
static void measure(struct collector *collector)
{
    const struct snapshot_options *options = collector->options;
    struct connection *connection = collector->connection;
    struct snapshot *snapshot = collector->snapshot;
    uint32_t deadline_ms = deadline_of_query(collector);
    find_moved_nodes(collector);

    /* The digests are awaited only after the progress has been fetched, so that the two overlap.
     * With a silent node there is no second sample, which would wait for that node again. */
    bool reused = reuse_contents(snapshot, collector->previous, options->contents_interval_ms);
    int rc = reused ? 0 : kho_verify(connection->client, NULL, deadline_ms, digests_cb, collector);
    snapshot->fewest_shards = topology_fewest_shards(connection->client);
    rebalance_progress_add(connection, snapshot, collector->previous, deadline_ms,
                           collector->node_silent ? 0 : options->sample_ms);
    if (!reused)
        (void)connection_await(connection, rc, &collector->digests);

    if (snapshot->authority == NULL)
        check_etcd(collector);
    survey_principals(connection, snapshot, deadline_ms);

    /* The writes come last, because one that waits for a hung disk would delay the queries behind
     * it. */
    snapshot->probe.status = options->probe ? ensure_collection(collector) : 0;
    exchange_records(collector);
    if (options->probe && snapshot->probe.status == 0)
        probe(collector);

    /* The watch repeats the probe and queries all nodes in each round, so it needs a probe that
     * works, and would keep waiting for a silent node. */
    if (snapshot->probe.outcome == PROBE_PASSED && !collector->node_silent)
        slow_disks_find(connection, snapshot);
}

struct snapshot *collect_snapshot(const struct target *target, struct connection **connection,
                                  const struct snapshot_options *options,
                                  const struct snapshot *previous, struct ops_error *error)
{
    error = error != NULL ? error : &(struct ops_error){0};
    int rc = *connection != NULL ? 0 : connection_create(target, connection, error);
    struct collector collector = {
        .connection = *connection, .options = options, .previous = previous};
    if (rc == 0)
        rc = query_nodes(&collector);

    if (rc != 0) {
        struct snapshot *empty = abort_if_null(calloc(1, sizeof *empty));
        empty->taken_at_ms = wall_clock_ms();
        empty->reader = options->reader;
        if (*connection != NULL)
            (void)survey_fail(*connection, rc, error);
        problems_conclude_no_map(empty, target->seeds, rc, error->message);
        return empty;
    }

    if (target->local_dir != NULL)
        collector.snapshot->local_dir = abort_if_null(strdup(target->local_dir));
    for (size_t i = 0; target->local_dir != NULL && i < collector.snapshot->nodes.count; i++) {
        struct snapshot_node *node = &collector.snapshot->nodes.items[i];
        node->local = local_has_node(target->local_dir, node->name);
    }

    collector.snapshot->reader = options->reader;
    measure(&collector);
    problems_conclude(collector.snapshot);
    return collector.snapshot;
}
