/* object_summary.h: the part of an object's head that a node returns for a look-up.
 *
 * The *summary* of a head (client/lib/object/head.h) is its fixed fields, its metadata and its
 * runs. That is all of it except the data of a small object, which comes last. */
#ifndef KHO_INTERNAL_BASE_OBJECT_SUMMARY_H
#define KHO_INTERNAL_BASE_OBJECT_SUMMARY_H

#include <internal/base/base.h>

enum {
    SUMMARY_RUN_COUNT_AT = 96,
    SUMMARY_METADATA_LEN_AT = 98,
    SUMMARY_FIXED_SIZE = 100,
    SUMMARY_RUN_SIZE = 18,
    SUMMARY_WITHOUT_RUNS_MAX = SUMMARY_FIXED_SIZE + (8 << 10),
    SUMMARY_MAX = SUMMARY_WITHOUT_RUNS_MAX + 10000 * SUMMARY_RUN_SIZE /* no head is longer */
};

/* Returns the length of the summary of a value that has `len` bytes, or 0 if the value is NULL or
 * cannot be a head. It reads only the fixed fields. */
static inline uint32_t object_summary_len(const uint8_t *value, uint32_t len)
{
    if (value == NULL || len < SUMMARY_FIXED_SIZE || len > SUMMARY_MAX ||
        memcmp(value, "khoO", 4) != 0)
        return 0;
    uint32_t summary_len = (uint32_t)SUMMARY_FIXED_SIZE +
                           kho_load16(value + SUMMARY_METADATA_LEN_AT) +
                           (uint32_t)SUMMARY_RUN_SIZE * kho_load16(value + SUMMARY_RUN_COUNT_AT);
    return summary_len <= len ? summary_len : 0;
}

/* Returns true if a node's `summary_len` bytes, of which `received` have arrived, are either none
 * or the summary of a value that has `value_len` bytes. */
static inline bool object_summary_valid(const uint8_t *summary, uint32_t summary_len,
                                        size_t received, uint32_t value_len)
{
    return summary_len == 0 || (summary_len >= SUMMARY_FIXED_SIZE && summary_len <= received &&
                                summary_len == object_summary_len(summary, value_len));
}

#endif
