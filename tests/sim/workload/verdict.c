/* verdict.c: checks what must hold once all faults have ended. All calls complete, every record can
 * be read, a repair makes all replicas equal, every acknowledged record is on all replicas, and the
 * history of each key is linearizable. */
#include "tests/sim/workload/verdict.h"

#include <internal/proto/map.h>

#include "tests/sim/check/access_check.h"
#include "tests/sim/check/medium_check.h"
#include "tests/sim/check/versions.h"
#include "tests/sim/cluster/raw_conn.h"
#include "tests/sim/privacy/privacy.h"
#include "tests/sim/workload/accept_loss.h"
#include "tests/sim/workload/actions/admin.h"
#include "tests/sim/workload/actions/authority.h"
#include "tests/sim/workload/actions/calls.h"
#include "tests/sim/workload/actions/consumers.h"
#include "tests/sim/workload/actions/faults_disk.h"
#include "tests/sim/workload/actions/faults_node.h"
#include "tests/sim/workload/actions/grants.h"
#include "tests/sim/workload/actions/membership.h"
#include "tests/sim/workload/memory.h"
#include "tests/sim/workload/unaided.h"

enum { REPAIR_TRIES = 8, SPACE_TRIES = 20, LIST_PAGE_RECORDS = 16 };

/* --- Queries of single replicas --------------------------------------------------------------- */

static int probe(struct raw *raw, const struct tracked_key *tracked, uint32_t partition,
                 struct key_hash hash, struct wire_probe_response *ret_response)
{
    uint8_t body[WIRE_PROBE_REQUEST];
    struct wire_probe_request request = {
        .collection = tracked->in_events ? 2 : 1, .partition = partition, .hash = hash};
    struct wire_header header;
    const uint8_t *response;
    wire_probe_request_encode(&request, body);
    raw_send(raw, WIRE_PROBE, 0, 1, raw->hello.epoch, raw->hello.map_hash, body, sizeof body);
    int rc = raw_receive(raw, &header, &response);
    if (rc != 0)
        return rc;
    if (header.status != 0 || header.count != 1)
        return header.status != 0 ? header.status : KHO_EMALFORMED;
    wire_probe_response_decode(response, ret_response);
    return 0;
}

int verdict_probe(struct workload *w, const struct tracked_key *tracked, uint32_t k,
                  struct wire_probe_response *ret_response)
{
    uint32_t collection = tracked->in_events ? 2 : 1;
    struct key_hash hash;
    uint32_t partition = medium_locate(w, collection, tracked->bytes, tracked->len, &hash);
    struct raw raw;
    struct node *node = workload_replica(w, partition, k);
    memset(ret_response, 0, sizeof *ret_response);
    int rc = raw_open_shard(&raw, node, partition % node->shard_count, &w->cluster->id, 0);
    if (rc == 0)
        rc = probe(&raw, tracked, partition, hash, ret_response);
    sim_trace(w->sim, "replica %s of key %u: state %u, version %llu.%u (%d)", node->name,
              tracked->history_key, ret_response->state,
              (unsigned long long)ret_response->version.counter, ret_response->version.writer, rc);
    raw_close(&raw);
    return rc;
}

/* Returns true if the key's newest version comes from an unacknowledged write that reached fewer
 * than W replicas, and all of those have lost its value. Such a key cannot be read until a repair
 * discards the version. */
static bool newest_write_in_doubt_is_lost(struct workload *w, const struct tracked_key *tracked)
{
    uint32_t holders = 0;
    struct version newest = {0};
    bool value_intact = false;
    for (uint32_t k = 0; k < workload_replica_count(w); k++) {
        struct wire_probe_response probed;
        if (verdict_probe(w, tracked, k, &probed) != 0 || probed.state == WIRE_UNKNOWN)
            return false;
        int order = version_compare(probed.version, newest);
        if (probed.state == WIRE_ABSENT || order < 0)
            continue;
        holders = order > 0 ? 1 : holders + 1;
        value_intact = (order == 0 && value_intact) || probed.state != WIRE_VALUE_UNKNOWN;
        newest = probed.version;
    }
    return !value_intact && holders < quorum_of(workload_replica_count(w)) &&
           version_compare(newest,
                           history_highest_acknowledged(&w->history, tracked->history_key)) > 0;
}

/* Reads the whole record, because the header of a large one is verified without its value. */
static int read_one(struct raw *raw, uint32_t collection, const uint8_t *key, size_t key_len,
                    uint32_t partition, struct key_hash hash)
{
    uint8_t body[WIRE_READ_REQUEST + KHO_KEY_MAX];
    const uint8_t *response;
    struct wire_header header;
    struct wire_read_request request = {.collection = collection,
                                        .partition = partition,
                                        .key_len = (uint16_t)key_len,
                                        .mode = KHO_READ_RECORD,
                                        .hash = hash,
                                        .key = key};
    wire_read_request_encode(&request, body);
    raw_send(raw, WIRE_READ, 0, 1, raw->hello.epoch, raw->hello.map_hash, body,
             WIRE_READ_REQUEST + key_len);

    int rc = raw_receive(raw, &header, &response);
    bool has_data = rc == 0 && (header.flags & KHO_FRAME_LARGE) != 0;
    while (rc == 0 && has_data) {
        rc = raw_receive(raw, &header, &response);
        has_data = (header.flags & KHO_FRAME_LAST_DATA) == 0;
    }
    return rc;
}

/* Returns all keys that are on some disk or known to a client. */
static size_t collect_all_keys(struct workload *w, struct medium_key **ret_keys)
{
    struct medium_view view;
    size_t count = w->tracked_count;
    struct medium_key *keys = calloc(count + 1, sizeof *keys);
    KHO_ASSERT(keys != NULL);
    for (size_t i = 0; i < count; i++) {
        keys[i] = (struct medium_key){.collection = w->tracked_keys[i].in_events ? 2 : 1,
                                      .len = w->tracked_keys[i].len};
        memcpy(keys[i].bytes, w->tracked_keys[i].bytes, w->tracked_keys[i].len);
    }
    medium_view_capture(w, &view);
    for (uint32_t n = 0; n < w->cluster->options.nodes && !w->sim->failed; n++)
        for (uint32_t k = 0; k < w->cluster->options.shards; k++)
            medium_collect_unknown_keys(w, &view.scans[n][k], &keys, &count);
    medium_view_fini(&view);
    *ret_keys = keys;
    return count;
}

/* Reads each record on each replica to expose corruption that no reader has found. A repair fixes
 * only known damage. */
static void read_on_every_replica(struct workload *w)
{
    const struct cluster_options *o = &w->cluster->options;
    struct medium_key *keys;
    size_t count = collect_all_keys(w, &keys);
    for (uint32_t n = 0; n < o->nodes * o->shards && !w->sim->failed; n++) {
        struct node *node = &w->cluster->nodes[n / o->shards];
        struct raw raw;
        if (workload_map_index(w, workload_newest_map(w), node) < 0)
            continue;
        int rc = raw_open_shard(&raw, node, n % o->shards, &w->cluster->id, 0);
        for (size_t i = 0; i < count && rc == 0; i++) {
            const struct medium_key *key = &keys[i];
            struct key_hash hash;
            uint32_t partition = medium_locate(w, key->collection, key->bytes, key->len, &hash);
            if (partition % o->shards == n % o->shards)
                rc = read_one(&raw, key->collection, key->bytes, key->len, partition, hash);
        }
        if (rc != 0)
            sim_fail(w->sim, "%s does not respond to reads: %d", node->name, rc);
        raw_close(&raw);
    }
    free(keys);
}

/* Reads every key. Every read must succeed. The only exception, before a repair, is a key whose
 * write in doubt has lost its value. */
void verdict_read_all(struct workload *w, struct sim_client *sim_client, bool repaired)
{
    const char *when = repaired ? "after repair" : "after the faults ended";
    for (size_t i = 0; i < w->tracked_count && !w->sim->failed; i++) {
        const struct tracked_key *tracked = &w->tracked_keys[i];
        int status = workload_get(w, sim_client, tracked);
        bool excused = status == KHO_EDAMAGED && !repaired &&
                       workload_exempts(w, EXEMPT_doubtful_value_lost,
                                        newest_write_in_doubt_is_lost(w, tracked));
        if (status != 0 && status != KHO_ENOTFOUND && !excused) {
            for (uint32_t k = 0; k < workload_replica_count(w); k++)
                (void)verdict_probe(w, tracked, k, &(struct wire_probe_response){0});
            sim_fail(w->sim, "%s: get of key %u fails: %s", when, tracked->history_key,
                     kho_error_name(status) != NULL ? kho_error_name(status) : "a system error");
        }
    }
}

static void flush(struct workload *w, struct sim_client *sim_client)
{
    struct call_result result = {0};
    if (sim_client->client == NULL || w->sim->failed)
        return;
    int rc = submit_flush(&result, sim_client, 20000);
    if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S))
        sim_fail(w->sim, "client %u: flush does not complete (submit returned %d)",
                 sim_client->index, rc);
    call_result_fini(&result);
}

/* Pushes the newest map to the nodes that missed it. Until then those nodes serve no requests, and
 * a map change that was interrupted has not taken effect anywhere. */
static void push_map(struct workload *w, struct sim_client *sim_client)
{
    int status = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < REPAIR_TRIES && status != 0 && !w->sim->failed; tries++) {
        struct call_result result = {0};
        int rc = submit_map_push(&result, sim_client, 20000);
        if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S)) {
            sim_fail(w->sim, "map push does not complete (submit returned %d)", rc);
            return;
        }
        status = result.status;
        call_result_fini(&result);
        if (status == KHO_EINCARNATION) {
            /* The map that readmitted the weak node never reached the other nodes, and they have
             * since moved on to newer maps that lack the readmission. The node must be readmitted
             * again. */
            w->readmit_pending = true;
            admin_readmit(w, sim_client);
        }
        if (status != 0)
            cluster_run(w->cluster, SIM_S);
    }
    if (status != 0 && !w->sim->failed)
        sim_fail(w->sim, "the map cannot be pushed to all nodes: %d", status);
}

/* An agent may change the map during a push, which then owes the nodes only the older map (seed
 * 800701). */
static void push_newest_map(struct workload *w, struct sim_client *sim_client)
{
    for (int tries = 0; tries < REPAIR_TRIES && !w->sim->failed; tries++) {
        const struct map *map = workload_newest_map(w);
        uint64_t epoch = map != NULL ? map->epoch : 0;
        push_map(w, sim_client);
        map = workload_newest_map(w);
        if (map == NULL || map->epoch == epoch)
            return;
    }
}

static void repair(struct workload *w, struct sim_client *sim_client)
{
    int status = 0;
    for (int tries = 0; tries < REPAIR_TRIES && !w->sim->failed; tries++) {
        struct call_result result = {0};
        int rc = submit_repair(&result, sim_client, NULL);
        if (rc != 0 || !call_result_wait(&result, sim_client, 600 * SIM_S)) {
            sim_fail(w->sim, "repair does not complete (submit returned %d)", rc);
            return;
        }
        status = result.status;
        sim_trace(w->sim,
                  "repair: status %d, copied %llu, lost %llu, discarded %llu, damage markers %llu, "
                  "cleared %llu, tombstones purged %llu",
                  status, (unsigned long long)result.repair.records_copied,
                  (unsigned long long)result.repair.records_lost,
                  (unsigned long long)result.repair.records_discarded,
                  (unsigned long long)result.repair.markers_found,
                  (unsigned long long)result.repair.markers_cleared,
                  (unsigned long long)result.repair.tombstones_purged);
        w->checked.tombstones_purged += result.repair.tombstones_purged;
        call_result_fini(&result);
        if (status == 0)
            return;
        cluster_run(w->cluster, SIM_S);
    }
    if (!w->sim->failed)
        sim_fail(w->sim, "repair keeps failing with %s",
                 kho_error_name(status) != NULL ? kho_error_name(status) : "a system error");
}

void verdict_repair(struct workload *w, struct sim_client *sim_client)
{
    repair(w, sim_client);
}

/* Returns true if some replica still has a tombstone at or below another replica's purge
 * watermark. */
static bool some_replica_lags_in_purging(struct workload *w, struct sim_client *sim_client)
{
    const struct map *map = workload_newest_map(w);
    struct call_result result = {0};
    bool differ = false, lags = false;
    if (w->sim->failed || map == NULL || map->watermark == 0)
        return false;
    if (submit_verify(&result, sim_client, NULL, 30000) != 0 ||
        !call_result_wait(&result, sim_client, 60 * SIM_S))
        sim_fail(w->sim, "verify does not complete");
    for (size_t i = 0; i < result.count; i++)
        differ |= result.verify[i].partitions_differing != 0;
    call_result_fini(&result);
    for (size_t i = 0; differ && i < w->tracked_count; i++) {
        uint64_t purged = 0, kept = UINT64_MAX;
        for (uint32_t k = 0; k < workload_replica_count(w); k++) {
            struct wire_probe_response probed;
            (void)verdict_probe(w, &w->tracked_keys[i], k, &probed);
            purged = kho_max(purged, probed.watermark);
            kept = probed.state == WIRE_TOMBSTONE ? kho_min(kept, probed.version.counter) : kept;
        }
        lags |= kept <= purged;
    }
    /* The keys of "persons" are not tracked, so any difference may come from their tombstones. */
    return workload_exempts(w, EXEMPT_purge_lags,
                            lags || (differ && w->cluster->options.has_persons));
}

void verdict_verify(struct workload *w, struct sim_client *sim_client)
{
    struct call_result result = {0};
    if (w->sim->failed)
        return;
    int rc = submit_verify(&result, sim_client, NULL, 30000);
    if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S) || result.status != 0)
        sim_fail(w->sim, "verify fails (submit returned %d, status %d)", rc, result.status);
    for (size_t i = 0; i < result.count && !w->sim->failed; i++)
        if (result.verify[i].partitions_differing != 0 ||
            result.verify[i].partitions_unreached != 0 || result.verify[i].partitions_damaged != 0)
            sim_fail(w->sim, "after repair, %s: %u partitions differ, %u unreached, %u damaged",
                     result.verify[i].collection, result.verify[i].partitions_differing,
                     result.verify[i].partitions_unreached, result.verify[i].partitions_damaged);
    call_result_fini(&result);
}

bool verdict_needs_repair(struct workload *w, struct sim_client *sim_client)
{
    struct call_result result = {0};
    bool needs_repair = false;
    int rc = submit_verify(&result, sim_client, NULL, 30000);
    if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S))
        sim_fail(w->sim, "verify does not complete (submit returned %d)", rc);
    for (size_t i = 0; i < result.count; i++)
        needs_repair |=
            result.verify[i].partitions_damaged != 0 || result.verify[i].partitions_unreached != 0;
    call_result_fini(&result);
    return needs_repair;
}

/* --- What all replicas report ----------------------------------------------------------------- */

/* Sends a DIGEST request, and returns true if this partition has a damage marker. Markers of other
 * partitions do not count, because they would not make a repair examine this one. */
static bool has_damage_marker(struct raw *raw, uint32_t partition)
{
    struct wire_header header = {.flags = KHO_FRAME_MORE};
    uint8_t request[WIRE_DIGEST_REQUEST] = {0};
    const uint8_t *body;
    bool has_marker = false;
    kho_store32(request, KHO_ALL);
    kho_store32(request + 4, partition);
    kho_store32(request + 8, partition + 1);
    raw_send(raw, WIRE_DIGEST, 0, 1, raw->hello.epoch, raw->hello.map_hash, request,
             sizeof request);
    while ((header.flags & KHO_FRAME_MORE) != 0) {
        if (raw_receive(raw, &header, &body) != 0 || header.status != 0)
            return false;
        for (uint32_t i = 0; i < header.count; i++) {
            struct wire_digest_entry entry;
            wire_digest_entry_decode(body + (size_t)i * WIRE_DIGEST_ENTRY, &entry);
            has_marker |= entry.marker != 0;
        }
    }
    return has_marker;
}

/* Probes every key on every replica. A damaged value must have a damage marker, or no repair would
 * look for it. If `repaired` is set, each replica must also report at least the key's highest
 * version that was acknowledged or read, unless the key's tombstone may have been purged. */
static void probe_all(struct workload *w, bool repaired)
{
    const struct cluster_options *o = &w->cluster->options;
    struct raw raws[VNET_NODES_MAX * NODE_SHARDS_MAX] = {0};
    uint32_t shards = o->shards, raw_count = o->nodes * shards;
    for (uint32_t n = 0; n < raw_count; n++) {
        struct node *node = &w->cluster->nodes[n / shards];
        if (workload_map_index(w, workload_newest_map(w), node) < 0)
            continue;
        int rc = raw_open_shard(&raws[n], node, n % shards, &w->cluster->id, 0);
        if (rc != 0 || raws[n].hello.status != 0) {
            sim_fail(w->sim, "%s refuses a probe: error %d, HELLO status %d", node->name, rc,
                     rc == 0 ? raws[n].hello.status : 0);
            return;
        }
    }
    for (size_t i = 0; i < w->tracked_count && !w->sim->failed; i++) {
        const struct tracked_key *tracked = &w->tracked_keys[i];
        struct version least = history_highest_acknowledged(&w->history, tracked->history_key);
        uint32_t collection = tracked->in_events ? 2 : 1;
        struct key_hash hash;
        uint32_t partition = medium_locate(w, collection, tracked->bytes, tracked->len, &hash);
        for (uint32_t k = 0; k < workload_replica_count(w) && !w->sim->failed; k++) {
            struct node *node = workload_replica(w, partition, k);
            struct wire_probe_response probed = {0};
            struct raw *raw = &raws[node->index * shards + partition % shards];
            int rc = probe(raw, tracked, partition, hash, &probed);
            if (rc == 0 && probed.state == WIRE_VALUE_UNKNOWN && !has_damage_marker(raw, partition))
                sim_fail(w->sim,
                         "%s lost the value of key %u and has no damage marker for its partition",
                         node->name, tracked->history_key);
            bool purged = probed.state == WIRE_ABSENT &&
                          workload_maybe_purged(w, tracked->history_key, least);
            if (repaired && (rc != 0 || probed.state >= WIRE_VALUE_UNKNOWN ||
                             (version_compare(probed.version, least) < 0 && !purged)))
                sim_fail(w->sim,
                         "after repair, %s has key %u in state %u, version %llu.%u (%d); "
                         "a client saw %llu.%u",
                         node->name, tracked->history_key, probed.state,
                         (unsigned long long)probed.version.counter, probed.version.writer, rc,
                         (unsigned long long)least.counter, least.writer);
        }
    }
    for (uint32_t n = 0; n < raw_count; n++)
        raw_close(&raws[n]);
}

/* --- Listing ---------------------------------------------------------------------------------- */

static void check_listed_record(struct workload *w, const struct kho_result *r,
                                uint32_t *return_counts)
{
    const struct tracked_key *tracked = workload_tracked_key(w, r->key, r->key_len);
    if (tracked == NULL)
        return; /* an append in doubt whose key no client knows */
    const struct history_op *op = history_last_get(&w->history, tracked->history_key);
    uint64_t value = r->value != NULL ? value_check(w, tracked, r->value, r->value_len) : 0;
    return_counts[tracked - w->tracked_keys]++;
    if (op == NULL || op->value != value || value == 0)
        sim_fail(w->sim, "list returns value %llu of key %u, but get returned %llu",
                 (unsigned long long)value, tracked->history_key,
                 (unsigned long long)(op != NULL ? op->value : 0));
}

static void check_listings(struct workload *w, struct sim_client *sim_client)
{
    uint32_t *return_counts = calloc(w->tracked_count + 1, sizeof *return_counts);
    KHO_ASSERT(return_counts != NULL);
    for (int event = 0; event < 2; event++) {
        struct kho_cursor cursor = {{0}};
        for (int done = 0; !done && !w->sim->failed;) {
            struct call_result result = {0};
            int rc = submit_list(&result, sim_client, event ? "events" : "records", &cursor,
                                 LIST_PAGE_RECORDS, KHO_LIST_WITH_VALUES, 30000);
            if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S) || result.status != 0)
                sim_fail(w->sim, "list fails (submit returned %d, status %d)", rc, result.status);
            for (size_t i = 0; i < result.count && !w->sim->failed; i++)
                check_listed_record(w, &result.results[i], return_counts);
            cursor = result.next_cursor;
            done = result.list_done;
            call_result_fini(&result);
        }
    }
    for (size_t i = 0; i < w->tracked_count && !w->sim->failed; i++) {
        const struct history_op *op = history_last_get(&w->history, w->tracked_keys[i].history_key);
        if (return_counts[i] != (op != NULL && op->value != 0))
            sim_fail(w->sim, "list returns key %u %u times", w->tracked_keys[i].history_key,
                     return_counts[i]);
    }
    free(return_counts);
}

/* Checks that all calls complete, including repairs and other admin calls. */
static void wait_for_all_calls(struct workload *w)
{
    if (!call_results_wait_all(w->cluster, 600 * SIM_S) && !w->sim->failed)
        sim_fail(w->sim, "a call is still in flight ten minutes after the faults ended");
    else if (w->admin_calls > 0 && !w->sim->failed)
        sim_fail(w->sim, "%u admin calls never completed", w->admin_calls);
}

/* Checks the bytes on the disks, after the calls have completed. */
static void check_disks(struct workload *w, bool repaired)
{
    struct medium_view view;
    medium_view_capture(w, &view);
    if (!w->sim->failed)
        medium_check_records(w, &view, repaired);
    if (!w->sim->failed && w->access != NULL)
        access_check_disks(w, &view);
    if (!w->sim->failed && repaired)
        medium_check_digests(w, &view);
    medium_view_fini(&view);
}

/* Checks that dead space is reclaimed within a limited time. */
static void check_space(struct workload *w)
{
    const struct node_shard *wasteful = NULL;
    for (int tries = 0; tries < SPACE_TRIES && !w->sim->failed; tries++) {
        struct medium_view view;
        if (tries > 0)
            cluster_run(w->cluster, 30 * SIM_S);
        medium_view_capture(w, &view);
        wasteful = medium_find_unreclaimed_shard(w, &view);
        medium_view_fini(&view);
        if (wasteful == NULL)
            return;
    }
    if (!w->sim->failed)
        sim_fail(w->sim, "%s.%u does not reclaim the dead space on its disk", wasteful->node->name,
                 wasteful->number);
}

void verdict(struct workload *w)
{
    sim_run(w->sim, w->sim->now_ns + 120 * SIM_S, &w->calls_completed);
    if (!w->sim->failed && !w->calls_completed)
        sim_fail(w->sim, "%u calls have not completed two minutes after the faults ended",
                 w->calls_in_flight);
    unaided_check(w);
    privacy_settle(w);
    if (w->sim->failed)
        return;
    /* Let the scrub find corruption in unread data before the repair rather than after it. */
    cluster_run(w->cluster, 2 * w->cluster->options.scrub_ms * SIM_MS);
    authority_wait_for_nodes(w);
    struct sim_client *sim_client = &w->cluster->clients[cluster_client_add(w->cluster)];
    admin_readmit(w, sim_client);
    authority_check_can_commit(w, sim_client);
    push_newest_map(w, sim_client);
    authority_check(w);
    if (grants_restore(w, sim_client))
        push_map(w, sim_client);
    privacy_settle(w); /* the auditor may have been listed only now */
    struct sim_client *reader = grants_pick_reader(w, sim_client);
    if (w->plan.at_memory_limit && w->round == 1 && !w->sim->failed)
        memory_check(w, sim_client);
    if (!w->sim->failed)
        probe_all(w, false);
    /* The feeds come before the gets, which would settle the writes in doubt for them. */
    consumers_catch_up(w, reader, CONSUMERS_HEALED);
    if (!w->sim->failed)
        verdict_read_all(w, reader, false);
    /* Flush the writes that clients retain for lagging replicas, so that none arrives after the
     * repair. */
    for (uint32_t i = 0; i < w->cluster->client_count; i++)
        flush(w, &w->cluster->clients[i]);
    /* Check the history now as well, so that a repair cannot hide an earlier violation. */
    if (!w->sim->failed)
        check_history(&w->history);
    if (!w->sim->failed)
        check_disks(w, false);
    /* Alternate repairs with reads of every replica. Records in a partition with a damage marker
     * can be read only after a repair has cleared the marker, and corruption that those reads find
     * needs another repair. */
    for (int round = 0; round < 2 && !w->sim->failed; round++) {
        repair(w, sim_client);
        if (!w->sim->failed)
            read_on_every_replica(w);
    }
    if (w->plan.at_memory_limit && w->round == 1 && !w->sim->failed)
        memory_raise_limit(w);
    if (!w->sim->failed && membership_rebalance_if_needed(w, sim_client))
        repair(w, sim_client);
    if (!w->sim->failed)
        repair(w, sim_client);
    /* Compaction may find corruption that the caches hid from all reads. It records that only after
     * a second attempt, a minute later, so wait until it has reclaimed the segments. */
    check_space(w);
    for (int round = 0; round < 2 && !w->sim->failed && verdict_needs_repair(w, sim_client);
         round++)
        repair(w, sim_client);
    /* Each replica purges tombstones only after its own scrub has checked them, so one replica may
     * lag behind the others. Wait for its scrub and repair again. */
    for (int round = 0; round < 3 && some_replica_lags_in_purging(w, sim_client); round++) {
        cluster_run(w->cluster, (2 * w->cluster->options.scrub_ms + 20000) * SIM_MS);
        repair(w, sim_client);
    }
    verdict_verify(w, sim_client);
    if (!w->sim->failed)
        verdict_read_all(w, sim_client, true);
    if (!w->sim->failed)
        probe_all(w, true);
    if (!w->sim->failed)
        check_disks(w, true);
    if (!w->sim->failed)
        check_space(w);
    if (!w->sim->failed)
        membership_zones_check(w);
    if (!w->sim->failed)
        medium_check_votes(w);
    if (!w->sim->failed)
        check_listings(w, reader);
    consumers_catch_up(w, sim_client, CONSUMERS_REPAIRED);
    if (!w->sim->failed)
        wait_for_all_calls(w);
    if (!w->sim->failed)
        check_history(&w->history);
}

/* Returns how many replicas of the key can vote: they serve the newest map, know the key's state
 * and are not suspect. */
static uint32_t count_voting_replicas(struct workload *w, const struct tracked_key *tracked)
{
    const struct cluster_options *o = &w->cluster->options;
    uint32_t count = 0, partition = medium_partition(w, tracked);
    for (uint32_t k = 0; k < workload_replica_count(w) && !w->sim->failed; k++) {
        struct node *node = workload_replica(w, partition, k);
        struct wire_probe_response probed;
        struct raw raw;
        int rc = raw_open_shard(&raw, node, partition % o->shards, &w->cluster->id, 0);
        raw_close(&raw);
        const struct map *map = workload_newest_map(w);
        count += rc == 0 && raw.hello.status == 0 && map != NULL && raw.hello.epoch == map->epoch &&
                 (raw.hello.flags & KHO_HELLO_SUSPECT) == 0 &&
                 verdict_probe(w, tracked, k, &probed) == 0 && probed.state != WIRE_UNKNOWN;
    }
    return count;
}

/* Checks the status of a read. It must return the record, KHO_ENOTFOUND or KHO_EDAMAGED. It may be
 * unavailable or time out only if fewer than Q replicas can vote. */
static void unsurvivable_check_status(struct workload *w, const struct tracked_key *tracked,
                                      int status)
{
    if (status == 0 || status == KHO_ENOTFOUND || status == KHO_EDAMAGED)
        return;
    bool unreachable = status == KHO_EUNAVAILABLE || status == KHO_EDEADLINE;
    uint32_t voters = count_voting_replicas(w, tracked);
    if (!unreachable || voters >= quorum_of(workload_replica_count(w)))
        sim_fail(w->sim, "unsurvivable damage: get of key %u fails though %u replicas can vote: %s",
                 tracked->history_key, voters,
                 kho_error_name(status) != NULL ? kho_error_name(status) : "a system error");
}

/* Waits, for at most a minute, until no disk has an operation in flight. Operations that began
 * while a disk was slow stay slow after the fault has ended. */
static void wait_disks_idle(struct workload *w)
{
    const struct cluster_options *o = &w->cluster->options;
    bool busy = true;
    for (int ms = 0; ms < 60000 && busy && !w->sim->failed; ms += 10) {
        busy = false;
        for (uint32_t n = 0; n < o->nodes * o->shards; n++)
            busy |= vdisk_busy(w->cluster->nodes[n / o->shards].shards[n % o->shards].disk);
        if (busy)
            cluster_run(w->cluster, 10 * SIM_MS);
    }
}

static void unsurvivable_heal(struct workload *w)
{
    w->faults_stopped = true;
    vnet_heal(w->cluster->net);
    datadirs_restore(w);
    for (uint32_t i = 0; i < w->cluster->options.nodes && !w->sim->failed; i++) {
        struct node *node = &w->cluster->nodes[i];
        access_note_clocks(w);
        versions_note_clocks(w);
        node_pause(node, 0);
        disk_heal(node);
        node->crash_after_ops = 0;
        /* A node whose clock is a day behind refuses signed maps, so the admin corrects it. */
        if (w->plan.security != RUN_SECURITY_OFF)
            node_set_skew(node, 0);
        for (int ms = 0; node->stopping && ms < 60000 && !w->sim->failed; ms++)
            cluster_run(w->cluster, SIM_MS);
        /* A node that is read-only after a failed write needs a restart, because a get may have to
         * rewrite its record on that node. */
        if (node->up && node_stat(node, STAT_readonly) != 0)
            node_kill(node);
        if (!node->up && !w->sim->failed)
            node_start(node);
    }
    /* A node that cannot start from its damaged disk counts as a replica that does not vote. */
    for (uint32_t i = 0; i < w->cluster->options.nodes && !w->sim->failed; i++)
        (void)node_wait_serving(&w->cluster->nodes[i], 900 * SIM_S);
    wait_disks_idle(w);
    /* A node whose disk was full checks its free space only once per second. Wait for that, so that
     * it accepts rewrites again. */
    cluster_run(w->cluster, 2 * SIM_S);
}

/* Pushes the map to the nodes that missed it. It is not a failure if some nodes keep refusing the
 * map. */
static void unsurvivable_push_map(struct workload *w, struct sim_client *sim_client)
{
    int status = KHO_EUNAVAILABLE;
    for (int tries = 0; tries < REPAIR_TRIES && status != 0 && !w->sim->failed; tries++) {
        struct call_result result = {0};
        int rc = submit_map_push(&result, sim_client, 20000);
        if (rc != 0 || !call_result_wait(&result, sim_client, 60 * SIM_S))
            sim_fail(w->sim, "unsurvivable damage: map push does not complete (submit returned %d)",
                     rc);
        status = result.status;
        call_result_fini(&result);
    }
}

/* Two replicas are damaged, so a read may report damage, but must do so in time. Successful reads
 * are checked against the history as usual: no wrong bytes, no stale value and no missing
 * record. */
void verdict_unsurvivable(struct workload *w)
{
    unsurvivable_heal(w);
    sim_run(w->sim, w->sim->now_ns + 120 * SIM_S, &w->calls_completed);
    if (!w->sim->failed && !w->calls_completed)
        sim_fail(w->sim, "%u calls have not completed two minutes after the faults",
                 w->calls_in_flight);
    privacy_settle(w);
    if (w->sim->failed)
        return;
    struct sim_client *sim_client = &w->cluster->clients[cluster_client_add(w->cluster)];
    unsurvivable_push_map(w, sim_client);
    consumers_catch_up(w, sim_client, CONSUMERS_UNSURVIVABLE);
    for (size_t i = 0; i < w->tracked_count && !w->sim->failed; i++) {
        const struct tracked_key *tracked = &w->tracked_keys[i];
        int status = workload_get(w, sim_client, tracked);
        if (!w->sim->failed)
            unsurvivable_check_status(w, tracked, status);
    }
    if (!w->sim->failed)
        wait_for_all_calls(w);
    if (!w->sim->failed)
        check_history(&w->history);
    if (!w->sim->failed)
        verdict_accept_loss(w, sim_client);
}
