/* aged_version.h: versions that tell how old their value was when it was written again (R8.11).
 *
 * A retention counts from a value's *birth*, which is normally the time of its version. An undo
 * and a restore of keys need a new version for an old value, so they write an *aged* one:
 *
 *   counter  bits 62-20  the time in milliseconds, as in any version
 *            bits 19-16  an exponent e
 *            bits 15-0   a mantissa m. The value was m * 2^e seconds old at that time
 *   writer               AGED_WRITER, plus 2 for each KHO_IF_VERSION_KEEP_AGE since
 *
 * Backups, mirrors and holds copy versions, so they keep the age. The next put replaces it. The age
 * is rounded down, by less than a second plus 1/32,768 of it, so no retention ends early.
 *
 * A put's own version has an even writer id, so it is never aged. KHO_IF_VERSION_KEEP_AGE raises
 * that id, but skips the aged ones (version_next()). Ballots also avoid the ids near AGED_WRITER.
 *
 * Libraries of 0.5.0 and earlier do neither. A value can look aged if such a library has put it,
 * and such a library has also written it back, as the sweep does with an object's head. The
 * probability is 2^-25 per writer id, which a client keeps for up to 2^20 ballots, so it is shared
 * by all those values. The low bits of their counters are a serial number with a random start. They
 * would give an age of up to 68 years, so the value's retention could end at once. */
#ifndef KHO_INTERNAL_BASE_AGED_VERSION_H
#define KHO_INTERNAL_BASE_AGED_VERSION_H

#include <internal/base/base.h>
#include <kho/kho.h>

enum {
    AGED_WRITER = 0x00A68001,
    AGED_WRITERS = 64, /* a value that is written back more often loses its earlier age */
    AGED_MANTISSA_BITS = 16,
    AGED_CODE_BITS = 20,
    AGED_CODE_MAX = (1 << AGED_CODE_BITS) - 1
};

/* The ballot of an aged version has a random writer id that is at least this. */
#define AGED_BALLOT_WRITER_MIN (UINT32_C(1) << 31)

static inline bool aged_is_writer(uint32_t writer)
{
    return writer % 2 == 1 && (writer - AGED_WRITER) / 2 < AGED_WRITERS;
}

/* Returns true if no ballot may have this writer id. */
static inline bool aged_is_near_writer(uint32_t writer)
{
    return writer >> 16 == AGED_WRITER >> 16;
}

/* Returns the counter of a version at `time_ms` whose value was born at `born_ms`. */
static inline uint64_t aged_counter(uint64_t time_ms, uint64_t born_ms)
{
    uint64_t age_s = (time_ms - kho_min(time_ms, born_ms)) / 1000, exponent = 0;
    for (; age_s >> AGED_MANTISSA_BITS != 0; age_s /= 2)
        exponent++;
    return time_ms << AGED_CODE_BITS |
           kho_min(exponent << AGED_MANTISSA_BITS | age_s, AGED_CODE_MAX);
}

/* Returns when the value with this version, aged or not, was born, in milliseconds since 1970. */
static inline uint64_t aged_born_ms(struct kho_version version)
{
    const uint64_t time_ms = version.counter >> AGED_CODE_BITS;
    const uint64_t code = aged_is_writer(version.writer) ? version.counter & AGED_CODE_MAX : 0;
    const uint64_t age_s = code % (1u << AGED_MANTISSA_BITS) << (code >> AGED_MANTISSA_BITS);
    return time_ms - kho_min(time_ms, age_s * 1000);
}

/* --- Asking for an aged version. Only kho's own tools do that, in an item's reserved space. --- */

#define AGED_ITEM_MARK UINT64_C(0x646567612D6F686B) /* "kho-aged" */

/* Makes a put with KHO_IF_VERSION or KHO_IF_ABSENT keep the age of the value that had the version
 * `original`. If that is zero, the put stays an ordinary one. */
static inline void aged_item_set(struct kho_item *item, struct kho_version original)
{
    item->reserved[0] = original.counter != 0 ? AGED_ITEM_MARK : 0;
    item->reserved[1] = original.counter != 0 ? kho_max(aged_born_ms(original), 1) : 0;
}

/* Returns the birth that aged_item_set() has stored, or 0. */
static inline uint64_t aged_item_born_ms(const struct kho_item *item)
{
    return item->reserved[0] == AGED_ITEM_MARK ? item->reserved[1] : 0;
}

#endif
