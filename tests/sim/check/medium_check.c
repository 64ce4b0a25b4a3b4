/* medium_check.c: compares the disks with the history, and checks that all shards vote. */
#include "tests/sim/check/medium_check.h"

#include "tests/sim/check/known_records.h"
#include "tests/sim/cluster/raw_conn.h"
#include <internal/base/hash.h>
#include <internal/proto/map.h>

/* --- Scanning the disks ----------------------------------------------------------------------- */

static struct key_hash hash_of(const struct workload *w, uint32_t collection, const uint8_t *key,
                               size_t len)
{
    uint8_t bytes[12 + 1024], digest[SHA256_DIGEST_LENGTH];
    KHO_ASSERT(len <= 1024);
    kho_store64(bytes, w->cluster->map_seed);
    kho_store32(bytes + 8, collection);
    memcpy(bytes + 12, key, len);
    kho_sha256(bytes, 12 + len, digest);
    return (struct key_hash){.low = kho_load64(digest), .high = kho_load64(digest + 8)};
}

uint32_t medium_locate(const struct workload *w, uint32_t collection, const uint8_t *key,
                       size_t len, struct key_hash *ret_hash)
{
    const struct cluster_options *o = &w->cluster->options;
    const uint64_t tag = UINT64_C(0xFFFFFFFF0000);
    struct key_hash hash = hash_of(w, collection, key, len), group = hash;
    const uint8_t *end =
        cluster_has_separator(o, collection) ? memchr(key, CLUSTER_SEPARATOR, len) : NULL;
    if (end != NULL)
        group = hash_of(w, collection, key, (size_t)(end - key));
    ret_hash->low = (group.low & tag) | (hash.low & ~tag);
    ret_hash->high = group.high >> 48 << 48 | hash.high << 16 >> 16;
    return (uint32_t)(group.low % o->partitions);
}

static uint32_t partition_of(const struct workload *w, uint32_t collection, const uint8_t *key,
                             size_t len)
{
    return medium_locate(w, collection, key, len, &(struct key_hash){0});
}

/* Removes from `scan` the records that the node stored before it last became a replica of their
 * partition. They may still be on its disk, but the node has discarded them, and no restart brings
 * them back (R5). */
static void exclude_discarded(const struct workload *w, const struct node *node,
                              struct medium_scan *scan)
{
    const struct map *map = workload_newest_map(w);
    int member = workload_map_index(w, map, node);
    size_t kept = 0;
    for (size_t i = 0; i < scan->count; i++) {
        const struct medium_record *r = &scan->records[i];
        uint32_t partition = partition_of(w, r->collection, scan->keys + r->key_offset, r->key_len);
        if (map == NULL || r->epoch >= map_node_replica_since(map, partition, (uint32_t)member))
            scan->records[kept++] = *r;
    }
    scan->count = kept;
}

void medium_view_capture(struct workload *w, struct medium_view *ret_view)
{
    memset(ret_view, 0, sizeof *ret_view);
    for (uint32_t n = 0; n < w->cluster->options.nodes && !w->sim->failed; n++) {
        const struct node *node = &w->cluster->nodes[n];
        if (workload_map_index(w, workload_newest_map(w), node) < 0)
            continue; /* data left on a node outside the map does not count */
        for (uint32_t s = 0; s < node->shard_count && !w->sim->failed; s++) {
            struct medium_owner owner = {.cluster = w->cluster->id,
                                         .incarnation = node->incarnation,
                                         .shard = s,
                                         .keyring = &node->keyring};
            struct medium_scan *scan = &ret_view->scans[n][s];
            if (!medium_scan_disk(scan, node->shards[s].disk, &owner))
                sim_fail(w->sim, "the disk of %s.%u has no valid manifest", node->name, s);
            if (scan->error[0] != '\0')
                sim_fail(w->sim, "the disk of %s.%u, %s", node->name, s, scan->error);
            w->checked.blocks += scan->blocks;
            w->checked.records += scan->copies;
            exclude_discarded(w, node, scan);
        }
    }
}

void medium_view_fini(struct medium_view *view)
{
    for (uint32_t n = 0; n < VNET_NODES_MAX; n++)
        for (uint32_t s = 0; s < NODE_SHARDS_MAX; s++)
            medium_scan_fini(&view->scans[n][s]);
}

/* --- Records ---------------------------------------------------------------------------------- */

/* Checks one version of one key that was found on a disk. A disk may also hold attempts that a
 * later ballot has overruled. Their write was not applied, or was applied by a later attempt. */
static void record_check(struct workload *w, const struct known *known, const char *name,
                         const struct medium_scan *scan, const struct medium_record *r)
{
    if (r->collection > CLUSTER_COLLECTIONS)
        return; /* filler collections (memory.c) are not in the history */
    const struct tracked_key *tracked =
        known_key(known, r->collection, scan->keys + r->key_offset, r->key_len);
    uint64_t value = r->tombstone ? 0 : known_value(known, &r->hash);
    const struct known_write *write = &known->writes[value];
    int order = version_compare(r->origin, write->version);
    const char *problem = NULL;
    if (!r->tombstone && value == 0)
        problem = "a value that was never written";
    else if (value != 0 && tracked != NULL && write->key != tracked->history_key)
        problem = "the value of another key";
    else if (value != 0 && write->result == HISTORY_OK && order > 0)
        problem = "a value with a different version than its write";
    if (tracked != NULL && problem == NULL) {
        bool known_to_clients;
        uint64_t expected =
            known_version(known, tracked->history_key, r->origin, &known_to_clients);
        if (known_to_clients && expected != value)
            problem = "a different value than clients saw";
    }
    if (problem != NULL)
        sim_fail(w->sim, "on the disk of %s, key %d version %llu.%u has %s (%llu)", name,
                 tracked != NULL ? (int)tracked->history_key : -1,
                 (unsigned long long)r->version.counter, r->version.writer, problem,
                 (unsigned long long)value);
}

uint32_t medium_partition(const struct workload *w, const struct tracked_key *tracked)
{
    return partition_of(w, tracked->in_events ? 2 : 1, tracked->bytes, tracked->len);
}

/* Returns how many of these nodes have the key on disk, at version `least` or newer. Unless
 * `repaired` is set, a weak node whose disk was damaged in this round is counted in `*ret_weak`
 * instead, whether it has the key or not. */
static uint32_t count_copies(struct workload *w, const struct medium_view *view,
                             const struct tracked_key *tracked, struct version least,
                             struct node *const *nodes, uint32_t count, bool repaired,
                             uint32_t *ret_weak)
{
    const struct cluster_options *o = &w->cluster->options;
    uint32_t partition = medium_partition(w, tracked), copies = 0;
    *ret_weak = 0;
    for (uint32_t k = 0; k < count; k++) {
        const struct node *node = nodes[k];
        const struct medium_record *r =
            medium_scan_newest(&view->scans[node->index][partition % o->shards],
                               tracked->in_events ? 2 : 1, tracked->bytes, tracked->len);
        /* A disk without any record of the key also counts, if the key may have been deleted and
         * its tombstone purged. So does the tombstone without an origin that a rewrite makes of
         * such a key. A disk with only an older version never counts. */
        bool has_version = r != NULL && !version_is_zero(r->origin)
                               ? version_compare(r->origin, least) >= 0
                               : workload_maybe_purged(w, tracked->history_key, least);
        bool is_weak = !repaired && node_is_weak(w, node) &&
                       vdisk_recently_damaged(node->shards[partition % o->shards].disk);
        *ret_weak += is_weak;
        copies += has_version && !is_weak;
        if (!has_version)
            sim_trace(w->sim, "the disk of %s has version %llu.%u of key %u", node->name,
                      (unsigned long long)(r != NULL ? r->version.counter : 0),
                      r != NULL ? r->version.writer : 0, tracked->history_key);
    }
    return copies;
}

/* Checks that enough replicas have the key. During a rebalance it checks the old placement, which
 * has a quorum of every acknowledged write: writes from before the rebalance went only there, and
 * later writes needed a quorum in both placements. */
static void key_check(struct workload *w, const struct known *known, const struct medium_view *view,
                      const struct tracked_key *tracked, bool repaired)
{
    uint32_t partition = medium_partition(w, tracked);
    struct version least = known->highest_acknowledged[tracked->history_key];
    const struct map *map = workload_newest_map(w);
    bool rebalancing = map != NULL && map_is_rebalancing(map, partition);
    struct map_placement old = {.count = workload_replica_count(w)};
    if (rebalancing)
        old = map_previous_placement(map, partition, old.count);
    struct node *nodes[KHO_MAP_REPLICAS_MAX];
    uint32_t weak;
    if (version_is_zero(least))
        return;
    for (uint32_t k = 0; k < old.count; k++)
        nodes[k] = rebalancing ? workload_node_at(w, map, map_placement_node(old, k))
                               : workload_replica(w, partition, k);
    uint32_t copies = count_copies(w, view, tracked, least, nodes, old.count, repaired, &weak);
    uint32_t wanted = repaired ? old.count : quorum_of(old.count) - weak;
    w->checked.keys++;
    if (copies < wanted)
        sim_fail(w->sim,
                 "%s, key %u at version %llu.%u or newer is intact on the disks of %u replicas, "
                 "but %u are required",
                 repaired ? "after repair" : "after the faults ended", tracked->history_key,
                 (unsigned long long)least.counter, least.writer, copies, wanted);
    if (repaired && rebalancing)
        sim_fail(w->sim, "after repair, partition %u is still being rebalanced", partition);
}

void medium_check_records(struct workload *w, const struct medium_view *view, bool repaired)
{
    struct known known;
    known_init(&known, w);
    for (uint32_t n = 0; n < w->cluster->options.nodes; n++)
        for (uint32_t s = 0; s < w->cluster->options.shards; s++) {
            const struct medium_scan *scan = &view->scans[n][s];
            for (size_t i = 0; i < scan->count && !w->sim->failed; i++)
                record_check(w, &known, w->cluster->nodes[n].name, scan, &scan->records[i]);
        }
    for (size_t i = 0; i < w->tracked_count && !w->sim->failed; i++)
        key_check(w, &known, view, &w->tracked_keys[i], repaired);
    known_fini(&known);
}

static bool keys_contain(const struct medium_key *keys, size_t count,
                         const struct medium_scan *scan, const struct medium_record *r)
{
    for (size_t i = 0; i < count; i++)
        if (keys[i].collection == r->collection && keys[i].len == r->key_len &&
            memcmp(keys[i].bytes, scan->keys + r->key_offset, r->key_len) == 0)
            return true;
    return false;
}

void medium_collect_unknown_keys(const struct workload *w, const struct medium_scan *scan,
                                 struct medium_key **keys, size_t *count)
{
    for (size_t i = 0; i < scan->count; i++) {
        const struct medium_record *r = &scan->records[i];
        bool known_to_clients = false;
        for (size_t k = 0; k < w->tracked_count && !known_to_clients; k++)
            known_to_clients = known_key_compare(r->collection, scan->keys + r->key_offset,
                                                 r->key_len, &w->tracked_keys[k]) == 0;
        if (known_to_clients || !medium_scan_is_newest(scan, i) ||
            r->key_len > sizeof(*keys)->bytes || keys_contain(*keys, *count, scan, r))
            continue;
        *keys = realloc(*keys, (*count + 1) * sizeof **keys);
        KHO_ASSERT(*keys != NULL);
        struct medium_key *key = &(*keys)[(*count)++];
        *key = (struct medium_key){.collection = r->collection, .len = r->key_len};
        memcpy(key->bytes, scan->keys + r->key_offset, r->key_len);
    }
}

/* --- Space ------------------------------------------------------------------------------------ */

/* Reports a shard only if its dead fraction is more than halfway between the compaction threshold
 * and 100 %, so that the node must have noticed. Live bytes are estimated with the node's method,
 * but from the contents of the disk. */
const struct node_shard *medium_find_unreclaimed_shard(struct workload *w,
                                                       const struct medium_view *view)
{
    const struct cluster_options *o = &w->cluster->options;
    uint64_t limit = (100 + (o->compacts_late ? 90 : o->compact_dead_percent)) / 2;
    for (uint32_t n = 0; o->compact_rate > 0 && n < o->nodes * o->shards; n++) {
        const struct medium_scan *scan = &view->scans[n / o->shards][n % o->shards];
        uint64_t dead = scan->sealed_bytes - kho_min(scan->sealed_live_bytes, scan->sealed_bytes);
        w->checked.sealed += scan->sealed_segments;
        const struct node *node = &w->cluster->nodes[n / o->shards];
        if (scan->sealed_segments == 0 || dead * 100 <= scan->sealed_bytes * limit)
            continue;
        const struct node_shard *shard = &node->shards[n % o->shards];
        sim_trace(
            w->sim,
            "%s.%u: of %llu sealed bytes, %llu are dead (the node reports %llu); threshold %u %%",
            node->name, shard->number, (unsigned long long)scan->sealed_bytes,
            (unsigned long long)dead, (unsigned long long)shard_stat(shard->shard, STAT_dead_bytes),
            o->compact_dead_percent);
        return shard;
    }
    return NULL;
}

/* --- Votes ------------------------------------------------------------------------------------ */

static void vote_check(struct workload *w, struct node *node, uint32_t shard, uint64_t epoch)
{
    struct shard_report *last = &w->last_reports[node->index][shard];
    struct raw raw;
    int rc = raw_open_shard(&raw, node, shard, &w->cluster->id, 0);
    const struct wire_hello_node *hello = &raw.hello;
    if (rc != 0 || hello->status != 0)
        sim_fail(w->sim, "%s.%u does not respond to HELLO: error %d, status %d", node->name, shard,
                 rc, hello->status);
    else if (hello->flags != 0)
        sim_fail(w->sim, "after repair, %s.%u sends HELLO with flags %u, so it does not vote",
                 node->name, shard, hello->flags);
    else if (hello->epoch != epoch)
        sim_fail(w->sim, "%s.%u is in epoch %llu, others are in %llu", node->name, shard,
                 (unsigned long long)hello->epoch, (unsigned long long)epoch);
    else if (kho_id_equal(&hello->incarnation, &last->incarnation) &&
             hello->durable < last->durable)
        sim_fail(w->sim, "the durable sequence of %s.%u went from %llu back to %llu", node->name,
                 shard, (unsigned long long)last->durable, (unsigned long long)hello->durable);
    *last = (struct shard_report){.incarnation = hello->incarnation, .durable = hello->durable};
    w->checked.votes++;
    raw_close(&raw);
}

void medium_check_votes(struct workload *w)
{
    const struct cluster_options *o = &w->cluster->options;
    uint64_t epoch = w->epoch;
    for (uint32_t n = 0; n < o->nodes * o->shards; n++)
        epoch = kho_max(epoch,
                        shard_epoch(w->cluster->nodes[n / o->shards].shards[n % o->shards].shard));
    for (uint32_t n = 0; n < o->nodes * o->shards && !w->sim->failed; n++)
        if (workload_map_index(w, workload_newest_map(w), &w->cluster->nodes[n / o->shards]) >= 0)
            vote_check(w, &w->cluster->nodes[n / o->shards], n % o->shards, epoch);
    w->epoch = epoch;
}
