/* fake_store.h: an in-memory implementation of store.h, so that request handling can be tested
 * without the real store. It holds a few thousand records. The test controls when commits become
 * durable, when and in which order reads complete, whether the store has capacity, and whether the
 * disk has failed.
 *
 * Only one store exists at a time, and `fake` points to it. This header defines the store_*
 * functions, so only one source file per program may include it. */
#ifndef KHO_TESTS_LIB_NODE_FAKE_STORE_H
#define KHO_TESTS_LIB_NODE_FAKE_STORE_H

#include "node/store/store.h"

#include <errno.h>

enum { FAKE_RECORDS_MAX = 20000, FAKE_READS_MAX = 512, FAKE_DONES_MAX = 8192 };

struct fake_record {
    struct record record; /* Its key and value point into `bytes`. */
    uint32_t partition;
    struct key_hash hash;
    uint64_t sequence;
    uint8_t *bytes;
};

struct store {
    struct shard_env *env;
    enum store_phase phase;
    uint64_t clocks[LOGICAL_CLOCKS];
    struct fake_record records[FAKE_RECORDS_MAX];
    uint32_t count;
    uint64_t durable, taken; /* Sequence numbers of the last durable and the last begun commit. */
    bool commit_open;        /* Further writes join commit `taken`. */
    bool hold_commits;       /* If set, `durable` does not advance. */
    bool no_capacity;
    int failed;
    bool suspect;
    int write_status; /* The error that store_write() returns, or 0. */
    int read_status;  /* The error with which every read ends, or 0. */
    bool refuse_blocks;
    uint32_t blocks;        /* Number of compressed blocks that store_write_block() accepted. */
    uint32_t copied_blocks; /* Number of blocks offered with `copies` set, as a backfill does. */
    void *stream_owner;
    const uint8_t *stream_wanted;
    struct wire_stream_request stream_request;
    struct store_stream_block stream_block; /* The block that a stream returns each time. */
    uint32_t stream_blocks;                 /* Number of blocks left in the stream. */
    /* If not 0, the stream returns this status (waiting or failed) instead of a block. */
    enum store_stream_result stream_stop;
    bool hold_reads, last_read_first;
    struct store_read *reads[FAKE_READS_MAX];
    uint32_t read_count, reads_most;
    uint64_t reads_begun;
    /* `pinned` counts the reads that await store_read_end(). `kept` counts the large values that
     * await store_release_retained(). */
    uint32_t pinned, kept;
    bool hold_map; /* If set, a new map is not stored until fake_map_end(). */
    void *map_owner;
    uint64_t map_context;
    uint8_t *map_bytes, *map_next;
    size_t map_length;
    struct map map;
    uint64_t marker; /* ID of the damage marker of partition 3, or 0. */
    struct store_done dones[FAKE_DONES_MAX];
    uint32_t done_count, done_taken;
    uint32_t steps;
    uint64_t promised; /* Ballots below this counter are refused, for all keys. */
    int mark_status;   /* What store_mark_status() returns for any counter but 0. */
};

static struct store *fake;

static void fake_done(struct store_done done)
{
    KHO_ASSERT(fake->done_count < FAKE_DONES_MAX);
    fake->dones[fake->done_count++] = done;
}

/* --- Controls for the test -------------------------------------------------------------------- */

static inline void fake_commit(void)
{
    if (!fake->failed)
        fake->durable = fake->taken;
    fake->commit_open = false;
}

static void fake_read_fill(struct store_read *read)
{
    const struct fake_record *found = NULL;
    struct key_fingerprint fingerprint = key_fingerprint(read->hash);
    for (uint32_t i = 0; i < fake->count; i++) {
        const struct fake_record *r = &fake->records[i];
        if (r->sequence <= fake->durable && r->record.collection == read->collection &&
            r->partition == read->partition &&
            key_fingerprint_compare(key_fingerprint(r->hash), fingerprint) == 0)
            found = r;
    }
    read->status = fake->read_status;
    read->state = WIRE_ABSENT;
    read->pin = fake;
    fake->pinned++;
    read->record = (struct record){.collection = read->collection};
    if (fake->marker != 0 && read->partition == 3) {
        read->status = KHO_EUNKNOWN;
        read->state = WIRE_UNKNOWN;
    } else if (found != NULL) {
        read->record = found->record;
        read->state = record_is_tombstone(&found->record) ? WIRE_TOMBSTONE : WIRE_PRESENT;
    }
}

/* Completes at most `max` of the delayed reads. Returns how many it completed. */
static inline uint32_t fake_reads_end(uint32_t max)
{
    uint32_t ended = 0;
    while (fake->read_count > 0 && ended < max) {
        uint32_t at = fake->last_read_first ? fake->read_count - 1 : 0;
        struct store_read *read = fake->reads[at];
        memmove(&fake->reads[at], &fake->reads[at + 1],
                sizeof fake->reads[0] * (fake->read_count - at - 1));
        fake->read_count--;
        fake_read_fill(read);
        fake_done((struct store_done){.kind = STORE_DONE_READ, .read = read});
        ended++;
    }
    return ended;
}

static inline void fake_map_end(int status)
{
    KHO_ASSERT(fake->map_next != NULL);
    if (status == 0) {
        free(fake->map_bytes);
        fake->map_bytes = fake->map_next;
        KHO_ASSERT(map_decode(fake->map_bytes, fake->map_length, &fake->map) == 0);
    } else {
        free(fake->map_next);
    }
    fake->map_next = NULL;
    fake_done((struct store_done){.kind = STORE_DONE_MAP,
                                  .owner = fake->map_owner,
                                  .context = fake->map_context,
                                  .status = status});
}

/* --- Implementation of store.h ---------------------------------------------------------------- */

int store_create(const struct shard_options *options, struct shard_env *env,
                 struct store **ret_store)
{
    (void)options;
    fake = calloc(1, sizeof *fake);
    KHO_ASSERT(fake != NULL);
    fake->env = env;
    *ret_store = fake;
    return 0;
}
void store_destroy(struct store *store)
{
    if (store == NULL)
        return;
    for (uint32_t i = 0; i < store->count; i++)
        free(store->records[i].bytes);
    free(store->map_bytes);
    free(store->map_next);
    free(store);
    fake = NULL;
}
uint32_t store_areas(const struct store *store, struct io_area *ret_areas)
{
    (void)store;
    (void)ret_areas;
    return 0;
}
void store_start(struct store *store, const struct file_found *files, size_t count,
                 struct kho_now now)
{
    (void)files, (void)count, (void)now;
    store->phase = STORE_READY;
}
enum store_phase store_phase(const struct store *store)
{
    return store->phase;
}
void store_progress(const struct store *store, uint64_t *ret_done, uint64_t *ret_total)
{
    (void)store;
    *ret_done = *ret_total = 0;
}
void store_completed(struct store *store, struct op *op, struct kho_now now)
{
    (void)store, (void)op, (void)now;
}
void store_tick(struct store *store, struct kho_now now)
{
    (void)store, (void)now;
}
void store_step_end(struct store *store, struct kho_now now)
{
    (void)now;
    store->steps++;
    if (!store->hold_commits)
        fake_commit();
}
void store_stop(struct store *store, struct kho_now now)
{
    (void)now;
    store->phase = STORE_STOPPED;
}
void store_stop_timeout(struct store *store, struct kho_now now)
{
    (void)store, (void)now;
}
uint64_t store_deadline(const struct store *store)
{
    (void)store;
    return UINT64_MAX;
}
void store_stats(const struct store *store, uint64_t *stats)
{
    stats[STAT_records] += store->count;
    stats[STAT_reads] += store->reads_begun;
    stats[STAT_memory_max] += store->env->memory_max;
    stats[STAT_durable_sequence] += store->durable;
    store_health_stats(store, stats);
}
const struct kho_latency *store_commit_latency(const struct store *store)
{
    static const struct kho_latency none;
    (void)store;
    return &none;
}
void store_health_stats(const struct store *store, uint64_t *stats)
{
    stats[STAT_suspect] += store_suspect(store);
    stats[STAT_readonly] += store_failed(store) != 0;
}
bool store_has_capacity(const struct store *store, uint64_t bytes, uint32_t records)
{
    (void)bytes;
    return !store->no_capacity && store->count + records <= FAKE_RECORDS_MAX;
}
uint64_t store_key_room(const struct store *store)
{
    return FAKE_RECORDS_MAX - store->count;
}
bool store_file_lost(struct store *store, struct file_name name)
{
    (void)store, (void)name;
    return true;
}
void store_tune(struct store *store, const struct shard_tuning *tuning)
{
    (void)store, (void)tuning;
}

bool store_defers_copies(struct store *store, const struct store_entry *entries, uint32_t count)
{
    (void)store, (void)entries, (void)count;
    return false;
}

void store_capacity_awaited(struct store *store, struct kho_now now)
{
    (void)store, (void)now;
}

void store_set_bandwidth_short(struct store *store, bool is_short)
{
    (void)store, (void)is_short;
}
void store_hold_commit(struct store *store, uint64_t sequence)
{
    (void)store, (void)sequence;
}
int store_write(struct store *store, uint32_t partition, struct key_hash hash,
                const struct record *record, unsigned flags, uint64_t purge_generation,
                struct kho_now now, uint64_t *ret_sequence)
{
    (void)purge_generation, (void)now;
    if (store->failed)
        return store->failed;
    if (store->write_status != 0)
        return store->write_status;
    if ((flags & STORE_WRITE_COPY) == 0 && record->version.counter < store->promised)
        return KHO_EPROMISED;
    struct fake_record *r = &store->records[store->count++];
    r->bytes = malloc(record_size(record));
    KHO_ASSERT(r->bytes != NULL);
    record_encode(record, r->bytes);
    record_fill(r->bytes, r->bytes + record_prefix_size(record), &r->record);
    r->partition = partition;
    r->hash = hash;
    if (!store->commit_open)
        store->taken++;
    store->commit_open = true;
    r->sequence = *ret_sequence = store->taken;
    return 0;
}
bool store_write_block(struct store *store, struct store_entry *entries,
                       const struct received_block *block, unsigned flags, struct kho_now now,
                       uint64_t *ret_sequence)
{
    uint32_t count = block->records;
    store->copied_blocks += (flags & STORE_WRITE_COPY) != 0;
    if (store->failed || store->write_status != 0 || store->refuse_blocks)
        return false;
    for (uint32_t i = 0; i < count; i++)
        store_write(store, entries[i].partition, entries[i].hash, &entries[i].record, 0, 0, now,
                    ret_sequence);
    store->blocks++;
    return true;
}
uint64_t store_table_tombstones(const struct store *store, uint32_t collection, uint32_t partition)
{
    (void)store, (void)collection, (void)partition;
    return 0;
}
enum wire_fullness store_fullness(const struct store *store)
{
    (void)store;
    return WIRE_NOT_FULL;
}
bool store_stops_new_keys(const struct store *store)
{
    (void)store;
    return false;
}
bool store_reserves_are_ample(const struct store *store)
{
    (void)store;
    return true;
}
void store_note_key_refused(struct store *store, struct kho_now now)
{
    (void)store, (void)now;
}
int store_stream_begin(struct store *store, void *owner, const struct wire_stream_request *request,
                       const uint8_t *wanted)
{
    if (store->stream_owner != NULL)
        return KHO_EBUSY;
    store->stream_owner = owner;
    store->stream_request = *request;
    store->stream_wanted = wanted;
    return 0;
}
enum store_stream_result store_stream_next(struct store *store, uint32_t *units,
                                           struct store_stream_block *ret_block)
{
    if (store->stream_stop != 0)
        return store->stream_stop;
    if (store->stream_blocks == 0)
        return STORE_STREAM_END;
    if (*units == 0)
        return STORE_STREAM_YIELD;
    *units -= (uint32_t)kho_min(*units, store->stream_block.records);
    store->stream_blocks--;
    *ret_block = store->stream_block;
    return STORE_STREAM_BLOCK;
}
void store_stream_position(const struct store *store, struct wire_stream_header *ret_header)
{
    *ret_header = (struct wire_stream_header){
        .next = {.segment = store->stream_request.from.segment + 1, .offset = 64, .until = 9},
        .scanned = 12345,
        .done = true};
}
void store_stream_end(struct store *store, const void *owner, struct kho_now now)
{
    (void)now;
    if (store->stream_owner == owner)
        store->stream_owner = NULL;
}
uint64_t store_sequence_accepted(const struct store *store)
{
    return store->taken;
}
uint64_t store_durable(const struct store *store)
{
    return store->durable;
}
int store_failed(const struct store *store)
{
    return store->failed;
}
void store_prefetch_partition(const struct store *store, uint32_t collection, uint32_t partition)
{
    (void)store;
    (void)collection;
    (void)partition;
}
void store_prefetch_writes(const struct store *store, const struct store_entry *entries,
                           uint32_t count)
{
    (void)store;
    (void)entries;
    KHO_ASSERT(count <= STORE_LOOKUP_BATCH);
}

void store_watermark(const struct store *store, uint32_t partition, uint64_t *ret_watermark,
                     uint64_t *ret_purge_generation)
{
    (void)store;
    *ret_watermark = 5;
    *ret_purge_generation = partition;
}

static void fake_probe(const struct store *store, uint32_t collection, uint32_t partition,
                       struct key_hash hash, struct wire_probe_response *ret_response)
{
    memset(ret_response, 0, sizeof *ret_response);
    ret_response->watermark = 5;
    ret_response->purge_generation = partition;
    for (uint32_t i = 0; i < store->count; i++) {
        const struct fake_record *r = &store->records[i];
        if (r->sequence > store->durable || r->record.collection != collection ||
            r->partition != partition ||
            key_fingerprint_compare(key_fingerprint(r->hash), key_fingerprint(hash)) != 0)
            continue;
        ret_response->version = r->record.version;
        ret_response->state = record_is_tombstone(&r->record) ? WIRE_TOMBSTONE : WIRE_PRESENT;
    }
}
void store_probe(const struct store *store, const struct wire_probe_request *requests,
                 uint32_t count, struct wire_probe_response *ret_responses)
{
    KHO_ASSERT(count >= 1 && count <= STORE_LOOKUP_BATCH);
    for (uint32_t i = 0; i < count; i++)
        fake_probe(store, requests[i].collection, requests[i].partition, requests[i].hash,
                   &ret_responses[i]);
}
void store_prefetch_promise(const struct store *store, const struct wire_probe_request *key)
{
    (void)store, (void)key;
}
void store_promise(struct store *store, const struct wire_prepare_request *request,
                   const struct store_proposer *proposer, const struct wire_probe_response *probe,
                   struct kho_now now, struct wire_prepare_response *ret_response)
{
    (void)proposer, (void)now;
    uint8_t refusal = WIRE_PROMISED;
    if (request->release || probe->state == WIRE_UNKNOWN)
        refusal = WIRE_REFUSED_UNABLE;
    else if (request->ballot.counter < store->promised)
        refusal = WIRE_REFUSED_BALLOT;
    else
        store->promised = request->ballot.counter;
    *ret_response = (struct wire_prepare_response){*probe, store->promised, refusal, 0, 0};
}
bool store_counter_allowed(const struct store *store, const struct store_entry *entry,
                           struct kho_now now)
{
    (void)store, (void)entry, (void)now;
    return true;
}
int store_fence(struct store *store, uint64_t below, struct kho_now now)
{
    (void)now;
    if (below > KHO_COUNTER_CEILING)
        return KHO_ETOOFAR;
    store->promised = kho_max(store->promised, below);
    return 0;
}
int store_fence_collection(struct store *store, uint32_t collection, uint64_t below,
                           struct kho_now now)
{
    (void)collection;
    return store_fence(store, below, now);
}
void store_fence_outdated(struct store *store, uint32_t collection, uint64_t time_ms,
                          struct kho_now now)
{
    (void)store;
    (void)collection;
    (void)time_ms;
    (void)now;
}
uint64_t store_highest_promise(const struct store *store)
{
    return store->promised;
}
uint64_t store_clock(const struct store *store, enum logical_clock_kind kind, struct kho_now now)
{
    (void)now;
    return store->clocks[kind];
}
uint64_t store_time(const struct store *store, enum logical_clock_kind kind, struct kho_now now)
{
    return kho_max(store->clocks[kind], now.wall_ms);
}
void store_clock_raise(struct store *store, enum logical_clock_kind kind, uint64_t ms,
                       struct kho_now now)
{
    store->clocks[kind] = kho_max(store_clock(store, kind, now), ms);
}
int store_mark_status(const struct store *store, uint64_t below)
{
    return below > 0 ? store->mark_status : 0;
}
bool store_read(struct store *store, struct store_read *read, struct kho_now now)
{
    (void)now;
    store->reads_begun++;
    if (!store->hold_reads) {
        fake_read_fill(read);
        return true;
    }
    KHO_ASSERT(store->read_count < FAKE_READS_MAX);
    store->reads[store->read_count++] = read;
    if (store->read_count > store->reads_most)
        store->reads_most = store->read_count;
    return false;
}
void store_read_end(struct store *store, struct store_read *read)
{
    KHO_ASSERT(read->pin == store && store->pinned > 0);
    read->pin = NULL;
    store->pinned--;
}
void *store_read_retain(struct store *store, const struct store_read *read)
{
    KHO_ASSERT(read->pin == store && read->record.stored_len > 16 << 10);
    store->kept++;
    return store;
}
void store_release_retained(struct store *store, void *kept)
{
    KHO_ASSERT(kept == store && store->kept > 0);
    store->kept--;
}
void store_evict(struct store *store, uint32_t collection, const struct wire_list_entry *entry,
                 uint64_t mono_ns)
{
    (void)store, (void)collection, (void)entry, (void)mono_ns; /* the fake store has no cache */
}

uint32_t store_read_cached(struct store *store, struct store_read *reads, uint32_t count)
{
    KHO_ASSERT(count <= STORE_LOOKUP_BATCH);
    uint32_t done = 0;
    for (uint32_t i = 0; i < count && !store->hold_reads; i++) {
        fake_read_fill(&reads[i]);
        done |= 1u << i;
        /* Large values are never cached. */
        if (reads[i].record.stored_len > 16 << 10) {
            store_read_end(store, &reads[i]);
            done &= ~(1u << i);
        }
    }
    store->reads_begun += (uint32_t)__builtin_popcount(done);
    return done;
}
void store_lookup(struct store *store, struct store_read *reads, uint32_t count)
{
    KHO_ASSERT(count <= STORE_LOOKUP_BATCH);
    for (uint32_t i = 0; i < count; i++) {
        struct wire_list_entry entry;
        struct key_fingerprint fingerprint = key_fingerprint(reads[i].hash);
        bool there =
            store_next(store, reads[i].collection, reads[i].partition, fingerprint, &entry) &&
            key_fingerprint_compare(entry.fingerprint, fingerprint) == 0;
        reads[i].record_len = there ? entry.record_len : 0;
        reads[i].has_value = there && entry.state == WIRE_PRESENT;
    }
}
bool store_next(const struct store *store, uint32_t collection, uint32_t partition,
                struct key_fingerprint from, struct wire_list_entry *ret_entry)
{
    const struct fake_record *best = NULL;
    for (uint32_t i = 0; i < store->count; i++) {
        const struct fake_record *r = &store->records[i];
        if (r->sequence > store->durable || r->record.collection != collection ||
            r->partition != partition ||
            key_fingerprint_compare(key_fingerprint(r->hash), from) < 0)
            continue;
        if (best == NULL ||
            key_fingerprint_compare(key_fingerprint(r->hash), key_fingerprint(best->hash)) <= 0)
            best = r;
    }
    if (best == NULL)
        return false;
    memset(ret_entry, 0, sizeof *ret_entry);
    ret_entry->partition = partition;
    ret_entry->fingerprint = key_fingerprint(best->hash);
    ret_entry->version = best->record.version;
    ret_entry->state = record_is_tombstone(&best->record) ? WIRE_TOMBSTONE : WIRE_PRESENT;
    ret_entry->record_len = KHO_RECORD_HEADER + best->record.raw_len;
    return true;
}
void store_changes_prepare(struct store *store)
{
    (void)store;
}
/* Returns the table in batches of at most 3 keys. */
void store_changes(const struct store *store, uint32_t collection, uint32_t partition,
                   struct key_fingerprint from, uint64_t after, struct store_changes *ret_changes)
{
    struct wire_list_entry entry;
    ret_changes->count = 0;
    for (int i = 0; i < 3; i++) {
        ret_changes->more = store_next(store, collection, partition, from, &entry);
        if (!ret_changes->more)
            return;
        if (entry.version.counter > after)
            ret_changes->entries[ret_changes->count++] = entry;
        from = entry.fingerprint;
        if (++from.low == 0)
            from.high++;
        ret_changes->next = from;
    }
}
bool store_digest(const struct store *store, uint32_t collection, uint32_t partition,
                  struct wire_digest_entry *ret_digest)
{
    struct wire_list_entry entry;
    struct key_fingerprint from = {0};
    memset(ret_digest, 0, sizeof *ret_digest);
    ret_digest->watermark = 5;
    ret_digest->marker = partition == 3 ? store->marker : 0;
    while (store_next(store, collection, partition, from, &entry)) {
        ret_digest->count++;
        from = entry.fingerprint;
        if (++from.low == 0)
            from.high++;
    }
    return ret_digest->count > 0;
}
uint64_t store_collection_bytes(const struct store *store, uint32_t collection)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < store->count; i++)
        if (store->records[i].record.collection == collection)
            bytes += KHO_RECORD_HEADER + store->records[i].record.raw_len;
    return bytes;
}
uint64_t store_key_capacity(const struct store *store)
{
    (void)store;
    return UINT64_MAX;
}
uint64_t store_collection_tombstones(const struct store *store, uint32_t collection)
{
    uint64_t count = 0;
    for (uint32_t i = 0; i < store->count; i++)
        count += store->records[i].record.collection == collection &&
                 record_is_tombstone(&store->records[i].record);
    return count;
}
uint32_t store_collections(const struct store *store, uint32_t partition, uint32_t *ret_ids,
                           uint32_t max)
{
    (void)store;
    (void)partition;
    if (max > 0)
        ret_ids[0] = 1;
    return 1;
}
uint64_t store_unknown_marker(const struct store *store, uint32_t partition)
{
    return partition == 3 ? store->marker : 0;
}
bool store_suspect(const struct store *store)
{
    return store->suspect;
}
uint32_t store_markers(const struct store *store, struct wire_marker *ret, uint32_t max)
{
    if (store->marker != 0 && max > 0)
        ret[0] = (struct wire_marker){.id = store->marker,
                                      .kind = WIRE_MARKER_CORRUPTION,
                                      .partitions = 1,
                                      .first_partition = 3};
    return store->marker != 0;
}
int store_marker_clear(struct store *store, uint64_t id, uint32_t partition, void *owner,
                       uint64_t context)
{
    if (id != store->marker || partition != 3)
        return -ENOENT;
    store->marker = 0;
    fake_done((struct store_done){.kind = STORE_DONE_MARKER, .owner = owner, .context = context});
    return 0;
}
bool store_rolled_back(const struct store *store)
{
    (void)store;
    return false;
}
bool store_erasures_undone(const struct store *store)
{
    (void)store;
    return false;
}
int store_stamp(struct store *store, uint64_t stamp, void *owner)
{
    (void)store, (void)stamp;
    fake_done((struct store_done){.kind = STORE_DONE_STAMP, .owner = owner});
    return 0;
}
bool store_unconfirmed(const struct store *store)
{
    (void)store;
    return false;
}
int store_confirm(struct store *store, uint64_t boot)
{
    (void)store, (void)boot;
    return -ENOENT;
}
uint64_t store_durable_at_start(const struct store *store)
{
    (void)store;
    return 0;
}
bool store_damaged_since(const struct store *store, uint64_t epoch)
{
    (void)epoch;
    return store->marker != 0 || store_suspect(store);
}
void store_report_rollback(struct store *store, uint32_t epoch, struct kho_now now)
{
    (void)epoch, (void)now;
    store->marker++;
}
int store_discard(struct store *store, uint32_t collection, uint32_t partition,
                  struct key_hash hash, struct version version, struct kho_now now)
{
    (void)store;
    (void)now;
    return collection == 1 && partition == 3 && hash.high == 77 && version.counter == 5 ? 0
                                                                                        : -ENOENT;
}
void store_tombstones(const struct store *store, uint32_t collection, uint32_t partition,
                      uint64_t counter, struct kho_now now,
                      struct wire_tombstones_response *ret_response)
{
    (void)store;
    (void)now;
    *ret_response = (struct wire_tombstones_response){.count = counter,
                                                      .sum_low = 1,
                                                      .sum_high = 2,
                                                      .watermark = collection,
                                                      .purgeable = partition};
}
int store_purge(struct store *store, uint32_t partition, uint64_t counter, struct kho_now now)
{
    (void)now;
    (void)store;
    return partition == 3 && counter == 5 ? 0 : KHO_EMALFORMED;
}
const struct map *store_map(const struct store *store)
{
    return store->map_bytes != NULL ? &store->map : NULL;
}
static struct kho_id fake_incarnation(void)
{
    return (struct kho_id){{11}};
}
int store_map_self(const struct store *store)
{
    struct kho_id self = fake_incarnation();
    return store->map_bytes != NULL ? map_node_by_incarnation(&store->map, &self) : -1;
}
int store_map_set(struct store *store, const uint8_t *bytes, size_t length, void *owner,
                  uint64_t context, struct kho_now now, bool *ret_done)
{
    struct map next;
    (void)now;
    *ret_done = false;
    int status = map_decode(bytes, length, &next);
    struct kho_id self = fake_incarnation();
    if (status == 0 && map_node_by_incarnation(&next, &self) < 0)
        status = KHO_EINCARNATION;
    if (status < 0)
        return status;
    if (store->map_bytes != NULL && next.epoch <= store->map.epoch) {
        *ret_done = next.epoch == store->map.epoch && next.hash == store->map.hash;
        return *ret_done ? 0 : KHO_EEPOCHOLD;
    }
    if (store->map_next != NULL)
        return KHO_EBUSY;
    store->map_next = malloc(length);
    KHO_ASSERT(store->map_next != NULL);
    memcpy(store->map_next, bytes, length);
    store->map_length = length;
    store->map_owner = owner;
    store->map_context = context;
    if (!store->hold_map)
        fake_map_end(0);
    return 0;
}
bool store_next_done(struct store *store, struct store_done *ret_done)
{
    if (store->done_taken == store->done_count) {
        store->done_taken = store->done_count = 0;
        return false;
    }
    *ret_done = store->dones[store->done_taken++];
    return true;
}

/* --- Encryption and erasure, which only tests with the real store use ------------------------- */

void store_set_keyring(struct store *store, const struct keyring *keyring)
{
    (void)store;
    (void)keyring;
}
int store_manifest_key_id(const uint8_t *bytes, size_t len, struct kho_id *ret_id)
{
    (void)bytes;
    (void)len;
    (void)ret_id;
    return KHO_EMALFORMED;
}
bool store_is_deleted(struct store *store, uint32_t collection, const struct erasure_key *key)
{
    (void)store;
    (void)collection;
    (void)key;
    return false;
}
int store_boundary_begin(struct store *store, uint32_t collection,
                         struct store_boundary *ret_boundary)
{
    (void)collection;
    (void)store;
    (void)ret_boundary;
    return KHO_EREADONLY;
}
int store_boundary_advance(struct store *store, struct store_boundary *boundary, struct kho_now now)
{
    (void)store;
    (void)boundary;
    (void)now;
    return KHO_EREADONLY;
}
void store_erasure_repeat(struct store *store, struct kho_now now)
{
    store_erasure_start(store, now);
}
void store_erasure_start(struct store *store, struct kho_now now)
{
    (void)store;
    (void)now;
}
void store_erasure_progress(struct store *store, struct kho_now now,
                            struct store_erasure_progress *ret_progress)
{
    (void)store;
    (void)now;
    *ret_progress = (struct store_erasure_progress){0};
}

#endif
