/* bucket.c: a bucket's entries: found by their prints, added at the end, split by a bit.
 *
 * Failure: growth and splitting take their cells before they change anything. Removal gives memory
 * back where that needs none: a bucket that can't move to a smaller cell stays where it is. */
#include "node/store/index/bucket.h"

#include <assert.h>
#include <kho/error.h>
#ifdef __SSE2__
#include <emmintrin.h>
#endif

enum { ENTRY_VERSION = 8, ENTRY_WRITER = 16, ENTRY_PLACE = 20, ENTRY_VALUE = 26 };
#define TOMBSTONE_BIT (1ull << 63)

static_assert(ENTRY_VALUE + 3 == INDEX_ENTRY_BYTES, "an entry is as long as it says");
static_assert((int)BUCKET_ENTRIES_MAX < (int)CELL_DIRECTORY, "a count names no directory");
static_assert(1 + INDEX_ENTRY_BYTES >= 8, "prints are read eight at once, within the cell");
static_assert(BUCKET_ENTRIES_MAX == 64, "a bit each in a word");
static_assert(72 - BUCKET_DEPTH_MAX <= 6, "a bucket of the greatest depth can't be too full");

/* The first pool whose buckets have room for so many: each of the three lines of bucket_room()
 * solved for the pool, and rounded up. */
static uint32_t bucket_pool(uint32_t entries)
{
    KHO_ASSERT(entries <= BUCKET_ENTRIES_MAX);
    return (uint32_t)kho_min((entries + 1) / 2, kho_min((entries + 14) / 3, (entries + 35) / 4));
}

/* --- One entry -------------------------------------------------------------------------------- */

/* Where an entry begins, from the bucket on. */
static inline size_t entry_offset(const uint8_t *bucket, uint32_t i)
{
    return BUCKET_PRINTS + bucket[BUCKET_ROOM] + (size_t)i * INDEX_ENTRY_BYTES;
}

static inline uint64_t tag_rest(struct key_tag tag)
{
    return tag.high << 8 | tag.low;
}

static void entry_pack(const struct index_entry *entry, uint8_t *to)
{
    uint64_t counter = entry->version.counter;
    uint32_t value_bytes = (uint32_t)kho_min(entry->value_bytes, INDEX_VALUE_MAX);
    KHO_ASSERT(counter >= 1 && counter <= KHO_COUNTER_MAX);
    KHO_ASSERT(entry->place <= PLACE_UNKNOWN);
    KHO_ASSERT(entry->value_bytes <= KHO_VALUE_MAX);
    kho_store64(to, tag_rest(entry->tag));
    kho_store64(to + ENTRY_VERSION, counter | (entry->tombstone ? TOMBSTONE_BIT : 0));
    kho_store32(to + ENTRY_WRITER, entry->version.writer);
    kho_store32(to + ENTRY_PLACE, (uint32_t)entry->place);
    kho_store16(to + ENTRY_PLACE + 4, (uint16_t)(entry->place >> 32));
    kho_store16(to + ENTRY_VALUE, (uint16_t)value_bytes);
    to[ENTRY_VALUE + 2] = (uint8_t)(value_bytes >> 16);
}

/* `top`: the first 8 bits. */
static struct key_tag entry_tag(const uint8_t *from, uint8_t top)
{
    uint64_t rest = kho_load64(from);
    return (struct key_tag){.high = (uint64_t)top << 56 | rest >> 8, .low = (uint8_t)rest};
}

static void entry_unpack(const uint8_t *from, uint8_t top, struct index_entry *ret_entry)
{
    uint64_t counter = kho_load64(from + ENTRY_VERSION);
    ret_entry->tag = entry_tag(from, top);
    ret_entry->version = (struct version){.counter = counter & ~TOMBSTONE_BIT,
                                          .writer = kho_load32(from + ENTRY_WRITER)};
    ret_entry->tombstone = (counter & TOMBSTONE_BIT) != 0;
    ret_entry->place = kho_load32(from + ENTRY_PLACE) | (uint64_t)kho_load16(from + ENTRY_PLACE + 4)
                                                            << 32;
    ret_entry->value_bytes = kho_load16(from + ENTRY_VALUE) | (uint32_t)from[ENTRY_VALUE + 2] << 16;
}

/* The first 8 bits of an entry's tag: what the bucket has of them, and the rest from the print. */
static uint8_t entry_top(const uint8_t *bucket, uint32_t i)
{
    uint8_t print = bucket[BUCKET_PRINTS + i];
    return bucket[BUCKET_DEPTH] >= 8
               ? bucket[BUCKET_TOP]
               : (uint8_t)(bucket[BUCKET_TOP] | print >> bucket[BUCKET_DEPTH]);
}

void bucket_get(const uint8_t *bucket, uint32_t i, struct index_entry *ret_entry)
{
    KHO_ASSERT(i < bucket_count(bucket));
    entry_unpack(bucket + entry_offset(bucket, i), entry_top(bucket, i), ret_entry);
}

void bucket_set(uint8_t *bucket, uint32_t i, const struct index_entry *entry)
{
    uint8_t *at = bucket + entry_offset(bucket, i);
    KHO_ASSERT(i < bucket_count(bucket) && kho_load64(at) == tag_rest(entry->tag));
    entry_pack(entry, at);
}

void bucket_repoint(uint8_t *bucket, uint32_t i, uint64_t place)
{
    uint8_t *at = bucket + entry_offset(bucket, i);
    KHO_ASSERT(i < bucket_count(bucket) && place <= PLACE_UNKNOWN);
    kho_store32(at + ENTRY_PLACE, (uint32_t)place);
    kho_store16(at + ENTRY_PLACE + 4, (uint16_t)(place >> 32));
}

/* --- Finding ---------------------------------------------------------------------------------- */

/* Bit i: the i-th of eight prints is `print`. */
static inline uint64_t eight_equal(const uint8_t *prints, uint8_t print)
{
    const uint64_t ones = UINT64_C(0x0101010101010101), low = 0x7F * ones;
    uint64_t x = kho_load64(prints) ^ (ones * print);
    uint64_t zeros = ~(((x & low) + low) | x | low); /* the top bit of each byte that is 0 */
    return (zeros >> 7) * UINT64_C(0x0102040810204080) >> 56;
}

#ifdef __SSE2__
static inline uint64_t sixteen_equal(const uint8_t *prints, uint8_t print)
{
    __m128i equal =
        _mm_cmpeq_epi8(_mm_loadu_si128((const void *)prints), _mm_set1_epi8((char)print));
    return (uint64_t)_mm_movemask_epi8(equal);
}
#else
static inline uint64_t sixteen_equal(const uint8_t *prints, uint8_t print)
{
    return eight_equal(prints, print) | eight_equal(prints + 8, print) << 8;
}
#endif

/* Bit i: entry i has that print. It looks at as many bytes as the largest bucket has prints, where
 * the cell is so long: a loop up to the count would end where no processor expects it. */
static inline uint64_t prints_equal(const uint8_t *bucket, uint8_t print)
{
    static_assert(8 * (1 + INDEX_ENTRY_BYTES) >= BUCKET_ENTRIES_MAX, "within the cell");
    const uint8_t *prints = bucket + BUCKET_PRINTS;
    uint32_t count = bucket_count(bucket);
    if (count == 0)
        return 0;
    uint64_t equal = count <= 8
                         ? eight_equal(prints, print)
                         : sixteen_equal(prints, print) | sixteen_equal(prints + 16, print) << 16 |
                               sixteen_equal(prints + 32, print) << 32 |
                               sixteen_equal(prints + 48, print) << 48;
    return equal & UINT64_MAX >> (64 - count);
}

uint64_t bucket_matches(const uint8_t *bucket, struct key_tag tag)
{
    return prints_equal(bucket, tag_bits(tag, bucket[BUCKET_DEPTH]));
}

uint32_t bucket_find_among(const uint8_t *bucket, struct key_tag tag, uint64_t matches)
{
    for (; matches != 0; matches &= matches - 1) {
        uint32_t i = (uint32_t)__builtin_ctzll(matches);
        if (kho_load64(bucket + entry_offset(bucket, i)) == tag_rest(tag))
            return i;
    }
    return bucket_count(bucket);
}

uint32_t bucket_find(const uint8_t *bucket, struct key_tag tag)
{
    return bucket_find_among(bucket, tag, bucket_matches(bucket, tag));
}

void bucket_prefetch_prints(const uint8_t *bucket)
{
    kho_prefetch(bucket + BUCKET_COUNT);
    kho_prefetch(bucket + BUCKET_PRINTS + BUCKET_ENTRIES_MAX - 1);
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
    kho_prefetch(last); /* a bucket begins anywhere in a line */
}

void bucket_prefetch_growth(const struct cells *cells, cell_ref ref)
{
    const uint8_t *bucket = cell_at(cells, ref);
    uint32_t count = bucket_count(bucket);
    if (count == bucket[BUCKET_ROOM]) {
        cells_prefetch(cells, ref);
        bucket_prefetch_whole(bucket);
        return;
    }
    kho_prefetch_write(bucket + entry_offset(bucket, count));
    kho_prefetch_write(bucket + entry_offset(bucket, count + 1) - 1);
}

/* The lowest of `count` prints above `print`; if there is none, 255. It reads `bytes` of them:
 * where that is a constant, compilers compare sixteen at once. */
static inline uint8_t least_above(const uint8_t *prints, uint8_t count, uint8_t bytes,
                                  uint8_t print)
{
    uint8_t least = UINT8_MAX;
    for (uint8_t i = 0; i < bytes; i++) {
        uint8_t above = prints[i] | (uint8_t) - ((i >= count) | (prints[i] <= print));
        least = above < least ? above : least;
    }
    return least;
}

static uint8_t print_above(const uint8_t *bucket, uint8_t print)
{
    const uint8_t *prints = bucket + BUCKET_PRINTS;
    uint8_t count = bucket[BUCKET_COUNT];
    /* Within the cell, as in prints_equal(). */
    return count <= 8 ? least_above(prints, count, count, print)
                      : least_above(prints, count, BUCKET_ENTRIES_MAX, print);
}

/* The entry with the lowest tag at or above `from` among those with that print. They share the
 * first 8 bits, so the rest orders them. */
static uint32_t least_with_print(const uint8_t *bucket, uint8_t print, uint64_t from)
{
    uint32_t count = bucket_count(bucket), least = count;
    uint64_t least_rest = 0;
    for (uint64_t matches = prints_equal(bucket, print); matches != 0; matches &= matches - 1) {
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

uint32_t bucket_next(const uint8_t *bucket, struct key_tag from)
{
    uint8_t print = tag_bits(from, bucket[BUCKET_DEPTH]);
    uint32_t i = least_with_print(bucket, print, tag_rest(from));
    if (i < bucket_count(bucket) || print == UINT8_MAX)
        return i;
    return least_with_print(bucket, print_above(bucket, print), 0);
}

/* --- Making and ending ------------------------------------------------------------------------ */

/* A bucket without entries that has room for so many at least. */
static cell_ref bucket_make(struct cells *cells, cell_ref owner, uint32_t depth, uint8_t top,
                            uint32_t entries)
{
    uint32_t pool = bucket_pool(entries), room = bucket_room(pool);
    KHO_ASSERT(pool < BUCKET_POOLS && entries <= room);
    cell_ref ref = cells_take(cells, pool, owner);
    if (ref == 0)
        return 0;
    uint8_t *bucket = cell_at(cells, ref);
    memset(bucket + CELL_KIND, 0, BUCKET_PRINTS + room - CELL_KIND);
    bucket[BUCKET_DEPTH] = (uint8_t)depth;
    bucket[BUCKET_TOP] = top;
    bucket[BUCKET_ROOM] = (uint8_t)room;
    return ref;
}

cell_ref bucket_create(struct cells *cells, cell_ref owner, uint32_t depth, uint8_t top)
{
    return bucket_make(cells, owner, depth, top, 0);
}

void bucket_destroy(struct cells *cells, cell_ref ref)
{
    cells_give(cells, ref, bucket_pool(cell_at(cells, ref)[BUCKET_ROOM]));
}

/* --- Growing and shrinking -------------------------------------------------------------------- */

/* Moves a bucket to a cell with room for `entries`. 0: no memory, and nothing happened. */
static cell_ref bucket_resize(struct cells *cells, cell_ref ref, uint32_t entries)
{
    const uint8_t *from = cell_at(cells, ref);
    uint32_t count = bucket_count(from);
    KHO_ASSERT(count <= entries);
    cell_ref to_ref =
        bucket_make(cells, cell_owner(from), from[BUCKET_DEPTH], from[BUCKET_TOP], entries);
    if (to_ref == 0)
        return 0;
    uint8_t *to = cell_at(cells, to_ref);
    to[BUCKET_COUNT] = (uint8_t)count;
    /* Of a memcpy whose length has a bound gcc makes `rep movs`, which is slow between odd places.
     */
    memmove(to + BUCKET_PRINTS, from + BUCKET_PRINTS, count);
    memmove(to + entry_offset(to, 0), from + entry_offset(from, 0),
            (size_t)count * INDEX_ENTRY_BYTES);
    bucket_destroy(cells, ref);
    cells_moved(cells, ref, to_ref);
    return to_ref;
}

int bucket_reserve(struct cells *cells, cell_ref *ref, uint32_t entries)
{
    if (entries <= cell_at(cells, *ref)[BUCKET_ROOM])
        return 0;
    cell_ref larger = bucket_resize(cells, *ref, entries);
    if (larger == 0)
        return KHO_EFULL;
    *ref = larger;
    return 0;
}

void bucket_append(uint8_t *bucket, const struct index_entry *entry)
{
    uint32_t count = bucket_count(bucket);
    KHO_ASSERT(count < bucket[BUCKET_ROOM]);
    entry_pack(entry, bucket + entry_offset(bucket, count));
    bucket[BUCKET_PRINTS + count] = tag_bits(entry->tag, bucket[BUCKET_DEPTH]);
    bucket[BUCKET_COUNT] = (uint8_t)(count + 1);
}

int bucket_add(struct cells *cells, cell_ref ref, const struct index_entry *entry)
{
    int rc = bucket_reserve(cells, &ref, bucket_count(cell_at(cells, ref)) + 1);
    if (rc == 0)
        bucket_append(cell_at(cells, ref), entry);
    return rc;
}

void bucket_remove(struct cells *cells, cell_ref ref, uint32_t i)
{
    uint8_t *bucket = cell_at(cells, ref);
    KHO_ASSERT(i < bucket_count(bucket));
    uint32_t last = bucket_count(bucket) - 1;
    if (i != last) {
        memcpy(bucket + entry_offset(bucket, i), bucket + entry_offset(bucket, last),
               INDEX_ENTRY_BYTES);
        bucket[BUCKET_PRINTS + i] = bucket[BUCKET_PRINTS + last];
    }
    bucket[BUCKET_PRINTS + last] = 0;
    bucket[BUCKET_COUNT] = (uint8_t)last;
    /* One place stays free, so that an entry that comes and goes costs no moves. */
    if (bucket_pool(last + 1) < bucket_pool(bucket[BUCKET_ROOM]))
        (void)bucket_resize(cells, ref, last);
}

/* --- Splitting -------------------------------------------------------------------------------- */

/* Copies each entry to the half that its next bit names, one bit deeper, which has room. That bit
 * is as good as random, so it is an index and no branch. */
static void halves_fill(const uint8_t *bucket, uint8_t *const halves[2])
{
    uint32_t count = bucket_count(bucket), depth = bucket[BUCKET_DEPTH] + 1u, ones = 0;
    for (uint32_t i = 0; i < count; i++) {
        const uint8_t *entry = bucket + entry_offset(bucket, i);
        uint32_t bit = bucket[BUCKET_PRINTS + i] >> 7, filled[2] = {i - ones, ones};
        uint8_t *half = halves[bit];
        KHO_ASSERT(filled[bit] < half[BUCKET_ROOM]);
        half[BUCKET_PRINTS + filled[bit]] = tag_bits(entry_tag(entry, entry_top(bucket, i)), depth);
        memcpy(half + entry_offset(half, filled[bit]), entry, INDEX_ENTRY_BYTES);
        ones += bit;
    }
    halves[0][BUCKET_COUNT] = (uint8_t)(count - ones);
    halves[1][BUCKET_COUNT] = (uint8_t)ones;
}

int bucket_split(struct cells *cells, cell_ref ref, const uint32_t more[2], cell_ref ret_halves[2])
{
    const uint8_t *bucket = cell_at(cells, ref);
    uint32_t depth = bucket[BUCKET_DEPTH], ones = 0, count = bucket_count(bucket);
    uint8_t low = bucket[BUCKET_TOP], high = depth < 8 ? low | (uint8_t)(0x80u >> depth) : low;
    KHO_ASSERT(depth < BUCKET_DEPTH_MAX);
    for (uint32_t i = 0; i < count; i++)
        ones += bucket[BUCKET_PRINTS + i] >> 7;
    uint32_t rooms[2] = {(uint32_t)kho_min(count - ones + more[0], BUCKET_ENTRIES_MAX),
                         (uint32_t)kho_min(ones + more[1], BUCKET_ENTRIES_MAX)};
    cell_ref first = bucket_make(cells, cell_owner(bucket), depth + 1, low, rooms[0]);
    if (first == 0)
        return KHO_EFULL;
    cell_ref second = bucket_make(cells, cell_owner(bucket), depth + 1, high, rooms[1]);
    if (second == 0) {
        bucket_destroy(cells, first);
        return KHO_EFULL;
    }
    halves_fill(bucket, (uint8_t *[]){cell_at(cells, first), cell_at(cells, second)});
    bucket_destroy(cells, ref);
    ret_halves[0] = first;
    ret_halves[1] = second;
    return 0;
}
