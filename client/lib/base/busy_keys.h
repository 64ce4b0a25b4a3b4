/* busy_keys.h: what a client remembers about the keys for which it competes with others (R18).
 *
 * A refused ballot costs a shard work, and delays the proposal of the writer that has the key. If
 * each new call tried at once, the refusals of a few clients would take the whole capacity. The
 * pause after a lost ballot therefore belongs to the key, and outlasts the call.
 *
 * Keys share the entries. This affects only progress, so a key may lose its entry at any time. */
#ifndef KHO_CLIENT_LIB_BASE_BUSY_KEYS_H
#define KHO_CLIENT_LIB_BASE_BUSY_KEYS_H

#include <internal/base/base.h>
#include <internal/base/queue_times.h>

enum { BUSY_KEYS = 16 };

struct busy_key {
    uint64_t id;        /* a hash of the key and its collection */
    uint64_t resume_ns; /* no write of the key starts before this time */
    uint8_t writers;    /* how many compete for the key, as far as the client knows */
};

/* A zeroed struct knows of no busy key. */
struct busy_keys {
    struct busy_key entries[BUSY_KEYS];
};

/* Returns the key's entry. If it has none, it replaces that of another key. */
static inline struct busy_key *busy_keys_enter(struct busy_keys *keys, uint64_t id)
{
    struct busy_key *entry = &keys->entries[id % BUSY_KEYS];
    if (entry->id != id)
        *entry = (struct busy_key){.id = id};
    return entry;
}

/* Returns when a write of the key may start, which is usually in the past. */
static inline uint64_t busy_keys_resume_ns(const struct busy_keys *keys, uint64_t id)
{
    const struct busy_key *entry = &keys->entries[id % BUSY_KEYS];
    return entry->id == id ? entry->resume_ns : 0;
}

/* Returns true if this client has lately lost the key to another writer. */
static inline bool busy_keys_is_contended(const struct busy_keys *keys, uint64_t id,
                                          uint64_t now_ns)
{
    uint64_t resume_ns = busy_keys_resume_ns(keys, id);
    return resume_ns != 0 && now_ns < resume_ns + KHO_OVERLOAD_KEPT_NS;
}

#endif
