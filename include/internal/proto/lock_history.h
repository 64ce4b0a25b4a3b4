/* lock_history.h: when a collection's lock was set and lengthened (R20).
 *
 * An entry of the ledger may be forged, so it erases no record that was locked at its time. Before
 * a lock began, and before it was lengthened, real erasures could reach records that are locked
 * now. Such a time is a *gap* in the record's lock.
 *
 *   off len field
 *     0   6 began_ms    when the first lock was set, or 0 if the collection was created with it
 *     6   6 changed_ms  when the lock was last set or lengthened, or 0
 *    12   4 lapsed_s    only the records that were born until then, in seconds since 1970, have
 *                       outlived a lock before it was lengthened
 *
 * All the time before `changed_ms` counts as a gap for such a record. An eraser gains nothing by
 * that, because it could have erased the record. */
#ifndef KHO_INTERNAL_PROTO_LOCK_HISTORY_H
#define KHO_INTERNAL_PROTO_LOCK_HISTORY_H

#include <internal/base/base.h>
#include <internal/base/period.h>
#include <kho/kho.h>

struct lock_history {
    uint64_t began_ms, changed_ms, lapsed_ms;
};

static inline struct lock_history lock_history_decode(struct kho_lock_history from)
{
    return (struct lock_history){kho_load64(from.bytes) << 16 >> 16,
                                 kho_load64(from.bytes + 4) >> 16,
                                 kho_load32(from.bytes + 12) * UINT64_C(1000)};
}

static inline bool lock_history_equal(struct kho_lock_history a, struct kho_lock_history b)
{
    return memcmp(a.bytes, b.bytes, sizeof a.bytes) == 0;
}

static inline bool lock_history_is_empty(struct kho_lock_history history)
{
    return lock_history_equal(history, (struct kho_lock_history){0});
}

/* Returns the history after a lock of `period_s`, which may be 0, is changed at `now_ms`. */
static inline struct kho_lock_history lock_history_extend(struct kho_lock_history before,
                                                          uint32_t period_s, uint64_t now_ms)
{
    struct lock_history history = lock_history_decode(before);
    history.changed_ms = kho_max(history.changed_ms, now_ms);
    if (period_s == 0)
        history.began_ms = history.changed_ms;
    else if (history.changed_ms > period_ms(period_s))
        history.lapsed_ms = kho_max(history.lapsed_ms, history.changed_ms - period_ms(period_s));

    struct kho_lock_history after;
    kho_store64(after.bytes, history.began_ms);
    kho_store64(after.bytes + 6, history.changed_ms);
    kho_store32(after.bytes + 12, (uint32_t)kho_min((history.lapsed_ms + 999) / 1000, UINT32_MAX));
    return after;
}

/* Returns true if the lock of a record that was born at `born_ms` had a gap at `time_ms`. */
static inline bool lock_history_has_gap(struct kho_lock_history encoded, uint64_t born_ms,
                                        uint64_t time_ms)
{
    const struct lock_history history = lock_history_decode(encoded);
    return time_ms < history.began_ms ||
           (time_ms < history.changed_ms && born_ms <= history.lapsed_ms);
}

#endif
