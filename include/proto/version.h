/* version.h: the order of writes.
 *
 * A version is (counter, writer), in that order of weight, and total. The
 * counter holds milliseconds since 1970 times 2^20 plus 20 random bits, or one more than what was
 * there before; a counter above KHO_COUNTER_MAX is refused everywhere, so the index may use the top
 * bit. The writer is 32 random bits of one client instance. Version zero is "nothing". */
#ifndef KHO_VERSION_H
#define KHO_VERSION_H

#include <base/base.h>

#define KHO_COUNTER_MAX       ((uint64_t)INT64_MAX)
#define KHO_COUNTER_TIME_BITS 20
/* R6: a first-hand counter further than this above the node's time, index and floor is refused. */
#define KHO_COUNTER_AHEAD_MS (UINT64_C(24) * 60 * 60 * 1000)
#define KHO_YEAR_MS          (KHO_COUNTER_AHEAD_MS * 1461 / 4)
/* R6: a counter further than this above the node's time is refused, even in a copy, unless it is at
 * most KHO_COUNTER_STEP above the counter that the node has for the key. */
#define KHO_COUNTER_COPY_AHEAD_MS (100 * KHO_YEAR_MS)
#define KHO_COUNTER_STEP          256u
/* No write has a higher counter. It stands for 1 January 2200. */
#define KHO_COUNTER_CEILING (UINT64_C(7258118400000) << KHO_COUNTER_TIME_BITS)

struct version {
    uint64_t counter;
    uint32_t writer;
};

static inline int version_compare(struct version a, struct version b)
{
    if (a.counter != b.counter)
        return a.counter < b.counter ? -1 : 1;
    if (a.writer != b.writer)
        return a.writer < b.writer ? -1 : 1;
    return 0;
}
static inline bool version_is_zero(struct version v)
{
    return v.counter == 0 && v.writer == 0;
}
static inline struct version version_max(struct version a, struct version b)
{
    return version_compare(a, b) < 0 ? b : a;
}

/* The smallest counter of a millisecond. A wall time beyond the year 2248 saturates. */
static inline uint64_t version_counter_at(uint64_t wall_ms)
{
    uint64_t limit = KHO_COUNTER_MAX >> KHO_COUNTER_TIME_BITS;
    return (wall_ms > limit ? limit : wall_ms) << KHO_COUNTER_TIME_BITS;
}

/* Returns the highest counter that a node accepts for a key (R6). `known` is the counter that the
 * node has for the key, or 0. The step keeps a key at the limit writable. The clock gains 2^20
 * counters per millisecond, which is faster than steps can follow, so the other replicas soon
 * accept such a version, too. See client/doc/protocol-limits.md. */
static inline uint64_t version_counter_limit(uint64_t wall_ms, uint64_t known)
{
    uint64_t by_clock = version_counter_at(wall_ms) + version_counter_at(KHO_COUNTER_COPY_AHEAD_MS);
    uint64_t by_key = known + (KHO_PLANTED(limit_without_step) ? 0 : KHO_COUNTER_STEP);
    return kho_min(kho_max(by_clock, by_key), KHO_COUNTER_CEILING);
}

/* Returns the counter that a node uses for one that it reads from its disk. Earlier releases stored
 * counters up to KHO_COUNTER_MAX, which no write could follow. Every replica reads those above the
 * ceiling as 140 years earlier: that keeps their order, and puts them below the limit above. */
static inline uint64_t version_counter_stored(uint64_t counter)
{
    return counter > KHO_COUNTER_CEILING ? counter - version_counter_at(140 * KHO_YEAR_MS)
                                         : counter;
}

/* The counter of a put: above everything the majority has, above the floor, and
 * not below the lowest node time heard; `random` supplies the 20 low bits. Returns 0 when the
 * counters are used up (a record at KHO_COUNTER_MAX), which no clock of this era reaches. */
static inline uint64_t version_stamp(uint64_t highest, uint64_t floor, uint64_t lowest_wall_ms,
                                     uint64_t random)
{
    uint64_t low_bits = random & ((1u << KHO_COUNTER_TIME_BITS) - 1);
    uint64_t counter = version_counter_at(lowest_wall_ms) | low_bits;
    if (highest >= KHO_COUNTER_MAX || floor >= KHO_COUNTER_MAX)
        return 0;
    if (counter <= highest)
        counter = highest + !KHO_PLANTED(stamp_not_above);
    if (counter <= floor)
        counter = floor + 1;
    return counter;
}

#endif
