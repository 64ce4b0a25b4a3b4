/* medium_digest.c: compares the digests that shards report with digests computed from their
 * disks. */
#include "tests/sim/check/known_records.h"
#include "tests/sim/check/medium_check.h"
#include "tests/sim/cluster/raw_conn.h"

#include <internal/base/hash.h>
#include <internal/proto/map.h>

static void *alloc_zeroed(size_t count, size_t size)
{
    void *array = calloc(count + 1, size);
    KHO_ASSERT(array != NULL);
    return array;
}

/* --- Digests of a disk ------------------------------------------------------------------------ */

enum {
    ENTRY_COLLECTION = 0,
    ENTRY_PARTITION = 4,
    ENTRY_COUNT = 8,
    ENTRY_BYTES = 16,
    ENTRY_SUM = 24,
    ENTRY_SIZE = 64
};
enum { DIGEST_VALUE_MAX = (1 << 24) - 1, DIGEST_RECORD_HEADER = 48 };

struct digest {
    uint64_t count, bytes;
    unsigned __int128 sum;
};

/* Returns the number of collections whose digests are checked: those of the first map, which have
 * the lowest ids. Admins create and drop all other collections during the run (admin.c). */
static uint32_t checked_collection_count(const struct workload *w)
{
    return CLUSTER_COLLECTIONS + w->cluster->options.filler_collections;
}

/* Adds one record to the digest. The hash is seeded with the cluster's seed. It covers the upper 72
 * bits of the key hash and the version, with the top bit of the counter set for a tombstone. */
static void digest_add(struct digest *digest, const struct workload *w,
                       const struct medium_record *r, XXH128_hash_t key)
{
    uint8_t bytes[21];
    kho_store64(bytes, key.high64);
    bytes[8] = (uint8_t)(key.low64 >> 56);
    kho_store64(bytes + 9, r->version.counter | (uint64_t)r->tombstone << 63);
    kho_store32(bytes + 17, r->version.writer);
    XXH128_hash_t hash = XXH3_128bits_withSeed(bytes, sizeof bytes, w->cluster->map_seed);
    digest->count++;
    digest->bytes += DIGEST_RECORD_HEADER + kho_min(r->value_len, DIGEST_VALUE_MAX);
    digest->sum += (unsigned __int128)hash.high64 << 64 | hash.low64;
}

/* Queries the shard's purge watermark for each partition. Tombstones at or below it no longer count
 * in the shard's digests, but may still be on its disk. */
static void query_watermarks(struct workload *w, struct node *node, uint32_t shard,
                             uint64_t *ret_watermarks)
{
    struct raw raw;
    struct wire_header header = {0};
    const uint8_t *body;
    int rc = raw_open_shard(&raw, node, shard, &w->cluster->id, 0);
    for (uint32_t p = 0; rc == 0 && p < w->cluster->options.partitions; p++) {
        struct wire_tombstones_request request = {.collection = KHO_ALL, .partition = p};
        struct wire_tombstones_response response;
        uint8_t bytes[WIRE_TOMBSTONES_REQUEST];
        wire_tombstones_request_encode(&request, bytes);
        raw_send(&raw, WIRE_TOMBSTONES, 0, 1, raw.hello.epoch, raw.hello.map_hash, bytes,
                 sizeof bytes);
        rc = raw_receive(&raw, &header, &body);
        rc = rc == 0 ? header.status : rc;
        if (rc != 0)
            break;
        wire_tombstones_response_decode(body, &response);
        ret_watermarks[p] = response.watermark;
    }
    if (rc != 0)
        sim_fail(w->sim, "%s.%u does not report its purge watermarks: error %d", node->name, shard,
                 rc);
    raw_close(&raw);
}

/* The records on one shard's disk that one index table (a collection and a partition) may hold. */
struct table {
    const struct medium_scan *scan;
    uint32_t collection, partition;
    const struct known *known;
    size_t *key_ends; /* per key: the index in the scan just after its newest version */
    size_t key_count;
    uint64_t tries;
};

static uint32_t partition_of(const struct workload *w, const struct medium_scan *scan,
                             const struct medium_record *r)
{
    return medium_locate(w, r->collection, scan->keys + r->key_offset, r->key_len,
                         &(struct key_hash){0});
}

static XXH128_hash_t key_hash_of(const struct workload *w, const struct medium_scan *scan,
                                 const struct medium_record *r)
{
    struct key_hash hash;
    medium_locate(w, r->collection, scan->keys + r->key_offset, r->key_len, &hash);
    return (XXH128_hash_t){.low64 = hash.low, .high64 = hash.high};
}

/* Computes the digests of one shard's disk. `ret` receives one per collection and partition. */
static void compute_disk_digests(struct workload *w, const char *name,
                                 const struct medium_scan *scan, const uint64_t *watermarks,
                                 struct digest *ret)
{
    uint32_t partitions = w->cluster->options.partitions;
    for (size_t i = 0; i < scan->count && !w->sim->failed; i++) {
        const struct medium_record *r = &scan->records[i];
        if (r->collection < 1) {
            sim_fail(w->sim, "%s has a record with collection id 0", name);
            return;
        }
        if (r->collection > checked_collection_count(w) || !medium_scan_is_newest(scan, i))
            continue;
        XXH128_hash_t key = key_hash_of(w, scan, r);
        uint32_t partition = partition_of(w, scan, r);
        if (!r->tombstone || r->version.counter > watermarks[partition])
            digest_add(&ret[(r->collection - 1) * partitions + partition], w, r, key);
    }
}

static bool digest_equal(const struct digest *a, const struct digest *b)
{
    return a->count == b->count && a->bytes == b->bytes && a->sum == b->sum;
}

/* Searches by backtracking for a choice of one stored version per key that produces the digest
 * `wanted`, and returns true if it finds one. `so_far` is the digest of the choices for the keys
 * before index `k`. No chosen version may be older than one that a client saw. A key may be omitted
 * if no client saw any version of it. At most `older_max` of the remaining keys may be omitted or
 * have a version other than their newest. */
static bool some_versions_match_digest(struct workload *w, struct table *t, size_t k,
                                       size_t older_max, struct digest so_far,
                                       const struct digest *wanted)
{
    if (k == t->key_count)
        return digest_equal(&so_far, wanted);
    if (++t->tries > 100000 || so_far.count > wanted->count)
        return false;
    const struct medium_record *newest = &t->scan->records[t->key_ends[k] - 1];
    const uint8_t *key = t->scan->keys + newest->key_offset;
    const struct tracked_key *tracked = known_key(t->known, t->collection, key, newest->key_len);
    struct version least = tracked != NULL ? t->known->highest_acknowledged[tracked->history_key]
                                           : (struct version){0};
    XXH128_hash_t hash = key_hash_of(w, t->scan, newest);
    for (size_t i = t->key_ends[k]; i-- > 0;) {
        const struct medium_record *r = &t->scan->records[i];
        bool older = r != newest;
        if ((older && (older_max == 0 || medium_scan_is_newest(t->scan, i))) ||
            version_compare(r->version, least) < 0)
            break;
        struct digest extended = so_far;
        digest_add(&extended, w, r, hash);
        if (some_versions_match_digest(w, t, k + 1, older_max - older, extended, wanted))
            return true;
    }
    return version_is_zero(least) && older_max > 0 &&
           some_versions_match_digest(w, t, k + 1, older_max - 1, so_far, wanted);
}

/* The digest of the unobserved records in one block. A record is unobserved if no client has seen
 * any version of its key. */
struct block_sum {
    uint64_t segment, offset;
    struct digest unobserved;
};

/* Returns true if the disk's digest equals `wanted` once the unobserved records of one or two
 * blocks are excluded. A node may legitimately lack such records: if its disk returned wrong data
 * for the block during recovery, it did not index them, and if no other replica has them, a repair
 * cannot restore them. */
static bool matches_without_some_blocks(struct workload *w, const struct table *t,
                                        const struct digest *wanted)
{
    struct block_sum *blocks = alloc_zeroed(t->key_count, sizeof *blocks);
    struct digest all = {0};
    size_t count = 0;
    bool found = false;
    for (size_t k = 0; k < t->key_count; k++) {
        const struct medium_record *r = &t->scan->records[t->key_ends[k] - 1];
        const struct tracked_key *tracked =
            known_key(t->known, t->collection, t->scan->keys + r->key_offset, r->key_len);
        XXH128_hash_t hash = key_hash_of(w, t->scan, r);
        digest_add(&all, w, r, hash);
        if (tracked != NULL &&
            !version_is_zero(t->known->highest_acknowledged[tracked->history_key]))
            continue;
        size_t b = 0;
        while (b < count && (blocks[b].segment != r->segment || blocks[b].offset != r->offset))
            b++;
        if (b == count)
            blocks[count++] = (struct block_sum){.segment = r->segment, .offset = r->offset};
        digest_add(&blocks[b].unobserved, w, r, hash);
    }
    for (size_t a = 0; a < count && !found; a++)
        for (size_t b = a; b < count && !found; b++) {
            const struct digest *x = &blocks[a].unobserved, *y = &blocks[b].unobserved;
            struct digest remainder = {all.count - x->count, all.bytes - x->bytes,
                                       all.sum - x->sum};
            if (b > a)
                remainder = (struct digest){remainder.count - y->count, remainder.bytes - y->bytes,
                                            remainder.sum - y->sum};
            found = digest_equal(&remainder, wanted);
        }
    free(blocks);
    return found;
}

/* Returns true if there is a legitimate reason why the shard's digest `reported` differs from the
 * digest of its disk. `at` is the index of the collection and partition in the array of digests.
 * One reason is described at matches_without_some_blocks(). The other is that a shard that discards
 * a version whose value is lost falls back to the version that the other replicas have. Its disk
 * may still hold versions between those two, from writes in doubt, which its digest does not
 * include. */
static bool digest_difference_is_legitimate(struct workload *w, const struct medium_scan *scan,
                                            size_t at, const struct digest *reported)
{
    uint32_t partitions = w->cluster->options.partitions;
    struct known known;
    struct table t = {.scan = scan,
                      .collection = (uint32_t)(at / partitions) + 1,
                      .partition = (uint32_t)(at % partitions),
                      .known = &known,
                      .key_ends = alloc_zeroed(scan->count, sizeof *t.key_ends)};
    known_init(&known, w);
    for (size_t i = 0; i < scan->count; i++)
        if (scan->records[i].collection == t.collection && medium_scan_is_newest(scan, i) &&
            partition_of(w, scan, &scan->records[i]) == t.partition)
            t.key_ends[t.key_count++] = i + 1;
    bool explained = matches_without_some_blocks(w, &t, reported);
    /* There can be too many choices to try them all. A shard discards the versions of few keys, so
     * the search starts with the choices in which the fewest keys have an older version. */
    for (size_t older_max = 1; older_max <= t.key_count && !explained; older_max++) {
        t.tries = 0;
        explained = some_versions_match_digest(w, &t, 0, older_max, (struct digest){0}, reported);
    }
    known_fini(&known);
    free(t.key_ends);
    return explained;
}

static void digest_entry_decode(struct workload *w, const char *name, const uint8_t *entry,
                                struct digest *ret_reported)
{
    uint32_t collection = kho_load32(entry + ENTRY_COLLECTION);
    uint32_t partition = kho_load32(entry + ENTRY_PARTITION);
    if (map_collection_by_id(workload_newest_map(w), collection) < 0 ||
        partition >= w->cluster->options.partitions) {
        sim_fail(w->sim, "%s reports a digest for the unknown collection %u, partition %u", name,
                 collection, partition);
        return;
    }
    if (collection > checked_collection_count(w))
        return;
    ret_reported[(collection - 1) * w->cluster->options.partitions + partition] =
        (struct digest){.count = kho_load64(entry + ENTRY_COUNT),
                        .bytes = kho_load64(entry + ENTRY_BYTES),
                        .sum = (unsigned __int128)kho_load64(entry + ENTRY_SUM + 8) << 64 |
                               kho_load64(entry + ENTRY_SUM)};
}

/* Queries all digests of a shard. */
static void query_digests(struct workload *w, struct node *node, uint32_t shard,
                          struct digest *ret_reported)
{
    struct raw raw;
    struct wire_header header = {.flags = KHO_FRAME_MORE};
    uint8_t request[WIRE_DIGEST_REQUEST] = {0};
    const uint8_t *body;
    int rc = raw_open_shard(&raw, node, shard, &w->cluster->id, 0);
    if (rc == 0) {
        kho_store32(request, KHO_ALL);
        kho_store32(request + 8, w->cluster->options.partitions);
        raw_send(&raw, WIRE_DIGEST, 0, 1, raw.hello.epoch, raw.hello.map_hash, request,
                 sizeof request);
    }
    while (rc == 0 && (header.flags & KHO_FRAME_MORE) != 0 && !w->sim->failed) {
        rc = raw_receive(&raw, &header, &body);
        rc = rc == 0 ? header.status : rc;
        for (uint32_t i = 0; rc == 0 && i < header.count && !w->sim->failed; i++)
            digest_entry_decode(w, node->name, body + (size_t)i * ENTRY_SIZE, ret_reported);
    }
    if (rc != 0)
        sim_fail(w->sim, "%s.%u does not report its digests: error %d", node->name, shard, rc);
    raw_close(&raw);
}

/* Writes the records of a shard's disk to the trace. */
static void trace_disk(struct workload *w, const char *name, const struct medium_scan *scan)
{
    for (size_t i = 0; i < scan->count; i++) {
        const struct medium_record *r = &scan->records[i];
        sim_trace(w->sim,
                  "disk of %s: collection %u key %.*s version %llu.%u%s, %u bytes, segment %llu "
                  "offset %llu%s",
                  name, r->collection, r->collection == 1 ? (int)r->key_len : 0,
                  (const char *)scan->keys + r->key_offset, (unsigned long long)r->version.counter,
                  r->version.writer, r->tombstone ? ", deleted" : "", r->value_len,
                  (unsigned long long)r->segment, (unsigned long long)r->offset,
                  medium_scan_is_newest(scan, i) ? ": the newest" : "");
    }
}

static void shard_digests_check(struct workload *w, struct node *node, uint32_t shard,
                                const struct medium_scan *scan)
{
    size_t count = (size_t)checked_collection_count(w) * w->cluster->options.partitions;
    const struct map *map = workload_newest_map(w);
    KHO_ASSERT(map != NULL);
    int self = workload_map_index(w, map, node);
    if (self < 0)
        return;
    struct digest *digests = alloc_zeroed(count, sizeof *digests);
    struct digest *reported = alloc_zeroed(count, sizeof *reported);
    uint64_t *watermarks = alloc_zeroed(w->cluster->options.partitions, sizeof *watermarks);
    query_watermarks(w, node, shard, watermarks);
    if (!w->sim->failed)
        compute_disk_digests(w, node->name, scan, watermarks, digests);
    free(watermarks);
    if (!w->sim->failed)
        query_digests(w, node, shard, reported);
    for (size_t i = 0; i < count && !w->sim->failed; i++) {
        const struct digest *t = &reported[i], *d = &digests[i];
        w->checked.digests += t->count != 0 || d->count != 0;
        uint32_t partition = (uint32_t)(i % w->cluster->options.partitions);
        uint64_t since = map_node_replica_since(map, partition, (uint32_t)self);
        bool listed = map_is_replica_in_any_placement(map, partition, map->width, (uint32_t)self);
        if (digest_equal(t, d))
            continue;
        /* A node that is no longer a replica of the partition reports no records, whatever is still
         * on its disk. If the node has become a replica again (`since` > 1 below), its disk may
         * hold newer versions from its earlier period, which it has discarded and no client has
         * seen. */
        if (!listed && t->count == 0)
            continue;
        if (((w->ever_weak_mask >> node->index & 1) != 0 || since > 1) &&
            digest_difference_is_legitimate(w, scan, i, t)) {
            w->checked.digests_older++;
            w->exempted[EXEMPT_digest_older] = true;
            continue;
        }
        trace_disk(w, node->name, scan);
        sim_fail(w->sim,
                 "%s.%u reports for collection %zu, partition %zu: %llu records, %llu bytes, sum "
                 "%016llx...; its disk has %llu records, %llu bytes, sum %016llx...",
                 node->name, shard, i / w->cluster->options.partitions + 1,
                 i % w->cluster->options.partitions, (unsigned long long)t->count,
                 (unsigned long long)t->bytes, (unsigned long long)(t->sum >> 64),
                 (unsigned long long)d->count, (unsigned long long)d->bytes,
                 (unsigned long long)(d->sum >> 64));
    }
    free(digests);
    free(reported);
}

void medium_check_digests(struct workload *w, const struct medium_view *view)
{
    const struct cluster_options *o = &w->cluster->options;
    for (uint32_t n = 0; n < o->nodes * o->shards && !w->sim->failed; n++)
        shard_digests_check(w, &w->cluster->nodes[n / o->shards], n % o->shards,
                            &view->scans[n / o->shards][n % o->shards]);
}
