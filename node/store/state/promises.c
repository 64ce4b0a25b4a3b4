/* promises.c: the hash table of promises (promises.h).
 *
 * A key has the entry of its bucket that carries its tag. If there is none, the lowest entry stands
 * for the key, and a new promise replaces that entry. A new promise is never below the entry that
 * it replaces, so the lowest ballot of a bucket never falls. The evicted key's promise therefore
 * does not fall either. Ballots follow the clock, so the lowest entry is normally the oldest, and
 * writers of different keys rarely disturb each other.
 *
 * Only promises_grow() can fail. The built-in table then stays in use, which is safe but makes
 * concurrent writers retry more often. */
#include "node/store/state/promises.h"

#include <assert.h>
#include <errno.h>

enum { HUGE_PAGE = 2 << 20 };

static_assert(sizeof(struct promise_bucket) == 64, "a bucket is one CPU cache line");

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

/* The low bits of a hash select the bucket, so each new bucket starts as a copy of the one that its
 * keys had before. */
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
    return 0;
}

/* --- Keys ------------------------------------------------------------------------------------- */

struct place {
    struct promise_bucket *bucket;
    uint16_t tag;
};

static struct place place_of(const struct promises *promises, struct key_fingerprint key)
{
    uint64_t state = key.high ^ promises->seed;
    uint64_t hash = kho_splitmix(&state);
    return (struct place){.bucket = &promises->buckets[hash & (promises->bucket_count - 1)],
                          .tag = (uint16_t)(hash >> 48)};
}

static struct version ballot_of(const struct promise_entry *entry)
{
    return (struct version){entry->counter, entry->writer};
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

void promises_prefetch(const struct promises *promises, struct key_fingerprint key)
{
    kho_prefetch(place_of(promises, key).bucket);
}

struct version promises_get(const struct promises *promises, uint32_t collection,
                            struct key_fingerprint key)
{
    uint64_t below = kho_max(promises->floor, promises->fences[collection % PROMISE_FENCES]);
    return version_max(ballot_of(entry_at(place_of(promises, key))),
                       (struct version){.counter = below});
}

/* An expired hold seems to return for PROMISE_HOLD_MS each time the 16-bit clock wraps around. That
 * only delays a writer, and only if the promised write never came. */
struct version promises_holder(const struct promises *promises, struct key_fingerprint key,
                               uint64_t mono_ns)
{
    const struct promise_entry *entry = entry_with_tag(place_of(promises, key));
    if (entry == NULL)
        return (struct version){0};
    uint16_t left_ms = (uint16_t)(entry->hold_end_ms - short_ms(mono_ns));
    bool held = entry->hold_end_ms != 0 && left_ms >= 1 && left_ms <= PROMISE_HOLD_MS;
    return held ? ballot_of(entry) : (struct version){0};
}

void promises_give(struct promises *promises, struct key_fingerprint key, struct version ballot,
                   uint64_t mono_ns)
{
    struct place place = place_of(promises, key);
    struct promise_entry *entry = entry_at(place);
    uint16_t hold_end_ms = (uint16_t)(short_ms(mono_ns) + PROMISE_HOLD_MS);
    KHO_ASSERT(version_compare(ballot, ballot_of(entry)) >= 0);
    *entry = (struct promise_entry){.counter = ballot.counter,
                                    .writer = ballot.writer,
                                    .tag = place.tag,
                                    .hold_end_ms = hold_end_ms != 0 ? hold_end_ms : UINT16_MAX};
    promises->ceiling = kho_max(promises->ceiling, ballot.counter + 1);
}

void promises_release(struct promises *promises, struct key_fingerprint key, struct version ballot)
{
    struct promise_entry *entry = entry_with_tag(place_of(promises, key));
    if (entry != NULL && version_compare(ballot_of(entry), ballot) == 0)
        entry->hold_end_ms = 0;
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
