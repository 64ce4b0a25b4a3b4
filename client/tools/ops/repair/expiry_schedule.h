/* expiry_schedule.h: what an expiry pass knows about a collection, so that the next one need not
 * read all its records.
 *
 * A complete schedule guarantees this: each record that is due before the *horizon* either has an
 * entry, or is delivered by the feed after the schedule's cursor. An entry may be outdated. The
 * horizon falls if the entries exceed their memory.
 *
 * Keys may be personal data, so entries are never stored. The stored form has the earliest due time
 * as its horizon instead. A schedule only decides what is read, so a wrong one deletes nothing. */
#ifndef KHO_CLIENT_TOOLS_OPS_REPAIR_EXPIRY_SCHEDULE_H
#define KHO_CLIENT_TOOLS_OPS_REPAIR_EXPIRY_SCHEDULE_H

#include <stdbool.h>

#include <kho/feed.h>

/* The distance of a new horizon. All records are read at least this often, which limits the delay
 * that a wrong schedule can cause. */
#define EXPIRY_HORIZON_MS (UINT64_C(30) * 24 * 3600 * 1000)

struct expiry_entry {
    uint64_t due_ms;
    size_t key_len;
    void *key;
};

/* A zeroed schedule is valid, and incomplete. */
struct expiry_schedule {
    bool complete;
    uint32_t collection;
    uint32_t retention_s; /* the due times follow from these two settings */
    bool expiry;
    struct kho_feed_cursor cursor;
    uint64_t horizon_ms;
    uint64_t records; /* how many the collection had when all were read */
    struct expiry_entry *entries;
    size_t count, bytes;
};

/* Returns the time after which the record has expired, or UINT64_MAX. */
uint64_t expiry_due_ms(const struct kho_collection_info *settings, const struct kho_result *record);

/* Replaces the schedule by an empty and incomplete one. */
void expiry_schedule_reset(struct expiry_schedule *schedule,
                           const struct kho_collection_info *settings, uint64_t time_ms);
/* Frees the entries, and zeroes the schedule. */
void expiry_schedule_fini(struct expiry_schedule *schedule);
/* Returns true if the schedule is for this collection, with these settings. */
bool expiry_schedule_matches(const struct expiry_schedule *schedule,
                             const struct kho_collection_info *settings);
/* Returns true if the schedule and the feed yield all records that have expired at `time_ms`. */
bool expiry_schedule_covers(const struct expiry_schedule *schedule, uint64_t time_ms);

/* Appends an entry with a copy of the record's key, if `due_ms` is before the horizon. */
void expiry_schedule_add(struct expiry_schedule *schedule, const struct kho_result *record,
                         uint64_t due_ms);
/* If the entries exceed `bytes_max`, removes the latest ones, and lowers the horizon. */
void expiry_schedule_trim(struct expiry_schedule *schedule, size_t bytes_max);
/* Moves the entries that are due before `time_ms` to the front, with each key once. Returns their
 * number. */
size_t expiry_schedule_select(struct expiry_schedule *schedule, uint64_t time_ms);
/* Removes the first `count` entries. */
void expiry_schedule_remove(struct expiry_schedule *schedule, size_t count);

/* Returns the stored form of a complete schedule, as JSON text that the caller frees. */
char *expiry_schedule_encode(const struct expiry_schedule *schedule);
/* Completes a schedule that has just been reset, if the untrusted `stored` record is valid and has
 * the same settings. The feed refuses the cursor of another collection. */
void expiry_schedule_decode(struct expiry_schedule *schedule, const struct kho_result *stored);

#endif
