/* location.h: the location of a block, encoded in the 48 bits that an index entry has for it.
 *
 *    bits 28..47  slot of the segment in the shard's segment table (not the segment's id;
 *                 slots are valid only until the next restart)
 *    bits  6..27  offset of the block in the segment, in units of 64 bytes
 *    bits  0..5   size class of the stored block, including its header
 *
 * A size class is an upper bound on the length, so that a single read can fetch the block. Packed
 * blocks are often read for just one of their records, so their bounds increase in steps of one
 * sector:
 *
 *    class 0..32   bound 512 * (class + 1), up to 16,896, which holds an incompressible block of
 *                  BLOCK_RAW_MAX bytes and its header
 *    class 33..63  with n = class - 33: bound 2^(14 + n / 3) * (5/4, 25/16 or 2, by n mod 3)
 *
 * For a large block, the reader uses the value's length instead if that gives a smaller bound
 * (reader.c). */
#ifndef KHO_NODE_STORE_FORMAT_LOCATION_H
#define KHO_NODE_STORE_FORMAT_LOCATION_H

#include <internal/base/base.h>

enum {
    LOCATION_UNIT = 64,
    LOCATION_CLASSES = 64,
    LOCATION_STEP = 512,
    LOCATION_STEPS = 33,               /* number of classes whose bounds increase linearly */
    LOCATION_SLOTS_MAX = (1 << 20) - 1 /* one more slot would collide with LOCATION_UNKNOWN */
};

/* Returns the upper bound of a size class, in bytes. */
static inline uint32_t location_class_bytes(uint32_t class)
{
    static const uint32_t sixteenths[3] = {20, 25, 32};
    KHO_ASSERT(class < LOCATION_CLASSES);
    if (class < LOCATION_STEPS)
        return (class + 1) * LOCATION_STEP;
    uint32_t n = class - LOCATION_STEPS;
    return sixteenths[n % 3] << (10 + n / 3);
}

/* Returns the lowest class whose bound is at least `bytes`, which must be positive. */
static inline uint32_t location_class_of(uint32_t bytes)
{
    KHO_ASSERT(bytes > 0 && bytes <= location_class_bytes(LOCATION_CLASSES - 1));
    if (bytes <= LOCATION_STEPS * LOCATION_STEP)
        return (bytes - 1) / LOCATION_STEP;
    /* Three classes cover each range from 2^n (exclusive) to 2^(n + 1). */
    uint32_t octave = 31 - (uint32_t)__builtin_clz(bytes - 1);
    uint32_t class = LOCATION_STEPS + (octave - 14) * 3;
    while (location_class_bytes(class) < bytes)
        class ++;
    return class;
}

static inline uint64_t location_encode(uint32_t slot, uint64_t offset, uint32_t bytes)
{
    KHO_ASSERT(slot < LOCATION_SLOTS_MAX);
    KHO_ASSERT(offset % LOCATION_UNIT == 0 && offset < 256u << 20);
    return (uint64_t)slot << 28 | (offset / LOCATION_UNIT) << 6 | location_class_of(bytes);
}
/* These two functions convert between a full location and one without the slot, which is the form
 * that footers store. */
static inline uint32_t location_in_segment(uint64_t location)
{
    return (uint32_t)(location & 0xFFFFFFFu);
}
static inline uint64_t location_in_slot(uint32_t slot, uint32_t in_segment)
{
    return (uint64_t)slot << 28 | in_segment;
}
static inline uint32_t location_slot(uint64_t location)
{
    return (uint32_t)(location >> 28);
}
static inline uint64_t location_offset(uint64_t location)
{
    return ((location >> 6) & 0x3FFFFFu) * LOCATION_UNIT;
}
/* Returns an upper bound on the stored length of the block. */
static inline uint32_t location_bytes(uint64_t location)
{
    return location_class_bytes((uint32_t)(location & 0x3Fu));
}
/* Returns true if the block is too long for small records. Otherwise it may be of either kind. */
static inline bool location_is_large(uint64_t location)
{
    return (location & 0x3Fu) >= LOCATION_STEPS;
}
/* Returns the location with its size class set to 0. The slot and offset that remain identify the
 * block. */
static inline uint64_t location_block(uint64_t location)
{
    return location & ~(uint64_t)0x3Fu;
}

#endif
