/* key_pace.h: the pauses of a job that goes through the keys of a collection, page by page.
 *
 * The nodes read no large values for such a job, so a rate in bytes alone would let it keep their
 * disks busy with seeks. A pause therefore also grows with the time that the page has taken. */
#ifndef KHO_CLIENT_TOOLS_OBJECT_KEY_PACE_H
#define KHO_CLIENT_TOOLS_OBJECT_KEY_PACE_H

#include <internal/api/repair.h>
#include <internal/base/base.h>

/* Returns about how many bytes a node reads for the key of a record. */
static inline uint64_t key_pace_bytes(const struct kho_result *record)
{
    enum { SMALL_RECORD_MAX = 16 << 10, LARGE_RECORD_BYTES = 4096 };
    uint64_t bytes = record->key_len + record->value_len;
    return bytes <= SMALL_RECORD_MAX ? bytes : LARGE_RECORD_BYTES;
}

/* Returns the pause after a page that has taken `took_ms`. `bytes` is the sum of key_pace_bytes(),
 * and `bytes_per_second` is as in struct kho_repair_options. */
static inline uint64_t key_pace_pause_ms(uint64_t bytes_per_second, uint64_t bytes,
                                         uint64_t took_ms)
{
    enum { PAUSE_FACTOR = 4, BUSY_PAUSE_MAX_MS = 5000 };
    if (bytes_per_second == KHO_RATE_UNLIMITED)
        return 0;
    uint64_t rate = bytes_per_second != 0 ? bytes_per_second : KHO_RATE_DEFAULT;
    return kho_max(kho_min(PAUSE_FACTOR * took_ms, BUSY_PAUSE_MAX_MS), bytes * 1000 / rate);
}

#endif
