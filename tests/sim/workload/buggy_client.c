/* buggy_client.c: a client that sends well-formed requests with extreme numbers (buggy_client.h).
 *
 * The checks do not require a node to accept or reject any of these requests. They only test what a
 * correct client can do afterwards. They therefore pass with any protocol limits that prevent
 * permanent damage. */
#include "tests/sim/workload/buggy_client.h"

#include <internal/base/quantities.h>
#include <internal/proto/map_signature.h>

#include "tests/sim/check/access_check.h"
#include "tests/sim/cluster/raw_conn.h"
#include "tests/sim/workload/verdict.h"

enum { DEADLINE_MS = 20000, CLOCK_STEP_MS = 2000 };

/* --- Among other faults ----------------------------------------------------------------------- */

static void connection_close(void *owner, uint64_t conn)
{
    struct cluster *cluster = owner;
    vnet_raw_close(cluster->net, (struct vconn *)(uintptr_t)conn);
}

struct promise_request {
    uint8_t type;
    uint8_t body[WIRE_PREPARE_REQUEST + WIRE_CHANGES_REQUEST];
    size_t len;
};

/* Makes a PREPARE, a FENCE or a CHANGES that asks a shard to refuse the key's ballots below
 * `counter`. */
static struct promise_request promise_request_make(const struct cluster *cluster,
                                                   struct kho_random *rng, const char *key,
                                                   uint64_t counter)
{
    struct promise_request r = {0};
    switch (rng_below(rng, 3)) {
    case 0: {
        struct wire_prepare_request prepare = {
            .key = {.collection = 1,
                    .partition = raw_partition(cluster, key),
                    .hash = key_hash(1, key, strlen(key), cluster->map_seed)},
            .ballot = {.counter = counter, .writer = UINT32_MAX},
            .release = rng_below(rng, 4) == 0,
            .bound = UINT64_MAX};
        r = (struct promise_request){.type = WIRE_PREPARE, .len = WIRE_PREPARE_REQUEST};
        wire_prepare_request_encode(&prepare, r.body);
        break;
    }
    case 1:
        r = (struct promise_request){.type = WIRE_FENCE, .len = WIRE_FENCE_BODY};
        kho_store64(r.body, counter);
        break;
    default: {
        struct wire_changes_request changes = {
            .range = {.collection = 1,
                      .partition_to = cluster->options.partitions,
                      .limit = UINT32_MAX},
            .after = rng_below(rng, 2) == 0 ? counter : 0,
            .fence = counter};
        r = (struct promise_request){.type = WIRE_CHANGES, .len = WIRE_CHANGES_REQUEST};
        wire_changes_request_encode(&changes, r.body);
    }
    }
    return r;
}

static void request_send_one(struct injector *injector, struct raw *raw, const struct map *map)
{
    struct workload *w = injector->workload;
    const struct tracked_key *tracked = &w->tracked_keys[rng_below(&injector->rng, w->plan.keys)];
    uint64_t huge = KHO_COUNTER_MAX - rng_below(&injector->rng, 3);
    char key[sizeof tracked->bytes + 1] = {0};
    memcpy(key, tracked->bytes, tracked->len);
    if (rng_below(&injector->rng, 2) == 0) {
        struct promise_request r = promise_request_make(
            w->cluster, &injector->rng, key, rng_below(&injector->rng, 2) == 0 ? huge : UINT64_MAX);
        w->buggy_fence |= r.type == WIRE_CHANGES;
        raw_send(raw, r.type, 0, 1, map->epoch, map->hash, r.body, r.len);
        return;
    }
    if (rng_below(&injector->rng, 2) == 0) {
        uint8_t body[RAW_WRITE_MAX];
        size_t len = raw_write_encode(key, "bad", huge, true, body);
        raw_send(raw, WIRE_WRITE, KHO_FRAME_COPY, 1, map->epoch, map->hash, body, len);
        return;
    }
    uint8_t *forged = rng_below(&injector->rng, 2) == 0 ? raw_map_forge(map, UINT32_MAX, 0)
                                                        : raw_map_forge(map, map->epoch + 1, huge);
    uint8_t *body = calloc(1, WIRE_MAP_PUSH_HEADER + map->length);
    KHO_ASSERT(body != NULL);
    memcpy(body + WIRE_MAP_PUSH_HEADER, forged, map->length);
    raw_send(raw, WIRE_MAP_PUSH, 0, 1, map->epoch, map->hash, body,
             WIRE_MAP_PUSH_HEADER + map->length);
    free(body);
    free(forged);
}

/* Sends the request if the node has responded to HELLO by now. */
static void send_request_if_connected(void *owner, uint64_t conn)
{
    struct injector *injector = owner;
    struct workload *w = injector->workload;
    struct raw raw = {.cluster = w->cluster, .conn = (struct vconn *)(uintptr_t)conn};
    const struct map *map = workload_newest_map(w);
    const uint8_t *bytes;
    bool closed;
    if (vnet_raw_received(raw.conn, &bytes, &closed) >= KHO_HELLO_NODE_SIZE && !closed &&
        map != NULL && !w->faults_stopped) {
        sim_trace(w->sim, "fault: a buggy client sends an extreme number");
        sim_fault(w->sim, SIM_FAULT_bad_request);
        request_send_one(injector, &raw, map);
    }
    sim_after(w->sim, 50 * SIM_MS, connection_close, w->cluster, conn);
}

void inject_bad_request(struct injector *injector)
{
    struct cluster *cluster = injector->workload->cluster;
    uint8_t bytes[KHO_HELLO_CLIENT_SIZE];
    struct wire_hello_client hello = {
        WIRE_HELLO_CLIENT_OWN,
        .shard = (uint32_t)rng_below(&injector->rng, cluster->options.shards)};
    struct vconn *conn =
        vnet_raw_connect(cluster->net, (uint32_t)rng_below(&injector->rng, cluster->options.nodes));
    if (conn == NULL)
        return;
    wire_hello_client_encode(&hello, bytes);
    vnet_raw_send(cluster->net, conn, bytes, sizeof bytes);
    sim_after(cluster->sim, 20 * SIM_MS, send_request_if_connected, injector, (uintptr_t)conn);
}

/* --- At the end of a run ---------------------------------------------------------------------- */

struct buggy_client {
    struct workload *w;
    struct sim_client *sim_client; /* a correct client */
    struct kho_random rng;
};

static uint64_t counter_ahead(const struct buggy_client *buggy_client, uint64_t ms)
{
    return version_counter_at(node_now(&buggy_client->w->cluster->nodes[0]).wall_ms + ms);
}

static void shift_clocks(const struct buggy_client *buggy_client, int64_t ms)
{
    struct cluster *cluster = buggy_client->w->cluster;
    access_note_clocks(buggy_client->w);
    for (uint32_t n = 0; n < cluster->options.nodes; n++)
        node_set_skew(&cluster->nodes[n], cluster->nodes[n].skew_ms + ms);
}

static struct node *replica(const struct buggy_client *buggy_client, const char *key, uint32_t k)
{
    return workload_replica(buggy_client->w, raw_partition(buggy_client->w->cluster, key), k);
}

/* Makes a call as the correct client. Fails the run unless it ends with the expected status, and a
 * get with the expected value. */
static void expect_call(const struct buggy_client *buggy_client, enum client_verb verb,
                        const char *key, const char *value, int expected)
{
    struct call_result result = {0};
    size_t len = value != NULL ? strlen(value) : 0;
    struct kho_item item = {.key = key, .key_len = strlen(key)};
    if (buggy_client->w->sim->failed)
        return;
    if (verb == CLIENT_PUT) {
        item.value = value;
        item.value_len = len;
    }
    int rc =
        submit_records(&result, buggy_client->sim_client, verb, "records", &item, 1, DEADLINE_MS);
    if (rc == 0)
        rc = call_result_wait(&result, buggy_client->sim_client, 60 * SIM_S) && result.count == 1
                 ? result.results[0].status
                 : KHO_EDEADLINE;
    const char *name = verb == CLIENT_PUT ? "put" : verb == CLIENT_DEL ? "delete" : "get";
    if (rc != expected)
        sim_fail(buggy_client->w->sim, "after bad requests, a %s of %s ends with %d, not %d", name,
                 key, rc, expected);
    else if (verb == CLIENT_GET && rc == 0 &&
             (result.results[0].value_len != len ||
              memcmp(result.results[0].value, value, len) != 0))
        sim_fail(buggy_client->w->sim, "after bad requests, a get of %s returns an old value", key);
    call_result_fini(&result);
}

static void expect_usable(const struct buggy_client *buggy_client, const char *key)
{
    expect_call(buggy_client, CLIENT_PUT, key, "good", 0);
    expect_call(buggy_client, CLIENT_GET, key, "good", 0);
    expect_call(buggy_client, CLIENT_DEL, key, NULL, 0);
    expect_call(buggy_client, CLIENT_GET, key, NULL, KHO_ENOTFOUND);
}

/* Writes a far-future version of the key to some replicas, followed by up to two higher ones. Then
 * checks that a correct client can still put and delete the key. */
static void key_attack(struct buggy_client *buggy_client, const char *key)
{
    uint32_t replicas = workload_replica_count(buggy_client->w);
    uint32_t count = 1 + (uint32_t)rng_below(&buggy_client->rng, replicas);
    uint32_t first = (uint32_t)rng_below(&buggy_client->rng, replicas);
    uint64_t limit = counter_ahead(buggy_client, KHO_COUNTER_COPY_AHEAD_MS);
    uint64_t day = version_counter_at(KHO_COUNTER_AHEAD_MS);
    const uint64_t counters[] = {KHO_COUNTER_MAX, limit, limit,
                                 counter_ahead(buggy_client, 0) + day};
    uint64_t counter = counters[rng_below(&buggy_client->rng, KHO_COUNT_OF(counters))];
    uint64_t step = rng_below(&buggy_client->rng, 2) == 0 ? day : KHO_COUNTER_STEP;
    for (int i = 0; i < 3 && counter <= KHO_COUNTER_MAX; i++, counter += step) {
        bool copy = i == 0 || rng_below(&buggy_client->rng, 2) == 0;
        for (uint32_t k = 0; k < count; k++)
            (void)raw_write(replica(buggy_client, key, (first + k) % replicas), key, "bad", counter,
                            copy);
    }
    /* If all replicas have the version, the key stays usable even if the clocks step back. */
    int64_t back_ms = count == replicas ? CLOCK_STEP_MS : 0;
    shift_clocks(buggy_client, -back_ms);
    /* If only a minority has the bad version, it is like a write in doubt and may take effect after
     * this put and delete. So no get checks their result here. */
    expect_call(buggy_client, CLIENT_PUT, key, "good", 0);
    expect_call(buggy_client, CLIENT_DEL, key, NULL, 0);
    shift_clocks(buggy_client, back_ms);
}

/* Asks some replicas for a far-future promise, followed by up to two higher ones. Then checks that
 * a correct client can still use the key. A promise may cover other keys, and a repair may pass it
 * on, so the later checks also depend on this. */
static void promise_attack(struct buggy_client *buggy_client, const char *key)
{
    const struct cluster *cluster = buggy_client->w->cluster;
    uint32_t replicas = workload_replica_count(buggy_client->w);
    uint32_t count = 1 + (uint32_t)rng_below(&buggy_client->rng, replicas);
    uint32_t first = (uint32_t)rng_below(&buggy_client->rng, replicas);
    const uint64_t counters[] = {
        KHO_COUNTER_MAX, counter_ahead(buggy_client, KHO_COUNTER_COPY_AHEAD_MS),
        counter_ahead(buggy_client, KHO_COUNTER_AHEAD_MS), counter_ahead(buggy_client, HOUR_MS)};
    uint64_t counter = counters[rng_below(&buggy_client->rng, KHO_COUNT_OF(counters))];
    uint64_t step = rng_below(&buggy_client->rng, 2) == 0 ? version_counter_at(KHO_COUNTER_AHEAD_MS)
                                                          : KHO_COUNTER_STEP;
    for (int i = 0; i < 3; i++, counter += step) {
        struct promise_request r = promise_request_make(cluster, &buggy_client->rng, key, counter);
        sim_trace(cluster->sim, "fault: a request of type %u asks %u replicas for the promise %llu",
                  r.type, count, (unsigned long long)counter);
        for (uint32_t k = 0; k < count; k++)
            (void)raw_request(replica(buggy_client, key, (first + k) % replicas),
                              raw_partition(cluster, key), r.type, 0, r.body, r.len);
    }
    expect_usable(buggy_client, key);
}

/* Forges a map from the newest one, with its epoch raised by `epoch_increase` and with the purge
 * watermark `watermark` (0 keeps it). Pushes that map to all its nodes except the one at index
 * `skipped_node`, or to all if `skipped_node` is -1. */
static void map_attack(const struct buggy_client *buggy_client, uint64_t epoch_increase,
                       uint64_t watermark, int skipped_node)
{
    const struct map *newest = workload_newest_map(buggy_client->w);
    struct map map;
    uint8_t *bytes =
        raw_map_forge(newest, kho_min(newest->epoch + epoch_increase, UINT32_MAX), watermark);
    int rc = map_is_signed(newest)
                 ? map_sign(&buggy_client->w->cluster->admin.crypto, bytes, newest->length)
                 : 0;
    KHO_ASSERT(rc == 0);
    rc = map_decode(bytes, newest->length, &map);
    KHO_ASSERT(rc == 0);
    for (uint32_t i = 0; i < map.node_count; i++)
        if ((int)i != skipped_node)
            (void)raw_map_push(workload_node_at(buggy_client->w, &map, i), bytes, map.length);
    free(bytes);
    cluster_run(buggy_client->w->cluster,
                2 * SIM_S); /* Wait until all shards of each node have the map. */
}

/* Tries to bring a deleted record back. It writes a fresh tombstone to only a quorum, so that the
 * other replicas still have the record, and asks that quorum to purge the tombstone at once. After
 * a repair, the key must still be deleted. */
static void purge_attack(const struct buggy_client *buggy_client)
{
    static const char key[] = "buggy-deleted";
    uint32_t quorum = quorum_of(workload_replica_count(buggy_client->w)), stored = 0;
    uint64_t watermark = counter_ahead(buggy_client, HOUR_MS);
    if (workload_newest_map(buggy_client->w)->watermark >= counter_ahead(buggy_client, 0))
        /* Skip this attack if the map's purge watermark is in the future, which happens after the
         * clocks went back. The put below could then get a higher version than the tombstone. */
        return;
    expect_call(buggy_client, CLIENT_PUT, key, "deleted", 0);
    for (uint32_t k = 0; k < quorum; k++)
        stored += raw_write(replica(buggy_client, key, k), key, NULL, watermark - 1, false) == 0;
    map_attack(buggy_client, 1, watermark, -1);
    for (uint32_t k = 0; k < quorum; k++)
        (void)raw_purge(replica(buggy_client, key, k), key, watermark);
    verdict_repair(buggy_client->w, buggy_client->sim_client);
    if (stored == quorum)
        expect_call(buggy_client, CLIENT_GET, key, NULL, KHO_ENOTFOUND);
}

static void lease_attack(const struct buggy_client *buggy_client)
{
    const struct map *map = workload_newest_map(buggy_client->w);
    uint8_t body[WIRE_LEASE_REQUEST];
    struct call_result result = {0};
    wire_lease_request_encode(&(struct wire_lease_request){.holder = {{1}}, .ttl_ms = UINT32_MAX},
                              body);
    for (uint32_t i = 0; i < map->node_count; i++, map = workload_newest_map(buggy_client->w))
        (void)raw_request(workload_node_at(buggy_client->w, map, i), 0, WIRE_LEASE, 0, body,
                          sizeof body);
    int rc = submit_lease(&result, buggy_client->sim_client, "daemon", 1000, DEADLINE_MS);
    if (rc != 0 || !call_result_wait(&result, buggy_client->sim_client, 60 * SIM_S) ||
        result.status != 0 || result.lease.left_ms > 60000)
        sim_fail(buggy_client->w->sim,
                 "after bad requests, the repair lease is not free within a minute");
    call_result_fini(&result);
}

/* Checks that the map can be changed, and that every node catches up. */
static void expect_changeable(const struct buggy_client *buggy_client)
{
    struct call_result result = {0};
    if (buggy_client->w->sim->failed)
        return;
    uint64_t call = map_changes_begin(&buggy_client->w->map_changes);
    map_changes_add(&buggy_client->w->map_changes, MAP_FIELD_COLLECTION, "after-buggy", 1);
    int rc =
        submit_collection_create(&result, buggy_client->sim_client, "after-buggy", DEADLINE_MS);
    if (rc != 0 || !call_result_wait(&result, buggy_client->sim_client, 60 * SIM_S) ||
        result.status != 0)
        sim_fail(buggy_client->w->sim,
                 "after bad requests, the map cannot be changed: submit returned %d, status %d", rc,
                 result.status);
    map_changes_succeeded(&buggy_client->w->map_changes, call);
    call_result_fini(&result);
    verdict_repair(
        buggy_client->w,
        buggy_client->sim_client); /* it succeeds only if all replicas serve the current map */
}

void buggy_client_final_check(struct workload *w, struct sim_client *sim_client)
{
    static const char *const keys[] = {"buggy-0", "buggy-1", "buggy-2"};
    struct buggy_client buggy_client = {.w = w, .sim_client = sim_client};
    sim_rng(w->sim, "buggy client", 0, &buggy_client.rng);
    sim_trace(w->sim, "fault: a buggy client sends sequences of extreme numbers");
    sim_fault(w->sim, SIM_FAULT_bad_request);
    shift_clocks(&buggy_client,
                 ((int64_t)rng_below(&buggy_client.rng, 3) - 1) * 10 * (int64_t)KHO_YEAR_MS);
    for (size_t i = 0; i < KHO_COUNT_OF(keys) && !w->sim->failed; i++)
        key_attack(&buggy_client, keys[i]);
    if (!w->sim->failed)
        promise_attack(&buggy_client, "buggy-promised");
    verdict_repair(w, sim_client);
    for (size_t i = 0; i < KHO_COUNT_OF(keys); i++)
        expect_usable(&buggy_client, keys[i]);
    lease_attack(&buggy_client);
    map_attack(&buggy_client, UINT32_MAX, 0, -1);
    map_attack(&buggy_client, 1, KHO_COUNTER_MAX, -1);
    /* The next attacks push maps that the nodes may accept. If etcd is the authority, such a map
     * would bypass it, as if an admin had taken the authority away from etcd. That case is not
     * tested here. */
    if (!map_in_etcd(workload_newest_map(w)) && !w->sim->failed) {
        purge_attack(&buggy_client);
        const struct map *map = workload_newest_map(w);
        int lagging = (map->authority + 1) % map->node_count;
        for (uint64_t i = rng_below(&buggy_client.rng, 3); i > 0; i--)
            map_attack(&buggy_client, KHO_MAP_EPOCH_SKIP_MAX,
                       counter_ahead(&buggy_client, KHO_MAP_WATERMARK_AHEAD_MS), lagging);
    }
    expect_changeable(&buggy_client);
    expect_usable(&buggy_client, "buggy-last");
}
