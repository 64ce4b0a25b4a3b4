/* bucket.c: finds, appends and removes the entries of a bucket, and splits buckets.
 *
 * Growing and splitting allocate before they change anything, so a failure leaves the bucket
 * intact. Removal cannot fail: if no smaller object is available, the bucket stays where it is. */
#include "node/store/index/bucket.h"

#include <assert.h>
#include <kho/error.h>
#ifdef __SSE2__
#include <emmintrin.h>
#endif

enum { ENTRY_VERSION = 8, ENTRY_WRITER = 16, ENTRY_LOCATION = 20, ENTRY_VALUE = 26 };
#define TOMBSTONE_BIT (1ull << 63)

static_assert(ENTRY_VALUE + 3 == INDEX_ENTRY_BYTES, "the fields fill the entry");
static_assert((int)BUCKET_ENTRIES_MAX < (int)OBJECT_DIRECTORY,
              "no count equals the directory mark");
static_assert(1 + INDEX_ENTRY_BYTES >= 8, "an 8-byte load of hash bytes stays in the object");
static_assert(BUCKET_ENTRIES_MAX == 64, "the match mask has one bit per entry");
static_assert(72 - BUCKET_DEPTH_MAX <= 6, "a bucket of the greatest depth cannot overflow");

/* Returns the first pool whose buckets can hold `entries`. This inverts each of the three formulas
 * of bucket_capacity(), rounding up. */
static uint32_t bucket_pool(uint32_t entries)
{
    KHO_ASSERT(entries <= BUCKET_ENTRIES_MAX);
    return (uint32_t)kho_min((entries + 1) / 2, kho_min((entries + 14) / 3, (entries + 35) / 4));
}

/* --- One entry -------------------------------------------------------------------------------- */

/* Returns the offset of entry i in the bucket. */
static inline size_t entry_offset(const uint8_t *bucket, uint32_t i)
{
    return BUCKET_HASH_BYTES + bucket[BUCKET_CAPACITY] + (size_t)i * INDEX_ENTRY_BYTES;
}

static inline uint64_t fingerprint_low64(struct key_fingerprint fingerprint)
{
    return fingerprint.high << 8 | fingerprint.low;
}

static void entry_pack(const struct index_entry *entry, uint8_t *to)
{
    uint64_t counter = entry->version.counter;
    uint32_t value_bytes =
        entry->tombstone ? entry->shadows : (uint32_t)kho_min(entry->value_bytes, INDEX_VALUE_MAX);
    KHO_ASSERT(counter >= 1 && counter <= KHO_COUNTER_MAX);
    KHO_ASSERT(entry->location <= LOCATION_UNKNOWN);
    KHO_ASSERT(entry->value_bytes <= KHO_VALUE_MAX);

    kho_store64(to, fingerprint_low64(entry->fingerprint));
    kho_store64(to + ENTRY_VERSION, counter | (entry->tombstone ? TOMBSTONE_BIT : 0));
    kho_store32(to + ENTRY_WRITER, entry->version.writer);
    kho_store32(to + ENTRY_LOCATION, (uint32_t)entry->location);
    kho_store16(to + ENTRY_LOCATION + 4, (uint16_t)(entry->location >> 32));
    kho_store16(to + ENTRY_VALUE, (uint16_t)value_bytes);
    to[ENTRY_VALUE + 2] = (uint8_t)(value_bytes >> 16);
}

/* Rebuilds an entry's fingerprint. `top` is its first 8 bits. */
static struct key_fingerprint entry_fingerprint(const uint8_t *from, uint8_t top)
{
    uint64_t rest = kho_load64(from);
    return (struct key_fingerprint){.high = (uint64_t)top << 56 | rest >> 8, .low = (uint8_t)rest};
}

static void entry_unpack(const uint8_t *from, uint8_t top, struct index_entry *ret_entry)
{
    uint64_t counter = kho_load64(from + ENTRY_VERSION);
    ret_entry->fingerprint = entry_fingerprint(from, top);
    ret_entry->version = (struct version){.counter = counter & ~TOMBSTONE_BIT,
                                          .writer = kho_load32(from + ENTRY_WRITER)};
    ret_entry->tombstone = (counter & TOMBSTONE_BIT) != 0;
    ret_entry->location =
        kho_load32(from + ENTRY_LOCATION) | (uint64_t)kho_load16(from + ENTRY_LOCATION + 4) << 32;
    uint32_t length = kho_load16(from + ENTRY_VALUE) | (uint32_t)from[ENTRY_VALUE + 2] << 16;
    ret_entry->value_bytes = ret_entry->tombstone ? 0 : length;
    ret_entry->shadows = ret_entry->tombstone && length != 0;
}

/* Returns the first 8 bits of an entry's fingerprint, from the bucket's prefix and the entry's hash
 * byte. */
static uint8_t entry_top(const uint8_t *bucket, uint32_t i)
{
    uint8_t hash_byte = bucket[BUCKET_HASH_BYTES + i];
    return bucket[BUCKET_DEPTH] >= 8
               ? bucket[BUCKET_TOP]
               : (uint8_t)(bucket[BUCKET_TOP] | hash_byte >> bucket[BUCKET_DEPTH]);
}

void bucket_get(const uint8_t *bucket, uint32_t i, struct index_entry *ret_entry)
{
    KHO_ASSERT(i < bucket_count(bucket));
    entry_unpack(bucket + entry_offset(bucket, i), entry_top(bucket, i), ret_entry);
}

void bucket_set(uint8_t *bucket, uint32_t i, const struct index_entry *entry)
{
    uint8_t *at = bucket + entry_offset(bucket, i);
    KHO_ASSERT(i < bucket_count(bucket) && kho_load64(at) == fingerprint_low64(entry->fingerprint));
    entry_pack(entry, at);
}

void bucket_set_location(uint8_t *bucket, uint32_t i, uint64_t location)
{
    uint8_t *at = bucket + entry_offset(bucket, i);
    KHO_ASSERT(i < bucket_count(bucket) && location <= LOCATION_UNKNOWN);
    kho_store32(at + ENTRY_LOCATION, (uint32_t)location);
    kho_store16(at + ENTRY_LOCATION + 4, (uint16_t)(location >> 32));
}

/* --- Lookup ----------------------------------------------------------------------------------- */

/* Compares eight hash bytes with `hash_byte`. Bit i of the result is set if byte i matches. */
static inline uint64_t match_8_hash_bytes(const uint8_t *hash_bytes, uint8_t hash_byte)
{
    const uint64_t ones = UINT64_C(0x0101010101010101), low = 0x7F * ones;
    uint64_t x = kho_load64(hash_bytes) ^ (ones * hash_byte);
    uint64_t zeros = ~(((x & low) + low) | x | low); /* sets the top bit of each zero byte */
    return (zeros >> 7) * UINT64_C(0x0102040810204080) >> 56;
}

#ifdef __SSE2__
static inline uint64_t match_16_hash_bytes(const uint8_t *hash_bytes, uint8_t hash_byte)
{
    __m128i equal =
        _mm_cmpeq_epi8(_mm_loadu_si128((const void *)hash_bytes), _mm_set1_epi8((char)hash_byte));
    return (uint64_t)_mm_movemask_epi8(equal);
}
#else
static inline uint64_t match_16_hash_bytes(const uint8_t *hash_bytes, uint8_t hash_byte)
{
    return match_8_hash_bytes(hash_bytes, hash_byte) | match_8_hash_bytes(hash_bytes + 8, hash_byte)
                                                           << 8;
}
#endif

/* Returns a mask in which bit i is set if entry i has this hash byte. With more than 8 entries, the
 * function always compares 64 bytes, because the CPU would mispredict the end of a loop over the
 * count. */
static inline uint64_t match_hash_bytes(const uint8_t *bucket, uint8_t hash_byte)
{
    static_assert(8 * (1 + INDEX_ENTRY_BYTES) >= BUCKET_ENTRIES_MAX, "64 bytes stay in the object");
    const uint8_t *hash_bytes = bucket + BUCKET_HASH_BYTES;
    uint32_t count = bucket_count(bucket);
    if (count == 0)
        return 0;
    uint64_t equal = count <= 8 ? match_8_hash_bytes(hash_bytes, hash_byte)
                                : match_16_hash_bytes(hash_bytes, hash_byte) |
                                      match_16_hash_bytes(hash_bytes + 16, hash_byte) << 16 |
                                      match_16_hash_bytes(hash_bytes + 32, hash_byte) << 32 |
                                      match_16_hash_bytes(hash_bytes + 48, hash_byte) << 48;
    return equal & UINT64_MAX >> (64 - count);
}

uint64_t bucket_matches(const uint8_t *bucket, struct key_fingerprint fingerprint)
{
    return match_hash_bytes(bucket, fingerprint_bits(fingerprint, bucket[BUCKET_DEPTH]));
}

uint32_t bucket_find_among(const uint8_t *bucket, struct key_fingerprint fingerprint,
                           uint64_t matches)
{
    for (; matches != 0; matches &= matches - 1) {
        uint32_t i = (uint32_t)__builtin_ctzll(matches);
        if (kho_load64(bucket + entry_offset(bucket, i)) == fingerprint_low64(fingerprint))
            return i;
    }
    return bucket_count(bucket);
}

uint32_t bucket_find(const uint8_t *bucket, struct key_fingerprint fingerprint)
{
    return bucket_find_among(bucket, fingerprint, bucket_matches(bucket, fingerprint));
}

void bucket_prefetch_hash_bytes(const uint8_t *bucket)
{
    kho_prefetch(bucket + BUCKET_COUNT);
    kho_prefetch(bucket + BUCKET_HASH_BYTES + BUCKET_ENTRIES_MAX - 1);
}

void bucket_prefetch_match(const uint8_t *bucket, uint64_t matches)
{
    if (matches == 0)
        return;
    const uint8_t *entry = bucket + entry_offset(bucket, (uint32_t)__builtin_ctzll(matches));
    kho_prefetch(entry);
    kho_prefetch(entry + INDEX_ENTRY_BYTES - 1);
}

void bucket_prefetch_whole(const uint8_t *bucket)
{
    enum { LINE = 64 };
    const uint8_t *last = bucket + entry_offset(bucket, bucket_count(bucket)) - 1;
    for (const uint8_t *line = bucket; line < last; line += LINE)
        kho_prefetch(line);
    kho_prefetch(last); /* the loop may miss the last cache line, as buckets are unaligned */
}

void bucket_prefetch_growth(const struct slab_allocator *allocator, slab_ref ref)
{
    const uint8_t *bucket = slab_object(allocator, ref);
    uint32_t count = bucket_count(bucket);
    if (count == bucket[BUCKET_CAPACITY]) {
        slab_prefetch(allocator, ref);
        bucket_prefetch_whole(bucket);
        return;
    }
    kho_prefetch_write(bucket + entry_offset(bucket, count));
    kho_prefetch_write(bucket + entry_offset(bucket, count + 1) - 1);
}

/* Returns the lowest of `count` hash bytes that is above `hash_byte`, or 255 if there is none. The
 * loop has `bytes` iterations. If `bytes` is a constant, the compiler vectorises it. */
static inline uint8_t least_above(const uint8_t *hash_bytes, uint8_t count, uint8_t bytes,
                                  uint8_t hash_byte)
{
    uint8_t least = UINT8_MAX;
    for (uint8_t i = 0; i < bytes; i++) {
        uint8_t above = hash_bytes[i] | (uint8_t)-((i >= count) | (hash_bytes[i] <= hash_byte));
        least = above < least ? above : least;
    }
    return least;
}

static uint8_t hash_byte_above(const uint8_t *bucket, uint8_t hash_byte)
{
    const uint8_t *hash_bytes = bucket + BUCKET_HASH_BYTES;
    uint8_t count = bucket[BUCKET_COUNT];
    /* The read stays within the object, as in match_hash_bytes(). */
    return count <= 8 ? least_above(hash_bytes, count, count, hash_byte)
                      : least_above(hash_bytes, count, BUCKET_ENTRIES_MAX, hash_byte);
}

/* Among the entries with this hash byte, returns the index of the one with the lowest fingerprint
 * at or above `from`, or the bucket's count if there is none. `from` is the lower 64 bits of a
 * fingerprint. That is enough to compare, because these entries all have the same first 8 bits. */
static uint32_t least_with_hash_byte(const uint8_t *bucket, uint8_t hash_byte, uint64_t from)
{
    uint32_t count = bucket_count(bucket), least = count;
    uint64_t least_rest = 0;
    for (uint64_t matches = match_hash_bytes(bucket, hash_byte); matches != 0;
         matches &= matches - 1) {
        uint32_t i = (uint32_t)__builtin_ctzll(matches);
        uint64_t rest = kho_load64(bucket + entry_offset(bucket, i));
        if (rest < from)
            continue;
        if (least == count || rest < least_rest) {
            least = i;
            least_rest = rest;
        }
    }
    return least;
}

uint32_t bucket_next(const uint8_t *bucket, struct key_fingerprint from)
{
    uint8_t hash_byte = fingerprint_bits(from, bucket[BUCKET_DEPTH]);
    uint32_t i = least_with_hash_byte(bucket, hash_byte, fingerprint_low64(from));
    if (i < bucket_count(bucket) || hash_byte == UINT8_MAX)
        return i;
    return least_with_hash_byte(bucket, hash_byte_above(bucket, hash_byte), 0);
}

/* --- Creation and destruction ----------------------------------------------------------------- */

slab_ref bucket_create(struct slab_allocator *allocator, slab_ref owner, uint32_t depth,
                       uint8_t top, uint32_t entries)
{
    uint32_t pool = bucket_pool(entries), capacity = bucket_capacity(pool);
    KHO_ASSERT(pool < BUCKET_POOLS && entries <= capacity);
    slab_ref ref = slab_alloc(allocator, pool, owner);
    if (ref == 0)
        return 0;
    uint8_t *bucket = slab_object(allocator, ref);
    memset(bucket + OBJECT_KIND, 0, BUCKET_HASH_BYTES + capacity - OBJECT_KIND);
    bucket[BUCKET_DEPTH] = (uint8_t)depth;
    bucket[BUCKET_TOP] = top;
    bucket[BUCKET_CAPACITY] = (uint8_t)capacity;
    return ref;
}

void bucket_destroy(struct slab_allocator *allocator, slab_ref ref)
{
    slab_free(allocator, ref, bucket_pool(slab_object(allocator, ref)[BUCKET_CAPACITY]));
}

/* --- Growing and shrinking -------------------------------------------------------------------- */

/* Copies a bucket into a new slab object that can hold `entries`, and frees the old one. Returns
 * the new reference, or 0 without changing anything if there is no memory. */
static slab_ref bucket_resize(struct slab_allocator *allocator, slab_ref ref, uint32_t entries)
{
    const uint8_t *from = slab_object(allocator, ref);
    uint32_t count = bucket_count(from);
    KHO_ASSERT(count <= entries);
    slab_ref to_ref = bucket_create(allocator, slab_object_owner(from), from[BUCKET_DEPTH],
                                    from[BUCKET_TOP], entries);
    if (to_ref == 0)
        return 0;

    uint8_t *to = slab_object(allocator, to_ref);
    to[BUCKET_COUNT] = (uint8_t)count;
    /* This uses memmove because gcc compiles a memcpy of bounded length to `rep movs`, which is
     * slow for unaligned addresses. */
    memmove(to + BUCKET_HASH_BYTES, from + BUCKET_HASH_BYTES, count);
    memmove(to + entry_offset(to, 0), from + entry_offset(from, 0),
            (size_t)count * INDEX_ENTRY_BYTES);

    /* The notification makes the bucket's directory or table refer to the new object. */
    bucket_destroy(allocator, ref);
    slab_notify_moved(allocator, ref, to_ref);
    return to_ref;
}

int bucket_reserve(struct slab_allocator *allocator, slab_ref *ref, uint32_t entries)
{
    if (entries <= slab_object(allocator, *ref)[BUCKET_CAPACITY])
        return 0;
    slab_ref larger = bucket_resize(allocator, *ref, entries);
    if (larger == 0)
        return KHO_EFULL;
    *ref = larger;
    return 0;
}

void bucket_append(uint8_t *bucket, const struct index_entry *entry)
{
    uint32_t count = bucket_count(bucket);
    KHO_ASSERT(count < bucket[BUCKET_CAPACITY]);
    entry_pack(entry, bucket + entry_offset(bucket, count));
    bucket[BUCKET_HASH_BYTES + count] = fingerprint_bits(entry->fingerprint, bucket[BUCKET_DEPTH]);
    bucket[BUCKET_COUNT] = (uint8_t)(count + 1);
}

int bucket_add(struct slab_allocator *allocator, slab_ref ref, const struct index_entry *entry)
{
    int rc = bucket_reserve(allocator, &ref, bucket_count(slab_object(allocator, ref)) + 1);
    if (rc == 0)
        bucket_append(slab_object(allocator, ref), entry);
    return rc;
}

void bucket_remove(struct slab_allocator *allocator, slab_ref ref, uint32_t i)
{
    uint8_t *bucket = slab_object(allocator, ref);
    KHO_ASSERT(i < bucket_count(bucket));
    uint32_t last = bucket_count(bucket) - 1;
    if (i != last) {
        memcpy(bucket + entry_offset(bucket, i), bucket + entry_offset(bucket, last),
               INDEX_ENTRY_BYTES);
        bucket[BUCKET_HASH_BYTES + i] = bucket[BUCKET_HASH_BYTES + last];
    }
    bucket[BUCKET_HASH_BYTES + last] = 0;
    bucket[BUCKET_COUNT] = (uint8_t)last;

    /* Shrink the bucket only if a smaller object would still have a free slot. Otherwise,
     * repeatedly adding and removing one entry would reallocate the bucket each time. */
    if (bucket_pool(last + 1) < bucket_pool(bucket[BUCKET_CAPACITY]))
        (void)bucket_resize(allocator, ref, last);
}

/* --- Splitting -------------------------------------------------------------------------------- */

/* Copies each entry to the half that its next fingerprint bit selects. Both halves have enough
 * capacity. The bit is unpredictable, so it is used as an index rather than in a branch. */
static void distribute_entries(const uint8_t *bucket, uint8_t *const halves[2])
{
    uint32_t count = bucket_count(bucket), depth = bucket[BUCKET_DEPTH] + 1u, ones = 0;
    for (uint32_t i = 0; i < count; i++) {
        const uint8_t *entry = bucket + entry_offset(bucket, i);
        uint32_t bit = bucket[BUCKET_HASH_BYTES + i] >> 7, filled[2] = {i - ones, ones};
        uint8_t *half = halves[bit];
        KHO_ASSERT(filled[bit] < half[BUCKET_CAPACITY]);
        half[BUCKET_HASH_BYTES + filled[bit]] =
            fingerprint_bits(entry_fingerprint(entry, entry_top(bucket, i)), depth);
        memcpy(half + entry_offset(half, filled[bit]), entry, INDEX_ENTRY_BYTES);
        ones += bit;
    }
    halves[0][BUCKET_COUNT] = (uint8_t)(count - ones);
    halves[1][BUCKET_COUNT] = (uint8_t)ones;
}

int bucket_split(struct slab_allocator *allocator, slab_ref ref, const uint32_t extra_capacity[2],
                 slab_ref ret_halves[2])
{
    const uint8_t *bucket = slab_object(allocator, ref);
    uint32_t depth = bucket[BUCKET_DEPTH], ones = 0, count = bucket_count(bucket);

    /* These are the first 8 bits of each half's prefix. They differ only if the new bit is among
     * them. */
    uint8_t low = bucket[BUCKET_TOP], high = depth < 8 ? low | (uint8_t)(0x80u >> depth) : low;
    KHO_ASSERT(depth < BUCKET_DEPTH_MAX);

    /* The top bit of a hash byte is the first bit after the prefix, so it selects the half. */
    for (uint32_t i = 0; i < count; i++)
        ones += bucket[BUCKET_HASH_BYTES + i] >> 7;
    uint32_t capacities[2] = {
        (uint32_t)kho_min(count - ones + extra_capacity[0], BUCKET_ENTRIES_MAX),
        (uint32_t)kho_min(ones + extra_capacity[1], BUCKET_ENTRIES_MAX)};

    slab_ref first =
        bucket_create(allocator, slab_object_owner(bucket), depth + 1, low, capacities[0]);
    if (first == 0)
        return KHO_EFULL;
    slab_ref second =
        bucket_create(allocator, slab_object_owner(bucket), depth + 1, high, capacities[1]);
    if (second == 0) {
        bucket_destroy(allocator, first);
        return KHO_EFULL;
    }

    distribute_entries(
        bucket, (uint8_t *[]){slab_object(allocator, first), slab_object(allocator, second)});
    bucket_destroy(allocator, ref);
    ret_halves[0] = first;
    ret_halves[1] = second;
    return 0;
}
