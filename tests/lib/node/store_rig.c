/* store_rig.c: drives a store on an in-memory disk (see store_rig.h). */
#include "tests/lib/node/store_rig.h"

#include "node/store/state/usage.h"
#include "node/store/store_internal.h"
#include "tests/lib/fake_cipher.h"

#include <internal/proto/map.h>
#include <internal/proto/value_codec.h>

enum { RIG_SEGMENTS = 256 };

static const struct kho_id RIG_INCARNATION = {{1, 2, 3, 4, 5, 6, 7, 8, 9}};
static const struct kho_id RIG_CLUSTER = {{9, 9, 9, 9}};

void rig_init(struct rig *rig)
{
    memset(rig, 0, sizeof *rig);
    memory_disk_init(&rig->disk);
    rig->options = (struct shard_options){
        .shard_count = 1,
        .incarnation = RIG_INCARNATION,
        .seed = 1,
        .segment_bytes = 4u << 20,
        .alignment = 4096,
        .memory_max = 128u << 20,
        .connections_max = 1,
        .commits_max = 4,
        .footer_entries = FOOTER_ENTRIES,
        .empty_commit_ms = 50,
        .reserve_bytes = 1u << 20,
    };
    rig->now = (struct kho_now){.mono_ns = 1000000000, .wall_ms = 1700000000000};
    rig->crash_at = UINT64_MAX;
    memory_disk_format(&rig->disk, &rig->options.incarnation, 0);
}

void rig_encrypt(struct rig *rig)
{
    static struct fake_cipher fake;
    fake_cipher_init(&fake, 100);
    rig->options.cipher = &fake.cipher;
    fake_keyring_add(&rig->options.keyring, 1);
}

static void rig_destroy_store(struct rig *rig)
{
    store_destroy(rig->store);
    rig->store = NULL;
    rig->held_count = 0;
    rig->crashed = false;
    if (rig->env.memory_max != 0)
        KHO_ASSERT(rig->env.memory_bytes == 0);
}

void rig_fini(struct rig *rig)
{
    rig_destroy_store(rig);
    memory_disk_fini(&rig->disk);
}

static void rig_events(struct rig *rig)
{
    struct shard_env *env = &rig->env;
    while (env->event_count > 0) {
        const struct event *event = &env->events[env->event_head];
        if (event->level >= EVENT_WARNING)
            memcpy(rig->last_event, event->text, sizeof rig->last_event);
#ifdef KHO_RIG_EVENTS
        fprintf(stderr, "  [%d] %s\n", event->level, event->text);
#endif
        env->event_head = (env->event_head + 1) % KHO_COUNT_OF(env->events);
        env->event_count--;
    }
}

/* Runs one event-loop step. Returns true if it executed any operation. */
static bool rig_step(struct rig *rig)
{
    struct op *ops[RIG_OPS];
    uint32_t count = 0;
    struct queue *link;
    store_step_end(rig->store, rig->now);
    while ((link = queue_pop(&rig->env.outbox)) != NULL) {
        struct op *op = KHO_CONTAINER_OF(link, struct op, link);
        KHO_ASSERT(count < RIG_OPS);
        bool commit = op->kind == OP_WRITE && (op->flags & OP_WRITE_DURABLE) != 0;
        bool hold = (rig->hold_commits && commit) ||
                    (rig->hold_fetches && op->purpose == PURPOSE_FETCH) ||
                    (rig->holds != NULL && rig->holds(op));
        KHO_ASSERT(!hold || rig->held_count < RIG_OPS);
        if (hold)
            rig->held[rig->held_count++] = op;
        else
            ops[count++] = op;
    }
    rig_events(rig);
    for (uint32_t i = 0; i < count; i++) {
        struct op *op = ops[rig->reversed ? count - 1 - i : i];
        if (rig->disk.executed >= rig->crash_at) {
            rig->crashed = true;
            return false;
        }
        memory_disk_execute(&rig->disk, op);
        store_completed(rig->store, op, rig->now);
    }
    rig_events(rig);
    return count > 0;
}

/* Returns true if the store asks for another step at once, to drop a segment from its cache. */
static bool sweeps_cache(const struct rig *rig)
{
    return reclaim_can_continue(&rig->store->compaction.reclaim) && store_deadline(rig->store) == 0;
}

void rig_run(struct rig *rig)
{
    for (uint32_t i = 0; i < 100000 && !rig->crashed; i++)
        if (!rig_step(rig) && queue_empty(&rig->env.outbox) && !sweeps_cache(rig))
            return;
    KHO_ASSERT(rig->crashed);
}

void rig_pass(struct rig *rig, uint64_t ms)
{
    rig->now.mono_ns += ms * 1000000;
    rig->now.wall_ms += ms;
    store_tick(rig->store, rig->now);
    rig_run(rig);
}

void rig_release(struct rig *rig)
{
    uint32_t count = rig->held_count;
    rig->held_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct op *op = rig->held[rig->reversed ? count - 1 - i : i];
        memory_disk_execute(&rig->disk, op);
        store_completed(rig->store, op, rig->now);
    }
}

void rig_start(struct rig *rig)
{
    struct file_found files[MEMORY_FILES];
    size_t count = memory_disk_list(&rig->disk, files, MEMORY_FILES);
    env_init(&rig->env, rig->options.memory_max, rig->options.seed);
    int error = store_create(&rig->options, &rig->env, &rig->store);
    KHO_ASSERT(error == 0);
    store_start(rig->store, files, count, rig->now);
    rig_run(rig);
}

void rig_stop(struct rig *rig)
{
    store_stop(rig->store, rig->now);
    rig_run(rig);
}

void rig_crash(struct rig *rig)
{
    rig_destroy_store(rig);
    memory_disk_crash(&rig->disk);
    rig->crash_at = UINT64_MAX;
    rig_start(rig);
}

void rig_kill(struct rig *rig)
{
    rig_destroy_store(rig);
    medium_close_all(&rig->disk.medium);
    rig->disk.fail_count = 0;
    rig_start(rig);
}

void rig_map_build(struct rig *rig, uint64_t epoch, uint64_t readmitted, uint32_t since)
{
    struct map_node node = {.name = "a",
                            .incarnation = RIG_INCARNATION,
                            .address = "localhost",
                            .port = 4100,
                            .shards = 1,
                            .weight = 1,
                            .state = MAP_NODE_UP,
                            .since = 1,
                            .readmitted = readmitted};
    struct map_collection collections[RIG_COLLECTIONS_MANY] = {
        {.name = "one", .id = 1, .replicas = 1, .separator = KHO_NO_SEPARATOR, .since = 1},
        {.name = "two", .id = 2, .replicas = 1, .separator = '/', .since = 1},
        {.name = "three", .id = RIG_CAS, .replicas = 1, .separator = KHO_NO_SEPARATOR, .since = 1}};
    collections[0].zstd = rig->zstd;
    collections[0].dataset = rig->datasets[0];
    collections[1].dataset = rig->datasets[1];
    if (rig->first_name != NULL)
        snprintf(collections[0].name, sizeof collections[0].name, "%s", rig->first_name);
    uint32_t count = rig->one_collection ? 1 : 2u + rig->third_collection;
    for (uint32_t id = RIG_CAS + 1; rig->many_collections && id <= RIG_COLLECTIONS_MANY; id++) {
        struct map_collection *collection = &collections[count++];
        *collection = collections[0];
        collection->id = id;
        snprintf(collection->name, sizeof collection->name, "many-%u", id);
    }
    uint16_t table[RIG_PARTITIONS] = {0};
    uint32_t sinces[RIG_PARTITIONS];
    for (int i = 0; i < RIG_PARTITIONS; i++)
        sinces[i] = i % 2 == 1 && rig->odd_since != 0 ? rig->odd_since : since;
    struct map_parts parts = {.cluster = RIG_CLUSTER,
                              .epoch = epoch,
                              .watermark = rig->watermark,
                              .seed = RIG_SEED,
                              .partitions = RIG_PARTITIONS,
                              .replicas = 1,
                              .width = 1,
                              .node_count = 1,
                              .collection_count = count,
                              .nodes = &node,
                              .collections = collections,
                              .table = table,
                              .since = sinces};
    KHO_ASSERT(map_size(&parts) <= sizeof rig->map);
    map_encode(&parts, rig->map);
    rig->map_bytes = map_size(&parts);
}

static int rig_done(struct rig *rig, enum store_done_kind kind)
{
    struct store_done done;
    int status = 1;
    while (store_next_done(rig->store, &done))
        if (done.kind == kind)
            status = done.status;
    return status;
}

/* Asserts that the live-record counts of each segment match a recount from the index, even if a new
 * map has just discarded records. */
static void check_live(struct store *store)
{
    struct store_state *shared = &store->shared;
    struct {
        uint64_t logical_bytes, records;
    } before[RIG_SEGMENTS];
    uint64_t unknown = shared->damaged_values;
    uint32_t count = shared->manifest.segments.count;
    KHO_ASSERT(count <= RIG_SEGMENTS);
    for (uint32_t i = 0; i < count; i++) {
        const struct segment *segment = manifest_segment(&shared->manifest, i);
        before[i].logical_bytes = segment->live_logical_bytes;
        before[i].records = segment->live_records;
    }
    usage_recount(shared);
    KHO_ASSERT(shared->damaged_values == unknown);
    for (uint32_t i = 0; i < count; i++) {
        const struct segment *segment = manifest_segment(&shared->manifest, i);
        KHO_ASSERT(before[i].logical_bytes == segment->live_logical_bytes);
        KHO_ASSERT(before[i].records == segment->live_records);
    }
}

int rig_map_set(struct rig *rig)
{
    bool done;
    int status = store_map_set(rig->store, rig->map, rig->map_bytes, rig, 0, rig->now, &done);
    if (status != 0 || done)
        return status;
    rig_run(rig);
    check_live(rig->store);
    return rig_done(rig, STORE_DONE_MAP);
}

void rig_ready(struct rig *rig)
{
    rig_start(rig);
    KHO_ASSERT(store_phase(rig->store) == STORE_READY);
    rig_map_build(rig, 1, 0, 1);
    int status = rig_map_set(rig);
    KHO_ASSERT(status == 0);
    rig_run(rig);
}

void rig_key_locate(struct rig_key *key)
{
    const struct key_scheme scheme = {.seed = RIG_SEED,
                                      .collection = key->collection,
                                      .partitions = RIG_PARTITIONS,
                                      .separator = key->collection == 2 ? '/' : KHO_NO_SEPARATOR};
    key->partition = key_locate(&scheme, key->key, key->key_len, &key->hash);
}

struct rig_key rig_key(uint32_t collection, uint32_t number)
{
    struct rig_key key = {.collection = collection};
    key.key_len = (uint16_t)snprintf((char *)key.key, sizeof key.key, "citizen-%u/card", number);
    rig_key_locate(&key);
    return key;
}

/* Every second run of 32 bytes is constant, so that blocks are compressible. */
uint8_t *rig_value(uint64_t seed, uint32_t len)
{
    struct kho_random random;
    uint8_t *value = malloc(len > 0 ? len : 1);
    KHO_ASSERT(value != NULL);
    kho_random_init(&random, seed);

    memset(value, 'k', len);
    for (uint32_t at = 32; at < len; at += 64) {
        uint8_t run[32];
        for (size_t i = 0; i < sizeof run; i++)
            run[i] = (uint8_t)(kho_random_next(&random) >> 56);
        memcpy(value + at, run, kho_min(sizeof run, len - at));
    }
    return value;
}

/* Encodes the lineage of a record with this counter, and returns `to`. */
static const uint8_t *rig_lineage(const struct rig *rig, uint64_t counter,
                                  uint8_t to[KHO_LINEAGE_SIZE])
{
    lineage_encode((struct lineage){.origin = {counter, 5}, .parent = rig->parent}, to);
    return to;
}

int rig_put(struct rig *rig, const struct rig_key *key, uint64_t counter, uint64_t seed,
            uint32_t len, bool copy, uint64_t *ret_sequence)
{
    bool tombstone = len == RIG_TOMBSTONE;
    uint8_t *value = rig_value(seed, tombstone ? 0 : len);
    struct record record = {.collection = key->collection,
                            .key_len = key->key_len,
                            .flags = tombstone ? KHO_RECORD_TOMBSTONE : 0,
                            .version = {.counter = counter, .writer = 5},
                            .raw_len = tombstone ? 0 : len,
                            .stored_len = tombstone ? 0 : len,
                            .key = key->key,
                            .value = value};
    uint64_t sequence;
    uint8_t lineage[KHO_LINEAGE_SIZE];
    record.lineage = rig_lineage(rig, counter, lineage);
    if (!tombstone)
        record.hash = content_hash(value, len);
    uint8_t *packed = NULL;
    if (rig->packed && record.raw_len > 0) {
        packed = malloc(value_packed_max(len));
        KHO_ASSERT(packed != NULL);
        uint32_t packed_len = value_pack(value, len, packed);
        if (packed_len > 0) {
            record.codec = KHO_CODEC_LZ4;
            record.value = packed;
            record.stored_len = packed_len;
        }
    }
    int status =
        store_write(rig->store, key->partition, key->hash, &record, copy ? STORE_WRITE_COPY : 0, 0,
                    rig->now, ret_sequence != NULL ? ret_sequence : &sequence);
    free(value);
    free(packed);
    return status;
}

static bool rig_matches(const struct rig *rig, const struct store_read *read,
                        const struct rig_key *key, uint64_t counter, uint64_t seed, uint32_t len)
{
    const struct record *r = &read->record;
    bool tombstone = len == RIG_TOMBSTONE;
    if (read->state != (tombstone ? WIRE_TOMBSTONE : WIRE_PRESENT) ||
        r->version.counter != counter || r->version.writer != 5 || r->key_len != key->key_len ||
        memcmp(r->key, key->key, r->key_len) != 0)
        return false;
    uint8_t lineage[KHO_LINEAGE_SIZE];
    if (memcmp(r->lineage, rig_lineage(rig, counter, lineage), sizeof lineage) != 0)
        return false;
    if (tombstone)
        return true;
    uint8_t *value = rig_value(seed, len), *read_value = malloc(len + 1);
    KHO_ASSERT(read_value != NULL);
    bool same = r->raw_len == len && value_unpack(r, read_value) == 0 &&
                memcmp(value, read_value, len) == 0;
    free(value);
    free(read_value);
    return same;
}

int rig_check(struct rig *rig, const struct rig_key *key, uint64_t counter, uint64_t seed,
              uint32_t len)
{
    struct store_read read = {.collection = key->collection,
                              .partition = key->partition,
                              .hash = key->hash,
                              .key = key->key,
                              .key_len = key->key_len};
    struct store_done done;
    if (!store_read(rig->store, &read, rig->now)) {
        rig_run(rig);
        bool finished = store_next_done(rig->store, &done);
        KHO_ASSERT(finished && done.kind == STORE_DONE_READ && done.read == &read);
    }
    int status = read.status;
    if (status == 0)
        status = read.state == WIRE_ABSENT ? KHO_ENOTFOUND
                                           : !rig_matches(rig, &read, key, counter, seed, len);
    store_read_end(rig->store, &read);
    return status;
}

uint8_t rig_probe(struct rig *rig, const struct rig_key *key, struct version *ret_version)
{
    struct wire_probe_response response;
    store_probe(rig->store,
                &(struct wire_probe_request){key->collection, key->partition, key->hash}, 1,
                &response);
    if (ret_version != NULL)
        *ret_version = response.version;
    return response.state;
}

struct wire_prepare_request rig_prepare_request(const struct rig_key *key, uint64_t counter)
{
    return (struct wire_prepare_request){.key = {key->collection, key->partition, key->hash},
                                         .ballot = {counter, 5},
                                         .bound = KHO_COUNTER_MAX};
}

struct wire_prepare_response rig_prepare(struct rig *rig, struct wire_prepare_request request)
{
    struct wire_probe_response probe;
    struct wire_prepare_response response;
    store_probe(rig->store, &request.key, 1, &probe);
    store_promise(rig->store, &request, &(struct store_proposer){0}, &probe, rig->now, &response);
    return response;
}

int rig_clear_markers(struct rig *rig)
{
    struct wire_marker marker;
    while (store_markers(rig->store, &marker, 1) > 0) {
        int status = store_marker_clear(rig->store, marker.id, marker.first_partition, rig, 0);
        if (status != 0)
            return status;
    }
    rig_run(rig);
    return rig_done(rig, STORE_DONE_MARKER);
}

uint64_t rig_stat(const struct rig *rig, enum wire_stat stat)
{
    uint64_t stats[STAT_COUNT] = {0};
    store_stats(rig->store, stats);
    return stats[stat];
}
