/* promises.c: the hash table of promises (promises.h).
 *
 * A key uses the entry in its bucket that has its tag. If there is none, the key's promise is the
 * bucket's lowest ballot, and a new promise replaces that entry. A new promise is never below the
 * entry that it replaces, so the lowest ballot of a bucket never falls. The evicted key's promise
 * therefore does not fall either. Ballots follow the clock, so the lowest entry is normally the
 * oldest, and writers of different keys rarely disturb each other.
 *
 * Only promises_grow() can fail. The built-in table then stays in use, which is safe but makes
 * concurrent writers retry more often. */
#include "node/store/state/promises.h"

#include <internal/base/mutation.h>

#include <assert.h>
#include <errno.h>

enum { HUGE_PAGE = 2 << 20, RESERVATION_FACTOR = 4, RESERVATION_HALVING_S = 10 };

static_assert(sizeof(struct promise_bucket) == 64, "a bucket is one CPU cache line");

static const uint64_t READER_BIT = KHO_COUNTER_MAX + 1;

void promises_init(struct promises *promises, struct shard_env *env, uint64_t seed)
{
    *promises = (struct promises){.env = env, .seed = seed, .bucket_count = PROMISE_BUCKETS_MIN};
    promises->buckets = promises->built_in;
}

void promises_fini(struct promises *promises)
{
    if (promises->buckets != promises->built_in)
        env_release(promises->env, promises->buckets,
                    promises->bucket_count * sizeof *promises->buckets);
    promises->buckets = NULL;
}

/* The low bits of a hash select the bucket, so the new table is filled with copies of the old one.
 * If collections have their own regions, keys move instead, so all promises rise to the highest. */
int promises_grow(struct promises *promises, uint32_t bucket_count)
{
    KHO_ASSERT(promises->buckets == promises->built_in && bucket_count > PROMISE_BUCKETS_MIN &&
               (bucket_count & (bucket_count - 1)) == 0);
    struct shard_env *env = promises->env;
    size_t bytes = bucket_count * sizeof(struct promise_bucket);

    /* With small pages, almost every access to a large table also misses the TLB. */
    bool huge = env->advise_huge_pages != NULL && bytes >= HUGE_PAGE;
    struct promise_bucket *buckets = env_allocate(env, bytes, huge ? HUGE_PAGE : sizeof *buckets);
    if (buckets == NULL)
        return -ENOMEM;
    if (huge)
        env->advise_huge_pages(buckets, bytes);

    for (uint32_t i = 0; i < bucket_count; i += PROMISE_BUCKETS_MIN)
        memcpy(buckets + i, promises->built_in, sizeof promises->built_in);
    promises->buckets = buckets;
    promises->bucket_count = bucket_count;

    if (promises->region_count > 0)
        promises_raise_floor(promises, promises->ceiling);
    return 0;
}

void promises_separate(struct promises *promises, const struct map *map)
{
    uint32_t count = 0;
    bool moved = false;
    KHO_ASSERT(map->collection_count <= KHO_COUNT_OF(promises->regions));
    if (map->security.level == KHO_SECURITY_OFF || KHO_MUTATION(promises_shared))
        return;

    for (uint32_t i = 0; i < map->collection_count; i++) {
        struct map_collection collection;
        map_collection(map, i, &collection);

        /* If a region passes to another collection, its length of reservations starts afresh. */
        if (promises->regions[count] != collection.id) {
            promises->reservations[count] = (struct promise_reservation){0};
            moved = true;
        }
        promises->regions[count++] = collection.id;
    }

    /* A key that moves to another bucket would lose its promise, so all rise to the highest. */
    if (moved || count != promises->region_count)
        promises_raise_floor(promises, promises->ceiling);
    promises->region_count = count;
}

/* --- Keys ------------------------------------------------------------------------------------- */

struct place {
    struct promise_bucket *bucket;
    uint16_t tag;
};

static uint32_t region_of(const struct promises *promises, uint32_t collection)
{
    KHO_ASSERT(promises->region_count > 0 && promises->region_count <= KHO_MAP_COLLECTIONS_MAX);
    uint32_t low = 0, high = promises->region_count - 1;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (promises->regions[middle] < collection)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Returns the index of a bucket in the collection's region. Regions overlap only if there are more
 * of them than buckets. */
static uint64_t bucket_in_region(const struct promises *promises, uint32_t collection,
                                 uint32_t hash)
{
    uint64_t size = kho_max(promises->bucket_count / promises->region_count, 1);
    return region_of(promises, collection) * size + (hash * size >> 32);
}

static struct place place_of(const struct promises *promises, uint32_t collection,
                             struct key_fingerprint key)
{
    uint64_t state = key.high ^ promises->seed;
    uint64_t hash = kho_splitmix(&state);
    uint64_t index =
        promises->region_count == 0 ? hash : bucket_in_region(promises, collection, (uint32_t)hash);
    return (struct place){.bucket = &promises->buckets[index & (promises->bucket_count - 1)],
                          .tag = (uint16_t)(hash >> 48)};
}

static struct version ballot_of(const struct promise_entry *entry)
{
    return (struct version){entry->counter & ~READER_BIT, entry->writer};
}

static bool given_to_reader(const struct promise_entry *entry)
{
    return (entry->counter & READER_BIT) != 0;
}

/* Returns the first entry with the key's tag, or NULL. The loop has no early exit, because the CPU
 * could not predict it. */
static struct promise_entry *entry_with_tag(struct place place)
{
    uint32_t matches = 0;
    for (uint32_t i = 0; i < PROMISE_WAYS; i++)
        matches |= (uint32_t)(place.bucket->entries[i].tag == place.tag) << i;
    return matches != 0 ? &place.bucket->entries[__builtin_ctz(matches)] : NULL;
}

/* Returns the entry with the key's tag, or else the lowest entry of its bucket. */
static struct promise_entry *entry_at(struct place place)
{
    struct promise_entry *tagged = entry_with_tag(place);
    if (tagged != NULL)
        return tagged;
    struct promise_entry *entries = place.bucket->entries, *lowest = entries;
    for (struct promise_entry *entry = entries + 1; entry < entries + PROMISE_WAYS; entry++)
        if (version_compare(ballot_of(entry), ballot_of(lowest)) < 0)
            lowest = entry;
    return lowest;
}

static uint16_t short_ms(uint64_t mono_ns)
{
    return (uint16_t)(mono_ns / 1000000u);
}

static uint32_t reservation_index(const struct promises *promises, uint32_t collection)
{
    return promises->region_count > 0 ? region_of(promises, collection)
                                      : collection % KHO_MAP_COLLECTIONS_MAX;
}

uint32_t promises_reservation_ms(const struct promises *promises, uint32_t collection)
{
    return PROMISE_RESERVATION_MS +
           promises->reservations[reservation_index(promises, collection)].extra_ms;
}

static void reservation_begin(struct promise_entry *entry, uint64_t mono_ns)
{
    KHO_ASSERT(entry->reservation_start_ms == 0); /* a reservation is never extended */
    uint16_t start_ms = short_ms(mono_ns);
    entry->reservation_start_ms = start_ms != 0 ? start_ms : UINT16_MAX;
}

static uint32_t reservation_age_ms(const struct promise_entry *entry, uint64_t mono_ns)
{
    KHO_ASSERT(entry->reservation_start_ms != 0);
    return (uint16_t)(short_ms(mono_ns) - entry->reservation_start_ms);
}

/* Returns true if the entry's reservation is running, or has ended less than `extra_ms` ago.
 *
 * An expired reservation looks active again whenever the 16-bit clock wraps around. A client then
 * waits briefly. This affects a writer only if the promised write never arrived. */
static bool reservation_running(const struct promises *promises, uint32_t collection,
                                const struct promise_entry *entry, uint32_t extra_ms,
                                uint64_t mono_ns)
{
    if (entry->reservation_start_ms == 0)
        return false;
    if (!given_to_reader(entry))
        extra_ms += promises->reservations[reservation_index(promises, collection)].extra_ms;
    return reservation_age_ms(entry, mono_ns) < PROMISE_RESERVATION_MS + extra_ms;
}

/* Raises the key's promise to `ballot`, and returns its entry with `reservation_start_ms` cleared.
 */
static struct promise_entry *entry_raise(struct promises *promises, uint32_t collection,
                                         struct key_fingerprint key, struct version ballot)
{
    struct place place = place_of(promises, collection, key);
    struct promise_entry *entry = entry_at(place);
    KHO_ASSERT(version_compare(ballot, ballot_of(entry)) >= 0 && ballot.counter < READER_BIT);
    KHO_ASSERT(entry->counter == 0 || ballot_of(entry).counter < promises->ceiling);
    *entry = (struct promise_entry){
        .counter = ballot.counter, .writer = ballot.writer, .tag = place.tag};
    promises->ceiling = kho_max(promises->ceiling, ballot.counter + 1);
    return entry;
}

void promises_prefetch(const struct promises *promises, uint32_t collection,
                       struct key_fingerprint key)
{
    kho_prefetch(place_of(promises, collection, key).bucket);
}

struct version promises_get(const struct promises *promises, uint32_t collection,
                            struct key_fingerprint key)
{
    uint64_t below = kho_max(promises->floor, promises->fences[collection % PROMISE_FENCES]);
    KHO_ASSERT(below <= promises->ceiling);
    return version_max(ballot_of(entry_at(place_of(promises, collection, key))),
                       (struct version){.counter = below});
}

struct version promises_reserved_for(const struct promises *promises, uint32_t collection,
                                     struct key_fingerprint key, uint64_t mono_ns)
{
    const struct promise_entry *entry = entry_with_tag(place_of(promises, collection, key));
    bool reserved = entry != NULL && !given_to_reader(entry) &&
                    reservation_running(promises, collection, entry, 0, mono_ns);
    return reserved ? ballot_of(entry) : (struct version){0};
}

void promises_give(struct promises *promises, uint32_t collection, struct key_fingerprint key,
                   struct version ballot, uint64_t mono_ns)
{
    reservation_begin(entry_raise(promises, collection, key, ballot), mono_ns);
    promises->any_reserved = true;
}

void promises_note_write(struct promises *promises, uint32_t collection, struct key_fingerprint key,
                         struct version ballot, uint64_t mono_ns)
{
    const struct promise_entry *entry = entry_with_tag(place_of(promises, collection, key));

    /* Only a write that arrives for its own reservation shows how long writers need. */
    if (entry == NULL || entry->reservation_start_ms == 0 || given_to_reader(entry) ||
        version_compare(ballot_of(entry), ballot) != 0)
        return;

    /* A reservation should last several times as long as this write took to follow its promise. */
    uint64_t needed_ms = kho_max((uint64_t)RESERVATION_FACTOR * reservation_age_ms(entry, mono_ns),
                                 PROMISE_RESERVATION_MS);
    struct promise_reservation *reservation =
        &promises->reservations[reservation_index(promises, collection)];
    uint32_t reservation_ms = PROMISE_RESERVATION_MS + reservation->extra_ms;
    uint16_t now_s = (uint16_t)(mono_ns / 1000000000u);
    KHO_ASSERT(reservation_ms <= PROMISE_RESERVATION_MAX_MS);

    /* Reservations grow at once, but shrink at most by half per RESERVATION_HALVING_S. */
    if (needed_ms < reservation_ms &&
        (uint16_t)(now_s - reservation->set_s) < RESERVATION_HALVING_S)
        return;

    needed_ms = kho_min(kho_max(needed_ms, reservation_ms / 2), PROMISE_RESERVATION_MAX_MS);
    *reservation =
        (struct promise_reservation){(uint16_t)(needed_ms - PROMISE_RESERVATION_MS), now_s};
}

void promises_release(struct promises *promises, uint32_t collection, struct key_fingerprint key,
                      struct version ballot)
{
    struct promise_entry *entry = entry_with_tag(place_of(promises, collection, key));
    if (entry != NULL && version_compare(ballot_of(entry), ballot) == 0)
        entry->reservation_start_ms = 0;
}

void promises_release_all(struct promises *promises)
{
    /* The table takes up to 4 MiB, and a change of membership brings many maps in a row. */
    if (!promises->any_reserved)
        return;
    promises->any_reserved = false;

    for (uint32_t i = 0; i < promises->bucket_count; i++)
        for (uint32_t way = 0; way < PROMISE_WAYS; way++)
            if (!given_to_reader(&promises->buckets[i].entries[way]))
                promises->buckets[i].entries[way].reservation_start_ms = 0;
}

/* --- Readers ---------------------------------------------------------------------------------- */

void promises_give_reader(struct promises *promises, uint32_t collection,
                          struct key_fingerprint key, struct version ballot)
{
    entry_raise(promises, collection, key, ballot)->counter |= READER_BIT;
}

/* If a reader has the key's promise, this starts a short wait (a reservation) for other readers.
 * Each promise gets at most one reservation, so that refused writers cannot block readers for ever.
 */
void promises_note_refused_writer(struct promises *promises, uint32_t collection,
                                  struct key_fingerprint key, uint64_t mono_ns)
{
    struct promise_entry *entry = entry_at(place_of(promises, collection, key));
    if (given_to_reader(entry) && entry->reservation_start_ms == 0)
        reservation_begin(entry, mono_ns);
}

bool promises_reader_waits(const struct promises *promises, uint32_t collection,
                           struct key_fingerprint key, struct version version, uint64_t mono_ns)
{
    struct place place = place_of(promises, collection, key);
    const struct promise_entry *entry = entry_at(place);
    bool writer_finished = entry->tag == place.tag && !given_to_reader(entry) &&
                           version_compare(version, ballot_of(entry)) >= 0;
    return !writer_finished &&
           reservation_running(promises, collection, entry, PROMISE_READER_WAIT_MS, mono_ns);
}

/* --- Many keys at once ------------------------------------------------------------------------ */

void promises_raise_floor(struct promises *promises, uint64_t below)
{
    promises->floor = kho_max(promises->floor, below);
    promises->ceiling = kho_max(promises->ceiling, below);
}

void promises_raise_fence(struct promises *promises, uint32_t collection, uint64_t below)
{
    uint64_t *fence = &promises->fences[collection % PROMISE_FENCES];
    *fence = kho_max(*fence, below);
    promises->ceiling = kho_max(promises->ceiling, below);
}
