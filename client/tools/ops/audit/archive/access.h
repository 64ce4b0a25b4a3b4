/* access.h: merges the entries that the replicas have logged for one call, or for the transfer of
 * one object, and says what that has done. */
#ifndef KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_ACCESS_H
#define KHO_CLIENT_TOOLS_OPS_AUDIT_ARCHIVE_ACCESS_H

#include <internal/api/audit.h>

#include "client/tools/ops/audit/archive/format.h"
#include "client/tools/ops/base/escape.h"

enum {
    ACCESS_SOURCES_MAX = 16,
    /* A *witness* is a position in a collection that no client can predict. A call that has listed
     * half of the witnesses has evidently listed a large part of the collection. */
    ACCESS_WITNESSES = 8
};

/* What a call has done with a record, with the most significant first. */
enum verb {
    VERB_READ,
    VERB_SCANNED, /* a listing with values has covered the key's position */
    VERB_ERASED,
    VERB_DELETED,
    VERB_WROTE,
    VERB_COPIED,
    VERB_REFUSED_CHANGE,
    VERB_REFUSED_READ,
    VERB_REFUSED_LOOKUP,
    VERB_LISTED, /* a listing without values has covered the key's position */
    VERB_FOLLOWED,
    VERB_FOUND_NOTHING,
    VERB_FAILED_CHANGE,
    VERB_LOOKED_UP,
    VERB_FAILED,
    VERBS
};

enum access_section { SECTION_DIRECT, SECTION_BULK, SECTION_MAINTENANCE, SECTIONS };

/* One entry about a key, a range or an event, or several that have been merged. */
struct access {
    uint64_t time_ms, until_ms; /* the times of the first and the last entry */
    uint64_t place;             /* the position of the first entry in the archive */
    /* `client` is the body of a CLIENT entry, and `text` is the body of an event. Each of the three
     * may be NULL. Equal contents share one copy. They come from a node, so escape them. */
    const struct crypto_bytes *client, *actor, *text;
    uint32_t call, collection;
    bool uncertain;    /* it may concern another group of keys */
    bool unverified;   /* its block is not signed with the node's key */
    uint8_t witnesses; /* a bit for each witness that it covers */
    uint8_t site;      /* the position of its archive among several (sites.h) */
    uint8_t source_count;
    uint32_t sources[ACCESS_SOURCES_MAX]; /* the shards that logged it, among the head's chains */

    /* These describe a single entry. See proto/audit.h; a node may send any outcome. */
    uint8_t kind, action, flags, outcome;
    bool of_group;                      /* a range that was restricted to one group */
    bool elsewhere;                     /* a range with only witnesses, or another group's key */
    struct key_fingerprint fingerprint; /* zero unless `kind` is AUDIT_KEYS */
    struct key_fingerprint from, to;    /* the bounds of an EXPORT in the searched partition */
    struct kho_version version;         /* zero unless the action stores a record */

    /* accesses_merge() sets these. Before that, `entries` and `times` are 1, unless this stands for
     * several pages of a listing. `times` then counts those that sources[0] has logged. */
    uint64_t entries;
    uint32_t verbs;      /* a bit for each enum verb; 0 for an event */
    uint32_t times;      /* how often one record was sent or stored, or a shard repeated a step */
    bool hedged;         /* it has only read, and `times` replicas have each sent the value once */
    bool claims_rewrite; /* its writes look like a read's rewrite (R8.7), which nothing proves */
    uint8_t upload;      /* AUDIT_ENTRY_CHUNK or _UPLOAD if it has only an upload's records */
    bool began_upload;   /* its first call has written a record of an upload */
    uint32_t records;    /* the number of different keys; 0 if it has only ranges */
    uint64_t chunks;     /* how many chunks of objects were sent, including repetitions */
    uint64_t batches;    /* how many pages of streams were sent; each may have had the record */
    bool saw_metadata;   /* it got a header or a summary, whose checksum can reveal the value */
    enum access_section section;

    /* accesses_summarise() sets these. */
    bool combined;  /* it stands for several accesses, so `records` is only a lower bound */
    bool continues; /* it shares a line with the preceding direct access */
};

static inline bool action_stores(uint8_t action)
{
    return audit_key_stride(action) > AUDIT_KEY_SIZE;
}

/* Returns true if an access has taken too long to be described by its start alone. */
static inline bool access_lasted(const struct access *access)
{
    return access->until_ms - access->time_ms >= 5000;
}

/* Combines the pages of each listing, feed or stream in place, so that their number takes no
 * memory. Returns the new count. The result is an input for this function or for accesses_merge().
 * Only the `times` of a listing without values can become lower, because one shard's count is
 * continued. */
size_t accesses_fold(struct access *accesses, size_t count);

/* Calls that recur for as long as a cluster runs, and reveal no value: the feeds that have only
 * checked for changes, and the listings of maintenance. A sender's calls of one kind on one
 * collection share a merged access. */
struct routines {
    struct access *accesses; /* owned */
    size_t count;
};
/* Moves the routine calls that ended a day before `now_ms` from the entries to `routines`. Returns
 * the new count. If an entry of such a call arrives later, it becomes an access of its own. */
size_t accesses_take_routines(struct access *accesses, size_t count, uint64_t now_ms,
                              struct routines *routines);
void accesses_sort_by_time(struct access *accesses, size_t count);

/* Removes the entries of placeholders (R14.11) that their client has then replaced by a put. Such
 * an entry would appear as a deletion. The entries must be sorted by fingerprint. Returns the new
 * count. */
size_t accesses_drop_placeholders(struct access *accesses, size_t count);

/* Merges single entries in place, and sorts the result by time. Returns the new count. */
size_t accesses_merge(struct access *accesses, size_t count);
/* Combines merged accesses of the same service, purpose and official, in place. Direct accesses are
 * combined if they are adjacent, and others if they have the same verbs. Different collections and
 * remarks stay apart; see `continues`. There must be no events. Returns the new count. */
size_t accesses_summarise(struct access *accesses, size_t count);

/* Returns true if a merged access has changed nothing, and an admin's process has made it shortly
 * before `write`, or in the same listing. */
bool access_is_read_for(const struct access *access, const struct access *write);

struct sender {
    struct key_text name, purpose, actor; /* printable UTF-8; empty if there is none */
    const char *role;
    char certificate[2 * KHO_FINGERPRINT_SIZE + 1];
};

/* Returns who has made the access. */
struct sender access_sender(const struct access *access);
/* Returns the name of a single entry's action, or of an event's. */
const char *access_action_name(const struct access *access);

/* Returns the epoch of the map that an event describes, or 0. */
uint64_t access_map_epoch(const struct access *event);

struct access_nodes {
    const char *names[ACCESS_SOURCES_MAX]; /* borrowed from the head */
    size_t count;
};
/* Returns the nodes that have logged an access, each once and sorted by name. */
struct access_nodes access_nodes(const struct access *access, const struct checkpoint *head);

#endif
