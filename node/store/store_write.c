/* store_write.c: which write is taken (store.h).
 *
 * A record is compared with what is durable and what is in flight: it is stored, or what is there
 * already answers for it (R1), or it is refused: another value under its version (R6), a counter
 * too far ahead (R6), too late to be told from what was deleted (R7), no room in memory or on the
 * disk (R4). Each refusal comes before anything is taken.
 *
 * Most records are newer than all of their table. Such a one is judged as if its key were absent,
 * which needs no look-up: every rule asks more of an absent key than of one with a lower version,
 * so what is taken that way would be taken anyhow. Only where it isn't, the index is asked. (An
 * update that is taken so has room reserved as a new key has, until it lands.) */
#include "node/store/log/log_inflight.h"
#include "node/store/log/log_space.h"
#include "node/store/state/damage.h"
#include "node/store/store_internal.h"

#include <assert.h>

/* So long it is told that the memory was full, and that long it has to be otherwise. */
static const uint64_t MEMORY_FULL_NS = 60000000000ull;

static bool space_refuses(const struct depot *depot, enum store_class class)
{
    uint64_t reserve = depot->options.reserve_bytes;
    if (depot->disk_free == UINT64_MAX)
        return false;
    return depot->disk_free < (class == STORE_USER ? reserve : reserve / 2);
}

/* --- Writing ---------------------------------------------------------------------------------- */

bool store_room(const struct store *store, uint64_t bytes, uint32_t records)
{
    if (store->phase != STORE_READY || store->depot.read_only || store->depot.index == NULL)
        return true; /* the write itself says why not */
    return log_room(&store->log, bytes, records) != -EAGAIN;
}

void store_room_awaited(struct store *store, struct kho_now now)
{
    struct log *log = &store->log;
    if (log->current == LOG_NO_SEGMENT && log->awaited_ns == 0)
        log->awaited_ns = now.mono_ns;
}

/* R6, where the hash is at hand: a durable record of that very version. */
static int same_check(struct store *store, struct key_tag tag, const struct record *record,
                      const struct index_entry *entry)
{
    struct kho_id hash;
    uint32_t length = record->raw_len < KHO_VALUE_MAX ? record->raw_len : KHO_VALUE_MAX - 1;
    if (entry->tombstone != record_is_tombstone(record) || entry->value_bytes != length)
        return KHO_ECONFLICT;
    if (entry->place != PLACE_UNKNOWN &&
        reader_cached_hash(&store->reader, entry->place, tag, record, &hash) &&
        !kho_id_equal(&hash, &record->hash))
        return KHO_ECONFLICT;
    return 0;
}

/* R6: returns true if the counter is above the limit of all writes, or if a first-hand counter is
 * more than a day above the clock, the key's counter and the purge watermark. */
static bool too_far(uint64_t counter, bool copy, uint64_t known, uint64_t floor, struct kho_now now)
{
    uint64_t clock = version_counter_at(now.wall_ms);
    uint64_t day = version_counter_at(KHO_COUNTER_AHEAD_MS);
    if (counter <= kho_min(clock + day, KHO_COUNTER_CEILING))
        return false;
    if (copy)
        return counter > version_counter_limit(now.wall_ms, known) && !KHO_PLANTED(copy_unbounded);
    return counter > kho_max(clock, kho_max(known, floor)) + day ||
           counter > version_counter_limit(now.wall_ms, known);
}

/* R7. First-hand, what is at or below the map's floor may be of before a delete that nobody knows
 * any more, where the key isn't known either; and a delete would go with the next start, while
 * others have it still. As a copy, it may have been read before the tombstone was dropped here: its
 * epoch refuses that, too, and this is the second guard (tests/model/floors.c). */
static int floor_check(const struct depot *depot, uint32_t partition, const struct record *record,
                       bool absent, bool copy, uint64_t drops)
{
    const struct floor *floor = &depot->manifest.floors[partition];
    uint64_t counter = record->version.counter;
    if (!copy) {
        bool late = counter <= depot->map.floor || (depot->floor_fell && counter <= floor->floor);
        return late && (absent || record_is_tombstone(record)) ? KHO_ESTALE : 0;
    }
    return absent && counter <= floor->floor && drops != floor->drops ? KHO_EDROPPED : 0;
}

/* A copy of a tombstone that was dropped here: its absence says the same. */
static bool dropped(const struct depot *depot, uint32_t partition, const struct record *record)
{
    return record_is_tombstone(record) &&
           record->version.counter <= depot->manifest.floors[partition].floor;
}

/* New keys leave a part of the memory to all that has to go on at the bound: maps, episodes, reads,
 * connections. What the cache has is theirs first. */
static uint64_t memory_for_keys(const struct shard_world *world)
{
    return world->memory_max - world->memory_max / 16;
}

static bool memory_left(const struct store *store)
{
    const struct shard_world *world = store->depot.world;
    uint64_t most = memory_for_keys(world);
    while (world->memory_bytes >= most && cache_shrink(store->reader.cache))
        ;
    return world->memory_bytes < most;
}

/* What becomes of a record: a refusal (below 0), or one of these. */
enum verdict {
    VERDICT_THERE, /* what is there, or on its way, answers for it: *ret_sequence (R1) */
    VERDICT_TAKE
};

/* `durable`: the key's entry in the index, or NULL. */
static int judge(struct store *store, uint32_t partition, struct key_tag tag,
                 const struct index_entry *durable, const struct record *record, bool copy,
                 uint64_t drops, struct kho_now now, bool *ret_new_key, uint64_t *ret_sequence)
{
    struct depot *depot = &store->depot;
    struct log_look look;
    bool there = durable != NULL;
    KHO_ASSERT(partition < depot->map.partitions);
    log_look(&store->log, record->collection, partition, tag, record, &look);
    uint64_t known =
        kho_max(there ? durable->version.counter : 0, look.found ? look.version.counter : 0);
    if (too_far(record->version.counter, copy, known, depot->map.floor, now))
        return KHO_ETOOFAR;
    if (look.same) {
        *ret_sequence = KHO_PLANTED(retry_acked_early) ? store->log.durable : look.same_sequence;
        return look.same_conflict ? KHO_ECONFLICT : VERDICT_THERE;
    }
    int order = there ? version_compare(record->version, durable->version) : 1;
    if (order == 0 && same_check(store, tag, record, durable) != 0)
        return KHO_ECONFLICT;
    /* Below a version whose value is unknown it is stored: that value may be nowhere else (R2). */
    if (order <= 0 && durable->place != PLACE_UNKNOWN && !KHO_PLANTED(lower_replaces)) {
        *ret_sequence = store->log.durable;
        return VERDICT_THERE;
    }
    if (look.found && version_compare(record->version, look.version) < 0) {
        *ret_sequence = look.sequence;
        return VERDICT_THERE;
    }
    *ret_new_key = !there && !look.found;
    if (copy && *ret_new_key && dropped(depot, partition, record)) {
        *ret_sequence = store->log.durable;
        return VERDICT_THERE;
    }
    int error = floor_check(depot, partition, record, *ret_new_key, copy, drops);
    if (error != 0)
        return error;
    bool first_rank = copy || record_is_tombstone(record);
    if (space_refuses(depot, first_rank ? STORE_DELETE_OR_REPAIR : STORE_USER))
        return KHO_ENOSPACE;
    return VERDICT_TAKE;
}

/* Why nothing is taken at all, or 0. */
static int closed(const struct store *store)
{
    const struct depot *depot = &store->depot;
    if (store->phase != STORE_READY)
        return KHO_ESTOPPING;
    if (depot->index == NULL || depot->map.bytes == NULL)
        return KHO_ENOMAP;
    return depot->read_only ? KHO_EREADONLY : 0;
}

/* True if the record is newer than all of its table. */
static bool above_table(const struct store *store, uint32_t partition, const struct record *record)
{
    return record->version.counter >
           index_ceiling(store->depot.index, record->collection, partition);
}

/* False: the index has no room for so many new keys. */
static bool keys_reserve(const struct store *store, uint32_t count)
{
    return count == 0 || (memory_left(store) && index_reserve(store->depot.index, count) == 0);
}

/* Returns the status for a record that does not fit in memory: KHO_EBUSY if large values in flight
 * are the cause, so that the client tries again, else KHO_EFULL. */
static int memory_refusal(struct store *store, struct kho_now now)
{
    const struct shard_world *world = store->depot.world;
    if (world->transient_bytes > 0 &&
        world->memory_bytes - world->transient_bytes < memory_for_keys(world))
        return KHO_EBUSY;
    store->depot.memory_full_ns = now.mono_ns;
    return KHO_EFULL;
}

int store_write(struct store *store, uint32_t partition, struct key_hash hash,
                const struct record *record, bool copy, uint64_t drops, struct kho_now now,
                uint64_t *ret_sequence)
{
    struct depot *depot = &store->depot;
    struct key_tag tag = key_tag(hash);
    struct index_entry entry;
    bool new_key = false;
    int error = closed(store);
    if (error != 0)
        return error;
    /* What was found broken in this turn has no value to answer for any more. */
    damage_note_list(depot, &store->reader.damaged);
    bool taken = above_table(store, partition, record) &&
                 judge(store, partition, tag, NULL, record, copy, drops, now, &new_key,
                       ret_sequence) == VERDICT_TAKE &&
                 keys_reserve(store, new_key);
    if (!taken) {
        bool there = index_get(depot->index, record->collection, partition, tag, &entry);
        int verdict = judge(store, partition, tag, there ? &entry : NULL, record, copy, drops, now,
                            &new_key, ret_sequence);
        if (verdict != VERDICT_TAKE)
            return verdict;
        if (!keys_reserve(store, new_key))
            return memory_refusal(store, now);
    }
    error = log_take(&store->log, partition, tag, record, new_key, now, ret_sequence);
    if (error != 0 && new_key)
        index_unreserve(depot->index, 1);
    return error == KHO_EFULL ? memory_refusal(store, now) : error;
}

void store_prefetch_partition(const struct store *store, uint32_t collection, uint32_t partition)
{
    if (store->depot.index == NULL)
        return;
    map_prefetch(&store->depot.map, partition);
    index_prefetch_table(store->depot.index, collection, partition);
}

/* The keys of those entries that have to be looked up, or of `all`: bit i of the answer for
 * entries[i]. What is in flight of each is fetched towards the cache meanwhile. */
static uint32_t keys_to_look_up(const struct store *store, const struct store_entry *entries,
                                uint32_t count, bool all, struct index_key *ret_keys)
{
    uint32_t which = 0, wanted = 0;
    KHO_ASSERT(count <= STORE_GROUP);
    for (uint32_t i = 0; i < count; i++) {
        const struct store_entry *e = &entries[i];
        if (e->status != 0)
            continue;
        log_prefetch(&store->log, e->record.collection, e->partition, key_tag(e->hash));
        which |= (uint32_t)(all || !above_table(store, e->partition, &e->record)) << i;
    }
    for (uint32_t rest = which; rest != 0; rest &= rest - 1) {
        const struct store_entry *e = &entries[__builtin_ctz(rest)];
        ret_keys[wanted++] =
            (struct index_key){e->record.collection, e->partition, key_tag(e->hash)};
    }
    return which;
}

void store_prefetch_writes(const struct store *store, const struct store_entry *entries,
                           uint32_t count)
{
    struct index_key keys[STORE_GROUP];
    if (store->depot.index == NULL)
        return;
    uint32_t which = keys_to_look_up(store, entries, count, false, keys);
    index_prefetch(store->depot.index, keys, (uint32_t)__builtin_popcount(which));
}

int store_copies_refused(const struct store *store)
{
    const struct depot *depot = &store->depot;
    int error = closed(store);
    if (error == 0 && (depot->no_space || space_refuses(depot, STORE_DELETE_OR_REPAIR)))
        error = KHO_ENOSPACE;
    if (error == 0 && !keys_reserve(store, 1))
        return KHO_EFULL;
    if (error == 0)
        index_unreserve(depot->index, 1);
    return error;
}

/* A few keys fit whenever a client leaves or a compaction ends: an admin who looks just then is
 * still to hear of it. */
void store_memory_look(struct store *store, struct kho_now now)
{
    struct depot *depot = &store->depot;
    if (depot->memory_full_ns == 0 || now.mono_ns - depot->memory_full_ns < MEMORY_FULL_NS ||
        store_copies_refused(store) != 0)
        return;
    depot->memory_full_ns = 0;
}

/* --- Blocks ----------------------------------------------------------------------------------- */

/* Whether a key is in the block twice: its records would have to be compared with one another. */
static bool key_twice(const struct store_entry *entries, uint32_t count)
{
    enum { SEATS = 1024 };
    static_assert((int)STORE_BLOCK_RECORDS * 2 < (int)SEATS, "a seat is soon found");
    uint16_t seats[SEATS] = {0};
    for (uint32_t i = 0; i < count; i++) {
        struct key_hash hash = entries[i].hash;
        uint32_t seat = (uint32_t)hash.low % SEATS;
        for (; seats[seat] != 0; seat = (seat + 1) % SEATS) {
            struct key_hash other = entries[seats[seat] - 1].hash;
            if (other.low == hash.low && other.high == hash.high)
                return true;
        }
        seats[seat] = (uint16_t)(i + 1);
    }
    return false;
}

/* True if all records of a group are to be taken. */
static bool group_judge(struct store *store, struct store_entry *entries, uint32_t count,
                        bool copies, bool look_up_all, struct kho_now now)
{
    struct index_key keys[STORE_GROUP];
    struct index_entry durable[STORE_GROUP];
    uint64_t sequence;
    uint32_t which = keys_to_look_up(store, entries, count, look_up_all, keys);
    uint32_t found =
        index_get_group(store->depot.index, keys, (uint32_t)__builtin_popcount(which), durable);
    for (uint32_t i = 0, k = 0; i < count; i++) {
        struct store_entry *e = &entries[i];
        const struct index_entry *entry = NULL;
        KHO_ASSERT(e->status == 0);
        if ((which >> i & 1) != 0) {
            entry = (found >> k & 1) != 0 ? &durable[k] : NULL;
            k++;
        }
        if (judge(store, e->partition, key_tag(e->hash), entry, &e->record, copies, e->drops, now,
                  &e->new_key, &sequence) != VERDICT_TAKE)
            return false;
    }
    return true;
}

/* True if all records are to be taken; the index has reserved room for *ret_new_keys then. */
static bool block_admit(struct store *store, struct store_entry *entries, uint32_t count,
                        bool copies, bool look_up_all, struct kho_now now, uint32_t *ret_new_keys)
{
    uint32_t new_keys = 0;
    for (uint32_t i = 0; i < count; i += STORE_GROUP)
        if (!group_judge(store, entries + i, (uint32_t)kho_min(STORE_GROUP, count - i), copies,
                         look_up_all, now))
            return false;
    for (uint32_t i = 0; i < count; i++)
        new_keys += entries[i].new_key;
    *ret_new_keys = new_keys;
    return keys_reserve(store, new_keys);
}

bool store_write_block(struct store *store, struct store_entry *entries, uint32_t count,
                       const uint8_t *stored, uint32_t stored_len, uint32_t raw_len, bool copies,
                       struct kho_now now, uint64_t *ret_sequence)
{
    struct depot *depot = &store->depot;
    uint32_t new_keys = 0;
    KHO_ASSERT(count >= 1 && count <= STORE_BLOCK_RECORDS);
    if (closed(store) != 0 || key_twice(entries, count))
        return false;
    damage_note_list(depot, &store->reader.damaged); /* as in store_write() */
    if (!block_admit(store, entries, count, copies, false, now, &new_keys) &&
        !block_admit(store, entries, count, copies, true, now, &new_keys))
        return false;
    if (log_take_block(&store->log, entries, count, stored, stored_len, raw_len, now,
                       ret_sequence) == 0)
        return true;
    if (new_keys > 0)
        index_unreserve(depot->index, new_keys);
    return false;
}

uint64_t store_sequence_taken(const struct store *store)
{
    return store->log.sequence;
}

uint64_t store_durable(const struct store *store)
{
    return store->log.durable;
}

int store_failed(const struct store *store)
{
    return store->depot.read_only ? KHO_EREADONLY : 0;
}
