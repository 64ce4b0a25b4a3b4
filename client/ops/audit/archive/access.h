/* access.h: merges the entries that several replicas have logged for one access, and decodes them.
 */
#ifndef KHO_CLIENT_OPS_AUDIT_ARCHIVE_ACCESS_H
#define KHO_CLIENT_OPS_AUDIT_ARCHIVE_ACCESS_H

#include <kho/kho.h>

#include "client/ops/audit/archive/format.h"

enum { ACCESS_SOURCES_MAX = 16 };

/* One entry about a key, a range or an event, or several that have been merged. */
struct access {
    uint64_t time_ms, until_ms; /* the times of the first and the last entry */
    uint64_t place;             /* the position of the first entry in the archive */
    uint64_t entries;
    /* `client` is the body of a CLIENT entry, and `text` is the body of an event. Either may be
     * NULL. Equal contents share one copy. Both come from a node, so escape them for output. */
    const struct crypto_bytes *client, *text;
    uint32_t collection;
    struct key_fingerprint fingerprint; /* zero unless `kind` is AUDIT_KEYS */
    struct kho_version version;         /* zero unless the action stores a record */
    uint8_t kind, action, outcome;      /* see proto/audit.h; a node may send any outcome */
    bool uncertain;                     /* the entry may belong to another group of keys */
    bool unverified;                    /* its block is not signed with the node's key */
    uint8_t source_count;
    struct access_source {
        uint32_t chain; /* the shard that has logged an entry, as an index into the head's chains */
        bool lookup;    /* the entry is a probe, a prepare, a stat or a read */
    } sources[ACCESS_SOURCES_MAX];
};

static inline bool action_stores(uint8_t action)
{
    return audit_key_stride(action) > AUDIT_KEY_SIZE;
}

/* Merges single entries in place, and sorts the result by time. Returns the new count. */
size_t accesses_merge(struct access *accesses, size_t count);

/* Escapes '%' and all bytes outside printable ASCII as %XX. The caller frees the result. */
char *node_text_escape(const void *bytes, size_t len);

struct sender {
    char *name, *purpose; /* escaped; empty if there is none */
    const char *role;
    char certificate[2 * KHO_FINGERPRINT_SIZE + 1];
};

/* Returns who has made the access. The caller calls sender_fini(). */
struct sender access_sender(const struct access *access);
void sender_fini(struct sender *sender);
const char *access_action_name(const struct access *access);
const char *access_outcome_name(const struct access *access);

struct access_nodes {
    const char *names[ACCESS_SOURCES_MAX]; /* borrowed from the head */
    size_t count;
};
/* Returns the nodes that have logged an access, each once and sorted by name. */
struct access_nodes access_nodes(const struct access *access, const struct checkpoint *head);

#endif
