/* lock.h: which records of a locked collection may change, and when (R20). Nodes and clients share
 * these rules. map_lock.h has those for the map, and voucher.h the proofs of a service's writes.
 *
 * In a collection of objects, an upload must be able to replace and delete its marker and its part
 * records, so those are *unlocked*. A node that promises a ballot sees no key, and a writer could
 * make two keys collide in the index. A node therefore knows an unlocked record only by the writer
 * id of its ballot, and stores such a ballot under no other key.
 *
 * A chunk is older than its head, so its lock is longer, by the time that an upload may take. An
 * admin's client may delete any chunk, because only the sweep can tell that no head names it. */
#ifndef KHO_INTERNAL_PROTO_LOCK_H
#define KHO_INTERNAL_PROTO_LOCK_H

#include <internal/base/period.h>
#include <internal/proto/map.h>
#include <internal/proto/record.h>

/* The lock that applies to the writes of one collection. */
struct lock {
    uint32_t period_s; /* 0 if there is none */
    bool objects;
};

enum lock_class : uint8_t { LOCK_RECORD, LOCK_CHUNK, LOCK_NONE };

/* What a node must know about a record that it cannot read. It has 8 bytes: `born_ms` in the lower
 * seven, and then the class. */
struct lock_date {
    uint64_t born_ms; /* 0 for a tombstone */
    enum lock_class class;
};

enum {
    /* Unlocked records have the writer ids from this one on. No other ballot has them, and no aged
     * version (aged_version.h). */
    LOCK_NONE_WRITER = AGED_WRITER & ~0xFFFF,
    LOCK_NONE_WRITERS = 1 << 15,
    LOCK_UPLOAD_MAX_S = 8 * PERIOD_DAY_S /* the sweep aborts an upload after seven days */
};

/* A restore or a mirror must repeat its source's deletions, so no lock applies to its copy yet. */
static inline struct lock lock_of(const struct map_collection *collection)
{
    const bool applies = collection->pinned || collection->state == KHO_COLLECTION_LIVE;
    return (struct lock){applies ? collection->locked_for_s : 0, collection->objects};
}

/* Does the same for an id. An unknown collection has no lock. */
static inline struct lock lock_find(const struct map *map, uint32_t id)
{
    struct map_collection collection;
    return map->has_locks && map_find_collection(map, id, &collection) ? lock_of(&collection)
                                                                       : (struct lock){0};
}

static inline enum lock_class lock_class_of(struct lock lock, const uint8_t *key, size_t key_len)
{
    const size_t suffix_len = lock.objects ? key_len - object_key_name_len(key, key_len) : 0;
    if (suffix_len == 0)
        return LOCK_RECORD;
    return suffix_len > OBJECT_KEY_PART_SUFFIX ? LOCK_CHUNK : LOCK_NONE;
}

static inline bool lock_ballot_is_unlocked(struct lock lock, struct version ballot)
{
    return lock.objects && ballot.writer - LOCK_NONE_WRITER < LOCK_NONE_WRITERS;
}

/* Returns when the value with this origin was born, in milliseconds since 1970. */
static inline uint64_t lock_born_ms(struct version origin)
{
    return aged_born_ms((struct kho_version){origin.counter, origin.writer});
}

static inline struct lock_date lock_date_of(struct lock lock, const struct record *record)
{
    return (struct lock_date){
        record_is_tombstone(record) ? 0 : kho_max(lock_born_ms(record_origin(record)), 1),
        lock_class_of(lock, record->key, record->key_len)};
}

static inline void lock_date_encode(struct lock_date date, uint8_t to[8])
{
    kho_store64(to, date.born_ms | (uint64_t)date.class << 56);
}

static inline struct lock_date lock_date_decode(const uint8_t from[8])
{
    return (struct lock_date){kho_load64(from) << 8 >> 8, (enum lock_class)from[7]};
}

/* Returns the latest date that a value with this ballot can have, because no origin is above its
 * ballot. `class` is that of the key which is about to be written. */
static inline struct lock_date lock_date_of_ballot(struct lock lock, struct version ballot,
                                                   enum lock_class class)
{
    if (lock_ballot_is_unlocked(lock, ballot))
        return (struct lock_date){.class = LOCK_NONE};
    return (struct lock_date){kho_max(ballot.counter >> KHO_COUNTER_TIME_BITS, 1),
                              class == LOCK_RECORD ? LOCK_RECORD : LOCK_CHUNK};
}

/* Returns when the lock of a record with this date ends, or 0 if it has none. */
static inline uint64_t lock_end_ms(struct lock lock, struct lock_date date)
{
    if (lock.period_s == 0 || date.born_ms == 0 || date.class == LOCK_NONE)
        return 0;
    const uint64_t upload_s =
        date.class == LOCK_CHUNK ? kho_min(lock.period_s, LOCK_UPLOAD_MAX_S) : 0;
    return date.born_ms + period_ms(lock.period_s) + upload_s * 1000;
}

/* Returns true if the lock of a record with this date had a gap (lock_history.h) at the time of
 * `version`, so that an erasure from then applies to it. The record must have a lock. */
static inline bool lock_had_gap(struct lock lock, struct kho_lock_history history,
                                struct lock_date date, struct version version)
{
    return lock_history_has_gap(history, lock_end_ms(lock, date) - period_ms(lock.period_s),
                                version.counter >> KHO_COUNTER_TIME_BITS);
}

#endif
