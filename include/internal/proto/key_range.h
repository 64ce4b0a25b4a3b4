/* key_range.h: a range of the keys of one group, which a LIST with KHO_LIST_GROUP can ask for.
 *
 * Byte 15 of such a request (wire.h) is an enum key_sort. Unless that is 0, the request's
 * fingerprint has no effect, and the range precedes the placement key:
 *   { part_collection 4, start_len 2, end_len 2, start, end }
 *
 * The response has the first `limit` entries of the range in that order, including tombstones. It
 * may have fewer, but has none only if `done` is set. Its cursor has no fingerprint. To continue,
 * the client narrows the range to what follows the last entry.
 *
 * The bounds apply to *sort keys*, which are compared as by memcmp. A sort key precedes the longer
 * ones that begin with it. It is normally the key itself. With KEY_SORT_PARTS, two bytes precede
 * the key, so that each part of an erasure (kho/erasure.h) is a range. They are key_part_bits() in
 * `part_collection`, with the lowest bit first. */
#ifndef KHO_INTERNAL_PROTO_KEY_RANGE_H
#define KHO_INTERNAL_PROTO_KEY_RANGE_H

#include <internal/proto/key.h>

enum key_sort : uint8_t { KEY_SORT_NONE, KEY_SORT_ASCENDING, KEY_SORT_DESCENDING, KEY_SORT_PARTS };

enum {
    WIRE_LIST_AT_SORT = 15,
    KEY_PART_PREFIX = 2,
    /* The lowest bound above a sort key is one byte longer than that. */
    KEY_BOUND_MAX = KEY_PART_PREFIX + KHO_KEY_MAX + 1,
    KEY_RANGE_HEADER = 8,
    KEY_RANGE_MAX = KEY_RANGE_HEADER + 2 * KEY_BOUND_MAX
};

/* A sort key, or a bound for sort keys. A bound does not apply if `len` is 0. */
struct key_bound {
    uint16_t len;
    uint8_t bytes[KEY_BOUND_MAX];
};

struct key_range {
    enum key_sort sort;
    uint32_t part_collection; /* 0 unless `sort` is KEY_SORT_PARTS */
    struct key_bound start;   /* the lower bound, which is included */
    struct key_bound end;     /* the upper bound, which is excluded */
};

/* Where a sort key lies, in the direction in which a range is listed. */
enum key_place { KEY_BEFORE, KEY_WITHIN, KEY_BEHIND };

/* Returns a negative number, 0 or a positive number if `a` is below, equal to or above `b`. */
static inline int key_bytes_compare(const uint8_t *a, size_t a_len, const uint8_t *b, size_t b_len)
{
    int order = memcmp(a, b, kho_min(a_len, b_len));
    return order != 0 ? order : (a_len > b_len) - (a_len < b_len);
}

static inline void key_bound_set(struct key_bound *bound, const void *bytes, size_t len)
{
    KHO_ASSERT(len <= KEY_BOUND_MAX);
    if (len > 0)
        memcpy(bound->bytes, bytes, len);
    bound->len = (uint16_t)len;
}

/* Like key_bytes_compare(), in the direction of the range. */
static inline int key_range_compare(const struct key_range *range, const uint8_t *a, size_t a_len,
                                    const uint8_t *b, size_t b_len)
{
    int order = key_bytes_compare(a, a_len, b, b_len);
    return range->sort == KEY_SORT_DESCENDING ? (order < 0) - (order > 0) : order;
}

static inline enum key_place key_range_place(const struct key_range *range, const uint8_t *key,
                                             size_t len)
{
    const struct key_bound *start = &range->start, *end = &range->end;
    bool below = key_bytes_compare(key, len, start->bytes, start->len) < 0;
    bool above = end->len > 0 && key_bytes_compare(key, len, end->bytes, end->len) >= 0;
    if (!below && !above)
        return KEY_WITHIN;
    return (range->sort == KEY_SORT_DESCENDING ? above : below) ? KEY_BEFORE : KEY_BEHIND;
}

/* Makes the range begin right behind a sort key, which is not empty. */
static inline void key_range_pass(struct key_range *range, const uint8_t *key, size_t len)
{
    KHO_ASSERT(len > 0 && len < KEY_BOUND_MAX);
    if (range->sort == KEY_SORT_DESCENDING) {
        key_bound_set(&range->end, key, len);
    } else {
        key_bound_set(&range->start, key, len);
        range->start.bytes[range->start.len++] = 0;
    }
}

/* --- Parts ------------------------------------------------------------------------------------ */

/* Returns the bits that assign a key to a part. Part p of n has the keys whose bits are p modulo n.
 * `seed` is that of the cluster. */
static inline uint16_t key_part_bits(uint32_t collection, const void *key, size_t len,
                                     uint64_t seed)
{
    return (uint16_t)(key_hash(collection, key, len, seed).low >> 32);
}

/* Returns the 16 bits in reverse order. */
static inline uint32_t key_part_rank(uint16_t bits)
{
    uint32_t rank = 0;
    for (unsigned i = 0; i < 16; i++)
        rank = rank << 1 | (bits >> i & 1u);
    return rank;
}

static inline void key_bound_set_rank(struct key_bound *bound, uint32_t rank)
{
    const uint8_t bytes[KEY_PART_PREFIX] = {(uint8_t)(rank >> 8), (uint8_t)rank};
    key_bound_set(bound, bytes, rank <= UINT16_MAX ? sizeof bytes : 0);
}

/* Sets the range to the keys of one part. `parts` is a power of two. */
static inline void key_range_of_part(struct key_range *range, uint32_t collection, uint16_t part,
                                     uint16_t parts)
{
    range->sort = KEY_SORT_PARTS;
    range->part_collection = collection;
    key_bound_set_rank(&range->start, key_part_rank(part));
    key_bound_set_rank(&range->end, key_part_rank(part) + (UINT16_MAX + 1u) / parts);
}

/* Computes the sort key that a key has in this range. */
static inline void key_range_sort_key(const struct key_range *range, uint64_t seed,
                                      const uint8_t *key, size_t len, struct key_bound *ret)
{
    KHO_ASSERT(len <= KHO_KEY_MAX);
    ret->len = 0;
    if (range->sort == KEY_SORT_PARTS)
        key_bound_set_rank(ret,
                           key_part_rank(key_part_bits(range->part_collection, key, len, seed)));
    memcpy(ret->bytes + ret->len, key, len);
    ret->len += (uint16_t)len;
}

/* --- Encoding --------------------------------------------------------------------------------- */

static inline uint32_t key_range_size(const struct key_range *range)
{
    return (uint32_t)KEY_RANGE_HEADER + range->start.len + range->end.len;
}

/* Adds the range to an encoded LIST request, of which `rest` is the end. The placement key must
 * follow after key_range_size() bytes. */
static inline void key_range_encode(const struct key_range *range, uint8_t *request, uint8_t *rest)
{
    request[WIRE_LIST_AT_SORT] = range->sort;
    kho_store32(rest, range->part_collection);
    kho_store16(rest + 4, range->start.len);
    kho_store16(rest + 6, range->end.len);
    memcpy(rest + KEY_RANGE_HEADER, range->start.bytes, range->start.len);
    memcpy(rest + KEY_RANGE_HEADER + range->start.len, range->end.bytes, range->end.len);
}

/* Decodes the range at the start of the `len` bytes of `rest`. Returns false if it is malformed. */
static inline bool key_range_decode(const uint8_t *request, const uint8_t *rest, size_t len,
                                    struct key_range *ret)
{
    uint8_t sort = request[WIRE_LIST_AT_SORT];
    if (sort == KEY_SORT_NONE || sort > KEY_SORT_PARTS || len < KEY_RANGE_HEADER)
        return false;

    size_t start_len = kho_load16(rest + 4), end_len = kho_load16(rest + 6);
    if (start_len > KEY_BOUND_MAX || end_len > KEY_BOUND_MAX ||
        start_len + end_len > len - KEY_RANGE_HEADER)
        return false;
    if (sort != KEY_SORT_PARTS && kho_load32(rest) != 0)
        return false;

    ret->sort = (enum key_sort)sort;
    ret->part_collection = kho_load32(rest);
    key_bound_set(&ret->start, rest + KEY_RANGE_HEADER, start_len);
    key_bound_set(&ret->end, rest + KEY_RANGE_HEADER + start_len, end_len);
    return true;
}

#endif
