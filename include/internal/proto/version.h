/* version.h: versions, which order the writes to a key.
 *
 * A version is a pair (counter, writer). Versions are totally ordered, first by counter and then by
 * writer. A counter is the time in milliseconds since 1970 times 2^20, plus 20 bits of a serial
 * number. If that would not exceed the key's previous counter, it is the previous counter plus 1.
 * Counters above KHO_COUNTER_MAX are always rejected, so the index may use the top bit. The writer
 * tells apart the ballots that have one counter. Version zero means that there is no record. */
#ifndef KHO_INTERNAL_PROTO_VERSION_H
#define KHO_INTERNAL_PROTO_VERSION_H

#include <internal/base/aged_version.h>
#include <internal/base/base.h>

#define KHO_COUNTER_MAX       ((uint64_t)INT64_MAX)
#define KHO_COUNTER_TIME_BITS 20
/* R6: a node rejects a new write if its counter is more than this far ahead of all of these: the
 * node's clock, the key's counter in the index, and the purge watermark. */
#define KHO_COUNTER_AHEAD_MS (UINT64_C(24) * 60 * 60 * 1000)
#define KHO_YEAR_MS          (KHO_COUNTER_AHEAD_MS * 1461 / 4)
/* R6: the looser limit for a copy, which is an existing version sent by repair. A
 * node rejects even a copy whose counter is more than this far ahead of its clock, unless the
 * counter is at most KHO_COUNTER_STEP above the one that the node has for the key. */
#define KHO_COUNTER_COPY_AHEAD_MS (100 * KHO_YEAR_MS)
#define KHO_COUNTER_STEP          256u
/* No write has a higher counter. It corresponds to 1 January 2200. */
#define KHO_COUNTER_CEILING (UINT64_C(7258118400000) << KHO_COUNTER_TIME_BITS)

/* The writer id that marks an unprepared ballot. An append uses such a ballot to write in one round
 * trip, without first asking for promises (R8.10). No node promises such a ballot. */
#define KHO_WRITER_UNPREPARED (UINT32_MAX - 1)
/* A ballot that is more than this far behind the nodes' time is outdated. A record written under it
 * would look older than it is, so its retention period would end too early. */
#define KHO_BALLOT_AGE_MAX_MS 60000u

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
/* Returns the origin that KHO_IF_VERSION_KEEP_AGE gives a record whose origin was `v`. */
static inline struct version version_next(struct version v)
{
    /* An aged origin stays aged, and no other becomes so. */
    const bool skips = aged_is_writer(v.writer) || aged_is_writer(v.writer + 1);
    return (struct version){v.counter + (v.writer == UINT32_MAX), v.writer + (skips ? 2 : 1)};
}
/* Returns the origin of a value that is first proposed under `ballot`, and keeps an age (R8.11). */
static inline struct version version_aged(struct version ballot)
{
    return (struct version){ballot.counter, AGED_WRITER};
}

/* Converts a wall time to a counter whose low 20 bits are 0. Times after 2248 saturate. */
static inline uint64_t version_counter_at(uint64_t wall_ms)
{
    uint64_t limit = KHO_COUNTER_MAX >> KHO_COUNTER_TIME_BITS;
    return (wall_ms > limit ? limit : wall_ms) << KHO_COUNTER_TIME_BITS;
}

/* Returns a version counter that is at least `age_ms` old at `wall_ms`. For an age of a day or
 * more, it advances once per hour. Each purge takes a new map, so under steady deletes, a limit
 * that advanced continuously would make every repair commit one. */
static inline uint64_t version_purge_limit(uint64_t wall_ms, uint64_t age_ms)
{
    const uint64_t hour_ms = UINT64_C(3600) * 1000;
    uint64_t limit_ms = wall_ms - kho_min(wall_ms, age_ms);
    return version_counter_at(age_ms < 24 * hour_ms ? limit_ms : limit_ms - limit_ms % hour_ms);
}

/* Returns the highest counter that a node accepts for a key (R6). `known` is the counter that the
 * node has for the key, or 0.
 *
 * If `known` is already at the limit that the clock sets, the key must stay writable, so a counter
 * up to KHO_COUNTER_STEP above `known` is accepted too. A replica that lacks `known` refuses such a
 * version only briefly: its limit rises by 2^20 per millisecond, which is faster than writes can
 * raise the counter. See client/doc/protocol.md. */
static inline uint64_t version_counter_limit(uint64_t wall_ms, uint64_t known)
{
    uint64_t by_clock = version_counter_at(wall_ms) + version_counter_at(KHO_COUNTER_COPY_AHEAD_MS);
    uint64_t by_key = known + (KHO_MUTATION(limit_without_step) ? 0 : KHO_COUNTER_STEP);
    return kho_min(kho_max(by_clock, by_key), KHO_COUNTER_CEILING);
}

#endif
