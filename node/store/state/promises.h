/* promises.h: the promises of one shard (R8). A key's promise is the ballot below which the shard
 * refuses that key's PREPAREs and first-hand writes.
 *
 * Refusing too much is always safe. Memory is therefore bounded by letting keys share promises, and
 * the only invariant is that no key's promise ever falls. It is the highest of three values:
 * - the floor, which applies to all keys;
 * - the fence of the key's collection (R9), which collections may share;
 * - the key's entry in a hash table, or the lowest entry of its bucket if it has none.
 *
 * With a signed map, each collection has its own region of the table, so that the ballots of
 * one collection cannot disturb the writers of another (R11).
 *
 * This module keeps nothing on disk. store_promise.c makes the promises survive a restart. */
#ifndef KHO_NODE_STORE_STATE_PROMISES_H
#define KHO_NODE_STORE_STATE_PROMISES_H

#include <internal/proto/map.h>
#include <internal/proto/version.h>

#include "node/base/env.h"

enum {
    PROMISE_RESERVATION_MS = 20, /* the shortest reservation; see promises_note_write() */
    PROMISE_RESERVATION_MAX_MS = 500,
    PROMISE_READER_WAIT_MS = 100,  /* how long readers give way to a writer */
    PROMISE_WAYS = 4,              /* entries per bucket, which fill one CPU cache line */
    PROMISE_BUCKETS_MIN = 1 << 6,  /* 4 KiB */
    PROMISE_BUCKETS_MAX = 1 << 16, /* 4 MiB */
    PROMISE_FENCES = 256
};

struct promise_entry {
    uint64_t counter; /* the promised ballot's counter; the top bit marks a reader's promise */
    uint32_t writer;
    uint16_t tag;                  /* part of the key's hash, to tell the keys in a bucket apart */
    uint16_t reservation_start_ms; /* when the reservation began (monotonic, modulo 2^16), or 0 for
                                      no reservation */
};

struct promise_bucket {
    struct promise_entry entries[PROMISE_WAYS];
};

/* How long a promise reserves its key for the writer in one collection. */
struct promise_reservation {
    uint16_t extra_ms; /* a reservation lasts PROMISE_RESERVATION_MS + extra_ms */
    uint16_t set_s;    /* when `extra_ms` was last set, in monotonic seconds modulo 2^16 */
};

/* All promises of a shard. The struct must not move, because it may point into itself. */
struct promises {
    struct shard_env *env;
    uint64_t seed;
    struct promise_bucket *buckets; /* `built_in` until promises_grow() succeeds */
    uint32_t bucket_count;
    bool any_reserved; /* a writer has reserved a key since the last promises_release_all() */
    uint64_t floor;
    uint64_t ceiling;                /* no current promise, fence or floor is above this counter */
    uint64_t fences[PROMISE_FENCES]; /* fence counters, indexed by collection id % PROMISE_FENCES */
    uint64_t erased[PROMISE_FENCES]; /* likewise, the counters of store_fence_outdated() */
    struct promise_bucket built_in[PROMISE_BUCKETS_MIN];
    uint32_t region_count; /* 0 if all collections share the whole table */
    /* The id of each region's collection, in ascending order. */
    uint32_t regions[KHO_MAP_COLLECTIONS_MAX];
    /* Reservation lengths, indexed by region or, without regions, by collection id % the array
     * size. */
    struct promise_reservation reservations[KHO_MAP_COLLECTIONS_MAX];
};

/* Starts with the small built-in table. Nodes need different seeds, so that keys that share a
 * bucket on one replica do not share one on the others. */
void promises_init(struct promises *promises, struct shard_env *env, uint64_t seed);
void promises_fini(struct promises *promises);
/* Replaces the built-in table with one of `bucket_count` buckets, which is a higher power of two.
 * No promise falls. Returns 0, or -ENOMEM without changing anything. */
int promises_grow(struct promises *promises, uint32_t bucket_count);
/* Gives each collection of a signed map its own region of the table. If that moves keys, all
 * promises rise to the highest one, so that no promise falls. */
void promises_separate(struct promises *promises, const struct map *map);

void promises_prefetch(const struct promises *promises, uint32_t collection,
                       struct key_fingerprint key);
struct version promises_get(const struct promises *promises, uint32_t collection,
                            struct key_fingerprint key);
/* Returns the ballot for which the key is reserved at `mono_ns`, or version zero if none. */
struct version promises_reserved_for(const struct promises *promises, uint32_t collection,
                                     struct key_fingerprint key, uint64_t mono_ns);
/* Raises the key's promise to `ballot`, which must not be below it, and briefly reserves the key
 * for that ballot. */
void promises_give(struct promises *promises, uint32_t collection, struct key_fingerprint key,
                   struct version ballot, uint64_t mono_ns);
/* Notes that the write for a ballot has arrived, and measures the delay since the promise. The
 * collection's reservations last four times the longest recent delay, but at least
 * PROMISE_RESERVATION_MS and at most PROMISE_RESERVATION_MAX_MS. */
void promises_note_write(struct promises *promises, uint32_t collection, struct key_fingerprint key,
                         struct version ballot, uint64_t mono_ns);
uint32_t promises_reservation_ms(const struct promises *promises, uint32_t collection);
/* Ends the key's reservation if it belongs to `ballot`. The promise remains. */
void promises_release(struct promises *promises, uint32_t collection, struct key_fingerprint key,
                      struct version ballot);
/* Ends the reservations of all writers. A ballot lives in one epoch (R8.6), so after a change of
 * the map they would only delay the same writers' next ballots. The promises remain. */
void promises_release_all(struct promises *promises);

/* A reader is a client that gets a signed promise (R11). Readers give way to writers, so that no
 * flood of their requests can stop a writer. */

/* Like promises_give(), but marks the promise as a reader's and starts no reservation. */
void promises_give_reader(struct promises *promises, uint32_t collection,
                          struct key_fingerprint key, struct version ballot);
/* Notes that a writer was refused. If the key's promise is a reader's, readers may not raise it for
 * PROMISE_RESERVATION_MS + PROMISE_READER_WAIT_MS, so that the writer's next ballot succeeds. */
void promises_note_refused_writer(struct promises *promises, uint32_t collection,
                                  struct key_fingerprint key, uint64_t mono_ns);
/* Returns true if a reader must wait: a writer was recently refused, or an unfinished writer has
 * the promise. A writer keeps readers waiting for its reservation plus PROMISE_READER_WAIT_MS.
 * `version` is the key's current version, which shows whether that writer has finished. */
bool promises_reader_waits(const struct promises *promises, uint32_t collection,
                           struct key_fingerprint key, struct version version, uint64_t mono_ns);

/* These two functions refuse all ballots with a counter below `below`, in all collections or in
 * one. */
void promises_raise_floor(struct promises *promises, uint64_t below);
void promises_raise_fence(struct promises *promises, uint32_t collection, uint64_t below);

#endif
